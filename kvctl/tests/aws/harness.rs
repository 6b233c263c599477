//! The test bed: an emulator behind a fault proxy, a state directory, and kvctl as a child process.
//!
//! kvctl runs in a cleared environment, with no profile or metadata service, and is restricted to a loopback endpoint.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use kvnode_runtime::clock;
use serde_json::{Value, json};
use testkit::run::{KILLED, KvctlRun};

use crate::client::{EmulatorClient, REGION};
use crate::emulator::{self, EmulatorLease};
use crate::inventory::AccountInventory;
use crate::proxy::{FaultProxy, FaultRule};

/// The cluster name that all tests use.
pub(crate) const CLUSTER: &str = "kvstore-dev";
/// The access key of kvctl and of the programs that it starts.
pub(crate) const OPERATOR_ACCESS_KEY: &str = "testing";
/// The timeout for one kvctl run. The SDK engine takes seconds. Terraform takes two minutes per stage, because its
/// waits cannot be sped up.
const RUN_TIMEOUT: Duration = Duration::from_secs(900);
/// kvctl's limit on calls per second, set high enough to have no effect.
const CALL_RATE: &str = "100000";
/// The speed-up of the engine's waits. The emulator is roughly this much faster than AWS.
const TIME_SCALE: &str = "20";

pub(crate) const UP: &str = "cluster up --provider aws --yes";
pub(crate) const DOWN: &str = "cluster down kvstore-dev --provider aws --yes --delete-data";
pub(crate) const PLAN: &str = "cluster plan --provider aws";
/// The values of `aws policy --part` that together cover every command.
pub(crate) const ALL_POLICY_PARTS: &str = "read-only operate secrets network setup";

/// The parts of an operator who may also run `verify --fix` and leave a zone.
pub(crate) const REPAIR_POLICY_PARTS: &str = "read-only operate secrets network";

pub(crate) struct AwsTestBed {
    lease: EmulatorLease,
    pub(crate) proxy: FaultProxy,
    home: tempfile::TempDir,
}

impl AwsTestBed {
    /// Creates a test bed whose account has neighbours but no cluster. Returns `None` if no emulator is available.
    pub(crate) fn start() -> Option<Self> {
        let lease = emulator::lease()?;
        let proxy = FaultProxy::start(lease.client());
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
        let bin_dir = home.path().join("bin");
        std::fs::create_dir(&bin_dir).expect("a folder");
        std::fs::hard_link(env!("CARGO_BIN_EXE_kvctl"), bin_dir.join("kvctl")).expect("on the same file system");
        // kvctl looks for the daemon next to itself. This stub uploads quickly and is never run.
        std::fs::write(bin_dir.join("kvnode"), "#!/bin/sh\nexit 0\n").expect("a program");
        for name in ["kvctl-x86_64", "kvctl-aarch64"] {
            std::fs::write(bin_dir.join(name), format!("#!/bin/sh\n# {name}\n")).expect("a program");
        }
        let bed = Self { lease, proxy, home };
        bed.clear();
        Some(bed)
    }

    /// Resets the emulator, kvctl's state and the proxy's faults.
    pub(crate) fn clear(&self) {
        self.client().reset();
        self.client().configure(&fast_delays());
        self.client().add_neighbours();
        self.delete_state();
        self.proxy.reset(Vec::new(), 0);
    }

    /// Deletes kvctl's state directory, to simulate another machine.
    pub(crate) fn delete_state(&self) {
        let state = self.home.path().join("state");
        if state.exists() {
            std::fs::remove_dir_all(state).expect("it is ours");
        }
    }

    /// Returns a client that calls the emulator directly, not through the proxy.
    pub(crate) fn client(&self) -> EmulatorClient {
        self.lease.client()
    }

    /// Restricts kvctl and Terraform to the policy that `kvctl aws policy ARGUMENTS` prints, and returns the policy.
    pub(crate) fn enforce_printed_policy(&self, arguments: &str) -> Value {
        let policy = self.printed_policy(arguments);
        self.client().enforce(OPERATOR_ACCESS_KEY, &policy);
        policy
    }

    /// Like [`AwsTestBed::enforce_printed_policy`], for the union of some parts, separated by spaces.
    pub(crate) fn enforce_policy_parts(&self, parts: &str, arguments: &str) -> Value {
        let policies = parts.split(' ').map(|part| self.printed_policy(&format!("{arguments} --part {part}")));
        let statements = policies.flat_map(|policy| policy["Statement"].as_array().expect("statements").clone());
        let policy = json!({ "Statement": statements.collect::<Vec<_>>() });
        self.client().enforce(OPERATOR_ACCESS_KEY, &policy);
        policy
    }

