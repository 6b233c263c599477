//! Timeouts, retry counts and the concurrency limit for applying a plan.
//!
//! The values of [`ApplyLimits::default`] come from the services' documented and measured times; tests shorten them.
//! `decision` enforces them.

use std::time::Duration;

use crate::resource::Kind;

/// Timeouts, retry counts and concurrency of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyLimits {
    /// Maximum operations in flight. EC2 refills its token bucket for mutating calls at 5 to 20 per second and a call
    /// takes about half a second, so more than 16 would only be throttled.
    pub concurrent: usize,
    /// How long to retry a throttled operation. Throttling that lasts longer is an outage.
    pub throttled: Duration,
    /// How long to retry an operation after transient failures. Failures that last longer are an outage.
    pub transient: Duration,
    /// How long a new resource may take to propagate to other services (up to a minute for an instance profile).
    pub not_yet: Duration,
    /// How long a new resource, or one that it refers to, may be reported as not found.
    pub invisible: Duration,
    /// How long to look for a resource after a create call with an unknown outcome, before repeating the call. AWS is
    /// eventually consistent, so a listing may not show the resource at once.
    pub soak: Duration,
    /// Maximum repeats of a create call whose outcome is unknown and whose resource was not found.
    pub recreations: u32,
    /// Maximum number of times that a failed resource is deleted and recreated. If two replacements fail, a third would
    /// fail too.
    pub replacements: u32,
    /// Delay before recreating a failed resource, multiplied by its number of failures. The usual cause is a dependency
    /// that has not propagated yet.
    pub before_replacement: Duration,
    /// How long to retry a create or update that needs a resource in use, such as the address of a NAT gateway that is
    /// being deleted.
    pub busy: Duration,
    /// How long to retry a deletion that other resources block.
    pub blocked: Duration,
    /// Delay between retries while a resource is in use.
    pub in_use_interval: Duration,
    /// How long an accepted deletion may have no visible effect before it is repeated.
    pub delete_again: Duration,
    /// Number of "not found" responses after which a delete call is no longer repeated.
    pub gone_voices: u32,
    /// A safeguard to disable, so that a test can show that it is needed.
    #[cfg(test)]
    pub(crate) disabled_safeguard: Option<ApplySafeguard>,
}

/// A safeguard of the engine that tests can disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplySafeguard {
    /// After an unknown outcome, look up the resource before creating it again.
    FindAfterUnknown,
    /// Wait until a deleted resource has disappeared.
    WaitForGone,
    /// Wait until a new resource is ready.
    WaitForReady,
    /// Never adopt a resource that the plan deletes.
    NeverAdoptDeleted,
}

impl Default for ApplyLimits {
    fn default() -> Self {
        Self {
            concurrent: 16,
            throttled: minutes(5),
            transient: minutes(2),
            not_yet: minutes(2),
            invisible: minutes(1),
            // A create call with an unknown outcome is repeated if its resource is not found for this long.
            soak: Duration::from_secs(20),
            recreations: 4,
            replacements: 2,
            before_replacement: Duration::from_secs(12),
            busy: minutes(5),
            blocked: minutes(10),
            in_use_interval: Duration::from_secs(4),
            delete_again: Duration::from_secs(15),
            // A delete call is repeated until the cloud has answered "not found" this many times.
            gone_voices: 3,
            #[cfg(test)]
            disabled_safeguard: None,
        }
    }
}

impl ApplyLimits {
    /// Returns how long a resource of `kind` may take to become ready.
    #[must_use]
    pub(crate) const fn ready(&self, kind: Kind) -> Duration {
        match kind {
            // A target is ready only after its instance has booted, joined the cluster and passed the health checks.
            Kind::LoadBalancer | Kind::TargetRegistration => minutes(15),
            // ACM may take this long to find its validation record.
            Kind::Certificate => minutes(30),
            Kind::NatGateway | Kind::Instance | Kind::InterfaceEndpoint => minutes(10),
            _ => minutes(5),
        }
    }

    /// Returns how long the deletion of a resource of `kind` may take.
    #[must_use]
    pub(crate) const fn gone(&self, kind: Kind) -> Duration {
        match kind {
            Kind::NatGateway | Kind::Instance | Kind::LoadBalancer | Kind::InterfaceEndpoint => minutes(15),
            _ => minutes(10),
        }
    }

    /// Returns these limits adjusted for `kind`.
    #[must_use]
    pub(super) fn for_kind(&self, kind: Kind) -> Self {
        // A deleted load balancer may hold its certificate for another 20 minutes.
        let factor = if kind == Kind::Certificate { 3 } else { 1 };
        Self { blocked: self.blocked * factor, ..self.clone() }
    }

    /// Returns whether a test has disabled the safeguard.
    #[cfg(test)]
    pub(super) fn is_disabled(&self, safeguard: ApplySafeguard) -> bool {
        self.disabled_safeguard == Some(safeguard)
    }

    /// Safeguards cannot be disabled outside tests.
    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "the test version reads a field")]
    pub(super) const fn is_disabled(&self, _safeguard: ApplySafeguard) -> bool {
        false
    }
}

const fn minutes(count: u64) -> Duration {
    Duration::from_secs(count * 60)
}
