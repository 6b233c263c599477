//! Decides whether a request is new or a retry, so that it is applied at most once however late an attempt arrives.
//!
//! All attempts of a request carry one issue time, and a key's [history](super::history) keeps the highest issue time
//! that it ever evicted: its *mark*. A request without a stored result is new if it was issued after the mark (Liskov,
//! Shrira and Wroclawski, "Efficient at-most-once messages based on synchronized clocks", 1991). A wrong time can
//! make an outcome unknown, but cannot apply a request twice.

use super::fingerprint::Fingerprint;
use super::gc_horizon::GcHorizon;
use super::history::{HistoryEntry, RETRY_WINDOW_SECONDS, UpdateHistory, micros_to_seconds};
use super::result_cache::CachedResults;
use super::update::{UpdateId, UpdateResult, UpdateStatus};
use crate::stamp::Stamp;

/// Tombstone GC keeps the votes on a key until the GC horizon is this far past their last use. Retries without an issue
/// time rely on it, and a request lasts 30 s at most.
pub const VOTE_RETENTION_SECONDS: u32 = 120;
/// The lowest valid issue time. Lower numbers have special meanings in a stored history.
pub const EARLIEST_SECONDS: u32 = 2;

/// The issue time of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IssueTime {
    /// Seconds since 1970, at least [`EARLIEST_SECONDS`].
    pub seconds: u32,
    pub issuer: Issuer,
}

/// The source of a request's issue time and idempotency key. The numbers are sent to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Issuer {
    /// The client sent both the issue time and the idempotency key.
    Client = 1,
    /// The client sent only the key. The time is that of this attempt's arrival, so earlier attempts had other times.
    Arrival = 2,
    /// The entry node chose both, and no other attempt can take effect so far. A refusal therefore needs no vote, and
    /// the entry node ignores it if it has sent another attempt meanwhile.
    Node = 3,
    /// The entry node chose both, and an earlier attempt may take effect.
    NodeRetry = 4,
}

impl Issuer {
    pub const ALL: [Self; 4] = [Self::Client, Self::Arrival, Self::Node, Self::NodeRetry];
}

/// A safety rule that tests and the simulator can disable, to prove that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryRule {
    /// The history stores the refusals of conditional writes too.
    RecordedRefusals,
    /// A result that replaces an earlier one of its session keeps the higher issue time.
    SessionKeepsTime,
    /// A request without a stored result is new only if it was issued after the mark.
    EvictionMark,
    /// Cached results lower the mark only if they have no gap.
    ContiguousResults,
    /// A request is never new if tombstone GC may have dropped its result.
    IssueHorizon,
    /// A result is replayed only to a request with the same fingerprint.
    Fingerprints,
}

/// The result of looking for earlier attempts of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// An earlier attempt has this result.
    Found(UpdateResult),
    /// No attempt has a result.
    New,
    /// No attempt from this entry node has a result, but the client may have made others at unknown times.
    NewSinceArrival {
        /// Whether results of the last [`RETRY_WINDOW_SECONDS`] were evicted and are in no cache.
        lacks_recent_results: bool,
    },
    /// An older release handled the request or the key, so issue times prove nothing.
    Untimed,
    /// The result may have been evicted, because the request was not issued after this mark.
    BelowMark(u32),
    /// A later request of the same session has replaced the result.
    Superseded,
}

/// The stored and cached results of one key.
pub(super) struct KnownResults<'a> {
    pub(super) history: &'a UpdateHistory,
    pub(super) recalled: &'a CachedResults,
    /// The highest issue time whose result tombstone GC may have dropped; see [`max_collected_issue_time`].
    pub(super) collected_until: u32,
    pub(super) disabled_rule: Option<RetryRule>,
}

