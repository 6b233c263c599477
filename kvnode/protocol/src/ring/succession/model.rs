//! Thousands of random schedules of nodes that change one ring at once: proposers that race, messages lost, repeated and
//! reordered, nodes and proposers that crash and come back with what was durable.
//!
//! What must hold: no two different epochs with one number are ever decided or adopted. Each rule of the agreement is
//! shown to be needed by a test that takes it away and finds the violation.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::id::NodeId;
use crate::ring::epoch::RingNode;
use crate::ring::replacement::{Author, finish, replace};
use crate::ring::samples::{epoch, node};

const PLACES: u32 = 3;
const EVENTS: usize = 250;

/// What is taken away from the agreement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Weakness {
    None,
    /// Voters accept whatever they promised to others.
    NoPromiseCheck,
    /// One voter decides.
    MinorityDecides,
    /// An accepted value is in memory only.
    AcceptNotPersisted,
    /// Promises do not tell what was accepted before.
    AcceptedNotReported,
}

/// What a node would come back with; `accepted_in_memory` is lost in a crash.
#[derive(Default)]
struct Node {
    ring: Option<Arc<RingEpoch>>,
    stored: Option<Durable>,
    accepted_in_memory: Option<Durable>,
}

struct Run {
    me: NodeId,
    proposer: Proposer,
    paused: bool,
}

#[derive(Clone)]
struct Message {
    /// Replies reach only the run that asked.
    run: usize,
    node: NodeId,
    body: Body,
}

#[derive(Clone)]
enum Body {
    Request(Request),
    Reply(Reply),
}

struct World {
    random: StdRng,
    weakness: Weakness,
    nodes: BTreeMap<NodeId, Node>,
    runs: Vec<Option<Run>>,
    network: Vec<Message>,
    decided: BTreeMap<EpochNumber, Arc<RingEpoch>>,
    violation: Option<String>,
    ids: u32,
}

fn id(number: u32) -> NodeId {
    NodeId::from_bits(u128::from(number))
}

impl World {
    fn new(seed: u64, weakness: Weakness) -> Self {
        let first = Arc::new(epoch(1, (1..=PLACES).map(|number| node(number, "a")).collect()));
        let new = |number| (id(number), Node { ring: Some(Arc::clone(&first)), ..Node::default() });
        Self {
            random: StdRng::seed_from_u64(seed),
            weakness,
            nodes: (1..=PLACES).map(new).collect(),
            runs: Vec::new(),
            network: Vec::new(),
            decided: BTreeMap::from([(first.number(), first)]),
            violation: None,
            ids: 100,
        }
    }

    /// Some node proposes a change of the ring that it knows.
    fn start(&mut self) {
        let position = self.random.random_range(0..self.nodes.len());
        let Some((&me, node)) = self.nodes.iter().nth(position) else { return };
        let Some(ring) = node.ring.clone().filter(|_| !self.runs.iter().flatten().any(|run| run.me == me)) else {
            return;
        };
        let promised = Acceptor::new(me, Some(Arc::clone(&ring)), self.stored(me)).promised();
        let Some(proposal) = self.proposal(&ring) else { return };
        let required = if self.weakness == Weakness::MinorityDecides { 1 } else { ring.voters().len() / 2 + 1 };
        let (proposer, step) = Proposer::start_with(me, &ring, Arc::new(proposal), promised, required);
        self.runs.push(Some(Run { me, proposer, paused: false }));
        self.follow(self.runs.len() - 1, step);
    }

    /// A lost node replaced by one with a new id, or the end of a rebuild.
    fn proposal(&mut self, ring: &RingEpoch) -> Option<RingEpoch> {
        self.ids += 1;
        let author = Author { name: "b2".parse().expect("a name"), at_micros: u64::from(self.ids) };
        let rebuilt = ring.change().map(|change| change.rebuilding[0].node);
        if let Some(node) = rebuilt.filter(|_| self.random.random_bool(0.5)) {
            return finish(ring, node, author).ok();
        }
        let lost = rebuilt.unwrap_or_else(|| ring.nodes()[self.random.random_range(0..ring.nodes().len())].id);
        let newcomer = RingNode { id: id(self.ids), ..ring.node(lost)?.clone() };
        self.nodes.entry(newcomer.id).or_default();
        replace(ring, lost, newcomer, author).ok()
    }

    fn stored(&self, node: NodeId) -> Option<Durable> {
        self.nodes[&node].accepted_in_memory.clone().or_else(|| self.nodes[&node].stored.clone())
    }

    fn follow(&mut self, run: usize, step: Step) {
        match step {
            Step::Wait => {}
            Step::Send { to, request } => {
                let send = |node| Message { run, node, body: Body::Request(request.clone()) };
                self.network.extend(to.into_iter().map(send));
            }
            Step::Retry => self.runs[run].iter_mut().for_each(|run| run.paused = true),
            Step::Decided { epoch, .. } => {
                self.note(&epoch);
                let reported: Vec<NodeId> = self.nodes.keys().copied().collect();
                let adopt =
                    |node| Message { run, node, body: Body::Request(Request::Adopt { epoch: Arc::clone(&epoch) }) };
                self.network.extend(reported.into_iter().map(adopt));
                self.runs[run] = None;
            }
            Step::Failed(_) => self.runs[run] = None,
        }
    }

