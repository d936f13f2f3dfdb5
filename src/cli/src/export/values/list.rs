//! Lists. Records name an item by its ordinal, and commands by its index or its value.
//!
//! Redis cannot remove or insert at an index. A patch therefore sets the item there to a unique value, and names that value.

use super::{Names, element_runs};
use crate::export::script::{Command, Expect, Script};
use ringdove_store::elements::Element;
use ringdove_store::value::collection::Collection;

/// Writing an item takes about as long as the target needs to search this many items for an insertion.
const SEARCHED_PER_WRITE: usize = 64;

pub async fn push(script: &Script, command: &'static str, items: impl Iterator<Item = Element<'_>>) {
    for run in element_runs(items) {
        script.send(Command::new(command).args(run.iter().map(|item| item.value))).await;
    }
}

/// Returns false, before it sends anything, if writing the whole list is cheaper.
pub async fn patch(
    script: &Script,
    old: Collection<'_>,
    new: Collection<'_>,
    names: &Names,
    nonce: u128,
) -> bool {
    let is_kept = |item: &Element<'_>| new.get(item.name).is_some();
    let last = (0..old.positions()).rev().filter_map(|index| old.at(index)).find(is_kept);
    let (Some(first), Some(last)) = (old.iter().find(is_kept), last) else { return false };
    let inner = || names.iter().map(|name| &name[..]).filter(|name| (first.name..=last.name).contains(name));
    let inserted = inner().filter(|name| old.get(name).is_none() && new.get(name).is_some());
    if inserted.map(|name| new.count_before(name)).sum::<usize>() > SEARCHED_PER_WRITE * new.positions() {
        return false;
    }
    let (popped, pushed, mark) =
        (old.count_before(first.name), new.count_before(first.name), nonce.to_be_bytes());
    let set = |index: usize, value: &[u8]| Command::new("LSET").number(index).arg(value);
    script.send(Command::new("LTRIM").number(popped).number(old.count_before(last.name))).await;

    let (mut removed, mut index): (usize, usize) = (0, 0);
    for name in inner().filter(|name| old.get(name).is_some() && new.get(name).is_none()) {
        (removed, index) = (removed + 1, old.count_before(name) - popped);
        script.send(set(index, &mark)).await;
    }
    if removed > 0 {
        script.send(Command::new("LREM").number(removed).arg(mark).searching(index)).await;
    }

    for item in inner().filter_map(|name| new.get(name)) {
        let index: usize = new.count_before(item.name) - pushed;
        if old.get(item.name).is_some() {
            script.send(set(index, item.value)).await;
        } else if let Some(previous) = new.at(pushed + index - 1) {
            script.send(set(index - 1, &mark)).await;
            script
                .send(Command::new("LINSERT").arg("BEFORE").arg(mark).arg(previous.value).searching(index))
                .await;
            script.send(set(index, item.value)).await;
        }
    }
    push(script, "LPUSH", new.iter_before_name(first.name)).await;
    push(script, "RPUSH", new.iter_from_name(last.name).skip(1)).await;
    true
}

pub async fn verify(script: &Script, items: Collection<'_>) {
    script.send(Command::new("LLEN").expecting(Expect::count(items.positions()))).await;
    let mut start: usize = 0;
    for run in element_runs(items.iter()) {
        let expect = Expect::List(run.iter().map(|item| Expect::bytes(item.value)).collect());
        script
            .send(Command::new("LRANGE").number(start).number(start + run.len() - 1).expecting(expect))
            .await;
        start += run.len();
    }
}
