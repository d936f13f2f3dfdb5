//! The pages of strings that a transaction has changed. They are logged at the end of the transaction, so that a loop
//! of `SETBIT` or `APPEND` logs each page only once.

use crate::EntryKind;
use crate::entry::EntryView;
use crate::keyspace::Keyspace;
use crate::record::Effect;
use crate::value::paged_string::{PAGE_BYTES, PageNumber, push_page};
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use std::collections::{BTreeMap, BTreeSet};

/// The changed pages that are not logged yet.
#[derive(Debug, Default)]
pub(crate) struct DeferredPages {
    by_key: BTreeMap<(MapId, Box<[u8]>), BTreeSet<PageNumber>>,
    /// The hashes of the keys whose strings the transaction has converted to pages.
    converted: BTreeSet<u64>,
    /// The bytes that count as logged on behalf of these pages.
    bytes: usize,
}

impl Keyspace<'_> {
    /// Notes that the transaction converts a whole string of `len` bytes. The first conversion at a key is free. Later
    /// ones count as writes, which bounds the memory of the strings that a loop replaces.
    pub(crate) fn note_conversion(&mut self, key: &KeyRef<'_>, len: usize) {
        if let Some(undo_log) = &mut self.undo_log
            && !undo_log.pages.converted.insert(key.hash)
        {
            undo_log.pages.bytes += len;
        }
    }

    /// Notes that the transaction is about to change these pages of a string of `old_len` bytes, and logs the string's new
    /// version and expiry. A page counts as a write when it is first changed, and whenever it is created.
    pub(crate) fn defer_pages(
        &mut self,
        key: &KeyRef<'_>,
        head: &EntryView<'_>,
        pages: &[PageNumber],
        old_len: usize,
    ) {
        let Some(undo_log) = &mut self.undo_log else { return };
        let DeferredPages { by_key, bytes, .. } = &mut undo_log.pages;
        let deferred: &mut BTreeSet<PageNumber> = by_key.entry((key.map, key.key.into())).or_default();
        *bytes += pages.iter().filter(|&&page| deferred.insert(page) || page.start() >= old_len).count()
            * PAGE_BYTES;
        let EntryView { map, expire_at_ms, version, .. } = *head;
        self.log.push_hashed(&Effect::Expire { map, key: key.key, expire_at_ms, version }, Some(key.hash));
    }

    /// The bytes of pages that the transaction has yet to log.
    #[inline]
    pub(crate) fn deferred_bytes(&self) -> usize {
        self.undo_log.as_ref().map_or(0, |undo_log| undo_log.pages.bytes)
    }

    /// Logs the present contents of the deferred pages. This must precede any record that refers to another key's
    /// value. A string that was deleted or replaced meanwhile has later records, which make its pages irrelevant.
    #[inline]
    pub(crate) fn log_deferred_pages(&mut self) {
        if self.undo_log.as_ref().is_some_and(|undo_log| !undo_log.pages.by_key.is_empty()) {
            self.log_some_deferred_pages();
        }
    }

    #[cold]
    fn log_some_deferred_pages(&mut self) {
        let Some(undo_log) = &mut self.undo_log else { return };
        let bytes_before: usize = self.log.records().len();
        for ((map, key), numbers) in std::mem::take(&mut undo_log.pages.by_key) {
            let key: KeyRef<'_> = KeyRef::new(map, &key);
            let Some(entry) = self.shard.get(self.arena, key) else { continue };
            let Some(pages) = entry.value.collection(EntryKind::PAGED_STRING) else { continue };
            let mut changes: Vec<u8> = Vec::new();
            for number in numbers {
                pages
                    .get(&number.name())
                    .into_iter()
                    .for_each(|page| push_page(number, page.value, &mut changes));
            }
            self.log.push_changes(&entry, &changes, key.hash);
        }
        // The size of the transaction never falls, even if pages have become irrelevant.
        undo_log.pages.bytes = undo_log.pages.bytes.saturating_sub(self.log.records().len() - bytes_before);
    }
}
