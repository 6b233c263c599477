//! Every bound of a roll with its reason: how long each thing is awaited, how often it observes, what a soak tolerates.
//!
//! Two of them are the operator's to set (`back`, `soak`). Nothing is decided here.

use std::time::Duration;

/// How long, how often, how much.
#[derive(Debug, Clone, PartialEq)]
pub struct Limits {
    /// Between two observations while something is awaited: soon enough for a person, far longer than an observation takes.
    pub interval: Duration,
    /// How long trouble that passes by itself (writes on their way, news of gossip) is waited for before a node is taken
    /// down: gossip and deliveries take seconds.
    pub settle: Duration,
    /// Looks that must agree on lasting trouble before anything is refused: one answer can be lost.
    pub confirmations: u32,
    /// Shortest time between drain and restart: gossip tells everybody within a few rounds.
    pub notice: Duration,
    /// How long clients may go on to use a node that drains: longer than any operation may take by default, and those
    /// that ignore the drain never stop.
    pub requests: Duration,
    /// How long a load balancer may take to let a node go: its longest usual delay is five minutes.
    pub deregistration: Duration,
    /// How long any one thing may take after a restart: a start, the news of it, what is to be made up for.
    pub back: Duration,
    /// How long a node must serve without a fault before the next one is touched.
    pub soak: Duration,
    /// Looks within that time.
    pub observations: u32,
    /// How often an action is tried: the second repairs a lost connection, more would repair nothing.
    pub attempts: u32,
    /// Time of the lease: renewed every third of it, so two renewals may fail; a killed operator keeps others out for
    /// no longer.
    pub lease: Duration,
    /// How far clocks may be apart: an expiry is off by no more than that.
    pub clocks: Duration,
    /// How many times the duration from before is still near it. The buckets of the histograms double, so anything
    /// below 2 would be noise.
    pub slower: f64,
    /// A duration in seconds that is always near: below it nobody calls a store slow.
    pub unnoticed: f64,
    /// Part of the requests that may fail more than before.
    pub failures: f64,
    /// Fewest requests to judge by: of less than this, the slowest hundredth is a handful.
    pub requests_to_judge: u64,
    /// A rule that is left out, so that a test shows that the rule matters.
    #[cfg(test)]
    pub(crate) left_out: Option<Rule>,
}

/// Something a roll does for safety's sake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Nodes that do not answer forbid.
    Silent,
    /// Nodes that are not ready forbid.
    Ready,
    /// Writes that wait for a node forbid.
    Hints,
    /// Partitions that must be pushed forbid.
    Dirty,
    /// A ring that is changing forbids.
    RingChange,
    /// Clocks that are apart forbid.
    Clocks,
    /// Nodes that see each other differently forbid.
    Views,
    /// Each partition keeps a quorum.
    Quorum,
    /// It looks again between drain and restart.
    SecondObservation,
    /// Every other node must see a restarted one.
    Seen,
    /// A restarted node must be in sync before the next.
    InSync,
    /// Nothing is done without the lease.
    Lease,
    /// Nodes that are bad already come first.
    BadFirst,
    /// A node that was restarted is not restarted again.
    Identity,
    /// What was drained is undrained when a roll stops.
    Undo,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(250),
            settle: Duration::from_secs(10),
            confirmations: 3,
            notice: Duration::from_millis(500),
            requests: Duration::from_secs(10),
            deregistration: Duration::from_secs(330),
            back: Duration::from_secs(300),
            soak: Duration::from_secs(3),
            observations: 3,
            attempts: 3,
            lease: Duration::from_secs(60),
            clocks: Duration::from_millis(500),
            slower: 3.0,
            unnoticed: 0.05,
            failures: 0.001,
            requests_to_judge: 500,
            #[cfg(test)]
            left_out: None,
        }
    }
}

impl Limits {
    /// Whether a test left a rule out; never outside tests.
    #[cfg(test)]
    pub(super) fn leaves_out(&self, rule: Rule) -> bool {
        self.left_out == Some(rule)
    }

    /// Whether a test left a rule out; never outside tests.
    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "the tests' variant of it looks at a field")]
    pub(super) const fn leaves_out(&self, _rule: Rule) -> bool {
        false
    }
}
