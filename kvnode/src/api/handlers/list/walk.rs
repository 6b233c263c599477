//! Lists keys, counts them, and groups them by a delimiter, by reading pages one after another.
//!
//! A page may be short or empty, because it lacks the internal keys. If a page
//! ends inside a common prefix, the next one starts after that prefix. Pages stay small while most of their keys are
//! skipped, so the cost is proportional to the result. A walk returns a cursor after half of its timeout, or if a page
//! fails after it has made progress.

use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::key::Key;
use protocol::record::{Content, Record};

use super::shape::Delimiter;
use crate::api::handlers::query::key_after_prefix;
use crate::api::limits::MAX_ANSWER_VALUE_BYTES;
use crate::node::operation::{FailedOperation, ListQuery, ListResult};
use crate::runtime::clock;

/// The number of keys read for each entry that a page is expected to yield. They cost less than another round trip.
const KEYS_PER_ENTRY: usize = 16;
/// The number of keys between two pauses. A node that needs no peer would otherwise block its event loop throughout.
const KEYS_BETWEEN_PAUSES: usize = 8192;
/// The fixed cost of reading a page, counted in keys towards [`KEYS_BETWEEN_PAUSES`].
const PAGE_OVERHEAD_KEYS: usize = 4 * KEYS_PER_ENTRY;
/// The smallest page worth a round trip, if it is read without values.
const MIN_PAGE_KEYS: usize = 2 * KEYS_PER_ENTRY;
/// A plain listing that has this many bytes of values is returned, even if it is short.
const MAX_VALUE_BYTES_BEFORE_PAGE: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(1);

/// The result of a plain, delimited or counting listing.
#[derive(Debug, Default)]
pub(super) struct WalkResult {
    pub(super) items: Vec<(Key, Record)>,
    pub(super) prefixes: Vec<Vec<u8>>,
    /// The number of keys; set only for a `count` listing.
    pub(super) count: u64,
    /// Where the next request starts; none at the end of the range.
    pub(super) next: Option<Bytes>,
    /// The ring's epoch at the last page.
    pub(super) epoch: u64,
}

impl From<ListResult> for WalkResult {
    fn from(listed: ListResult) -> Self {
        Self { items: listed.items, next: listed.next, epoch: listed.epoch.0, ..Self::default() }
    }
}

/// Reads the successive pages of one listing.
struct PageReader<R> {
    read: R,
    soft_deadline: Instant,
    is_first: bool,
    keys_since_pause: usize,
}

impl<R: Fn(ListQuery) -> F, F: Future<Output = Result<ListResult, FailedOperation>>> PageReader<R> {
    fn new(read: R, deadline: Instant) -> Self {
        let now = clock::monotonic_now();
        Self {
            read,
            soft_deadline: now + deadline.saturating_duration_since(now) / 2,
            is_first: true,
            keys_since_pause: 0,
        }
    }

    /// Reads the next page. `has_progress` means that the walk could return a partial result with a new cursor. In that
    /// case a failed read or the soft deadline gives `None`, which ends the walk, except on the first page.
    async fn next(&mut self, query: ListQuery, has_progress: bool) -> Result<Option<ListResult>, FailedOperation> {
        let is_first = std::mem::take(&mut self.is_first);
        let may_stop_early = has_progress && !is_first;

        // A walk that needs no peer would block the event loop, so it pauses now and then.
        if self.keys_since_pause >= KEYS_BETWEEN_PAUSES {
            self.keys_since_pause = 0;
            clock::sleep(PAUSE).await;
        }
        if may_stop_early && clock::monotonic_now() >= self.soft_deadline {
            return Ok(None);
        }

        self.keys_since_pause += query.limit + PAGE_OVERHEAD_KEYS;
        let mut reading = pin!((self.read)(query));
        let page = poll_fn(|context| {
            let polled = reading.as_mut().poll(context);
            if polled.is_pending() {
                // Other requests have had their turn.
                self.keys_since_pause = 0;
            }
            polled
        });
        match page.await {
            Err(_) if may_stop_early => Ok(None),
            page => page.map(Some),
        }
    }

