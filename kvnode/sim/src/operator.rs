//! Operators who change the ring through some node, by the ring that this node has.
//!
//! Mirrors `rebalance` of kvnode's `node`. They accept every risk of zones, and do not wait for each other.

use std::rc::Rc;
use std::sync::Arc;

use protocol::ring::epoch::{NodeState, RingEpoch, RingNode};
use protocol::ring::rebalance::{Options, begin, hold};

use crate::executor::{chance, draw, pick};
use crate::node::Node;
use crate::trace::Situation;
use crate::world::World;

struct Operator {
    node: Rc<Node>,
    ring: Arc<RingEpoch>,
}

/// Adds, drains, removes or swaps nodes, or aborts what is under way.
pub(crate) fn change_ring(world: &World) {
    let Some(operator) = Operator::connect(world) else { return };
    if operator.is_moving() {
        if chance(40) {
            operator.abort();
        }
        return;
    }
    let (mut join, some) = (operator.spares(), pick(operator.ring.nodes()).id);
    join.truncate(pick(&[1, 1, 2]));
    let only = |state| Options { join: Vec::new(), states: vec![(some, state)] };
    match draw(0..5) {
        0 => operator.begin(&Options { join, ..only(NodeState::Active) }, Situation::NodeAdded),
        1 => operator.begin(&only(NodeState::Draining), Situation::NodeDrained),
        2 => operator.begin(&only(NodeState::Leaving), Situation::NodeRemoved),
        _ => operator.begin(&Options { join, ..only(NodeState::Leaving) }, Situation::NodeSwapped),
    }
}

/// Does what nodes leave to operators: takes out or renews a destroyed host, and resumes what was aborted.
pub(crate) fn clean_up(world: &World) {
    let Some(operator) = Operator::connect(world) else { return };
    let is_destroyed =
        |node: &RingNode| world.hosts.iter().any(|it| it.is_destroyed.get() && it.name == node.name.as_str());
    let nodes = operator.ring.nodes();
    if nodes.iter().any(|node| is_destroyed(node) && operator.ring.rebuild_of(node.id).is_some()) {
        // No change begins during a rebuild: only a new host under the same name ends it.
        for host in world.hosts.iter().filter(|host| host.is_destroyed.take()) {
            Node::start(&operator.node.world, host);
        }
        return;
    }
    if nodes.iter().any(|node| is_destroyed(node) && node.state != NodeState::Leaving) {
        if operator.is_moving() {
            return operator.abort();
        }
        let state =
            |node: &RingNode| (node.id, if is_destroyed(node) { NodeState::Leaving } else { NodeState::Active });
        let options = Options { join: operator.spares(), states: nodes.iter().map(state).collect() };
        operator.begin(&options, Situation::NodeSwapped);
    } else if operator.ring.rebalance().is_some_and(|rebalance| rebalance.is_held) {
        operator.begin(&Options::default(), Situation::ChangeResumed);
    }
}

impl Operator {
    fn connect(world: &World) -> Option<Self> {
        let node = world.any_node()?;
        Some(Self { ring: node.ring()?, node })
    }

    fn is_moving(&self) -> bool {
        self.ring.rebalance().is_some_and(|rebalance| !rebalance.is_held)
    }

    /// Among them nodes that were taken out, with all that they held then.
    fn spares(&self) -> Vec<RingNode> {
        let members = self.node.world.hosts.iter().map(|host| host.member.borrow().clone());
        members.filter(|member| self.ring.node_named(&member.name).is_none() && self.node.reaches(member.id)).collect()
    }

    fn begin(self, options: &Options, situation: Situation) {
        if let Ok(next) = begin(&self.ring, options, self.node.author()) {
            self.propose(next, situation);
        }
    }

    fn abort(self) {
        if let Ok(next) = hold(&self.ring, self.node.author()) {
            self.propose(next, Situation::ChangeAborted);
        }
    }

    fn propose(self, next: RingEpoch, situation: Situation) {
        self.node.process.spawn(async move { self.node.propose(&self.ring, next, situation).await });
    }
}
