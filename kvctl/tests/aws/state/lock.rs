//! The cluster's lock: it excludes others, expires, is renewed, and stops a holder that has lost it.
//!
//! Two state directories stand for two operators.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use testkit::run::KILLED;

use super::{FETCH, UP, add_tokens, delivered_tokens, edit_record, read_record, terminate};
use crate::change::FOUR_NODES;
use crate::change::cluster::RunningAwsCluster;
use crate::commands::references::write_spec;
use crate::commands::run_expecting_refusal;
use crate::harness::{AwsTestBed, DOWN};
use crate::instances::bed_with_node_addresses;
use crate::proxy::{FaultEffect, FaultRule, Trigger};

fn once(actions: &'static str, effect: FaultEffect) -> Vec<FaultRule> {
    vec![FaultRule { actions, when: Trigger::First(1), effect }]
}

#[test]
#[ignore = "deep: aws-commands"]
fn lock_excludes_other_operators_and_loses_no_revocation() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    bed.kvctl(UP).exits(0);
    terminate(&bed, &["a1", "b1", "c1"]);
    let racers = ["second0", "second1", "second2", "state0", "state1", "state2"];
    add_tokens(&bed, &[&["a", "b", "c", "d", "late"], &racers[..]].concat());
    bed.kvctl(FETCH).exits(0);
    let kill = |line| assert_eq!(bed.kvctl_with(line, once("PutParameter", FaultEffect::KillBefore), 0).exit, KILLED);

    kill("token revoke a");
    let adopt = "cluster adopt --engine sdk --yes";
    for line in
        [UP, DOWN, adopt, "token revoke b", "certs renew", "rolling-restart", "cluster share", "verify all --fix"]
    {
        let fragments = ["is locked by", "(pid ", "arn:aws:", "expires in"];
        run_expecting_refusal(&bed, &format!("{line} --state-dir second"), Vec::new(), 13, &fragments);
    }
    bed.kvctl("cluster plan --state-dir second").exits(10);
    // The directory of the killed command need not wait, and a lost response does not lock it out.
    bed.kvctl_with("token revoke b", once("PUT object", FaultEffect::DropAfter), 0).exits(0);
    assert!(read_record(bed.client())["lock"].is_null());

    kill("token revoke d");
    edit_record(bed.client(), |record| record["lock"]["expires_at"] = json!(1));
    assert!(bed.kvctl("token revoke c --state-dir second").exits(0).stderr.contains("has expired"));
    assert_eq!(delivered_tokens(&bed), [&["kvctl", "late"], &racers[..]].concat());

    let change = FaultEffect::Meanwhile(Arc::new(|client| edit_record(client, |record| record["serial"] = json!(900))));
    let run = bed.kvctl_with("token revoke late", once("PUT object", change), 0);
    assert!(run.exits(13).stdout.is_empty() && run.stderr.contains("another operator"), "{run}");

    for round in 0..3 {
        let started = ["state", "second"].map(|dir| {
            let mut command = bed.command(&format!("token revoke {dir}{round} --state-dir {dir}"));
            (format!("{dir}{round}"), command.stdout(Stdio::null()).spawn().expect("kvctl starts"))
        });
        let exits = started.map(|(name, mut child)| (name, child.wait().expect("our child").code()));
        assert!(exits.iter().any(|(_, exit)| *exit == Some(0)), "{exits:?}");
        for (name, exit) in exits {
            assert_eq!(exit, Some(if delivered_tokens(&bed).contains(&name) { 13 } else { 0 }), "{name}");
        }
    }
}

/// Runs a command, and sends it a signal while its first call of `action` is in flight.
fn signal_during(bed: &AwsTestBed, line: &str, action: &'static str, signal: Signal) -> ExitStatus {
    let pid = Arc::new(OnceLock::new());
    let known = Arc::clone(&pid);
    let send = FaultEffect::Meanwhile(Arc::new(move |_| {
        kill(*known.wait(), signal).expect("our child");
        clock::pause_thread(Duration::from_millis(200));
    }));
    bed.proxy.reset(once(action, send), 0);
    let mut kvctl = bed.command(line).stdout(Stdio::null()).spawn().expect("kvctl starts");
    pid.get_or_init(|| Pid::from_raw(kvctl.id().cast_signed()));
    let status = kvctl.wait().expect("our child");
    assert_eq!(bed.proxy.hits(), [1], "{line} did not call {action}");
    status
}

#[test]
#[ignore = "deep: aws-commands"]
fn sigterm_releases_the_lock_and_a_waiting_command_follows() {
    check_signals_and_waiting(&[Signal::SIGTERM]);
}

#[test]
#[ignore = "deep: aws"]
fn sigint_and_sighup_release_the_lock() {
    check_signals_and_waiting(&[Signal::SIGINT, Signal::SIGHUP]);
}

