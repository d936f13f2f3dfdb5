//! Transfers money between accounts while nodes are killed. The sum of the accounts never changes, and each transfer
//! takes effect exactly once.
//!
//! ```text
//! cargo run --release --example bank
//! ```

use futures_util::future::try_join_all;
use ringdove::{Client, ClientConfig, JsonMap, Node};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ACCOUNTS: u32 = 20;
const OPENING_BALANCE: i64 = 100;
const TELLERS: u32 = 4;
const KILLS: usize = 2;
const MINUTE: Duration = Duration::from_secs(60);

struct Bank {
    client: Client,
    accounts: JsonMap<u32, i64>,
    /// The number of transfers of each teller.
    transfers: JsonMap<u32, u64>,
    /// The balances that follow from the transfers that have been confirmed.
    expected: RefCell<Vec<i64>>,
    is_closing: Cell<bool>,
}

impl Bank {
    /// Moves money, and counts the transfer in a second map. Returns false if the account has too little money.
    async fn transfer(&self, teller: u32, from: u32, to: u32, amount: i64) -> Result<bool> {
        let transaction = self.client.transaction(async |tx| {
            let source = tx.get(&self.accounts, &from).await?.unwrap_or(0);
            if source < amount {
                return Ok(false);
            }
            tx.put(&self.accounts, &from, &(source - amount))?;
            let target = tx.get(&self.accounts, &to).await?.unwrap_or(0);
            tx.put(&self.accounts, &to, &(target + amount))?;
            let count = tx.get(&self.transfers, &teller).await?.unwrap_or(0);
            tx.put(&self.transfers, &teller, &(count + 1))?;
            Ok(true)
        });
        Ok(transaction.await?)
    }

    /// Reads all balances at one instant, and checks their sum.
    async fn audit(&self) -> Result<Vec<i64>> {
        let numbers: Vec<u32> = (0..ACCOUNTS).collect();
        let read = self.client.transaction(async |tx| {
            try_join_all(numbers.iter().map(|number| tx.get(&self.accounts, number))).await
        });
        let balances: Vec<i64> = read.await?.into_iter().flatten().collect();
        let sum: i64 = balances.iter().sum();
        println!("  the sum of the accounts is {sum}");
        if sum != i64::from(ACCOUNTS) * OPENING_BALANCE {
            return Err("the sum has changed".into());
        }
        Ok(balances)
    }

    /// Makes random transfers until the bank closes. Returns their number.
    async fn serve(&self, teller: u32) -> Result<u64> {
        let mut confirmed = 0;
        while !self.is_closing.get() {
            let (from, to) = (rand::random_range(0..ACCOUNTS), rand::random_range(0..ACCOUNTS));
            let amount = rand::random_range(1..50);
            if self.transfer(teller, from, to, amount).await? {
                confirmed += 1;
                self.expected.borrow_mut()[from as usize] -= amount;
                self.expected.borrow_mut()[to as usize] += amount;
            }
            sleep(Duration::from_millis(20)).await;
        }
        if self.transfers.get(&teller).await?.unwrap_or(0) != confirmed {
            return Err("a transfer was lost or repeated".into());
        }
        Ok(confirmed)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut nodes: Vec<Node> = Vec::new();
    grow(&mut nodes).await?;
    let seeds = nodes.iter().map(|node| node.client_address().to_string());
    let client = Client::connect(ClientConfig::new(seeds).deadline(MINUTE)).await?;
    let bank = Bank {
        accounts: client.open("accounts").await?,
        transfers: client.open("transfers").await?,
        expected: RefCell::new(vec![OPENING_BALANCE; ACCOUNTS as usize]),
        is_closing: Cell::new(false),
        client,
    };
    for number in 0..ACCOUNTS {
        bank.accounts.set(&number, &OPENING_BALANCE).await?;
    }
    println!("{ACCOUNTS} accounts on three nodes");
    bank.audit().await?;

    let kills = async {
        for _ in 0..KILLS {
            sleep(Duration::from_millis(300)).await;
            println!("killing the oldest node, and starting a new one");
            // A node that is dropped stops at once, without handing its partitions over.
            drop(nodes.remove(0));
            grow(&mut nodes).await?;
            bank.audit().await?;
        }
        bank.is_closing.set(true);
        Result::Ok(())
    };
    let tellers = try_join_all((0..TELLERS).map(|teller| bank.serve(teller)));
    let (confirmed, ()) = futures_util::future::try_join(tellers, kills).await?;

    println!("closing");
    let balances = bank.audit().await?;
    if balances != *bank.expected.borrow() {
        return Err("the balances do not match the confirmed transfers".into());
    }
    println!("each of the {} transfers took effect exactly once", confirmed.iter().sum::<u64>());
    Ok(())
}

/// Starts nodes until there are three, and waits until the cluster can lose any one of them.
async fn grow(nodes: &mut Vec<Node>) -> Result<()> {
    while nodes.len() < 3 {
        let mut builder =
            Node::builder().ephemeral_ports().admin_address("127.0.0.1:0".parse()?).partitions(16);
        for node in nodes.iter() {
            builder = builder.seed(&node.client_address().to_string())?;
        }
        nodes.push(builder.start().await?);
    }
    let settled = async {
        while !is_settled(nodes).await? {
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    };
    timeout(MINUTE, settled).await?
}

/// Whether every node reports that all replicas are in sync, and that these nodes are the Raft voters.
async fn is_settled(nodes: &[Node]) -> Result<bool> {
    let statuses: Vec<Value> = try_join_all(nodes.iter().map(status)).await?;
    Ok(statuses.iter().all(|status| {
        let is_voter =
            |other: &Value| status["voters"].as_array().is_some_and(|it| it.contains(&other["node"]));
        status["health"] == "healthy" && statuses.iter().all(is_voter)
    }))
}

/// Asks a node's admin server for the status of the cluster.
async fn status(node: &Node) -> Result<Value> {
    let mut stream = tokio::net::TcpStream::connect(node.addresses().admin).await?;
    stream.write_all(b"GET /v1/cluster HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(serde_json::from_str(response.split_once("\r\n\r\n").ok_or("no body")?.1)?)
}
