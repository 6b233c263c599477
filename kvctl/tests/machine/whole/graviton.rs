//! The scenario with a change from x86-64 to Graviton instances, whose daemon is a real arm64 binary under qemu-user.
//!
//! The rest of such a machine stays x86-64. qemu is named in the two places that start the daemon, because binfmt_misc
//! would affect the whole computer. `.ci/dist/arm.sh` builds the daemon.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::account::{EmulatedAccount, prerequisites_met};
use super::hypervisor::OVERRIDES;
use super::run_full_scenario;
use crate::lab::run;
use crate::needs;

const ARM_LIBRARIES: &str = "/usr/aarch64-linux-gnu/lib";
const QEMU: &str = "/opt/qemu/ld-linux-x86-64.so.2 --library-path /opt/qemu /opt/qemu/qemu-aarch64 -L /opt/qemu";

fn arm64_daemon_path() -> PathBuf {
    needs::target_dir().join("aarch64-unknown-linux-gnu/debug/kvnode")
}

/// Makes a root disk run its daemon under this computer's qemu, which refuses a binary for x86-64.
pub(super) fn install_qemu(root: &Path) {
    let copy = "mkdir -p \"$0\" && qemu=$(command -v qemu-aarch64) && \
        cp -RL \"$qemu\" $(ldd \"$qemu\" | grep -o '/[^ ]*') \"$1\" \"$0\"";
    run(&["sh", "-c", copy, &root.join("opt/qemu").to_string_lossy(), ARM_LIBRARIES]);
    let runuser = format!("#!/bin/sh\nshift 3\nexec /usr/sbin/runuser -u kvnode -- {QEMU} \"$@\"\n");
    testkit::executable::write(&root.join(OVERRIDES).join("runuser"), &runuser);
    let directory = root.join("etc/systemd/system/kvnode.service.d");
    let unit = format!(
        "[Service]\nMemoryDenyWriteExecute=no\nExecStart=\n\
         ExecStart={QEMU} /usr/local/bin/kvnode --config /etc/kvstore/kvnode.toml\n"
    );
    std::fs::create_dir_all(&directory).expect("a directory");
    std::fs::write(directory.join("qemu.conf"), unit).expect("written");
}

#[test]
#[ignore = "deep: arm"]
fn a_cluster_moves_to_graviton_under_load() {
    let files = [(arm64_daemon_path(), "sh .ci/dist/arm.sh"), (ARM_LIBRARIES.into(), "apt install libc6-arm64-cross")];
    if !prerequisites_met() || !needs::check_prerequisites(&["qemu-aarch64"], &files) {
        return;
    }
    let mut account = EmulatedAccount::new(1);
    std::fs::copy(arm64_daemon_path(), account.lab.dir.join("bin/kvnode-aarch64")).expect("copied");
    let mut mixtures = BTreeSet::new();
    run_full_scenario(&mut account, "sdk", &["--graviton"], |hypervisor| {
        let instances = hypervisor.world().instances;
        if instances.len() == 3 {
            mixtures.insert(instances.iter().filter(|instance| instance.architecture == "arm64").count());
        }
    });
    assert_eq!(mixtures, BTreeSet::from([0, 1, 2, 3]), "how many of three nodes were on arm64");
}
