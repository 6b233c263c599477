//! An emulated AWS account whose instances boot, and the operator's machine outside of its VPC.
//!
//! The operator's programs run in the lab's network, which has no route to anywhere else. A firewall rule keeps them
//! from the VPC's addresses, so they reach nodes only through the load balancer and SSM. The emulator allows them only
//! what `kvctl aws policy` prints.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::{Value, json};
use testkit::run::KvctlRun;

use super::hypervisor::Hypervisor;
use crate::lab::{BRIDGE_ADDRESS, LabNetwork, wait_until};
use crate::{emulator, needs};

const ENDPOINT: &str = "http://127.0.0.1:5000";
/// The group id by which the firewall matches the operator's processes.
const OPERATOR_GROUP: &str = "4243";
/// The timeout for one command. The full scenario with Terraform takes 35 minutes on a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);
const TICK: Duration = Duration::from_millis(250);

pub(super) fn tests_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")
}

/// The emulator's process. It ends, with its proxy, when its standard input closes.
struct EmulatorProcess(Child);

impl Drop for EmulatorProcess {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        drop(self.0.wait());
    }
}

pub(super) struct EmulatedAccount {
    pub(super) hypervisor: Hypervisor,
    cloud: EmulatorProcess,
    pub(super) lab: LabNetwork,
}

