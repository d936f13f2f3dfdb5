//! Dispatches the commands that a connection answers itself, without a partition: those about the connection, the
//! server or the cluster. The resulting `Answer` tells `connection.rs` what remains to be done.

use super::backend::ClusterRequest;
use super::host::{Host, NodeTask};
use super::state::Session;
use super::telemetry::Telemetry;
use super::{acl, calls, client, cluster, config, hello, info, monitoring, olric, pubsub, transaction};
use super::{administration, sentinel};
use ringdove_commands::command::{
    CommandError, CommandSpec, DMapOp, ScriptingOp, SessionOp, answer_anywhere, database, lookup, write_all,
    write_docs, write_help, write_info, write_keys, write_list,
};
use ringdove_core::catalog::CatalogChange;
use ringdove_core::database::{DATABASES, DatabaseMaps};
use ringdove_core::ids::Slot;
use ringdove_core::number::parse_integer;
use ringdove_core::pubsub::Kind;
use ringdove_core::resp::ReplyWriter;

/// The longest DEBUG SLEEP, in seconds.
const SLEEP_S_MAX: f64 = 3_600.0;

/// What the connection has to do after [`answer`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The reply has been written, and nothing else remains to be done.
    Written,
    /// The reply has been written, and is sent even if CLIENT REPLY has turned replies off.
    AlwaysSent,
    /// Like [`Answer::AlwaysSent`], and no pub/sub message may be sent before the reply.
    Confirmed,
    /// Publish the message. The reply comes when other nodes have answered.
    Publish(Kind),
    /// The reply has been written. No pub/sub message may be sent before it, because HELLO may have changed the
    /// encoding of messages.
    Handshake,
    /// There is no reply.
    Silent,
    /// The reply is written. Close the connection after it.
    Close,
    /// The reply comes after this many microseconds.
    Sleep(u64),
    /// The local node has requested a change to the partition table. Reply once all nodes have that change.
    AwaitTable,
    /// The node performs this task, and then replies.
    Task(NodeTask),
    /// Swap these databases. The reply comes when that is done.
    Swap([u8; 2]),
    /// Run this subcommand of SCRIPT or FUNCTION, whose reply may depend on other nodes.
    Scripting(ScriptingOp),
    /// Make this change to the catalog. The reply comes when all nodes know of the change.
    Catalog(CatalogChange),
    /// Send this request to all nodes. The reply comes when they have answered.
    AskNodes(ClusterRequest),
    /// Execute the queued transaction, and send its reply.
    Exec,
    /// Fetch the versions of the keys to watch, and then reply.
    Watch,
    /// Translate this Olric command into commands for partitions, and build the reply from their replies.
    Translate(DMapOp),
}

