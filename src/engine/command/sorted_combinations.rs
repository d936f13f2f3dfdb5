//! Combinations of sorted sets. Sets may take part, too: each of their members has the score 1.

use super::collections::{Changes, check_reply_len, store};
use super::execution::{Execution, check_unguarded};
use super::key_spec::{Changes as Changed, KeySpec, Movable};
use super::number::parse_integer;
use super::refusal::Refusal;
use super::sets::Combination;
use super::size::all_stored;
use super::sorted_sets::{READ, Z, array_len, parse_score, write_member};
use super::spec::{CommandSpec, Flags, Route};
use crate::engine::store::EntryKind::{Set, SortedSet};
use crate::engine::store::elements::Element;
use crate::engine::store::value::sorted_set::Score;
use crate::engine::store::{KeyRef, Value};
use std::collections::HashMap;

#[rustfmt::skip] // One row per line.
pub(super) const SPECS: &[CommandSpec] = &[
    read("zunion", |e| reply(e, Combination::Union), "6.2.0", "Add multiple sorted sets"),
    read("zinter", |e| reply(e, Combination::Inter), "6.2.0", "Intersect multiple sorted sets"),
    read("zdiff", |e| reply(e, Combination::Diff), "6.2.0", "Subtract multiple sorted sets"),
    read("zintercard", intercard, "7.0.0", "Intersect multiple sorted sets and return the cardinality of the result"),
    write("zunionstore", |e| keep(e, Combination::Union), "2.0.0", "Add multiple sorted sets and store the resulting sorted set in a new key"),
    write("zinterstore", |e| keep(e, Combination::Inter), "2.0.0", "Intersect multiple sorted sets and store the resulting sorted set in a new key"),
    write("zdiffstore", |e| keep(e, Combination::Diff), "6.2.0", "Subtract multiple sorted sets and store the resulting sorted set in a new key"),
];

const fn read(
    name: &'static str,
    exec: super::Exec,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::key(Z, name, -3, READ, exec, since, summary)
        .with_keys(KeySpec::NONE.and(Movable::Counted(1)))
        .with_route(Route::Copies)
}

const fn write(
    name: &'static str,
    exec: super::Exec,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec::key(Z, name, -4, Flags::WRITE.and(Flags::DENYOOM), exec, since, summary)
        .with_keys(KeySpec::FIRST.and(Movable::Counted(2)))
        .with_changes(Changed::First)
        .with_size(all_stored)
}

#[derive(Clone, Copy, Default)]
enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn of(self, one: f64, other: f64) -> f64 {
        match self {
            // Opposite infinities add up to 0.
            Aggregate::Sum => Some(one + other).filter(|sum| !sum.is_nan()).unwrap_or(0.0),
            Aggregate::Min => one.min(other),
            Aggregate::Max => one.max(other),
        }
    }
}

/// The keys behind their number at `at`, and the arguments after them.
fn keys_at<'a>(e: &mut Execution<'a, '_>, at: usize) -> Result<(Vec<KeyRef<'a>>, &'a [&'a [u8]]), Refusal> {
    let count = parse_integer(e.args[at]).ok_or(Refusal::NotInteger)?;
    let count = usize::try_from(count).ok().filter(|&count| count > 0).ok_or_else(|| {
        Refusal::err(format!("at least 1 input key is needed for '{}' command", e.spec.name))
    })?;
    let rest = e.args[at + 1..].get(count..).ok_or(Refusal::Syntax)?;
    let keys: Vec<KeyRef<'a>> = (at + 1..=at + count).map(|index| e.key(index)).collect();
    // Like Redis, check the types before the options.
    let is_set = |value: &Value<'_>| [SortedSet, Set].contains(&value.kind());
    match keys.iter().all(|&key| e.keys.peek(key).is_none_or(|view| is_set(&view.value))) {
        true => Ok((keys, rest)),
        false => Err(Refusal::WrongType),
    }
}

type Scores = HashMap<Vec<u8>, f64>;
/// Members by score, and by name among equal ones.
type Ranked = Vec<(f64, Vec<u8>)>;

/// The members at a key with their scores.
fn scores_at(e: &mut Execution<'_, '_>, key: KeyRef<'_>, weight: f64) -> Result<Scores, Refusal> {
    let Some(view) = e.keys.get(key) else { return Ok(Scores::new()) };
    let weighed = |score: f64| Some(score * weight).filter(|score| !score.is_nan()).unwrap_or(0.0);
    if let Some(set) = view.value.collection(SortedSet) {
        let member =
            |member: Element<'_>| (member.name.to_vec(), weighed(Score::of_member(&member).number()));
        return Ok(set.iter().map(member).collect());
    }
    let set = view.value.collection(Set).ok_or(Refusal::WrongType)?;
    Ok(set.iter().map(|member| (member.name.to_vec(), weighed(1.0))).collect())
}

