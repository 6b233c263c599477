//! The results of a key's last conditional writes and updates, which every proposal carries. Its bytes are a stability
//! boundary.
//!
//! A history has a random id, its *lineage*, and each entry has a *serial* number. To recognize retries, it keeps the
//! highest issue time that it evicted, its *mark*, and *spans* of the serials evicted within [`RETRY_WINDOW_SECONDS`];
//! older ones are *stale*. Release 0.2.0 must pass proposals on, so the bytes travel as leading items of
//! [`Proposal::decided`], which it takes for refusals of other writes. Release 0.3.0 ignores everything after the
//! entries, and release 0.4.0 the digests. They write zeros or nothing in their place.
//!
//! ```text
//! first item   id MAGIC | stamp: time of the proposal, lineage, number of items that follow
//! the others   36 bytes each, in id and stamp, of: last 8 | evicted 8 | stale 8 | spans 1, 12 each | entries 1, 74 each
//!              | mark 4 | untimed until 4 | a digest of 3 for each entry, and then for each outcome that the proposal lists
//! ```

use bytes::{Buf as _, BufMut};

use super::super::stamp::Stamp;
use super::acceptor::{OperationId, Proposal, RecordedOutcome};
use super::fingerprint::RequestDigest;
use super::retries::EARLIEST_SECONDS;
use super::update::{UpdateId, UpdateResult, UpdateStatus};

/// How long a retry is recognized: twice the longest request timeout.
pub const RETRY_WINDOW_SECONDS: u32 = 60;
/// Maximum number of entries. With the outcomes of conditional writes, they fit a proposal's limit of 255 items.
pub(crate) const MAX_HISTORY_ENTRIES: usize = 72;
/// Number of entries that are retained regardless of age.
const MIN_HISTORY_ENTRIES: usize = 16;
/// The granularity of eviction times, which lengthens the window by as much.
const SPAN_SECONDS: u32 = 15;
const MAX_SPANS: usize = 6;
/// How far `Kv-Issued` can be ahead of the proposer's clock: the entry node allows one second, and their clocks differ. A
/// UUID may be further ahead, but no release that drops issue times is in a cluster that reads one.
const MAX_ISSUE_LEAD_SECONDS: u32 = 2;
/// The value of `untimed_until` for a key that no older release has written. 0 means that the field is missing.
const ALWAYS_TIMED: u32 = EARLIEST_SECONDS - 1;
const ITEM_BYTES: usize = 36;
/// Precedes a digest that takes the place of a time. No time before the year 2105 begins with this byte.
const DIGEST_TAG: u8 = 0xff;
const MAGIC: OperationId = OperationId(u128::from_be_bytes(*b"kvstore history1"));

/// The result of one update that has an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The idempotency key.
    pub name: UpdateId,
    /// The position in the key's history, from 1.
    pub serial: u64,
    /// The issue time of the request, or else the time of its proposal, in seconds since 1970.
    pub seconds: u32,
    pub verdict: UpdateResult,
    pub digest: RequestDigest,
}

/// The results that replicas must cache after a chosen proposal evicted recent entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvictedResults {
    /// The id of the key's update history from which the results were evicted.
    pub lineage: u64,
    /// The serial range `(from, to]` that `entries` covers, except for entries superseded within their session.
    pub covers: (u64, u64),
    /// The evicted history entries, oldest first.
    pub entries: Vec<HistoryEntry>,
    /// The highest issue time of the entries before `covers`; `None` from release 0.3.0.
    pub mark: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct UpdateHistory {
    /// A random id that distinguishes this history from one the key had before its votes were collected.
    pub(super) lineage: u64,
    last_serial: u64,
    /// The highest serial number evicted from the history.
    pub(super) evicted_serial: u64,
    /// The highest issue time that was ever evicted; 0 if nothing was.
    pub(super) mark: u32,
    /// Requests issued up to this time may have been handled by an older release, which leaves no entry or no mark.
    pub(super) untimed_until: u32,
    /// Evicted entries up to this serial are older than the window.
    stale_serial: u64,
    /// The evictions after `stale_serial`, oldest first: a serial, and the latest time of the entries up to it.
    spans: Vec<(u64, u32)>,
    entries: Vec<HistoryEntry>,
    /// The known digests of the conditional writes whose outcomes the proposal lists. These can outlast their entries.
    pub(super) listed_digests: Vec<(OperationId, RequestDigest)>,
}

