//! Recognizes the lines of a message that contain a command, so that `wrap` leaves them to the terminal.
//!
//! A line break inside a command would end it when it is pasted. Prose that is taken for a command only looks worse.

use std::sync::OnceLock;

use crate::advice::{Grammar, find_commands};

/// The other programs whose command lines appear in messages.
const PROGRAMS: &str = "age age-keygen ansible-playbook aws cargo chmod chown curl docker grep helm journalctl kill \
    kubectl kvnode loginctl make mkdir prometheus ssh ssh-keygen sudo systemctl terraform terragrunt tofu";

/// The last error of a run is printed without a `Ui`, so the grammar is kept here.
static GRAMMAR: OnceLock<Grammar> = OnceLock::new();

pub(super) fn set_grammar(grammar: Grammar) {
    GRAMMAR.get_or_init(|| grammar);
}

pub(super) fn has_command(line: &str) -> bool {
    let has_kvctl_command =
        line.contains("kvctl ") && GRAMMAR.get().is_none_or(|grammar| !find_commands(grammar(), line).is_empty());
    has_kvctl_command || PROGRAMS.split(' ').any(|program| runs_program(line, program))
}

/// Whether the program's name stands where a command begins, or has an option after it.
fn runs_program(line: &str, program: &str) -> bool {
    line.match_indices(program).any(|(start, _)| {
        let before = &line[..start];
        let after = &line[start + program.len()..];
        let is_introduced =
            before.is_empty() || [": ", "  ", "`", "(", "run ", "then "].iter().any(|lead| before.ends_with(lead));
        (is_introduced && after.starts_with(' ')) || (before.ends_with([' ', '/']) && after.starts_with(" -"))
    })
}
