//! Instances that run, for the tests that need nodes: `emulator/strict/stand_ins.py` says what of them is real.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kvnode::runtime::clock;

use crate::client::Client;
use crate::emulator;
use crate::harness::Bed;

/// Longest wait for the first start of all nodes: a second or two on an idle instance.
const LONG: Duration = Duration::from_secs(240);

/// A program that is sent in no time and becomes the daemon.
pub(crate) fn program(path: &Path, release: u32) {
    let daemon = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    assert!(daemon.is_file(), "there is no {}; build it: cargo build -p kvnode", daemon.display());
    let text = format!("#!/bin/sh\n# release {release}\nexec {} \"$@\"\n", daemon.display());
    crate::executable::write(path, &text);
}

/// Puts what plays session-manager-plugin into the folder `plugin`.
pub(crate) fn install_plugin(bed: &Bed) {
    let python = emulator::python().expect("an emulator");
    std::fs::create_dir(bed.file("plugin")).expect("a folder");
    let plugin = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aws/emulator/session_manager_plugin.py");
    let text = format!("#!/bin/sh\nexec {} -B {plugin} \"$@\"\n", python.display());
    crate::executable::write(&bed.file("plugin/session-manager-plugin"), &text);
}

/// Makes every address of the cluster's network this machine's own, for one test at a time; only in a network that the tests
/// have alone.
pub(crate) fn with_addresses() -> Option<(MutexGuard<'static, ()>, Bed)> {
    static TURN: Mutex<()> = Mutex::new(());
    if std::env::var_os("KVCTL_TEST_ALLOW_ROUTES").is_some() || !emulator::is_isolated() {
        testkit::skip("emulated instances need a network namespace, and KVCTL_TEST_ALLOW_ROUTES unset");
        return None;
    }
    // Their addresses are the same in each test. A test that failed has left them all the same.
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let route = ["route", "replace", "local", "10.0.0.0/16", "dev", "lo"];
    assert!(Command::new("ip").args(route).status().is_ok_and(|status| status.success()), "ip {route:?}");
    Some((turn, Bed::make()?))
}

pub(crate) fn in_service(client: Client) -> usize {
    let group = client.elb("DescribeTargetGroups", &[]).value("TargetGroupArn");
    let health = client.elb("DescribeTargetHealth", &[("TargetGroupArn", &group)]);
    health.body.matches("<State>healthy</State>").count()
}

/// One instance, as its disk has it.
pub(crate) struct Machine(PathBuf);

impl Machine {
    pub(crate) fn all(bed: &Bed) -> Vec<Self> {
        let folders = std::fs::read_dir(bed.file("machines")).expect("machines");
        folders.map(|folder| Self(folder.expect("one").path())).collect()
    }

    pub(crate) fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.0.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// What distinguishes it before and after: process, program and certificate.
    pub(crate) fn state(&self) -> [String; 3] {
        let program = std::fs::read_to_string(self.0.join("usr/local/bin/kvnode")).expect("a program");
        [self.read("pid"), program, self.read("etc/kvstore/credentials/certificate.pem")]
    }
}

/// Starts all instances and waits until the load balancer finds their nodes healthy.
pub(crate) fn boot(bed: &Bed) {
    bed.client().boot(&bed.file("machines").display().to_string());
    let deadline = clock::monotonic_now() + LONG;
    while in_service(bed.client()) < 3 {
        assert!(clock::monotonic_now() < deadline, "{}", reported(bed));
        clock::pause_thread(Duration::from_millis(200));
    }
}

/// What the instances said, for a failure.
pub(crate) fn reported(bed: &Bed) -> String {
    let tail = |text: String| text.lines().rev().take(8).map(str::to_owned).collect::<Vec<_>>().join("\n");
    let read =
        |instance: &Machine, file: &str| std::fs::read_to_string(instance.0.join(file)).map(tail).unwrap_or_default();
    let logs =
        Machine::all(bed).into_iter().map(|instance| read(&instance, "first-start") + "\n" + &read(&instance, "log"));
    logs.collect::<Vec<_>>().join("\n\n")
}
