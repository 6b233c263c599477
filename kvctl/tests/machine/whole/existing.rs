//! The scenario without internet access: in an existing VPC with existing roles, and in a VPC of the cluster's own.
//!
//! `kvctl/tests/aws/emulator/owner.py` builds the existing VPC, with neighbours on the first addresses of every subnet.
//! Instances reach only the services that have an endpoint, and a call of the package manager never returns.

use std::sync::PoisonError;

use serde_json::json;

use super::account::{EmulatedAccount, prerequisites_met, tests_directory};
use super::hypervisor::Hypervisor;
use super::{PROJECT, TIME_SCALE, acceptance_command, read_report, run_full_scenario, write_spec};
use crate::{ONE_AT_A_TIME, emulator};

const NO_MIRROR: &str = "echo 'waiting for a package mirror'; exec sleep 3600";

fn account_without_internet(time_scale: u32) -> EmulatedAccount {
    let mut account = EmulatedAccount::new(time_scale);
    account.set(&json!({ "routes_apply": true })).expect("the setting exists");
    account.hypervisor.overrides.extend(["a1", "b1", "c1"].map(|node| (node, ("apt-get", NO_MIRROR))));
    account
}

fn assert_no_package_downloads(hypervisor: &Hypervisor) {
    let logs = hypervisor.logs();
    assert!(!logs.contains("waiting for a package mirror"), "{logs}");
}

/// Runs `owner.py`, which no policy restricts.
fn run_as_owner(account: &mut EmulatedAccount, arguments: &[&str]) -> String {
    let mut command = account.command(&emulator::python());
    command.env("AWS_ACCESS_KEY_ID", "owner").env("AWS_DEFAULT_REGION", "us-east-1");
    command.arg("-B").arg(tests_directory().join("aws/emulator/owner.py")).args(arguments);
    account.finish(command, 0, |_, _| {}).stdout.trim().to_owned()
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_full_scenario_passes_in_an_isolated_vpc_with_the_sdk() {
    if !prerequisites_met() {
        return;
    }
    let mut account = account_without_internet(1);
    account.hypervisor.image_has_exporter = true;
    let vpc = run_as_owner(&mut account, &["vpc"]);
    let file = account.kvctl(&format!("cluster init {PROJECT}-dev --vpc {vpc} --to - --quiet"), 0).stdout;
    let file = file.replace("deletion_protection: true", "");
    let file = format!("{file}instance_profile: team-nodes\nflow_log_role: team-flow-logs\n");
    std::fs::write(account.lab.dir.join("cluster.yaml"), file).expect("written");
    for role in ["nodes", "flow-logs"] {
        let [trust, policy] = ["--trust", ""]
            .map(|flag| account.kvctl(&format!("aws policy -f cluster.yaml --quiet --role {role} {flag}"), 0).stdout);
        run_as_owner(&mut account, &["role", &format!("team-{role}"), &trust, &policy]);
    }
    let before = run_as_owner(&mut account, &["describe"]);

    let mut addresses = std::collections::BTreeSet::new();
    run_full_scenario(&mut account, "sdk", &[], |hypervisor| {
        assert_no_package_downloads(hypervisor);
        addresses.extend(hypervisor.world().instances.into_iter().map(|instance| instance.address));
    });
    // Each node gets the first address after the neighbours and three endpoints, and keeps it across instances.
    assert!(addresses.iter().eq(["10.0.0.19", "10.0.1.19", "10.0.2.19"]), "{addresses:?}");
    let after = run_as_owner(&mut account, &["describe"]);
    assert_eq!(before.lines().zip(after.lines()).find(|(before, after)| before != after), None);
    assert_eq!(before.lines().count(), after.lines().count());
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_short_scenario_passes_with_endpoints_instead_of_nat() {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = account_without_internet(TIME_SCALE);
    write_spec(&account, "nat: none\nload_balancer: internal\n");
    let mut command = acceptance_command(&mut account, "sdk", "yes\n");
    command.arg("--short");
    account.finish(command, 0, |hypervisor, _| assert_no_package_downloads(hypervisor));
    let report = read_report(&account);
    assert_eq!(report.matches("| passed |").count(), 4, "{report}");
    account.assert_clean();
}
