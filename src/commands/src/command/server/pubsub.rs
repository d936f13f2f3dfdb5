//! The rows of the command table for publish/subscribe. Connections handle these commands without a partition.

use super::basic::help;
use crate::command::spec::{CommandSpec, Flags, Group, SessionOp as Op};
use ringdove_core::key_spec::KeySpec;
use ringdove_core::pubsub::Kind;

const QUERY: Flags = Flags::PUBSUB.and(Flags::STALE);
const SUBSCRIBE: Flags = QUERY.and(Flags::NOSCRIPT);
const P: Group = Group::PUBSUB;

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::session(P, "publish", 3, QUERY.and(Flags::FAST), Op::Publish(Kind::Channel), "2.0.0", "Post a message to a channel, for subscribers at all nodes; returns how many got it"),
    CommandSpec::session(P, "subscribe", -2, SUBSCRIBE, Op::Subscribe(Kind::Channel), "2.0.0", "Listen for messages published to the given channels at any node"),
    CommandSpec::session(P, "unsubscribe", -1, SUBSCRIBE, Op::Unsubscribe(Kind::Channel), "2.0.0", "Stop listening for messages posted to the given channels"),
    CommandSpec::session(P, "psubscribe", -2, SUBSCRIBE, Op::Subscribe(Kind::Pattern), "2.0.0", "Listen for messages published to channels matching the given patterns"),
    CommandSpec::session(P, "punsubscribe", -1, SUBSCRIBE, Op::Unsubscribe(Kind::Pattern), "2.0.0", "Stop listening for messages posted to channels matching the given patterns"),
    CommandSpec::session(P, "spublish", 3, QUERY.and(Flags::FAST), Op::Publish(Kind::Shard), "7.0.0", "Post a message to a shard channel")
        .with_keys(KeySpec::FIRST),
    CommandSpec::session(P, "ssubscribe", -2, SUBSCRIBE, Op::Subscribe(Kind::Shard), "7.0.0", "Listen for messages published to the given shard channels")
        .with_keys(KeySpec::ALL),
    CommandSpec::session(P, "sunsubscribe", -1, SUBSCRIBE, Op::Unsubscribe(Kind::Shard), "7.0.0", "Stop listening for messages posted to the given shard channels")
        .with_keys(KeySpec::ALL),
    CommandSpec::session(P, "pubsub", -2, Flags::NONE, Op::Help, "2.8.0", "A container for Pub/Sub commands")
        .with_subcommands(PUBSUB),
];

#[rustfmt::skip] // One row per line.
const PUBSUB: &[CommandSpec] = &[
    CommandSpec::session(P, "pubsub|channels", -2, QUERY, Op::PubSubChannels(Kind::Channel), "2.8.0", "List the channels with subscribers at this node"),
    help("pubsub|help", "6.2.0"),
    CommandSpec::session(P, "pubsub|numpat", 2, QUERY, Op::PubSubNumPat, "2.8.0", "Get the count of unique patterns subscribed to at this node"),
    CommandSpec::session(P, "pubsub|numsub", -2, QUERY, Op::PubSubNumSub(Kind::Channel), "2.8.0", "Get the count of subscribers at this node for channels"),
    CommandSpec::session(P, "pubsub|shardchannels", -2, QUERY, Op::PubSubChannels(Kind::Shard), "7.0.0", "List the shard channels with subscribers at this node"),
    CommandSpec::session(P, "pubsub|shardnumsub", -2, QUERY, Op::PubSubNumSub(Kind::Shard), "7.0.0", "Get the count of subscribers at this node for shard channels"),
];
