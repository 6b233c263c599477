//! The client history: writes, reads, and every value and ETag that appeared in a response.
//!
//! Every write has a unique value, so a read identifies the write that it saw. Times are simulated nanoseconds. Keys
//! under `k/` must be linearizable; keys under `w/` are written with `consistency=one` and need not be.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::linearizable;
use crate::run::{Rule, Sim};
use crate::update_history::UpdateHistory;

/// The index of a write in [`History::writes`]. It is also the text of the value written.
pub(crate) type WriteId = usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteCondition {
    None,
    Absent,
    Holds(WriteId),
}

/// The result of a write, after all its retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Applied,
    NotApplied,
    /// The condition failed. Holds the ETag of the current value, if there was one.
    NotMet(Option<String>),
    Unknown,
}

#[derive(Debug, Clone)]
pub(crate) struct RecordedWrite {
    pub(crate) key: String,
    pub(crate) is_delete: bool,
    pub(crate) condition: WriteCondition,
    pub(crate) ttl: Option<Duration>,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) verdict: WriteOutcome,
    /// The node that got the write, if it has neither a condition nor an idempotency key.
    pub(crate) plain_through: Option<usize>,
}

/// A successful read at `quorum` or `all`.
#[derive(Debug, Clone)]
pub(crate) struct RecordedRead {
    pub(crate) key: String,
    pub(crate) found: Option<WriteId>,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) writes: Vec<RecordedWrite>,
    pub(crate) reads: Vec<RecordedRead>,
    pub(crate) updates: UpdateHistory,
    /// The value seen for each pair of key and ETag.
    pub(crate) etags: BTreeMap<(String, String), WriteId>,
    /// The value and ETag that any client saw most recently, by key.
    pub(crate) last_seen: BTreeMap<String, (WriteId, String)>,
    /// The keys that were corrupted on one node.
    pub(crate) corrupted: BTreeSet<String>,
    pub(crate) has_lost_store: bool,
    /// Whether the operator forced a recovery, after which writes may be lost.
    pub(crate) was_forced: bool,
}

pub(crate) fn now() -> u64 {
    u64::try_from(kvsim_world::time::age().as_nanos()).expect("less than 584 years")
}

pub(crate) fn decode_base64(base64: &str) -> String {
    String::from_utf8_lossy(&STANDARD.decode(base64).unwrap_or_default()).into_owned()
}

pub(crate) fn encode_base64(value: WriteId) -> String {
    STANDARD.encode(value.to_string())
}

/// Records that a response showed this text and ETag for a key, and returns the value.
pub(crate) fn record_observation(sim: &Sim, key: &str, text: &str, etag: &str) -> Option<WriteId> {
    let mut history = sim.history.borrow_mut();
    let is_written = |value: &WriteId| history.writes.get(*value).is_some_and(|it| it.key == key && !it.is_delete);
    let Some(value) = text.parse().ok().filter(is_written) else {
        sim.fail(Rule::Linearizable, format!("{key} shows {text:?}, which was never written to it"));
        return None;
    };
    let other = history.etags.insert((key.to_owned(), etag.to_owned()), value);
    if let Some(other) = other.filter(|other| *other != value) {
        sim.fail(Rule::UniqueEtags, format!("the ETag {etag} of {key} names #{other} and #{value}"));
    }
    history.last_seen.insert(key.to_owned(), (value, etag.to_owned()));
    Some(value)
}

impl History {
    /// Whether two faults may have hit two replicas of this key, which no guarantee covers.
    pub(crate) fn is_exempt(&self, key: &str) -> bool {
        self.was_forced || (self.has_lost_store && self.corrupted.contains(key))
    }

    pub(crate) fn keys(&self) -> BTreeSet<String> {
        self.writes.iter().map(|write| write.key.clone()).collect()
    }

    /// Counts the writes of a value's key that may have been applied after it.
    pub(crate) fn writes_after(&self, value: WriteId) -> usize {
        let RecordedWrite { key, from, .. } = &self.writes[value];
        let may_follow = |it: &RecordedWrite| {
            it.verdict == WriteOutcome::Unknown || (it.verdict == WriteOutcome::Applied && it.to > *from)
        };
        self.writes.iter().enumerate().filter(|(other, it)| *other != value && it.key == *key && may_follow(it)).count()
    }

    pub(crate) fn check(&self, sim: &Sim) {
        self.updates.check(sim);
        for value in self.etags.values() {
            let RecordedWrite { key, verdict, .. } = &self.writes[*value];
            if matches!(verdict, WriteOutcome::NotApplied | WriteOutcome::NotMet(_)) && !self.is_exempt(key) {
                sim.fail(Rule::HonestErrors, format!("#{value} of {key} was reported as {verdict:?}, and was applied"));
            }
        }
        for key in self.keys().iter().filter(|key| key.starts_with("k/") && !self.is_exempt(key)) {
            if let Err(text) = linearizable::check(self, key, !sim.plan.has_wrong_clock()) {
                sim.fail(Rule::Linearizable, text);
            }
        }
    }
}
