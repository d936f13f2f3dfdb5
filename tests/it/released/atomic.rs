//! The scripts, functions and transactions of version 0.2.0, with the types of their results.

use ringdove::embed::LocalCaller;
use ringdove::map::{BorrowKey, FromReply, Key, Libraries, Raw, ScriptCall};
use ringdove::types::Reply;
use ringdove::{Client, Error, Map, Node, Script, Transaction};
use std::time::Duration;

const LIBRARY: &str =
    "#!lua name=doves\nredis.register_function('name', function(keys) return {keys[1], 'x'} end)";

pub async fn run_scripts(client: &Client, map: &Map<str, u64, Client>) -> Result<(), Error> {
    let script = Script::new("return {ARGV[1], ARGV[2]}");
    let call: ScriptCall<'_, str, Client> = map.script(&script).key("a").arg(&7).value(&300u64).read_only();
    assert_eq!(call.run::<Vec<Raw>>().await?, [Raw::from("7"), Raw(b"300".to_vec())]);

    let libraries: Libraries<Client> = client.libraries();
    let names: [String; 2] = [libraries.load(LIBRARY).await?, libraries.replace(LIBRARY).await?];
    assert_eq!(names, ["doves", "doves"]);
    assert_eq!(map.function("name").key("a").run::<Vec<Raw>>().await?, [Raw::from("a"), Raw::from("x")]);
    let existed: bool = Libraries::new(client.clone()).delete("doves").await?;
    assert!(existed);
    Ok(())
}

pub async fn run_transaction(client: &Client, map: &Map<str, u64, Client>) -> Result<(), Error> {
    map.set("from", &3).await?;
    let moved = client.transaction(async |tx: Transaction<Client>| {
        let found: Option<u64> = tx.get(map, "from").await?;
        let (): () = tx.put(map, "to", &found.unwrap_or(0))?;
        let (): () = tx.put_with_ttl(map, "receipt", &1, Duration::from_secs(3_600))?;
        let (): () = tx.delete(map, "from")?;
        Ok(found)
    });
    assert_eq!((moved.await?, map.get("from").await?, map.get("to").await?), (Some(3), None, Some(3)));
    Ok(())
}

/// The other ways to the same operations. The compiler checks this function, but generates no code for it.
#[expect(dead_code, reason = "it only has to compile")]
async fn other_entrances(node: &Node, client: &Client, map: &Map<str, u64, Client>) -> Result<(), Error> {
    type Own = Box<dyn std::error::Error>;
    let _: Libraries<LocalCaller> = node.libraries();
    let _: u8 = node.transaction(async |_: Transaction<LocalCaller>| Ok(1)).await?;
    let _: u8 = map.transaction(async |_: Transaction<Client>| Ok(1)).await?;
    let _: Result<u8, Own> = node.try_transaction(async |_: Transaction<LocalCaller>| Ok(1)).await;
    let _: Result<u8, Own> = client.try_transaction(async |_: Transaction<Client>| Ok(1)).await;
    let _: Result<u8, Own> = map.try_transaction(async |_: Transaction<Client>| Ok(1)).await;
    Ok(())
}

/// Generic code may use either trait as its bound.
#[expect(dead_code, reason = "it only has to compile")]
async fn borrowed_keys<K: Key + BorrowKey<Q>, L: Key + std::borrow::Borrow<Q>, Q: Key + ?Sized>(
    maps: (Map<K, u64, Client>, Map<L, u64, Client>),
    key: &Q,
) -> Result<bool, Error> {
    Ok(maps.0.contains(key).await? && maps.1.contains(key).await?)
}

/// A result type of a program.
struct Ignored;

impl FromReply for Ignored {
    fn from_reply(_: Reply) -> Result<Ignored, Error> {
        Ok(Ignored)
    }
}

#[test]
fn results_of_scripts_have_the_types_that_they_had() {
    fn is_result<T: FromReply>() {}
    is_result::<((i32, u32), (i64, u64, usize), (f64, bool, String, Raw))>();
    is_result::<(Reply, (), Option<u64>, Vec<Ignored>)>();
    assert_eq!(u64::from_reply(Reply::Bulk(b"7".to_vec())), Ok(7));
    assert_eq!(Option::<u64>::from_reply(Reply::Null), Ok(None));
    assert!(matches!(u64::from_reply(Reply::Integer(-1)), Err(Error::Decode(_))));
    assert_eq!(Script::new("return 1").hash(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
}
