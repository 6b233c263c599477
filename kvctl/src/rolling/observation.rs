//! What is seen of a cluster at one moment: what each node says of itself and of every other.
//!
//! A node that did not answer is [`Seen::Silent`], never absent. Providers translate into these types; they decide
//! nothing about them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

/// A cluster at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observation {
    /// Every node that the cluster shall have, with its zone.
    pub nodes: BTreeMap<NodeName, (ZoneName, Seen)>,
    /// The ring as the node with the highest epoch tells it; none if nobody answered or none was formed.
    pub ring: Option<Ring>,
}

impl Observation {
    /// What a node says; none if it did not answer.
    #[must_use]
    pub fn report(&self, node: &NodeName) -> Option<&Report> {
        match self.nodes.get(node) {
            Some((_, Seen::Answers(report))) => Some(report),
            _ => None,
        }
    }

    /// The zone of a node; none if it is no node of the cluster.
    #[must_use]
    pub fn zone(&self, node: &NodeName) -> Option<&ZoneName> {
        self.nodes.get(node).map(|(zone, _)| zone)
    }

    /// Every node that answered, with what it said.
    pub fn answering(&self) -> impl Iterator<Item = (&NodeName, &Report)> {
        self.nodes.keys().filter_map(|node| Some((node, self.report(node)?)))
    }

    /// What every other node that answered says of a node; none if it says nothing.
    pub fn reported_about<'a>(
        &'a self,
        node: &'a NodeName,
    ) -> impl Iterator<Item = (&'a NodeName, Option<&'a Member>)> {
        let others = self.answering().filter(move |(other, _)| *other != node);
        others.map(move |(other, report)| (other, report.members.get(node)))
    }
}

/// Who holds which partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ring {
    /// Its epoch.
    pub epoch: u64,
    /// Replicas of each partition, by number.
    pub partitions: Vec<Vec<NodeName>>,
    /// Copies that are on their way to another node.
    pub moving: usize,
}

/// One node.
#[derive(Debug, Clone, PartialEq)]
pub enum Seen {
    /// It answered.
    Answers(Box<Report>),
    /// It did not.
    Silent {
        /// What happened instead, for people.
        why: String,
    },
}

/// What a node says.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// Tells one start of the daemon from the next.
    pub process: String,
    /// Release it runs.
    pub version: String,
    /// Why it is not ready; none if it is.
    pub not_ready: Option<String>,
    /// Whether it drains.
    pub draining: bool,
    /// Ring epoch and its hash.
    pub epoch: (u64, String),
    /// Requests of clients in hand; none if its release does not tell.
    pub in_flight: Option<u64>,
    /// How far its clock is ahead of (or behind) the observer's, and how wrong that may be; none if its release does
    /// not tell.
    pub clock: Option<ClockOffset>,
    /// Writes it holds for others, by target.
    pub hints: BTreeMap<NodeName, u64>,
    /// Nodes for which it has partitions to push whole.
    pub dirty: BTreeSet<NodeName>,
    /// How it sees every other node.
    pub members: BTreeMap<NodeName, Member>,
    /// Durations of its clients' requests since its start.
    pub latencies: Latencies,
    /// What the load balancer says of it; none where there is no load balancer.
    pub balancer: Option<Balanced>,
}

/// A clock compared with another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockOffset {
    /// Microseconds ahead; negative if behind.
    pub micros: i64,
    /// Half of the question's round trip: the truth is at most this far away.
    pub uncertainty: Duration,
}

/// A node as another sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Whether it is alive (draining counts as alive).
    pub alive: bool,
    /// The state in a word, for people.
    pub state: String,
    /// Gossip incarnation: higher after each start.
    pub incarnation: u64,
    /// Epoch it is known to have adopted.
    pub epoch: u64,
    /// Whether there is an open connection to it.
    pub connected: bool,
}

/// A cumulative histogram: counts of requests that took at most so many seconds, bounds ascending.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Latencies {
    /// Upper bound in seconds and how many requests took at most that; the last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    /// Requests that failed through the server's fault.
    pub failed: u64,
}

/// A target of a load balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Balanced {
    /// It gets requests.
    InService,
    /// It gets no new ones; those in hand are finished.
    Draining,
    /// It is not registered.
    Out,
    /// Registered and not healthy yet.
    Unhealthy {
        /// Why.
        why: String,
    },
}