pub(super) fn micros_to_seconds(micros: u64) -> u32 {
    u32::try_from(micros / 1_000_000).unwrap_or(u32::MAX)
}

/// Counts the leading items of a proposal that encode its history.
pub(super) fn history_item_count(decided: &[RecordedOutcome]) -> usize {
    let head = decided.first().filter(|head| head.id == MAGIC);
    head.map_or(0, |head| (head.stamp.rmw as usize).saturating_add(1).min(decided.len()))
}

/// Returns the time of a proposal in microseconds, or 0 if it has none.
pub(super) fn proposal_time_micros(proposal: &Proposal) -> u64 {
    proposal.decided.first().filter(|head| head.id == MAGIC).map_or(0, |head| head.stamp.time)
}

/// Returns the id of a proposal's history without decoding it, or `None` if it has no history.
pub(super) fn lineage_of(proposal: &Proposal) -> Option<u64> {
    proposal.decided.first().filter(|head| head.id == MAGIC).map(|head| head.stamp.writer)
}

impl UpdateHistory {
    /// Returns the history of a proposal, for a caller that adds no entries and so needs no id for a new history.
    pub(super) fn existing_in(proposal: &Proposal) -> Self {
        Self::from_proposal(proposal, 0)
    }

    /// Returns the history of a proposal. A key without one gets an empty history whose id is `lineage`.
    pub(super) fn from_proposal(proposal: &Proposal, lineage: u64) -> Self {
        let mut history = Self::stored_in(proposal).unwrap_or(Self { lineage, ..Self::default() });
        let is_new_key = proposal.count == 0;
        let lacks_issue_times = history.untimed_until == 0;
        if is_new_key {
            history.untimed_until = ALWAYS_TIMED;
        } else if lacks_issue_times {
            // Older releases store no issue times, so any request up to this proposal may have left no trace.
            history.note_untimed_request(micros_to_seconds(proposal_time_micros(proposal)));
        }
        history
    }

    /// Decodes the history from a proposal's leading items; `None` if it is missing, empty or malformed.
    fn stored_in(proposal: &Proposal) -> Option<Self> {
        let (head, items) = proposal.decided[..history_item_count(&proposal.decided)].split_first()?;
        let mut bytes = Vec::with_capacity(items.len() * ITEM_BYTES);
        for item in items {
            bytes.put_u128(item.id.0);
            put_stamp(&mut bytes, item.stamp);
        }

        let lineage = head.stamp.writer;
        let mut rest = bytes.as_slice();
        Some(Self::decode(&mut rest, lineage)?.with_digests(rest, proposal))
    }

    /// Notes that a request was decided at this time without its issue time.
    pub(super) fn note_untimed_request(&mut self, at: u32) {
        self.untimed_until = self.untimed_until.max(at.saturating_add(MAX_ISSUE_LEAD_SECONDS));
    }

    /// Returns the highest issue time of all results, evicted or not.
    pub(super) fn latest_issue_time(&self) -> u32 {
        self.entries.iter().map(|entry| entry.seconds).fold(self.mark, u32::max)
    }

    /// Corrects stored times that lie far in the future, because all clocks were wrong when they were stored. Such
    /// times would make every new request look like a retry whose result was evicted.
    ///
    /// `now` must be confirmed by another node's clock. A time that lags would make recent results look old.
    pub(super) fn lower_future_times(&mut self, now: u32) {
        let entries = self.entries.iter_mut().map(|entry| &mut entry.seconds);
        let spans = self.spans.iter_mut().map(|(_, seconds)| seconds);
        let times = entries.chain(spans).chain([&mut self.mark, &mut self.untimed_until]);
        let latest_plausible = now.saturating_add(RETRY_WINDOW_SECONDS);
        for time in times.filter(|time| **time > latest_plausible) {
            // The time must be before `now`, so that a request issued in this second counts as new.
            *time = now.saturating_sub(1);
        }
    }

