//! Tests output handling, interruption and exit codes, with a shell script in Terraform's place.

use std::cell::Cell;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use super::*;

/// Waits for SIGINT. If none arrives within a minute it exits with success, which fails the test.
const WAIT_FOR_SIGINT: &str =
    "trap 'echo asked >&2; exit 1' INT; echo ready; for _ in $(seq 3000); do sleep 0.02; done";

fn shell(script: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]);
    command
}

/// Runs a script and returns its events and result. With `interrupt`, interrupts it after its first line.
async fn run(script: &str, interrupt: bool, deadline: Option<Duration>) -> (Vec<String>, Result<i32, Error>) {
    let dir = tempfile::tempdir().expect("a folder");
    let event_count = Cell::new(0);
    let mut lines = Vec::new();
    let mut sink = |event: &TerraformEvent| {
        event_count.set(event_count.get() + 1);
        lines.push(serde_json::to_string(event).expect("plain"));
    };
    let deadline = deadline.map(|time| clock::monotonic_now() + time);
    let mut watched = RunControl { sink: &mut sink, asked: &|| interrupt && event_count.get() > 0, deadline };
    let log = dir.path().join("log");
    let result = run_with_events(shell(script), "apply", &log, &[0, 2], &mut watched).await;
    (lines, result)
}

#[tokio::test]
async fn delivers_all_lines_and_truncates_long_ones() {
    let (lines, result) =
        run("echo one; printf '%2000000d\\n' 7; echo '{\"type\":\"new\"}'; exit 2", false, None).await;
    assert!(matches!(result, Ok(2)), "{result:?}");
    assert_eq!(lines[0], r#"{"event":"text","line":"one"}"#);
    assert!(lines[1].len() < MAX_LINE_BYTES + 100, "{}", lines[1].len());
    assert_eq!(lines[2..], [r#"{"event":"other","kind":"new","message":""}"#]);
}

#[tokio::test]
async fn interrupt_and_deadline_send_one_sigint() {
    // A background job starts with SIGINT ignored. Children inherit that, and a shell cannot trap an ignored signal.
    // Installing a handler, as kvctl does, gives children the default action instead.
    let _handler = signal(SignalKind::interrupt()).expect("a handler for SIGINT");
    for (interrupt, deadline, late) in [(true, None, false), (false, Some(Duration::from_millis(300)), true)] {
        let (lines, result) = run(WAIT_FOR_SIGINT, interrupt, deadline).await;
        assert_eq!(lines.iter().filter(|line| line.contains("asked")).count(), 1, "{lines:?}");
        assert!(
            matches!(result, Err(Error::Stopped { late: found, changed: false, .. }) if found == late),
            "{result:?}"
        );
    }
}

#[tokio::test]
async fn failure_includes_diagnostics_and_output() {
    let wrong = r#"{"type":"diagnostic","diagnostic":{"severity":"error","summary":"wrong","detail":"very"}}"#;
    let warned = r#"{"type":"diagnostic","diagnostic":{"severity":"warning","summary":"odd"}}"#;
    let done = r#"{"type":"apply_complete","hook":{"resource":{"addr":"a"}}}"#;
    let (_, result) =
        run(&format!("echo '{done}'; echo '{warned}'; echo '{wrong}'; echo last; exit 1"), false, None).await;
    let Err(Error::Failed { diagnostics, words, changed, .. }) = result else { panic!("{result:?}") };
    let summaries: Vec<&str> = diagnostics.iter().map(|one| one.summary.as_str()).collect();
    assert_eq!((summaries, words, changed), (vec!["wrong"], vec!["last".to_owned()], true));
    let (_, result) = run("kill -9 $$", false, None).await;
    let Err(Error::Failed { words, .. }) = result else { panic!("{result:?}") };
    assert!(words[0].contains("signal: 9"), "{words:?}");
}

#[tokio::test]
async fn detects_state_lock_in_events_and_text() {
    let event = r#"{"type":"diagnostic","diagnostic":{"severity":"error","summary":"Error acquiring the state lock","detail":"x\nLock Info:\n  ID: 7\n  Who: me@here"}}"#;
    let words = "│ Error: Error acquiring the state lock\n│ \n│ Lock Info:\n│   ID:        7\n│   Who:       me@here\n";
    for script in [format!("cat <<'X'\n{event}\nX\nexit 1"), format!("cat >&2 <<'X'\n{words}X\nexit 1")] {
        let (_, result) = run(&script, false, None).await;
        let Err(Error::Locked(lock)) = result else { panic!("{result:?}") };
        assert_eq!((lock.id.as_str(), lock.who.as_str()), ("7", "me@here"));
    }
}

#[tokio::test]
async fn capture_bounds_output_and_reports_failure() {
    assert_eq!(capture(shell("echo hello"), "show", 100).await.expect("an answer"), "hello\n");
    let long = capture(shell("printf '%200d' 1"), "show", 100).await.expect_err("too long");
    assert_eq!(long.to_string(), "cannot read the output of terraform show: it is longer than 100 bytes");
    let failed = capture(shell("echo why >&2; exit 1"), "show", 100).await;
    assert!(matches!(&failed, Err(Error::Failed { words, .. }) if words == &["why"]), "{failed:?}");
}
