//! Follows both fixes that `docs/runbooks/aws-first-boot.md` gives for a volume without a readable file system.
//!
//! A change of the instance type makes new instances boot with volumes that hold data.

use std::sync::PoisonError;

use super::account::{EmulatedAccount, prerequisites_met, tests_directory};
use super::first_boot::{UP, await_log, cluster_with_a_pending_instance_change};
use crate::lab::wait_until;
use crate::{ONE_AT_A_TIME, emulator, needs};

const FORMATTED: &str = "made a file system";

/// Runs `up`, and corrupts the volume of `node` between its old instance and its new one. Returns the volume's id.
fn fail_on_a_corrupt_volume(account: &mut EmulatedAccount, node: &str) -> String {
    let (volume, launched) = (account.hypervisor.volume_of(node), account.hypervisor.launched);
    let mut checksum = None;
    let run = account.finish(account.kvctl_command(UP), 14, |hypervisor, _| {
        if hypervisor.launched > launched && checksum.is_none() {
            hypervisor.disk(&volume).erase_superblock();
            checksum = Some(hypervisor.disk(&volume).checksum());
        }
    });
    assert!(run.stdout.contains(&format!("the first boot of {node} failed in step volume")), "{}", run.stdout);
    let logs = account.kvctl(&format!("logs --node {node}"), 0).stdout;
    assert!(logs.contains(&format!("{volume} has no readable file system")), "{logs}");
    assert_eq!(Some(account.hypervisor.disk(&volume).checksum()), checksum, "the failed boot changed the volume");
    assert_eq!(account.kvctl("kv get greeting", 0).stdout.trim(), "hello");
    volume
}

/// Runs the command that tags a volume, as the runbook prints it and with the operator's permissions.
fn run_the_runbooks_aws_command(account: &mut EmulatedAccount, volume: &str) {
    let path = tests_directory().join("../../docs/runbooks/aws-first-boot.md");
    let runbook = std::fs::read_to_string(path).expect("the runbook");
    let line = runbook.lines().find_map(|line| line.strip_prefix("$ aws ")).expect("an aws command");
    let line = line.replace("REGION", "us-east-1").replace("VOLUME_ID", volume);
    let mut command = account.command(&emulator::python());
    command.args(["-B", "-m", "awscli"]).args(line.split(' '));
    command.env("PYTHONPATH", needs::base_rootfs().join("usr/share/aws-cli"));
    account.finish(command, 0, |_, _| {});
}

/// Returns a node's logs, after asserting that they cover both the failed boot and the successful one.
fn logs_of_a_completed_boot(account: &mut EmulatedAccount, node: &str) -> String {
    let logs = account.kvctl(&format!("logs --node {node} --tail 1000"), 0).stdout;
    assert!(logs.contains("kvstore: FAILED") && logs.contains("kvstore: done"), "{logs}");
    logs
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_runbook_repairs_one_volume_and_erases_another() {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = cluster_with_a_pending_instance_change();

    let volume = fail_on_a_corrupt_volume(&mut account, "a1");
    let device = account.hypervisor.disk(&volume).link();
    // e2fsck exits with 1 when it has corrected errors.
    let repair = format!("{{ e2fsck -y {device}; [ $? = 1 ]; }} && systemctl start kvstore-boot");
    account.hypervisor.guest("a1").expect("it runs").host.run(&repair);
    await_log(&mut account, "a1", "kvstore: done");
    let logs = logs_of_a_completed_boot(&mut account, "a1");
    assert!(!logs.contains(FORMATTED), "{logs}");

    let volume = fail_on_a_corrupt_volume(&mut account, "b1");
    run_the_runbooks_aws_command(&mut account, &volume);
    account.kvctl(UP, 0);
    let logs = logs_of_a_completed_boot(&mut account, "b1");
    assert!(logs.contains(FORMATTED), "{logs}");
    assert_eq!(account.hypervisor.launched, 6, "each instance was replaced once");

    wait_until(|| {
        let status = account.kvctl_command("cluster status").output().expect("kvctl starts");
        let text = String::from_utf8_lossy(&status.stdout).into_owned();
        if status.status.success() && text.contains("HEALTHY") { Ok(()) } else { Err(text) }
    });
    assert_eq!(account.kvctl("kv get greeting --consistency all", 0).stdout.trim(), "hello");
    assert_eq!(account.hypervisor.world().denied, [""; 0]);
}
