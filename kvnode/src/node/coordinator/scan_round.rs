//! Asks a quorum of every partition for one page, for listings, watches and counts alike.
//!
//! `scan_plan` chooses the nodes. Each failure or stall adds a plan without that node, and the first plan to get all its
//! pages wins. The caller decides what a page is.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::{NodeId, PartitionId};
use protocol::quorum::Consistency;
use protocol::register::replicas::{QuorumFailure, QuorumFailureKind};
use protocol::ring::epoch::{RingEpoch, RingNode};

use super::failure::{Applied, timed_out};
use super::request;
use super::scan_plan::{self, ScanPlan};
use super::state::Coordinator;
use crate::node::operation::{FailedOperation, OperationOptions};
use crate::node::replica::pages;
use crate::node::replica::scans::ScanKind;
use crate::peer::{PeerReply, PeerRequest, ScanRequest, TrafficClass};
use crate::runtime::clock;

/// How long a scan may take before other replicas are asked too. The delay doubles with each hedge of a round, so that
/// scans which are slow on all nodes add little load.
const HEDGE_AFTER: Duration = Duration::from_millis(60);
const MAX_HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Identifies a scan within a round by its node and partitions.
type ScanId = (NodeId, Vec<PartitionId>);

/// Returns a complete plan of nodes that are not `excluded`, and the pages of its nodes in the plan's order.
///
/// `scans_of` returns the function that reads a node's page in the given plan. A page is `None` if the node has failed.
pub(super) async fn run<P, S, F>(
    coordinator: &Arc<Coordinator>,
    ring: &Arc<RingEpoch>,
    OperationOptions { consistency, deadline }: OperationOptions,
    excluded: impl Fn() -> HashSet<NodeId>,
    scans_of: impl Fn(&ScanPlan) -> S,
) -> Result<(ScanPlan, Vec<P>), FailedOperation>
where
    S: Fn(NodeId, Vec<PartitionId>) -> F,
    F: Future<Output = Option<P>>,
{
    let mut round = ScanRound::new();
    let mut scans = FuturesUnordered::new();

    loop {
        let plan = round.next_plan(|failed_or_stalled| {
            let skipped_nodes = failed_or_stalled | &excluded();
            plan_scans(coordinator, ring, consistency, &skipped_nodes)
        })?;

        let scan = scans_of(&plan);
        for (node, partitions) in plan.clone() {
            // A scan that an earlier plan started is not repeated.
            if let Entry::Vacant(entry) = round.pages.entry((node, partitions.clone())) {
                entry.insert(None);
                let page = scan(node, partitions.clone());
                scans.push(async move { (page.await, (node, partitions)) });
            }
        }
        round.plans.push(plan);

        if let Some(complete_plan) = round.collect_pages(&mut scans, deadline).await {
            round.mark_bypassed_nodes_slow(coordinator, &complete_plan);
            let pages = round.take_pages(&complete_plan);
            return Ok((complete_plan, pages));
        }
        if clock::monotonic_now() >= deadline {
            // The failure must name a partition, but a timeout concerns none in particular.
            return Err(timed_out(&coordinator.route_partition(Arc::clone(ring), PartitionId(0)), Applied::No));
        }
    }
}

/// Sends a scan to a node, which may be this one. Returns `None` if the node refuses or does not reply.
pub(super) async fn ask_node(
    coordinator: &Coordinator,
    node: NodeId,
    kind: ScanKind,
    request: ScanRequest,
    deadline: Instant,
) -> Option<PeerReply> {
    let reply = if node == coordinator.id {
        match pages::try_read_inline(&coordinator.replica, kind, &request) {
            Some(reply) => reply,
            None => pages::read_on_pool(&coordinator.replica, kind, request, deadline).await,
        }
    } else {
        coordinator.peers.request(node, &PeerRequest::Scan(request), TrafficClass::Sync, deadline).await.ok()?
    };

    if let PeerReply::Refused(refusal) = reply {
        coordinator.record_refusal(refusal);
        return None;
    }
    Some(reply)
}

/// The competing plans of one round, and the results of their scans.
struct ScanRound<P> {
    plans: Vec<ScanPlan>,
    /// The page of each scan. It is `None` while the scan runs, and after it has failed.
    pages: BTreeMap<ScanId, Option<P>>,
    failed: HashSet<NodeId>,
    stalled: HashSet<NodeId>,
    /// Whether the latest plan had to include stalled nodes.
    needs_stalled_nodes: bool,
    hedge_delay: Duration,
}