/// Runs a session command and writes its reply. If the command fails, the caller writes the error.
pub(crate) fn answer(
    session: &mut Session,
    spec: &'static CommandSpec,
    op: SessionOp,
    args: &[&[u8]],
    telemetry: &Telemetry,
    host: &mut impl Host,
    reply: &mut ReplyWriter<'_>,
) -> Result<Answer, CommandError> {
    use SessionOp as Op;
    session.sentinel_use.note(op);
    match op {
        Op::Info if sentinel::is_sentinel_connection(session) => info::sentinel_info(&args[1..], host, reply),
        Op::Role if sentinel::is_sentinel_connection(session) => sentinel::role(host, reply),
        Op::Ping if pubsub::is_resp2_subscriber(session) && args.len() <= 2 => {
            pubsub::pong(args.get(1).copied().unwrap_or_default(), reply);
        }
        Op::Select => {
            session.select(database(args[1])?, host.table())?;
            reply.ok();
        }
        Op::SwapDb => return swap(&args[1..], reply),
        Op::Asking | Op::Echo | Op::Ping | Op::ReadOnly | Op::ReadWrite | Op::Time => {
            answer_anywhere(op, args, host.now(), reply)?;
            match op {
                Op::ReadOnly => session.info.read_only = true,
                Op::ReadWrite => session.info.read_only = false,
                _ => {}
            }
        }
        Op::Quit => {
            reply.ok();
            return Ok(Answer::Close);
        }
        Op::Reset => {
            session.reset(host.password());
            pubsub::end(session, host);
            client::reset(session, host.backend());
            reply.simple("RESET");
            return Ok(Answer::AlwaysSent);
        }
        Op::Hello => {
            hello::hello(session, args, telemetry, host, reply)?;
            pubsub::update_access(session);
            return Ok(Answer::Handshake);
        }
        Op::Auth => hello::auth(session, args, telemetry, host, reply)?,
        Op::Wait => wait(args, host, reply)?,
        Op::Info => return Ok(info::info(&args[1..], telemetry, host, reply)),
        Op::Admin(op) => return administration::administer(op, args, host, reply),
        Op::Sentinel(op) => return sentinel::sentinel(op, args, host, reply),
        Op::Help => {
            let container = spec.name.split('|').next().unwrap_or_default();
            match lookup(container.as_bytes()) {
                Some(container) => write_help(reply, container),
                None => return Err(CommandError::Syntax),
            }
        }
        Op::Command => write_all(reply),
        Op::CommandCount => reply.integer(ringdove_commands::command::all().count() as i64),
        Op::CommandDocs => write_docs(reply, &args[2..]),
        Op::CommandInfo => write_info(reply, &args[2..]),
        Op::CommandList => write_list(reply, &args[2..])?,
        Op::CommandGetKeysAndFlags => ringdove_commands::command::write_keys_and_flags(reply, &args[2..])?,
        Op::CommandGetKeys => write_keys(reply, &args[2..])?,
        Op::ClientGetName
        | Op::ClientGetRedir
        | Op::ClientId
        | Op::ClientInfo
        | Op::ClientKill
        | Op::ClientList
        | Op::ClientNoEvict
        | Op::ClientNoTouch
        | Op::ClientReply
        | Op::ClientSetInfo
        | Op::ClientSetName
        | Op::ClientCaching
        | Op::ClientCapa
        | Op::ClientPause
        | Op::ClientTracking
        | Op::ClientUnblock
        | Op::ClientUnpause
        | Op::ClientTrackingInfo => return client::client(session, op, args, host, reply),
        Op::ConfigGet => config::get(&args[2..], telemetry, host, reply),
        Op::ConfigSet => {
            let answer = config::set(&args[2..], telemetry, host, reply)?;
            return Ok(acl::after_config_set(answer, &args[2..], host, reply));
        }
        Op::ConfigRewrite => return config::rewrite(telemetry, host, reply),
        Op::ConfigStored => config::list_stored(host, reply),
        Op::ConfigUnset => return config::unset(&args[2..], telemetry, host, reply),
        Op::ConfigResetStat => {
            host.reset_stats();
            telemetry.reset();
            reply.ok();
        }
        Op::Acl(op) => return acl::acl(session, op, args, telemetry, host, reply),
        Op::Scripting(op) => return Ok(Answer::Scripting(op)),
        Op::LastSave
        | Op::LatencyDoctor
        | Op::LatencyGraph
        | Op::LatencyHistogram
        | Op::LatencyHistory
        | Op::LatencyLatest
        | Op::LatencyReset
        | Op::MemoryDoctor
        | Op::MemoryMallocStats
        | Op::MemoryPurge
        | Op::MemoryStats
        | Op::ModuleList
        | Op::Role
        | Op::SlowlogGet
        | Op::SlowlogLen
        | Op::SlowlogReset => monitoring::monitoring(op, args, telemetry, host, reply)?,
        Op::ClusterFailureReports => {
            cluster::check_known(args[2], host.table())?;
            reply.integer(0);
        }
        Op::ClusterReplicas => {
            cluster::check_known(args[2], host.table())?;
            reply.array(0);
        }
        Op::ClusterLinks => cluster::links(host, reply),
        Op::ClusterInfo => cluster::info(host, reply),
        Op::ClusterKeySlot => reply.integer(i64::from(Slot::of(args[2]).0)),
        Op::ClusterMyId => reply.bulk(cluster::redis_id(host.me()).as_bytes()),
        Op::ClusterNodes => cluster::nodes(host, reply),
        Op::ClusterShards => cluster::shards(host, reply),
        Op::ClusterSlots => cluster::slots(host, reply),
        Op::Distributed => return Err(CommandError::err("RD.TX is only for use between nodes")),
        Op::AcceptLoss => drop(calls::accept_loss(args, host.backend(), reply)?),
        Op::Leave => drop(calls::leave(host.backend(), reply)?),
        Op::Forget => drop(calls::forget(args, host.backend(), reply)),
        Op::DebugSleep => return debug_delay_us(args[2], host).map(Answer::Sleep),
        Op::DebugStallJob => {
            let us = debug_delay_us(args[2], host)?;
            host.stall_next_job(us);
            reply.ok();
        }
        Op::DMap(op) => return Ok(Answer::Translate(op)),
        Op::OlricMembers => olric::members(host, reply),
        Op::OlricRoutingTable => olric::routing_table(host, reply)?,
        Op::OlricStats => olric::stats(args, host, reply)?,
        Op::Publish(kind) => return Ok(Answer::Publish(kind)),
        Op::Subscribe(kind) => return pubsub::subscribe(session, kind, &args[1..], host, reply),
        Op::Unsubscribe(kind) => return Ok(pubsub::unsubscribe(session, kind, &args[1..], host, reply)),
        Op::PubSubChannels(kind) => return pubsub::names(kind, &args[2..], host, reply),
        Op::PubSubNumPat => return pubsub::names(Kind::Pattern, &[], host, reply),
        Op::PubSubNumSub(kind) => return pubsub::subscribers(kind, &args[2..], host, reply),
        Op::Monitor => return Ok(Answer::AskNodes(ClusterRequest::Monitor)),
        Op::Multi => transaction::multi(session, reply),
        Op::Discard => transaction::discard(session, reply)?,
        Op::Exec => return Ok(Answer::Exec),
        // This error doesn't abort the transaction.
        Op::Watch if session.is_in_transaction() => reply.error("ERR WATCH inside MULTI is not allowed"),
        Op::Watch => return Ok(Answer::Watch),
        Op::Unwatch => {
            session.unwatch();
            reply.ok();
        }
    }
    Ok(Answer::Written)
}

