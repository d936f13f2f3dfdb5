//! `STATS [CR]`: statistics of this node as JSON, under the names that Olric gives them.
//!
//! The reply contains every field that Olric reports, because programs may rely on them. Values without a counterpart
//! here are 0, or null or empty where that is allowed.

use super::arguments::invalid;
use super::cluster::{birth_ns, by_birth, coordinator, member_id, name};
use crate::answer::Context;
use crate::host::{Host, LocalReplica};
use ringdove_commands::command::CommandError;
use ringdove_core::ids::NodeId;
use serde_json::{Map, Value, json};

/// The maximum number of map lengths in a reply. Each map's length is listed per partition, so a thousand maps in a
/// thousand partitions would otherwise take megabytes.
const MAPS_SHOWN_MAX: usize = 4_096;

/// Writes the reply to STATS.
///
/// # Errors
/// If an argument is unknown.
pub(crate) fn stats(cx: &mut Context<'_, impl Host>, args: &[&[u8]]) -> Result<(), CommandError> {
    let shows_runtime = match args {
        [_] => false,
        [_, option] if *option == b"CR" => true,
        [_, option, ..] => return Err(invalid(option)),
        [] => return Err(CommandError::Syntax),
    };
    let node_info = &*cx.host;
    let (table, figures) = (node_info.table(), node_info.stats());
    let shown = |node: NodeId| match table.members.get(&node) {
        Some(member) => {
            let (name, birth_ns) = (name(member), birth_ns(node_info, node));
            json!({ "name": name, "id": member_id(&name, birth_ns), "birthdate": birth_ns })
        }
        None => json!({ "name": "", "id": 0, "birthdate": 0 }),
    };
    let (mut partitions, mut backups, mut entries) = (Map::new(), Map::new(), 0);
    let mut maps_shown = 0;
    node_info.local_replicas(&mut |replica: &LocalReplica<'_>| {
        let assignment = table.assignment(replica.partition);
        let replicas = assignment.map(|assignment| &assignment.isr[..]).unwrap_or_default();
        let others = replicas.iter().filter(|&&node| node != node_info.me());
        maps_shown += replica.maps.len();
        let maps = if maps_shown <= MAPS_SHOWN_MAX { replica.maps } else { &[] };
        let maps = maps.iter().filter_map(|&(map, length)| {
            let definition = table.map_definition(map)?;
            let size = json!({ "allocated": 0, "inuse": 0, "garbage": 0 });
            let map = json!({ "length": length, "slab_info": size, "num_tables": 1 });
            Some((definition.name.clone(), map))
        });
        entries += replica.keys;
        let shown = json!({
            "previous_owners": null,
            "backups": if replica.is_primary { others.map(|&node| shown(node)).collect() } else { Value::Null },
            "length": replica.keys,
            "dmaps": maps.collect::<Map<_, _>>(),
        });
        let side = if replica.is_primary { &mut partitions } else { &mut backups };
        side.insert(replica.partition.0.to_string(), shown);
    });
    let members = by_birth(node_info)
        .into_iter()
        .map(|(member, birth_ns)| (member_id(&name(member), birth_ns).to_string(), shown(member.node)));
    let runtime = shows_runtime.then(|| {
        json!({
            "goos": if cfg!(target_os = "linux") { "linux" } else { "" },
            "goarch": if cfg!(target_arch = "x86_64") { "amd64" } else if cfg!(target_arch = "aarch64") { "arm64" } else { "" },
            "version": "",
            "num_cpu": 1,
            "num_goroutine": 0,
            "mem_stats": {
                "Alloc": figures.memory.purposes.data,
                "HeapAlloc": figures.memory.purposes.data,
                "Sys": figures.memory.resident_bytes,
            },
        })
    });
    let stats = json!({
        "cmdline": ["ringdove"],
        "release_version": env!("CARGO_PKG_VERSION"),
        "uptime_seconds": figures.uptime_s,
        "runtime": runtime,
        "cluster_coordinator": shown(coordinator(node_info).unwrap_or(node_info.me())),
        "member": shown(node_info.me()),
        "partitions": partitions,
        "backups": backups,
        "cluster_members": members.collect::<Map<_, _>>(),
        "network": {
            "connections_total": figures.connections_received,
            "current_connections": figures.clients,
            "written_bytes_total": figures.output_bytes,
            "read_bytes_total": figures.input_bytes,
            "commands_total": figures.commands,
        },
        "dmaps": {
            "entries_total": entries,
            "delete_hits": 0,
            "delete_misses": 0,
            "get_misses": figures.misses,
            "get_hits": figures.hits,
            "evicted_total": figures.keys_evicted,
        },
        "pub_sub": {
            "published_total": figures.published,
            "current_subscribers": figures.channels,
            "subscribers_total": figures.channels,
            "current_psubscribers": figures.patterns,
            "psubscribers_total": figures.patterns,
        },
    });
    cx.reply.bulk(stats.to_string().as_bytes());
    Ok(())
}
