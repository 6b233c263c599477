//! Timing and limits of the membership protocol, and their valid ranges.
//!
//! The defaults suit one data centre. A killed node is declared dead everywhere in about 3 s, or 8.5 s without
//! confirmations, while a node that is starved of CPU for a second stays alive. Addresses and keys are set elsewhere.

use std::time::Duration;

/// Settings of [`super::machine::Membership`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipConfig {
    /// Time from one probe to the next, 100 ms to 10 s. Longer means slower detection, shorter more packets.
    pub probe_interval: Duration,
    /// Wait before indirect probes start, 20 ms to half the interval. Should exceed the p99 round-trip time.
    pub probe_timeout: Duration,
    /// Members asked to probe for us, 0 to 8.
    pub indirect_probes: usize,
    /// Time from suspicion to death if confirmed, 2 to 60 probe intervals. Shorter kills nodes that only stall.
    pub suspicion_min: Duration,
    /// Time from suspicion to death without confirmations, 1 to 10 times `suspicion_min`.
    pub suspicion_max: Duration,
    /// Number of independent confirmations that reduce the suspicion timeout to its minimum, 1 to 8.
    pub confirmations: usize,
    /// Maximum local health score, 0 to 16. Probe intervals and timeouts are multiplied by the score plus one.
    pub health_max: u32,
    /// Time between datagrams that carry only updates, 20 ms to 2 s.
    pub gossip_interval: Duration,
    /// Number of members that receive each round of updates, 1 to 16.
    pub gossip_fanout: usize,
    /// Multiplied by log10 of the cluster size to give the number of times an update is sent, 1 to 10.
    pub retransmit_factor: u32,
    /// Time between exchanges of full state with a random member, 1 s to 10 min.
    pub push_pull_interval: Duration,
    /// Time between reconnection attempts while no other member is alive, 100 ms to 1 min.
    pub reconnect_interval: Duration,
    /// Time between attempts to contact a missing seed while other members are alive, 1 s to 10 min.
    pub seed_interval: Duration,
    /// A reply this recent keeps a suspected node from being declared dead, 1 to 4 probe intervals.
    pub evidence_window: Duration,
    /// A timer this late means that this process was not running, 100 ms to 10 s.
    pub stall_limit: Duration,
    /// Time until a dead or departed member is forgotten, 1 min to 30 days.
    pub forget_after: Duration,
    /// Maximum number of members tracked, 2 to 4096. Each takes about 500 bytes.
    pub max_members: usize,
    /// All mechanisms are enabled, except in this module's tests.
    pub mechanisms: ProtocolFeatures,
}

/// Parts of the protocol that a test can disable to show that they are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProtocolFeatures {
    pub(super) refutation: bool,
    pub(super) confirmations: bool,
    pub(super) local_health: bool,
    pub(super) evidence: bool,
    pub(super) accuse_the_accused: bool,
}

/// A setting outside its range. Nothing was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("gossip setting {name} is outside its range: {range}")]
pub struct SettingOutOfRange {
    pub name: &'static str,
    /// Human-readable description of the valid range.
    pub range: &'static str,
}

impl Default for ProtocolFeatures {
    fn default() -> Self {
        Self { refutation: true, confirmations: true, local_health: true, evidence: true, accuse_the_accused: true }
    }
}

impl Default for MembershipConfig {
    fn default() -> Self {
        Self {
            probe_interval: Duration::from_millis(500),
            probe_timeout: Duration::from_millis(250),
            indirect_probes: 3,
            suspicion_min: Duration::from_secs(2),
            suspicion_max: Duration::from_secs(6),
            confirmations: 2,
            health_max: 4,
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            retransmit_factor: 4,
            push_pull_interval: Duration::from_secs(30),
            reconnect_interval: Duration::from_secs(1),
            seed_interval: Duration::from_secs(15),
            evidence_window: Duration::from_secs(1),
            stall_limit: Duration::from_millis(500),
            forget_after: Duration::from_secs(72 * 3600),
            max_members: 1024,
            mechanisms: ProtocolFeatures::default(),
        }
    }
}

impl MembershipConfig {
    /// Validates the settings.
    ///
    /// # Errors
    /// Reports the first setting that is out of range.
    pub fn checked(self) -> Result<Self, SettingOutOfRange> {
        let ms = Duration::from_millis;
        let day = Duration::from_secs(24 * 3600);
        let interval = self.probe_interval;
        let min = self.suspicion_min;
        let checks = [
            (is_in_range(interval, ms(100), ms(10_000)), "probe_interval", "100 ms to 10 s"),
            (is_in_range(self.probe_timeout, ms(20), interval / 2), "probe_timeout", "20 ms to half of probe_interval"),
            (self.indirect_probes <= 8, "indirect_probes", "0 to 8"),
            (is_in_range(min, interval * 2, interval * 60), "suspicion_min", "2 to 60 probe intervals"),
            (is_in_range(self.suspicion_max, min, min * 10), "suspicion_max", "1 to 10 times suspicion_min"),
            ((1..=8).contains(&self.confirmations), "confirmations", "1 to 8"),
            (self.health_max <= 16, "health_max", "0 to 16"),
            (is_in_range(self.gossip_interval, ms(20), ms(2_000)), "gossip_interval", "20 ms to 2 s"),
            ((1..=16).contains(&self.gossip_fanout), "gossip_fanout", "1 to 16"),
            ((1..=10).contains(&self.retransmit_factor), "retransmit_factor", "1 to 10"),
            (is_in_range(self.push_pull_interval, ms(1_000), ms(600_000)), "push_pull_interval", "1 s to 10 min"),
            (is_in_range(self.reconnect_interval, ms(100), ms(60_000)), "reconnect_interval", "100 ms to 1 min"),
            (is_in_range(self.seed_interval, ms(1_000), ms(600_000)), "seed_interval", "1 s to 10 min"),
            (is_in_range(self.evidence_window, interval, interval * 4), "evidence_window", "1 to 4 probe intervals"),
            (is_in_range(self.stall_limit, ms(100), ms(10_000)), "stall_limit", "100 ms to 10 s"),
            (is_in_range(self.forget_after, ms(60_000), day * 30), "forget_after", "1 min to 30 days"),
            ((2..=4096).contains(&self.max_members), "max_members", "2 to 4096"),
        ];

        match checks.into_iter().find(|(holds, ..)| !holds) {
            Some((_, name, range)) => Err(SettingOutOfRange { name, range }),
            None => Ok(self),
        }
    }
}

fn is_in_range(value: Duration, least: Duration, most: Duration) -> bool {
    (least..=most).contains(&value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(change: impl FnOnce(&mut MembershipConfig), expected: Option<&'static str>) {
        let mut config = MembershipConfig::default();
        change(&mut config);
        assert_eq!(config.checked().err().map(|error| error.name), expected);
    }

    #[test]
    fn a_setting_out_of_range_is_named() {
        check(|_| {}, None);
        check(|c| c.probe_interval = Duration::ZERO, Some("probe_interval"));
        check(|c| c.probe_timeout = c.probe_interval, Some("probe_timeout"));
        check(|c| c.suspicion_max = c.suspicion_min / 2, Some("suspicion_max"));
        check(|c| c.confirmations = 0, Some("confirmations"));
        check(|c| c.max_members = 1, Some("max_members"));
    }
}
