//! Scans the keys of a cluster as the records of a backup.

use crate::Failure;
use crate::retries::with_retries;
use ringdove_client::Client;
use ringdove_core::resp::Reply;
use ringdove_families::rdb::file::NamedMap;
use std::collections::BTreeSet;

/// Keys per page; long values make pages shorter.
const PAGE_KEYS: &[u8] = b"1000";

/// Returns one of these named maps that has keys, if there is any. Asking for a map by its name would create the map, so
/// this function scans the cluster instead.
pub async fn find_map_with_keys(client: &Client, names: &BTreeSet<&str>) -> Result<Option<String>, Failure> {
    let mut cursor = b"0".to_vec();
    loop {
        let (next, records) = page(client, &cursor).await?;
        let mut maps =
            records.iter().filter_map(|(_, record)| Some(NamedMap::of_record(record)?.definition.name));
        let found = maps.find(|name| names.contains(name.as_str()));
        if found.is_some() || next == b"0" {
            return Ok(found);
        }
        cursor = next;
    }
}

/// One page of a scan: the cursor of the next page, and the records, each with its database number.
type Page = (Vec<u8>, Vec<(u16, Vec<u8>)>);

pub async fn page(client: &Client, cursor: &[u8]) -> Result<Page, Failure> {
    let command: [&[u8]; 4] = [b"RD.BACKUP", cursor, b"COUNT", PAGE_KEYS];
    let reply = with_retries(async || client.command(&command).await).await?;
    let unexpected = || Failure("unexpected reply to RD.BACKUP: expected a page of keys".to_owned());
    let Reply::Array(page) = reply else { return Err(unexpected()) };
    let Ok([Reply::Bulk(next), Reply::Array(records)]) = <[Reply; 2]>::try_from(page) else {
        return Err(unexpected());
    };
    let records = records.into_iter().map(|record| match record {
        Reply::Bulk(mut record) if record.len() > 2 => {
            let rest = record.split_off(2);
            Ok((u16::from_le_bytes([record[0], record[1]]), rest))
        }
        _ => Err(unexpected()),
    });
    Ok((next, records.collect::<Result<_, _>>()?))
}
