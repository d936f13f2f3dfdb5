//! The command table and its index by name.

use super::error::CommandError;
use super::spec::{CommandSpec, Flags, Route};

/// The rows of all families of commands.
const FAMILIES: &[&[CommandSpec]] = &[
    super::string::basic::SPECS,
    super::string::ranges::SPECS,
    super::string::bits::SPECS,
    super::string::bit_fields::SPECS,
    super::string::hyperloglog::SPECS,
    super::string::counters::SPECS,
    super::string::comparison::SPECS,
    super::string::increx::SPECS,
    super::string::lcs::SPECS,
    super::hash::basic::SPECS,
    super::hash::expiry::SPECS,
    super::keys::basic::SPECS,
    super::keys::dump::SPECS,
    super::list::basic::SPECS,
    super::keys::sort::SPECS,
    super::set::basic::SPECS,
    super::sorted_set::basic::SPECS,
    super::sorted_set::ranges::SPECS,
    super::sorted_set::combinations::SPECS,
    super::geo::basic::SPECS,
    super::geo::search::SPECS,
    super::stream::add::SPECS,
    super::stream::ranges::SPECS,
    super::stream::delete::SPECS,
    super::stream::read::SPECS,
    super::stream::waiting::SPECS,
    super::stream::groups::SPECS,
    super::stream::pending::SPECS,
    super::stream::claim::SPECS,
    super::stream::info::SPECS,
    super::keys::expiry::SPECS,
    super::keys::scan::SPECS,
    super::keys::backup::SPECS,
    super::string::cas::SPECS,
    super::cross_slot::SPECS,
    super::lock::basic::SPECS,
    super::lock::loads::SPECS,
    super::server::maps::SPECS,
    super::transaction::SPECS,
    super::distributed::SPECS,
    super::distributed::excerpt::SPECS,
    super::blocking::SPECS,
    super::script::SPECS,
    super::script::management::SPECS,
    super::server::pubsub::SPECS,
    super::server::basic::SPECS,
    super::server::acl::SPECS,
    super::server::monitoring::SPECS,
    super::server::administration::SPECS,
    super::server::sentinel::SPECS,
    super::server::olric::SPECS,
];

/// The number of buckets in the index: a power of two, well above the number of commands.
const BUCKETS: usize = 1_024;
/// The maximum length of a command's name.
const NAME_BYTES_MAX: usize = 20;

/// The index of the command table: open addressing, built at compile time.
static INDEX: [Option<&CommandSpec>; BUCKETS] = {
    let mut index: [Option<&CommandSpec>; BUCKETS] = [None; BUCKETS];
    let mut family = 0;
    while family < FAMILIES.len() {
        let specs = FAMILIES[family];
        check_rows(specs);
        let mut at = 0;
        while at < specs.len() {
            let spec = &specs[at];
            assert!(spec.name.len() <= NAME_BYTES_MAX);
            let mut bucket = bucket_of(spec.name.as_bytes());
            while index[bucket].is_some() {
                bucket = (bucket + 1) % BUCKETS;
            }
            index[bucket] = Some(spec);
            at += 1;
        }
        family += 1;
    }
    index
};

/// Fails the build if a row is incomplete or contradicts itself. The compiler's error shows the name of the command and
/// the rule that its row breaks.
const fn check_rows(mut specs: &[CommandSpec]) {
    while let [spec, rest @ ..] = specs {
        let writes_at_partition = spec.is_write() && !matches!(spec.route, Route::Session(_));
        let write_states_its_events = !writes_at_partition || spec.events.is_some();
        assert!(write_states_its_events, "{}", spec.name);
        let blocking_flag_matches_row = spec.flags.has(Flags::BLOCKING) == spec.blocking.is_some();
        assert!(blocking_flag_matches_row, "{}", spec.name);
        check_rows(spec.subcommands);
        specs = rest;
    }
}

/// A case-insensitive hash.
#[inline]
const fn bucket_of(name: &[u8]) -> usize {
    let mut hash = name.len() as u32;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ (name[at] | 0x20) as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    ((hash ^ (hash >> 15)) as usize) % BUCKETS
}

/// Finds a command by its name, ignoring case. Does not allocate.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut bucket = bucket_of(name);
    while let Some(spec) = INDEX[bucket] {
        if spec.is_named(name) {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
    None
}

/// All commands, in the order of the command table.
pub fn all() -> impl Iterator<Item = &'static CommandSpec> {
    FAMILIES.iter().copied().flatten()
}

