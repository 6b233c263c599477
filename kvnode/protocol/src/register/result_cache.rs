//! A replica's cache of the results that busy keys evicted from their [history](super::history) too soon.
//!
//! The cache is bounded and does not survive a crash. It therefore reports which entry numbers it covers: a proposer
//! combines the caches of the replicas, and relies on them only as far as together they leave no gap. A node that
//! copies the votes on a key gets its cached results too. Of the results that overflow it, `dropped` keeps the slots.
//!
//! A *lineage* is the id of one key's history, and a *serial* is an entry's number in it. The *mark* of a range of
//! serials is the highest issue time before it. A *generation* holds the entries of one period, which expire together.

mod dropped;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

pub(crate) use self::dropped::DroppedResults;
use self::dropped::DroppedSlots;
use super::acceptor::Proposal;
use super::history::{EvictedResults, HistoryEntry, UpdateHistory, lineage_of};

/// The time span of one cache generation. Entries are dropped a generation at a time.
const GENERATION_DURATION: Duration = Duration::from_secs(15);
/// Results stay cached longer than the history's retry window plus its time granularity and a generation.
const CACHE_RETENTION: Duration = Duration::from_secs(105);
const GENERATION_ENTRIES: usize = 50_000;
/// Bounds the cache's memory, at 600 000 results.
const MAX_GENERATIONS: usize = 12;
/// A generation stores a key's report whole, with its mark, if the last such report is this far back in time, generations
/// or serials. The cache then has a mark for the oldest issue time that a node accepts, and keeps some when it overflows.
const MARK_INTERVAL: Duration = Duration::from_secs(40);
const MARK_INTERVAL_GENERATIONS: usize = MAX_GENERATIONS / 2;
const MARK_INTERVAL_SERIALS: u64 = 1000;
/// Encodes a range whose mark is unknown.
const UNKNOWN_MARK: u32 = u32::MAX;

/// The cache lookup that a proposer needs before it can apply a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResultQuery {
    /// The id of the key's update history to search.
    pub lineage: u64,
    /// The range `(from, to]` of evicted serials.
    pub range: (u64, u64),
    /// The idempotency key slots that the history lacks.
    pub slots: Vec<u128>,
}

/// The result of a lookup in the caches of one or more replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CachedResults {
    /// The serial ranges that the caches cover completely.
    pub covered: Vec<(u64, u64)>,
    /// The entries found for the requested slots.
    pub entries: Vec<HistoryEntry>,
    /// For the start of each covered range: its number, and the highest issue time up to that number.
    pub marks: Vec<(u64, u32)>,
    /// Further ranges, which are covered for only some of the requested slots. They are not sent to peers.
    pub dropped: DroppedResults,
}

/// Whether sorted ranges include every serial in `(from, to]`.
fn ranges_cover(ranges: &[(u64, u64)], (from, to): (u64, u64)) -> bool {
    let extend = |reached: u64, range: &(u64, u64)| if range.0 <= reached { reached.max(range.1) } else { reached };
    ranges.iter().fold(from, extend) >= to
}

impl CachedResults {
    /// Adds another replica's result.
    pub fn merge(&mut self, other: Self) {
        self.covered.extend(other.covered);
        self.covered.sort_unstable();
        self.entries.extend(other.entries);
        self.marks.extend(other.marks);
        self.dropped.covered.extend(other.dropped.covered);
        self.dropped.slots.extend(other.dropped.slots);
    }

    /// Whether every serial in `(from, to]` is covered.
    #[must_use]
    pub(crate) fn covers(&self, range: (u64, u64)) -> bool {
        ranges_cover(&self.covered, range)
    }

    /// Whether a result of this requested slot would have been found, if its serial is in `(from, to]`.
    pub(super) fn covers_slot(&self, slot: u128, range: (u64, u64)) -> bool {
        if self.dropped.covered.is_empty() || self.dropped.slots.contains(&slot) {
            return self.covers(range);
        }
        let mut ranges = [self.covered.as_slice(), &self.dropped.covered].concat();
        ranges.sort_unstable();
        ranges_cover(&ranges, range)
    }

