//! First boots that fail or are interrupted: what `cluster up` reports, and that the next one recovers.
//!
//! On the first node, which has an SSM agent, and on the second, which has none, `mkfs.ext4` fails until the test
//! repairs it. The third node loses its power between formatting its volume and removing the volume's tag.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;

use infra::resource::FORMAT_TAG;
use kvnode_runtime::clock;

use super::TIME_SCALE;
use super::account::{EmulatedAccount, prerequisites_met};
use super::hypervisor::{Guest, Hypervisor, OVERRIDES};
use crate::ONE_AT_A_TIME;
use crate::lab::wait_until;

pub(super) const UP: &str = "cluster up -f cluster.yaml --yes";
/// A stub script that blocks until the file `/fail` exists, then fails with an I/O error.
const BROKEN: &str = "until [ -e /fail ]; do sleep 1; done; echo 'Input/output error' >&2; exit 1";
const HANGS: &str = "/usr/sbin/mkfs.ext4 \"$@\" && echo 'mkfs hangs' && exec sleep 3600";

fn boot_log(hypervisor: &Hypervisor, node: &str) -> String {
    hypervisor.guest(node).map(Guest::boot_log).unwrap_or_default()
}

/// Runs `up`, lets the boot of `node` fail once `ready` holds, and asserts that `up` explains it within a minute.
fn fail_boot_during_up(
    account: &mut EmulatedAccount,
    up: Command,
    (node, step): (&str, &str),
    ready: impl Fn(&Hypervisor) -> bool,
) {
    let (output, explanation) =
        (account.lab.dir.join("output"), format!("the first boot of {node} failed in step {step}"));
    let (mut failed_at, mut reported_at) = (None, None);
    let run = account.finish(up, 14, |hypervisor, _| {
        if let Some(guest) = hypervisor.guest(node).filter(|_| ready(hypervisor)) {
            std::fs::write(guest.host.root().join("fail"), "").expect("written");
        }
        if boot_log(hypervisor, node).contains("FAILED") {
            failed_at.get_or_insert_with(clock::monotonic_now);
        }
        if std::fs::read_to_string(&output).is_ok_and(|text| text.contains(&explanation)) {
            reported_at.get_or_insert_with(clock::monotonic_now);
        }
    });
    assert!(run.stdout.contains(&explanation) && run.stdout.contains("| Input/output error"), "{}", run.stdout);
    let [failed_at, reported_at] = [failed_at, reported_at].map(|at| at.unwrap_or_else(clock::monotonic_now));
    let delay = reported_at.duration_since(failed_at);
    assert!(delay < Duration::from_secs(60), "reported after {delay:?}");
}

/// Lets the machines run until a node's boot log contains `text`.
pub(super) fn await_log(account: &mut EmulatedAccount, node: &str, text: &str) {
    wait_until(|| {
        account.hypervisor.sync(&account.lab);
        let log = boot_log(&account.hypervisor, node);
        if log.contains(text) { Ok(()) } else { Err(format!("{text} in the log of {node}: {log}")) }
    });
}

/// Asserts that `kvctl logs` shows the failed boot, and then removes its cause.
fn read_logs_and_repair(account: &mut EmulatedAccount, node: &str, exit: i32) {
    let logs = account.kvctl(&format!("logs --node {node}"), exit).stdout;
    assert!(logs.contains(&format!("Z {node} kvstore: FAILED in step")), "{logs}");
    account.hypervisor.guest(node).expect("it runs").host.run(&format!("rm /{OVERRIDES}/*"));
}

