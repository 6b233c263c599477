//! Model test of concurrent bootstraps with equal, overlapping and disjoint node sets. Messages are lost, duplicated
//! and reordered, and nodes crash and restart with only their durable state.
//!
//! The invariant is that two committed rings are identical or share no node. For each protocol rule, one test removes
//! it and expects a violation.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::*;
use crate::id::NodeId;
use crate::ring::paxos::model::{
    InjectedBug, Input, Model, Schedule, assert_model_detects, first_violation, id, simulate,
};
use crate::ring::samples::{epoch, node};

const NODES: u32 = 5;

/// A node's durable state and its in-memory acceptor.
struct Node {
    stored: FirstEpochAcceptorState,
    ring: Option<Arc<RingEpoch>>,
    acceptor: FirstEpochAcceptor,
}

struct World {
    schedule: Schedule<Self>,
    weakness: InjectedBug,
    nodes: BTreeMap<NodeId, Node>,
    sets: Vec<Vec<u32>>,
    committed: Vec<Arc<RingEpoch>>,
    proposals: u32,
}

impl Model for World {
    type Proposer = FirstEpochProposer;
    type Request = FirstEpochRequest;
    type Reply = FirstEpochReply;
    type Step = FirstEpochStep;

    const EVENTS: usize = 160;
    const CRASHES: f64 = 0.03;
    const STARTS: f64 = 0.03;

    fn schedule(&mut self) -> &mut Schedule<Self> {
        &mut self.schedule
    }

    fn feed(proposer: &mut FirstEpochProposer, input: Input<FirstEpochReply>) -> FirstEpochStep {
        match input {
            Input::Reply(from, reply) => proposer.on_reply(from, reply),
            Input::Timeout => proposer.on_timeout(),
            Input::Retry => proposer.retry(),
        }
    }

    fn new(seed: u64, weakness: InjectedBug) -> Self {
        let new = |number| {
            let acceptor = FirstEpochAcceptor::new(id(number), FirstEpochAcceptorState::NEW, None);
            (id(number), Node { stored: FirstEpochAcceptorState::NEW, ring: None, acceptor })
        };
        let shapes: [&[&[u32]]; 6] = [
            &[&[1, 2, 3], &[1, 2, 3]],
            &[&[1, 2], &[2, 3]],
            &[&[1, 2, 3], &[3, 4, 5]],
            &[&[1, 2], &[3, 4]],
            &[&[1], &[1, 2]],
            &[&[1, 2, 3], &[1, 2, 3], &[3, 4]],
        ];
        let mut schedule = Schedule::new(seed);
        let sets = shapes.choose(&mut schedule.random).expect("not empty").iter().map(|set| set.to_vec()).collect();
        let nodes = (1..=NODES).map(new).collect();
        Self { schedule, weakness, nodes, sets, committed: Vec::new(), proposals: 0 }
    }

    /// Starts a bootstrap of a random node set from a random node, unless that node is already proposing.
    fn start(&mut self) {
        let me = id(self.schedule.random.random_range(1..=NODES));
        if self.schedule.is_proposing(me) {
            return;
        }
        let set = self.sets.choose(&mut self.schedule.random).expect("not empty");
        self.proposals += 1;
        let proposal = Arc::new(epoch(self.proposals, set.iter().map(|&number| node(number, "a")).collect()));
        let required = if self.weakness == InjectedBug::SmallQuorum { set.len() / 2 + 1 } else { set.len() };
        let above = self.nodes[&me].acceptor.durable().promised;
        let (proposer, step) = FirstEpochProposer::start_with(me, proposal, above, required);
        let run = self.schedule.begin(me, proposer);
        self.execute_step(run, step);
    }

    fn execute_step(&mut self, run: usize, step: FirstEpochStep) {
        match step {
            FirstEpochStep::Wait => {}
            FirstEpochStep::Send { to, request } => self.schedule.send(run, to, &request),
            FirstEpochStep::Retry { .. } => self.schedule.pause(run),
            FirstEpochStep::Committed { epoch, .. } => {
                self.committed.push(epoch);
                self.schedule.end(run);
            }
            FirstEpochStep::Failed(_) => self.schedule.end(run),
        }
    }

    fn handle_request(&mut self, to: NodeId, request: &FirstEpochRequest) -> FirstEpochReply {
        let node = self.nodes.get_mut(&to).expect("acts name existing nodes");
        let is_accept = matches!(request, FirstEpochRequest::Accept { .. });
        if is_accept && self.weakness == InjectedBug::NoPromiseCheck {
            let forgetful = FirstEpochAcceptorState { promised: Ballot::ZERO, ..node.acceptor.durable().clone() };
            node.acceptor.stored(forgetful);
        }

        let mut decision = node.acceptor.on_request(request);
        if let Some(durable) = decision.persist {
            node.acceptor.stored(durable.clone());
            if !(is_accept && self.weakness == InjectedBug::AcceptNotPersisted) {
                node.stored = durable;
            }
        }
        if let Some(epoch) = decision.adopt {
            node.acceptor.adopted(Arc::clone(&epoch));
            node.ring = Some(Arc::clone(&epoch));
            self.committed.push(epoch);
        }

        if let (InjectedBug::AcceptedNotReported, FirstEpochReply::Promised { accepted, .. }) =
            (self.weakness, &mut decision.reply)
        {
            *accepted = None;
        }
        decision.reply
    }

    fn crash(&mut self) -> NodeId {
        let me = id(self.schedule.random.random_range(1..=NODES));
        let node = self.nodes.get_mut(&me).expect("all nodes exist");
        let stored = FirstEpochAcceptorState::from_bytes(&node.stored.to_bytes()).expect("own bytes");
        node.acceptor = FirstEpochAcceptor::new(me, stored, node.ring.clone());
        me
    }

    fn violation(&self) -> Option<String> {
        let shares =
            |left: &RingEpoch, right: &RingEpoch| left.nodes().iter().any(|node| right.node(node.id).is_some());
        for (position, left) in self.committed.iter().enumerate() {
            if let Some(right) = self.committed[..position].iter().find(|right| *right != left && shares(left, right)) {
                return Some(format!("{left:?} and {right:?} are both committed and share a node"));
            }
        }
        None
    }
}

#[test]
fn two_rings_never_share_a_node() {
    assert_eq!(first_violation::<World>(InjectedBug::None, 10_000), None);
}

#[test]
fn most_schedules_commit_something() {
    let committed = (0..300).filter(|&seed| !simulate::<World>(seed, InjectedBug::None).committed.is_empty()).count();
    assert!(committed > 150, "{committed} of 300");
}

#[test]
fn refuted_missing_promise_check() {
    assert_model_detects::<World>(InjectedBug::NoPromiseCheck);
}

#[test]
fn refuted_unsafe_majority_quorum() {
    assert_model_detects::<World>(InjectedBug::SmallQuorum);
}

#[test]
fn refuted_unpersisted_accept() {
    assert_model_detects::<World>(InjectedBug::AcceptNotPersisted);
}

#[test]
fn refuted_unreported_accepted_value() {
    assert_model_detects::<World>(InjectedBug::AcceptedNotReported);
}