    /// Like [`Self::next`], for a walk in which every page is progress.
    async fn next_or_stop(&mut self, query: ListQuery) -> Result<Option<ListResult>, FailedOperation> {
        self.next(query, true).await
    }
}

/// Lists up to `query.limit` keys. It usually reads one page, and more if that was short.
pub(super) async fn list_keys<F>(read: impl Fn(ListQuery) -> F, query: ListQuery) -> Result<WalkResult, FailedOperation>
where
    F: Future<Output = Result<ListResult, FailedOperation>>,
{
    let mut pages = PageReader::new(read, query.deadline);
    let first_page = pages.next_or_stop(query.clone()).await?;
    let mut found = first_page.map(WalkResult::from).unwrap_or_default();
    let mut value_bytes: usize = found.items.iter().map(|(_, record)| record.value_bytes()).sum();
    let mut detached_items = 0;

    // A further page must fit into the request's reserved memory, so it is read only while few values are held.
    while found.items.len() < query.limit
        && value_bytes < MAX_VALUE_BYTES_BEFORE_PAGE
        && let Some(start) = found.next.clone()
    {
        // The last page's items are copied out of their peer message, so that it is freed before the next arrives.
        found.items[detached_items..].iter_mut().for_each(detach_from_message);
        detached_items = found.items.len();

        let room = query.limit - found.items.len();
        // Keys without values cost less than another round trip, so such a page may exceed the limit.
        let limit = if query.with_values { query.limit } else { query.limit.max(MIN_PAGE_KEYS) };
        let Some(mut page) = pages.next_or_stop(ListQuery { start, limit, ..query.clone() }).await? else { break };

        let first_excess_key = page.items.get(room).map(|(key, _)| key.to_bytes());
        found.next = first_excess_key.or(page.next);
        found.epoch = page.epoch.0;
        page.items.truncate(room);
        value_bytes += page.items.iter().map(|(_, record)| record.value_bytes()).sum::<usize>();
        found.items.append(&mut page.items);
    }

    Ok(found)
}

/// Copies an item's bytes, because slices would keep the whole peer message of every page in memory.
fn detach_from_message((key, record): &mut (Key, Record)) {
    if let Content::Value(value) = &mut record.content {
        value.bytes = Bytes::copy_from_slice(&value.bytes);
    }
    *key = key.detached();
}

/// Counts the live keys of a range. Once the node has listed a page instead of counting it, the rest is listed too.
pub(super) async fn count<F>(read: impl Fn(ListQuery) -> F, query: ListQuery) -> Result<WalkResult, FailedOperation>
where
    F: Future<Output = Result<ListResult, FailedOperation>>,
{
    let mut pages = PageReader::new(read, query.deadline);
    let mut found = WalkResult { next: Some(query.start.clone()), ..WalkResult::default() };
    let mut may_count = true;
    while let Some(start) = found.next.clone()
        && let Some(page) = pages.next_or_stop(ListQuery { start, may_count, ..query.clone() }).await?
    {
        may_count = page.counted.is_some();
        found.count += page.counted.unwrap_or(0) + page.items.len() as u64;
        found.next = page.next;
        found.epoch = page.epoch.0;
    }
    Ok(found)
}

/// Lists up to `query.limit` keys and common prefixes.
pub(super) async fn list_with_delimiter<F>(
    read: impl Fn(ListQuery) -> F,
    query: ListQuery,
    delimiter: &Delimiter,
) -> Result<WalkResult, FailedOperation>
where
    F: Future<Output = Result<ListResult, FailedOperation>>,
{
    let mut pages = PageReader::new(read, query.deadline);
    let mut walk = DelimiterWalk::new(&query, delimiter);
    while let Some(page_query) = walk.next_query() {
        let has_moved = page_query.start != query.start;
        let Some(page) = pages.next(page_query, has_moved).await? else { break };
        walk.add_page(page);
    }
    Ok(walk.found)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScannedValues {
    AsRequested,
    /// The client wants values, but the page was read without them.
    Missing,
}

/// Decides which pages a listing with a delimiter reads. It finds keys without their values first, so that no value
/// under a common prefix is read.
struct DelimiterWalk<'a> {
    query: &'a ListQuery,
    delimiter: &'a Delimiter,
    found: WalkResult,
    value_bytes: usize,
    /// The size of the next page that is read without values.
    scan_limit: usize,
    /// The end of the run of plain keys whose values are read next.
    reread_until: Option<Bytes>,
}