/// SWAPDB, with the checks of Redis.
fn swap(args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Result<Answer, CommandError> {
    let mut databases = [0; 2];
    for ((number, arg), ordinal) in databases.iter_mut().zip(args).zip(["first", "second"]) {
        *number = parse_integer(arg)
            .ok_or_else(|| CommandError::err(format_args!("invalid {ordinal} DB index")))?;
    }
    if databases.iter().any(|number| !(0..i64::from(DATABASES)).contains(number)) {
        return Err(CommandError::DatabaseIndex);
    }
    if databases[0] == databases[1] {
        reply.ok();
        return Ok(Answer::Written);
    }
    let databases = databases.map(|number| number as u8);
    if !DatabaseMaps::may_swap(databases) {
        return Err(CommandError::err(
            "database 0 can't be swapped, as it may be spread over all nodes: use those from 1 to 15",
        ));
    }
    Ok(Answer::Swap(databases))
}

/// Answers WAIT. Every acknowledged write is already on every in-sync replica, so there is nothing to wait for.
fn wait(args: &[&[u8]], host: &impl Host, reply: &mut ReplyWriter<'_>) -> Result<(), CommandError> {
    parse_integer(args[1]).ok_or(CommandError::NotInteger)?;
    match parse_integer(args[2]) {
        None => return Err(CommandError::err("timeout is not an integer or out of range")),
        Some(timeout_ms) if timeout_ms < 0 => return Err(CommandError::err("timeout is negative")),
        Some(_) => {}
    }
    reply.integer(cluster::replicas_in_sync(host.table()) as i64);
    Ok(())
}

/// Parses the argument of DEBUG SLEEP or DEBUG STALL-JOB, if the node allows those commands.
fn debug_delay_us(seconds: &[u8], host: &impl Host) -> Result<u64, CommandError> {
    if !host.debug_allowed() {
        return Err(CommandError::err(
            "DEBUG command not allowed. To run it, set the enable-debug-command option to \"yes\" and restart the \
             node.",
        ));
    }
    let seconds = std::str::from_utf8(seconds).ok().and_then(|text| text.parse::<f64>().ok());
    let seconds =
        seconds.filter(|seconds| (0.0..=SLEEP_S_MAX).contains(seconds)).ok_or(CommandError::NotFloat)?;
    Ok((seconds * 1e6) as u64)
}
