//! Decides whether this node's disk, or one of its peers, has been slow for long.
//!
//! Each background round of `health` adds one sample per subject. Several bad samples raise a flag, and only a long run
//! of good ones clears it, so it does not flap. Peers are compared with each other, because a busy machine or a stall of
//! this node delays them all.

use std::collections::BTreeMap;
use std::time::Duration;

use kvnode_api::health::Slowness;
use protocol::id::NodeId;

/// A reply that is delayed this much is late. It is just below TCP's shortest retransmission timeout.
const LATE_REPLY: Duration = Duration::from_millis(150);
/// A sample of the disk is bad if its syncs take at least this long.
const SLOW_SYNC: Duration = Duration::from_millis(250);
/// A slow peer is late at least this many times as often as the typical other one.
const OUTLIER_FACTOR: u32 = 4;
const PEER_RULE: Rule = Rule { window: 60, bad_to_raise: 6, good_to_clear: 30 };
const DISK_RULE: Rule = Rule { window: 15, bad_to_raise: 10, good_to_clear: 10 };

/// The sample counts at which a slowness flag is raised or cleared.
#[derive(Clone, Copy)]
struct Rule {
    window: u32,
    bad_to_raise: u32,
    good_to_clear: u32,
}

#[derive(Default)]
struct Flag {
    /// One bit per sample, set for a bad one. The newest is the lowest.
    samples: u64,
    is_raised: bool,
}

impl Flag {
    fn add(&mut self, is_bad: bool, rule: Rule) {
        self.samples = (self.samples << 1 | u64::from(is_bad)) & ((1 << rule.window) - 1);
        self.is_raised |= self.samples.count_ones() >= rule.bad_to_raise;
        if self.samples.trailing_zeros() >= rule.good_to_clear {
            *self = Self::default();
        }
    }
}

/// One request for a peer's report.
pub(super) struct PeerSample {
    /// `None` if the peer was not asked, for example because it is not connected.
    pub(super) latency: Option<Duration>,
    /// Identifies the peer's process; `None` without a reply.
    pub(super) started: Option<String>,
}

#[derive(Default)]
struct PeerHistory {
    started: Option<String>,
    /// The lowest latency so far, which stands for the peer's distance.
    fastest: Option<Duration>,
    flag: Flag,
}

/// The recent samples of the disk and of each peer.
#[derive(Default)]
pub(super) struct SlownessDetector {
    disk: Flag,
    /// The number and total duration of all syncs at the last sample.
    syncs: (u64, Duration),
    peers: BTreeMap<NodeId, PeerHistory>,
}

impl SlownessDetector {
    /// Takes the number and total duration of all finished syncs, and the age of the running one.
    pub(super) fn sample_disk(&mut self, syncs: (u64, Duration), running: Option<Duration>) {
        let (total_count, total_duration) = syncs;
        let (count_before, duration_before) = std::mem::replace(&mut self.syncs, syncs);
        let count = u32::try_from(total_count.saturating_sub(count_before)).unwrap_or(u32::MAX);
        let mean = total_duration.saturating_sub(duration_before).checked_div(count);
        self.disk.add(mean.max(running) >= Some(SLOW_SYNC), DISK_RULE);
    }