    pub(super) fn find(&self, slot: u128) -> Option<&HistoryEntry> {
        self.entries.iter().filter(|entry| entry.name.slot == slot).max_by_key(|entry| order_in_session(entry))
    }
}

/// One node's result cache, for all its keys.
#[derive(Debug, Default)]
pub struct RecentResults {
    generations: VecDeque<CacheGeneration>,
    dropped: DroppedSlots,
}

#[derive(Debug, Default)]
struct CacheGeneration {
    began: Duration,
    /// The number of entries and ranges added, which bounds the size of `entries` and `covered`.
    size: usize,
    entries: BTreeMap<(u64, u128), HistoryEntry>,
    covered: BTreeMap<u64, Vec<CoveredRange>>,
}

/// The entry numbers above `from` and up to `to`.
#[derive(Debug, Clone, Copy)]
struct CoveredRange {
    from: u64,
    to: u64,
    /// The highest issue time of the entries before this range; see [`EvictedResults::mark`].
    mark: Option<u32>,
}

impl CacheGeneration {
    /// Returns all cached entries of one key's history, for another node's cache. Only the first gapless range of
    /// serials is reported as covered: the receiver ignores entries below a range, and could miss one that superseded
    /// an entry in a later range.
    fn export(&self, lineage: u64) -> Option<EvictedResults> {
        let mut ranges = self.covered.get(&lineage)?.clone();
        ranges.sort_unstable_by_key(|range| range.from);
        let first = ranges.first()?;
        let mut covered_to = first.to;
        for range in &ranges {
            if range.from <= covered_to {
                covered_to = covered_to.max(range.to);
            }
        }
        let covers = (first.from, covered_to);

        let mut entries: Vec<_> = self.entries.range((lineage, 0)..=(lineage, u128::MAX)).map(|(_, it)| *it).collect();
        entries.sort_unstable_by_key(|entry| entry.serial);
        Some(EvictedResults { lineage, covers, entries, mark: first.mark })
    }

    /// Records that this generation covers a range. Returns the serial after which entries are new.
    fn extend_coverage(&mut self, lineage: u64, range: CoveredRange) -> u64 {
        let ranges = self.covered.entry(lineage).or_default();

        // A key's successive reports usually extend its last range. A mark needs a range of its own.
        if let Some(last) = ranges.last_mut()
            && (last.from..=last.to).contains(&range.from)
            && range.mark.is_none()
        {
            let already_cached_to = last.to;
            last.to = already_cached_to.max(range.to);
            return already_cached_to;
        }

        ranges.push(range);
        self.size += 1;
        range.from
    }
}

/// Orders the entries of one session. A late request can get a higher entry number than its evicted successor.
fn order_in_session(entry: &HistoryEntry) -> (u64, u64) {
    (entry.name.sequence, entry.serial)
}

impl RecentResults {
    /// Drops expired generations, and starts a new one if the last is too old or full.
    fn rotate_generations(&mut self, now: Duration) {
        self.generations.retain(|generation| now < generation.began + CACHE_RETENTION);
        self.dropped.remove_expired(now);

        let is_closed =
            |last: &CacheGeneration| now >= last.began + GENERATION_DURATION || last.size >= GENERATION_ENTRIES;
        if self.generations.back().is_none_or(is_closed) {
            self.generations.push_back(CacheGeneration { began: now, ..CacheGeneration::default() });
        }
        if self.generations.len() > MAX_GENERATIONS {
            self.drop_oldest_generation();
        }
    }

    fn drop_oldest_generation(&mut self) {
        if let Some(oldest) = self.generations.pop_front() {
            self.dropped.add(&oldest);
        }
    }

    /// Returns the serial up to which the recent generations cover a report, without a gap since a mark.
    fn recently_cached_to(&self, report: &EvictedResults) -> Option<u64> {
        let newest = self.generations.back()?;
        let older_count = self.generations.len().saturating_sub(MARK_INTERVAL_GENERATIONS);
        let recent = self.generations.iter().skip(older_count).filter(|it| newest.began < it.began + MARK_INTERVAL);

        let (from, _) = report.covers;
        let is_first_in_generation = !newest.covered.contains_key(&report.lineage);
        let oldest_mark = if is_first_in_generation { from.saturating_sub(MARK_INTERVAL_SERIALS) } else { 0 };

        let mut reached = None;
        for range in recent.filter_map(|generation| generation.covered.get(&report.lineage)).flatten() {
            let starts_at_mark = range.mark.is_some() && (oldest_mark..=from).contains(&range.from);
            if starts_at_mark || reached.is_some_and(|serial| range.from <= serial) {
                reached = reached.max(Some(range.to));
            }
        }
        reached.filter(|serial| from <= *serial)
    }