/// The combined members by score, and whether the reply is to have the scores.
fn combine(
    e: &mut Execution<'_, '_>,
    at: usize,
    combination: Combination,
) -> Result<(Ranked, bool), Refusal> {
    let (keys, mut rest) = keys_at(e, at)?;
    let (mut weights, mut aggregate, mut with_scores) = (vec![1.0; keys.len()], Aggregate::Sum, false);
    while let [word, tail @ ..] = rest {
        rest = tail;
        match word.to_ascii_uppercase().as_slice() {
            b"WEIGHTS" if combination != Combination::Diff && rest.len() >= keys.len() => {
                let (given, tail) = rest.split_at(keys.len());
                let parsed: Option<Vec<f64>> = given.iter().map(|weight| parse_score(weight)).collect();
                weights = parsed.ok_or_else(|| Refusal::err("weight value is not a float"))?;
                rest = tail;
            }
            b"AGGREGATE" if combination != Combination::Diff => {
                let [how, tail @ ..] = rest else { return Err(Refusal::Syntax) };
                aggregate = match how.to_ascii_uppercase().as_slice() {
                    b"SUM" => Aggregate::Sum,
                    b"MIN" => Aggregate::Min,
                    b"MAX" => Aggregate::Max,
                    _ => return Err(Refusal::Syntax),
                };
                rest = tail;
            }
            b"WITHSCORES" if at == 1 => with_scores = true,
            _ => return Err(Refusal::Syntax),
        }
    }
    let mut result = scores_at(e, keys[0], weights[0])?;
    for (&key, &weight) in keys.iter().zip(&weights).skip(1) {
        let other = scores_at(e, key, weight)?;
        match combination {
            Combination::Diff => result.retain(|name, _| !other.contains_key(name)),
            Combination::Inter => result.retain(|name, score| match other.get(name) {
                Some(more) => {
                    *score = aggregate.of(*score, *more);
                    true
                }
                None => false,
            }),
            Combination::Union => {
                for (name, more) in other {
                    let sum = |score: &mut f64| *score = aggregate.of(*score, more);
                    result.entry(name).and_modify(sum).or_insert(more);
                }
            }
        }
    }
    let mut result: Ranked = result.into_iter().map(|(name, score)| (score, name)).collect();
    // The order so far is random.
    result.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)));
    Ok((result, with_scores))
}

fn reply(e: &mut Execution<'_, '_>, combination: Combination) -> Result<(), Refusal> {
    let (members, with_scores) = combine(e, 1, combination)?;
    let start = e.reply.out.len();
    let len = array_len(&e.reply, members.len(), with_scores);
    e.reply.array(len);
    for (score, name) in members {
        let score = Score::of(score);
        write_member(&mut e.reply, &Element::new(&name, score.as_bytes()), with_scores);
        check_reply_len(&mut e.reply, start)?;
    }
    Ok(())
}

fn keep(e: &mut Execution<'_, '_>, combination: Combination) -> Result<(), Refusal> {
    let to = e.key(1);
    let (members, _) = combine(e, 2, combination)?;
    check_unguarded(e.keys, to)?;
    let mut changes = Changes::default();
    for (score, name) in members {
        changes.put_known(Element::new(&name, Score::of(score).as_bytes()));
    }
    store(e, to, SortedSet, changes)
}

fn intercard(e: &mut Execution<'_, '_>) -> Result<(), Refusal> {
    let (keys, rest) = keys_at(e, 1)?;
    let mut limit = 0;
    for option in rest.chunks(2) {
        match option {
            [word, number] if word.eq_ignore_ascii_case(b"LIMIT") => {
                let number = parse_integer(number).and_then(|number| usize::try_from(number).ok());
                limit = number.ok_or_else(|| Refusal::err("LIMIT can't be negative"))?;
            }
            _ => return Err(Refusal::Syntax),
        }
    }
    let mut common = scores_at(e, keys[0], 1.0)?;
    for &key in &keys[1..] {
        let other = scores_at(e, key, 1.0)?;
        common.retain(|name, _| other.contains_key(name));
    }
    let count = if limit == 0 { common.len() } else { common.len().min(limit) };
    e.reply.count(count as u64);
    Ok(())
}
