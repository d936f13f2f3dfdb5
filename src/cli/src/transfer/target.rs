//! Sends writes to a cluster in order, and exactly once.
//!
//! Writes are queued in *lanes*, one for each slot of each map. Lanes run concurrently, and each lane sends one batch
//! at a time, which keeps the writes to a key in order. A batch is a transaction with a sequence number, so the
//! cluster applies it only once even if a failover makes the client send it again.

use super::{Command, borrowed, shown};
use crate::Failure;
use crate::backup::{RETRY_TIMEOUT, needs_upgrade, with_retries};
use futures_util::{StreamExt, TryStreamExt, stream};
use ringdove_client::client::WriteSequence;
use ringdove_client::error::WriteOutcome;
use ringdove_client::{Caller, Client, Error};
use ringdove_commands::command::{Flags, resolve};
use ringdove_core::database::Spread;
use ringdove_core::ids::{MapId, Slot};
use ringdove_core::resp::Reply;
use ringdove_core::text::visible;
use ringdove_store::record::Limits;
use std::collections::HashMap;

/// The queue is sent when it has this many commands or bytes.
const QUEUE_COMMANDS_MAX: usize = 4_096;
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The most requests in flight.
const IN_FLIGHT_MAX: usize = 256;
/// The limits of a batch of several commands.
const BATCH_WEIGHT_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 128 << 10;
/// The weight of a command that returns stored data; other commands weigh 1. A partition keeps only short replies for
/// a repeated request.
const READING_WEIGHT: usize = 8;

/// What a cluster can store.
#[derive(Clone, Copy)]
pub struct Capabilities {
    pub limits: Limits,
    /// Whether the cluster has reached the level that introduced streams and functions.
    pub is_upgraded: bool,
}

impl Capabilities {
    pub async fn of(client: &Client) -> Result<Capabilities, Failure> {
        let limits = match with_retries(async || client.command(&[b"RD.LIMITS", b""]).await).await {
            Ok(Reply::Array(limits)) if let [Reply::Integer(key), Reply::Integer(value)] = limits[..] => {
                Limits { key_bytes_max: key as u32, value_bytes_max: value as u32 }
            }
            Err(error) if !needs_upgrade(&error) => return Err(error.into()),
            _ => Limits::default(),
        };
        // An empty part is invalid, so this command changes nothing. A node checks the level before the part.
        let probe = with_retries(async || client.command(&[b"RD.XRESTORE", b"", b""]).await).await;
        Ok(Capabilities { limits, is_upgraded: !probe.is_err_and(|error| needs_upgrade(&error)) })
    }

    /// The length up to which an argument is within every limit.
    pub fn safe_bytes(self) -> usize {
        self.limits.key_bytes_max.min(self.limits.value_bytes_max) as usize
    }
}

/// Accepts canonical commands whose keys share a slot.
pub trait Sink {
    fn target(&mut self) -> &mut Target;

    /// Queues a write, and sends the queue if it is full.
    async fn write(&mut self, map: MapId, command: Command) -> Result<(), Failure>;
}

#[derive(Default)]
struct Batch {
    commands: Vec<Command>,
    weight: usize,
    bytes: usize,
}

/// The cluster that receives data.
pub struct Target {
    pub client: Client,
    partitions: u16,
    sequences: HashMap<MapId, WriteSequence>,
    lanes: HashMap<(MapId, Slot), Vec<Batch>>,
    queued_commands: usize,
    queued_bytes: usize,
}

impl Sink for Target {
    fn target(&mut self) -> &mut Target {
        self
    }

    async fn write(&mut self, map: MapId, command: Command) -> Result<(), Failure> {
        let args = borrowed(&command);
        let spec = resolve(&args).map_err(|error| Failure(visible(&error.to_string())))?;
        let slot = self.slot(map, spec.keys.of(&args).next().unwrap_or_default());
        let weight = if spec.flags.has(Flags::RETURNS_VALUES) { READING_WEIGHT } else { 1 };
        let bytes: usize = args.iter().map(|arg| arg.len() + size_of::<u32>()).sum();
        self.sequences.entry(map).or_default();
        let lane = self.lanes.entry((map, slot)).or_default();
        let fits = |batch: &mut Batch| {
            batch.weight + weight <= BATCH_WEIGHT_MAX && batch.bytes + bytes <= BATCH_BYTES_MAX
        };
        let mut batch = lane.pop_if(fits).unwrap_or_default();
        (batch.weight, batch.bytes) = (batch.weight + weight, batch.bytes + bytes);
        batch.commands.push(command);
        lane.push(batch);
        self.queued_commands += 1;
        self.queued_bytes += bytes;
        if self.queued_commands >= QUEUE_COMMANDS_MAX || self.queued_bytes >= QUEUE_BYTES_MAX {
            self.flush().await?;
        }
        Ok(())
    }
}