impl<'a> DelimiterWalk<'a> {
    fn new(query: &'a ListQuery, delimiter: &'a Delimiter) -> Self {
        let found = WalkResult { next: Some(query.start.clone()), ..WalkResult::default() };
        Self { query, delimiter, found, value_bytes: 0, scan_limit: MIN_PAGE_KEYS, reread_until: None }
    }

    /// Returns how many more entries fit within the limit.
    fn room(&self) -> usize {
        self.query.limit - self.found.items.len() - self.found.prefixes.len()
    }

    /// Returns the query for the next page, or `None` if the result is full or the range has ended.
    fn next_query(&self) -> Option<ListQuery> {
        if self.room() == 0 || self.value_bytes >= MAX_ANSWER_VALUE_BYTES {
            return None;
        }
        let start = self.found.next.clone()?;
        if let Some(end) = self.reread_until.clone() {
            // The last page found keys outside any common prefix. They are read again, now with their values.
            return Some(ListQuery { start, end, limit: self.room(), ..self.query.clone() });
        }

        // Keys are first scanned without values, because those under a common prefix are skipped.
        let limit = self.scan_limit.min(self.query.limit);
        Some(ListQuery { start, limit, with_values: false, ..self.query.clone() })
    }

    /// Adds a page's plain keys and common prefixes to the result, and decides where the next page starts.
    ///
    /// Pages are scanned without values. If the client wants values, each run of plain keys (those under no common
    /// prefix) is then read again with them. `reread_until` is set if this page is such a reread, and is the run's end.
    fn add_page(&mut self, page: ListResult) {
        let reread_until = self.reread_until.take();
        let lacks_values = self.query.with_values && reread_until.is_none();
        let values = if lacks_values { ScannedValues::Missing } else { ScannedValues::AsRequested };
        // After a complete reread, the scan resumes at the end of the run.
        self.found.next = page.next.or(reread_until);
        self.found.epoch = page.epoch.0;

        let room_before = self.room();
        self.add_entries(page.items, values);
        // The fewer entries a page yields, the more of its keys were skipped, and the smaller the next scan is.
        let added_entries = room_before - self.room();
        self.scan_limit = (added_entries * KEYS_PER_ENTRY).max(MIN_PAGE_KEYS);

        let is_past_end = |next: &Bytes| !self.query.end.is_empty() && *next >= self.query.end;
        if self.found.next.as_ref().is_some_and(is_past_end) {
            self.found.next = None;
        }
    }

    /// Adds entries until the result is full or a plain key lacks its value. The next page then starts at that key.
    fn add_entries(&mut self, items: Vec<(Key, Record)>, values: ScannedValues) {
        let mut items = items.into_iter().peekable();
        while let Some((key, record)) = items.next() {
            if self.room() == 0 {
                self.found.next = Some(key.to_bytes());
                return;
            }

            if let Some(prefix) = self.delimiter.common_prefix(&key) {
                // One entry stands for all keys under the prefix, so the walk skips them here and in later pages.
                while items.next_if(|(other, _)| other.as_bytes().starts_with(prefix)).is_some() {}
                self.add_common_prefix(prefix);
            } else if values == ScannedValues::Missing {
                self.schedule_reread(&key, items.map(|(later_key, _)| later_key));
                return;
            } else {
                self.add_plain_key(key, record);
            }
        }
    }

    fn add_common_prefix(&mut self, prefix: &[u8]) {
        if self.found.next.as_ref().is_some_and(|next| next.starts_with(prefix)) {
            self.found.next = key_after_prefix(prefix).map(Bytes::from);
        }
        self.found.prefixes.push(prefix.to_vec());
    }

    fn add_plain_key(&mut self, key: Key, record: Record) {
        self.value_bytes += record.value_bytes();
        let mut item = (key, record);
        detach_from_message(&mut item);
        self.found.items.push(item);
    }

