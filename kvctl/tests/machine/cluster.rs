//! The reference network's nodes as machines, with their secrets and artifact in the emulator.
//!
//! The daemon generates the secrets and `infra` the user data. Both are opaque here.

use std::path::{Path, PathBuf};

use infra::desired::{DesiredInputs, artifact_path};
use infra::network::{Network, NetworkSpec};
use infra::user_data::{self, scripts};
use serde_json::Value;

use crate::authority::LabCa;
use crate::disk::{DiskContent, LoopDisk};
use crate::emulator::LabEmulator;
use crate::lab::{LabNetwork, run, wait_until};
use crate::machine::CloudInitMachine;
use crate::needs;

/// The AWS account id of the emulator.
const ACCOUNT: &str = "123456789012";

/// The data volume that a machine starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InitialVolume {
    /// A newly created volume.
    New(DiskContent),
    /// A newly created volume whose device has not appeared yet.
    Late,
    /// A volume without the tag that permits formatting it.
    Used(DiskContent),
}

/// A cluster whose machines can be booted one by one.
pub(crate) struct MachineCluster {
    network: Network,
    inputs: DesiredInputs,
    /// The digest of the uploaded kvctl; empty until the jobs are switched on.
    digests: scripts::JobDigests,
    ca: LabCa,
    emulator: LabEmulator,
    lab: LabNetwork,
}

impl MachineCluster {
    /// Generates the secrets and seeds the emulator, without booting anything.
    pub(crate) fn new() -> Self {
        let network = Network::parse(NetworkSpec::default()).expect("the reference network");
        let digest = run(&["sha256sum", needs::daemon_path().to_str().expect("a plain path")]);
        let artifact_sha256 = digest.split(' ').next().expect("a digest").to_owned();
        let inputs = DesiredInputs { account: ACCOUNT.to_owned(), artifact_sha256 };
        let lab = LabNetwork::new();
        let (ca, emulator) = (LabCa::new(lab.dir.join("authority")), LabEmulator::start(&lab));
        let cluster = Self { network, inputs, digests: Default::default(), ca, emulator, lab };
        for node in cluster.network.nodes() {
            cluster.issue(node.name.as_str());
        }
        for script in scripts::ALL {
            std::fs::write(cluster.path(script.name), script.text).expect("written");
            cluster.stage_file(script.name);
        }
        cluster.repair_artifact();
        cluster
    }

    fn path(&self, name: &str) -> PathBuf {
        self.lab.dir.join(name)
    }

    fn address(&self, name: &str) -> String {
        let node = self.network.nodes().iter().find(|node| node.name.as_str() == name).expect("a node");
        node.address.to_string()
    }

    /// Issues a node's credentials and copies them to the emulator's seed directory.
    fn issue(&self, name: &str) {
        let out = self.path("credentials").join(name);
        self.ca.issue(name, &self.address(name), &out);
        for (file, path) in [
            ("ca.pem", "ca.pem".to_owned()),
            ("gossip.key", "gossip-keyring".to_owned()),
            ("tokens", "tokens".to_owned()),
            ("node.pem", format!("nodes/{name}/certificate.pem")),
            ("node.key", format!("nodes/{name}/key.pem")),
        ] {
            copy(&out.join(file), &self.parameter_file(&path));
        }
    }

    fn parameter_file(&self, path: &str) -> PathBuf {
        self.path("seed").join("parameters").join(self.network.parameter(path).trim_start_matches('/'))
    }

    fn artifact_file(&self) -> PathBuf {
        let objects = self.path("seed").join("objects").join(self.network.bucket(ACCOUNT));
        objects.join(artifact_path(&self.inputs.artifact_sha256))
    }

    /// Copies a file of the lab's directory to its place in the artifact bucket, and returns its digest.
    fn stage_file(&self, name: &str) -> String {
        let digest = run(&["sha256sum", self.path(name).to_str().expect("a plain path")])[..64].to_owned();
        copy(
            &self.path(name),
            &self.path(&format!("seed/objects/{}/kvnode/{digest}/{name}", self.network.bucket(ACCOUNT))),
        );
        digest
    }

    /// Switches on backups and alerts, without NAT, for machines that boot later. Uploads kvctl.
    pub(crate) fn switch_jobs_on(&mut self) {
        let [backups, alerts, nat] = ["daily", "ops@example.com", "none"].map(|value| Some(value.to_owned()));
        self.network = Network::parse(NetworkSpec { backups, alerts, nat, ..NetworkSpec::default() }).expect("valid");
        run(&["strip", "-o", self.path("kvctl").to_str().expect("a plain path"), env!("CARGO_BIN_EXE_kvctl")]);
        self.digests.kvctl = self.stage_file("kvctl");
        // Seeding creates a bucket only for an object.
        let bucket = self.network.backup_bucket(ACCOUNT);
        copy(&self.parameter_file("ca.pem"), &self.path(&format!("seed/objects/{bucket}/unrelated")));
        self.seed();
    }

    /// Returns the script that `cluster up` sends to running instances.
    pub(crate) fn jobs_command(&self) -> String {
        scripts::jobs_command(&self.network, ACCOUNT, &self.digests)
    }

    fn seed(&self) {
        self.emulator.seed(&self.path("seed"));
    }

    /// Issues a new certificate and key for a node from the same CA, and uploads them.
    pub(crate) fn issue_again(&self, name: &str) {
        self.issue(name);
        self.seed();
    }

