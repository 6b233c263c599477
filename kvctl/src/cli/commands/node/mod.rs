//! `kvctl node`: list, stop and start the nodes, and choose which of them hold data.
//!
//! `list` queries the first node that responds, whereas `cluster status` queries all nodes and inspects their
//! processes. `shell` connects to an instance in AWS. `maintenance` stops and starts a process. The other commands
//! change the ring (`change`), and touch no process.

mod change;
mod list;
mod maintenance;
mod shell;

use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Commands on nodes.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the members of the cluster
    #[command(after_help = "Example:\n  kvctl node list")]
    List,
    /// Add a running node to the ring and give it its share of the data
    #[command(after_help = "Example:\n  kvctl node add a2")]
    Add(change::NodeChangeArgs),
    /// Move a node's data to the other nodes; it stays in the ring
    #[command(after_help = "Example:\n  kvctl node drain b2 --dry-run")]
    Drain(change::NodeChangeArgs),
    /// Put a drained node back in service: it serves clients and gets its share of the data again
    #[command(after_help = "Example:\n  kvctl node undrain b2")]
    Undrain(change::NodeChangeArgs),
    /// Move a node's data to the other nodes and remove it from the ring
    #[command(after_help = "Example:\n  kvctl node decommission b2")]
    Decommission(change::NodeChangeArgs),
    /// Replace a node in the ring with another running node
    #[command(after_help = "Example:\n  kvctl node replace b1 --by b2")]
    Replace(change::NodeReplaceArgs),
    /// Stop a node for maintenance, if that is safe; it keeps its data and its place in the ring
    #[command(after_help = "Example:\n  kvctl node stop b1 --dry-run")]
    Stop(maintenance::NodeStopArgs),
    /// Start a stopped node, and wait until it is back in service
    #[command(after_help = "Example:\n  kvctl node start b1")]
    Start(maintenance::NodeStartArgs),
    /// Open a shell on a node's EC2 instance through Session Manager
    #[command(after_help = "Example:\n  kvctl node shell a1")]
    Shell(shell::NodeShellArgs),
}

/// Runs `kvctl node`.
///
/// # Errors
/// No node responds, or the change is refused.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::List => list::run(session).await,
        Command::Drain(args) => change::drain(session, args).await,
        Command::Add(args) => change::add(session, args).await,
        Command::Undrain(args) => change::undrain(session, args).await,
        Command::Decommission(args) => change::decommission(session, args).await,
        Command::Replace(replace) => change::replace(session, replace).await,
        Command::Stop(args) => maintenance::stop(session, target, args).await,
        Command::Start(args) => maintenance::start(session, target, args).await,
        Command::Shell(shell) => shell::run(session, target, shell).await,
    }
}