fn check_signals_and_waiting(signals: &[Signal]) {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    let check = |line: &str, action, signal| {
        let status = signal_during(&bed, line, action, signal);
        let expected = if signal == Signal::SIGINT { (Some(130), None) } else { (None, Some(signal as i32)) };
        assert_eq!((status.code(), status.signal()), expected, "{signal} to {line}");
        assert!(read_record(bed.client())["lock"].is_null(), "{signal} to {line}");
    };
    check(UP, "CreateVpc", signals[0]);
    bed.kvctl(&format!("{UP} --state-dir second")).exits(0);
    terminate(&bed, &["a1", "b1", "c1"]);
    add_tokens(&bed, &["a", "b", "SIGTERM", "SIGINT", "SIGHUP"]);
    for &signal in signals {
        // The first write of the record takes the lock.
        for line in [UP, DOWN, "certs renew", &format!("token revoke {signal}")] {
            check(line, "PUT object", signal);
        }
    }

    assert_eq!(bed.kvctl_with("token revoke a", once("PutParameter", FaultEffect::KillBefore), 0).exit, KILLED);
    let late = bed.kvctl("token revoke b --state-dir second --lock-timeout 1s");
    assert!(late.exits(13).stderr.contains("waiting for the lock"), "{late}");
    let polls = AtomicUsize::new(0);
    let release = FaultEffect::Meanwhile(Arc::new(move |client| {
        if polls.fetch_add(1, Ordering::SeqCst) == 1 {
            edit_record(client, |record| record["lock"] = json!(null));
        }
    }));
    let rules = vec![FaultRule { actions: "GET object", when: Trigger::First(2), effect: release }];
    let waited = bed.kvctl_with("token revoke b --state-dir second --lock-timeout 1m", rules, 0);
    assert!(waited.exits(0).stderr.contains("waiting for the lock"), "{waited}");
}

#[test]
#[ignore = "deep: aws"]
fn holder_renews_the_lock_and_stops_when_it_is_lost() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    bed.client().configure(&json!({ "nat_pending": 20.0 }));
    let mut up =
        bed.command(UP).stderr(std::fs::File::create(bed.file("log")).expect("a file")).spawn().expect("starts");
    let mut wait_for = |condition: &dyn Fn() -> bool| {
        while !condition() {
            assert!(up.try_wait().expect("our child").is_none(), "up has ended");
            clock::pause_thread(Duration::from_millis(100));
        }
    };
    wait_for(&|| bed.proxy.changes().iter().any(|call| call.action == "CreateVpc"));
    let expiry = || read_record(bed.client())["lock"]["expires_at"].as_u64();
    let first = expiry();
    wait_for(&|| expiry() > first);
    edit_record(bed.client(), |record| record["lock"]["owner"] = json!("another"));
    let taken = read_record(bed.client());
    assert_eq!(up.wait().expect("our child").code(), Some(14));
    assert!(std::fs::read_to_string(bed.file("log")).expect("written").contains("has lost the lock"));
    assert_eq!(read_record(bed.client()), taken);
    assert!(bed.proxy.changes().iter().all(|call| call.action != "RunInstances"));
}

#[test]
#[ignore = "deep: aws"]
fn ring_change_holds_the_lock_until_it_is_interrupted_and_can_be_aborted() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(FOUR_NODES);
    cluster.kvctl(UP, 0);
    cluster.kvctl(FETCH, 0);
    let is_locked = || !read_record(bed.client())["lock"].is_null();

    // The signal is sent at the write that takes the lock, so the command cannot finish first.
    let pid = Arc::new(OnceLock::new());
    let known = Arc::clone(&pid);
    let pause = FaultEffect::Meanwhile(Arc::new(move |_| kill(*known.wait(), Signal::SIGSTOP).expect("our child")));
    bed.proxy.reset(once("PUT object", pause), 0);
    let mut drain = bed.command("node drain a2").env("PATH", bed.file("plugin")).spawn().expect("kvctl starts");
    let pid = *pid.get_or_init(|| Pid::from_raw(drain.id().cast_signed()));
    while !is_locked() {
        assert!(drain.try_wait().expect("our child").is_none(), "the drain took no lock");
        clock::pause_thread(Duration::from_millis(100));
    }
    for line in ["node decommission a2", "ring resume", "token rotate"] {
        assert!(cluster.kvctl(&format!("{line} --state-dir second"), 13).stderr.contains("is locked by"), "{line}");
    }
    cluster.kvctl("node drain a2 --dry-run --state-dir second", 10);
    for dir in ["state", "second"] {
        assert!(
            cluster.kvctl(&format!("ring abort --state-dir {dir}"), 0).stderr.contains("without the cluster's lock")
        );
    }
    assert_eq!((cluster.ring().as_str(), is_locked()), ("a1 a2 b1 c1", true));
    for signal in [Signal::SIGINT, Signal::SIGCONT] {
        kill(pid, signal).expect("our child");
    }
    assert_eq!((drain.wait().expect("our child").code(), is_locked()), (Some(130), false));
    cluster.kvctl("node drain a2 --state-dir second", 0);
    assert_eq!((cluster.ring().as_str(), is_locked()), ("(a2) a1 b1 c1", false));
}
