//! Runs the drill scripts in a real shell. Stubs replace `systemctl`, `systemd-run` and `nft`, and only log how they
//! were called.

use std::process::Command;

use infra::hosts::{Hosts, HostsSpec};

use super::*;

/// A stub that logs its arguments, abbreviating the repair script. The `nft` stub also logs its input.
const STUB: &str = r#"#!/bin/sh
name=${0##*/}
said=$name
for word; do
    case $word in *systemctl*) word=REPAIR ;; esac
    said="$said $word"
done
echo "$said" >>"$TOLD"
case $said in 'nft -f -') cat >>"$TOLD" ;; esac
[ "$name" != "$FAILING" ]
"#;
/// Creates the stubs from a shell. A file that this process has open for writing while another test forks cannot be
/// executed.
const CREATE_STUBS: &str = r#"
for name in systemctl systemd-run nft; do printf '%s' "$1" >"$name" && chmod 0755 "$name" || exit 1; done"#;

/// Runs a script in which the stub `failing` fails. Returns whether the script succeeded, and the log of calls.
fn run_script(failing: &str, script: &str) -> (bool, String) {
    let dir = tempfile::tempdir().expect("a folder");
    let made = Command::new("/bin/sh").current_dir(&dir).args(["-c", CREATE_STUBS, "sh", STUB]).status();
    assert!(made.expect("a shell").success());
    let hosts = Hosts::parse(HostsSpec::example(&infra::topology::LocalSpec::default().zones)).expect("possible");
    let calls = dir.path().join("told");
    let status = Command::new("/bin/sh")
        .args(["-c", script, "kvctl"])
        .args(script_arguments(&hosts.hosts()[0], Duration::from_secs(10)))
        .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
        .env("TOLD", &calls)
        .env("FAILING", failing)
        .status()
        .expect("a shell");
    (status.success(), std::fs::read_to_string(calls).expect("something was done"))
}

#[test]
fn crash_sets_timer_then_kills_and_stops_service() {
    let (succeeded, calls) = run_script("", &fault_script(DrillFault::Crash));
    assert!(succeeded, "{calls}");
    insta::assert_snapshot!(calls, @r"
    systemctl stop kvstore-drill.timer
    systemd-run --quiet --collect --unit=kvstore-drill --on-active=100s --timer-property=AccuracySec=1s sh -c REPAIR
    systemctl kill --signal=KILL kvnode.service
    systemctl stop kvnode.service
    systemctl is-active --quiet kvstore-drill.timer
    ");
}

#[test]
fn pause_sets_its_timer_first() {
    let (succeeded, calls) = run_script("", &fault_script(DrillFault::Pause));
    assert!(succeeded, "{calls}");
    insta::assert_snapshot!(calls, @r"
    systemctl stop kvstore-drill.timer
    systemd-run --quiet --collect --unit=kvstore-drill --on-active=100s --timer-property=AccuracySec=1s sh -c REPAIR
    systemctl kill --signal=STOP kvnode.service
    systemctl is-active --quiet kvstore-drill.timer
    ");
}

#[test]
fn partition_blocks_only_peer_and_gossip_ports() {
    let (succeeded, calls) = run_script("", &fault_script(DrillFault::Cut));
    assert!(succeeded, "{calls}");
    for rule in ["tcp dport 7946 drop", "tcp sport 7946 drop", "udp dport 7947 drop", "udp sport 7947 drop"] {
        assert_eq!(calls.matches(rule).count(), 2, "in and out: {calls}");
    }
    assert_eq!(calls.matches(" drop\n").count(), 8, "nothing else: {calls}");
    let timer = calls.find("systemd-run").expect("a timer");
    assert!(timer < calls.find("nft -f -").expect("rules"), "{calls}");
}

#[test]
fn no_fault_is_injected_if_the_timer_fails() {
    for fault in [DrillFault::Crash, DrillFault::Cut, DrillFault::Pause] {
        let (succeeded, calls) = run_script("systemd-run", &fault_script(fault));
        assert!(!succeeded && !calls.contains("--signal") && !calls.contains("drop"), "{calls}");
    }
}

#[test]
fn repair_cancels_timer_and_undoes_all_faults() {
    let (succeeded, calls) = run_script("", REPAIR);
    assert!(succeeded, "{calls}");
    insta::assert_snapshot!(calls, @r"
    systemctl stop kvstore-drill.timer
    systemctl kill --signal=CONT kvnode.service
    nft list table inet kvstore_drill
    nft delete table inet kvstore_drill
    systemctl start kvnode.service
    ");
    assert!(!REPAIR.contains("${") && !REPAIR.contains('%'), "systemd would replace it");
}