    /// Caches the entries of a chosen proposal. `now` is monotonic time.
    pub fn learn(&mut self, evicted: &EvictedResults, now: Duration) {
        self.rotate_generations(now);

        // Each report repeats the key's whole history. If every generation stored that, a few hundred busy keys would
        // fill one with a single write each.
        let (from, to) = evicted.covers;
        let range = match self.recently_cached_to(evicted) {
            Some(cached_to) => CoveredRange { from: cached_to, to: to.max(cached_to), mark: None },
            None => CoveredRange { from, to, mark: evicted.mark },
        };

        let Some(generation) = self.generations.back_mut() else { return };
        let already_cached_to = generation.extend_coverage(evicted.lineage, range);
        for entry in evicted.entries.iter().filter(|entry| entry.serial > already_cached_to) {
            // The requests of a client session share a slot, which keeps only the latest result.
            let kept = generation.entries.entry((evicted.lineage, entry.name.slot)).or_insert(*entry);
            if order_in_session(kept) < order_in_session(entry) {
                *kept = *entry;
            }
            generation.size += 1;
        }
    }

    /// Looks up idempotency keys in this node's cache.
    #[must_use]
    pub fn recall(&self, query: &ResultQuery) -> CachedResults {
        let mut recalled = self.recall_from_generations(query);

        let dropped = self.dropped.recall(query);
        if dropped.slots.is_empty() {
            // The dropped results would have added no entry, so a peer of any release can rely on their ranges too.
            recalled.merge(CachedResults { covered: dropped.covered, ..CachedResults::default() });
        } else {
            recalled.dropped = dropped;
        }
        recalled
    }

    fn recall_from_generations(&self, query: &ResultQuery) -> CachedResults {
        let mut recalled = CachedResults::default();
        for generation in &self.generations {
            let Some(ranges) = generation.covered.get(&query.lineage) else { continue };
            let entries = query.slots.iter().filter_map(|slot| generation.entries.get(&(query.lineage, *slot)));
            recalled.merge(CachedResults {
                covered: ranges.iter().map(|range| (range.from, range.to)).collect(),
                entries: entries.copied().collect(),
                marks: ranges.iter().filter_map(|range| Some((range.from, range.mark?))).collect(),
                dropped: DroppedResults::default(),
            });
        }
        recalled
    }

    /// Returns the serials that this cache covers of the key with this proposal.
    #[must_use]
    pub fn coverage(&self, proposal: &Proposal) -> CachedResults {
        let Some(lineage) = lineage_of(proposal) else { return CachedResults::default() };
        self.recall_from_generations(&ResultQuery { lineage, range: (0, 0), slots: Vec::new() })
    }

    /// Returns the cached results of the key with this proposal, for a node that becomes its replica.
    #[must_use]
    pub fn export(&self, proposal: &Proposal, now: Duration) -> Vec<EvictedResults> {
        let lineage = UpdateHistory::from_proposal(proposal, 0).lineage;
        let current = self.generations.iter().filter(|generation| now < generation.began + CACHE_RETENTION);
        current.filter_map(|generation| generation.export(lineage)).collect()
    }

    /// Encodes the generations that have not expired, for the next process.
    ///
    /// ```text
    /// generation  ranges 8, each: lineage 8 | from 8 | to 8 | mark 4, all ones if unknown
    ///             | entries 8, each: lineage 8 | entry 74
    /// ```
    #[must_use]
    pub fn encode(&self, now: Duration) -> Vec<u8> {
        let mut out = Vec::new();
        for generation in self.generations.iter().filter(|generation| now < generation.began + CACHE_RETENTION) {
            out.put_u64(generation.covered.values().map(|ranges| ranges.len() as u64).sum());
            for (lineage, ranges) in &generation.covered {
                for range in ranges {
                    out.put_u64(*lineage);
                    out.put_u64(range.from);
                    out.put_u64(range.to);
                    out.put_u32(range.mark.unwrap_or(UNKNOWN_MARK));
                }
            }
            out.put_u64(generation.entries.len() as u64);
            for ((lineage, _), entry) in &generation.entries {
                out.put_u64(*lineage);
                entry.encode(&mut out);
            }
        }
        out
    }

