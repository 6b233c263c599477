//! Model test of concurrent ring changes. Proposers race, messages are lost, duplicated and reordered, and nodes crash
//! and restart with only their durable state.
//!
//! The invariant is that no two different epochs with the same number are decided or adopted. For each protocol rule,
//! one test removes it and expects a violation.

use std::collections::BTreeMap;

use rand::RngExt;

use super::*;
use crate::id::NodeId;
use crate::ring::epoch::RingNode;
use crate::ring::paxos::model::{
    InjectedBug, Input, Model, Schedule, assert_model_detects, first_violation, id, simulate,
};
use crate::ring::replacement::{EpochAuthor, finish, replace};
use crate::ring::samples::{epoch, node};

const NODE_COUNT: u32 = 3;

/// A node's state. Only `accepted_in_memory` is lost in a crash.
#[derive(Default)]
struct Node {
    ring: Option<Arc<RingEpoch>>,
    stored: Option<NextEpochAcceptorState>,
    accepted_in_memory: Option<NextEpochAcceptorState>,
}

struct World {
    schedule: Schedule<Self>,
    weakness: InjectedBug,
    nodes: BTreeMap<NodeId, Node>,
    decided: BTreeMap<EpochNumber, Arc<RingEpoch>>,
    violation: Option<String>,
    ids: u32,
}

impl World {
    /// Returns a random next epoch, which either replaces a node or completes a rebuild.
    fn proposal(&mut self, ring: &RingEpoch) -> Option<RingEpoch> {
        self.ids += 1;
        let author = EpochAuthor { name: "b2".parse().expect("a name"), at_micros: u64::from(self.ids) };
        let rebuilt = ring.change().map(|change| change.rebuilding[0].node);
        if let Some(node) = rebuilt.filter(|_| self.schedule.random.random_bool(0.5)) {
            return finish(ring, node, author).ok();
        }
        let lost = rebuilt.unwrap_or_else(|| ring.nodes()[self.schedule.random.random_range(0..ring.nodes().len())].id);
        let newcomer = RingNode { id: id(self.ids), ..ring.node(lost)?.clone() };
        self.nodes.entry(newcomer.id).or_default();
        replace(ring, lost, newcomer, author).ok()
    }

    fn stored(&self, node: NodeId) -> Option<NextEpochAcceptorState> {
        self.nodes[&node].accepted_in_memory.clone().or_else(|| self.nodes[&node].stored.clone())
    }

    fn record_decided(&mut self, epoch: &Arc<RingEpoch>) {
        let known = self.decided.entry(epoch.number()).or_insert_with(|| Arc::clone(epoch));
        if known != epoch {
            self.violation = Some(format!("{known:?} and {epoch:?}"));
        }
    }
}

impl Model for World {
    type Proposer = NextEpochProposer;
    type Request = NextEpochRequest;
    type Reply = NextEpochReply;
    type Step = NextEpochStep;

    const EVENTS: usize = 250;
    const CRASHES: f64 = 0.04;
    const STARTS: f64 = 0.05;

    fn schedule(&mut self) -> &mut Schedule<Self> {
        &mut self.schedule
    }

    fn feed(proposer: &mut NextEpochProposer, input: Input<NextEpochReply>) -> NextEpochStep {
        match input {
            Input::Reply(from, reply) => proposer.on_reply(from, reply),
            Input::Timeout => proposer.on_timeout(),
            Input::Retry => proposer.retry(),
        }
    }

    fn new(seed: u64, weakness: InjectedBug) -> Self {
        let first = Arc::new(epoch(1, (1..=NODE_COUNT).map(|number| node(number, "a")).collect()));
        let new = |number| (id(number), Node { ring: Some(Arc::clone(&first)), ..Node::default() });
        Self {
            schedule: Schedule::new(seed),
            weakness,
            nodes: (1..=NODE_COUNT).map(new).collect(),
            decided: BTreeMap::from([(first.number(), first)]),
            violation: None,
            ids: 100,
        }
    }

