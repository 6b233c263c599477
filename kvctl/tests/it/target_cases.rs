//! Turns `target_cases.txt` into command lines that select a second cluster, in each way that their grammar offers.
//!
//! The tests of local clusters and of AWS share it.

use clap::CommandFactory;
use kvctl::cli::Cli;

pub(crate) const SELECTED: &str = "shop-chosen";
pub(crate) const SECOND: &str = "shop-second";
/// The specification of the second cluster. It is also every command's standard input.
pub(crate) const SECOND_FILE: &str = "second.yaml";

/// A way to select a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selector {
    Name,
    File,
    Stdin,
    Context,
}

pub(crate) struct TargetCase {
    pub(crate) line: String,
    /// `None` if the command is stopped once it has printed the text.
    pub(crate) exit: Option<i32>,
    pub(crate) text: &'static str,
}

/// Returns the cases of a suite whose commands have this selector.
pub(crate) fn cases(suite: &str, selector: Selector) -> Vec<TargetCase> {
    let grammar = Cli::command();
    let mut cases = Vec::new();
    for [_, exit, line, text] in rows().filter(|row| row[0] == suite) {
        let command = line.split(' ').fold(&grammar, |parent, word| parent.find_subcommand(word).unwrap_or(parent));
        let takes_name = command.get_positionals().any(|arg| arg.get_id() == "name" && !arg.is_required_set())
            && !line.starts_with("token ");
        let takes_file = command.get_arguments().any(|arg| arg.get_id() == "file" && arg.get_short() == Some('f'));
        let line = match selector {
            Selector::Name if takes_name => format!("--yes {line} {SECOND}"),
            Selector::File if takes_file => format!("--yes {line} -f {SECOND_FILE}"),
            Selector::Stdin if takes_file => format!("--yes {line} -f -"),
            Selector::Context => format!("--yes --context {SECOND} {line}"),
            _ => continue,
        };
        let exit = if exit == "-" { None } else { Some(exit.parse().expect("an exit code")) };
        cases.push(TargetCase { line, exit, text });
    }
    assert!(!cases.is_empty(), "{suite} has no case for {selector:?}");
    cases
}

/// Returns the suite, exit code, command line and text of each row.
pub(crate) fn rows() -> impl Iterator<Item = [&'static str; 4]> {
    let lines = include_str!("target_cases.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>().try_into().expect("four columns"))
}