    /// Decodes a saved cache, whose generations count as created at time zero. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut generations = VecDeque::new();
        while !bytes.is_empty() {
            let mut generation = CacheGeneration::default();
            let range_count = bytes.try_get_u64().ok()?;
            for _ in 0..range_count {
                let lineage = bytes.try_get_u64().ok()?;
                let from = bytes.try_get_u64().ok()?;
                let to = bytes.try_get_u64().ok()?;
                let encoded_mark = bytes.try_get_u32().ok()?;
                let mark = (encoded_mark != UNKNOWN_MARK).then_some(encoded_mark);
                generation.covered.entry(lineage).or_default().push(CoveredRange { from, to, mark });
                generation.size += 1;
            }

            let entry_count = bytes.try_get_u64().ok()?;
            for _ in 0..entry_count {
                let lineage = bytes.try_get_u64().ok()?;
                let entry = HistoryEntry::decode(&mut bytes)?;
                generation.entries.insert((lineage, entry.name.slot), entry);
                generation.size += 1;
            }
            generations.push_back(generation);
        }
        Some(Self { generations, dropped: DroppedSlots::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::fingerprint::RequestDigest;
    use crate::register::update::{UpdateId, UpdateResult, UpdateStatus};
    use crate::stamp::Stamp;

    fn results(lineage: u64, from: u64, to: u64) -> EvictedResults {
        let verdict = UpdateResult::of(UpdateStatus::Created, Stamp::ZERO);
        let name = |serial: u64| UpdateId { slot: serial.into(), sequence: 0 };
        let entries = (from + 1..=to).map(|serial| HistoryEntry {
            name: name(serial),
            serial,
            seconds: 9,
            verdict,
            digest: RequestDigest::UNKNOWN,
        });
        EvictedResults { lineage, covers: (from, to), entries: entries.collect(), mark: u32::try_from(from).ok() }
    }

    /// For how many seconds back the cache can recognize the retries of a key, at worst.
    #[derive(Debug)]
    struct Reach {
        without_issue_time: u64,
        with_issue_time: u64,
    }

    /// Reports `batches` proposals of `size` results per second for each key, for over two minutes.
    fn reach_under_load(keys: u64, batches: u64, size: u64) -> Reach {
        let rate = batches * size;
        let mut cache = RecentResults::default();
        let mut worst = Reach { without_issue_time: u64::MAX, with_issue_time: u64::MAX };
        for second in 0..130 {
            for from in (0..batches).map(|batch| second * rate + batch * size) {
                let mut report = results(0, from, from + 72 + size);
                for lineage in 0..keys {
                    report.lineage = lineage;
                    cache.learn(&report, Duration::from_secs(second));
                }
            }
            if second < 80 {
                continue;
            }

            let last = (second + 1) * rate + 72;
            let cached = cache.recall(&ResultQuery { lineage: 0, range: (0, last), slots: Vec::new() });
            let reach = |from: u64| if cached.covers((from, last)) { (last - from) / rate } else { 0 };
            let of_ranges = cached.covered.iter().map(|(from, _)| reach(*from)).max();
            let of_marks = cached.marks.iter().map(|(from, _)| reach(*from)).max();
            worst.without_issue_time = worst.without_issue_time.min(of_ranges.unwrap_or(0));
            worst.with_issue_time = worst.with_issue_time.min(of_marks.unwrap_or(0));
        }
        worst
    }

    #[test]
    fn cache_holds_the_retry_window_of_many_busy_keys() {
        for reach in [reach_under_load(1, 10, 10), reach_under_load(1500, 2, 1)] {
            assert!(reach.without_issue_time > 76 && reach.with_issue_time > 50, "{reach:?}");
        }
    }

    #[test]
    fn overflowing_cache_still_recognizes_new_requests() {
        let one_key = reach_under_load(1, 200, 50);
        assert!(one_key.without_issue_time > 76 && one_key.with_issue_time > 50, "{one_key:?}");
        let many_keys = reach_under_load(3000, 2, 1);
        assert!(many_keys.without_issue_time > 76, "{many_keys:?}");
    }

    proptest::proptest! {
        #[test]
        fn covered_serials_have_their_entries_and_marks(
            reports in proptest::collection::vec((0..60u64, 1..30u64, 0..25u64), 1..30),
        ) {
            let mut cache = RecentResults::default();
            let mut now = Duration::ZERO;
            for (from, count, pause) in reports {
                now += Duration::from_secs(pause);
                cache.learn(&results(7, from, from + count), now);

                let cached = cache.recall(&ResultQuery { lineage: 7, range: (0, 90), slots: (1..=90).collect() });
                assert!(cached.covers((from, from + count)));
                assert!(cached.marks.iter().all(|(serial, mark)| *serial == u64::from(*mark)));
                for serial in 1..=90 {
                    assert_eq!(cached.covers((serial - 1, serial)), cached.find(serial.into()).is_some());
                }
            }
        }

        #[test]
        fn dropped_result_never_looks_new_and_hinders_no_other_slot(
            reports in proptest::collection::vec((0..2u64, 0..60u64, 1..30u64, 0..25u64, 0..3u8), 1..20),
        ) {
            const NEW_SLOT: u128 = 1000;
            let mut overflowing = RecentResults::default();
            let mut learned = Vec::new();
            let mut now = Duration::ZERO;
            for (key, from, count, pause, drops) in reports {
                now += Duration::from_secs(pause);
                let lineage = key << 32;
                overflowing.learn(&results(lineage, from, from + count), now);
                (0..drops).for_each(|_| overflowing.drop_oldest_generation());
                learned.push((lineage, (from, from + count), now));

                for serial in 1..=90 {
                    let range = (serial - 1, serial);
                    let slot = u128::from(serial);
                    let cached = overflowing.recall(&ResultQuery { lineage, range, slots: vec![slot, NEW_SLOT] });
                    let may_look_new = cached.covers(range) || cached.covers_slot(slot, range);
                    assert!(!may_look_new || cached.find(slot).is_some());

                    let mut reports = learned.iter().filter(|it| it.0 == lineage && ranges_cover(&[it.1], range));
                    let age = reports.next().map(|(_, _, at)| now - *at);
                    let is_covered = cached.covers_slot(NEW_SLOT, range);
                    match age {
                        None => assert!(!is_covered),
                        Some(age) => assert!(is_covered || age >= CACHE_RETENTION - GENERATION_DURATION),
                    }
                }
            }
        }
    }

    #[test]
    fn exported_results_cover_no_gap_and_no_other_key() {
        let mut source = RecentResults::default();
        let learned = [(7, 10, 20, 0), (7, 0, 12, 1), (8, 20, 30, 1), (7, 25, 30, 2), (7, 30, 40, 50)];
        for (lineage, from, to, seconds) in learned {
            source.learn(&results(lineage, from, to), Duration::from_secs(seconds));
        }
        let mut proposal = Proposal::NONE;
        UpdateHistory::from_proposal(&Proposal::NONE, 7).store(&mut proposal, 0);
        assert_eq!(source.export(&proposal, Duration::ZERO), [], "a key without results has no lineage");
        let mut history = UpdateHistory::from_proposal(&Proposal::NONE, 7);
        let entry = results(7, 0, 1).entries[0];
        history.record(&[entry], 0);
        history.store(&mut proposal, 0);

        let mut receiver = RecentResults::default();
        for exported in source.export(&proposal, Duration::from_secs(30)) {
            receiver.learn(&exported, Duration::ZERO);
        }
        let recalled = receiver.recall(&ResultQuery { lineage: 7, range: (0, 40), slots: (1..=40).collect() });
        assert_eq!((&recalled.covered[..], &recalled.marks[..]), (&[(0, 20), (30, 40)][..], &[(0, 0), (30, 30)][..]));
        assert!((1..=20).chain(31..=40).all(|slot| recalled.find(slot).is_some()));
        assert_eq!(source.export(&proposal, Duration::from_secs(600)), []);
    }
}
