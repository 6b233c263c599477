//! Data goes to stdout and everything else to stderr. A closed pipe is not an error.

use std::io::Read;
use std::process::Stdio;

use crate::command::TestHome;

/// Returns a pipe whose reader has already left.
pub(crate) fn closed_pipe() -> std::io::PipeWriter {
    std::io::pipe().expect("a pipe").1
}

#[test]
fn json_is_one_document_on_standard_output() {
    let home = TestHome::new();
    for line in ["cluster plan -o json", "cluster list -o json", "context list -o json", "doctor -o json"] {
        let run = home.run(line);
        let parsed: Result<serde_json::Value, _> = serde_json::from_str(&run.stdout);
        assert!(parsed.is_ok(), "{line}: {run}");
    }
}

#[test]
fn errors_leave_standard_output_empty() {
    let home = TestHome::new();
    for line in ["kv get x -o json", "cluster status -o json", "context use nobody", "nonsense"] {
        let run = home.run(line);
        assert_eq!(run.stdout, "", "{line}: {run}");
        assert!(run.stderr.starts_with("error: "), "{line}: {run}");
    }
}

#[test]
fn closed_stdout_is_not_an_error() {
    let home = TestHome::new();
    let mut child = home.command("completions bash").stdout(Stdio::piped()).spawn().expect("kvctl runs");
    let mut stdout = child.stdout.take().expect("piped");
    let mut first = [0; 1];
    stdout.read_exact(&mut first).expect("it writes");
    drop(stdout);
    assert!(child.wait().expect("it ends").success());
}

#[test]
fn prints_completions_and_man_page() {
    let home = TestHome::new();
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let run = home.run(&format!("completions {shell}"));
        assert!(run.exit == 0 && run.stdout.contains("kvctl"), "{shell}: {run}");
    }
    let man = home.run("man");
    assert!(man.exit == 0 && man.stdout.contains(".TH kvctl"), "{man}");
}
