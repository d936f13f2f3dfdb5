//! Conditions on the current value of a string, and the commands DELEX, DELIFEQ and DIGEST. SET accepts the same
//! conditions as DELEX.

use super::G;
use super::entry::string_at;
use crate::estimates;
use ringdove_commands::command::{
    Budget, CommandError, CommandSpec, Events, Execution, Flags, KeyUse, Misses, Work,
};
use ringdove_store::value::string::StringValue;
use xxhash_rust::xxh3::Xxh3Default;

const DELETE: Flags = Flags::WRITE.and(Flags::FAST);

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(G, "delex", -2, DELETE.and(Flags::METERED), delex, "8.4.0", "Remove a key, optionally after comparing its value or its digest; returns 1 if the key was removed, or else 0")
        .with_key_use(KeyUse::DELETE_IF)
        .with_work(DIGEST_IF_ASKED)
        .with_events(Events::Deleted)
        .with_misses(Misses::AllKeys),
    CommandSpec::key(G, "delifeq", 3, DELETE, delifeq, "9.0.0", "Remove a string that equals the argument; returns 1 if the key was removed, or else 0")
        .with_key_use(KeyUse::TAKE)
        .with_events(Events::Deleted),
    CommandSpec::key(G, "digest", 2, Flags::READONLY.and(Flags::FAST).and(Flags::METERED), digest, "8.4.0", "Hash a string with XXH3, for the conditions IFDEQ and IFDNE; returns hexadecimal digits")
        .with_work(estimates::READ_ALL),
];

/// DELEX reads the whole value only if its condition is about the digest.
const DIGEST_IF_ASKED: Work =
    Work::Custom(|e| match e.args.get(2).and_then(|option| Operator::parse(option)) {
        Some(Operator { is_of_digest: true, .. }) => e.first().bytes,
        _ => 0,
    });

/// The length of a digest, in hexadecimal digits.
const DIGEST_LEN: usize = 16;

/// One of the options IFEQ, IFNE, IFDEQ and IFDNE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operator {
    /// True if the condition holds for an equal value, and false if it holds for a different value.
    wants_equal: bool,
    /// True if the operand is a digest instead of a value.
    is_of_digest: bool,
}

impl Operator {
    const EQUAL: Operator = Operator { wants_equal: true, is_of_digest: false };

    /// The operator that an option names, if it names one.
    pub fn parse(option: &[u8]) -> Option<Operator> {
        let operators =
            [("IFEQ", true, false), ("IFNE", false, false), ("IFDEQ", true, true), ("IFDNE", false, true)];
        let (_, wants_equal, is_of_digest) =
            operators.into_iter().find(|(name, ..)| option.eq_ignore_ascii_case(name.as_bytes()))?;
        Some(Operator { wants_equal, is_of_digest })
    }
}

/// A condition on the value of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison<'a> {
    pub operator: Operator,
    pub operand: &'a [u8],
}

impl Comparison<'_> {
    /// Whether the condition holds for the command's key. An absent key differs from every value.
    pub fn holds(self, e: &mut Execution<'_, '_>) -> Result<bool, CommandError> {
        let key = e.key(1);
        let is_equal = match string_at(e.keys, key)? {
            None => false,
            Some(entry) if !self.operator.is_of_digest => entry.value == *self.operand,
            Some(_) if self.operand.len() != DIGEST_LEN => {
                return Err(CommandError::err(format_args!(
                    "must be exactly {DIGEST_LEN} hexadecimal characters"
                )));
            }
            Some(entry) => digest_of(&entry.value, e.budget).as_bytes().eq_ignore_ascii_case(self.operand),
        };
        Ok(is_equal == self.operator.wants_equal)
    }
}

fn digest_of(value: &StringValue<'_>, budget: &Budget<'_>) -> String {
    budget.add(value.len() as u64 / 4);
    let mut hasher: Xxh3Default = Xxh3Default::new();
    value.pieces(0..value.len()).for_each(|piece| hasher.update(piece));
    format!("{:0DIGEST_LEN$x}", hasher.digest())
}

fn digest(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    e.reply.bulk_or_null(string_at(e.keys, key)?.map(|entry| digest_of(&entry.value, e.budget)));
    Ok(())
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`. Without a condition, the key may have any type.
fn delex(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (option, operand) = match e.args[2..] {
        [] => return delete_if(e, true),
        [option, operand] => (option, operand),
        _ => return Err(CommandError::Arity(e.spec.name)),
    };
    // Like Redis, check the condition only if the key exists.
    let key = e.key(1);
    let entry = string_at(e.keys, key)
        .map_err(|_| CommandError::err("Key should be of string type if conditions are specified"))?;
    if entry.is_none() {
        return delete_if(e, false);
    }
    let operator = Operator::parse(option)
        .ok_or_else(|| CommandError::err("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
    let holds = Comparison { operator, operand }.holds(e)?;
    delete_if(e, holds)
}

fn delifeq(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let holds = Comparison { operator: Operator::EQUAL, operand: e.args[2] }.holds(e)?;
    delete_if(e, holds)
}

/// Deletes the command's key if `holds` is true, and replies with the number of deleted keys.
fn delete_if(e: &mut Execution<'_, '_>, holds: bool) -> Result<(), CommandError> {
    let is_deleted = holds && e.keys.delete(e.key(1));
    e.reply.integer(i64::from(is_deleted));
    Ok(())
}
