//! The record that a mirror keeps in its target, and the rules on who may take its lease.
//!
//! A write cannot be conditional on the record. But nodes refuse a write whose issue time is too old, and a run uses only
//! issue times that it has first stored in the record. So the record always shows until when a write may still take
//! effect. All times are the target's, in seconds since 1970.

use std::collections::BTreeSet;

use kvnode_api::limits::MAX_ISSUE_AGE_SECONDS;
use kvnode_api::{MIRROR_RECORD_PREFIX, key_text};
use serde::{Deserialize, Serialize};

use crate::entry::{Content, stable_hash};
use crate::error::Error;

const FORMAT: u32 = 1;
/// A run that has not renewed its lease for this long counts as dead. Only availability depends on this time.
pub(crate) const LEASE_SECONDS: u64 = 10;
/// The time in which a node must decide a write that it has accepted.
pub(crate) const WRITE_TIMEOUT_SECONDS: u64 = 10;
/// How far the clocks of the target's nodes may differ.
pub(crate) const CLOCK_SKEW_SECONDS: u64 = 5;
/// How long after its issue time a write may take effect.
pub(crate) const WRITE_LIFETIME_SECONDS: u64 =
    MAX_ISSUE_AGE_SECONDS as u64 + CLOCK_SKEW_SECONDS + WRITE_TIMEOUT_SECONDS;
/// A request of `--finish` lapses after this time, so that a killed one does not keep the follower from restarting.
const FINISH_REQUEST_SECONDS: u64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    Open,
    /// Another client has written to the target.
    Stopped,
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Pass,
    Follow,
    Finish,
    /// `--finish --without-source`.
    Promote,
    Forget,
}

impl Role {
    pub(crate) fn is_cutover(self) -> bool {
        matches!(self, Self::Finish | Self::Promote)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseHolder {
    pub(crate) id: u64,
    pub(crate) role: Role,
    /// No write of this run has a later issue time.
    pub(crate) renewed_at: u64,
}

/// Sums up the target's keys as the mirror has left them, so that a later run notices another client's writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    /// The sum of the hashes of all values that neither expire nor are in flight.
    pub(crate) sum: u64,
    /// The hashes of the keys that the mirror is writing, or whose write has an unknown outcome.
    pub(crate) in_flight: BTreeSet<u64>,
    /// Every write of the mirror that is not in flight had ended by this time.
    pub(crate) updated_at: u64,
}

impl Checksum {
    /// Returns a value's part of the sum.
    pub(crate) fn share(content: Option<Content>) -> u64 {
        content.filter(|content| content.is_permanent()).map_or(0, |content| content.hash)
    }

    pub(crate) fn is_in_flight(&self, key: &[u8]) -> bool {
        !self.in_flight.is_empty() && self.in_flight.contains(&stable_hash(&[key]))
    }

    /// Takes a key out of the sum before it is written. Returns false if an earlier write of it is still in flight.
    pub(crate) fn begin_write(&mut self, key: &[u8], old: Option<Content>) -> bool {
        let is_new = self.in_flight.insert(stable_hash(&[key]));
        if is_new {
            self.sum = self.sum.wrapping_sub(Self::share(old));
        }
        is_new
    }

