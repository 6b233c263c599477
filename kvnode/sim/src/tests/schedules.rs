//! Schedules that only one seed in thousands finds, written out on a cluster without other faults.

use std::rc::Rc;

use protocol::id::PartitionId;
use protocol::record::{Content, Record};
use protocol::register::acceptor::{Ballot, OperationId, Proposal, REMEMBERED};
use protocol::ring::epoch::NodeState;
use protocol::ring::rebalance::{Options, begin};
use protocol::stamp::Stamp;

use crate::disk::Key;
use crate::executor::{SECOND, block_on, now, sleep};
use crate::history::value;
use crate::invariants::Invariant;
use crate::network::{Cut, Question, Request};
use crate::node::{Answer, Node, Operation};
use crate::scenario::{Rule, Scenario};
use crate::trace::{Detail, Situation, Trace};
use crate::world::World;

const KEY: Key = Key(PartitionId(0));

/// The schedule gets the replicas of the key, in the order of the table. Seeds still decide latencies.
fn check_refuted(rule: Rule, expected: Invariant, schedule: impl AsyncFn([Rc<Node>; 3]) + Copy + 'static) {
    let violated = |seed, without| {
        block_on(seed, async move {
            let calm = Scenario { replicas: 3, members: 4, duration: 0, ..Scenario::draw() };
            let world = World::start(calm, without, Trace::new(Detail::Nothing));
            let replica = |at| world.host(world.ring().replicas(KEY.0).nth(at)?.id)?.running();
            schedule([0, 1, 2].map(|at| replica(at).unwrap())).await;
            sleep(20 * SECOND).await;
            assert_eq!(world.ring().change(), None);
            world.invariants.violation.get().map(|violation| violation.invariant)
        })
    };
    assert!((0..5).any(|seed| violated(seed, Some(rule)) == Some(expected)), "{rule:?} is not missed");
    (0..5).for_each(|seed| assert_eq!(violated(seed, None), None, "seed {seed}"));
}

async fn write(through: &Rc<Node>, content: Content) -> Stamp {
    let answer = Rc::clone(through).execute(KEY, Operation::Write(content), now() + SECOND).await;
    let Ok(Answer::Wrote(stamp)) = answer else { panic!("a write fails without a fault") };
    stamp
}

/// Puts a value, and has these replicas vote for a conditional write on it whose proposer gets no further.
async fn leave_accepted(voters: &[&Rc<Node>]) -> Record {
    let base = write(voters[0], value(0, None)).await;
    let record = Record { stamp: Stamp { rmw: 1, ..base }, content: value(1, None) };
    let proposal = Proposal::NONE.followed_by(record.clone(), OperationId(1), true, REMEMBERED);
    let ballot = Ballot { epoch: voters[0].epoch(), round: voters[0].host.wall_clock(), proposer: 1 };
    for voter in voters {
        voter.serve(Request::Register(ballot.epoch, KEY, Question::Accept(ballot, proposal.clone()))).receive().await;
    }
    record
}

async fn delete_and_forget(through: &Rc<Node>) {
    write(through, Content::Tombstone).await;
    sleep(SECOND).await;
    through.ask_to_forget();
    sleep(5 * SECOND).await;
}

fn lose_disk(node: &Node) -> Rc<Node> {
    node.crash();
    node.host.wipe();
    Node::start(&node.world, &node.host);
    node.host.running().unwrap()
}

#[test]
fn refuted_old_hints_of_a_removed_node() {
    check_refuted(Rule::HintsOfReplicasOnly, Invariant::DeletedStaysDeleted, async |[a, b, c]| {
        c.world.network.cut(Cut { from: c.host.index, to: a.host.index, noticed_at: 0, until: 20 * SECOND });
        write(&c, value(0, None)).await;
        let (ring, options) = (b.world.ring(), Options { join: Vec::new(), states: vec![(c.id, NodeState::Leaving)] });
        b.propose(&ring, begin(&ring, &options, b.author()).unwrap(), Situation::NodeRemoved).await;
        sleep(5 * SECOND).await;
        delete_and_forget(&b).await;
    });
}

#[test]
fn refuted_votes_copied_without_their_tombstone() {
    check_refuted(Rule::TombstonesMove, Invariant::DeletedStaysDeleted, async |[a, b, c]| {
        leave_accepted(&[&b]).await;
        // The vote is so young that b keeps it, and the tombstone with it.
        delete_and_forget(&a).await;
        lose_disk(&c);
    });
}

#[test]
fn refuted_votes_copied_without_their_record() {
    check_refuted(Rule::RecordBeforeVotes, Invariant::Durable, async |[a, _, c]| {
        let chosen = leave_accepted(&[&a, &c]).await;
        a.world.on_chosen(KEY, chosen.stamp);
        let c = lose_disk(&c);
        while c.latest_version(KEY).stamp == Stamp::ZERO {
            assert!(now() < 10 * SECOND, "the rebuild does not begin");
            sleep(50).await;
        }
        // The chosen record reaches a after its records were read, and before its votes are.
        c.process.pause(SECOND / 10);
        a.store(KEY, chosen);
    });
}
