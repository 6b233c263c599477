//! Gossip membership: SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips, Currey 2017), sans-IO.
//!
//! [`machine::Membership`] turns an [`MembershipInput`] and the current time into [`Output`]s. Both `node::membership`
//! and the simulator in `tests` drive it. It extends the papers: confirmations count only from different zones,
//! data-plane replies count as acks, accusations are sent to the accused so that it can refute them, push/pull uses the
//! peer protocol, and a node that stalled does not blame its peers.
//!
//! Membership does not decide data ownership: the ring does, and a dead member keeps its partitions. This module has no
//! encoding (see `gossip::packet`), sockets or clock.
//!
//! Reading order: `member`, `message`, `machine` (dispatch), `merge` (precedence), `probe`, `suspicion`, `contact`. Two
//! separate checks use information from peer connections: `clocks` finds wrong clocks, and `duplicate_id` with
//! `registry` decides whether a process may use a node id that peers already know.

mod contact;
mod dissemination;
mod health;
mod merge;
mod suspicion;

pub mod clock_vote;
pub mod clocks;
pub mod config;
pub mod duplicate_id;
pub mod machine;
pub mod member;
pub mod message;
mod probe;
pub mod registry;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;

use self::member::{Incarnation, KnownMember, Member, MemberFacts, State};
use self::message::{Packet, StateExchange};
use super::id::{ClusterId, NodeId, NodeName, ZoneName};

/// Monotonic time since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MonotonicTime(Duration);

impl MonotonicTime {
    #[must_use]
    pub const fn from_start(since: Duration) -> Self {
        Self(since)
    }
    #[must_use]
    pub const fn since_start(self) -> Duration {
        self.0
    }
    /// Returns the time elapsed since `earlier`, saturating at zero.
    #[must_use]
    pub(crate) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for MonotonicTime {
    type Output = Self;
    fn add(self, more: Duration) -> Self {
        Self(self.0.saturating_add(more))
    }
}

/// The `host:port` of a peer listener to exchange state with. The driver resolves it on every attempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContactAddress(Arc<str>);

impl ContactAddress {
    /// Longest accepted text in bytes: a DNS name of 253, a colon, five digits, and brackets.
    pub(crate) const MAX_BYTES: usize = 261;

    /// Wraps `host:port` without resolving it. Returns `None` if it is empty, too long or has no colon.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let plausible = !text.is_empty() && text.len() <= Self::MAX_BYTES && text.contains(':');
        plausible.then(|| Self(Arc::from(text)))
    }
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<SocketAddr> for ContactAddress {
    fn from(address: SocketAddr) -> Self {
        Self(Arc::from(address.to_string()))
    }
}

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum MembershipInput {
    /// A received packet that was successfully decrypted.
    Packet { from: SocketAddr, packet: Packet },
    /// A timer tick. Required at [`machine::Membership::next_deadline`], and harmless at any other time.
    Wake,
    /// The reply to [`Output::Exchange`].
    ExchangeReply {
        ticket: u64,
        /// The other node's state.
        exchange: StateExchange,
    },
    /// [`Output::Exchange`] got no reply.
    ExchangeFailed { ticket: u64 },
    /// `node` replied to a data-plane request, which counts as an ack.
    Heard { node: NodeId, at: MonotonicTime },
    /// The data-plane connection to `node` closed, so it is probed immediately.
    ConnectionLost { node: NodeId },
    /// Updates this node's facts and gossips them under a new incarnation.
    SetFacts(MemberFacts),
    /// Sets this node's load, 0 to 255, and gossips a change under a new incarnation.
    SetLoad(u8),
    /// Adds seed addresses through which to join the cluster.
    Join(Vec<ContactAddress>),
    /// Announces a graceful departure, so that peers mark this node as left instead of dead.
    Leave,
    /// Replaces this node's addresses. Peers accept the new ones once they have declared the old ones dead.
    SetAddresses(member::MemberAddresses),
}

/// An action for the driver. Outputs must be executed in order.
#[derive(Debug, Clone)]
pub enum MembershipOutput {
    /// Send one datagram.
    Send { to: SocketAddr, packet: Packet },
    /// Run push/pull over a stream, and report the result with `ExchangeReply` or `ExchangeFailed`.
    Exchange {
        /// Correlation id, to be passed back with the result.
        ticket: u64,
        with: ContactAddress,
        request: StateExchange,
    },
    /// Persist this state, replacing the previous version.
    Remember(SavedGossipState),
    /// Notify listeners of a membership event.
    Event(MembershipEvent),
}

/// Gossip state that persists across restarts. Losing it is safe, because seeds and refutation compensate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SavedGossipState {
    /// The highest incarnation that this node has used.
    pub incarnation: Incarnation,
    /// The peers that this node has met, at most [`SavedGossipState::MAX_PEERS`].
    pub peers: Vec<KnownPeer>,
}

impl SavedGossipState {
    /// Maximum number of saved peers: enough to rejoin the cluster, while keeping the record small.
    pub const MAX_PEERS: usize = 64;
}

/// Addresses of a peer met before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KnownPeer {
    pub peer: SocketAddr,
    pub gossip: SocketAddr,
}

/// A notification from the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// A member is new or changed its state, incarnation or facts.
    Changed {
        known: KnownMember,
        /// The member's previous state; `None` for a new member.
        previous: Option<State>,
    },
    /// A member was removed, because it is long gone or belongs to another cluster.
    Forgotten { id: NodeId },
    /// Two processes claim one id at different addresses, because a data directory was copied or a node moved. The
    /// second is accepted only once the first is dead. Neither process is stopped.
    IdConflict {
        /// The member record already known for the contested id.
        held: Arc<Member>,
        /// The rejected member record that claims the same id.
        claimed: Arc<Member>,
    },
    /// Two live nodes claim one name. Both stay members; the ring knows them by id.
    NameConflict {
        name: NodeName,
        /// The node already known by this name.
        held: NodeId,
        /// The node that newly claims the name.
        claimed: NodeId,
    },
    /// A packet or exchange came from a member of another cluster, and was dropped.
    ForeignCluster {
        /// The id of the sender's cluster.
        cluster: ClusterId,
        from: Arc<Member>,
    },
    /// This node has no cluster yet and heard from a member of one. Fetch its epoch to see whether it includes us.
    ClusterHeard { cluster: ClusterId, from: Arc<Member> },
    /// A node refuted a suspicion whose accusers were all in one zone, which indicates a bad link between the zones.
    ZoneLinkDegraded {
        /// The zone of the nodes that raised the suspicion.
        from: ZoneName,
        /// The zone of the suspected node.
        to: ZoneName,
    },
    /// A node answers over streams but not over datagrams: a firewall, most likely.
    DatagramsBlocked { id: NodeId },
    /// This node refuted a claim that it is suspect or dead.
    Refuted {
        /// The new incarnation.
        incarnation: Incarnation,
    },
    /// This process was paused or starved. Peers are not blamed for replies missed during that time.
    Stalled { lateness: Duration },
    /// The roster is full of live members; a new one was ignored.
    RosterFull,
}
