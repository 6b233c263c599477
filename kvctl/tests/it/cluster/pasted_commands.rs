//! A printed command does what its message says when a shell runs it.
//!
//! The unit tests of `cluster::dispatch` check the selection of hints for every environment.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use super::local::{LocalTestCluster, free_ports};
use crate::terminal::TerminalRun;

const ONE_NODE: &str = "--zones a --replicas 1 --partitions 16 --accept-zone-outage";

#[test]
fn the_curl_command_of_up_is_one_line_on_a_narrow_terminal() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::new();
    let mut up = TerminalRun::start(&local.command(&format!("{} {ONE_NODE}", local.first_up())), 80);
    up.wait_for("stop it");
    let written = up.written();
    up.exits(0);

    let curl = written.lines().find(|line| line.contains("curl ")).expect("a command");
    let pasted = Command::new("sh").args(["-c", curl]).env("no_proxy", "*").output().expect("a shell");
    assert!(pasted.status.success(), "{curl}: {pasted:?}");
    assert_eq!(local.succeeds("kv get hello"), "world");
}

#[test]
fn a_retry_with_other_ports_still_restores_and_keeps_the_context() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} {ONE_NODE}", local.first_up()));
    local.succeeds("kv put precious 1");
    local.succeeds("backup saved.jsonl");

    let [api, peer, gossip] = free_ports();
    let _taken = TcpListener::bind(("127.0.1.1", api)).expect("a free port");
    let ports = format!("--api-port {api} --peer-port {peer} --gossip-port {gossip}");
    let up = format!("cluster up copy --provider local {ONE_NODE} {ports} --keep-context --restore-from saved.jsonl");
    local.follow_hint(&local.exits(1, &up), "other ports: ");

    assert_eq!(local.succeeds("--context copy kv get precious"), "1");
    assert_eq!(local.json(0, "context show")["name"], "local");
    local.succeeds("cluster down copy --delete-data --yes");
}

#[test]
fn the_hint_for_the_missing_default_aws_cluster_starts_no_local_one() {
    let refused = LocalTestCluster::new().exits(2, "cluster status kvstore-dev");
    assert!(refused.ends_with("kvctl cluster status kvstore-dev --provider aws\n"), "{refused}");
}

#[test]
fn an_undo_hint_overrides_the_variables_that_its_command_overrode() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} {ONE_NODE}", local.first_up()));
    local.succeeds("kv put database old");
    fs::write(local.path("new.env"), "database=new\n").expect("written");

    let run = |line: &str| {
        let output = local.command(line).env("KVCTL_TOKEN_FILE", "another.token").output().expect("kvctl runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let imported = run("--context local kv import new.env --overwrite --undo-file undo.jsonl --yes");
    let hint = crate::printed_commands::find_commands(&imported).pop().expect("a hint");
    run(&format!("{} --yes", hint.words[1..].join(" ")));

    assert_eq!(local.succeeds("kv get database"), "old");
}
