//! The change feed: a bounded in-memory log of the keys whose records became durable on this node.
//!
//! The caller starts recording at the first poll, and clears the feed when it is idle. A clean shutdown passes the tail
//! to the next process, so that a restart leaves no gap. A request for a position that is no longer retained always
//! reports a gap.

use std::collections::VecDeque;

use super::filter::KeyFilter;
use super::{FeedEntry, FeedPosition};
use crate::id::EpochNumber;
use crate::key::Key;
use crate::stamp::Stamp;

/// Maximum number of entries per page: tens of milliseconds of a busy node's writes.
pub const MAX_PAGE_ENTRIES: usize = 2048;
/// The memory overhead of an entry, excluding its key.
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// Number of epoch adoptions retained: more than one ring change takes.
const MAX_EPOCHS: usize = 64;

/// The start of a requested page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedStart {
    /// The end of the feed, so that only future changes are returned.
    Now,
    /// A position from an earlier page.
    Position(FeedPosition),
    /// The point at which this node adopted the first later epoch. Until then it held only the partitions that earlier
    /// epochs assigned to it.
    Epoch(EpochNumber),
}

/// The tail of a feed, saved at a clean shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedTail {
    /// The position of the first entry.
    pub first: FeedPosition,
    pub hints: Vec<FeedEntry>,
}

impl FeedTail {
    fn contains(&self, at: FeedPosition) -> bool {
        at.process == self.first.process && (self.first.number..self.end()).contains(&at.number)
    }

    fn ends_at(&self, at: FeedPosition) -> bool {
        at.process == self.first.process && at.number == self.end()
    }

    fn end(&self) -> u64 {
        self.first.number + self.hints.len() as u64
    }
}

/// A run of consecutive feed entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedPage {
    /// The id of the previous process if this feed continues its feed, or else 0.
    pub after: u64,
    /// The position of the first entry.
    pub first: FeedPosition,
    /// The entries; empty if nothing changed before the poll ended.
    pub hints: Vec<FeedEntry>,
    /// False if there is a gap between the requested position and the first entry.
    pub continues: bool,
    /// The number of entries in the run that the poll's filter left out.
    pub skipped: u16,
}

impl FeedPage {
    /// Returns the start of the next page.
    #[must_use]
    pub fn next(&self) -> FeedPosition {
        FeedPosition { number: self.first.number + self.hints.len() as u64 + u64::from(self.skipped), ..self.first }
    }
}

/// The in-memory change feed of one node process.
#[derive(Debug)]
pub struct ChangeFeed {
    process: u64,
    /// The sequence number of the oldest retained entry.
    first: u64,
    entries: VecDeque<FeedEntry>,
    bytes: usize,
    max_bytes: usize,
    /// Each adopted epoch, with the sequence number at which it took effect.
    epochs: VecDeque<(EpochNumber, u64)>,
    /// The previous process's tail. If set, this feed has been recorded since this process started.
    previous_tail: Option<FeedTail>,
}

impl ChangeFeed {
    /// Creates an empty feed that retains at most `max_bytes`.
    #[must_use]
    pub fn new(process: u64, max_bytes: usize) -> Self {
        Self {
            process,
            first: 0,
            entries: VecDeque::new(),
            bytes: 0,
            max_bytes,
            epochs: VecDeque::new(),
            previous_tail: None,
        }
    }

    /// Continues from the previous process's tail. No write may have become durable in between.
    #[must_use]
    pub fn after(self, before: FeedTail) -> Self {
        Self { previous_tail: Some(before), ..self }
    }

    /// Returns a bounded tail of the feed for the next process.
    #[must_use]
    pub fn remains(&self, max_entries: usize) -> FeedTail {
        let skipped = self.entries.len().saturating_sub(max_entries);
        let first = FeedPosition { process: self.process, number: self.first + skipped as u64 };
        FeedTail { first, hints: self.entries.iter().skip(skipped).cloned().collect() }
    }

