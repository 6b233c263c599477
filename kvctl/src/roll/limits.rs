//! The timeouts, intervals and soak tolerances of a roll, each with its reason.
//!
//! The operator can set two of them: `back` and `soak`.

use std::time::Duration;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RollLimits {
    /// Poll interval while waiting: short enough to feel responsive, and much longer than an observation takes.
    pub interval: Duration,
    /// How long to wait for transient problems (pending hints, gossip lag) before taking a node down. They clear within
    /// seconds.
    pub settle: Duration,
    /// Number of observations that must show a persistent problem before the roll refuses. A single response can be
    /// lost.
    pub confirmations: u32,
    /// Minimum time between drain and restart. Gossip reaches all nodes within a few rounds.
    pub notice: Duration,
    /// How long to wait for clients to leave a draining node. It exceeds the default operation timeout, and is bounded
    /// because clients that ignore the drain never leave.
    pub requests: Duration,
    /// Timeout for deregistration from a load balancer, whose usual delay is at most five minutes.
    pub deregistration: Duration,
    /// Timeout of each step after a restart: startup, gossip propagation and catching up.
    pub back: Duration,
    /// How long a node must stay healthy before the next one is touched.
    pub soak: Duration,
    /// Number of observations during the soak.
    pub observations: u32,
    /// Attempts per action. A retry recovers from a lost connection; many would not help.
    pub attempts: u32,
    /// Duration of the lease, and so the longest that a killed kvctl blocks others. Renewal starts after a third of it,
    /// so two renewals may fail.
    pub lease: Duration,
    /// Maximum clock skew, which also bounds the error of expiry times.
    pub clocks: Duration,
    /// Maximum ratio of the p99 latency to the baseline. Histogram buckets double, so a ratio below 2 is noise.
    pub slower: f64,
    /// A p99 latency up to this many seconds is always accepted.
    pub unnoticed: f64,
    /// The fraction of failed requests that is tolerated on top of twice the baseline's.
    pub failures: f64,
    /// Minimum number of requests for a comparison. With fewer, the p99 rests on a handful of samples.
    pub requests_to_judge: u64,
    /// A rule to disable, so that a test can show that it is needed.
    #[cfg(test)]
    pub(crate) disabled_rule: Option<SafetyRule>,
}

/// A safety rule, which tests can disable individually.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SafetyRule {
    /// An unresponsive node blocks the roll.
    Silent,
    /// A node that is not ready blocks the roll.
    Ready,
    /// Pending hints block the roll.
    Hints,
    /// Dirty partitions block the roll.
    Dirty,
    /// A ring change blocks the roll.
    RingChange,
    /// Clock skew blocks the roll.
    Clocks,
    /// Disagreeing membership views block the roll.
    Views,
    /// Each partition keeps a quorum.
    Quorum,
    /// Safety is checked again between drain and restart.
    SecondObservation,
    /// Every other node must see a restarted one.
    Seen,
    /// A restarted node must be in sync before the next.
    InSync,
    /// Nothing is done without the lease.
    Lease,
    /// Nodes that are already unhealthy are restarted first.
    BadFirst,
    /// A node that was restarted is not restarted again.
    Identity,
    /// Drained nodes are undrained when a roll stops.
    Undo,
}

impl Default for RollLimits {
    fn default() -> Self {
        Self {
            // Polling, retries and the lease.
            interval: Duration::from_millis(250),
            attempts: 3,
            lease: Duration::from_secs(60),

            // The safety check before a node is taken down.
            settle: Duration::from_secs(10),
            confirmations: 3,
            clocks: Duration::from_millis(500),

            // The waits while a node drains, and then until it is back in service.
            notice: Duration::from_millis(500),
            requests: Duration::from_secs(10),
            deregistration: Duration::from_secs(330),
            back: Duration::from_secs(300),

            // The soak, and the regression in latency and failure rate that it tolerates.
            soak: Duration::from_secs(3),
            observations: 3,
            slower: 3.0,
            unnoticed: 0.05,
            failures: 0.001,
            requests_to_judge: 500,
            #[cfg(test)]
            disabled_rule: None,
        }
    }
}

impl RollLimits {
    /// Returns how long a restarted node may take to pass each gate.
    pub(crate) const fn gate_timeout(&self) -> Duration {
        self.back
    }

    /// Whether a test has disabled this rule.
    #[cfg(test)]
    pub(crate) fn is_disabled(&self, rule: SafetyRule) -> bool {
        self.disabled_rule == Some(rule)
    }

    /// No rule is disabled outside tests.
    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "the tests' variant of it looks at a field")]
    pub(crate) const fn is_disabled(&self, _rule: SafetyRule) -> bool {
        false
    }
}