    fn note(&mut self, epoch: &Arc<RingEpoch>) {
        let known = self.decided.entry(epoch.number()).or_insert_with(|| Arc::clone(epoch));
        if known != epoch {
            self.violation = Some(format!("{known:?} and {epoch:?}"));
        }
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let index = self.random.random_range(0..self.network.len());
        let message = self.network.swap_remove(index);
        if self.random.random_bool(0.05) {
            return;
        }
        if self.random.random_bool(0.05) {
            self.network.push(message.clone());
        }
        match message.body {
            Body::Request(request) => {
                let reply = self.ask(message.node, &request);
                self.network.push(Message { body: Body::Reply(reply), ..message });
            }
            Body::Reply(reply) => {
                if let Some(run) = &mut self.runs[message.run] {
                    let step = run.proposer.on_reply(message.node, reply);
                    self.follow(message.run, step);
                }
            }
        }
    }

    fn ask(&mut self, to: NodeId, request: &Request) -> Reply {
        let mut stored = self.stored(to);
        let is_accept = matches!(request, Request::Accept { .. });
        if let Some(durable) = stored.as_mut().filter(|_| is_accept && self.weakness == Weakness::NoPromiseCheck) {
            durable.promised = Ballot::ZERO;
        }
        let node = self.nodes.get_mut(&to).expect("only known nodes are asked");
        let mut decision = Acceptor::new(to, node.ring.clone(), stored).on_request(request);
        if let Some(durable) = decision.persist {
            if is_accept && self.weakness == Weakness::AcceptNotPersisted {
                node.accepted_in_memory = Some(durable);
            } else {
                (node.stored, node.accepted_in_memory) = (Some(durable), None);
            }
        }
        if let (Weakness::AcceptedNotReported, Reply::Promised { accepted, .. }) = (self.weakness, &mut decision.reply)
        {
            *accepted = None;
        }
        if let Some(epoch) = decision.adopt {
            node.ring = Some(Arc::clone(&epoch));
            self.note(&epoch);
        }
        decision.reply
    }

    /// The process is gone: with it its run, and all that was not durable.
    fn crash(&mut self) {
        let position = self.random.random_range(0..self.nodes.len());
        let Some((&me, node)) = self.nodes.iter_mut().nth(position) else { return };
        node.accepted_in_memory = None;
        node.stored = node.stored.take().map(|it| Durable::from_bytes(&it.to_bytes()).expect("own bytes"));
        self.runs.iter_mut().filter(|run| run.as_ref().is_some_and(|run| run.me == me)).for_each(|run| *run = None);
    }

    fn wake(&mut self) {
        let run = self.random.random_range(0..self.runs.len().max(1));
        let Some(Some(it)) = self.runs.get_mut(run) else { return };
        let step = if it.paused { it.proposer.retry() } else { it.proposer.on_timeout() };
        it.paused = false;
        self.follow(run, step);
    }

    fn run(mut self) -> Self {
        let crashes = if self.random.random_bool(0.5) { 0.04 } else { 0.0 };
        self.start();
        self.start();
        for _ in 0..EVENTS {
            match self.random.random_range(0.0..1.0) {
                chance if chance < crashes => self.crash(),
                chance if chance < crashes + 0.05 => self.start(),
                chance if chance < crashes + 0.11 => self.wake(),
                _ => self.deliver(),
            }
        }
        self
    }
}

fn first_violation(weakness: Weakness, seeds: u64) -> Option<String> {
    (0..seeds).find_map(|seed| World::new(seed, weakness).run().violation.map(|what| format!("seed {seed}: {what}")))
}

fn check_refuted(weakness: Weakness) {
    assert!(first_violation(weakness, 20_000).is_some(), "{weakness:?} was not refuted: the model is too weak");
}

#[test]
fn one_number_never_has_two_epochs() {
    assert_eq!(first_violation(Weakness::None, 3_000), None);
}

#[test]
fn most_schedules_change_the_ring() {
    let changes = (0..200).map(|seed| World::new(seed, Weakness::None).run().decided.len() - 1);
    let (changed, most) =
        changes.fold((0, 0), |(changed, most), count| (changed + usize::from(count > 0), most.max(count)));
    assert!(changed > 120 && most >= 3, "{changed} of 200, at most {most} changes");
}

#[test]
fn refuted_no_promise_check() {
    check_refuted(Weakness::NoPromiseCheck);
}

#[test]
fn refuted_minority() {
    check_refuted(Weakness::MinorityDecides);
}

#[test]
fn refuted_accept_not_persisted() {
    check_refuted(Weakness::AcceptNotPersisted);
}

#[test]
fn refuted_accepted_value_not_reported() {
    check_refuted(Weakness::AcceptedNotReported);
}