    /// Replaces the artifact with a file that does not match its checksum.
    pub(crate) fn corrupt_artifact(&self) {
        std::fs::write(self.artifact_file(), b"#!/bin/sh\necho something else\n").expect("written");
        self.seed();
    }

    /// Uploads the daemon under test as the artifact.
    pub(crate) fn repair_artifact(&self) {
        copy(&needs::daemon_path(), &self.artifact_file());
        self.seed();
    }

    /// Removes a parameter. Pass the result to [`MachineCluster::show_parameter`] to restore it.
    pub(crate) fn hide_parameter(&self, path: &str) -> (PathBuf, PathBuf) {
        let (file, hidden) = (self.parameter_file(path), self.path("aside"));
        std::fs::rename(&file, &hidden).expect("moved");
        self.seed();
        (hidden, file)
    }

    pub(crate) fn show_parameter(&self, (hidden, file): (PathBuf, PathBuf)) {
        std::fs::rename(hidden, file).expect("moved");
        self.seed();
    }

    /// Returns strings that must never leak: the lines of the node's private key and of the keyring.
    pub(crate) fn secrets(&self, name: &str) -> Vec<String> {
        let key = format!("nodes/{name}/key.pem");
        let files = [key.as_str(), "gossip-keyring"].map(|path| std::fs::read_to_string(self.parameter_file(path)));
        let texts = files.map(|text| text.expect("a secret"));
        let lines = texts.iter().flat_map(|text| text.lines());
        lines.filter(|line| !line.starts_with('-') && line.len() > 16).map(str::to_owned).collect()
    }

    /// Boots one machine of the network with its user data.
    pub(crate) fn boot(&self, name: &str, volume: InitialVolume) -> CloudInitMachine {
        let node = self.network.nodes().iter().find(|node| node.name.as_str() == name).expect("a node");
        let mut user_data = user_data::render(&self.network, node, &self.inputs);
        if self.network.has_jobs() {
            user_data = scripts::user_data_with_jobs(&user_data, &self.network, ACCOUNT, &self.digests);
        }
        let (id, content) = match volume {
            InitialVolume::New(content) => (self.emulator.create_volume(true), content),
            InitialVolume::Late => (self.emulator.create_volume(true), DiskContent::Random),
            InitialVolume::Used(content) => (self.emulator.create_volume(false), content),
        };
        let (instance, disk) = (self.emulator.launch_with(&id), LoopDisk::new(&self.lab.dir, &id, content));
        CloudInitMachine::boot(
            &self.lab,
            (name, &self.address(name)),
            &instance,
            &user_data,
            disk,
            volume != InitialVolume::Late,
        )
    }

    /// Boots all machines at once.
    pub(crate) fn boot_all(&self) -> Vec<CloudInitMachine> {
        let contents = [DiskContent::Random, DiskContent::PartitionTable, DiskContent::Zeros];
        let nodes = self.network.nodes().iter().zip(contents);
        nodes.map(|(node, content)| self.boot(node.name.as_str(), InitialVolume::New(content))).collect()
    }

    fn call(&self, name: &str, path: &str, options: &[&str]) -> Result<String, String> {
        let endpoint = format!("{}:{}", self.address(name), self.network.ports().api);
        self.ca.call(&self.lab, &endpoint, path, options)
    }

    /// Waits until the nodes pass `/readyz`.
    pub(crate) fn await_ready<const N: usize>(&self, names: [&str; N]) {
        for name in names {
            wait_until(|| self.call(name, "/readyz", &[]));
        }
    }

    /// Writes with a quorum through a machine.
    pub(crate) fn put(&self, name: &str, key: &str, value: &str) {
        wait_until(|| self.call(name, &format!("/v1/kv/{key}"), &["--request", "PUT", "--data-binary", value]));
    }

    /// Reads with a quorum through a machine.
    pub(crate) fn get(&self, name: &str, key: &str) -> String {
        wait_until(|| self.call(name, &format!("/v1/kv/{key}"), &[]))
    }

    /// Returns the cluster id and the ring epoch.
    pub(crate) fn ring(&self) -> (Value, Value) {
        let text = self.call("b1", "/v1/cluster", &[]).expect("the cluster");
        let document: Value = serde_json::from_str(&text).expect("JSON");
        let (cluster, epoch) = (document["cluster"].clone(), document["epoch"].clone());
        assert!(!cluster.is_null() && !epoch.is_null(), "{text}");
        (cluster, epoch)
    }

    /// Replaces a machine with a new instance that has the same volume.
    pub(crate) fn replace(&self, machine: &mut CloudInitMachine) {
        self.emulator.detach(&machine.disk.id);
        machine.replace(&self.emulator.launch_with(&machine.disk.id));
    }

    /// Returns the fingerprint of the certificate that a node's API serves.
    pub(crate) fn served_certificate(&self, name: &str) -> String {
        let line = format!(
            "openssl s_client -connect {}:{} </dev/null 2>/dev/null | openssl x509 -noout -fingerprint -sha256",
            self.address(name),
            self.network.ports().api
        );
        wait_until(|| self.lab.try_run_inside(&["sh", "-c", &line]))
    }

    /// Waits until a node serves a certificate other than `old`.
    pub(crate) fn await_other_certificate(&self, name: &str, old: &str) {
        wait_until(
            || if self.served_certificate(name) == old { Err("another certificate".to_owned()) } else { Ok(()) },
        );
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.parent().expect("a folder")).expect("a folder");
    std::fs::copy(from, to).expect("copied");
}
