//! The real Prometheus on nodes without NAT, with the limits that protect kvnode.
//!
//! The binary is that of Debian's package, which `.ci/hosts.sh` has downloaded.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::account::{EmulatedAccount, prerequisites_met};
use super::{TIME_SCALE, acceptance_command, read_report, write_spec};
use crate::host::LabHost;
use crate::lab::{run, wait_until};
use crate::needs;

/// Unpacks the binary into the account's directory, and returns its path.
pub(super) fn unpack(account: &EmulatedAccount) -> PathBuf {
    let packages = needs::base_rootfs().join("srv/packages");
    let directory = &account.lab.dir;
    run(&[
        "sh",
        "-c",
        &format!("dpkg-deb --fsys-tarfile {packages:?}/prometheus_*.deb | tar -xC {directory:?} ./usr/bin/prometheus"),
    ]);
    directory.join("usr/bin/prometheus")
}

fn check_limits(host: &LabHost) {
    let property = |name: &str| host.run(&format!("systemctl show --value --property {name} kvstore-prometheus"));
    let memory_kib: u64 = host.run("awk '/^MemTotal/ { print $2 }' /proc/meminfo").parse().expect("a number");
    assert!(property("MemoryMax").parse::<u64>().expect("a limit") < memory_kib * 1024 / 6);
    let process = format!("/proc/{}", property("MainPID"));
    assert_eq!(host.run(&format!("cat {process}/oom_score_adj; ls -A {process}/root/var/lib/kvnode")), "1000");

    let filler = "/var/lib/private/kvstore-prometheus/filler";
    host.run(&format!("fallocate -l 2100M {filler} && systemctl start kvstore-limit-history"));
    wait_until(|| host.try_run(&format!("! [ -e {filler} ] && systemctl is-active kvstore-prometheus")));
}

#[test]
#[ignore = "deep: whole-aws"]
fn two_limited_servers_see_a_stopped_node_without_nat() {
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(TIME_SCALE);
    account.hypervisor.image_has_exporter = true;
    write_spec(&account, "nat: none\nalerts: ops@example.com\n");
    let mut command = acceptance_command(&mut account, "sdk", "yes\n");
    command.args(["--short", "--prometheus"]).arg(unpack(&account));
    let mut servers = BTreeSet::new();
    account.finish(command, 0, |hypervisor, _| {
        for node in ["a1", "b1", "c1"] {
            let Some(host) = hypervisor.guest(node).map(|guest| &guest.host) else { continue };
            // The scenario queries the first server, so the test disturbs only the second.
            if host.root().join("etc/kvstore/prometheus/started").exists() && servers.insert(node) && node == "b1" {
                wait_until(|| {
                    host.try_run("bash -x /usr/local/lib/kvstore/jobs metrics 2>&1 | grep CriticalAlerts,Value=0")
                });
                check_limits(host);
            }
        }
    });
    assert_eq!(servers, ["a1", "b1"].into());
    assert_eq!(read_report(&account).matches("| passed |").count(), 5);
    account.assert_clean();
}
