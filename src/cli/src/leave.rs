//! `ringdove leave`: makes a node hand over its partitions and leave the cluster permanently.

use crate::client::Connection;
use crate::one_node::OneNode;
use crate::{Failure, Outcome, block_on};
use clap::Args;
use ringdove_core::resp::Reply;
use ringdove_server::node::leave_waiter::LEFT;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::timeout;

const POLL_PERIOD: Duration = Duration::from_millis(500);
/// The id of the `RD.LEFT` request. It is sent first but answered last, and its reply says whether the node has left.
const LEFT_REQUEST_ID: u64 = 0;

#[derive(Args)]
pub struct LeaveArgs {}

pub fn run(connection: &Connection, _: &LeaveArgs) -> Outcome {
    block_on(async {
        let mut node = OneNode::connect(connection).await?;
        let left = leave(&mut node, connection.timeout()).await;
        node.close().await;
        left
    })?;
    writeln!(io::stderr(), "the node has left the cluster and stops; its data directory can be deleted")?;
    Ok(ExitCode::SUCCESS)
}

/// Asks the node to leave, and prints its progress until it confirms that it has left.
async fn leave(node: &mut OneNode, reply_timeout: Duration) -> Result<(), Failure> {
    node.send(LEFT_REQUEST_ID, LEFT).await;
    let (mut id, mut held) = (LEFT_REQUEST_ID, None);
    loop {
        id += 1;
        node.send(id, b"RD.LEAVE").await;
        let silent = |_| Err(Failure(format!("the node has not answered for {reply_timeout:?}")));
        match timeout(reply_timeout, node.reply()).await.unwrap_or_else(silent).map_err(unconfirmed)? {
            (LEFT_REQUEST_ID, reply) => return verdict(reply),
            (_, Reply::Integer(partitions)) => {
                if held.replace(partitions) != Some(partitions) {
                    writeln!(io::stderr(), "{partitions} partitions to hand over")?;
                }
            }
            // The node has just left, and its reply to `LEFT` follows.
            (_, Reply::Error(_)) if held.is_some() => {}
            (_, Reply::Error(refusal)) => return Err(Failure(refusal)),
            _ => return Err(Failure("unexpected reply to RD.LEAVE: expected a number".to_owned())),
        }
        if let Ok(last) = timeout(POLL_PERIOD, node.reply()).await {
            return verdict(last.map_err(unconfirmed)?.1);
        }
    }
}

/// Turns the node's reply to `LEFT` into the result of the command.
fn verdict(reply: Reply) -> Result<(), Failure> {
    match reply {
        Reply::Simple(_) => Ok(()),
        Reply::Error(reason) => Err(unconfirmed(Failure(reason.trim_start_matches("ERR ").to_owned()))),
        _ => Err(unconfirmed(Failure("unexpected reply to RD.LEFT".to_owned()))),
    }
}

fn unconfirmed(reason: Failure) -> Failure {
    Failure(format!(
        "the node has not confirmed that all its data is on other nodes: {reason}. Keep its data directory, which may \
         hold the only copy of some keys. See `ringdove status`; once the node runs again, repeat this command"
    ))
}
