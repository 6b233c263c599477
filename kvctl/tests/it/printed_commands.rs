//! Parses the kvctl commands in any output with kvctl's own grammar. The harnesses of all test programs call it.
//!
//! A command that lacks an argument is only a mention, and a placeholder may stand for any value. `advice` checks that
//! the commands in the sources are complete.

use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use kvctl::cli::Cli;

/// Returns the kvctl commands in a text, in order.
pub(crate) fn find_commands(text: &str) -> Vec<kvctl::advice::FoundCommand> {
    kvctl::advice::find_commands(kvctl::cli::grammar(), text)
}

/// The characters that end a command inside JSON, XML, Markdown, a script or a terminal's output.
const DELIMITERS: [char; 9] = ['"', '\\', '<', '&', '|', '`', '\r', '\n', '\x1b'];

#[track_caller]
pub(crate) fn assert_valid(output: &str) {
    let invalid = find_invalid(output);
    assert!(invalid.is_empty(), "kvctl has printed a command that it refuses:\n{}", invalid.join("\n"));
}

/// Returns each command that kvctl would refuse, with the reason.
pub(crate) fn find_invalid(output: &str) -> Vec<String> {
    // A JUnit report has the title `kvctl verify CLUSTER`, which is no command.
    let output = output.replace(" name=\"kvctl ", "");
    let pieces = output.split(DELIMITERS).filter(|piece| piece.contains("kvctl ") && !piece.contains("Usage:"));
    let commands = pieces.flat_map(find_commands).filter(|found| !found.path.is_empty());
    // Progress displays repeat their lines.
    let distinct: std::collections::BTreeSet<Vec<String>> = commands.map(|found| found.words).collect();
    distinct.iter().filter_map(|words| Some(format!("{}: {}", words.join(" "), refusal(words)?))).collect()
}

fn refusal(words: &[String]) -> Option<clap::Error> {
    let error = Cli::try_parse_from(words).err()?;
    let is_tolerated = match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::MissingSubcommand
        | ErrorKind::MissingRequiredArgument => true,
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            let value = error.get(ContextKind::InvalidValue).map(ToString::to_string).unwrap_or_default();
            value.contains(['{', '[']) || value.chars().all(|letter| letter.is_ascii_uppercase())
        }
        _ => false,
    };
    (!is_tolerated).then_some(error)
}
