//! Runs the rendered user data unchanged on real machines, to test its behaviour rather than its text.
//!
//! A machine is a disposable Debian root with systemd and cloud-init, booted by systemd-nspawn in an isolated network
//! with the AWS emulator. Its data volume is a loop device. `.ci/hosts.sh` builds the root, `.ci/emulator.sh` the
//! emulator, and `cargo build -p kvnode` the artifact. Without root or a required tool, the tests are reported as
//! skipped, or fail if `CI=true`.

mod authority;
mod cluster;
mod disk;
mod emulator;
mod host;
mod jobs;
mod lab;
mod machine;
mod needs;
#[path = "../it/printed_commands.rs"]
mod printed_commands;
#[path = "../aws/schedule_examples.rs"]
mod schedule_examples;
#[path = "../aws/terraform/tools.rs"]
mod terraform_tools;
mod whole;

use std::sync::{Mutex, MutexGuard, PoisonError};

use cluster::{InitialVolume, MachineCluster};
use disk::DiskContent;

/// Serialises the scenarios, because three machines saturate a small computer.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Takes the lock and prepares a cluster. Returns `None` if a prerequisite is missing.
fn lock_and_prepare_cluster() -> Option<(MutexGuard<'static, ()>, MachineCluster)> {
    let guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let emulator = [(emulator::python(), "sh .ci/emulator.sh")];
    needs::check_prerequisites(&["losetup", "mkfs.ext4"], &emulator).then(|| (guard, MachineCluster::new()))
}

#[test]
#[ignore = "deep: machines"]
fn user_data_forms_cluster_that_survives_reboot_and_replacement() {
    let Some((_guard, cluster)) = lock_and_prepare_cluster() else { return };
    let mut machines = cluster.boot_all();
    for machine in &machines {
        machine.await_cloud_init("done");
    }
    cluster.await_ready(["a1", "b1", "c1"]);
    cluster.put("a1", "k", "before");
    for machine in &machines {
        assert_eq!(cluster.get(machine.name(), "k"), "before");
        assert_eq!(machine.run("systemctl is-system-running"), "running");
        machine.check_files();
        machine.check_that_nothing_secret_was_shown(&cluster.secrets(machine.name()));
        machine.check_exposure();
    }
    let metrics = machines[1].run("curl -fsS http://10.0.0.11:9100/metrics");
    assert!(metrics.contains("node_memory_MemTotal_bytes"), "the node exporter answers to the network: {metrics}");

    let machine = &machines[0];
    let before = machine.snapshot();
    let output = machine.run_user_data().expect("a second run succeeds");
    assert!(output.ends_with("kvstore: done: kvnode listens on 10.0.0.11:8080"), "{output}");
    for line in ["installed", "wrote", "mounted", "made a file system", "added"] {
        assert!(!output.contains(line), "a second run changed something: {output}");
    }
    let changed: Vec<String> = machine.snapshot().difference(&before).cloned().collect();
    assert_eq!(changed, Vec::<String>::new(), "a second run changes and restarts nothing");

    machine.run("kill -KILL $(systemctl show --value --property MainPID kvnode)");
    cluster.await_ready(["a1"]);
    machines[0].reboot();
    cluster.await_ready(["a1"]);
    assert_eq!(cluster.get("a1", "k"), "before");
    assert_eq!(machines[0].run("systemctl is-system-running --wait"), "running");

    // A new instance with the old volume must come back as the same node.
    let ring = cluster.ring();
    cluster.replace(&mut machines[0]);
    machines[0].await_cloud_init("done");
    cluster.await_ready(["a1", "b1", "c1"]);
    assert_eq!(cluster.get("a1", "k"), "before");
    assert_eq!(cluster.ring(), ring, "no other ring was formed");
    assert!(!machines[0].cloud_init_output().contains("made a file system"));
}

#[test]
#[ignore = "deep: machines"]
fn rotated_certificate_is_loaded_without_restart() {
    let Some((_guard, cluster)) = lock_and_prepare_cluster() else { return };
    let machine = cluster.boot("a1", InitialVolume::New(DiskContent::Random));
    machine.await_cloud_init("done");
    let process = machine.run("systemctl show --property MainPID,NRestarts kvnode");
    let old = cluster.served_certificate("a1");
    cluster.issue_again("a1");
    let output = machine.run_user_data().expect("a run after a rotation succeeds");
    assert!(output.contains("wrote /etc/kvstore/credentials/certificate.pem"), "{output}");
    assert!(!output.contains("wrote /etc/kvstore/credentials/ca.pem"), "{output}");
    cluster.await_other_certificate("a1", &old);
    assert_eq!(machine.run("systemctl show --property MainPID,NRestarts kvnode"), process);
}

#[test]
#[ignore = "deep: machines"]
fn an_artifact_with_another_checksum_is_refused() {
    let Some((_guard, cluster)) = lock_and_prepare_cluster() else { return };
    cluster.corrupt_artifact();
    let machine = cluster.boot("a1", InitialVolume::New(DiskContent::Random));
    machine.await_cloud_init("error");
    let output = machine.cloud_init_output();
    assert!(
        output.contains("kvstore: FAILED in step binary: s3://") && output.contains("has not the checksum"),
        "{output}"
    );
    let left = machine
        .run("ls -d /usr/local/bin/kvnode /usr/local/lib/kvstore/*/kvnode* /etc/systemd/system/kvnode.service || true");
    assert_eq!(left, "");

    cluster.repair_artifact();
    machine.run_user_data().expect("a run after the repair succeeds");
    assert_eq!(machine.run("systemctl is-active kvnode"), "active");
}

#[test]
#[ignore = "deep: machines"]
fn used_volume_without_file_system_is_not_formatted() {
    let Some((_guard, cluster)) = lock_and_prepare_cluster() else { return };
    for content in [DiskContent::CorruptFileSystem, DiskContent::PartitionTable] {
        let machine = cluster.boot("b1", InitialVolume::Used(content));
        let before = machine.disk.checksum();
        machine.await_cloud_init("error");
        let output = machine.cloud_init_output();
        assert!(output.contains("has no readable file system and may hold data; it was not formatted"), "{output}");
        assert_eq!(machine.disk.checksum(), before, "{content:?}");
        assert_eq!(machine.run("ls /etc/systemd/system/kvnode.service || true"), "");
    }
}

#[test]
#[ignore = "deep: machines"]
fn a_late_volume_and_late_secrets_are_waited_for() {
    let Some((_guard, cluster)) = lock_and_prepare_cluster() else { return };
    let secret = cluster.hide_parameter("nodes/c1/key.pem");
    let machine = cluster.boot("c1", InitialVolume::Late);
    machine.await_output("the data volume /dev/sdf: not yet");
    machine.attach_volume();
    machine.await_output("the parameter /kvstore-dev/nodes/c1/key.pem: not yet");
    cluster.show_parameter(secret);
    machine.await_cloud_init("done");
    assert_eq!(machine.run("systemctl is-active kvnode"), "active");
}
