//! `ringdove promote`: opens a standby cluster for writes, by a planned switch or without its source.

use crate::client::{Connection, with_client};
use crate::observing::{ClientLink, Terminal, utc};
use crate::{Failure, Outcome};
use clap::Args;
use ringdove_core::role::ClusterRole;
use ringdove_core::text::visible;
use ringdove_observer::{Error, Opened, promote, request_switch};
use std::process::ExitCode;

#[derive(Args)]
pub struct PromoteArgs {
    /// Open the cluster at once, without the source. The source's latest writes may be missing, and a source that still runs
    /// keeps accepting writes. This also opens a former source again
    #[arg(long)]
    force: bool,
}

pub fn run(connection: &Connection, args: &PromoteArgs) -> Outcome {
    with_client(connection, async |client| {
        let (link, terminal) = (ClientLink(client), Terminal::new());
        let result: String = match args.force {
            true => describe(&promote(&link, &terminal).await?),
            false => {
                request_switch(&link, &terminal).await.map_err(explain)?;
                "the cluster is open, and has every write of its source. The source refuses writes from now on".to_owned()
            }
        };
        terminal.progress.borrow().clear();
        println!("{result}");
        Ok(ExitCode::SUCCESS)
    })
}

/// Says why a planned switch has failed.
fn explain(error: Error) -> Failure {
    Failure(match error {
        Error::Fenced => {
            "the cluster has been opened without a switch, so it may lack writes, and its source may \
                          still accept some"
                .to_owned()
        }
        why => format!(
            "cannot switch: {}. To open the cluster without its source, add --force",
            visible(&why.to_string())
        ),
    })
}

/// Says what an opened cluster holds.
fn describe(Opened { role, moment, is_at_cut, has_lost }: &Opened) -> String {
    let data: String = match (role, moment) {
        (ClusterRole::Open, _) => return "the cluster is open already".to_owned(),
        (ClusterRole::Switching { .. }, _) => "The switch to its standby is cancelled".to_owned(),
        (ClusterRole::Retired { .. }, _) => {
            "It lacks the writes of its successor, which may be open too".to_owned()
        }
        (_, None) => "Its first copy was not complete, so keys are missing".to_owned(),
        (_, Some((moment, age_ms))) => format!(
            "It has every write that the source acknowledged before {} ({:.1} s ago){}",
            utc(moment.source_ms),
            *age_ms as f64 / 1e3,
            if *is_at_cut {
                ", and no part of a transaction"
            } else {
                ", and some later writes. Transactions among those may be incomplete"
            }
        ),
    };
    let loss: &str =
        if *has_lost { ". However, this cluster may itself have lost data since then" } else { "" };
    format!("the cluster is open. {data}{loss}")
}
