//! Converts a decoded collection into a series of small write commands, so that restoring a large collection doesn't
//! stall other clients.

use super::Items;
use std::borrow::Cow;

/// Elements are added to a command until they total this many bytes.
const BATCH_BYTES: usize = 32 << 10;

/// The arguments of a command, its name included.
pub type Command<'a> = Vec<Cow<'a, [u8]>>;

/// A sequence of commands, each of which is built only when it is needed.
pub(crate) type Commands<'a> = Box<dyn Iterator<Item = Command<'a>> + Send + Sync + 'a>;

/// A command that is being filled with elements.
pub(crate) struct Batch<'a> {
    pub command: Command<'a>,
    /// Further commands that must run after `command`.
    pub followups: Vec<Command<'a>>,
}

/// Divides `elements` among commands that begin with `name` and `key`. The function `add` appends one element to the
/// current batch, and returns the size of that element in bytes.
pub(crate) fn split<'a, E>(
    name: &'static str,
    key: &'a [u8],
    mut elements: impl Iterator<Item = E> + Send + Sync + 'a,
    add: impl Fn(E, &mut Batch<'a>) -> usize + Send + Sync + 'a,
) -> Commands<'a> {
    let batches = std::iter::from_fn(move || {
        let mut batch = Batch { command: vec![name.as_bytes().into(), key.into()], followups: Vec::new() };
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(element) = elements.next()
        {
            bytes += add(element, &mut batch) + size_of::<u64>();
        }
        (bytes > 0).then(|| std::iter::once(batch.command).chain(batch.followups))
    });
    Box::new(batches.flatten())
}

/// Like [`split`], for a command that takes each item as one argument.
pub(crate) fn split_items<'a>(name: &'static str, key: &'a [u8], items: &'a Items) -> Commands<'a> {
    split(name, key, items.iter(), |item, batch| {
        batch.command.push(item.into());
        item.len()
    })
}
