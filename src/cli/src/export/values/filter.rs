//! Bloom filters. A changed filter is written again as a whole, because only its first chunk can set its counts of items.

use crate::export::script::{Command, Expect, Script};
use ringdove_families::bloom::Filter;
use ringdove_store::Value;

pub async fn write(script: &Script, value: Value<'_>) {
    for (iterator, chunk) in Filter::of(&value).iter().flat_map(Filter::chunks) {
        match chunk.iter().all(|&byte| byte == 0) {
            true => script.spend(chunk.len() / 64).await,
            false => script.send(Command::new("BF.LOADCHUNK").number(iterator).arg(chunk)).await,
        }
    }
}

/// Only notices the insertions of other clients, because the first chunk alone sets the count. The bits are not read back:
/// BF.SCANDUMP lets the target choose the length of its reply, which is up to 16 MiB with RedisBloom.
pub async fn verify(script: &Script, value: Value<'_>) {
    let items: u64 = Filter::of(&value).map_or(0, |filter| filter.items());
    script.send(Command::new("BF.CARD").expecting(Expect::count(items as usize))).await;
}
