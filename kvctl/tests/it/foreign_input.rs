//! Files and arguments that are oversized, or that carry escape sequences.
//!
//! They are bad input, so the error names them, and shows nothing that a terminal would act on.

use std::fs;

use crate::command::TestHome;

const PLAN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/two-groups/plan.json");

#[test]
fn oversized_file_is_bad_input_and_no_fault_of_the_state_directory() {
    let home = TestHome::new();
    fs::write(home.path().join("large.yaml"), "# a comment\n".repeat(2 << 20)).expect("written");
    fs::copy(PLAN, home.path().join("plan.json")).expect("copied");
    for command in ["cluster plan -f", "verify sg-rules plan.json -f", "verify sg-rules plan.json --baseline"] {
        let run = home.run(&format!("{command} large.yaml"));
        assert!(run.exit == 2 && run.stderr.contains("large.yaml") && !run.stderr.contains("--state-dir"), "{run}");
    }
}

#[test]
fn escape_sequences_and_reversed_text_do_not_reach_the_output() {
    let home = TestHome::new();
    fs::write(home.path().join("cluster.yaml"), r#""\e]0;title\a\u202e": 1"#).expect("written");
    let plan =
        fs::read_to_string(PLAN).expect("an example").replace("aws_security_group.", "aws_security_group.\u{202e}");
    fs::write(home.path().join("plan.json"), plan).expect("written");

    for line in ["cluster plan -f cluster.yaml", "context use \x1b]0;title\x07\u{202e}", "verify sg-rules plan.json"] {
        let output = home.run(line).to_string().replace(line, "");
        assert!(!output.contains(['\x1b', '\x07', '\u{202e}']), "{output:?}");
    }
}
