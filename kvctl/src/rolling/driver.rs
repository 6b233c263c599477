//! What a provider does for a roll: look, and carry out one action at a time.
//!
//! A driver decides nothing. Every action may be repeated: what is already so is no failure. Each ends by itself
//! within a limit of the driver's.

use std::error::Error;
use std::time::Duration;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use super::change::Side;
use super::observation::Observation;

/// One thing done to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Action {
    /// The node asks for no new work and says so to everybody; a load balancer stops sending it any.
    Drain {
        /// Which.
        node: String,
    },
    /// The opposite.
    Undrain {
        /// Which.
        node: String,
    },
    /// Ends the daemon in an orderly way (its own drain, last writes, closed store) and starts it again.
    Restart {
        /// Which.
        node: String,
        /// With the change or without.
        side: Side,
    },
    /// Writes and reads back a key with a quorum through each of these nodes.
    Probe {
        /// One node of each zone.
        through: Vec<String>,
    },
}

/// Why an action failed, in words for people; whether it may be tried again is the roll's to decide.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failed {
    /// What happened.
    pub reason: String,
}

impl Failed {
    /// What was tried, and the error with all its causes.
    #[must_use]
    pub fn because(what: &str, error: &dyn Error) -> Self {
        let mut reason = format!("{what}: {error}");
        let mut source = error.source();
        while let Some(cause) = source {
            reason.push_str(&format!(": {cause}"));
            source = cause.source();
        }
        Self { reason }
    }
}

/// The right to be the only operator of a cluster for a while, granted by most of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Id of the operation that holds it; the same id renews it.
    pub id: String,
    /// Who, for people: user, machine, purpose.
    pub holder: String,
}

/// What a lease that was granted rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ground {
    /// Most of the nodes that know leases.
    Majority,
    /// Nothing: no node knows leases. Only what the provider locks itself keeps others out.
    NobodyKnows,
}

impl Ground {
    /// What a person should know about it.
    #[must_use]
    pub fn warning(self) -> Option<&'static str> {
        match self {
            Self::Majority => None,
            Self::NobodyKnows => Some(
                "the nodes' release has no leases, so the lock covers only this machine; \
                 make sure that nobody changes the cluster from elsewhere",
            ),
        }
    }
}

/// A lease that was not granted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaseRefused {
    /// Somebody else has it.
    #[error("{holder} holds this cluster's maintenance lease until {until}")]
    Held {
        /// Who.
        holder: String,
        /// Until when, RFC 3339.
        until: String,
    },
    /// Too few nodes answered to tell.
    #[error("too few nodes granted the maintenance lease ({granted}, but it needs {needed}): {why}")]
    TooFew {
        /// How many did.
        granted: usize,
        /// How many are needed.
        needed: usize,
        /// What the others said.
        why: String,
    },
}

/// A provider's way to roll nodes.
pub trait Driver {
    /// Looks at every node at once. What cannot be seen is said of each node.
    fn observe(&self) -> impl Future<Output = Observation>;

    /// Carries out an action to its end.
    fn perform(&self, action: &Action) -> impl Future<Output = Result<(), Failed>>;

    /// Takes or renews the lease for so long. A node whose release knows no leases counts as one that grants it: it
    /// cannot have granted it to anybody else, and an upgrade must be able to begin.
    fn lease(&self, lease: &Lease, duration: Duration) -> impl Future<Output = Result<Ground, LeaseRefused>>;

    /// Gives the lease back; what fails ends by itself with the lease's time.
    fn release(&self, lease: &Lease) -> impl Future<Output = ()>;

    /// Names of nodes as people give them.
    fn nodes(&self) -> Vec<NodeName>;
}
