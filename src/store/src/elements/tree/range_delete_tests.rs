//! Tests of lists and sorted sets against a model, while ranges are deleted and their memory is freed.

use super::tests::{Model, check};
use super::*;
use crate::keyspace::mix;

/// The sort keys by which range deletes select the elements, in order, each with the element's name.
fn sort_keys(order: Order, model: &Model) -> Vec<(SortKey, Vec<u8>)> {
    let sort_key = |name, value| order.range_key(&Element::new(name, value)).expect("an order");
    let mut all: Vec<_> =
        model.iter().map(|(name, (value, _))| (sort_key(name, value), name.clone())).collect();
    all.sort_unstable();
    all
}

/// Checks the collection as scans, snapshots and rank queries see it.
fn check_readers(elements: &Elements, order: Order, model: &Model) {
    check(elements, model);
    let (mut from, mut read) = (Some(SortKey::new()), Vec::new());
    while let Some(at) = from {
        from = elements.read(&at, ScanLimit { count: 100, bytes: usize::MAX }, &mut read).0;
    }
    assert!(packed::elements(&read).eq(elements.iter()));
    let mut scanned = 0;
    elements.walk(&SortKey::new(), |element| scanned += usize::from(!elements.is_stale(&element)), || true);
    assert_eq!(scanned, model.len());
    for (position, (_, name)) in sort_keys(order, model).iter().enumerate().step_by(97) {
        assert_eq!(elements.at(position).map(|element| element.name), Some(&name[..]));
        assert!(order == Order::Name || elements.rank_of(&model[name].0, name) == position);
    }
}

#[test]
fn a_deleted_range_is_gone_at_once_and_may_be_added_again() {
    const NAMES: u64 = 30_000;
    for (seed, order) in [Order::Name, Order::Value, Order::Name, Order::Value].into_iter().enumerate() {
        let mut draws = 0;
        let mut below = |bound: u64| {
            draws += 1;
            mix(seed as u64, draws) % bound
        };
        let (mut elements, mut model) = (Elements::of(order, &[]), Model::new());
        for round in 0..24 {
            for _ in 0..below(if round % 4 == 0 { 2_000 } else { 100 }) {
                // Change adjacent names, ascending or descending. There are few values, so many elements are added
                // again with their old value.
                let (first, is_down, is_put) = (below(NAMES) + 20, below(2) == 0, below(5) > 0);
                let numbers = (0..1 + below(20)).map(|at| if is_down { first - at } else { first + at });
                let new: Vec<_> =
                    numbers.map(|it| (it.to_be_bytes(), (it % 7 + below(2)).to_be_bytes())).collect();
                let mut expected = Changed::default();
                for (name, value) in &new {
                    assert_eq!(elements.get(name).is_some(), model.contains_key(&name[..]));
                    if !is_put {
                        expected.removed += usize::from(model.remove(&name[..]).is_some());
                    } else if model.insert(name.to_vec(), (value.to_vec(), 0)).is_none() {
                        expected.added += 1;
                    }
                }
                let changed = elements.change(new.iter().map(|(name, value)| match is_put {
                    true => Change::Put(Element::new(name, value)),
                    false => Change::Remove(name),
                }));
                assert_eq!(changed, Changed { count: model.len(), ..expected });
            }
            let (copy, of_copy, all) = (elements.clone(), model.clone(), sort_keys(order, &model));
            let mut end =
                |outermost| if below(3) == 0 { outermost } else { below(all.len() as u64 + 1) as usize };
            let (one, other) = (end(0), end(all.len()));
            let range = one.min(other)..one.max(other);
            let sort_key = |at: usize| all.get(at).map_or(&[0xff][..], |(sort_key, _)| sort_key);
            let changed = elements.delete_range(sort_key(range.start)..sort_key(range.end));
            all[range.clone()].iter().for_each(|(_, name)| drop(model.remove(name)));
            assert_eq!((changed.removed, changed.count), (range.len(), model.len()));
            (0..below(60)).for_each(|_| elements.lazy_free_step());
            check_readers(&elements, order, &model);
            check(&copy, &of_copy);
        }
        while elements.needs_lazy_free() {
            elements.lazy_free_step();
        }
        assert_eq!(elements.count, model.len(), "no stale member is left");
        check_readers(&elements, order, &model);
    }
}