    /// A random node proposes a change to its current epoch.
    fn start(&mut self) {
        let position = self.schedule.random.random_range(0..self.nodes.len());
        let Some((&me, node)) = self.nodes.iter().nth(position) else { return };
        let Some(ring) = node.ring.clone().filter(|_| !self.schedule.is_proposing(me)) else {
            return;
        };
        let promised = NextEpochAcceptor::new(me, Some(Arc::clone(&ring)), self.stored(me)).promised();
        let Some(proposal) = self.proposal(&ring) else { return };
        let required = if self.weakness == InjectedBug::SmallQuorum { 1 } else { ring.voters().len() / 2 + 1 };
        let (proposer, step) = NextEpochProposer::start_with(me, &ring, Arc::new(proposal), promised, required);
        let run = self.schedule.begin(me, proposer);
        self.execute_step(run, step);
    }

    fn execute_step(&mut self, run: usize, step: NextEpochStep) {
        match step {
            NextEpochStep::Wait => {}
            NextEpochStep::Send { to, request } => self.schedule.send(run, to, &request),
            NextEpochStep::Retry => self.schedule.pause(run),
            NextEpochStep::Decided { epoch, .. } => {
                self.record_decided(&epoch);
                self.schedule.send(run, self.nodes.keys().copied(), &NextEpochRequest::Adopt { epoch });
                self.schedule.end(run);
            }
            NextEpochStep::Failed(_) => self.schedule.end(run),
        }
    }

    fn handle_request(&mut self, to: NodeId, request: &NextEpochRequest) -> NextEpochReply {
        let mut stored = self.stored(to);
        let is_accept = matches!(request, NextEpochRequest::Accept { .. });
        if let Some(durable) = stored.as_mut().filter(|_| is_accept && self.weakness == InjectedBug::NoPromiseCheck) {
            durable.promised = Ballot::ZERO;
        }

        let node = self.nodes.get_mut(&to).expect("only known nodes are asked");
        let mut decision = NextEpochAcceptor::new(to, node.ring.clone(), stored).on_request(request);
        if let Some(durable) = decision.persist {
            if is_accept && self.weakness == InjectedBug::AcceptNotPersisted {
                node.accepted_in_memory = Some(durable);
            } else {
                (node.stored, node.accepted_in_memory) = (Some(durable), None);
            }
        }

        if let (InjectedBug::AcceptedNotReported, NextEpochReply::Promised { accepted, .. }) =
            (self.weakness, &mut decision.reply)
        {
            *accepted = None;
        }

        if let Some(epoch) = decision.adopt {
            node.ring = Some(Arc::clone(&epoch));
            self.record_decided(&epoch);
        }
        decision.reply
    }

    fn crash(&mut self) -> NodeId {
        let position = self.schedule.random.random_range(0..self.nodes.len());
        let (&me, node) = self.nodes.iter_mut().nth(position).expect("in range");
        node.accepted_in_memory = None;
        node.stored =
            node.stored.take().map(|it| NextEpochAcceptorState::from_bytes(&it.to_bytes()).expect("own bytes"));
        me
    }

    fn violation(&self) -> Option<String> {
        self.violation.clone()
    }
}

#[test]
fn one_number_never_has_two_epochs() {
    assert_eq!(first_violation::<World>(InjectedBug::None, 3_000), None);
}

#[test]
fn most_schedules_change_the_ring() {
    let changes = (0..200).map(|seed| simulate::<World>(seed, InjectedBug::None).decided.len() - 1);
    let (changed, most) =
        changes.fold((0, 0), |(changed, most), count| (changed + usize::from(count > 0), most.max(count)));
    assert!(changed > 120 && most >= 3, "{changed} of 200, at most {most} changes");
}

#[test]
fn refuted_missing_promise_check() {
    assert_model_detects::<World>(InjectedBug::NoPromiseCheck);
}

#[test]
fn refuted_minority_quorum() {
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
