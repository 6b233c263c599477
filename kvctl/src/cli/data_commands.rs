//! Parses the commands that scripts run in loops, with a grammar that has only them.
//!
//! Building the whole grammar would be a third of their run time. Help and errors always come from the whole one.

use std::ffi::OsString;

use clap::{Parser, Subcommand};

use super::commands::{backup, kv, lock};
use super::{Cli, Command, GlobalArgs};

#[derive(Parser)]
struct DataCli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: DataCommand,
}

#[derive(Subcommand)]
enum DataCommand {
    #[command(subcommand)]
    Kv(kv::Command),
    Lock(lock::LockArgs),
    Backup(backup::BackupArgs),
    Restore(backup::restore::RestoreArgs),
}

/// Returns `None` for any other command, and for an invalid command line.
pub(super) fn parse(arguments: &[OsString]) -> Option<Cli> {
    if !arguments.iter().filter_map(|argument| argument.to_str()).any(DataCommand::has_subcommand) {
        return None;
    }

    let DataCli { global, command } = DataCli::try_parse_from(arguments).ok()?;
    let command = match command {
        DataCommand::Kv(command) => Command::Kv(command),
        DataCommand::Lock(arguments) => Command::Lock(arguments),
        DataCommand::Backup(arguments) => Command::Backup(arguments),
        DataCommand::Restore(arguments) => Command::Restore(arguments),
    };
    Some(Cli { global, command })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_the_result_of_the_whole_grammar_or_none() {
        let words = ["kv", "get", "lock", "backup", "restore", "context", "--context", "-q", "--", "--help"];
        let mut parsed_lines = 0;
        for line in words.iter().flat_map(|first| words.iter().map(move |second| format!("kvctl {first} {second} key")))
        {
            for line in [line.clone(), format!("{line} -- true"), line.replace(" key", "")] {
                let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
                let Some(quick) = parse(&arguments) else { continue };
                let whole = Cli::try_parse_from(&arguments).expect(&line);
                assert_eq!(format!("{quick:?}"), format!("{whole:?}"), "{line}");
                parsed_lines += 1;
            }
        }
        assert!(parsed_lines > 20, "{parsed_lines}");
    }
}
