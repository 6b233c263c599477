//! Anti-entropy: compares partition digests with the other replicas every few seconds, and pulls newer records.
//!
//! Root hashes are compared first, so replicas that agree cost ten bytes per partition and no disk reads. Writes in
//! flight make replicas differ briefly, so a partition is read only if the same segment differs several times in a row.
//! Under heavy load a replica can lag for longer than that, so each partition is compared once more when its turn comes.
//! Every node pulls and none pushes. `full` is the repair that reads every key.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::digest::PartitionDigest;
use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::register::ReplicaRefusal;
use protocol::ring::epoch::RingEpoch;
use protocol::throttle::MIN_PAUSE_FACTOR;

use super::pull::{LocalCompleteness, PartitionPull};
use super::state::Repair;
use crate::peer::{PeerReply, PeerRequest, Responder, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// The pause between rounds. It also precedes the first round, so that hints are delivered first.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after the GC horizon advances. Nodes drop tombstones at different speeds, and must not copy them back.
const PAUSE_AFTER_GC: Duration = Duration::from_secs(30);
/// The number and interval of rechecks of a differing segment. The interval exceeds a write's time to reach all
/// replicas.
const CONFIRMATIONS: usize = 2;
const CONFIRM_AFTER: Duration = Duration::from_millis(200);
/// Partitions per request, which limits the reply to 128 KiB.
const PARTITIONS_PER_REQUEST: usize = 256;
/// The timeout for digests. A restarted node must compute them first, and keeps its progress after a timeout.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long digests are computed at a time, and the pause afterwards.
const HASHING_SLICE: Duration = Duration::from_millis(2);
const HASHING_PAUSE: Duration = Duration::from_millis(4);

/// The digest difference at the last pull, by peer and partition. While it is unchanged, the peer has nothing newer and
/// is itself the one that is behind.
type PulledDifferences = HashMap<(NodeId, PartitionId), u64>;

/// Runs anti-entropy rounds until shutdown.
pub(in crate::node) async fn run(repair: Arc<Repair>) {
    let enforced_horizon = || repair.replica.ring().as_ref().map(|ring| ring.floor().in_force);
    let mut pulled = PulledDifferences::new();
    let mut gc_horizon = enforced_horizon();

    loop {
        clock::sleep(ROUND_INTERVAL).await;
        let previous_horizon = std::mem::replace(&mut gc_horizon, enforced_horizon());
        if previous_horizon.is_some() && previous_horizon != gc_horizon {
            // A round skips the differences in `pulled`, assuming that the peer is behind. GC can reverse that without
            // changing a difference: this node drops a tombstone that the peer has just copied.
            pulled.clear();
            // Nodes drop tombstones at different speeds, and must not copy them back from each other.
            clock::sleep(PAUSE_AFTER_GC).await;
            continue;
        }

        // Only the simulator skips the rounds, to prove that replicas do not converge without them.
        if !Safeguard::AntiEntropy.is_on() {
            continue;
        }
        let Some(ring) = repair.replica.ring() else { continue };
        // Until this node has dropped its own tombstones, its digests differ from those of peers that have. GC runs
        // only on a stable ring, so it is not awaited during a ring change.
        let has_tombstones_to_drop = repair.gc_progress.dropped_up_to() < ring.floor().in_force;
        if has_tombstones_to_drop && ring.is_stable() {
            continue;
        }

        pulled = run_round(&repair, &ring, &pulled).await;
    }
}

/// Compares all shared partitions, and pulls those with a new difference. Returns the differences that need no further
/// pull, which the next round gets as `pulled_before`.
async fn run_round(repair: &Arc<Repair>, ring: &RingEpoch, pulled_before: &PulledDifferences) -> PulledDifferences {
    let mut pulled = PulledDifferences::new();
    for (source, partitions) in shared_partitions_by_peer(ring, repair.id) {
        for partitions in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let differences = lasting_differences(repair, ring, source, partitions).await;
            // If the digests are unavailable, these partitions wait for the next round.
            for (partition, difference) in differences.unwrap_or_default() {
                // If a difference has survived a pull, the peer is the one that is behind, and will pull for itself.
                let is_unchanged = pulled_before.get(&(source, partition)) == Some(&difference.root());
                if is_unchanged || pull_newer(repair, ring, source, partition, &difference).await {
                    pulled.insert((source, partition), difference.root());
                }
            }
        }
    }
    pulled
}

