//! The driver of both agreements' model tests: a seeded schedule of proposer runs, crashes and timeouts, on a network
//! that loses, duplicates and reorders messages.
//!
//! A [`Model`] supplies the nodes, the proposals and the safety property.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::id::NodeId;

/// The rule that a test removes, to show that the model notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ring) enum InjectedBug {
    None,
    /// Acceptors accept a value whatever they have promised.
    NoPromiseCheck,
    /// Too few votes decide: a majority for the first epoch, a single voter for later ones.
    SmallQuorum,
    /// An accepted value is kept in memory only.
    AcceptNotPersisted,
    /// Promises omit the accepted value.
    AcceptedNotReported,
}

pub(in crate::ring) enum Input<Reply> {
    Reply(NodeId, Reply),
    Timeout,
    Retry,
}

struct Run<Proposer> {
    me: NodeId,
    proposer: Proposer,
    paused: bool,
}

#[derive(Clone)]
enum Body<Request, Reply> {
    Request(Request),
    Reply(Reply),
}

#[derive(Clone)]
struct Message<Request, Reply> {
    /// The proposer run that sent the request. Only that run receives the reply.
    run: usize,
    node: NodeId,
    body: Body<Request, Reply>,
}

pub(in crate::ring) struct Schedule<M: Model> {
    pub(in crate::ring) random: StdRng,
    runs: Vec<Option<Run<M::Proposer>>>,
    network: Vec<Message<M::Request, M::Reply>>,
}

impl<M: Model> Schedule<M> {
    pub(in crate::ring) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), runs: Vec::new(), network: Vec::new() }
    }

    pub(in crate::ring) fn is_proposing(&self, node: NodeId) -> bool {
        self.runs.iter().flatten().any(|run| run.me == node)
    }

    /// Adds a proposer run to the schedule and returns its number.
    pub(in crate::ring) fn begin(&mut self, me: NodeId, proposer: M::Proposer) -> usize {
        self.runs.push(Some(Run { me, proposer, paused: false }));
        self.runs.len() - 1
    }

    pub(in crate::ring) fn send(&mut self, run: usize, to: impl IntoIterator<Item = NodeId>, request: &M::Request) {
        self.network.extend(to.into_iter().map(|node| Message { run, node, body: Body::Request(request.clone()) }));
    }

    pub(in crate::ring) fn pause(&mut self, run: usize) {
        self.runs[run].iter_mut().for_each(|run| run.paused = true);
    }

    pub(in crate::ring) fn end(&mut self, run: usize) {
        self.runs[run] = None;
    }
}

pub(in crate::ring) trait Model: Sized {
    type Proposer;
    type Request: Clone;
    type Reply: Clone;
    type Step;

    /// Number of events in one schedule.
    const EVENTS: usize;
    /// The chance that an event is a crash, in the half of the schedules that have crashes.
    const CRASHES: f64;
    /// The probability that an event starts a proposer run.
    const STARTS: f64;

    fn new(seed: u64, weakness: InjectedBug) -> Self;
    fn schedule(&mut self) -> &mut Schedule<Self>;
    /// Starts a run on a random node, unless that node has one.
    fn start(&mut self);
    /// Restarts a random node with its durable state only, and returns it.
    fn crash(&mut self) -> NodeId;
    fn handle_request(&mut self, to: NodeId, request: &Self::Request) -> Self::Reply;
    fn feed(proposer: &mut Self::Proposer, input: Input<Self::Reply>) -> Self::Step;
    fn execute_step(&mut self, run: usize, step: Self::Step);
    fn violation(&self) -> Option<String>;
}

/// Runs the schedule of one seed and returns the final state.
pub(in crate::ring) fn simulate<M: Model>(seed: u64, weakness: InjectedBug) -> M {
    let mut model = M::new(seed, weakness);
    let crashes = if model.schedule().random.random_bool(0.5) { M::CRASHES } else { 0.0 };
    model.start();
    model.start();
    for _ in 0..M::EVENTS {
        match model.schedule().random.random_range(0.0..1.0) {
            chance if chance < crashes => {
                let node = model.crash();
                model.schedule().runs.iter_mut().for_each(|run| drop(run.take_if(|run| run.me == node)));
            }
            chance if chance < crashes + M::STARTS => model.start(),
            chance if chance < crashes + M::STARTS + 0.06 => wake(&mut model),
            _ => deliver(&mut model),
        }
    }
    model
}

fn deliver<M: Model>(model: &mut M) {
    let Schedule { random, runs, network } = model.schedule();
    if network.is_empty() {
        return;
    }

    let message = network.swap_remove(random.random_range(0..network.len()));
    if random.random_bool(0.05) {
        return;
    }
    if random.random_bool(0.05) {
        network.push(message.clone());
    }

    let Message { run, node, body } = message;
    match body {
        Body::Request(request) => {
            let body = Body::Reply(model.handle_request(node, &request));
            model.schedule().network.push(Message { run, node, body });
        }
        Body::Reply(reply) => {
            let Some(asker) = &mut runs[run] else { return };
            let step = M::feed(&mut asker.proposer, Input::Reply(node, reply));
            model.execute_step(run, step);
        }
    }
}

/// Ends the pause of a random run, or lets it time out.
fn wake<M: Model>(model: &mut M) {
    let Schedule { random, runs, .. } = model.schedule();
    let number = random.random_range(0..runs.len().max(1));
    let Some(Some(run)) = runs.get_mut(number) else { return };
    let input = if std::mem::take(&mut run.paused) { Input::Retry } else { Input::Timeout };
    let step = M::feed(&mut run.proposer, input);
    model.execute_step(number, step);
}

pub(in crate::ring) fn first_violation<M: Model>(weakness: InjectedBug, seeds: u64) -> Option<String> {
    (0..seeds).find_map(|seed| simulate::<M>(seed, weakness).violation().map(|what| format!("seed {seed}: {what}")))
}

pub(in crate::ring) fn assert_model_detects<M: Model>(weakness: InjectedBug) {
    assert!(first_violation::<M>(weakness, 20_000).is_some(), "{weakness:?} was not refuted: the model is too weak");
}

pub(in crate::ring) fn id(number: u32) -> NodeId {
    NodeId::from_bits(u128::from(number))
}
