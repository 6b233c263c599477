//! Tracks the operator lease on the holder's side: when to renew it, and whether the roll may act.
//!
//! The lease's duration counts from when it was requested. After a restart it is renewed before another node is
//! disrupted, because the restarted node may have lost it.

use std::time::Duration;

use crate::nodes::action::LeaseRefused;

/// The holder's view of the lease.
#[derive(Debug, Default)]
pub(crate) struct LeaseTracker {
    /// When the last successful lease request was made.
    granted_at: Option<Duration>,
    /// Whether the lease was granted after the last restart.
    fresh: bool,
    /// When the lease was last requested.
    requested_at: Option<Duration>,
    /// The time of the first consecutive refusal, and the latest reason.
    refused: Option<(Duration, LeaseRefused)>,
    /// Whether the roll has made no decision since the last response.
    is_response_new: bool,
    /// The number of consecutive grants that had expired before the roll could use them.
    late_grants: u32,
}

impl LeaseTracker {
    /// Whether the lease is still valid.
    pub(crate) fn is_held(&self, now: Duration, ttl: Duration) -> bool {
        self.granted_at.is_some_and(|at| now < at + ttl)
    }

    /// Whether the lease is valid and was renewed after the last restart, so that a node may be disrupted.
    pub(crate) fn is_fresh(&self, now: Duration, ttl: Duration) -> bool {
        self.fresh && self.is_held(now, ttl)
    }

    /// Whether the lease is due for renewal. It never is twice in a row, because a slow request and the
    /// observation after it would otherwise keep the roll from doing anything else.
    pub(crate) fn is_due(&self, now: Duration, ttl: Duration) -> bool {
        let renewal_age = ttl / 3;
        let retry_interval = ttl / 10;
        !self.is_response_new
            && self.granted_at.is_some_and(|at| now >= at + renewal_age)
            && self.requested_at.is_none_or(|at| now >= at + retry_interval)
    }

    /// Whether the lease was granted just before the current observation, however long ago that is.
    pub(crate) fn was_just_granted(&self) -> bool {
        self.is_response_new && self.refused.is_none()
    }

    /// Records that the roll has made a decision at `now`.
    pub(crate) fn record_decision(&mut self, now: Duration, ttl: Duration) {
        if self.was_just_granted() {
            self.late_grants = if self.is_held(now, ttl) { 0 } else { self.late_grants + 1 };
        }
        self.is_response_new = false;
    }

    /// Returns the reason if a new grant has expired already, as `attempts` grants did before it.
    pub(crate) fn too_slow(&self, now: Duration, ttl: Duration, attempts: u32) -> Option<String> {
        let is_late_again = self.was_just_granted() && !self.is_held(now, ttl) && self.late_grants >= attempts;
        is_late_again
            .then(|| format!("the nodes respond so slowly that the lease of {} s keeps expiring", ttl.as_secs()))
    }

    /// Whether the lease was ever requested.
    pub(crate) fn was_requested(&self) -> bool {
        self.requested_at.is_some()
    }

    /// Marks the lease as stale, because the restarted node may have granted it to another operator.
    pub(crate) fn mark_stale(&mut self) {
        self.fresh = false;
    }

    /// Records the result of a request made at `requested_at`.
    pub(crate) fn record_response(&mut self, requested_at: Duration, response: Result<(), LeaseRefused>) {
        self.requested_at = Some(requested_at);
        self.is_response_new = true;
        match response {
            Ok(()) => {
                self.granted_at = Some(requested_at);
                self.fresh = true;
                self.refused = None;
            }
            Err(refusal) => {
                let first_refused_at = self.refused.take().map_or(requested_at, |(since, _)| since);
                // Only another holder voids our grant. If too few nodes responded, it is valid until it expires.
                if refusal.has_other_holder() {
                    self.granted_at = None;
                    self.fresh = false;
                }
                self.refused = Some((first_refused_at, refusal));
            }
        }
    }

    /// Returns the refusal message if another operator may be at work. A holder without a majority stops only a run
    /// that `is_disruptive`, because that lease is usually a leftover, and a start may be what restores the quorum.
    pub(crate) fn taken_over(&self, is_disruptive: bool) -> Option<String> {
        let (_, refusal) = self.refused.as_ref()?;
        match refusal {
            LeaseRefused::TooFew { .. } => None,
            LeaseRefused::HeldByMinority { .. } if !is_disruptive => None,
            _ => Some(refusal.to_string()),
        }
    }

    /// Returns the reason if the lease has been refused for `timeout`, counted from `needed_since` at the earliest.
    pub(crate) fn refused(&self, now: Duration, needed_since: Duration, timeout: Duration) -> Option<String> {
        let (since, refusal) = self.refused.as_ref()?;
        (now >= needed_since.max(*since) + timeout).then(|| refusal.to_string())
    }
}
