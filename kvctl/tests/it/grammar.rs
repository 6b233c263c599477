//! Checks that a table of command lines covers kvctl's grammar, so that a new command cannot be left out.

use clap::{Command, CommandFactory};
use kvctl::cli::Cli;

/// Asserts that each command of the help begins one of `lines`.
#[track_caller]
pub(crate) fn assert_covers_every_command<'a>(lines: impl IntoIterator<Item = &'a str>) {
    let mut missing = command_paths(&Cli::command());
    for line in lines {
        missing.retain(|path| !format!("{line} ").starts_with(path));
    }
    assert!(missing.is_empty(), "these commands have no row: {missing:?}");
}

/// Returns the paths of the commands below `parent`, each word followed by a space.
fn command_paths(parent: &Command) -> Vec<String> {
    if !parent.has_subcommands() {
        return vec![String::new()];
    }

    let mut paths = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        paths.extend(command_paths(command).iter().map(|rest| format!("{} {rest}", command.get_name())));
    }
    paths
}

#[test]
#[should_panic(expected = "kv put")]
fn a_missing_command_is_reported() {
    assert_covers_every_command(["kv get key"]);
}