    /// Appends a durable write. The key is copied, because it may be a slice of a larger message.
    pub fn add(&mut self, key: &Key, stamp: Stamp) {
        let key = key.detached();
        self.bytes += entry_bytes(&key);
        self.entries.push_back(FeedEntry { key, stamp });
        while self.bytes > self.max_bytes
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= entry_bytes(&oldest.key);
            self.first += 1;
        }
        debug_assert!(self.bytes <= self.max_bytes, "the feed's byte count must match its entries");
    }

    /// Records that `epoch` applies to all later entries.
    pub fn adopted(&mut self, epoch: EpochNumber) {
        if self.epochs.len() == MAX_EPOCHS {
            self.epochs.pop_front();
        }
        self.epochs.push_back((epoch, self.end()));
    }

    /// Clears the feed and skips one position, so that every earlier position reports a gap.
    pub fn forget(&mut self) {
        self.first = self.end() + 1;
        self.entries = VecDeque::new();
        self.bytes = 0;
        self.epochs.clear();
        self.previous_tail = None;
    }

    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Returns the page that starts at `since`. If that is no longer retained, returns an empty page that reports a
    /// gap.
    #[must_use]
    pub fn page(&self, since: FeedStart) -> FeedPage {
        self.filtered_page(since, None)
    }

    /// Returns the page that starts at `since`, with only the entries that pass the filter, if there is one.
    #[must_use]
    pub fn filtered_page(&self, since: FeedStart, filter: Option<&KeyFilter>) -> FeedPage {
        let end = self.end();
        // The tail is the end of the previous process's feed. Pages name that process, or 0 if it left no tail.
        let previous_process = self.previous_tail.as_ref().map_or(0, |tail| tail.first.process);

        if let FeedStart::Position(at) = since
            && at.process != self.process
            && let Some(tail) = &self.previous_tail
            && tail.contains(at)
        {
            let offset = usize::try_from(at.number - tail.first.number).unwrap_or(usize::MAX);
            let (entries, skipped) = select_entries(tail.hints.iter().skip(offset), filter);
            return FeedPage { after: previous_process, first: at, hints: entries, continues: true, skipped };
        }

        // An unknown or evicted position gives an empty page at the end of the feed, which reports the gap.
        let retained_start = self.entry_number_of(since).filter(|number| (self.first..=end).contains(number));
        let start = retained_start.unwrap_or(end);
        let offset = usize::try_from(start - self.first).unwrap_or(usize::MAX);
        let (entries, skipped) = select_entries(self.entries.iter().skip(offset), filter);
        let first = FeedPosition { process: self.process, number: start };
        FeedPage { after: previous_process, first, hints: entries, continues: retained_start.is_some(), skipped }
    }

    /// Returns the number in this process's feed at which `start` points; `None` if that is unknown.
    fn entry_number_of(&self, start: FeedStart) -> Option<u64> {
        match start {
            FeedStart::Now => Some(self.end()),
            FeedStart::Position(at) if at.process == self.process => Some(at.number),
            // The end of the previous process's tail is the start of this feed.
            FeedStart::Position(at) if self.previous_tail.as_ref().is_some_and(|tail| tail.ends_at(at)) => Some(0),
            FeedStart::Position(_) => None,
            FeedStart::Epoch(epoch) => self.adopted_after(epoch),
        }
    }

    /// Returns the sequence number at which the first epoch after `epoch` was adopted, if that is known for certain.
    fn adopted_after(&self, epoch: EpochNumber) -> Option<u64> {
        let next = self.epochs.iter().position(|(number, _)| *number > epoch)?;
        // An older entry must be retained too; otherwise the first adoption after `epoch` may have been evicted.
        (next > 0).then(|| self.epochs[next].1)
    }
}

/// Returns the entries of one page that pass the filter, and the number of the others.
fn select_entries<'a>(
    entries: impl Iterator<Item = &'a FeedEntry>,
    filter: Option<&KeyFilter>,
) -> (Vec<FeedEntry>, u16) {
    let mut selected = Vec::new();
    let mut skipped = 0;
    for entry in entries.take(MAX_PAGE_ENTRIES) {
        if filter.is_none_or(|filter| filter.matches(&entry.key)) {
            selected.push(entry.clone());
        } else {
            skipped += 1;
        }
    }
    (selected, skipped)
}

fn entry_bytes(key: &Key) -> usize {
    ENTRY_OVERHEAD_BYTES + key.as_bytes().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed_of(names: &[&str]) -> ChangeFeed {
        let mut feed = ChangeFeed::new(7, 3 * (ENTRY_OVERHEAD_BYTES + 1));
        for (time, name) in names.iter().enumerate() {
            feed.add(&key(name), Stamp { time: time as u64, writer: 1, rmw: 0 });
        }
        feed
    }

    fn key(name: &str) -> Key {
        Key::parse(name.as_bytes().to_vec()).expect("a key")
    }

    fn check(feed: &ChangeFeed, since: FeedStart, expected: (u64, &str, bool)) {
        let page = feed.page(since);
        let names: Vec<_> = page.hints.iter().map(|hint| String::from_utf8_lossy(hint.key.as_bytes())).collect();
        assert_eq!((page.first.number, names.concat().as_str(), page.continues), expected, "{since:?}");
    }

    fn at(process: u64, number: u64) -> FeedStart {
        FeedStart::Position(FeedPosition { process, number })
    }

    #[test]
    fn page_starts_at_position_or_reports_gap() {
        let mut feed = feed_of(&["a", "b", "c", "d", "e"]);
        check(&feed, FeedStart::Now, (5, "", true));
        check(&feed, at(7, 3), (3, "de", true));
        check(&feed, at(7, 2), (2, "cde", true));
        check(&feed, at(7, 1), (5, "", false));
        check(&feed, at(7, 6), (5, "", false));
        check(&feed, at(8, 3), (5, "", false));
        feed.forget();
        check(&feed, at(7, 5), (6, "", false));
    }

    #[test]
    fn clean_restart_leaves_no_gap() {
        let before = feed_of(&["a", "b", "c"]).remains(2);
        let mut feed = ChangeFeed::new(8, 1000).after(before);
        feed.add(&key("d"), Stamp::ZERO);
        check(&feed, at(7, 0), (1, "", false));
        check(&feed, at(7, 1), (1, "bc", true));
        check(&feed, at(7, 3), (0, "d", true));
        check(&feed, at(7, 4), (1, "", false));
        check(&feed, at(6, 1), (1, "", false));
        assert_eq!(feed.page(FeedStart::Now).after, 7);
        feed.forget();
        check(&feed, at(7, 3), (2, "", false));
    }

    #[test]
    fn page_since_epoch_needs_earlier_adoption() {
        let mut feed = feed_of(&["a"]);
        feed.adopted(EpochNumber(4));
        feed.add(&key("b"), Stamp::ZERO);
        feed.adopted(EpochNumber(6));
        feed.add(&key("c"), Stamp::ZERO);
        check(&feed, FeedStart::Epoch(EpochNumber(3)), (3, "", false));
        check(&feed, FeedStart::Epoch(EpochNumber(4)), (2, "c", true));
        check(&feed, FeedStart::Epoch(EpochNumber(5)), (2, "c", true));
        check(&feed, FeedStart::Epoch(EpochNumber(6)), (3, "", false));
    }
}
