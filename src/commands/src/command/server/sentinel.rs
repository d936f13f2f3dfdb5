//! The rows of SENTINEL, which every node answers on its data port.

use super::basic::help;
use crate::command::spec::{CommandSpec, Flags, Group, SessionOp};

/// A subcommand of SENTINEL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelOp {
    /// `SENTINEL CKQUORUM`.
    CheckQuorum,
    /// `SENTINEL GET-MASTER-ADDR-BY-NAME`.
    MasterAddress,
    /// `SENTINEL MASTER`.
    Master,
    /// `SENTINEL MASTERS`.
    Masters,
    /// `SENTINEL MYID`.
    MyId,
    /// `SENTINEL REPLICAS`.
    Replicas,
    /// `SENTINEL SENTINELS`.
    Sentinels,
}

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::session(Group::SERVER, "sentinel", -2, Flags::NONE, SessionOp::Help, "2.8.4", "Find a node as a client of Redis Sentinel does, through subcommands")
        .with_subcommands(&[
            row("sentinel|ckquorum", 3, SentinelOp::CheckQuorum, "2.8.4", "Check that this node reaches a majority of the members"),
            row("sentinel|get-master-addr-by-name", 3, SentinelOp::MasterAddress, "2.8.4", "Report the address of the node that clients should use"),
            row("sentinel|get-primary-addr-by-name", 3, SentinelOp::MasterAddress, "8.0.0", "As SENTINEL GET-MASTER-ADDR-BY-NAME"),
            help("sentinel|help", "6.2.0"),
            row("sentinel|master", 3, SentinelOp::Master, "2.8.4", "Describe the node that clients should use"),
            row("sentinel|masters", 2, SentinelOp::Masters, "2.8.4", "Describe the node that clients should use, once for each master name"),
            row("sentinel|myid", 2, SentinelOp::MyId, "6.2.0", "Report this node's id"),
            row("sentinel|primaries", 2, SentinelOp::Masters, "8.0.0", "As SENTINEL MASTERS"),
            row("sentinel|primary", 3, SentinelOp::Master, "8.0.0", "As SENTINEL MASTER"),
            row("sentinel|replicas", 3, SentinelOp::Replicas, "5.0.0", "List the replicas, if the node runs with --announce-replicas"),
            row("sentinel|sentinels", 3, SentinelOp::Sentinels, "2.8.4", "List the other members, all of which answer SENTINEL"),
            row("sentinel|slaves", 3, SentinelOp::Replicas, "2.8.0", "As SENTINEL REPLICAS"),
        ]),
];

const fn row(
    name: &'static str,
    arity: i16,
    op: SentinelOp,
    since: &'static str,
    summary: &'static str,
) -> CommandSpec {
    let flags = Flags::NOSCRIPT.and(Flags::STALE);
    CommandSpec::session(Group::SERVER, name, arity, flags, SessionOp::Sentinel(op), since, summary)
}
