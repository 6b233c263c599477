//! One file per command, with its flags (whose doc comments are the help text) and its `run` function.
//!
//! Commands print only through `ui` and never exit the process.

pub mod aws;
pub mod bench;
pub mod certs;
pub mod cluster;
pub mod compact;
pub mod compare;
pub mod completions;
pub mod context;
pub mod dashboard;
pub mod doctor;
pub mod drill;
pub mod explain;
#[doc(hidden)]
pub mod helm_hook;
pub mod inventory;

pub mod kv;
pub mod lock;
pub mod logs;
pub mod man;
pub mod monitoring;
pub mod node;
pub mod repair;
pub mod ring;
pub mod rolling_restart;
pub mod terraform;
#[doc(hidden)]
pub mod tfstate;
pub mod token;
pub mod verify;

use crate::cli::{Command, Detach};
use crate::cluster::dispatch;
use crate::cluster::options::ApiAccess;
use crate::data::job::guard;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::process;
use crate::session::Session;

/// Opens the tunnels that a command needs, and runs it.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    // In AWS the benchmark measures the load balancer, so it opens tunnels only through ssh.
    if matches!(command, Command::Bench(_)) {
        dispatch::open_ssh_tunnels(session, ApiAccess::EachNode).await;
    }
    if matches!(command, Command::Token(_) | Command::Certs(_)) {
        dispatch::refresh_credentials(session).await;
    }
    // Keeps the tunnels open until the command finishes.
    let _tunnels = match required_access(command) {
        Some(access) => dispatch::open_tunnels(session, access).await?,
        None => None,
    };
    match command {
        Command::Cluster(command) => cluster::run(session, command).await,
        Command::Kv(command) => kv::run(session, command).await,
        Command::Lock(args) => {
            lock::run(session, args).await.map(|code| if code == 0 { Exit::Ok } else { Exit::Error })
        }
        Command::Guard => run_guard().await,
        Command::Backup(backup) => kv::backup::run(session, backup).await,
        Command::Restore(restore) => kv::backup::restore::run(session, restore).await,
        Command::Repair(how) => repair::run(session, how).await,
        Command::Compact(how) => compact::run(session, how).await,
        Command::Node(command) => node::run(session, command).await,
        Command::Ring(command) => ring::run(session, command).await,
        Command::RollingRestart(args) => rolling_restart::run(session, args).await,
        Command::Top(top) => cluster::top::run(session, top).await,
        Command::Dashboard(dashboard) => dashboard::run(session, dashboard).await,
        Command::Monitoring(args) => monitoring::run(session, args),
        Command::Logs(logs) => logs::run(session, logs).await,
        Command::Terraform(command) => terraform::run(session, command).await,
        Command::Tfstate(command) => tfstate::run(session, command).await,
        Command::Token(command) => token::run(session, command).await,
        Command::Certs(command) => certs::run(session, command).await,
        Command::Aws(command) => aws::run(session, command),
        Command::Inventory(inventory) => inventory::run(session, inventory),
        Command::Context(command) => context::run(session, command).await,
        Command::Verify(verify) => verify::run(session, verify).await,
        Command::Compare(command) => compare::run(session, command).await,
        Command::Explain(explain) => explain::run(session, explain),
        Command::Bench(bench) => bench::run(session, bench).await,
        Command::Drill(command) => drill::run(session, command).await,
        Command::Doctor(doctor) => doctor::run(session, doctor).await,
        Command::Completions(completions) => completions::run(session, completions),
        Command::Man(man) => man::run(session, man),
        Command::Complete(words) => completions::complete(session, words).await,
        Command::HelmHook(args) => helm_hook::run(session, args).await,
        Command::Detach(command) => Err(detach(command)),
    }
}

/// Runs `lock`, and returns the exact exit code of its command, which [`Exit`] cannot represent.
pub(crate) async fn run_locked(session: &Session, args: &lock::LockArgs) -> Result<u8, CommandError> {
    let _tunnels = dispatch::open_tunnels(session, ApiAccess::Keys).await?;
    lock::run(session, args).await
}

