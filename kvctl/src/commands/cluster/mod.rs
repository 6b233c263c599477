//! `kvctl cluster`: make, look at and stop clusters.
//!
//! A command has its options in a file of its name. `target` finds out where the cluster is, and `local`, `hosts` or `aws`
//! does the work. The other files are what those three share.

pub mod adopt;
#[cfg(feature = "aws")]
mod aws;
pub mod down;
mod engine;
mod hosts;
pub mod init;
pub mod list;
mod local;
mod network_folder;
mod network_target;
pub mod plan;
mod remember;
mod remote;
mod reported;
mod reshape;
mod serve;
pub mod share;
pub mod status;
mod target;
pub mod top;
pub mod up;
mod verdict;

#[cfg(feature = "aws")]
pub(super) use aws::{
    Delivery, MOST_TUNNELS, Repairer, Tunnels, instances, journals, share::around as sharing, shell, snapshot,
    terraform, tunnels,
};
pub(super) use hosts::{
    Target as HostsTarget, checks as check_hosts, of_ssh, refuse_upgrade, resolve as resolve_hosts,
};
pub(super) use local::existing;
pub(super) use network_target::{Target as NetworkTarget, resolve as resolve_network};
pub(super) use remember::{anew as context_anew, remember as remember_context};
pub(super) use remote::checks as check_remote;
pub(super) use reported::checks as check_reported;
#[cfg(not(feature = "aws"))]
pub(super) use target::without_aws;
pub(super) use target::{Layout, Provider, provider};

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Commands on clusters.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Write a cluster.yaml to start from
    Init(init::Init),
    /// Show what `up` would do; changes nothing (exit 10: changes pending)
    Plan(plan::Plan),
    /// Bring a cluster up, or repair it; a second time does nothing
    Up(up::Up),
    /// Tell how a cluster is (exit 0: healthy, 10: not, 11: cannot tell)
    Status(status::Status),
    /// Stop a cluster; its data stays
    Down(down::Down),
    /// Change the manager of a cluster in AWS: kvctl itself or Terraform; nothing is made anew
    Adopt(adopt::Adopt),
    /// Let colleagues operate a cluster in AWS, or fetch what one has shared
    Share(share::Share),
    /// List the clusters that this machine knows
    List(list::List),
}

/// Runs a command on clusters.
///
/// # Errors
/// As the command says.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Init(init) => init::run(session, init),
        Command::Plan(plan) => plan::run(session, plan).await,
        Command::Up(up) => up::run(session, up).await,
        Command::Status(status) => status::run(session, status).await,
        Command::Down(down) => down::run(session, down).await,
        Command::Adopt(adopt) => adopt::run(session, adopt).await,
        Command::Share(share) => share::run(session, share).await,
        Command::List(list) => list::run(session, list).await,
    }
}