/// Returns, for each peer, the partitions of which both it and this node have a complete replica.
fn shared_partitions_by_peer(ring: &RingEpoch, me: NodeId) -> BTreeMap<NodeId, Vec<PartitionId>> {
    let mut by_node: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
    if ring.rebuild_of(me).is_some() {
        return by_node;
    }

    for partition in ring.partitions_of(me) {
        for other in ring.replicas(partition).filter(|node| node.id != me && ring.rebuild_of(node.id).is_none()) {
            by_node.entry(other.id).or_default().push(partition);
        }
    }
    by_node
}

/// Pulls a partition, unless writes in flight explain the difference by now. Returns whether it was pulled.
async fn pull_newer(
    repair: &Arc<Repair>,
    ring: &RingEpoch,
    source: NodeId,
    partition: PartitionId,
    difference: &PartitionDigest,
) -> bool {
    let current = compare_digests(repair, ring.number(), source, vec![partition]).await.unwrap_or_default();
    // A missed write leaves the same difference each time, whereas writes in flight keep changing it.
    let has_missed_write = current.get(&partition).is_some_and(|current| has_unchanged_segment(difference, current));
    if !has_missed_write {
        return false;
    }
    let pull = PartitionPull {
        repair,
        ring,
        partitions: &[partition],
        source,
        known: LocalCompleteness::Whole,
        min_pause_factor: MIN_PAUSE_FACTOR,
        skips_corrupt: false,
    };
    pull.records().await.is_some()
}

/// Whether a segment still differs in the same way. A missed write does that, whereas a replica that only lags differs
/// by other writes each time. A missed write that shares its segment with writes in flight waits for a later round.
fn has_unchanged_segment(earlier: &PartitionDigest, current: &PartitionDigest) -> bool {
    earlier.0.iter().zip(&current.0).any(|(earlier, current)| *earlier != 0 && earlier == current)
}

/// Returns the segments that differ in every one of several comparisons; `None` if digests are unavailable.
async fn lasting_differences(
    repair: &Arc<Repair>,
    ring: &RingEpoch,
    source: NodeId,
    partitions: &[PartitionId],
) -> Option<BTreeMap<PartitionId, PartitionDigest>> {
    if !repair.members.is_usable(source) {
        return None;
    }

    let mut lasting = compare_digests(repair, ring.number(), source, partitions.to_vec()).await?;
    for _ in 0..CONFIRMATIONS {
        if lasting.is_empty() {
            break;
        }
        clock::sleep(CONFIRM_AFTER).await;
        let current = compare_digests(repair, ring.number(), source, lasting.keys().copied().collect()).await?;
        let repeated = current.into_iter().filter_map(|(partition, difference)| {
            let earlier = lasting.get(&partition)?;
            Some((partition, difference.lasting(earlier)))
        });
        // A difference whose root is 0 has no differing segment left.
        lasting = repeated.filter(|(_, difference)| difference.root() != 0).collect();
    }
    Some(lasting)
}

/// Returns the difference of each partition whose digest differs at `source`; `None` if digests are unavailable.
async fn compare_digests(
    repair: &Arc<Repair>,
    epoch: EpochNumber,
    source: NodeId,
    partitions: Vec<PartitionId>,
) -> Option<BTreeMap<PartitionId, PartitionDigest>> {
    let local = local_digests(repair, partitions, clock::monotonic_now() + DIGEST_TIMEOUT).await?;
    let roots = local.iter().map(|(partition, digest)| (*partition, digest.root())).collect();

    let request = PeerRequest::Digests { epoch, roots };
    let reply =
        repair.peers.request(source, &request, TrafficClass::Sync, clock::monotonic_now() + DIGEST_TIMEOUT).await;
    let Ok(PeerReply::Digests(remote)) = reply else { return None };

    let mut differences = BTreeMap::new();
    for (partition, remote_digest) in &remote {
        let local_digest = local.get(partition)?;
        differences.insert(*partition, local_digest.difference(remote_digest));
    }
    Some(differences)
}