    /// Decodes the layout in the module's header, up to the digests; `None` if it is malformed.
    fn decode(bytes: &mut &[u8], lineage: u64) -> Option<Self> {
        let last_serial = bytes.try_get_u64().ok()?;
        let evicted_serial = bytes.try_get_u64().ok()?;
        let stale_serial = bytes.try_get_u64().ok()?;
        let span_count = bytes.try_get_u8().ok()?;
        let decode_span = |_| Some((bytes.try_get_u64().ok()?, bytes.try_get_u32().ok()?));
        let spans = (0..span_count).map(decode_span).collect::<Option<_>>()?;

        let entry_count = bytes.try_get_u8().ok()?;
        let entries = (0..entry_count).map(|_| HistoryEntry::decode(bytes)).collect::<Option<_>>()?;
        // Release 0.3.0 writes zeros or nothing after the entries.
        let (mark, untimed_until) = bytes.try_get_u32().ok().zip(bytes.try_get_u32().ok()).unwrap_or_default();
        Some(Self {
            lineage,
            last_serial,
            evicted_serial,
            mark,
            untimed_until,
            stale_serial,
            spans,
            entries,
            listed_digests: Vec::new(),
        })
    }

    /// Adds the request digests in `bytes`: one for each entry, and then one for each outcome in `proposal`. Older
    /// releases omit them, which leaves them unknown.
    fn with_digests(mut self, bytes: &[u8], proposal: &Proposal) -> Self {
        let (encoded_digests, _padding) = bytes.as_chunks();
        let mut digests = encoded_digests.iter().copied().map(RequestDigest);
        for entry in &mut self.entries {
            entry.digest = digests.next().unwrap_or_default();
        }
        let listed = proposal.outcomes().iter().map(|outcome| outcome.id).zip(digests);
        self.listed_digests = listed.filter(|(_, digest)| *digest != RequestDigest::UNKNOWN).collect();
        self
    }

    fn put_digests(&self, out: &mut Vec<u8>, proposal: &Proposal) {
        let listed = proposal.outcomes().iter().map(|outcome| self.listed_digest(outcome.id));
        let mut digests: Vec<_> = self.entries.iter().map(|entry| entry.digest).chain(listed).collect();
        while digests.pop_if(|last| *last == RequestDigest::UNKNOWN).is_some() {}
        out.extend(digests.iter().flat_map(|digest| digest.0));
    }

    pub(super) fn listed_digest(&self, id: OperationId) -> RequestDigest {
        let found = self.listed_digests.iter().find(|(other, _)| *other == id);
        found.map_or(RequestDigest::UNKNOWN, |(_, digest)| *digest)
    }

    /// Encodes the layout in the module's header. `MAX_SPANS` and `MAX_HISTORY_ENTRIES` keep both counts within a byte.
    fn encode(&self, proposal: &Proposal) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u64(self.last_serial);
        bytes.put_u64(self.evicted_serial);
        bytes.put_u64(self.stale_serial);

        bytes.put_u8(u8::try_from(self.spans.len()).unwrap_or(u8::MAX));
        for (serial, seconds) in &self.spans {
            bytes.put_u64(*serial);
            bytes.put_u32(*seconds);
        }

        bytes.put_u8(u8::try_from(self.entries.len()).unwrap_or(u8::MAX));
        for entry in &self.entries {
            entry.encode_with_time(&mut bytes, entry.seconds);
        }

