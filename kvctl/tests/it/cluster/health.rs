//! kvctl reports a lost quorum in every command, and refuses changes that would make a cluster worse.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, write_private};
use kvclient::{Client, Config};
use testkit::wait::eventually;

use super::lifecycle::{check_keys, write_keys};
use super::local::LocalTestCluster;
use crate::command::TestHome;

/// Runs kvctl on a pseudo-terminal, types a line, and returns the exit code.
pub(crate) fn on_a_terminal(kvctl: &Command, typed: &str) -> Option<i32> {
    let terminal = nix::pty::openpty(None, None).expect("a pseudo-terminal");
    let stream = || terminal.slave.try_clone().expect("cloned");
    // `top` reads keys only from its controlling terminal, which takes a session of its own.
    let mut session = Command::new("setsid");
    session.args(["--ctty", "--wait"]).arg(kvctl.get_program()).args(kvctl.get_args());
    session.env_clear().envs(kvctl.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut child = session.stdin(stream()).stdout(stream()).stderr(stream()).spawn().expect("setsid runs");
    drop((session, terminal.slave));
    let mut screen = File::from(terminal.master);
    screen.write_all(typed.as_bytes()).expect("typed");
    // Linux reports the end of a terminal as an error.
    drop(screen.read_to_end(&mut Vec::new()));
    child.wait().expect("a child of this test").code()
}

#[test]
fn a_silent_wait_shows_a_line_on_a_terminal_and_erases_it() {
    const ERASE: &str = "\r\x1b[K";
    let home = TestHome::new();
    let ca = CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("a CA");
    ca.issued().write(&home.path().join("ca.pem"), &home.path().join("ca.key")).expect("written");
    write_private(&home.path().join("token"), b"kv_read_unused").expect("written");
    // Like nodes that hang: the kernel accepts a connection, and kvctl waits two seconds for each handshake.
    let mut nodes: Vec<TcpListener> = (0..4).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
    let addresses: Vec<String> = nodes.iter().map(|node| node.local_addr().expect("bound").to_string()).collect();

    let terminal = nix::pty::openpty(None, None).expect("a pseudo-terminal");
    let line = format!("kv get greeting --endpoint {} --ca-file ca.pem --token-file token", addresses.join(","));
    let mut kvctl = home.command(&line).stdout(Stdio::null()).stderr(terminal.slave).spawn().expect("kvctl runs");
    let (mut screen, mut shown, mut buffer) = (File::from(terminal.master), String::new(), [0; 1024]);
    while !shown.contains("error: ") {
        let length = screen.read(&mut buffer).unwrap_or_else(|error| panic!("{error} after {shown:?}"));
        shown.push_str(&String::from_utf8_lossy(&buffer[..length]));
        if shown.contains("still waiting") {
            nodes.clear();
        }
    }
    assert!(!kvctl.wait().expect("a child of this test").success());
    assert!(shown.starts_with(&format!("{ERASE}still waiting (")), "{shown:?}");
    assert!(shown.contains(&format!(" s){ERASE}error: ")), "{shown:?}");
}

#[test]
#[ignore = "deep: commands"]
fn a_lost_quorum_is_reported_by_doctor_get_and_watch() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");
    eventually("each node reports its store", || {
        [local.json(0, "node list"), local.json(0, "cluster status")["nodes"].clone()].iter().all(|nodes| {
            let complete = |node: &serde_json::Value| {
                node["keys"].as_u64() >= Some(1)
                    && node["disk_free_bytes"].as_u64() > Some(0)
                    && node["engine"].is_string()
            };
            nodes.as_array().is_some_and(|nodes| nodes.len() == 3 && nodes.iter().all(complete))
        })
    });
    let log = local.path("watch.log");
    let errors = File::create(&log).expect("a file");
    let mut watch = local.command("kv watch").stdout(Stdio::null()).stderr(errors).spawn().expect("kvctl runs");
    let watch_logged = |text: &str| std::fs::read_to_string(&log).expect("readable").contains(text);
    let pids = local.pids();
    // c1 reports a restart only for nodes that it has queried before, which this command causes.
    local.succeeds(&format!("--context {} ring history", local.context_to("c1", None)));
    local.kill([&pids["a1"], &pids["b1"]]);

    eventually("the watch reports it", || watch_logged("256 of 256 partitions have no quorum"));
    local.exits(11, "kv get greeting");
    let reported = local.exits(10, "doctor");
    assert!(reported.contains("UNAVAILABLE"), "{reported}");

    local.follow_hint(&reported, "start a1");
    local.follow_hint(&reported, "start b1");
    eventually("doctor agrees with status again", || local.run("doctor").exit == 0);
    eventually("the watch reports the recovery", || watch_logged("has a quorum again"));
    local.exits(1, "kv get nothing");
    let (endpoints, ca_pem, token) = local.credentials();
    let a1 = Client::new(&Config::new(endpoints[..1].to_vec(), ca_pem, Some(token))).expect("a client");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    eventually("a1 has the events from before its restart", || {
        let events = runtime.block_on(a1.health()).expect("its health").events;
        events.iter().any(|event| event.text.starts_with("a1 was restarted"))
    });
    watch.kill().expect("a child of this test");
    watch.wait().expect("a child of this test");
}