/// Replies to a peer with the segment hashes of the partitions whose roots differ from its own.
pub(in crate::node) fn handle_digest_request(
    repair: &Arc<Repair>,
    epoch: EpochNumber,
    roots: Vec<(PartitionId, u64)>,
    deadline: Instant,
    respond: Responder,
) {
    let roots: BTreeMap<PartitionId, u64> = roots.into_iter().collect();
    if let Err(refusal) = roots.keys().try_for_each(|partition| repair.replica.check_fence(epoch, *partition)) {
        return respond(PeerReply::Refused(refusal));
    }
    // A peer that has finished its GC would see a difference, and copy this node's remaining tombstones back.
    if repair.is_dropping_tombstones() {
        return respond(PeerReply::Refused(ReplicaRefusal::Overloaded));
    }

    let task_repair = Arc::clone(repair);
    repair.tasks.spawn("digests", async move {
        let differs =
            |(partition, digest): &(PartitionId, PartitionDigest)| roots.get(partition) != Some(&digest.root());
        respond(match local_digests(&task_repair, roots.keys().copied().collect(), deadline).await {
            Some(local) => PeerReply::Digests(local.into_iter().filter(differs).collect()),
            None => PeerReply::Refused(ReplicaRefusal::Overloaded),
        });
    });
}

/// Returns the local digests; `None` if they are not ready by the deadline. An unreadable partition is omitted, and
/// left to the store's background check for corruption.
async fn local_digests(
    repair: &Repair,
    mut remaining: Vec<PartitionId>,
    deadline: Instant,
) -> Option<BTreeMap<PartitionId, PartitionDigest>> {
    let mut digests = BTreeMap::new();
    while clock::monotonic_now() < deadline {
        let storage = repair.storage.clone();
        let hash_for_one_slice = move || {
            let began = clock::monotonic_now();
            while let Some(partition) = remaining.pop() {
                match storage.digest(partition) {
                    Ok(Some(digest)) => {
                        digests.insert(partition, digest);
                    }
                    // After a restart the store computes a digest a few records per call, so it is asked again.
                    Ok(None) => remaining.push(partition),
                    Err(_) => {}
                }
                if began.elapsed() >= HASHING_SLICE {
                    break;
                }
            }
            (remaining, digests)
        };
        (remaining, digests) = repair.tasks.run_blocking("digests", hash_for_one_slice).await?;

        if remaining.is_empty() {
            return Some(digests);
        }
        clock::sleep(HASHING_PAUSE).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use protocol::stamp::Stamp;

    use super::*;

    /// The difference between replicas of which only one has these keys.
    fn difference_of(keys: impl IntoIterator<Item = u32>) -> PartitionDigest {
        let mut digest = PartitionDigest::default();
        for key in keys {
            digest.change(&key.to_be_bytes(), None, Some(Stamp { time: 1, writer: 7, rmw: 0 }));
        }
        digest
    }

    #[test]
    fn replica_that_only_lags_is_not_pulled() {
        let earlier = difference_of(0..200);
        let later = difference_of(200..400);
        assert_ne!(later.lasting(&earlier).root(), 0, "the same segments differ both times");
        assert!(!has_unchanged_segment(&earlier, &later));
        assert!(!has_unchanged_segment(&earlier, &difference_of([])));
    }

    #[test]
    fn missed_write_is_pulled_among_writes_in_flight() {
        let with_missed_write = |in_flight: Range<u32>| difference_of(in_flight.chain([1000]));
        assert!(has_unchanged_segment(&with_missed_write(0..5), &with_missed_write(5..10)));
    }
}
