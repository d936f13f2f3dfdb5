//! Sends the writes of `set_many` and `delete_many`.
//!
//! A client may have to send a write again, and only a transaction is recognized then. It therefore sends `RD.TX RUN MANY`. A cluster that
//! splits writes refuses that form, and so does one at level 7. The client then writes the keys one by one.

use super::{Caller, reply};
use crate::error::Error;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ringdove_core::ids::MapId;
use ringdove_core::limits::fits_one_write;
use ringdove_core::resp::Reply;

/// The most writes of single keys that are in progress at the same time.
const CONCURRENT_MAX: usize = 256;

/// The replies to a write of several keys.
pub(super) enum Replies {
    /// The reply to the command for all keys.
    Whole(Reply),
    /// The replies to the commands for single keys, in any order.
    Each(Vec<Reply>),
}

/// Runs the commands in `each`, which write one key each. `whole` is one command with the same effect, if there is one.
pub(super) async fn write<C: Caller>(
    caller: &C,
    map: MapId,
    whole: Option<&[&[u8]]>,
    each: &[Vec<&[u8]>],
) -> Result<Replies, Error> {
    let commands: Vec<&[&[u8]]> =
        whole.map_or_else(|| each.iter().map(Vec::as_slice).collect(), |it| vec![it]);
    if each.len() < 2 || !fits_one_write(each.len(), &commands.concat()) {
        return one_by_one(caller, map, each).await;
    }
    if let Some(whole) = whole.filter(|_| C::IS_EMBEDDED) {
        return caller.call(map, whole).await.map(Replies::Whole);
    }
    // Each item begins with the number of its remaining words. All commands have the same length.
    let (len, name): (String, String) = ((commands[0].len() + 1).to_string(), map.0.to_string());
    let mut args: Vec<&[u8]> = vec![b"RD.TX", b"RUN", b"MANY", b"0", b""];
    for command in commands {
        args.extend([len.as_bytes(), name.as_bytes()].iter().chain(command));
    }
    let replies: Vec<Reply> = match caller.call(MapId(0), &args).await {
        Err(Error::Command(text)) if text == "ERR syntax error" => {
            return one_by_one(caller, map, each).await;
        }
        replies => reply::array(replies?)?,
    };
    let check =
        |reply: Reply| if let Reply::Error(text) = reply { Err(Error::of_reply(&text)) } else { Ok(reply) };
    let mut replies: Vec<Reply> = replies.into_iter().map(check).collect::<Result<_, _>>()?;
    Ok(replies.pop_if(|_| whole.is_some()).map_or(Replies::Each(replies), Replies::Whole))
}

async fn one_by_one(caller: &impl Caller, map: MapId, each: &[Vec<&[u8]>]) -> Result<Replies, Error> {
    let (mut commands, mut in_flight, mut replies) = (each.iter(), FuturesUnordered::new(), Vec::new());
    loop {
        while in_flight.len() < CONCURRENT_MAX
            && let Some(command) = commands.next()
        {
            in_flight.push(caller.call(map, command));
        }
        match in_flight.next().await {
            Some(reply) => replies.push(reply?),
            None => return Ok(Replies::Each(replies)),
        }
    }
}