    /// Puts the key back into the sum, with the value that the mirror has left.
    pub(crate) fn end_write(&mut self, key: &[u8], left: Option<Content>) {
        self.in_flight.remove(&stable_hash(&[key]));
        self.sum = self.sum.wrapping_add(Self::share(left));
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    format: u32,
    /// The source as the command line has named it.
    pub(crate) source: String,
    pub(crate) source_id: String,
    pub(crate) target_id: String,
    /// In percent-encoding.
    pub(crate) prefix: String,
    pub(crate) state: MirrorState,
    /// Describes the other client's write that has stopped the mirror.
    pub(crate) stop_reason: Option<String>,
    pub(crate) holder: Option<LeaseHolder>,
    pub(crate) finish_requested_at: Option<u64>,
    /// Until this time, a write whose outcome is unknown may take effect. It is 0 once a later pass has begun.
    pub(crate) unsettled_until: u64,
    pub(crate) in_sync_at: Option<u64>,
    pub(crate) checksum: Checksum,
}

/// The next step of a run that wants the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseStep {
    Take,
    /// Ask the holder to end.
    RequestFinish,
    Wait,
}

pub(crate) fn record_key(prefix: &str) -> Vec<u8> {
    format!("{MIRROR_RECORD_PREFIX}{:016x}", stable_hash(&[prefix.as_bytes()])).into_bytes()
}

/// Returns a prefix in percent-encoding as a message shows it.
pub(crate) fn describe_prefix(prefix: &str) -> String {
    if prefix.is_empty() { "all keys".to_owned() } else { format!("the prefix {prefix}") }
}

impl Record {
    pub(crate) fn new(source: &str, source_id: &str, target_id: &str, prefix: &[u8]) -> Self {
        Self {
            format: FORMAT,
            source: source.to_owned(),
            source_id: source_id.to_owned(),
            target_id: target_id.to_owned(),
            prefix: key_text::encode(prefix),
            state: MirrorState::Open,
            stop_reason: None,
            holder: None,
            finish_requested_at: None,
            unsettled_until: 0,
            in_sync_at: None,
            checksum: Checksum::default(),
        }
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, Error> {
        serde_json::from_slice(value).ok().filter(|record: &Self| record.format == FORMAT).ok_or_else(|| {
            let message = format!("{} is not the record of a mirror that this kvctl can read", key_text::encode(key));
            Error::refused(message, "use the kvctl that has created the mirror")
        })
    }

    pub(crate) fn describe(&self) -> String {
        format!("the mirror of {} from {}", describe_prefix(&self.prefix), self.source)
    }

    /// Returns the flag that selects this record, after a space.
    pub(crate) fn prefix_flag(&self) -> String {
        let prefix = String::from_utf8_lossy(&formats::backup::decode_key(&self.prefix)).replace('\'', r"'\''");
        if prefix.is_empty() { String::new() } else { format!(" --prefix '{prefix}'") }
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|record| formats::backup::decode_key(&record.prefix));
        own.starts_with(&other) || other.starts_with(&own)
    }

    /// Fails if the state admits no run of this role.
    pub(crate) fn check_state(&self, role: Role) -> Result<(), Error> {
        let message = match (self.state, role) {
            (MirrorState::Open, _) | (_, Role::Forget) | (MirrorState::Stopped, Role::Promote) => return Ok(()),
            (MirrorState::Finished, _) => format!("{} is finished", self.describe()),
            (MirrorState::Stopped, _) => {
                format!("{} has stopped, because {}", self.describe(), self.stop_reason.as_deref().unwrap_or_default())
            }
        };
        let flag = self.prefix_flag();
        let mut hint = format!("to discard the target's own writes and start again: kvctl mirror --forget{flag}");
        if self.state == MirrorState::Stopped {
            hint = format!("to keep the target as it is: kvctl mirror --finish --without-source{flag}\n{hint}");
        }
        Err(Error::refused(message, hint))
    }

    fn live_holder(&self, now: u64) -> Option<LeaseHolder> {
        self.holder.filter(|holder| now <= holder.renewed_at + LEASE_SECONDS)
    }

    pub(crate) fn is_finish_requested(&self, now: u64) -> bool {
        self.finish_requested_at.is_some_and(|requested| now <= requested + FINISH_REQUEST_SECONDS)
    }

    pub(crate) fn next_lease_step(&self, role: Role, now: u64) -> LeaseStep {
        match (self.live_holder(now), self.is_finish_requested(now)) {
            (Some(_), false) if role.is_cutover() => LeaseStep::RequestFinish,
            (Some(_), _) => LeaseStep::Wait,
            // The follower has made way, and a service manager may be restarting it.
            (None, true) if !role.is_cutover() => LeaseStep::Wait,
            (None, _) => LeaseStep::Take,
        }
    }

    /// Gives the lease to `holder`. A run that has not released it may be paused, with a write that it has yet to send.
    pub(crate) fn take_lease(&mut self, holder: LeaseHolder) {
        if let Some(previous) = self.holder.replace(holder) {
            self.allow_for_late_write(previous.renewed_at);
        }
        self.finish_requested_at = None;
    }

    pub(crate) fn allow_for_late_write(&mut self, issued_at: u64) {
        self.unsettled_until = self.unsettled_until.max(issued_at + WRITE_LIFETIME_SECONDS);
    }

    /// Returns how long a write of unknown outcome may still take effect.
    pub(crate) fn unsettled_seconds(&self, now: u64) -> u64 {
        (self.unsettled_until + 1).saturating_sub(now)
    }