/// Runs the guard process of a command that `lock` or `kv watch` starts.
pub(crate) async fn run_guard() -> Result<Exit, CommandError> {
    guard::serve().await.map_err(|error| CommandError::failed("cannot guard a command").because(&error))?;
    Ok(Exit::Ok)
}

/// The part of the API that a command calls through its context.
fn required_access(command: &Command) -> Option<ApiAccess<'_>> {
    match command {
        Command::Top(_) => Some(ApiAccess::Nodes(None)),
        Command::Dashboard(dashboard) if !dashboard.prometheus => Some(ApiAccess::Nodes(dashboard.name.as_deref())),
        Command::Repair(_) | Command::Compact(_) => Some(ApiAccess::EachNode),
        Command::Node(node::Command::Shell(_)) => None,
        Command::Node(_) | Command::Ring(_) => Some(ApiAccess::AnyNode),
        Command::Backup(backup) if backup.schedule.is_some() || backup.list => None,
        Command::Kv(_) | Command::Lock(_) | Command::Tfstate(_) | Command::Backup(_) | Command::Restore(_) => {
            Some(ApiAccess::Keys)
        }
        _ => None,
    }
}

/// Whether a command is read-only, so that an interruption needs no message.
#[must_use]
pub fn is_read_only_command(command: &Command) -> bool {
    match command {
        Command::Cluster(command) => {
            matches!(command, cluster::Command::Plan(_) | cluster::Command::Status(_) | cluster::Command::List(_))
        }
        Command::Kv(command) => matches!(
            command,
            kv::Command::Get(_) | kv::Command::List(_) | kv::Command::Count(_) | kv::Command::Watch(_)
        ),
        Command::Token(command) => matches!(command, token::Command::List),
        Command::Certs(command) => matches!(command, certs::Command::Show),
        Command::Context(command) => matches!(command, context::Command::Show(_) | context::Command::List),
        Command::Backup(backup) => backup.list,
        Command::Verify(verify) => !verify.fix && verify.undo.is_none(),
        Command::Top(_)
        | Command::Dashboard(_)
        | Command::Logs(_)
        | Command::Tfstate(_)
        | Command::Inventory(_)
        | Command::Compare(_)
        | Command::Explain(_)
        | Command::Doctor(_)
        | Command::Completions(_)
        | Command::Man(_)
        | Command::Complete(_) => true,
        // Read-only `node` and `ring` commands are not listed, because they finish within seconds.
        _ => false,
    }
}

/// Whether silence is normal for a command, because it runs until it is stopped or hands the terminal to another
/// program.
pub(crate) fn may_be_silent(command: &Command) -> bool {
    match command {
        Command::Kv(command) => matches!(command, kv::Command::Watch(_)),
        Command::Logs(logs) => logs.follow,
        Command::Verify(verify) => verify.watch,
        Command::Node(command) => matches!(command, node::Command::Shell(_)),
        Command::Top(_) | Command::Dashboard(_) | Command::Terraform(_) | Command::Complete(_) => true,
        _ => false,
    }
}

/// Replaces this process with the daemon. Returns only on failure.
#[must_use]
pub fn detach(command: &Detach) -> CommandError {
    let error = process::detach(&command.program, &command.arguments);
    CommandError::failed(format!("cannot execute {}", command.program.display())).because(&error)
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::is_read_only_command as only_reads;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_commands_that_write_are_not_read_only() {
        let is_read_only = |args: &str| {
            let cli: crate::cli::Cli =
                clap::Parser::try_parse_from(format!("kvctl context {args}").split(' ')).expect("valid");
            is_read_only_command(&cli.command)
        };
        assert_eq!(["show", "list", "add x", "use x", "delete x"].map(is_read_only), [true, true, false, false, false]);
    }
}
