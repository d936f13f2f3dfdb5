//! The modules of Redis whose commands ringdove has built in. Libraries look for their names in `MODULE LIST` and `INFO`.

use ringdove_core::resp::ReplyWriter;

/// One such module.
#[derive(Debug)]
pub struct Module {
    /// The name under which Redis loads the module.
    pub name: &'static str,
    /// The release whose commands ringdove has, with two digits each for the minor and the patch number.
    pub version: u32,
    /// The name of the commands' [`Group`](crate::command::Group).
    pub(super) group: &'static str,
}

/// All built-in modules.
pub const MODULES: [Module; 2] = [
    Module { name: "ReJSON", version: 20_800, group: "json" },
    Module { name: "bf", version: 20_800, group: "bf" },
];

/// MODULE LIST.
pub fn write_modules(reply: &mut ReplyWriter<'_>) {
    reply.array(MODULES.len());
    for module in MODULES {
        reply.map(4);
        reply.field("name").bulk(module.name.as_bytes());
        reply.field("ver").count(module.version.into());
        reply.field("path").bulk(b"");
        reply.field("args").array(0);
    }
}