        bytes.put_u32(self.mark);
        bytes.put_u32(self.untimed_until);
        self.put_digests(&mut bytes, proposal);
        bytes
    }

    /// Replaces the history of a proposal. Call it after every change to the outcomes, whose digests go by position.
    pub(super) fn store(&self, proposal: &mut Proposal, at_micros: u64) {
        let has_had_entries = self.last_serial > 0;
        let mut bytes = if has_had_entries { self.encode(proposal) } else { Vec::new() };
        let item_count = bytes.len().div_ceil(ITEM_BYTES);
        bytes.resize(item_count * ITEM_BYTES, 0);

        // The bytes are packed into the ids and stamps of refusals, which release 0.2.0 passes on unchanged.
        let refusal = |id, stamp| RecordedOutcome { id, took_place: false, stamp, found_value: false };
        let items = bytes.chunks(ITEM_BYTES).map(|mut chunk| {
            let id = OperationId(chunk.get_u128());
            refusal(id, decode_stamp(&mut chunk).unwrap_or_default())
        });

        // The first item is a header. Its stamp holds the time, the history's id and the number of items that follow.
        let stored_count = u32::try_from(item_count).unwrap_or(u32::MAX);
        let header = refusal(MAGIC, Stamp { time: at_micros, writer: self.lineage, rmw: stored_count });
        let old_item_count = history_item_count(&proposal.decided);
        proposal.decided.splice(..old_item_count, std::iter::once(header).chain(items));
    }

    pub(super) fn find(&self, slot: u128) -> Option<&HistoryEntry> {
        self.entries.iter().find(|entry| entry.name.slot == slot)
    }

    /// Returns the range `(from, to]` of evicted serials that a retry may still need.
    pub(super) fn recently_evicted(&self) -> Option<(u64, u64)> {
        (self.stale_serial < self.evicted_serial).then_some((self.stale_serial, self.evicted_serial))
    }

    /// Advances the window. `now` is a time that has certainly passed, or 0 if none is known.
    pub(super) fn advance_window(&mut self, now: u32) {
        let is_old = |(_, seconds): &&(u64, u32)| seconds.saturating_add(RETRY_WINDOW_SECONDS + 1) < now;
        let old = self.spans.iter().take_while(is_old).count();
        self.stale_serial = self.spans.drain(..old).next_back().map_or(self.stale_serial, |(serial, _)| serial);
    }

    /// Adds entries, and numbers them. Returns what replicas must cache, if the key is busy enough to evict recent
    /// entries.
    pub(super) fn record(&mut self, results: &[HistoryEntry], now_seconds: u32) -> Option<EvictedResults> {
        let count_before = self.entries.len();
        for result in results {
            // A slot belongs to one idempotency key or client session, and keeps only its latest result.
            self.entries.retain(|entry| entry.name.slot != result.name.slot);
            self.last_serial += 1;
            self.entries.push(HistoryEntry { serial: self.last_serial, ..*result });
        }

        let evict_count = self.eviction_count(now_seconds);
        if evict_count == 0 {
            // Entries are sent early, once two more proposals of this size would overflow the history. That saves the
            // proposer that evicts them a vote; see `cas::eviction`.
            let growth = self.entries.len() - count_before;
            let is_nearly_full = self.entries.len() + 2 * growth > MAX_HISTORY_ENTRIES;
            return is_nearly_full.then(|| self.snapshot_for_caches());
        }

        // The snapshot comes first, because it must include the entries that are evicted now.
        let snapshot = self.snapshot_for_caches();
        self.evict_oldest(evict_count);
        debug_assert!(self.entries.len() <= MAX_HISTORY_ENTRIES, "the history must fit into a proposal");
        self.advance_window(now_seconds);
        if self.recently_evicted().is_some() { Some(snapshot) } else { None }
    }

    /// Returns the range `(from, to]` of serials that new results in these slots could evict while a retry may still need
    /// them.
    pub(super) fn recent_serials_evicted_by(&self, slots: &[u128], now: u32) -> Option<(u64, u64)> {
        if self.entries.len() + slots.len() <= MAX_HISTORY_ENTRIES {
            return None;
        }

        let mut after = self.clone();
        after.entries.retain(|entry| !slots.contains(&entry.name.slot));
        let room = MAX_HISTORY_ENTRIES.saturating_sub(slots.len());
        after.evict_oldest(after.entries.len().saturating_sub(room));
        after.advance_window(now);

        let from = after.stale_serial.max(self.evicted_serial);
        (from < after.evicted_serial).then_some((from, after.evicted_serial))
    }

    /// Counts the leading entries that are too old to keep, or that exceed the limit.
    fn eviction_count(&self, now: u32) -> usize {
        let is_old = |entry: &&HistoryEntry| entry.seconds.saturating_add(2 * RETRY_WINDOW_SECONDS) < now;
        let old_count = self.entries.iter().take_while(is_old).count();
        let above_minimum = self.entries.len().saturating_sub(MIN_HISTORY_ENTRIES);
        let above_maximum = self.entries.len().saturating_sub(MAX_HISTORY_ENTRIES);
        old_count.min(above_minimum).max(above_maximum)
    }

    /// Evicts `count` entries, and raises `mark`, the highest evicted issue time.
    fn evict_oldest(&mut self, count: usize) {
        for entry in self.entries.drain(..count) {
            self.evicted_serial = entry.serial;
            self.mark = self.mark.max(entry.seconds);

            // A span groups the evicted entries of one period of `SPAN_SECONDS`, as their last serial and latest time.
            // Once the list of spans is full, the last one takes the entries of later periods too.
            let is_full = self.spans.len() >= MAX_SPANS;
            let entry_period = entry.seconds / SPAN_SECONDS;
            match self.spans.last_mut() {
                Some((serial, seconds)) if is_full || entry_period <= *seconds / SPAN_SECONDS => {
                    *serial = entry.serial;
                    *seconds = entry.seconds.max(*seconds);
                }
                _ => self.spans.push((entry.serial, entry.seconds)),
            }
        }
    }

    /// Returns all entries in the form in which replicas cache them.
    pub(super) fn snapshot_for_caches(&self) -> EvictedResults {
        let covers = (self.evicted_serial, self.last_serial);
        let entries = self.entries.clone();
        EvictedResults { lineage: self.lineage, covers, entries, mark: Some(self.mark) }
    }

    /// Drops the results of writes that no replica holds any more.
    pub(super) fn remove_after(&mut self, newest: Stamp) {
        let is_lost =
            |verdict: UpdateResult| verdict.ending.is_applied() && (verdict.stamp, verdict.step) > (newest, 0);
        self.entries.retain(|entry| !is_lost(entry.verdict));
    }
}