fn run_failed_boot_scenario(engine: &str, zones: &str, [with_agent, agentless, crashing]: [&'static str; 3]) {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(TIME_SCALE);
    let Some(tools) = super::engine_environment(engine, &account) else { return };
    let specification = format!("provider: aws\nvolume_gib: 1\n{zones}");
    std::fs::write(account.lab.dir.join("cluster.yaml"), &specification).expect("written");
    account.enforce_policy(&[]);
    let up = |account: &EmulatedAccount| {
        let mut command = account.kvctl_command(&format!("cluster up -f cluster.yaml --engine {engine} --yes"));
        command.envs(tools.clone());
        command
    };
    account.hypervisor.fills_volumes = true;
    account.hypervisor.agentless.insert(agentless);
    let mkfs = [(with_agent, BROKEN), (agentless, BROKEN), (crashing, HANGS)];
    account.hypervisor.overrides.extend(mkfs.map(|(node, commands)| (node, ("mkfs.ext4", commands))));

    let first = up(&account);
    fail_boot_during_up(&mut account, first, (with_agent, "volume"), |_| true);
    read_logs_and_repair(&mut account, with_agent, 0);

    // A crash needs no operator: the machine resumes its first boot, and keeps the file system that it had made.
    await_log(&mut account, crashing, "mkfs hangs");
    account.hypervisor.reset(crashing);
    await_log(&mut account, crashing, "kvstore: done");

    let second = up(&account);
    fail_boot_during_up(&mut account, second, (agentless, "volume"), |hypervisor| {
        boot_log(hypervisor, with_agent).contains("kvstore: done")
    });
    // The console has only the boot log, so kvctl also reports that it could not read the journal.
    read_logs_and_repair(&mut account, agentless, 11);

    account.finish(up(&account), 0, |_, _| {});
    assert!(boot_log(&account.hypervisor, agentless).contains("kvstore: done"), "up ended before the last node served");
    assert_eq!(account.hypervisor.launched, 3, "no instance was replaced");
    assert!(account.finish(up(&account), 0, |_, _| {}).stdout.contains("No changes"));

    // Changing a volume in place must not bring back the tag that permits erasing it.
    let changed = specification.replace("volume_gib: 1", "volume_gib: 2\ntags: {team: data}");
    std::fs::write(account.lab.dir.join("cluster.yaml"), changed).expect("written");
    account.finish(up(&account), 0, |_, _| {});
    let world = account.hypervisor.world();
    let is_right = |tags: &&BTreeMap<String, String>| tags.contains_key("team") && !tags.contains_key(FORMAT_TAG);
    assert_eq!(world.volumes.values().filter(is_right).count(), 3, "{:?}", world.volumes);
    assert_eq!(world.denied, [""; 0]);
}

/// Starts a cluster that stores `greeting`, and whose next [`UP`] replaces every instance.
pub(super) fn cluster_with_a_pending_instance_change() -> EmulatedAccount {
    let mut account = EmulatedAccount::new(TIME_SCALE);
    let file = account.lab.dir.join("cluster.yaml");
    std::fs::write(&file, "provider: aws\nvolume_gib: 1\n").expect("written");
    account.enforce_policy(&[]);
    account.kvctl(UP, 0);
    account.kvctl("kv put greeting hello", 0);
    std::fs::write(&file, "provider: aws\nvolume_gib: 1\ninstance_type: m6i.xlarge\n").expect("written");
    account
}

#[test]
#[ignore = "deep: whole-aws"]
fn a_failed_boot_stops_a_change_of_the_instance_type_and_the_next_up_completes_it() {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = cluster_with_a_pending_instance_change();
    account.hypervisor.overrides.insert("a1", ("useradd", BROKEN));
    let change = account.kvctl_command(UP);
    fail_boot_during_up(&mut account, change, ("a1", "user"), |_| true);
    assert_eq!(account.hypervisor.launched, 4, "only one instance was replaced");
    assert_eq!(account.kvctl("kv get greeting", 0).stdout.trim(), "hello");

    read_logs_and_repair(&mut account, "a1", 0);
    account.kvctl(UP, 0);
    assert_eq!(account.hypervisor.launched, 6);
    assert_eq!(account.kvctl("kv get greeting", 0).stdout.trim(), "hello");
}

#[test]
#[ignore = "deep: whole-aws"]
fn failed_boots_are_explained_and_repeated_by_the_sdk_engine() {
    run_failed_boot_scenario("sdk", "", ["a1", "b1", "c1"]);
}

#[test]
#[ignore = "deep: whole-aws"]
fn failed_boots_are_explained_and_repeated_by_terraform_without_a_load_balancer() {
    run_failed_boot_scenario(
        "terraform",
        "zones: [us-east-1a]\nnodes_per_zone: 3\naccept_zone_outage: true\n",
        ["a1", "a2", "a3"],
    );
}