#[test]
#[ignore = "deep: commands"]
fn nodes_are_not_removed_by_accident_and_no_data_moves_to_a_dead_node() {
    let local = LocalTestCluster::with_six_nodes();
    write_keys(&local);
    let [file, line] = [local.path("empty.yaml").display().to_string(), local.first_up()];
    for text in ["", "# zones: none\n---\n{}\n"] {
        std::fs::write(&file, text).expect("written");
        let refused = local.exits(13, &format!("{line} -f {file} --yes"));
        assert!(refused.contains("is empty and would remove c2, b2, a2"), "{refused}");
    }
    assert!(local.exits(10, "cluster plan --nodes-per-zone 1").contains("3 of 6 nodes to remove"));

    assert_eq!(on_a_terminal(&local.command("cluster up --nodes-per-zone 1"), "no\n"), Some(13));
    assert_eq!(local.processes().len(), 6);

    local.kill([&local.pids()["a2"]]);
    eventually("a2 is seen as down", || local.run("node drain a1 --dry-run").stdout.contains("a2 is down"));
    assert!(!local.exits(10, "node drain a1 --dry-run").contains("no more harm"));
    assert!(local.exits(13, "node drain a1").contains("node decommission a2"));
    local.succeeds("node decommission a2");
    assert_eq!(local.json(0, "ring show")["ring"]["nodes"].as_array().map(Vec::len), Some(5));

    let (endpoints, ca_pem, token) = local.credentials();
    let client = Client::new(&Config::new(endpoints[..1].to_vec(), ca_pem, Some(token))).expect("a client");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    eventually("no alert fires for the removed node", || {
        let metrics = runtime.block_on(client.metrics()).expect("metrics");
        let alerting = [
            r#"kvnode_members{state="dead""#,
            r#"kvnode_members{state="suspect""#,
            r#"kvnode_peer_connected{peer="a2"}"#,
        ];
        metrics.contains(r#"kvnode_peer_connected{peer="b1"} 1"#) && !alerting.iter().any(|one| metrics.contains(one))
    });

    local.succeeds("node decommission b2");
    assert_eq!(local.json(0, "node add b2")["moves"], 128);
    check_keys(&local);
}

#[test]
fn doctor_warns_only_of_a_file_limit_that_nodes_cannot_raise() {
    let home = tempfile::tempdir().expect("a directory");
    let check = |limits: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("ulimit {limits} && exec \"$0\" doctor -o json"), env!("CARGO_BIN_EXE_kvctl")]);
        let output = shell.env_clear().env("HOME", home.path()).output().expect("sh runs");
        let checks: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).expect("a document");
        checks.into_iter().find(|check| check["check"] == "open files").expect("a check")
    };
    assert_eq!(check("-Sn 512"), check("-Sn $(ulimit -Hn)"));
    assert_eq!(check("-n 512")["grade"], "warning");
}
