//! The rows of the command table for the commands that monitoring tools send when they connect and at each scrape.
//! Connections answer these commands without a partition.

use super::basic::help;
use crate::command::spec::{CommandSpec, Flags, Group, SessionOp as Op};

const STALE: Flags = Flags::STALE;
const ADMIN: Flags = Flags::ADMIN.and(Flags::STALE);
const NO_SCRIPT: Flags = Flags::NOSCRIPT.and(Flags::STALE);
const NO_SCRIPT_ADMIN: Flags = ADMIN.and(Flags::NOSCRIPT);
const S: Group = Group::SERVER;

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::session(S, "lastsave", 1, STALE.and(Flags::FAST).and(Flags::ADMIN), Op::LastSave, "1.0.0", "Return the time of the last successful SAVE or BGSAVE on this node, or else the node's start time"),
    CommandSpec::session(S, "latency", -2, Flags::NONE, Op::Help, "2.8.13", "A container for latency diagnostics commands").with_subcommands(LATENCY),
    CommandSpec::session(S, "module", -2, Flags::NONE, Op::Help, "4.0.0", "A container for module commands").with_subcommands(&[
        help("module|help", "5.0.0"),
        CommandSpec::session(S, "module|list", 2, NO_SCRIPT_ADMIN, Op::ModuleList, "4.0.0", "List all modules loaded by the server: there are none"),
    ]),
    CommandSpec::session(S, "role", 1, NO_SCRIPT.and(Flags::FAST).and(Flags::ADMIN), Op::Role, "2.8.12", "Return the role of the instance in the context of replication"),
    CommandSpec::session(S, "slowlog", -2, Flags::NONE, Op::Help, "2.2.12", "A container for slow log commands").with_subcommands(SLOWLOG),
];

#[rustfmt::skip] // One row per line.
const LATENCY: &[CommandSpec] = &[
    CommandSpec::session(S, "latency|doctor", 2, NO_SCRIPT_ADMIN, Op::LatencyDoctor, "2.8.13", "Return a human readable latency analysis report"),
    CommandSpec::session(S, "latency|graph", 3, NO_SCRIPT_ADMIN, Op::LatencyGraph, "2.8.13", "Return a latency graph for the event: none are recorded"),
    help("latency|help", "2.8.13"),
    CommandSpec::session(S, "latency|histogram", -2, NO_SCRIPT_ADMIN, Op::LatencyHistogram, "7.0.0", "Return the cumulative distribution of latencies of a subset of commands or all"),
    CommandSpec::session(S, "latency|history", 3, NO_SCRIPT_ADMIN, Op::LatencyHistory, "2.8.13", "Return timestamp-latency samples for the event: none are recorded"),
    CommandSpec::session(S, "latency|latest", 2, NO_SCRIPT_ADMIN, Op::LatencyLatest, "2.8.13", "Return the latest latency samples for all events: none are recorded"),
    CommandSpec::session(S, "latency|reset", -2, NO_SCRIPT_ADMIN, Op::LatencyReset, "2.8.13", "Reset latency data for one or more events"),
];

#[rustfmt::skip] // One row per line.
const SLOWLOG: &[CommandSpec] = &[
    CommandSpec::session(S, "slowlog|get", -2, ADMIN, Op::SlowlogGet, "2.2.12", "Get the slow log's entries: commands that took a long time to reply"),
    help("slowlog|help", "6.2.0"),
    CommandSpec::session(S, "slowlog|len", 2, ADMIN, Op::SlowlogLen, "2.2.12", "Get the slow log's length"),
    CommandSpec::session(S, "slowlog|reset", 2, ADMIN, Op::SlowlogReset, "2.2.12", "Clear all entries from the slow log"),
];