impl EmulatedAccount {
    /// Starts an empty account. `time_scale` divides the load balancer's health check interval and deregistration
    /// delay.
    pub(super) fn new(time_scale: u32) -> Self {
        let lab = LabNetwork::new();
        let (directory, python) = (&lab.dir, emulator::python());
        std::fs::write(directory.join("hosts"), "127.0.0.1 localhost\n").expect("written");
        let firewall = format!(
            "table ip operator {{ chain output {{ type filter hook output priority 0; \
             meta skgid {OPERATOR_GROUP} ip daddr 10.0.0.0/16 drop; }}; }}"
        );
        lab.try_run_inside(&["nft", &firewall]).expect("a firewall");
        let plugin = tests_directory().join("aws/emulator/session_manager_plugin.py");
        let plugin = format!("#!/bin/sh\nexec setpriv --regid 0 --clear-groups {python:?} -B {plugin:?} \"$@\"\n");
        std::fs::create_dir(directory.join("bin")).expect("a directory");
        testkit::executable::write(&directory.join("bin/session-manager-plugin"), &plugin);

        let log = File::create(directory.join("emulator.log")).expect("a log");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &lab.name]).arg(&python).arg("-B");
        command.arg(tests_directory().join("machine/whole/cloud.py")).arg(directory).arg(BRIDGE_ADDRESS);
        command.env("PYTHONPATH", tests_directory().join("aws/emulator")).env("BALANCER_HASTE", time_scale.to_string());
        command.current_dir(directory).stdin(Stdio::piped()).stdout(log.try_clone().expect("the log")).stderr(log);
        let cloud = EmulatorProcess(command.spawn().expect("the emulator starts"));
        let account = Self { hypervisor: Hypervisor::new(&lab), cloud, lab };
        wait_until(|| account.set(&json!({})));
        account
    }

    /// Changes the emulator's settings.
    pub(super) fn set(&self, settings: &Value) -> Result<String, String> {
        self.control("settings", &["--data-binary", &settings.to_string()])
    }

    /// Adds other people's resources, and an organisation that demands `required_tags` at every launch.
    pub(super) fn add_neighbours(&self, required_tags: &[&str]) {
        let body = json!({ "required_tags": required_tags }).to_string();
        self.control("neighbours", &["--data-binary", &body]).expect("the neighbours are added");
    }

    #[track_caller]
    pub(super) fn assert_neighbours_unchanged(&self) {
        assert_eq!(self.control("neighbours", &[]).as_deref(), Ok("[]"));
    }

    fn control(&self, path: &str, curl_options: &[&str]) -> Result<String, String> {
        let url = format!("{ENDPOINT}/strict/{path}");
        self.lab.try_run_inside(&[&["curl", "--silent", "--fail-with-body", &url], curl_options].concat())
    }

    /// Restricts the operator to the policy that kvctl prints for `cluster.yaml`, plus the statements in `further`.
    pub(super) fn enforce_policy(&mut self, further: &[Value]) {
        self.enforce_policy_parts("read-only operate secrets network setup", further);
    }

    /// Like [`EmulatedAccount::enforce_policy`], for some `parts`, separated by spaces.
    pub(super) fn enforce_policy_parts(&mut self, parts: &str, further: &[Value]) {
        let mut statements = further.to_vec();
        for part in parts.split(' ') {
            let run =
                self.kvctl_command(&format!("aws policy -f cluster.yaml --part {part}")).output().expect("it runs");
            let policy: Value = serde_json::from_slice(&run.stdout).unwrap_or_else(|_| panic!("{run:?}"));
            statements.extend_from_slice(policy["Statement"].as_array().expect("statements"));
        }
        let policy = json!({ "Statement": statements });
        self.set(&json!({ "policies": { "operator": policy } })).expect("the policy is set");
    }

    /// Builds a command that runs on the operator's machine.
    pub(super) fn command(&self, program: &Path) -> Command {
        let directory = &self.lab.dir;
        let enter =
            format!("mount --bind hosts /etc/hosts && exec setpriv --regid {OPERATOR_GROUP} --clear-groups \"$@\"");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.lab.name, "sh", "-c", &enter, "sh"]).arg(program);
        let path = format!("{}/bin:{}", directory.display(), std::env::var("PATH").expect("a search path"));
        command.env_clear().current_dir(directory).stdin(Stdio::null()).env("PATH", path);
        command.env("HOME", directory).env("TMPDIR", directory).env("KVCTL_STATE_DIR", directory.join("state"));
        command.envs([
            ("AWS_ENDPOINT_URL", ENDPOINT),
            ("AWS_ACCESS_KEY_ID", "operator"),
            ("AWS_SECRET_ACCESS_KEY", "testing"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        command
    }

    pub(super) fn kvctl_command(&self, line: &str) -> Command {
        let mut command = self.command(Path::new(env!("CARGO_BIN_EXE_kvctl")));
        command.args(line.split_ascii_whitespace());
        command
    }

    /// Runs kvctl and asserts its exit code.
    #[track_caller]
    pub(super) fn kvctl(&mut self, line: &str, exit: i32) -> KvctlRun {
        self.finish(self.kvctl_command(line), exit, |_, _| {})
    }

    /// Runs a command to completion and asserts its exit code. Meanwhile, keeps the machines in sync with the emulator
    /// and calls `watch` on every tick.
    #[track_caller]
    pub(super) fn finish(
        &mut self,
        mut command: Command,
        exit: i32,
        mut watch: impl FnMut(&mut Hypervisor, &Child),
    ) -> KvctlRun {
        let path = self.lab.dir.join("output");
        let file = File::create(&path).expect("a file");
        let mut child = command.stdout(file.try_clone().expect("the file")).stderr(file).spawn().expect("it starts");
        let deadline = clock::monotonic_now() + RUN_TIMEOUT;
        let mut log = File::open(&path).expect("its output");
        let status = loop {
            // A scenario takes many minutes, so its output is shown as it comes.
            drop(std::io::copy(&mut log, &mut std::io::stderr()));
            if let Some(status) = child.try_wait().expect("our child") {
                break status;
            }
            if clock::monotonic_now() > deadline || !matches!(self.cloud.0.try_wait(), Ok(None)) {
                drop(child.kill());
                let log = std::fs::read_to_string(self.lab.dir.join("emulator.log")).unwrap_or_default();
                panic!("the command took too long, or the emulator ended: {log}{}", self.hypervisor.logs());
            }
            self.hypervisor.sync(&self.lab);
            watch(&mut self.hypervisor, &child);
            clock::pause_thread(TICK);
        };
        let run = KvctlRun::new(status, std::fs::read_to_string(path).expect("its output"), String::new());
        crate::printed_commands::assert_valid(&run.stdout);
        let denied = self.hypervisor.world().denied;
        assert_eq!(run.exit, exit, "{}\ndenied: {denied:?}{}", run.stdout, self.hypervisor.logs());
        run
    }

    /// Asserts that nothing of the cluster remains, and that no permission was denied.
    #[track_caller]
    pub(super) fn assert_clean(&self) {
        let world = wait_until(|| {
            let world = self.hypervisor.world();
            let left = !world.instances.is_empty() || !world.volumes.is_empty() || !world.others.is_empty();
            if left { Err(format!("an empty account: {:?} {:?}", world.volumes, world.others)) } else { Ok(world) }
        });
        assert_eq!(world.denied, [""; 0]);
        self.assert_neighbours_unchanged();
        self.hypervisor.assert_decoy_untouched();
    }
}

/// Checks the prerequisites of an emulated account, and reports missing ones as skips.
pub(super) fn prerequisites_met() -> bool {
    let emulator = [(emulator::python(), "sh .ci/emulator.sh")];
    needs::check_prerequisites(&["losetup", "haproxy", "nft", "setpriv"], &emulator)
}
