//! Tests of changes, eviction and deltas.

use super::*;
use crate::ids::Incarnation;
use crate::script::ScriptFlags;
use crate::table::{ClusterSettings, Member, Survival, Table, TableChange};
use CatalogChange::{AddLibraries, DeleteLibrary, FlushScripts, LoadScript, ShareScript};

const ME: NodeId = NodeId(1);

fn table() -> Table {
    let settings = ClusterSettings { partitions: 1, replicas: 1, min_copies: 1, survival: Survival::Auto };
    let mut table = Table::new(Incarnation(1), settings);
    table.members.insert(ME, Member::up(ME, "me".into(), ([127, 0, 0, 1], 1).into()));
    table
}

fn script(id: u8, bytes: usize) -> Script {
    Script { hash: ScriptHash([id; 20]), body: vec![id; bytes].into() }
}

fn library(name: &str, function: &str, bytes: usize) -> Arc<Library> {
    let functions =
        vec![FunctionInfo { name: function.into(), description: None, flags: ScriptFlags::default() }];
    Arc::new(Library { name: name.into(), code: vec![0; bytes].into(), hash: ScriptHash([0; 20]), functions })
}

fn change(table: &mut Table, change: CatalogChange) -> Option<Refusal> {
    let request = CatalogRequest { number: table.version.0 + 1, changes: vec![change] };
    assert_eq!(table.apply(&[TableChange::Catalog(ME, request)]).applied, 1);
    table.catalog.receipt(ME).unwrap().refusal.clone()
}

fn scripts(table: &Table) -> Vec<u8> {
    (0..20).filter(|&id| table.catalog.script(&ScriptHash([id; 20])).is_some()).collect()
}

#[test]
fn a_request_is_applied_once_and_only_for_a_member_at_level_4() {
    let flush = |by, number| TableChange::Catalog(by, CatalogRequest { number, changes: vec![FlushScripts] });
    assert_eq!(table().apply(&[flush(ME, 2), flush(ME, 2), flush(ME, 1), flush(NodeId(2), 3)]).applied, 1);
}

#[test]
fn cached_scripts_are_evicted_first_then_the_oldest_and_libraries_never() {
    const BYTES: usize = 1_000_000;
    let table = &mut table();
    change(table, AddLibraries(vec![library("a", "f", BYTES)], OnConflict::Refuse));
    change(table, LoadScript(script(1, BYTES)));
    change(table, ShareScript { script: script(2, BYTES), flushes: 0 });
    change(table, LoadScript(script(3, BYTES)));
    assert_eq!(scripts(table), [1, 2, 3]);
    change(table, LoadScript(script(4, BYTES)));
    change(table, ShareScript { script: script(5, BYTES), flushes: 0 });
    assert_eq!(scripts(table), [1, 3, 4]);
    // Loading the oldest script again protects it.
    change(table, LoadScript(script(1, BYTES)));
    change(table, LoadScript(script(6, BYTES)));
    assert_eq!(scripts(table), [1, 4, 6]);
    let more = vec![library("b", "g", BYTES), library("c", "h", BYTES)];
    assert_eq!(change(table, AddLibraries(more, OnConflict::Refuse)), None);
    assert_eq!(
        change(table, AddLibraries(vec![library("d", "i", BYTES)], OnConflict::Refuse)),
        Some(Refusal::Full)
    );
    change(table, LoadScript(script(7, SOURCE_BYTES_MAX)));
    assert_eq!((scripts(table), table.catalog.libraries().count()), (vec![7], 3));
    assert!(postcard::to_vec(&table.catalog).unwrap().len() <= table.catalog.bytes());
}

#[test]
fn libraries_are_added_together_or_not_at_all() {
    let table = &mut table();
    change(table, AddLibraries(vec![library("a", "f", 1), library("b", "g", 1)], OnConflict::Refuse));
    let clashing = vec![library("c", "h", 1), library("d", "F", 1)];
    assert_eq!(
        change(table, AddLibraries(clashing, OnConflict::Replace)),
        Some(Refusal::FunctionExists("F".into()))
    );
    assert!(table.catalog.library(b"c").is_none());
    let swapped = vec![library("a", "g", 1), library("b", "f", 1)];
    assert_eq!(change(table, AddLibraries(swapped, OnConflict::Replace)), None);
    assert_eq!([b"F", b"g"].map(|name| &*table.catalog.function(name).unwrap().0.name), ["b", "a"]);
}

/// The catalogs that a sequence of all kinds of changes goes through.
fn history() -> Vec<Catalog> {
    let mut table = table();
    let step = |id: u8| {
        let next = match id % 7 {
            1 => AddLibraries(
                vec![library(&format!("l{}", id % 3), &format!("f{id}"), 9)],
                OnConflict::Replace,
            ),
            3 => DeleteLibrary(format!("l{}", id % 3).into()),
            5 if id > 15 => FlushScripts,
            6 => ShareScript { script: script(id + 1, 5), flushes: 0 },
            _ => LoadScript(script(id, 5)),
        };
        change(&mut table, next);
        table.catalog.clone()
    };
    std::iter::once(Catalog::default()).chain((0..25).map(step)).collect()
}

#[test]
fn a_delta_rebuilds_the_catalog_exactly_or_fails() {
    let history = history();
    for (last, catalog) in history.iter().enumerate() {
        for since in 0..=last {
            let delta = catalog.since(history[since].version());
            for (at, base) in history.iter().enumerate() {
                match delta.apply_to(base) {
                    Some(rebuilt) => assert_eq!(&rebuilt, catalog),
                    None => assert!(!(since..=last).contains(&at)),
                }
            }
        }
    }
}

#[test]
fn a_damaged_catalog_is_refused_or_stays_usable() {
    let catalog = &history()[16];
    let bytes = postcard::to_vec(catalog).unwrap();
    assert_eq!(&postcard::from_bytes::<Catalog>(&bytes).unwrap(), catalog);
    for (at, byte) in (0..bytes.len()).flat_map(|at| [0, 1, 0x7F, 0xFF].map(|byte| (at, byte))) {
        let mut damaged = bytes.clone();
        damaged[at] = byte;
        if let Ok(catalog) = postcard::from_bytes(&damaged) {
            let table = &mut Table { catalog, version: TableVersion(1 << 40), ..table() };
            change(table, FlushScripts);
            change(table, AddLibraries(Vec::new(), OnConflict::Flush));
            assert_eq!((table.catalog.bytes(), table.catalog.function_count()), (0, 0));
        }
    }
}