impl KnownResults<'_> {
    fn latest_entry(&self, slot: u128) -> Option<&HistoryEntry> {
        self.recalled.find(slot).into_iter().chain(self.history.find(slot)).max_by_key(|entry| entry.name.sequence)
    }

    /// Whether the result under this name belongs to a different request.
    pub(super) fn is_reused(&self, name: UpdateId, request: Fingerprint, now: Option<u32>) -> bool {
        self.latest_entry(name.slot).is_some_and(|entry| entry.name == name && request.differs_from_stored(entry, now))
    }

    /// Looks for an earlier attempt of the request with this idempotency key and issue time.
    pub(super) fn look_up(&self, name: UpdateId, issued: Option<IssueTime>) -> Lookup {
        // The requests of a client session share a slot, which keeps only the result with the highest sequence number.
        match self.latest_entry(name.slot) {
            Some(entry) if entry.name.sequence == name.sequence => return Lookup::Found(entry.verdict),
            Some(entry) if entry.name.sequence > name.sequence => return Lookup::Superseded,
            _ => {}
        }

        // Without a stored result, the request is new only if its result cannot have been evicted or collected.
        let Some(IssueTime { seconds: issued_at, issuer }) = issued else { return Lookup::Untimed };
        let mark = self.mark();
        let untimed_until = self.history.untimed_until;
        let is_gc_ignored_by_test = self.disabled_rule == Some(RetryRule::IssueHorizon);
        let collected_until = if is_gc_ignored_by_test { 0 } else { self.collected_until };
        let forgotten_until = mark.max(collected_until);
        // Values below `EARLIEST_SECONDS` mean "never".
        let has_evicted_results = mark >= EARLIEST_SECONDS;
        let has_untimed_requests = untimed_until >= EARLIEST_SECONDS;
        let may_have_dropped_results = has_evicted_results || has_untimed_requests;

        if issued_at <= forgotten_until {
            Lookup::BelowMark(forgotten_until)
        } else if issued_at <= untimed_until {
            // An older release, which stores no issue times, may have handled the request.
            Lookup::Untimed
        } else if issuer == Issuer::Arrival && may_have_dropped_results {
            // The client sent no issue time, so `issued_at` is only this attempt's arrival. An earlier attempt may be
            // among the dropped results.
            let is_mark_recent = issued_at <= mark.saturating_add(RETRY_WINDOW_SECONDS + 1);
            Lookup::NewSinceArrival { lacks_recent_results: is_mark_recent && !self.covers_window(name) }
        } else {
            Lookup::New
        }
    }

    /// Whether an attempt within the last [`RETRY_WINDOW_SECONDS`] would have been found.
    pub(super) fn covers_window(&self, name: UpdateId) -> bool {
        self.history.find(name.slot).is_some()
            || self.history.recently_evicted().is_none_or(|range| self.recalled.covers_slot(name.slot, range))
    }

    /// Whether all results that are neither stored nor cached have left the retry window. This can hold up to a span
    /// earlier than [`Self::covers_window`], because later results extend the span of the lost ones.
    pub(super) fn has_only_old_gaps(&self, now: u32) -> bool {
        let latest_missing = self.mark().max(self.history.untimed_until);
        latest_missing.saturating_add(RETRY_WINDOW_SECONDS + 1) < now
    }

    /// Whether more cached results could change what happens to a request.
    pub(super) fn needs_more(&self, name: UpdateId, issued: Option<IssueTime>) -> bool {
        match self.look_up(name, issued) {
            Lookup::Found(_) | Lookup::New | Lookup::Superseded => false,
            Lookup::NewSinceArrival { .. } | Lookup::Untimed => !self.covers_window(name),
            Lookup::BelowMark(_) => true,
        }
    }

    /// Returns the highest issue time among the results that are neither stored nor cached.
    /// Only tests disable a rule, to prove that it is needed.
    fn mark(&self) -> u32 {
        if self.disabled_rule == Some(RetryRule::EvictionMark) {
            return 0;
        }

        // Each cached range comes with the mark from before its start. That lower mark applies if the caches hold every
        // result that was evicted since then.
        let allows_gaps = self.disabled_rule == Some(RetryRule::ContiguousResults);
        let is_contiguous = |from: u64| allows_gaps || self.recalled.covers((from, self.history.evicted_serial));
        let usable = self.recalled.marks.iter().filter(|(from, _)| is_contiguous(*from));
        usable.map(|(_, mark)| *mark).fold(self.history.mark, u32::min)
    }
}

/// Returns the highest issue time whose result tombstone GC may have dropped.
///
/// A horizon far ahead of a confirmed clock was set while all clocks were wrong. It is ignored, because it would refuse
/// every request until the clocks reach it.
pub(super) fn max_collected_issue_time(floor: GcHorizon, confirmed_now: Option<u32>) -> u32 {
    let horizon = micros_to_seconds(floor.in_force);
    let is_ahead = confirmed_now.is_some_and(|now| horizon > now.saturating_add(RETRY_WINDOW_SECONDS));
    if is_ahead { 0 } else { horizon.saturating_sub(VOTE_RETENTION_SECONDS) }
}

impl UpdateResult {
    /// The verdict for a request without an issue time, if recent results of its key are in no cache. The client is not
    /// at fault. Release 0.6.0 reports it like any unknown outcome.
    pub const RESULTS_MISSING: Self = Self { number: -2, ..Self::of(UpdateStatus::Forgotten, Stamp::ZERO) };

    /// Returns the verdict for a request that was issued at or below the mark, and that this proposer never proposed.
    pub(super) fn below_mark(mark: u32) -> Self {
        Self { number: i64::from(mark) + 1, ..Self::of(UpdateStatus::Forgotten, Stamp::ZERO) }
    }

    /// Returns the issue time from which the request would have been new, if only its time kept it from being proposed.
    #[must_use]
    pub fn new_from(&self) -> Option<u32> {
        u32::try_from(self.number).ok().filter(|seconds| self.ending == UpdateStatus::Forgotten && *seconds > 0)
    }
}
