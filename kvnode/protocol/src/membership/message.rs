//! Membership messages: packets (datagrams) and exchanges (streams).
//!
//! Every packet carries its sender's record, so a receiver immediately learns of a sender that it does not know or
//! considers dead. `gossip::packet` does the encoding. This module has only upper bounds on the sizes, so that the
//! state machine never overfills a datagram.

use std::net::SocketAddr;
use std::sync::Arc;

use super::member::{Incarnation, Member, State};
use crate::id::NodeId;

/// Bytes available for the sender's record and the updates in one packet: 1400 minus the encryption overhead (49), the
/// body (at most 60) and a margin.
pub const PACKET_BUDGET: usize = 1270;

/// One gossip datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    pub sender: Arc<Member>,
    pub body: PacketBody,
    /// Piggybacked membership updates.
    pub updates: Vec<MemberUpdate>,
}

/// The probe message in a packet, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PacketBody {
    /// The packet carries only updates.
    Gossip,
    /// Requests an ack from `target`.
    Ping {
        /// The ping's sequence number, echoed in the ack.
        sequence: u64,
        /// The intended receiver. Another process may have taken over its address.
        target: NodeId,
    },
    /// Confirms that `about` replied. That is either the sender, or a node that it probed for the receiver.
    Ack {
        /// Echoes the ping's sequence number.
        sequence: u64,
        about: NodeId,
    },
    /// Asks the receiver to ping `target` and reply with an ack or a nack.
    PingRequest {
        /// The ping request's sequence number, echoed in the ack or nack.
        sequence: u64,
        target: NodeId,
        /// The target's gossip address, which the helper may not know.
        address: SocketAddr,
    },
    /// Reports that an indirect probe timed out, which shows that the helper is reachable (Lifeguard, section IV-A).
    Nack {
        /// Echoes the ping request's sequence number.
        sequence: u64,
    },
}

/// A gossiped state change of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberUpdate {
    /// The member is alive, with this record.
    Alive(Arc<Member>),
    /// The member missed the probes of `accuser`.
    Suspect(Accusation),
    /// The suspicion timeout expired on `accuser`.
    Dead(Accusation),
    /// The member left gracefully.
    Left { subject: NodeId, incarnation: Incarnation },
}

/// One node's claim that another has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accusation {
    /// The accused node.
    pub subject: NodeId,
    /// The incarnation of `subject` that the claim applies to.
    pub incarnation: Incarnation,
    /// The node that observed the failure, not one that relayed it. Confirmations are counted per accuser.
    pub accuser: NodeId,
}

impl MemberUpdate {
    /// Returns the member that this update is about.
    #[must_use]
    pub(crate) fn subject(&self) -> NodeId {
        match self {
            Self::Alive(member) => member.id,
            Self::Suspect(accusation) | Self::Dead(accusation) => accusation.subject,
            Self::Left { subject, .. } => *subject,
        }
    }

    /// Returns the key by which updates are ranked: incarnation, then state.
    #[must_use]
    pub(crate) fn precedence(&self) -> (Incarnation, State) {
        match self {
            Self::Alive(member) => (member.incarnation, State::Alive),
            Self::Suspect(accusation) => (accusation.incarnation, State::Suspect),
            Self::Dead(accusation) => (accusation.incarnation, State::Dead),
            Self::Left { incarnation, .. } => (*incarnation, State::Left),
        }
    }

    /// Returns whether this update supersedes `old`. Suspicions from different accusers confirm each other, so both are
    /// kept.
    #[must_use]
    pub(crate) fn replaces(&self, old: &Self) -> bool {
        if self.subject() != old.subject() || self.precedence() < old.precedence() {
            return false;
        }
        match (self, old) {
            (Self::Suspect(new), Self::Suspect(old)) => new.incarnation > old.incarnation || new.accuser == old.accuser,
            _ => true,
        }
    }

    /// Returns an upper bound on the encoded size.
    #[must_use]
    pub fn bytes_at_most(&self) -> usize {
        match self {
            Self::Alive(member) => 1 + member.bytes_at_most(),
            Self::Suspect(_) | Self::Dead(_) | Self::Left { .. } => 1 + 16 + 8 + 16,
        }
    }
}

impl Member {
    /// Returns an upper bound on the encoded size, assuming IPv6 addresses and a cluster id.
    #[must_use]
    pub fn bytes_at_most(&self) -> usize {
        let texts = 3 + self.name.as_str().len() + self.zone.as_str().len() + self.release.as_str().len();
        let ids = 16 + 8;
        let addresses = 3 * (1 + 16 + 2);
        let facts = 1 + 16 + 8 + 32 + 1 + 1;
        ids + texts + addresses + facts
    }
}

/// The full state of one node, for push/pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateExchange {
    pub sender: Arc<Member>,
    /// The sender's view of all other members.
    pub members: Vec<(Arc<Member>, MemberStatus)>,
}

/// A member's state according to the sender of an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    Alive,
    Suspect {
        /// The suspected incarnation; at least that of the record.
        incarnation: Incarnation,
        /// The first node that accused the member of having failed.
        accuser: NodeId,
    },
    Dead {
        incarnation: Incarnation,
        accuser: NodeId,
    },
    Left {
        incarnation: Incarnation,
    },
}