impl HistoryEntry {
    /// The size of an encoded history entry, in bytes.
    pub const BYTES: usize = 74;

    /// Encodes an entry for the result caches. They do not use its time, so a known digest takes that place, where the
    /// caches of release 0.4.0 preserve it too.
    pub fn encode(&self, out: &mut impl BufMut) {
        let time = match self.digest {
            RequestDigest::UNKNOWN => self.seconds,
            RequestDigest([first, second, third]) => u32::from_be_bytes([DIGEST_TAG, first, second, third]),
        };
        self.encode_with_time(out, time);
    }

    fn encode_with_time(&self, out: &mut impl BufMut, time: u32) {
        out.put_u128(self.name.slot);
        out.put_u64(self.name.sequence);
        out.put_u64(self.serial);
        out.put_u32(time);
        self.verdict.encode(out);
    }

    /// Decodes an entry from the front of `bytes`; `None` if it is malformed.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let name = UpdateId { slot: bytes.try_get_u128().ok()?, sequence: bytes.try_get_u64().ok()? };
        let serial = bytes.try_get_u64().ok()?;
        let seconds = bytes.try_get_u32().ok()?;
        // An entry from a result cache may hold `DIGEST_TAG` and a digest in place of its time. `seconds` is then
        // meaningless, but the caches do not use it.
        let digest = match seconds.to_be_bytes() {
            [DIGEST_TAG, digest @ ..] => RequestDigest(digest),
            _ => RequestDigest::UNKNOWN,
        };
        Some(Self { name, serial, seconds, verdict: UpdateResult::decode(bytes)?, digest })
    }
}

impl UpdateResult {
    /// The size of an encoded update result, in bytes.
    pub const BYTES: usize = 38;

    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(self.ending as u8);
        put_stamp(out, self.stamp);
        out.put_u8(self.step);
        out.put_i64(self.number);
        out.put_u64(self.expires_at.unwrap_or(0));
    }

    /// Decodes a result from the front of `bytes`; `None` if it is malformed.
    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let code = bytes.try_get_u8().ok()?;
        let ending = UpdateStatus::ALL.into_iter().find(|ending| *ending as u8 == code)?;
        let stamp = decode_stamp(bytes)?;
        let step = bytes.try_get_u8().ok()?;
        let number = bytes.try_get_i64().ok()?;
        let expiry_or_zero = bytes.try_get_u64().ok()?;
        let expires_at = (expiry_or_zero > 0).then_some(expiry_or_zero);
        Some(Self { ending, stamp, step, number, expires_at })
    }
}

fn put_stamp(out: &mut impl BufMut, stamp: Stamp) {
    out.put_u64(stamp.time);
    out.put_u64(stamp.writer);
    out.put_u32(stamp.rmw);
}

