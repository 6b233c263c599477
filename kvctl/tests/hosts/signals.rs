//! Sends each signal to each long-running command on hosts, and lets a second operator wait for a rolling restart.
//!
//! A signal is sent when the command is seen at work, rather than after a time.

use std::fs;

use crate::background::{BackgroundKvctl, SIGNALS};
use crate::cluster::HostsCluster;
use crate::lab::{run, wait_until};
use crate::operator::HostsOperator;

const AGAIN: &str = "run the same command again";
const DRAIN_EVENT: &str = "\"drain\"";
/// This is refused unless the directory's lock and the nodes' lease are free, and all nodes are in service.
const RESTART_ONE: &str = "rolling-restart --node b1 --dwell 0s";

/// The sign that a command is at work.
enum Progress {
    AnsibleHasWorkers,
    Draining,
    NodeCutOff,
}

struct SignalCase {
    line: &'static str,
    progress: Progress,
    /// A part of the last message.
    advice: &'static str,
    /// Commands that must succeed after each signal. Without any, the command itself runs to its end after the last.
    next: &'static [&'static str],
}

const CASES: [SignalCase; 4] = [
    SignalCase {
        line: "cluster up -f cluster.yaml --kvnode kvnode",
        progress: Progress::AnsibleHasWorkers,
        advice: AGAIN,
        next: &[],
    },
    SignalCase {
        line: "rolling-restart --dwell 0s -o jsonl",
        progress: Progress::Draining,
        advice: "\"exit_code\":130",
        next: &["rolling-restart --abandon"],
    },
    SignalCase {
        line: "drill partition c1 --for 60s --margin 0s -c 1",
        progress: Progress::NodeCutOff,
        advice: "nodes are repaired",
        next: &[RESTART_ONE],
    },
    SignalCase {
        line: "cluster down --delete-data --yes",
        progress: Progress::AnsibleHasWorkers,
        advice: AGAIN,
        next: &[],
    },
];

pub(crate) fn run_all(cluster: &HostsCluster) {
    let operator = HostsOperator::new(cluster);
    operator.write_spec("cluster.yaml", &["a1", "b1", "c1"]);
    let [while_running @ .., down] = &CASES;
    for case in while_running {
        check(cluster, &operator, case);
    }
    a_second_operator_waits_for_a_roll(cluster, &operator);
    check(cluster, &operator, down);
    cluster.host("a1").run("! test -e /etc/kvstore && ! test -e /var/lib/kvnode");
}

fn check(cluster: &HostsCluster, operator: &HostsOperator<'_>, case: &SignalCase) {
    let is_cut_off = || cluster.host("c1").try_run("nft list table inet kvstore_drill").is_ok();
    for sent in SIGNALS {
        let mut kvctl = operator.start(case.line, "output");
        await_that(&kvctl, || match case.progress {
            Progress::AnsibleHasWorkers => count_ansible_processes(cluster) > 1,
            Progress::Draining => kvctl.output().contains(DRAIN_EVENT),
            Progress::NodeCutOff => is_cut_off(),
        });
        kvctl.stop_with(sent);
        assert!(kvctl.output().contains(case.advice) && !is_cut_off(), "{sent} to {}: {}", case.line, kvctl.output());
        await_that(&kvctl, || count_ansible_processes(cluster) == 0);
        for next in case.next {
            wait_until(|| operator.run("cluster status").success());
            assert!(!operator.succeeds("node list").contains("drain"), "{sent} to {}", case.line);
            operator.succeeds(next);
        }
    }
    if case.next.is_empty() {
        operator.succeeds(case.line);
    }
}

fn a_second_operator_waits_for_a_roll(cluster: &HostsCluster, operator: &HostsOperator<'_>) {
    let path = |name: &str| cluster.file(name).display().to_string();
    run(&["cp", "-a", &path("s"), &path("t")]);
    let mut first = operator.start("rolling-restart --dwell 5s -o jsonl", "first");
    await_that(&first, || first.output().contains(DRAIN_EVENT));
    let mut second = operator.start(&format!("{RESTART_ONE} --state-dir t --lock-timeout 5m"), "second");
    assert!(first.wait().success(), "{}", first.output());
    assert!(second.wait().success(), "{}", second.output());
    assert_eq!(second.output().matches("waiting for the lock: rolling-restart of").count(), 1, "{}", second.output());
}

#[track_caller]
fn await_that(kvctl: &BackgroundKvctl, holds: impl Fn() -> bool) {
    wait_until(|| holds().then_some(()).ok_or_else(|| kvctl.output()));
}

/// Counts this operator's `ansible-playbook` and the workers that it has forked.
fn count_ansible_processes(cluster: &HostsCluster) -> usize {
    let home = cluster.file("").canonicalize().expect("the operator's directory");
    let processes = fs::read_dir("/proc").expect("Linux").flatten().map(|entry| entry.path());
    processes
        .filter(|process| fs::read_link(process.join("cwd")).is_ok_and(|dir| dir.starts_with(&home)))
        .filter(|process| {
            fs::read_to_string(process.join("cmdline")).is_ok_and(|line| line.contains("ansible-playbook"))
        })
        .count()
}
