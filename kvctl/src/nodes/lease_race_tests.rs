//! Operators ask for the lease at the same time, and their requests reach the nodes in a random order.
//!
//! The nodes decide as real ones do. An operator that has acquired the lease keeps it to the end of the run.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::Poll;

use futures_util::FutureExt;
use protocol::lease::{Lease, LeaseClaim};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const OPERATORS: [&str; 3] = ["ann", "bob", "eve"];
const SECONDS: u32 = 60;
/// The nodes' time, which stands still, so that no lease expires.
const NOW_MICROS: u64 = 0;

struct Node {
    is_down: bool,
    lease: Option<Lease>,
}

struct Cluster {
    nodes: Vec<Node>,
    rng: StdRng,
    /// How often one operator has released another's grant.
    replaced_grants: u32,
}

impl Cluster {
    /// Creates three to five nodes. Some are down, and some have kept the lease of a command that has ended.
    fn random(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let leftover = Lease { id: "ended".to_owned(), holder: "ended".to_owned(), until_micros: 1 };
        let mut nodes = Vec::new();
        for _ in 0..rng.random_range(3..=5) {
            nodes.push(Node { is_down: rng.random_bool(0.1), lease: rng.random_bool(0.2).then(|| leftover.clone()) });
        }
        Self { nodes, rng, replaced_grants: 0 }
    }

    fn deliver(&mut self, index: usize, request: &LeaseRequest) -> LeaseVote {
        let node = &mut self.nodes[index];
        if node.is_down {
            return LeaseVote::Silent { why: "refused".to_owned() };
        }

        let is_for_rival = request.id != request.holder && OPERATORS.contains(&request.id.as_str());
        self.replaced_grants += u32::from(is_for_rival && node.is_leased_to(&request.id));

        let claim = LeaseClaim::new(request.id.clone(), request.holder.clone(), request.seconds).expect("valid");
        let decision = claim.decide(node.lease.take(), NOW_MICROS);
        let Lease { id, holder, .. } = node.lease.insert(decision.lease).clone();
        if decision.granted { LeaseVote::Granted } else { LeaseVote::Held { id, holder, until: "noon".to_owned() } }
    }

    fn has_majority(&self, operator: &str) -> bool {
        self.nodes.iter().filter(|node| node.is_leased_to(operator)).count() * 2 > self.nodes.len()
    }
}

impl Node {
    fn is_leased_to(&self, operator: &str) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.id == operator && lease.until_micros > NOW_MICROS)
    }
}

/// Lets the other operators run.
async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|_| if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Returns whether the operator has acquired the lease.
async fn contend(cluster: &RefCell<Cluster>, operator: &str) -> bool {
    let lease = OperatorLease { id: operator.to_owned(), holder: operator.to_owned() };
    let send = async |request: LeaseRequest| {
        let mut order = Vec::from_iter(0..cluster.borrow().nodes.len());
        order.shuffle(&mut cluster.borrow_mut().rng);
        let mut votes = Vec::new();
        for index in order {
            yield_once().await;
            votes.push((format!("n{index}").parse().expect("a name"), cluster.borrow_mut().deliver(index, &request)));
        }
        votes
    };

    let request = async |seconds| request_and_replace_leftovers(&lease, seconds, &send).await;
    request_until_decided(SECONDS, request, yield_once).await.is_ok()
}

#[test]
fn operator_keeps_its_majority_while_others_contend_and_replace_leftovers() {
    let mut replaced_grants = 0;
    for seed in 0..5000 {
        let cluster = RefCell::new(Cluster::random(seed));
        let mut contenders = Vec::from(OPERATORS.map(|operator| (operator, Box::pin(contend(&cluster, operator)))));
        let mut holders = Vec::new();
        while !contenders.is_empty() {
            let next = cluster.borrow_mut().rng.random_range(0..contenders.len());
            if let Some(has_acquired) = contenders[next].1.as_mut().now_or_never() {
                let (operator, _) = contenders.swap_remove(next);
                holders.extend(has_acquired.then_some(operator));
            }

            // Two holders cannot both have a majority.
            assert!(holders.iter().all(|holder| cluster.borrow().has_majority(holder)), "seed {seed}: {holders:?}");
        }
        replaced_grants += cluster.borrow().replaced_grants;
    }
    assert!(replaced_grants > 0, "no operator has met another's partial grant");
}
