//! Tests that plans and the recorded share of the memory allow for the bookkeeping of each member.

use super::cluster::{member, settings};
use crate::controller::goal::Goal;
use crate::controller::memory::NodeMemory;
use crate::controller::observed::Observed;
use crate::controller::reserve::{MemoryBounds, Reserve};
use ringdove_core::ids::{Incarnation, Level, NodeId};
use ringdove_core::table::{Member, Table, TableChange};
use ringdove_core::time::Now;
use ringdove_store::EvictionPolicy;

/// Regression: the first replica of the returned member was complete before that member had reported any usage. The leader then
/// overlooked the bookkeeping of all members, and the fullest one evicted keys although it could give up no replica.
#[test]
fn a_member_that_keeps_its_replicas_keeps_the_room_for_them() {
    let (eviction, size, bookkeeping, limit) = (EvictionPolicy::VolatileLfu, 9_000, 20_000, 768 << 10);
    let used = 64 * size + bookkeeping;
    for reported in [0, size + bookkeeping] {
        let (mut table, mut observed) = (Table::new(Incarnation(1), settings(64, 3)), Observed::default());
        let members =
            [("a", used, limit), ("b", used, 1 << 20), ("c", used, 1 << 20), ("c", reported, 1 << 20)];
        for (id, (zone, bytes, bytes_max)) in (1..).zip(members) {
            table.apply(&[TableChange::PutMember(Member { zone: Some(zone.into()), ..member(id) })]);
            observed.memories.insert(NodeId(id), NodeMemory { bytes, bytes_max, eviction });
        }
        (table.level, table.reserve.owners) = (Level::NEWEST, 3);
        for (index, held) in table.partitions.iter_mut().enumerate() {
            let held = std::sync::Arc::make_mut(held);
            (held.primary, held.isr) =
                (NodeId(1), (1..=if index == 0 { 4 } else { 3 }).map(NodeId).collect());
        }
        let mut goal = Goal::default();
        goal.note_sizes(&table, NodeId(1), table.partition_ids().map(|id| (id, size)).collect());
        goal.update(Now { mono_us: 0, wall_ms: 0 }, &table, &observed);
        table.reserve = goal.reserve_basis(&table, &observed).unwrap();
        let kept = MemoryBounds::new(limit, eviction, Reserve::of(&table).share()).kept();
        assert!((used..used + limit / 16).contains(&kept), "{reported}: {kept} for {used}");
    }
}

/// Regression: the smallest member of a cache evicted keys, although the others had room for one of its replicas.
#[test]
fn a_member_that_is_full_because_of_its_bookkeeping_gives_up_a_replica() {
    let (eviction, size) = (EvictionPolicy::AllKeysRandom, 18_000);
    for (bookkeeping, expected) in [(0, 32), (30_000, 31)] {
        let (mut table, mut observed) = (Table::new(Incarnation(1), settings(64, 2)), Observed::default());
        let members = [(32 * size + bookkeeping, 620_000), (48 * size, 930_000), (48 * size, 930_000)];
        for (id, (bytes, bytes_max)) in (1..).zip(members) {
            table.apply(&[TableChange::PutMember(member(id))]);
            observed.memories.insert(NodeId(id), NodeMemory { bytes, bytes_max, eviction });
        }
        table.level = Level::NEWEST;
        for (index, held) in table.partitions.iter_mut().enumerate() {
            let held = std::sync::Arc::make_mut(held);
            held.isr = [[1, 2], [1, 3], [2, 3], [3, 2]][index % 4].map(NodeId).to_vec();
            held.primary = held.isr[0];
        }
        let mut goal = Goal::default();
        goal.sizes = table.partition_ids().map(|id| (id, size)).collect();
        goal.update(Now { mono_us: 0, wall_ms: 0 }, &table, &observed);
        assert_eq!(table.partition_ids().filter(|&id| goal.of(id).contains(&NodeId(1))).count(), expected);
    }
}
