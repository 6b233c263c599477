//! What happens around every command: its settings, its target, its signals, the wait for the lock, and its error.
//!
//! `lock_wait` implements `--lock-timeout`, and `signals` stops the command. The commands themselves know none of this.

mod lock_wait;
mod signals;

use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use kvnode_runtime::clock;

use super::commands::properties::{CommandProperties, ConnectionFlags};
use super::commands::{self, cluster, terraform};
use crate::cli::{self, Cli, Command};
use crate::cluster::dispatch::{ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::interruption::Interruption;
use crate::session::Session;
use crate::settings::endpoint::make_token_optional;
use crate::settings::{Environment, Settings};
use crate::ui::{self, OutputFormat};

/// The time in which a command may stop, or say how it will, before Ctrl-C gets the general answer.
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(700);

/// Runs a parsed command line, and prints its error.
pub(crate) fn run(cli: Cli) -> ExitCode {
    execute(cli).unwrap_or_else(|error| report(&error).into())
}

/// Runs the guard process of a job.
pub(crate) fn run_guard() -> ExitCode {
    let guarded = start_runtime().and_then(|runtime| runtime.block_on(commands::run_guard()));
    guarded.unwrap_or_else(|error| report(&error)).into()
}

/// Resolves the settings and runs the command. The internal helper commands, `Detach` and `Guard`, need no settings.
fn execute(mut cli: Cli) -> Result<ExitCode, CommandError> {
    match &cli.command {
        // `detach` replaces this process with the daemon, and returns only on failure.
        Command::Detach(detach) => return Err(commands::detach(detach)),
        Command::Guard => return Ok(run_guard()),
        _ => check_global_options(&cli)?,
    }

    let mut environment = Environment::of_process();
    if matches!(cli.command, Command::Cluster(cluster::Command::Validate(_) | cluster::Command::Schema)) {
        environment.forgo_state_dir();
    }
    if matches!(cli.command, Command::ConsulProxy(_)) {
        make_token_optional(&mut cli.global, &environment.reach);
    }
    let settings = Settings::resolve(&cli.global, &environment)?;
    let mut session = Session::new(cli::grammar, settings);

    // `lock` passes signals on to its job instead of stopping.
    if let Command::Lock(lock) = &cli.command
        && !lock.show
    {
        let target = select_target(&mut session, &cli.command)?;
        let runtime = start_runtime()?;
        let result = runtime.block_on(commands::run_locked(&session, lock));
        return result.map(ExitCode::from).map_err(|error| complete_error(&session, target.as_ref(), error));
    }

    if commands::is_read_only_command(&cli.command) {
        session.interruption.end_quietly();
    }
    let interruption = session.interruption.clone();
    signals::supervise(&start_runtime()?, &interruption, move || {
        select_target_and_run(&mut session, &mut cli.command).unwrap_or_else(|error| report(&error))
    })
}

/// The work of the command's thread. The target is selected here, where a signal can end kvctl, because reading its
/// specification from a pipe can block.
fn select_target_and_run(session: &mut Session, command: &mut Command) -> Result<Exit, CommandError> {
    if let Command::Verify(args) = command {
        args.resolve_file_argument(session).map_err(|error| error.complete(&session.ui.caller))?;
    }
    let target = select_target(session, command)?;
    let result = run_until_aborted(session, target.as_ref(), command);
    result.map_err(|error| complete_error(session, target.as_ref(), error))
}

fn select_target(session: &mut Session, command: &Command) -> Result<Option<Target>, CommandError> {
    CommandProperties::of(command).select_target(session).map_err(|error| error.complete(&session.ui.caller))
}

/// Runs the command until it ends or a signal aborts it. Two futures that never finish print notices meanwhile.
fn run_until_aborted(session: &Session, target: Option<&Target>, command: &Command) -> Result<Exit, CommandError> {
    let interruption = &session.interruption;
    let properties = CommandProperties::of(command);
    warn_of_unused_connection_flags(session, properties.connection_flags);

    let shows_idle_notice = session.settings.terminal && !session.settings.quiet && !properties.may_be_silent;
    let target_to_lock = if properties.effect.takes_lock() { target } else { None };
    let run = async || commands::run(session, target, command).await;

    let mut cleanup_guard = None;
    let result = start_runtime()?.block_on(async {
        let aborted = async {
            interruption.wait_for_drop().await;
            // `select!` now drops the command, which can take seconds, for example to stop a job. The guard makes the
            // signal thread wait for that before it ends the process.
            cleanup_guard = Some(interruption.postpone_abort());
        };
        tokio::select! {
            biased;
            () = aborted => result_of_abort(interruption),
            done = Box::pin(lock_wait::run(session, target_to_lock, run)) => done,
            never = ui::idle_notice::show_when_idle(), if shows_idle_notice => match never {},
            never = acknowledge_interruption(session), if session.settings.terminal => match never {},
        }
    });
    ui::idle_notice::clear();
    result
}

/// Returns the result of an aborted command: an error to print, unless the command ends quietly.
fn result_of_abort(interruption: &Interruption) -> Result<Exit, CommandError> {
    if interruption.is_quiet() { Ok(Exit::Interrupted) } else { Err(interruption.abort_error()) }
}

/// Answers Ctrl-C for a command that first finishes what it has started.
/// Never returns, so that it does not end the `select!` that also runs the command.
async fn acknowledge_interruption(session: &Session) -> Infallible {
    session.interruption.wait().await;
    // The command first gets a moment to stop, or to print its own answer.
    clock::sleep(ACKNOWLEDGEMENT_DELAY).await;
    if session.interruption.needs_acknowledgement() {
        session.ui.warn("stopping after the current step; press Ctrl-C again to stop immediately");
    }
    std::future::pending().await
}

/// Warns if connection flags were typed for a command that uses the credentials in the state directory.
fn warn_of_unused_connection_flags(session: &Session, usage: ConnectionFlags) {
    let are_unused = match usage {
        ConnectionFlags::Accepted => false,
        ConnectionFlags::Ignored => true,
        ConnectionFlags::NeedEndpoint => session.settings.reach.endpoints.is_empty(),
    };
    // These are the flags that suggested commands repeat: the connection flags and `--state-dir`.
    let typed_flags = &session.settings.repeated;
    let connection_flags = typed_flags.iter().filter(|(flag, _)| *flag != "state-dir");
    let flags: Vec<String> = connection_flags.map(|(flag, _)| format!("--{flag}")).collect();
    if are_unused && !flags.is_empty() {
        let flags = flags.join(" and ");
        session.ui.warn(format!("warning: this command uses the credentials in the state directory, not {flags}"));
    }
}

fn start_runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    // One thread: commands mostly wait, and `bench` shares the machine with the nodes that it measures.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CommandError::failed("cannot start the runtime").because(&error))
}

fn complete_error(session: &Session, target: Option<&Target>, error: CommandError) -> CommandError {
    ClusterHandle::explain_expiry(session, target, error.complete(&session.ui.caller))
}

fn report(error: &CommandError) -> Exit {
    ui::print_error(error);
    error.exit()
}

/// Rejects the global options that this command would ignore or misread.
fn check_global_options(cli: &Cli) -> Result<(), CommandError> {
    let is_report_format = cli.global.output.is_of_reports();
    let is_plan = matches!(
        cli.command,
        Command::Cluster(cluster::Command::Plan(_)) | Command::Terraform(terraform::Command::Plan(_))
    );
    let is_supported =
        matches!(cli.command, Command::Verify(_)) || (is_plan && cli.global.output == OutputFormat::Markdown);
    if is_report_format && !is_supported {
        return Err(CommandError::usage(
            "only kvctl verify supports sarif and junit, and only verify and plan support markdown",
        )
        .hint("use -o table, -o json or -o jsonl"));
    }
    if cli.global.lock_timeout.is_some() && matches!(cli.command, Command::Lock(_)) {
        return Err(CommandError::usage("--lock-timeout is for commands that change a cluster")
            .hint("to limit the wait for this lock, use --wait"));
    }
    Ok(())
}
