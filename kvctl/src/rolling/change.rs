//! The change that a roll applies: a new binary, configuration or certificates, or none.
//!
//! Each driver knows how to apply it, and how to roll it back on a node that does not become healthy.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The change to roll out. The default is a plain restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RollChange {
    /// Absolute path of the new kvnode binary.
    pub program: Option<PathBuf>,
    /// Absolute path of the new configuration file.
    pub config: Option<PathBuf>,
    /// Whether to issue new certificates from the same CA.
    pub certificates: bool,
}

/// Work on a node's host while the node is stopped. It is not part of [`RollChange`], because it cannot be rolled back.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostPatch {
    /// A shell command to run as root.
    pub exec: Option<String>,
    /// Whether the host reboots afterwards.
    pub reboot: bool,
}

/// Whether a node restarts with the change or without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeSide {
    /// Apply the change.
    New,
    /// Roll back to the state before the change.
    Old,
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{ChangeSide as Side, RollChange as Change};
