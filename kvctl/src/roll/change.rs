//! The change that a roll applies: a new binary, configuration or certificates, or none.
//!
//! Each driver knows how to apply it, and how to roll it back on a node that does not become healthy.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The change to roll out. The default is a plain restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RollChange {
    /// Absolute path of the new kvnode binary.
    pub program: Option<PathBuf>,
    /// Absolute path of the new configuration file.
    pub config: Option<PathBuf>,
    /// Whether to issue new certificates from the same CA.
    pub certificates: bool,
}

/// Work on a node's host while the node is stopped. It is not part of [`RollChange`], because it cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostPatch {
    /// A shell command to run as root.
    pub exec: Option<String>,
    /// Whether the host reboots afterwards.
    pub reboot: bool,
}

/// How far a host has got with its patch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PatchState {
    /// The command has succeeded, and the host has rebooted if it had to.
    Done,
    /// The command has succeeded. The node was started meanwhile, so the host has left the reboot to the roll.
    AwaitsReboot,
    /// The command still runs, or the host cannot be asked. The text says which.
    Unfinished(String),
    /// The command has failed, for this reason. The next restart runs it again.
    Failed(String),
}

/// Whether a node restarts with the change or without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChangeSide {
    /// Apply the change.
    New,
    /// Roll back to the state before the change.
    Old,
}