impl Target {
    pub async fn new(client: Client) -> Result<Target, Failure> {
        let partitions = client.view().await?.partition_count();
        let (sequences, lanes) = (HashMap::new(), HashMap::new());
        Ok(Target { client, partitions, sequences, lanes, queued_commands: 0, queued_bytes: 0 })
    }

    /// Whether all databases are in one partition.
    pub fn is_together(&self) -> bool {
        self.partitions == 1
    }

    pub fn slot(&self, map: MapId, key: &[u8]) -> Slot {
        Spread { map, partitions: self.partitions }.slot(key)
    }

    /// The number of commands that have not been sent yet.
    pub fn queued(&self) -> usize {
        self.queued_commands
    }

    /// Sends all queued writes, and waits until the cluster has acknowledged them.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        (self.queued_commands, self.queued_bytes) = (0, 0);
        let (lanes, this) = (std::mem::take(&mut self.lanes), &*self);
        let send_lane = async |((map, slot), batches): ((MapId, Slot), Vec<Batch>)| {
            for batch in batches {
                this.send_batch(map, slot, &batch.commands).await?;
            }
            Ok(())
        };
        stream::iter(lanes).map(send_lane).buffer_unordered(IN_FLIGHT_MAX).try_collect().await
    }

    async fn send_batch(&self, map: MapId, slot: Slot, commands: &[Command]) -> Result<(), Failure> {
        let send = async |args: &[&[u8]]| {
            self.client.write_once(&self.sequences[&map], map, slot, args, RETRY_TIMEOUT).await
        };
        if commands.len() > 1 {
            let slot_text = slot.0.to_string();
            let counts: Vec<String> = commands.iter().map(|command| command.len().to_string()).collect();
            let mut args: Vec<&[u8]> = vec![b"RD.EXEC", b"GROW", slot_text.as_bytes(), b"0"];
            for (count, command) in counts.iter().zip(commands) {
                args.push(count.as_bytes());
                args.extend(command.iter().map(Vec::as_slice));
            }
            match send(&args).await {
                Ok(Reply::Array(replies)) if replies.len() == commands.len() => {
                    let mut errors = replies.iter().map(Reply::error).zip(commands);
                    return errors.try_for_each(|(error, command)| {
                        error.map_or(Ok(()), |text| Err(failure(command, &Error::of_reply(text))))
                    });
                }
                Ok(_) => return Err(Failure("unexpected reply to RD.EXEC".to_owned())),
                // The transaction was refused as a whole, for example because it might write too much. Its commands
                // may still succeed one by one.
                Err(Error::Command(_) | Error::TooLarge(_)) => {}
                Err(error) => return Err(failure(&commands[0], &error)),
            }
        }
        for command in commands {
            send(&borrowed(command)).await.map_err(|error| failure(command, &error))?;
        }
        Ok(())
    }

    /// Sends the queued writes, and then runs a command that is safe to repeat.
    pub async fn call(&mut self, map: MapId, command: Command) -> Result<Reply, Failure> {
        Ok(self.call_all(&[(map, command)]).await?.remove(0))
    }

    /// Like [`Target::call`], for several commands that may run in any order.
    pub async fn call_all(&mut self, commands: &[(MapId, Command)]) -> Result<Vec<Reply>, Failure> {
        self.flush().await?;
        let call = async |(map, command): &(MapId, Command)| {
            let reply = with_retries(async || self.client.call(*map, &borrowed(command)).await).await;
            reply.map_err(|error| failure(command, &error))
        };
        stream::iter(commands).map(call).buffered(IN_FLIGHT_MAX).try_collect().await
    }
}

fn failure(command: &Command, error: &Error) -> Failure {
    let what: Vec<String> = command.iter().take(2).map(|arg| shown(arg)).collect();
    let verb = if error.write_outcome() == WriteOutcome::NotDone { "run" } else { "confirm" };
    Failure(format!("the cluster did not {verb} `{}`: {}", what.join(" "), visible(&error.to_string())))
}

/// Whether a map has keys. Returns `None` if the cluster's level does not include that database yet.
pub async fn has_keys(client: &Client, map: MapId) -> Result<Option<bool>, Failure> {
    match with_retries(async || client.call(map, &[b"DBSIZE"]).await).await {
        Ok(size) => Ok(Some(size != Reply::Integer(0))),
        Err(Error::UnknownMap) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
