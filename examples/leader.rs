//! Elects a leader among three workers with a lock that renews itself. Each leader announces its name under a key, which an
//! onlooker watches.
//!
//! ```text
//! cargo run --example leader
//! ```

use futures_util::future::try_join_all;
use ringdove::{Client, ClientConfig, JsonMap, Node};
use std::error::Error;
use std::time::Duration;

const WORKERS: [&str; 3] = ["ann", "bob", "cat"];
/// If a leader dies, the next one takes over after this time at the latest.
const LEASE: Duration = Duration::from_secs(10);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().ephemeral_ports().start().await?;
    let connect = async || {
        let client = Client::connect(ClientConfig::new([node.client_address().to_string()])).await?;
        client.open::<str, String>("election").await
    };

    let mut announcements = connect().await?.watch("leader")?;
    let onlooker = tokio::spawn(async move {
        while let Some(Ok(leader)) = announcements.next().await {
            println!("the onlooker sees the leader {leader:?}");
        }
    });
    try_join_all(WORKERS.map(async |name| lead(connect().await?, name).await)).await?;
    onlooker.abort();
    Ok(())
}

/// Waits for its turn, and leads until its work is done or the lock is lost.
async fn lead(election: JsonMap<str, String>, name: &str) -> Result<(), ringdove::Error> {
    let guard = election.acquire("lock", LEASE).await?;
    println!("{name} leads with the fencing token {}", guard.token());
    let work = async {
        election.set("leader", &name.to_owned()).await?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        Ok(())
    };
    let result: Result<(), ringdove::Error> = tokio::select! {
        result = work => result,
        () = guard.lost() => {
            println!("{name} has lost the lock, and stops");
            Ok(())
        }
    };
    guard.release().await?;
    result
}