fn decode_stamp(bytes: &mut &[u8]) -> Option<Stamp> {
    Some(Stamp { time: bytes.try_get_u64().ok()?, writer: bytes.try_get_u64().ok()?, rmw: bytes.try_get_u32().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Content, Record};
    use crate::register::acceptor::RETAINED_OUTCOMES;

    fn result(slot: u128, sequence: u64, seconds: u32) -> [HistoryEntry; 1] {
        let stamp = Stamp { time: 1, writer: 2, rmw: 3 };
        let verdict = UpdateResult { ending: UpdateStatus::Replaced, stamp, step: 4, number: -5, expires_at: Some(6) };
        [HistoryEntry {
            name: UpdateId { slot, sequence },
            serial: 0,
            seconds,
            verdict,
            digest: RequestDigest::UNKNOWN,
        }]
    }

    #[test]
    fn full_history_round_trips_through_proposal() {
        let (mut proposal, mut history) = (Proposal::NONE, UpdateHistory::from_proposal(&Proposal::NONE, 7));
        for number in 1..500u32 {
            let (id, stamp) = (u128::from(number), Stamp { rmw: number, ..Stamp::ZERO });
            let record = Record { stamp, content: Content::Tombstone };
            proposal = proposal.followed_by(record, OperationId(id), true, RETAINED_OUTCOMES).pinning_last();
            proposal = proposal.refusing(OperationId(id << 64), stamp, true, RETAINED_OUTCOMES);
            let [_, digest @ ..] = number.to_be_bytes();
            let digest = RequestDigest(digest);
            history.record(&result(id, 0, number).map(|entry| HistoryEntry { digest, ..entry }), 0);
            history.listed_digests = proposal.outcomes().iter().map(|outcome| (outcome.id, digest)).collect();
            history.store(&mut proposal, 9);
            assert!(proposal.decided.len() <= 255);
            assert_eq!((&UpdateHistory::from_proposal(&proposal, 0), proposal_time_micros(&proposal)), (&history, 9));
        }
        assert_eq!((history.entries.len(), history.spans.len()), (MAX_HISTORY_ENTRIES, MAX_SPANS));
    }

    #[test]
    fn the_stored_bytes_are_stable() {
        let (mut proposal, mut history) = (Proposal::NONE, UpdateHistory::from_proposal(&Proposal::NONE, 7));
        history.record(&result(8, 9, 10), 0);
        history.store(&mut proposal, 11);
        let in_hex = |RecordedOutcome { id, stamp, .. }: &RecordedOutcome| {
            format!("{:032x} {:016x} {:016x} {:08x}", id.0, stamp.time, stamp.writer, stamp.rmw)
        };
        let expected = [
            "6b7673746f726520686973746f727931 000000000000000b 0000000000000007 00000003",
            "00000000000000010000000000000000 0000000000000000 0001000000000000 00000000",
            "00000000000800000000000000090000 0000000000010000 000a020000000000 00000100",
            "000000000000020000000304ffffffff fffffffb00000000 0000000600000000 00000001",
        ];
        assert_eq!(proposal.decided.iter().map(in_hex).collect::<Vec<_>>(), expected);

        // Release 0.3.0 wrote the same bytes, with padding in place of the last field.
        (proposal.count, proposal.decided[3].stamp.rmw, proposal.decided[0].stamp.time) = (1, 0, 50_000_000);
        assert_eq!(UpdateHistory::from_proposal(&proposal, 0), UpdateHistory { untimed_until: 52, ..history });
    }

    #[test]
    fn sessions_evict_nothing_and_evictions_leave_the_window() {
        let mut history = UpdateHistory::default();
        for number in 0..1000 {
            assert_eq!(history.record(&result(u128::from(number % 16), number, 100), 100), None);
        }
        let news: Vec<_> = (100..200).filter_map(|slot| history.record(&result(slot, 0, 100), 100)).collect();
        assert_eq!(news.len(), 116 - MAX_HISTORY_ENTRIES + 2, "caching starts two entries before the first eviction");
        history.advance_window(100 + RETRY_WINDOW_SECONDS);
        assert_eq!(history.recently_evicted(), Some((0, 1100 - MAX_HISTORY_ENTRIES as u64)));
        history.advance_window(102 + RETRY_WINDOW_SECONDS);
        assert_eq!(history.recently_evicted(), None);
    }

    fn history_with_evictions_at(seconds: u32) -> UpdateHistory {
        let mut history = UpdateHistory::default();
        for slot in 0..100 {
            history.record(&result(slot, 0, seconds), seconds);
        }
        history
    }

    #[test]
    fn clock_that_is_behind_does_not_shorten_the_window() {
        let mut history = history_with_evictions_at(10_000);
        history.advance_window(10_000 - 7200);
        history.advance_window(10_001);
        assert_eq!(history.recently_evicted(), Some((0, 100 - MAX_HISTORY_ENTRIES as u64)));
    }

    #[test]
    fn window_moves_again_after_all_clocks_were_ahead() {
        let mut history = history_with_evictions_at(10_000 + 7200);
        history.lower_future_times(10_000);
        history.advance_window(10_000 + RETRY_WINDOW_SECONDS);
        assert!(history.recently_evicted().is_some());
        history.advance_window(10_002 + RETRY_WINDOW_SECONDS);
        assert_eq!(history.recently_evicted(), None);
    }
}
