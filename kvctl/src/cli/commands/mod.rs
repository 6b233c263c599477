//! One file per command, with its flags (whose doc comments are the help text) and its `run` function.
//!
//! Commands print only through `ui` and never exit the process. `properties` declares what each one needs and changes.

pub mod aws;
pub mod backup;
pub mod bench;
pub mod certs;
pub mod cluster;
pub(crate) mod compact;
pub mod compare;
pub(crate) mod completions;
pub(crate) mod consul_proxy;
pub mod context;
pub(crate) mod dashboard;
pub(crate) mod doctor;
pub(crate) mod drill;
pub(crate) mod explain;
pub(crate) mod helm_hook;
pub(crate) mod inventory;

pub mod kv;
pub(crate) mod lock;
pub mod logs;
pub(crate) mod man;
pub(crate) mod mirror;
pub(crate) mod monitoring;
pub mod node;
pub(crate) mod properties;
pub(crate) mod repair;
pub(crate) mod ring;
pub(crate) mod rolling_restart;
pub(crate) mod terraform;
pub(crate) mod tfstate;
pub(crate) mod token;
pub(crate) mod top;
pub mod verify;

use self::properties::{CommandProperties, Preparation};
use crate::cli::{Command, Detach};
use crate::cluster::dispatch::{self, Effect, Target};
use crate::data::job::guard;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ApiAccess;
use crate::nodes::process;
use crate::session::Session;

/// Opens the tunnels that a command needs, and runs it. Commands that only call the API reach the target through the
/// session's clients.
pub(crate) async fn run(session: &Session, target: Option<&Target>, command: &Command) -> Result<Exit, CommandError> {
    properties::unmanaged::refuse_with_alternatives(target, command)?;

    // Keeps the tunnels open until the command finishes.
    let mut _tunnels = None;
    match CommandProperties::of(command).preparation {
        Preparation::None => {}
        Preparation::Tunnels(access) => _tunnels = dispatch::open_tunnels(session, access).await?,
        Preparation::SshTunnels(access) => dispatch::open_ssh_tunnels(session, access).await,
        Preparation::RefreshCredentials => dispatch::refresh_credentials(session, Target::declared(target)).await,
    }

    let exit = Box::pin(run_prepared(session, target, command)).await?;
    // This comes last, because the command has fetched the state of a cluster in AWS.
    if let Some(target) = target.filter(|_| properties::preview::is_preview(command)) {
        dispatch::warn_of_unfinished(session, target);
    }
    Ok(exit)
}

async fn run_prepared(session: &Session, target: Option<&Target>, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Cluster(command) => cluster::run(session, target, command).await,
        Command::Kv(command) => kv::run(session, command).await,
        Command::Lock(args) => {
            lock::run(session, args).await.map(|code| if code == 0 { Exit::Ok } else { Exit::Error })
        }
        Command::Guard => run_guard().await,
        Command::Backup(args) => backup::run(session, args).await,
        Command::Restore(restore) => backup::restore::run(session, restore).await,
        Command::Mirror(args) => mirror::run(session, args).await,
        Command::Repair(args) => repair::run(session, args).await,
        Command::Compact(args) => compact::run(session, args).await,
        Command::Node(command) => node::run(session, Target::declared(target), command).await,
        Command::Ring(command) => ring::run(session, command).await,
        Command::RollingRestart(args) => rolling_restart::run(session, Target::declared(target), args).await,
        Command::Top(args) => top::run(session, args).await,
        Command::Dashboard(dashboard) => dashboard::run(session, Target::declared(target), dashboard).await,
        Command::Monitoring(args) => monitoring::run(session, Target::declared(target), args),
        Command::Logs(logs) => logs::run(session, Target::declared(target), logs).await,
        Command::Terraform(command) => terraform::run(session, Target::declared(target), command).await,
        Command::Tfstate(command) => tfstate::run(session, command).await,
        Command::ConsulProxy(args) => consul_proxy::run(session, args).await,
        Command::Token(command) => token::run(session, target, command).await,
        Command::Certs(command) => certs::run(session, Target::declared(target), command).await,
        Command::Aws(command) => aws::run(session, Target::declared(target), command),
        Command::Inventory(inventory) => inventory::run(session, Target::declared(target), inventory),
        Command::Context(command) => context::run(session, command).await,
        Command::Verify(verify) => verify::run(session, target, verify).await,
        Command::Compare(command) => compare::run(session, Target::declared(target), command).await,
        Command::Explain(explain) => explain::run(session, explain),
        Command::Bench(bench) => bench::run(session, bench).await,
        Command::Drill(command) => drill::run(session, Target::declared(target), command).await,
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

/// Whether a command is read-only, so that an interruption needs no message.
#[must_use]
pub fn is_read_only_command(command: &Command) -> bool {
    CommandProperties::of(command).effect == Effect::Reads
}

/// Replaces this process with the daemon. Returns only on failure.
#[must_use]
pub(crate) fn detach(command: &Detach) -> CommandError {
    let error = process::detach(&command.program, &command.arguments);
    CommandError::failed(format!("cannot execute {}", command.program.display())).because(&error)
}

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
