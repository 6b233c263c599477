//! The fake cloud's fault rates and seeded random number generator.
//!
//! The same seed and the same calls produce the same faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::resource::Kind;

/// A seeded xorshift64* generator. It is not cryptographically secure.
#[derive(Debug, Clone)]
pub(crate) struct FaultRng(u64);

impl FaultRng {
    #[must_use]
    pub(crate) const fn new(seed: u64) -> Self {
        // The generator must not start from zero.
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x2545_f491_4f6c_dd1d | 1)
    }

    pub(crate) const fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub(crate) const fn below(&mut self, bound: u64) -> u64 {
        match bound {
            0 => 0,
            bound => (self.next() >> 11) % bound,
        }
    }

    /// Returns true with a probability of `times` in 1000.
    pub(crate) const fn permille(&mut self, times: u32) -> bool {
        times > 0 && self.below(1000) < times as u64
    }

    /// Returns a random duration of at most `longest`.
    pub(crate) fn up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_millis(self.below(u64::try_from(longest.as_millis()).unwrap_or(u64::MAX).saturating_add(1)))
    }
}

/// The faults that the fake cloud injects. Rates are per thousand calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct CloudFaults {
    /// The rate of throttled calls, per thousand.
    pub throttled: u32,
    /// The rate of calls that fail without any effect, per thousand.
    pub transient: u32,
    /// The rate of calls that are applied but lose their response, per thousand.
    pub lost_replies: u32,
    /// The rate of calls that never reach the cloud, per thousand.
    pub lost_requests: u32,
    /// The rate of NAT gateways that enter the `failed` state, per thousand.
    pub failing_gateways: u32,
    /// The rate of instance launches that fail for lack of capacity, per thousand.
    pub no_capacity: u32,
    /// Maximum time for which a new resource is visible to only some calls.
    pub invisible: Duration,
    /// Maximum time for which an observation may show deleted resources or old values.
    pub stale: Duration,
    /// Time until a new role or instance profile is visible to other services.
    pub propagation: Duration,
    /// Whether creations and deletions take time, and deleted resources briefly keep blocking others.
    pub slow: bool,
    /// Calls that are not allowed, for example `ec2:CreateVpc`.
    pub denied: BTreeSet<String>,
    /// Maximum number of resources per kind.
    pub quotas: BTreeMap<Kind, usize>,
}

impl CloudFaults {
    /// Returns a configuration without faults or delays.
    #[must_use]
    pub(crate) fn none() -> Self {
        Self::default()
    }

    /// Returns a configuration with realistic delays but no failures.
    #[must_use]
    pub(crate) fn reliable() -> Self {
        Self { slow: true, propagation: Duration::from_secs(12), ..Self::default() }
    }

    /// A mixture of all recoverable faults, with rates derived from `seed`.
    #[must_use]
    pub(crate) fn mixture(seed: u64) -> Self {
        let mut rng = FaultRng::new(seed);
        let mut below = |bound: u64| u32::try_from(rng.below(bound)).unwrap_or(0);
        Self {
            throttled: below(150),
            transient: below(80),
            lost_replies: below(120),
            lost_requests: below(80),
            failing_gateways: below(150),
            no_capacity: 0,
            invisible: Duration::from_millis(below(12_000).into()),
            stale: Duration::from_millis(below(10_000).into()),
            propagation: Duration::from_millis(below(30_000).into()),
            slow: true,
            denied: BTreeSet::new(),
            quotas: BTreeMap::new(),
        }
    }
}
