//! Scans: a map's keys, page by page.

use super::key::Key;
use super::{Caller, reply};
use crate::error::Error;
use crate::task::Task;
use futures_util::Stream;
use ringdove_core::ids::MapId;
use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Default number of keys to examine per page.
const PAGE_SIZE: usize = 1_000;

/// A scan in progress. Read it page by page, or key by key as a [`Stream`].
///
/// As a stream, the scan needs a Tokio runtime. It continues after a key that isn't a `K`, and ends after any other error.
///
/// ```no_run
/// # async fn run<C: ringdove_client::map::Caller>(
/// #     map: ringdove_client::map::Map<str, u64, C>,
/// # ) -> Result<(), ringdove_client::Error> {
/// let mut scan = map.scan().matching("user:*");
/// while let Some(keys) = scan.next_page().await? {
///     for key in keys {
///         println!("{key}");
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub struct Scan<K: ?Sized, C> {
    caller: C,
    map: MapId,
    /// The cursor of the next page; `None` after the last page.
    cursor: Option<Vec<u8>>,
    pattern: Option<Vec<u8>>,
    page_size: usize,
    /// The keys that the stream has received, but not returned.
    unread: VecDeque<Vec<u8>>,
    /// The stream's request for the next page.
    request: Option<Task<Result<Page, Error>>>,
    keys: PhantomData<fn(&K)>,
}

impl<K: Key + ?Sized, C: Caller> Scan<K, C> {
    pub(super) fn new(caller: C, map: MapId) -> Scan<K, C> {
        let cursor = Some(b"0".to_vec());
        Scan {
            caller,
            map,
            cursor,
            pattern: None,
            page_size: PAGE_SIZE,
            unread: VecDeque::new(),
            request: None,
            keys: PhantomData,
        }
    }

    /// Restricts the scan to keys that match a glob pattern, like `SCAN … MATCH`.
    pub fn matching(mut self, glob: impl Into<Vec<u8>>) -> Scan<K, C> {
        self.pattern = Some(glob.into());
        self
    }

    /// Sets the approximate number of keys to examine per page. A count of 0 is treated as 1. The default is 1,000.
    pub fn page_size(mut self, count: usize) -> Scan<K, C> {
        self.page_size = count.max(1);
        self
    }

    /// Returns the next page of keys, or `None` after the last page. A page may be empty. After an error, the next call
    /// requests the same page again, unless the error was [`Error::Decode`].
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if a key isn't a `K`; the next call then continues with the following page. Any other
    /// [`Error`] may also occur.
    ///
    /// # Cancel safety
    /// Dropping the future loses no key, because the next call requests the same page.
    pub async fn next_page(&mut self) -> Result<Option<Vec<K::Owned>>, Error> {
        self.request = None;
        if self.unread.is_empty() {
            let Some(words) = self.words() else { return Ok(None) };
            (self.cursor, self.unread) = fetch(&self.caller, self.map, words).await?;
        }
        self.unread.drain(..).map(K::from_bytes).collect::<Result<_, _>>().map(Some)
    }

    /// The command for the next page, if there is one.
    fn words(&self) -> Option<Vec<Vec<u8>>> {
        let words = ["SCAN".into(), self.cursor.clone()?, "COUNT".into(), self.page_size.to_string().into()];
        Some(
            words
                .into_iter()
                .chain(self.pattern.iter().flat_map(|it| ["MATCH".into(), it.clone()]))
                .collect(),
        )
    }
}

/// The cursor of the following page, and the keys of a page.
type Page = (Option<Vec<u8>>, VecDeque<Vec<u8>>);

async fn fetch(caller: &impl Caller, map: MapId, words: Vec<Vec<u8>>) -> Result<Page, Error> {
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let [cursor, keys] = reply::exactly(caller.call(map, &args).await?)?;
    let keys: VecDeque<Vec<u8>> =
        reply::array(keys)?.into_iter().map(reply::raw).collect::<Result<_, _>>()?;
    Ok((reply::bytes(cursor)?.filter(|cursor| cursor != b"0"), keys))
}

impl<K: ?Sized, C> Unpin for Scan<K, C> {}

impl<K: Key + ?Sized, C: Caller + 'static> Stream for Scan<K, C> {
    type Item = Result<K::Owned, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let scan: &mut Scan<K, C> = self.get_mut();
        loop {
            if let Some(key) = scan.unread.pop_front() {
                return Poll::Ready(Some(K::from_bytes(key)));
            }
            let Some(words) = scan.words() else { return Poll::Ready(None) };
            let request = scan.request.get_or_insert_with(|| {
                let (caller, map): (C, MapId) = (scan.caller.clone(), scan.map);
                Task::spawn(async move { fetch(&caller, map, words).await })
            });
            let page: Result<Page, Error> = ready!(Pin::new(request).poll(cx)).flatten();
            (scan.request, scan.cursor) = (None, None);
            (scan.cursor, scan.unread) = page?;
        }
    }
}

impl<K: ?Sized, C> fmt::Debug for Scan<K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan")
            .field("map", &self.map)
            .field("done", &self.cursor.is_none())
            .finish_non_exhaustive()
    }
}
