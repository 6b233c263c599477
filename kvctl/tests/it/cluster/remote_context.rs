//! kvctl on a machine that did not create the cluster, with only endpoints, a CA certificate and a token.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use testkit::wait::eventually;

use super::local::LocalTestCluster;
use crate::command::TestHome;

/// Returns a second home directory with copies of the credentials, and the flags that use them.
pub(crate) fn remote_home(local: &LocalTestCluster) -> (TestHome, String) {
    let (endpoints, ca_pem, token) = local.credentials();
    let home = TestHome::new();
    fs::write(home.path().join("ca.pem"), ca_pem).expect("written");
    fs::write(home.path().join("token"), token).expect("written");
    fs::set_permissions(home.path().join("token"), fs::Permissions::from_mode(0o600)).expect("closed");
    (home, format!("--endpoint {} --ca-file ca.pem --token-file token", endpoints.join(",")))
}

#[track_caller]
fn assert_exit_code(home: &TestHome, code: i32, line: &str) -> String {
    let run = home.run(line);
    assert_eq!(run.exit, code, "kvctl {line}: {run}");
    run.to_string()
}

#[test]
fn remote_context_supports_only_api_commands() {
    let local = LocalTestCluster::started();
    let (home, flags) = remote_home(&local);
    let reported = assert_exit_code(&home, 0, &format!("context add prod {flags}"));
    assert!(reported.contains("added prod"), "{reported}");
    assert_exit_code(&home, 0, "kv put greeting hello");
    assert_eq!(local.succeeds("kv get greeting"), "hello");
    for (line, expected) in [
        ("cluster status", "HEALTHY  prod: 3 of 3 nodes, epoch 1"),
        ("cluster list", "prod"),
        ("node list", "127.0.3.1"),
        ("ring show", "epoch 1"),
        ("context show", "remote"),
        ("doctor", "prod: certificates"),
        ("bench --duration 1s --warmup 0s -c 1 --keys 10 --fail-on-errors", "connections"),
    ] {
        let reported = assert_exit_code(&home, 0, line);
        assert!(reported.contains(expected), "kvctl {line}: {reported}");
    }
    for line in ["cluster up prod", "cluster down", "logs", "certs show", "token rotate", "rolling-restart"] {
        let refused = home.run(line);
        assert!([2, 13].contains(&refused.exit) && refused.stderr.contains("nothing was changed"), "{line}: {refused}");
    }
    for (line, alternatives) in [
        ("certs renew", ["docker compose up renews", "helm upgrade"]),
        ("rolling-restart", ["docker compose restart", "podAnnotations"]),
    ] {
        let refused = assert_exit_code(&home, 2, line);
        assert!(alternatives.iter().all(|it| refused.contains(it)), "kvctl {line}: {refused}");
    }
    local.kill([&local.pids()["c1"]]);
    eventually("the others take it for dead", || home.run("cluster status").exit == 10);
    let reported = assert_exit_code(&home, 10, "cluster status");
    assert!(reported.starts_with("DEGRADED  prod: "), "{reported}");
    // The advice must omit commands that work only on the machine that created the cluster.
    assert!(
        reported.contains("kvctl doctor") && !reported.contains("kvctl cluster up") && !reported.contains("kvctl logs"),
        "{reported}"
    );
    assert_exit_code(&home, 0, "context delete prod");
    assert_eq!(local.pids().len(), 2);
}

#[test]
fn status_has_a_verdict_when_no_node_responds() {
    let local = LocalTestCluster::started();
    let (home, flags) = remote_home(&local);
    assert_exit_code(&home, 0, &format!("context add prod {flags}"));
    fs::write(home.path().join("token"), "kv_r_wrong").expect("written");
    assert_exit_code(&home, 15, "cluster status");

    local.succeeds("cluster down");
    let reported = assert_exit_code(&home, 11, "cluster status");
    assert!(reported.starts_with("UNAVAILABLE  prod: "), "{reported}");
    let status: Value = serde_json::from_str(&home.run("cluster status -o json").stdout).expect("a document");
    assert!(status["verdict"] == "unavailable" && status["certain"] == false, "{status}");
}

#[test]
fn listings_mark_the_cluster_that_commands_use() {
    let home = TestHome::new();
    for name in ["one", "two"] {
        let flags = format!("--endpoint https://{name}.invalid --ca-file ca.pem --token-file token --unchecked");
        assert_exit_code(&home, 0, &format!("context add {name} {flags}"));
    }

    for list in ["context list", "cluster list"] {
        for (variable, selected) in [
            (("KVCTL_CONTEXT", ""), [false, true]),
            (("KVCTL_CONTEXT", "one"), [true, false]),
            (("KVCTL_CONTEXT", "typo"), [false, false]),
            (("KVCTL_ENDPOINT", "https://three.invalid"), [false, false]),
        ] {
            let table = home.run_with(list, &[variable]);
            assert!(table.stdout.lines().skip(1).map(|row| row.contains('*')).eq(selected), "{table}");
            assert_eq!(table.stderr.contains("overrides the current context"), !selected[1], "{table}");

            let json = home.run_with(&format!("{list} -o json"), &[variable]).stdout;
            let rows: [Value; 2] = serde_json::from_str(&json).expect("two rows");
            assert_eq!(rows.each_ref().map(|row| row["selected"] == true), selected, "{json}");
            assert_eq!(rows.each_ref().map(|row| row["current"] == true), [false, true], "{json}");
        }
    }
}

#[test]
fn flags_and_env_vars_work_without_a_context() {
    let local = LocalTestCluster::started();
    let (home, flags) = remote_home(&local);
    assert_exit_code(&home, 0, &format!("kv put greeting hello {flags}"));
    let (endpoints, ..) = local.credentials();
    let shell = [("KVCTL_ENDPOINT", endpoints[0].as_str()), ("KVCTL_CA_FILE", "ca.pem"), ("KVCTL_TOKEN_FILE", "token")];
    let got = home.run_with("kv get greeting", &shell);
    assert_eq!((got.exit, got.stdout.as_str()), (0, "hello"), "{got}");
    assert!(!home.path().join("state/contexts.json").exists());
    assert_exit_code(&home, 2, &format!("kv get greeting --endpoint {}", endpoints[0]));
    fs::write(home.path().join("token"), "kv_r_wrong").expect("written");
    let refused = assert_exit_code(&home, 15, &format!("context add prod {flags}"));
    assert!(refused.contains("check that the token belongs to this cluster"), "{refused}");
}

#[test]
fn rotated_admin_token_stays_valid_until_revoked() {
    let local = LocalTestCluster::started();
    let (home, flags) = remote_home(&local);
    assert_exit_code(&home, 0, &format!("context add prod {flags}"));
    let (.., old) = local.credentials();
    let reported = local.exits(0, "token rotate");
    let (.., new) = local.credentials();
    assert!(old != new && reported.contains("kvctl token revoke kvctl.previous"), "{reported}");
    assert_exit_code(&home, 0, "kv put greeting hello");
    local.exits(0, "kv get greeting");
    local.follow_hint(&reported, "until you revoke it: ");
    eventually("the old token is revoked", || home.run("kv get greeting").exit == 15);
    local.exits(0, "kv get greeting");
    local.exits(0, "token rotate --end-old");
    local.exits(0, "kv get greeting");
    assert_eq!(local.succeeds("token list").lines().count(), 2);
}
