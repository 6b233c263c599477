//! `kvctl node shell`: opens a shell on a node's EC2 instance through Session Manager.
//!
//! It needs no open port and no SSH key. IAM policies control access, and AWS records each session.

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Open a shell on the machine of a node.
#[derive(Debug, clap::Args)]
pub struct NodeShellArgs {
    /// Name of the node
    pub node: String,
}

/// Replaces this process with the shell session.
///
/// # Errors
/// The cluster is not in AWS, or its machine cannot be reached.
pub(super) async fn run(session: &Session, target: &Target, shell: &NodeShellArgs) -> Result<Exit, CommandError> {
    dispatch::shell(session, target, &shell.node).await
}
