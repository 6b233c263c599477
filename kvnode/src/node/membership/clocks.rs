//! Compares this node's wall clock with those of its peers, and logs clocks that are wrong.
//!
//! The peer connections measure the offsets (`peer::clocks`) and `protocol::membership::clock_vote` evaluates them. A
//! value expires only by a time that a majority has reached. A node whose clock is not confirmed keeps serving, but
//! refuses writes with a TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::id::NodeId;
use protocol::membership::clock_vote::ClockVote;
use protocol::membership::clocks::ClockReading;
use protocol::record::Version;

use super::members::Members;
use crate::node::admin::ClockView;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How often clocks are checked for changes to log.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Converts a deadline to this node's wall clock, which its peers can compare with their own.
pub(in crate::node) fn wall_micros_at(deadline: Instant) -> u64 {
    // The wall clock is read first, so that a pause between the two readings cannot postpone the deadline.
    let wall_micros = clock::wall_micros();
    let now = clock::monotonic_now();
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let remaining = micros(deadline.saturating_duration_since(now));
    let overdue = micros(now.saturating_duration_since(deadline));
    wall_micros.saturating_add(remaining).saturating_sub(overdue)
}

/// Collects the clocks of the ring's voters, with one vote for each zone; `None` without a ring.
fn collect_vote(members: &Members, own: ClockReading) -> Option<ClockVote> {
    let voters = members.clock_voters.load();
    if voters.is_empty() {
        return None;
    }
    // Production takes neither exit. Tests turn these safeguards off to prove that simpler ways to vote are wrong.
    if !Safeguard::ConfirmedClocks.is_on() && has_few_present_voters(members) {
        return None;
    }
    if !Safeguard::ZoneClockVotes.is_on() {
        return Some(collect_vote_ignoring_zones(members, own));
    }

    let reading = |node: &NodeId| reading_of(members, *node, own);
    let mut vote = ClockVote::default();
    for zone_nodes in voters.iter() {
        // An absent node's reading may be outdated, so it counts only in a zone without a live one.
        let has_live_reading = zone_nodes.iter().any(|node| is_present(members, *node) && reading(node).is_some());
        let counted = zone_nodes.iter().filter(|node| !has_live_reading || is_present(members, **node));
        vote.add_voter(counted.filter_map(reading));
    }
    Some(vote)
}

fn is_present(members: &Members, node: NodeId) -> bool {
    node == members.id || members.peers.is_connected(node)
}

fn reading_of(members: &Members, node: NodeId, own: ClockReading) -> Option<ClockReading> {
    if node == members.id { Some(own) } else { members.peers.last_clock_of(node) }
}

/// A deliberately wrong variant for the simulator: a node with fewer than two connected peers trusts its own clock.
fn has_few_present_voters(members: &Members) -> bool {
    let voters = members.clock_voters.load();
    voters.iter().flatten().filter(|node| is_present(members, **node)).count() < 3
}

/// A deliberately wrong variant for the simulator: each connected node has a vote, instead of each zone.
fn collect_vote_ignoring_zones(members: &Members, own: ClockReading) -> ClockVote {
    let voters = members.clock_voters.load();
    let mut vote = ClockVote::default();
    for node in voters.iter().flatten().filter(|node| is_present(members, **node)) {
        vote.add_voter(reading_of(members, *node, own));
    }
    vote
}

/// Returns the time on this node's wall clock, if a majority confirms it. Only such a time may set an expiry time. Cheap
/// enough for every write with a TTL.
pub(in crate::node) fn confirmed_micros(members: &Members) -> Option<u64> {
    let own = members.peers.own_clock();
    collect_vote(members, own.reading).is_none_or(|vote| vote.confirms(own.reading)).then_some(own.wall_micros)
}

/// Whether a majority confirms this node's wall clock.
pub(in crate::node) fn own_is_trusted(members: &Members) -> bool {
    confirmed_micros(members).is_some()
}

/// Returns the time against which expiry is evaluated; `None` until this process has read the clocks of a majority.
pub(in crate::node) fn expiry_micros(members: &Members) -> Option<u64> {
    let own = members.peers.own_clock();
    let chosen = collect_vote(members, own.reading).map_or(Some(own.reading), |vote| vote.expiry_clock(own.reading))?;
    Some(own.micros_on(chosen))
}

/// Returns the best estimate of the time, for decisions that expire no value.
pub(in crate::node) fn now_micros(members: &Members) -> u64 {
    expiry_micros(members).unwrap_or_else(clock::wall_micros)
}

