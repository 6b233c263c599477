//! Emulated instances that run real nodes. `emulator/strict/stand_ins.py` describes which parts are real.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use testkit::wait;

use crate::client::EmulatorClient;
use crate::emulator;
use crate::harness::AwsTestBed;

/// The timeout for all nodes to start, which takes a second or two on an idle machine.
const BOOT_TIMEOUT: Duration = Duration::from_secs(240);

/// Writes a script that executes the real daemon and is quick to upload.
pub(crate) fn write_daemon_wrapper(path: &Path, release: u32) {
    let daemon = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    assert!(daemon.is_file(), "there is no {}; build it: cargo build -p kvnode", daemon.display());
    let text = format!("#!/bin/sh\n# release {release}\nexec {} \"$@\"\n", daemon.display());
    testkit::executable::write(path, &text);
}

/// Installs a fake session-manager-plugin in the `plugin` directory.
pub(crate) fn install_plugin(bed: &AwsTestBed) {
    let python = emulator::find_python().expect("an emulator");
    std::fs::create_dir(bed.file("plugin")).expect("a folder");
    let plugin = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aws/emulator/session_manager_plugin.py");
    let text = format!("#!/bin/sh\nexec {} -B {plugin} \"$@\"\n", python.display());
    testkit::executable::write(&bed.file("plugin/session-manager-plugin"), &text);
}

/// Routes the cluster's address range to loopback, and returns a lock on it with a test bed. Needs an isolated network
/// namespace.
pub(crate) fn bed_with_node_addresses() -> Option<(MutexGuard<'static, ()>, AwsTestBed)> {
    static TURN: Mutex<()> = Mutex::new(());
    if std::env::var_os("KVCTL_TEST_ALLOW_ROUTES").is_some() || !emulator::is_isolated() {
        testkit::skip("emulated instances need a network namespace, and KVCTL_TEST_ALLOW_ROUTES unset");
        return None;
    }
    // All tests use the same addresses. Ignore poisoning, since a failed test has released them too.
    let guard = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let route = ["route", "replace", "local", "10.0.0.0/16", "dev", "lo"];
    assert!(Command::new("ip").args(route).status().is_ok_and(|status| status.success()), "ip {route:?}");
    Some((guard, AwsTestBed::start()?))
}

pub(crate) fn count_healthy_targets(client: EmulatorClient) -> usize {
    let group = client.elb("DescribeTargetGroups", &[]).value("TargetGroupArn");
    let health = client.elb("DescribeTargetHealth", &[("TargetGroupArn", &group)]);
    health.body.matches("<State>healthy</State>").count()
}

pub(crate) struct EmulatedInstance {
    root: PathBuf,
    emulator: EmulatorClient,
}

impl EmulatedInstance {
    pub(crate) fn all(bed: &AwsTestBed) -> Vec<Self> {
        let dirs = std::fs::read_dir(bed.file("machines")).expect("machines");
        dirs.map(|dir| Self { root: dir.expect("one").path(), emulator: bed.client() }).collect()
    }

    pub(crate) fn id(&self) -> &str {
        self.root.file_name().and_then(|name| name.to_str()).expect("an instance id")
    }

    pub(crate) fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Runs a shell command with the stand-in's functions, and returns its output. `$ROOT` is its directory.
    pub(crate) fn run(&self, line: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-c", line]).env("ROOT", &self.root).env("EMULATOR", std::process::id().to_string());
        command.env("INSTANCE", self.id()).env("AWS_URL", format!("http://{}", self.emulator.address));
        command.env("BASH_ENV", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aws/emulator/strict/stand_in.sh"));
        let output = command.output().expect("bash runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns the pid, binary and certificate, for comparison before and after a change.
    pub(crate) fn state(&self) -> [String; 3] {
        let binary = std::fs::read_to_string(self.root.join("usr/local/bin/kvnode")).expect("a program");
        [self.read("pid"), binary, self.read("etc/kvstore/credentials/certificate.pem")]
    }
}

/// Starts all instances and waits until the load balancer finds their nodes healthy.
pub(crate) fn boot(bed: &AwsTestBed) {
    bed.client().boot(&bed.file("machines").display().to_string());
    wait::until(BOOT_TIMEOUT, || {
        (count_healthy_targets(bed.client()) >= 3).then_some(()).ok_or_else(|| instance_logs(bed))
    });
}

/// Returns the last log lines of every instance, for failure messages.
pub(crate) fn instance_logs(bed: &AwsTestBed) -> String {
    let tail = |text: String| text.lines().rev().take(8).map(str::to_owned).collect::<Vec<_>>().join("\n");
    let read = |instance: &EmulatedInstance, file: &str| {
        std::fs::read_to_string(instance.root.join(file)).map(tail).unwrap_or_default()
    };
    let logs = EmulatedInstance::all(bed)
        .into_iter()
        .map(|instance| read(&instance, "first-start") + "\n" + &read(&instance, "log"));
    logs.collect::<Vec<_>>().join("\n\n")
}
