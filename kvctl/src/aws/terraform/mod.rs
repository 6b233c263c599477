//! Finds the Terraform binary, prepares its working directory, runs it and parses its output.
//!
//! [`TerraformWorkspace`] is one cluster's directory with the sources of `terraform/`. `infra::terraform` defines the
//! input, and the caller decides whether a plan may be applied. This module does not call AWS.

mod binary;
mod init_record;
mod plugin_cache;
mod provider_lock;
mod run;
mod sources;
mod workspace;

use std::io;
use std::path::PathBuf;

use infra::terraform::{ChangesError, Diagnostic, LockInfo};

use crate::state;
use crate::tools::external_tool::{IoError, search_location};

pub(crate) use binary::{MIN_VERSION, TerraformBinary};
pub(crate) use run::RunControl;
pub(crate) use workspace::{PlanMode, TerraformPlanFile, TerraformWorkspace};

/// Holds the plugin caches and the added checksums, inside the state directory. No cluster can have this name.
const CACHES_DIR: &str = ".terraform-providers";

/// A failure to find or run Terraform.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("Terraform was not found {}", search_location(named.as_deref()))]
    NoProgram {
        /// The path that the user gave; `None` if the search path was used.
        named: Option<PathBuf>,
    },
    /// Terraform is older than [`MIN_VERSION`].
    #[error("{} is Terraform {version}, {MIN_VERSION} or newer is needed", program.display())]
    TooOld { program: PathBuf, version: String },
    /// The binary cannot be run, or does not behave like Terraform.
    #[error("{} cannot be used: {reason}", program.display())]
    Unusable { program: PathBuf, reason: String },
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The failed operation, for example `read`.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The working directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
    /// Another run holds the state lock.
    #[error("the state is locked by {}", .0.holder())]
    Locked(Box<LockInfo>),
    #[error("terraform {command} failed")]
    Failed {
        /// The command, for example `apply`.
        command: &'static str,
        /// Terraform's error diagnostics.
        diagnostics: Vec<Diagnostic>,
        /// The last lines of plain-text output, for commands that emit no events.
        words: Vec<String>,
        /// Whether Terraform had started to change resources.
        changed: bool,
        /// The file with the complete output. The path is empty for read-only commands, which keep no log.
        log: PathBuf,
    },
    /// Terraform exited after kvctl interrupted it.
    #[error("terraform {command} was {}", if *late { "stopped at the time limit" } else { "interrupted" })]
    Stopped {
        command: &'static str,
        /// True for a timeout, false for an interruption by the user.
        late: bool,
        /// Whether Terraform had started to change resources.
        changed: bool,
    },
    /// Terraform's output cannot be parsed.
    #[error("cannot read the output of terraform {command}: {reason}")]
    Unreadable { command: &'static str, reason: String },
}

impl From<ChangesError> for Error {
    fn from(error: ChangesError) -> Self {
        Self::Unreadable { command: "show", reason: error.to_string() }
    }
}

impl From<IoError> for Error {
    fn from(IoError { action, path, source }: IoError) -> Self {
        Self::Io { action, path, source }
    }
}