/// Returns a time that has certainly passed: 0 while the time is unknown, so that every value is kept.
pub(in crate::node) fn time_lower_bound_micros(members: &Members) -> u64 {
    expiry_micros(members).unwrap_or(0)
}

/// Whether a value has expired by this node's own clock, and too few clocks are known to confirm it.
pub(in crate::node) fn is_expiry_unconfirmed(members: &Members, version: Version) -> bool {
    version.expires_at.is_some() && version.ended_by(clock::wall_micros()) && expiry_micros(members).is_none()
}

/// Whether clients see a value of this version now. Clocks are read only if it has a TTL.
pub(in crate::node) fn is_live(members: &Members, version: Version) -> bool {
    version.is_value && (version.expires_at.is_none() || version.is_live(time_lower_bound_micros(members)))
}

/// Returns the offset and status of all measured clocks, including this node's.
pub(in crate::node) fn clock_views(members: &Members) -> BTreeMap<NodeId, ClockView> {
    let (own, mut all) = members.peers.wall_clocks();
    all.push((members.id, own));
    compare(own, &all, collect_vote(members, own).as_ref())
}

/// Returns how far each clock is ahead of `own`, and whether the vote finds it wrong. Without a vote, none is wrong.
fn compare(own: ClockReading, all: &[(NodeId, ClockReading)], vote: Option<&ClockVote>) -> BTreeMap<NodeId, ClockView> {
    let views = all.iter().map(|(id, reading)| {
        let view = ClockView {
            ahead_micros: reading.ahead.saturating_sub(own.ahead),
            uncertainty_micros: reading.uncertainty,
            wrong: vote.is_some_and(|vote| vote.rejects(*reading)),
        };
        (*id, view)
    });
    views.collect()
}

/// Logs when a node's clock becomes wrong, and when it is correct again. While any clock seems wrong, it pings all
/// peers to measure their clocks again.
pub(in crate::node) async fn log_wrong_clocks(members: Arc<Members>) {
    let mut reported = BTreeSet::new();
    loop {
        clock::sleep(CHECK_INTERVAL).await;
        let views = clock_views(&members);
        if views.values().any(|clock| clock.wrong) {
            // The verdict may rest on old readings of idle peers, for example after all clocks were set.
            members.peers.ping_all();
        }

        for (id, clock) in &views {
            let was_wrong = reported.contains(id);
            if clock.wrong == was_wrong {
                continue;
            }

            let known = members.gossip.members();
            let name = known.iter().find(|record| record.member.id == *id).map(|record| record.member.name.to_string());
            let node = name.unwrap_or_else(|| id.to_string());
            if clock.wrong {
                reported.insert(*id);
                let ahead_ms = clock.ahead_micros / 1000;
                tracing::warn!(%node, ahead_ms, "a node's clock is wrong; it refuses writes with a ttl until the clock is corrected");
            } else {
                reported.remove(id);
                tracing::info!(%node, "a node's clock is correct again");
            }
        }

        reported.retain(|id| views.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_others_report_a_wrong_clock_and_its_node_knows_it_too() {
        let hour = 3_600_000_000;
        let id = NodeId::from_bits;
        let reading = |ahead| ClockReading { ahead, uncertainty: 100 };
        let all = [(id(1), reading(7)), (id(2), reading(7 + hour)), (id(3), reading(9))];
        let mut vote = ClockVote::default();
        all.iter().for_each(|(_, reading)| vote.add_voter([*reading]));
        let wrong = |own: usize| {
            let view = compare(all[own].1, &all, Some(&vote));
            let wrong = view.iter().filter(|(_, clock)| clock.wrong).map(|(id, clock)| (*id, clock.ahead_micros));
            wrong.collect::<Vec<_>>()
        };
        assert_eq!(wrong(0), [(id(2), hour)]);
        assert_eq!(wrong(1), [(id(2), 0)]);
    }

    #[tokio::test]
    async fn only_a_ring_of_one_node_trusts_an_unconfirmed_clock() {
        use protocol::ring::samples::{epoch, node};
        let groups = crate::node::tests::start_alone().await;
        let expired = Version { is_value: true, expires_at: Some(1), ..Version::NONE };
        let members = &groups.members;
        let verdicts = || (own_is_trusted(members), is_live(members, expired), is_expiry_unconfirmed(members, expired));
        groups.replica.install(epoch(1, vec![node(1, "a")]));
        assert_eq!(verdicts(), (true, false, false));
        let [several, _] = crate::node::tests::rings();
        groups.replica.install(several);
        assert_eq!(verdicts(), (false, true, true));
    }
}