    /// Whether such writes have ended, and a pass must now find out what they have done.
    pub(crate) fn needs_settling_pass(&self, now: u64) -> bool {
        (self.unsettled_until > 0 || !self.checksum.in_flight.is_empty()) && self.unsettled_seconds(now) == 0
    }

    pub(crate) fn status(self, now: u64) -> MirrorStatus {
        MirrorStatus {
            is_running: self.live_holder(now).is_some(),
            seconds_since_sync: self.in_sync_at.map(|time| now.saturating_sub(time)),
            in_sync_at: self.in_sync_at.and_then(|time| kvnode_api::times::moment(time * 1_000_000)),
            prefix: self.prefix,
            source: self.source,
            state: self.state,
            stop_reason: self.stop_reason,
        }
    }
}

/// One mirror as `--status` shows it.
#[derive(Debug, Serialize)]
pub struct MirrorStatus {
    /// In percent-encoding.
    pub prefix: String,
    pub source: String,
    pub state: MirrorState,
    pub stop_reason: Option<String>,
    #[serde(rename = "running")]
    pub is_running: bool,
    pub in_sync_at: Option<String>,
    pub seconds_since_sync: Option<u64>,
}

impl MirrorStatus {
    #[must_use]
    pub fn needs_attention(&self, max_lag_seconds: u64) -> bool {
        match self.state {
            MirrorState::Open => self.seconds_since_sync.is_none_or(|seconds| seconds > max_lag_seconds),
            MirrorState::Stopped => true,
            MirrorState::Finished => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLES: [Role; 5] = [Role::Pass, Role::Follow, Role::Finish, Role::Promote, Role::Forget];

    fn held_at(renewed_at: u64) -> Record {
        Record {
            holder: Some(LeaseHolder { id: 1, role: Role::Follow, renewed_at }),
            ..Record::new("s", "s", "t", b"")
        }
    }

    #[test]
    fn live_lease_is_never_taken_and_only_a_cutover_asks_for_it() {
        for role in ROLES {
            let expected = if role.is_cutover() { LeaseStep::RequestFinish } else { LeaseStep::Wait };
            assert_eq!(held_at(100).next_lease_step(role, 100 + LEASE_SECONDS), expected);
            assert_eq!(held_at(100).next_lease_step(role, 101 + LEASE_SECONDS), LeaseStep::Take);

            let released = Record { holder: None, finish_requested_at: Some(100), ..held_at(0) };
            assert_eq!(released.next_lease_step(role, 101) == LeaseStep::Take, role.is_cutover());
            assert_eq!(released.next_lease_step(role, 101 + FINISH_REQUEST_SECONDS), LeaseStep::Take);
        }
    }

    #[test]
    fn wait_for_a_dead_holder_outlasts_a_successor_that_ends_cleanly() {
        let mut record = held_at(100);
        record.take_lease(LeaseHolder { id: 2, role: Role::Follow, renewed_at: 120 });
        record.holder = None;
        record.take_lease(LeaseHolder { id: 3, role: Role::Finish, renewed_at: 125 });

        let last_possible_write = 100 + u64::from(MAX_ISSUE_AGE_SECONDS) + CLOCK_SKEW_SECONDS + WRITE_TIMEOUT_SECONDS;
        assert_eq!(125 + record.unsettled_seconds(125), last_possible_write + 1);
        assert!(
            !record.needs_settling_pass(last_possible_write) && record.needs_settling_pass(last_possible_write + 1)
        );
    }

    #[test]
    fn only_an_open_mirror_admits_a_run_that_writes() {
        for state in [MirrorState::Open, MirrorState::Stopped, MirrorState::Finished] {
            for role in [Role::Pass, Role::Follow, Role::Finish] {
                assert_eq!(Record { state, ..held_at(0) }.check_state(role).is_ok(), state == MirrorState::Open);
            }
        }
    }

    #[test]
    fn checksum_leaves_out_a_key_from_its_first_unfinished_write_on() {
        let content = |hash| Some(Content { hash, expiry_micros: None });
        let mut checksum = Checksum { sum: 3 + 5, ..Checksum::default() };

        assert!(checksum.begin_write(b"a", content(3)) && !checksum.begin_write(b"a", content(4)));
        assert_eq!((checksum.sum, checksum.is_in_flight(b"a"), checksum.is_in_flight(b"b")), (5, true, false));
        checksum.end_write(b"a", content(7));
        assert_eq!(checksum, Checksum { sum: 7 + 5, ..Checksum::default() });
    }
}
