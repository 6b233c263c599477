//! kvctl: the operator's command line for kvstore clusters.
//!
//! `cli` is the grammar, and `commands` has one file per command. `cluster` and `data` implement the operations,
//! `infra` plans them, and `provider` executes them. `docs/architecture.md` has the order of all modules. Only
//! `settings` resolves settings, only `error` turns errors into text and exit codes, and only `main` exits the process.
//! Data goes to standard output and everything else to standard error.

pub mod advice;
pub mod bench;
pub mod cli;
mod cluster;
pub mod commands;
mod compat;
pub mod context;
mod data;
pub mod drill;
pub mod error;
#[cfg(test)]
#[path = "../tests/it/executable.rs"]
mod executable;
pub mod exit_code;
mod platform;
pub mod provider;
pub mod rolling;
mod routes;
mod runner;
pub mod session;
pub mod settings;
mod shell;
pub mod state;
pub mod ui;
pub mod units;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::cli::{Cli, Command};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::settings::{Environment, Settings};

/// Runs a command line and returns its exit code. `lock` and `kv watch` may instead die of a signal that they received.
#[must_use]
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    // Building the parser would be most of the start-up time of a job's helper processes.
    match arguments.as_slice() {
        [_, command] if command == "__guard" => return exit_code_of(run_guard()),
        [_, command, job] if command == "__sweep" => {
            data::job::watchdog::sweep(job);
            return Exit::Ok.into();
        }
        _ => {}
    }
    let cli = match cli::parse(&arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // clap also reports `--help` and `--version` as errors. A closed pipe is ignored.
            drop(error.print());
            return if error.use_stderr() { Exit::Usage.into() } else { Exit::Ok.into() };
        }
    };
    let code = exit_code_of(execute(&cli));
    data::job::signals::raise_deferred();
    code
}

fn exit_code_of(result: Result<ExitCode, CommandError>) -> ExitCode {
    result.unwrap_or_else(|error| {
        ui::print_error(&error);
        error.exit().into()
    })
}

fn start_runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    // One thread: commands mostly wait, and `bench` shares the machine with the nodes that it measures.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CommandError::failed("cannot start the runtime").because(&error))
}

fn run_guard() -> Result<ExitCode, CommandError> {
    start_runtime()?.block_on(commands::run_guard()).map(ExitCode::from)
}

fn execute(cli: &Cli) -> Result<ExitCode, CommandError> {
    if let Command::Detach(detach) = &cli.command {
        return Err(commands::detach(detach));
    }
    if let Command::Guard = &cli.command {
        return run_guard();
    }
    let runtime = start_runtime()?;
    check_output_format(cli)?;
    let settings = Settings::resolve(&cli.global, &Environment::of_process())?;
    let session = Session::with_grammar(cli::grammar, settings);
    if let Command::Lock(lock) = &cli.command {
        let result = runtime.block_on(commands::run_locked(&session, lock));
        return result.map(ExitCode::from).map_err(|error| complete_error(&session, error));
    }
    if commands::is_read_only_command(&cli.command) {
        session.interruption.end_quietly();
    }
    let shows_waits = session.settings.terminal && !session.settings.quiet && !commands::may_be_silent(&cli.command);
    let result = runtime.block_on(async {
        tokio::select! {
            done = commands::run(&session, &cli.command) => done,
            never = ui::idle_notice::show_when_idle(), if shows_waits => match never {},
            () = await_interrupt(&session) => match session.interruption.is_quiet() {
                true => Ok(Exit::Interrupted),
                false => Err(CommandError::new(Exit::Interrupted, "interrupted")
                    .hint(format!("operations that had started may still be running; {}", session.interruption.advice()))),
            },
        }
    });
    ui::idle_notice::clear();
    result.map(ExitCode::from).map_err(|error| complete_error(&session, error))
}

fn complete_error(session: &Session, error: CommandError) -> CommandError {
    cluster::dispatch::ClusterHandle::explain_expiry(session, error.complete(&session.ui.caller))
}

/// Rejects the report-only output formats for every command except `verify`.
fn check_output_format(cli: &Cli) -> Result<(), CommandError> {
    if cli.global.output.is_of_reports() && !matches!(cli.command, Command::Verify(_)) {
        return Err(CommandError::usage("only kvctl verify supports the formats sarif, junit and markdown")
            .hint("use -o table, -o json or -o jsonl"));
    }
    Ok(())
}

/// Completes when the command must be aborted: at the first Ctrl-C, or at the second if it can stop gracefully.
async fn await_interrupt(session: &Session) {
    loop {
        // If the handler cannot be installed, the default action of SIGINT still terminates the process.
        if tokio::signal::ctrl_c().await.is_err() {
            return std::future::pending().await;
        }
        if !session.interruption.accept() {
            return;
        }
    }
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::settings::endpoint as reach;

// Names of release 0.4.0.
#[doc(hidden)]
pub use self::settings::endpoint;