#[test]
fn items_that_are_added_together_fill_the_leaves_at_the_ends() {
    const MIDDLE: u64 = 1 << 40;
    let (mut elements, mut model) = (Elements::of(Order::Name, &[]), Model::new());
    let (mut first, mut last) = (MIDDLE, MIDDLE);
    for step in 0..4_000u64 {
        let count = 2 + step % 23;
        let names: Vec<_> = match step % 3 {
            0 => (first - count..first).rev().map(u64::to_be_bytes).collect(),
            _ => (last..last + count).map(u64::to_be_bytes).collect(),
        };
        (first, last) = if step % 3 == 0 { (first - count, last) } else { (first, last + count) };
        let value = vec![step as u8; if step % 50 == 0 { 17 } else { 16 }];
        let changed = elements.change(names.iter().map(|name| Change::Put(Element::new(name, &value))));
        assert_eq!(changed.added, names.len());
        model.extend(names.iter().map(|name| (name.to_vec(), (value.clone(), 0))));
    }
    check_readers(&elements, Order::Name, &model);
    let per_element = elements.bytes() as f64 / model.len() as f64;
    assert!((26.0..29.0).contains(&per_element), "{per_element}");
}

#[test]
fn short_ranges_of_a_list_are_deleted_at_any_position() {
    let (mut elements, mut model) = (Elements::of(Order::Name, &[]), Model::new());
    for step in 0..6_000 {
        let below = |draw: u64, bound: u64| mix(step, draw) % bound;
        // Use long runs of equally sized items, to exercise the fast path for such leaves.
        let (first, value) =
            (below(0, 30_000), vec![7; if step % 40 == 0 { below(1, 3_000) as usize } else { 16 }]);
        let names: Vec<_> = (first..first + below(2, 100)).map(u64::to_be_bytes).collect();
        elements.change(names.iter().map(|name| Change::Put(Element::new(name, &value))));
        model.extend(names.iter().map(|name| (name.to_vec(), (value.clone(), 0))));
        // Some ranges are empty, or end before their start.
        let [from, until] = [10, below(4, if step % 20 == 0 { 2_000 } else { 150 })]
            .map(|add| (below(3, 30_000) + add).to_be_bytes().to_vec());
        let gone = model.extract_if(from.clone()..until.clone().max(from.clone()), |_, _| true).count();
        assert_eq!(elements.delete_range(&from[..]..&until[..]).removed, gone, "step {step}");
        if step % 500 == 0 {
            check_readers(&elements, Order::Name, &model);
        }
    }
    check_readers(&elements, Order::Name, &model);
}

/// An empty group must be removed even if its neighbours are large, or every pop would have to skip it.
#[test]
fn a_queue_leaves_nothing_behind() {
    const LEN: u64 = 3_000;
    for (order, is_down) in [Order::Name, Order::Value].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let name = |step: u64| [if is_down { u64::MAX - step } else { step }.to_be_bytes(); 25].concat();
        let (mut elements, mut bytes_once) = (Elements::of(order, &[]), 0);
        for step in 0..30 * LEN {
            elements.change([Change::Put(Element::new(&name(step), &[0; 8]))].into_iter());
            if let Some(oldest) = step.checked_sub(LEN) {
                elements.change([Change::Remove(&name(oldest))].into_iter());
            }
            bytes_once = if step == 2 * LEN { elements.ordered().bytes.total } else { bytes_once };
        }
        let Elements { groups, bytes, .. } = elements.ordered();
        assert!(groups.iter().all(|group| group.count > 0), "{order:?}: {} groups", groups.len());
        assert!(bytes.total < bytes_once + bytes_once / 100, "{order:?}: {bytes:?} after {bytes_once}");
    }
}
