//! A member's self-reported record, and this node's view of its state.
//!
//! Records are ordered by incarnation, which only the member itself may raise. It starts at `max(saved + 1, unix
//! milliseconds)`, so that it still increases if the node lost its saved state.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use super::MonotonicTime;
use crate::id::{ClusterId, EpochNumber, NodeId, NodeName, ZoneName};

/// Orders the updates about one member. Only the member itself raises it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(u64);

impl Incarnation {
    /// The highest accepted incarnation (2^56): far above any clock value, and far from overflow.
    pub(crate) const MAX: Self = Self(1 << 56);

    /// Returns `None` above [`Incarnation::MAX`], so that a corrupt number cannot permanently prevent refutation.
    #[must_use]
    pub const fn new(value: u64) -> Option<Self> {
        if value <= Self::MAX.0 { Some(Self(value)) } else { None }
    }
    /// The incarnation to start with: above the saved one and not below wall time in milliseconds.
    #[must_use]
    pub fn at_start(saved: Option<Self>, unix_milliseconds: u64) -> Self {
        saved.map_or(Self(0), Self::next).max(Self(unix_milliseconds)).min(Self::MAX)
    }
    /// Returns the next incarnation, saturating at the maximum.
    #[must_use]
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1).min(Self::MAX)
    }
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The release a node runs, for example `0.1.0`: 1 to 32 visible ASCII characters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Release(Arc<str>);

/// A release string is empty, too long or not visible ASCII.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a release must have 1 to {max} visible ASCII characters", max = Release::MAX_BYTES)]
pub struct ReleaseError;

impl Release {
    pub(crate) const MAX_BYTES: usize = 32;
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Release {
    type Err = ReleaseError;
    fn from_str(text: &str) -> Result<Self, ReleaseError> {
        let plausible = (1..=Self::MAX_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
        if plausible { Ok(Self(Arc::from(text))) } else { Err(ReleaseError) }
    }
}

/// Where a member listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct MemberAddresses {
    /// The address of the REST API.
    pub api: SocketAddr,
    /// The address of the peer protocol, also used for push/pull state exchanges.
    pub peer: SocketAddr,
    /// The address for gossip datagrams.
    pub gossip: SocketAddr,
}

/// The cluster state that a member reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct MemberFacts {
    /// The id of the member's cluster; `None` before bootstrap.
    pub cluster: Option<ClusterId>,
    /// The member's adopted epoch; 0 before bootstrap.
    pub epoch: EpochNumber,
    /// SHA-256 of that epoch's canonical bytes; zeros before bootstrap.
    pub epoch_hash: [u8; 32],
    /// The member asks peers to send it no new work.
    pub draining: bool,
}

/// The record that a member advertises about itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Member {
    pub id: NodeId,
    pub name: NodeName,
    pub zone: ZoneName,
    pub addresses: MemberAddresses,
    /// The version of this record.
    pub incarnation: Incarnation,
    pub release: Release,
    pub facts: MemberFacts,
    /// Load from 0 to 255. kvnode advertises 0 unless its work is failing.
    pub load: u8,
}

/// A member's liveness. At the same incarnation, later variants take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    Alive,
    /// The member missed probes, and may still refute the suspicion.
    Suspect,
    /// The member is considered failed until it refutes that or restarts.
    Dead,
    /// The member left gracefully and has not restarted.
    Left,
}

impl State {
    /// Returns whether the member is alive or suspect, and so may still reply.
    #[must_use]
    pub fn is_present(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// A member's record and this node's view of its liveness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownMember {
    pub member: Arc<Member>,
    pub state: State,
    /// The incarnation to which `state` applies; at least that of the record.
    pub incarnation: Incarnation,
    /// Local time of the last state change.
    pub since: MonotonicTime,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incarnation_increases_across_restarts() {
        for (saved, wall, expected) in [(None, 7, 7), (Some(7), 7, 8), (Some(9), 7, 10), (Some(3), 7, 7), (None, 0, 0)]
        {
            let saved = saved.and_then(Incarnation::new);
            assert_eq!(Incarnation::at_start(saved, wall).get(), expected, "{saved:?} {wall}");
        }
        assert_eq!(Incarnation::new(u64::MAX), None);
        assert_eq!(Incarnation::at_start(Some(Incarnation::MAX), u64::MAX), Incarnation::MAX);
    }

    #[test]
    fn release_must_be_short_visible_ascii() {
        for (text, good) in [("0.1.0", true), ("", false), ("a b", false), ("é", false), (&"1".repeat(33), false)] {
            assert_eq!(text.parse::<Release>().is_ok(), good, "{text}");
        }
    }
}
