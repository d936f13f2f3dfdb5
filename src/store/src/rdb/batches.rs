//! Converts a decoded collection into a series of small write commands, so that restoring a large collection doesn't
//! stall other clients.

use super::Dumped;
use crate::EntryKind;
use crate::value::sorted_set::Score;
use std::borrow::Cow;

/// Elements are added to a command until they total this many bytes.
const PIECE_BYTES: usize = 32 << 10;

/// The arguments of a command, its name included.
pub type Command<'a> = Vec<Cow<'a, [u8]>>;

impl Dumped {
    /// The commands that create this collection at `key`, which must not exist. The `HPEXPIREAT` for an expiring field
    /// follows the `HSET` that creates the field.
    pub fn commands<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = Command<'a>> {
        let (mut items, mut field) = (self.items.iter(), 0);
        let name: &[u8] = match self.kind {
            EntryKind::List => b"RPUSH",
            EntryKind::Set => b"SADD",
            EntryKind::SortedSet => b"ZADD",
            _ => b"HSET",
        };
        std::iter::from_fn(move || {
            let (mut command, mut bytes): (Command<'a>, _) = (vec![name.into(), key.into()], 0);
            let mut expiring = Vec::new();
            while bytes < PIECE_BYTES
                && let Some(first) = items.next()
            {
                bytes += first.len() + size_of::<u64>();
                match self.kind {
                    EntryKind::List | EntryKind::Set => command.push(first.into()),
                    EntryKind::SortedSet => {
                        let score = items.next().and_then(<[u8]>::first_chunk).copied();
                        let score = Score::from_bytes(score.unwrap_or_default()).number().to_string();
                        command.extend([score.into_bytes().into(), first.into()]);
                    }
                    _ => {
                        let value = items.next().unwrap_or_default();
                        bytes += value.len();
                        command.extend([first.into(), value.into()]);
                        let ms = self.items.expire_at_ms(field);
                        field += 1;
                        if ms != 0 {
                            expiring.push((first, ms));
                        }
                    }
                }
            }
            let expiries = expiring.into_iter().map(move |(field, ms)| -> Command<'a> {
                let ms = ms.to_string().into_bytes();
                vec![
                    b"HPEXPIREAT"[..].into(),
                    key.into(),
                    ms.into(),
                    b"FIELDS"[..].into(),
                    b"1"[..].into(),
                    field.into(),
                ]
            });
            (bytes > 0).then(|| std::iter::once(command).chain(expiries))
        })
        .flatten()
    }
}
