//! kvctl: the operator's command line for kvstore clusters.
//!
//! Each subject has one directory, and `docs/architecture.md` has their order. `cli` has one file for each command.
//! Only `settings` resolves settings, only `error` turns errors into text and exit codes, and only `main` exits the
//! process. Data goes to standard output and everything else to standard error.

// The futures of `cluster up` nest deeper than the compiler allows by default.
#![recursion_limit = "256"]
#![cfg_attr(not(feature = "aws"), expect(dead_code, reason = "the build with AWS finds what nothing uses"))]

pub mod advice;
#[cfg_attr(not(feature = "aws"), path = "aws/without_sdk.rs")]
mod aws;
pub mod bench;
pub mod cli;
mod cluster;
pub mod context;
mod data;
mod drill;
mod error;
mod exit_code;
mod hosts;
mod interruption;
mod kubernetes;
mod lifecycle;
mod local;
pub mod nodes;
mod platform;
mod proc_files;
mod roll;
mod routes;
pub mod session;
mod settings;
mod shell;
pub mod state;
pub mod tools;
mod ui;
mod units;
mod user_file;
mod verify;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::exit_code::Exit;

/// Runs a command line and returns its exit code. After SIGTERM or SIGHUP, the process dies of that signal instead.
#[must_use]
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    // `__guard` and `__sweep` are helper processes of a `kvctl lock` job. They bypass the parser, because building it
    // would be most of their start-up time.
    match arguments.as_slice() {
        [_, command] if command == "__guard" => return cli::invocation::run_guard(),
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
    let code = cli::invocation::run(cli);
    // If SIGTERM or SIGHUP stopped the command, the process dies of it here, after all cleanup.
    data::job::signals::raise_deferred();
    code
}
