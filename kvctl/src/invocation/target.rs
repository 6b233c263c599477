//! Finds the cluster that a command line changes, before the command runs.
//!
//! Commands on keys are not listed: they take no lock, and fail by themselves unless a context is selected.

use crate::cli::Command;
use crate::cluster::dispatch::ClusterArguments;
use crate::commands::{self, cluster, ring, terraform};
use crate::session::Session;

/// The cluster that a command changes.
pub(super) struct ManagedCluster<'a> {
    pub(super) arguments: ClusterArguments<'a>,
    /// Whether the command creates the cluster if it does not exist.
    pub(super) may_create: bool,
}

impl<'a> ManagedCluster<'a> {
    /// Returns `None` if the command changes no cluster, or does so without its lock.
    pub(super) fn of(command: &'a Command) -> Option<Self> {
        let arguments = match command {
            _ if commands::is_read_only_command(command) => return None,
            Command::Cluster(cluster::Command::Up(up)) => {
                ClusterArguments::new(up.name.as_deref(), up.layout.file.as_deref(), up.layout.provider)
            }
            Command::Cluster(cluster::Command::Down(down)) => {
                ClusterArguments::new(down.name.as_deref(), down.file.as_deref(), down.provider)
            }
            Command::Cluster(cluster::Command::Adopt(adopt)) => {
                ClusterArguments::new(adopt.name.as_deref(), adopt.file.as_deref(), adopt.provider)
            }
            Command::Cluster(cluster::Command::Unprotect(args)) => {
                ClusterArguments::new(args.name.as_deref(), args.file.as_deref(), None)
            }
            Command::Cluster(cluster::Command::Share(share)) => {
                ClusterArguments::new(share.name.as_deref(), share.file.as_deref(), None)
            }
            Command::Terraform(
                terraform::Command::Apply(terraform::TerraformApplyArgs { name, which, .. })
                | terraform::Command::Destroy(terraform::TerraformDestroyArgs { name, which, .. })
                | terraform::Command::Unlock(terraform::TerraformUnlockArgs { name, which, .. }),
            ) => ClusterArguments::in_aws(name.as_deref(), which.file.as_deref()),
            Command::Verify(verify) => ClusterArguments::in_aws(verify.name.as_deref(), verify.file.as_deref()),
            Command::Token(_)
            | Command::Certs(_)
            | Command::RollingRestart(_)
            | Command::Drill(_)
            | Command::Ring(ring::Command::Resume(_)) => ClusterArguments::default(),
            Command::Node(node)
                if !matches!(node, commands::node::Command::List | commands::node::Command::Shell(_)) =>
            {
                ClusterArguments::default()
            }
            _ => return None,
        };
        let may_create = matches!(
            command,
            Command::Cluster(cluster::Command::Up(_)) | Command::Terraform(terraform::Command::Apply(_))
        );
        Some(Self { arguments, may_create })
    }
}

/// Warns if connection flags were typed for a command that uses the credentials in the state directory.
pub(super) fn warn_of_unused_connection_flags(
    session: &Session,
    command: &Command,
    managed: Option<&ManagedCluster<'_>>,
) {
    let uses_state_dir = match command {
        Command::Node(_) | Command::Ring(_) => false,
        Command::Doctor(_) => session.settings.reach.endpoints.is_empty(),
        Command::Cluster(cluster::Command::Plan(_)) | Command::Logs(_) | Command::Token(_) | Command::Certs(_) => true,
        _ => managed.is_some(),
    };
    let typed = session.settings.repeated.iter().filter(|(flag, _)| *flag != "state-dir");
    let flags: Vec<String> = typed.map(|(flag, _)| format!("--{flag}")).collect();
    if uses_state_dir && !flags.is_empty() {
        let flags = flags.join(" and ");
        session.ui.warn(format!("warning: this command uses the credentials in the state directory, not {flags}"));
    }
}