    pub(crate) fn printed_policy(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.kvctl(&format!("aws policy {arguments}")).exits(0).stdout).expect("a JSON document")
    }

    /// Asserts that no policy has refused anything, not even a call whose failure the client ignored.
    #[track_caller]
    pub(crate) fn assert_nothing_denied(&self) {
        let denied = self.client().denied();
        assert!(denied.is_empty(), "denied: {denied:#?}");
    }

    /// Takes an inventory of the account.
    pub(crate) fn inventory(&self) -> AccountInventory {
        AccountInventory::take(self.client())
    }

    /// Returns a path in the test's temporary directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Builds a kvctl command from whitespace-separated arguments.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.file("bin/kvctl"));
        command.env_clear().current_dir(self.home.path()).stdin(Stdio::null());
        command.args(line.split_ascii_whitespace());
        let nothing = Path::new("/dev/null");
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", OPERATOR_ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", "testing"),
            ("AWS_REGION", REGION),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("KVCTL_AWS_LOOPBACK_ONLY", "1"),
            ("KVCTL_AWS_RATE", CALL_RATE),
            ("KVCTL_AWS_HASTE", TIME_SCALE),
            ("KVCTL_AWS_CALL_TIMEOUT", "10s"),
        ] {
            command.env(name, value);
        }
        command.env("AWS_ENDPOINT_URL", self.proxy.url());
        command.env("AWS_CONFIG_FILE", nothing).env("AWS_SHARED_CREDENTIALS_FILE", nothing);
        command.env("HOME", self.home.path()).env("KVCTL_STATE_DIR", self.home.path().join("state"));
        command
    }

    /// Runs kvctl with a command line.
    pub(crate) fn kvctl(&self, line: &str) -> KvctlRun {
        self.run_to_completion(self.command(line))
    }

    /// Runs kvctl after installing `rules` and clearing the call log. The rules stay in effect afterwards.
    pub(crate) fn kvctl_with(&self, line: &str, rules: Vec<FaultRule>, seed: u64) -> KvctlRun {
        self.proxy.reset(rules, seed);
        self.kvctl(line)
    }

    /// Runs a command to completion, as the target of the proxy's kill faults.
    pub(crate) fn run_to_completion(&self, mut command: Command) -> KvctlRun {
        let began = clock::monotonic_now();
        let (stdout, stderr) = (self.file("stdout"), self.file("stderr"));
        let create = |path: &Path| std::fs::File::create(path).expect("a file");
        let mut child = command.stdout(create(&stdout)).stderr(create(&stderr)).spawn().expect("kvctl starts");
        self.proxy.set_victim(child.id());
        let exit = wait_or_kill(&mut child, began + RUN_TIMEOUT);
        let read = |path: &Path| std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let run = KvctlRun {
            exit: exit.and_then(|status| status.code()).unwrap_or(KILLED),
            stdout: read(&stdout).unwrap_or_default(),
            stderr: read(&stderr).unwrap_or_default(),
        };
        assert!(exit.is_some(), "kvctl did not end in {RUN_TIMEOUT:?}\n{run}");
        crate::printed_commands::assert_valid(&run.stdout);
        crate::printed_commands::assert_valid(&run.stderr);
        run
    }
}

/// Returns what `kvctl aws policy` of release 0.3.0 prints for the default cluster.
pub(crate) fn released_policy() -> Value {
    serde_json::from_str(include_str!("fixtures/policy-0.3.0.json")).expect("a JSON document")
}

/// Returns emulator delays that keep tests fast but still expose calls made in the wrong order.
pub(crate) fn fast_delays() -> Value {
    json!({
        "nat_pending": 0.05,
        "nat_deleting": 0.05,
        "balancer_provisioning": 0.05,
        "balancer_interfaces": 0.05,
        "instance_pending": 0.05,
        "instance_shutting_down": 0.05,
        "volume_moving": 0.01,
        "endpoint_moving": 0.05,
        "target_initial": 0.05,
        "target_draining": 0.05,
        "address_held": 0.05,
        "profile_propagation": 0.05,
        "role_propagation": 0.05,
    })
}

/// Waits for a process to exit. At the deadline, kills it and returns `None`.
fn wait_or_kill(child: &mut Child, deadline: Instant) -> Option<std::process::ExitStatus> {
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Some(status),
            Ok(None) if clock::monotonic_now() < deadline => clock::pause_thread(Duration::from_millis(5)),
            _ => {
                // The process may have exited in the meantime.
                let _ended_already = child.kill();
                let _status = child.wait();
                return None;
            }
        }
    }
}
