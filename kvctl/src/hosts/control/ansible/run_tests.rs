//! Runs a fake Ansible to test the handling of events, failures and timeouts.

use serde_json::json;

use super::*;

async fn run(script: &str, limit: Duration) -> (Result<PlaybookResult, String>, usize) {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("ansible-playbook");
    let script = format!("#!/bin/sh\nif [ \"$1\" = --version ]; then echo 'x [core 2.19.0]'; exit; fi\n{script}\n");
    testkit::executable::write(&path, script);
    let program = AnsibleBinary::find(Some(&path), &[]).await.expect("found");
    let state = ClusterDir::new(&dir.path().join("state"), &"prod".parse().expect("a name"));
    let workspace = AnsibleWorkspace::prepare(&state, program, &json!({"all": {}})).expect("prepared");
    let mut events = 0;
    let only = ["a1".to_owned(), "b1".to_owned()];
    let variables = json!({"kvstore_delete_data": true});
    let playbook = Playbook { name: "bootstrap.yml", only: &only, variables, check: true, limit };
    let done = workspace.run(&playbook, &mut |_| events += 1).await;
    let dir = dir.path().display().to_string();
    (done.map_err(|error| error.to_string().replace(&dir, "DIR")), events)
}

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn reports_changed_tasks() {
    let (done, events) = run(
        r#"echo '{"event":"result","host":"a1","task":"Copy","state":"changed"}'
        echo '{"event":"result","host":"b1","task":"Copy","state":"ok"}'
        echo '{"event":"end","hosts":{"a1":{"ok":1,"changed":1,"failures":0,"unreachable":0,"rescued":0}}}'"#,
        LONG_TIMEOUT,
    )
    .await;
    let done = done.expect("good");
    assert_eq!((done.changes.as_slice(), events), (&[("a1".to_owned(), "Copy".to_owned())][..], 3));
}

#[tokio::test]
async fn reports_last_failure_of_each_failed_host() {
    let (done, _) = run(
        r#"cat <<'END'
{"event":"result","host":"a1","task":"Try","state":"failed","words":"made up for"}
{"event":"result","host":"b1","task":"Start","state":"failed","words":"no"}
{"event":"result","host":"b1","task":"Say why","state":"failed","words":"kvnode does not listen\nport taken"}
{"event":"end","hosts":{"a1":{"ok":1,"changed":0,"failures":0,"unreachable":0,"rescued":1},"b1":{"ok":1,"changed":0,"failures":1,"unreachable":0,"rescued":1}}}
END
        exit 2"#,
        LONG_TIMEOUT,
    )
    .await;
    insta::assert_snapshot!(done.expect_err("failed"), @r#"
    bootstrap.yml failed on b1, at "Say why":
      kvnode does not listen
      port taken
    "#);
}

#[tokio::test]
async fn reports_early_exit_and_timeout() {
    let (done, _) = run("echo \"ERROR! $* cannot be\" >&2; exit 4", LONG_TIMEOUT).await;
    insta::assert_snapshot!(done.expect_err("failed"), @r#"bootstrap.yml ended early (exit status: 4): ERROR! --inventory hosts.json bootstrap.yml --limit a1,b1 --check --extra-vars {"kvstore_delete_data":true} cannot be"#);
    let (done, _) = run("exec sleep 600", Duration::from_millis(50)).await;
    assert_eq!(done.expect_err("late"), "bootstrap.yml did not finish in 0 s");
}