    /// Takes the samples of one round. Omitted and restarted peers lose their history.
    pub(super) fn sample_peers(&mut self, samples: BTreeMap<NodeId, PeerSample>) {
        self.peers.retain(|peer, _| samples.contains_key(peer));
        let mut delays = Vec::new();
        for (peer, PeerSample { latency, started }) in samples {
            let history = self.peers.entry(peer).or_default();
            let has_restarted = started.is_some() && started != history.started;
            if has_restarted {
                *history = PeerHistory { started, ..PeerHistory::default() };
            }
            let Some(latency) = latency else { continue };
            // A peer's fastest reply reflects its distance, so only the time beyond that counts as delay.
            let fastest = history.fastest.map_or(latency, |fastest| fastest.min(latency));
            history.fastest = Some(fastest);
            delays.push((peer, latency.saturating_sub(fastest)));
        }

        // A delay that all peers share is probably this node's own.
        let common_delay = delays.iter().map(|(_, delay)| *delay).min().unwrap_or_default();
        for (peer, delay) in delays {
            let is_late = delay >= common_delay + LATE_REPLY;
            // A peer is flagged only if it is late much more often than the typical other peer.
            let bad_to_raise = PEER_RULE.bad_to_raise.max(OUTLIER_FACTOR * self.median_late_replies_without(peer));
            let flag = &mut self.peers.entry(peer).or_default().flag;
            flag.add(is_late, Rule { bad_to_raise, ..PEER_RULE });
        }
    }

    fn median_late_replies_without(&self, peer: NodeId) -> u32 {
        let others = self.peers.iter().filter(|(other, _)| **other != peer);
        let mut counts: Vec<u32> = others.map(|(_, history)| history.flag.samples.count_ones()).collect();
        counts.sort_unstable();
        counts.get(counts.len() / 2).copied().unwrap_or(0)
    }

    pub(super) fn slowness(&self) -> Slowness {
        let slow = self.peers.iter().filter(|(_, history)| history.flag.is_raised);
        Slowness { disk: self.disk.is_raised, peers: slow.map(|(peer, _)| peer.to_string()).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rounds in which a slowness flag changes.
    fn changes(mut sample: impl FnMut(&mut SlownessDetector, u64)) -> Vec<u64> {
        let mut detector = SlownessDetector::default();
        let is_changed = |round: &u64| {
            let before = detector.slowness();
            sample(&mut detector, *round);
            detector.slowness() != before
        };
        (0..300).filter(is_changed).collect()
    }

    /// Like `changes`, for two peers whose replies take 400 ms in the given rounds, and which restart once.
    fn peer_changes(restart: u64, is_late: impl Fn(u64) -> [bool; 2]) -> Vec<u64> {
        changes(|detector, round| {
            let samples = is_late(round).map(|is_late| PeerSample {
                latency: Some(Duration::from_millis(if is_late { 400 } else { 1 })),
                started: Some((round < restart).to_string()),
            });
            detector.sample_peers((1..).map(NodeId::from_bits).zip(samples).collect());
        })
    }

    #[test]
    fn repeated_stalls_are_flagged_once_and_clear_by_themselves() {
        let stalls = |round| [round % 5 == 1 && round < 100, false];
        assert_eq!(peer_changes(0, stalls), [26, 126]);
        assert_eq!(peer_changes(100, stalls), [26, 100], "a restart clears it");
    }

    #[test]
    fn busy_cluster_and_distant_peer_are_not_flagged_as_slow() {
        assert!(peer_changes(0, |round| [round % 2 == 1; 2]).is_empty(), "this node stalls");
        assert!(peer_changes(0, |round| [round % 3 == 1, round % 6 == 2]).is_empty(), "all nodes are busy");
        assert!(peer_changes(0, |round| [round % 20 == 1, false]).is_empty(), "rare stalls");
        assert!(peer_changes(0, |_| [true, false]).is_empty(), "a distant peer");
    }

    #[test]
    fn a_disk_is_flagged_while_most_syncs_are_slow() {
        let with_syncs = |millis: fn(u64) -> u64| {
            changes(|detector, round| {
                let total = Duration::from_millis((0..=round).map(millis).sum()) * 4;
                detector.sample_disk((4 * (round + 1), total), None);
            })
        };
        assert_eq!(with_syncs(|round| if round < 50 { 300 } else { 100 }), [9, 59]);
        assert!(with_syncs(|round| round % 2 * 300).is_empty());
        let hang = |round| (round < 20).then_some(Duration::from_secs(1));
        assert_eq!(changes(|detector, round| detector.sample_disk((0, Duration::ZERO), hang(round))), [9, 29]);
    }
}