    /// Makes the next page read `first_key` and the plain keys that follow it again, with their values.
    fn schedule_reread(&mut self, first_key: &Key, later_keys: impl Iterator<Item = Key>) {
        let plain_keys = later_keys.take_while(|key| self.delimiter.common_prefix(key).is_none());
        let last_key = plain_keys.last().unwrap_or_else(|| first_key.clone());
        let just_after_last_key = [last_key.as_bytes(), &[0]].concat();
        self.reread_until = Some(just_after_last_key.into());
        self.found.next = Some(first_key.to_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use protocol::id::EpochNumber;
    use protocol::quorum::Consistency;
    use protocol::record::Value;
    use protocol::stamp::Stamp;

    use super::*;

    /// Lists all pages from a node that returns at most `most` keys at a time. Returns the entries and the number of
    /// keys read.
    fn entries(
        keys: &BTreeSet<Vec<u8>>,
        delimiter: &Delimiter,
        (limit, most): (usize, usize),
        with_values: bool,
    ) -> (Vec<Vec<u8>>, usize) {
        let (mut entries, mut read, mut next) = (Vec::new(), 0, Some(Bytes::new()));
        while let Some(start) = next {
            let (consistency, deadline) = (Consistency::Quorum, clock::monotonic_now());
            let query =
                ListQuery { start, end: Bytes::new(), limit, with_values, may_count: false, consistency, deadline };
            let mut walk = DelimiterWalk::new(&query, delimiter);
            while let Some(page_query) = walk.next_query() {
                let bytes = Bytes::from_static(if page_query.with_values { b"v" } else { b"" });
                let content = Content::Value(Value { bytes, content_type: None, expires_at: None });
                let item = |key: &Vec<u8>| {
                    (Key::parse(key.clone()).expect("a key"), Record { stamp: Stamp::ZERO, content: content.clone() })
                };
                let mut range = keys
                    .range(page_query.start.to_vec()..)
                    .take_while(|key| page_query.end.is_empty() || key[..] < page_query.end[..]);
                let items: Vec<_> = range.by_ref().take(page_query.limit.min(most)).map(item).collect();
                assert!(!page_query.with_values || items.iter().all(|(key, _)| delimiter.common_prefix(key).is_none()));
                read += items.len();
                walk.add_page(ListResult {
                    items,
                    next: range.next().map(|key| key.clone().into()),
                    epoch: EpochNumber(1),
                    counted: None,
                });
            }
            assert!(walk.found.items.iter().all(|(_, record)| record.value_bytes() == usize::from(with_values)));
            entries.extend(walk.found.items.iter().map(|(key, _)| key.as_bytes().to_vec()).chain(walk.found.prefixes));
            next = walk.found.next;
        }
        entries.sort();
        (entries, read)
    }

    proptest! {
        #[test]
        fn each_key_or_its_common_prefix_is_listed_once(
            keys in btree_set(vec(prop_oneof![Just(0u8), Just(b'/'), Just(255)], 1..5), 0..60),
            bytes in vec(prop_oneof![Just(b'/'), Just(255u8)], 1..3),
            sizes in (1usize..50, 1usize..50),
            with_values: bool,
        ) {
            let cut = |key: &Vec<u8>| (1..=key.len()).map(|end| &key[..end]).find(|it| it.ends_with(&bytes)).unwrap_or(key).to_vec();
            let expected: BTreeSet<Vec<u8>> = keys.iter().map(cut).collect();
            let (found, _) = entries(&keys, &Delimiter { bytes, prefix_len: 0 }, sizes, with_values);
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }

    #[test]
    fn keys_under_a_common_prefix_are_skipped_unread() {
        let keys = (0..20_000).map(|number| format!("{}/{number}", number % 10).into_bytes()).collect();
        let (found, read) = entries(&keys, &Delimiter { bytes: b"/".to_vec(), prefix_len: 0 }, (1000, 1000), false);
        assert_eq!((found.len(), read), (10, 10 * 2 * KEYS_PER_ENTRY));
    }
}