/// Finds the command or subcommand that `args` name, and checks its arity.
///
/// # Errors
/// With the error text of Redis if there is no such command, or it has too few or too many
/// arguments.
#[inline]
pub fn resolve(args: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    let name = args.first().copied().unwrap_or_default();
    let Some(spec) = lookup(name) else { return Err(unknown(args)) };
    let spec = match args.get(1) {
        Some(sub) if !spec.subcommands.is_empty() => subcommand(spec, sub)?,
        _ => spec,
    };
    if spec.accepts(args.len()) { Ok(spec) } else { Err(CommandError::Arity(spec.name)) }
}

/// Finds a subcommand of `container` by its name, ignoring case.
pub(super) fn subcommand(
    container: &'static CommandSpec,
    name: &[u8],
) -> Result<&'static CommandSpec, CommandError> {
    let found = container.subcommands.iter().find(|spec| {
        let own = spec.name.split_once('|').map_or("", |(_, own)| own);
        own.as_bytes().eq_ignore_ascii_case(name)
    });
    found.ok_or_else(|| CommandError::UnknownSubcommand {
        name: String::from_utf8_lossy(&name[..name.len().min(128)]).into_owned(),
        container: container.name.to_ascii_uppercase(),
    })
}

/// Whether the argument at index `at` may be a password, or reveal one. The command need not be valid or complete.
pub fn is_secret(args: &[&[u8]], at: usize) -> bool {
    let Some(spec) = args.first().and_then(|name| lookup(name)) else { return false };
    let name = args.get(1).filter(|_| !spec.subcommands.is_empty());
    let spec = name.and_then(|name| subcommand(spec, name).ok()).unwrap_or(spec);
    spec.secrets.is_some_and(|is_secret| is_secret(args, at))
}

fn unknown(args: &[&[u8]]) -> CommandError {
    let quote = |arg: &[u8], max: usize| String::from_utf8_lossy(&arg[..arg.len().min(max)]).into_owned();
    let mut arguments = String::new();
    for arg in args.iter().skip(1) {
        if arguments.len() >= 128 {
            break;
        }
        let bytes_left = 128 - arguments.len();
        arguments.push('\'');
        arguments.push_str(&quote(arg, bytes_left));
        arguments.push_str("' ");
    }
    CommandError::UnknownCommand { name: quote(args.first().copied().unwrap_or_default(), 128), arguments }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_command_is_found_in_any_case() {
        let mut names = BTreeSet::new();
        for spec in all() {
            assert!(names.insert(spec.name), "{} is there twice", spec.name);
            assert_eq!(spec.name, spec.name.to_ascii_lowercase());
            assert!(std::ptr::eq(lookup(spec.name.as_bytes()).unwrap(), spec));
            assert!(std::ptr::eq(lookup(spec.name.to_ascii_uppercase().as_bytes()).unwrap(), spec));
            for sub in spec.subcommands {
                assert_eq!(sub.name.split_once('|').unwrap().0, spec.name);
            }
        }
        assert!(lookup(b"nosuch").is_none());
        assert!(lookup(b"").is_none());
        assert!(lookup(&[b'x'; 1000]).is_none());
    }

    #[test]
    #[should_panic(expected = "forgetful")]
    fn a_write_must_state_its_events() {
        check_rows(&[CommandSpec { name: "forgetful", events: None, ..*lookup(b"set").unwrap() }]);
    }

    #[test]
    #[should_panic(expected = "forgetful")]
    fn a_blocking_command_must_state_how_it_blocks() {
        check_rows(&[CommandSpec { name: "forgetful", blocking: None, ..*lookup(b"blpop").unwrap() }]);
    }

    #[test]
    fn errors_have_the_texts_of_redis() {
        let check = |args: &[&str], expected: &str| {
            let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
            assert_eq!(resolve(&args).unwrap_err().to_string(), expected);
        };
        check(&["foo"], "ERR unknown command 'foo', with args beginning with: ");
        check(&["foo", "a", "b"], "ERR unknown command 'foo', with args beginning with: 'a' 'b' ");
        check(&["get"], "ERR wrong number of arguments for 'get' command");
        check(&["client", "foo"], "ERR unknown subcommand 'foo'. Try CLIENT HELP.");
        check(&["client"], "ERR wrong number of arguments for 'client' command");
        check(&["client", "id", "x"], "ERR wrong number of arguments for 'client|id' command");
    }
}