impl<P> ScanRound<P> {
    fn new() -> Self {
        let (plans, pages, failed, stalled) = Default::default();
        Self { plans, pages, failed, stalled, needs_stalled_nodes: false, hedge_delay: HEDGE_AFTER }
    }

    /// Avoids stalled nodes if the others still form quorums. Otherwise it avoids only failed ones.
    fn next_plan(
        &mut self,
        plan_without: impl Fn(&HashSet<NodeId>) -> Result<ScanPlan, FailedOperation>,
    ) -> Result<ScanPlan, FailedOperation> {
        let plan_without_stalled = plan_without(&(&self.failed | &self.stalled));
        self.needs_stalled_nodes = plan_without_stalled.is_err();
        plan_without_stalled.or_else(|_| plan_without(&self.failed))
    }

    /// Returns the first plan to get all its pages, or `None` if a failure or a stall calls for another plan.
    async fn collect_pages(
        &mut self,
        scans: &mut FuturesUnordered<impl Future<Output = (Option<P>, ScanId)>>,
        deadline: Instant,
    ) -> Option<ScanPlan> {
        let mut hedge_at = deadline.min(clock::monotonic_now() + self.hedge_delay);
        loop {
            if let Some(plan) = self.find_complete_plan(scans.len()) {
                return Some(plan.clone());
            }

            let Some((page, (node, partitions))) = clock::until(hedge_at, scans.next()).await.flatten() else {
                self.record_stall();
                return None;
            };
            let Some(page) = page else {
                self.failed.insert(node);
                return None;
            };

            self.pages.insert((node, partitions), Some(page));
            if self.needs_stalled_nodes {
                // The latest plan could not avoid all stalled nodes. After this reply, a plan without the remaining
                // ones may be possible, so the next attempt is brought forward.
                hedge_at = hedge_at.min(clock::monotonic_now() + HEDGE_AFTER);
            }
        }
    }

    fn find_complete_plan(&self, running_scans: usize) -> Option<&ScanPlan> {
        let ended_scans = self.pages.len() - running_scans;
        self.plans.iter().find(|plan| plan.len() <= ended_scans && self.has_all_pages(plan))
    }

    fn has_all_pages(&self, plan: &ScanPlan) -> bool {
        plan.iter().all(|(node, partitions)| self.pages.get(&(*node, partitions.clone())).is_some_and(Option::is_some))
    }

    fn record_stall(&mut self) {
        let unanswered_scans = self.pages.iter().filter(|(_, page)| page.is_none());
        self.stalled = unanswered_scans.map(|((node, _), _)| *node).collect();
        self.hedge_delay = (self.hedge_delay * 2).min(MAX_HEDGE_DELAY);
    }

    fn mark_bypassed_nodes_slow(&self, coordinator: &Coordinator, complete_plan: &ScanPlan) {
        for node in self.stalled.iter().filter(|node| !complete_plan.contains_key(node)) {
            coordinator.mark_slow(*node);
        }
    }

    fn take_pages(&mut self, complete_plan: &ScanPlan) -> Vec<P> {
        complete_plan.clone().into_iter().filter_map(|scan| self.pages.remove(&scan).flatten()).collect()
    }
}

/// Chooses the nodes to scan. Fails if a partition has no quorum without the `excluded` nodes.
fn plan_scans(
    coordinator: &Arc<Coordinator>,
    ring: &Arc<RingEpoch>,
    consistency: Consistency,
    excluded: &HashSet<NodeId>,
) -> Result<ScanPlan, FailedOperation> {
    let candidate = |node: &RingNode| (!excluded.contains(&node.id)).then(|| coordinator.candidate(node));
    let candidates: Vec<_> = ring.nodes().iter().map(candidate).collect();
    let grouped = coordinator.replica.scans.replica_sets.for_ring(ring);
    scan_plan::plan(ring.nodes(), &candidates, &grouped, consistency.required(ring.replica_count()))
        .map_err(|partition| quorum_failure(coordinator, ring, partition, consistency))
}

fn quorum_failure(
    coordinator: &Arc<Coordinator>,
    ring: &Arc<RingEpoch>,
    partition: PartitionId,
    consistency: Consistency,
) -> FailedOperation {
    let kind = QuorumFailureKind::Unreachable;
    let route = coordinator.route_partition(Arc::clone(ring), partition);
    let required = consistency.required(route.participants().copies());
    request::to_operation_error(&route, QuorumFailure { kind, may_be_applied: false, required, received: 0 })
}
