//! A snapshot of a cluster: each node's report on itself and its peers.
//!
//! A node that did not respond is [`NodeObservation::Silent`], never absent. Providers fill in these types but do not
//! evaluate them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

/// A snapshot of a cluster's observed state.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ClusterObservation {
    /// Every node of the cluster's specification, with its zone.
    pub nodes: BTreeMap<NodeName, (ZoneName, NodeObservation)>,
    /// The ring according to the node with the highest epoch; `None` if no node responded or no ring was formed.
    pub ring: Option<ObservedRing>,
}

impl ClusterObservation {
    /// Returns a node's report, or `None` if it did not respond.
    #[must_use]
    pub(crate) fn report(&self, node: &NodeName) -> Option<&RollNodeReport> {
        match self.nodes.get(node) {
            Some((_, NodeObservation::Answers(report))) => Some(report),
            _ => None,
        }
    }

    /// Returns a node's zone, or `None` if it is not in the cluster.
    #[must_use]
    pub(crate) fn zone(&self, node: &NodeName) -> Option<&ZoneName> {
        self.nodes.get(node).map(|(zone, _)| zone)
    }

    /// Iterates over the responding nodes and their reports.
    pub(crate) fn answering(&self) -> impl Iterator<Item = (&NodeName, &RollNodeReport)> {
        self.nodes.keys().filter_map(|node| Some((node, self.report(node)?)))
    }

    /// Returns the nodes that did not respond.
    pub(crate) fn silent(&self) -> Vec<NodeName> {
        self.nodes.keys().filter(|node| self.report(node).is_none()).cloned().collect()
    }

    /// Iterates over each responding peer's view of `node`, which is `None` if the peer does not know it.
    pub(crate) fn reported_about<'a>(
        &'a self,
        node: &'a NodeName,
    ) -> impl Iterator<Item = (&'a NodeName, Option<&'a ObservedPeer>)> {
        let others = self.answering().filter(move |(other, _)| *other != node);
        others.map(move |(other, report)| (other, report.members.get(node)))
    }
}

/// The placement of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ObservedRing {
    pub epoch: u64,
    /// The replica nodes of each partition, indexed by partition number.
    pub partitions: Vec<Vec<NodeName>>,
    /// Number of replicas that are moving to another node.
    pub moving: usize,
}

/// The result of observing one node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum NodeObservation {
    /// The node responded.
    Answers(Box<RollNodeReport>),
    /// The node did not respond.
    Silent {
        /// The human-readable error.
        why: String,
    },
}

/// A node's report on itself and its peers.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RollNodeReport {
    /// The process identity, which changes with each restart.
    pub process: String,
    /// The kvnode version.
    pub version: String,
    /// The reason why the node is not ready; `None` if it is ready.
    pub not_ready: Option<String>,
    pub draining: bool,
    /// Whether the cluster serves no client until its restore has finished.
    pub is_closed: bool,
    /// Ring epoch and its hash.
    pub epoch: (u64, String),
    /// Client requests in flight.
    pub in_flight: u64,
    /// The node's clock offset from the observer's.
    pub clock: ClockOffset,
    /// Number of hints that the node holds, by target.
    pub hints: BTreeMap<NodeName, u64>,
    /// Peers to which the node must push whole partitions.
    pub dirty: BTreeSet<NodeName>,
    /// The node's view of each peer.
    pub members: BTreeMap<NodeName, ObservedPeer>,
    /// Client request latencies since the node started.
    pub latencies: LatencyHistogram,
    /// The node's state in the load balancer; `None` without one.
    pub balancer: Option<TargetState>,
}

/// The offset of one clock from another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ClockOffset {
    /// The offset in microseconds: positive if the clock is ahead, negative if behind.
    pub micros: i64,
    /// The error bound: half of the request's round trip.
    pub uncertainty: Duration,
}

/// A peer's view of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedPeer {
    /// Whether the peer sees the node as alive (draining counts as alive).
    pub alive: bool,
    /// The display name of the node's membership state.
    pub state: String,
    /// Gossip incarnation: higher after each start.
    pub incarnation: u64,
    /// The epoch that the node is known to have adopted.
    pub epoch: u64,
    /// Whether the peer has an open connection to the node.
    pub connected: bool,
}

/// A cumulative histogram of request latencies, with ascending bounds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LatencyHistogram {
    /// Upper bound in seconds and how many requests took at most that; the last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    /// Requests that failed with a server error.
    pub failed: u64,
}

/// The state of a load balancer target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TargetState {
    /// The target receives requests.
    InService,
    /// The target gets no new requests, and finishes those in flight.
    Draining,
    /// The target is not registered.
    Out,
    /// The target is registered but not healthy yet.
    Unhealthy { why: String },
}
