//! The real Terraform under the policy that `kvctl aws policy` prints, enforced by the emulator, and with the
//! credentials that `cluster.yaml` names.
//!
//! `lifecycle::creates_and_deletes_reference_network` is the short form, with the default cluster and no change.

use super::kit::TerraformTestBed;
use crate::change::cluster::{RunningAwsCluster, UP};
use crate::change::{LARGER_INSTANCE_TYPE, OTHER_ZONE};
use crate::commands::credentials::{PROD, run_with_aws_config, signing_access_keys};
use crate::commands::references::{create_hosted_zone, domain_yaml, write_spec};
use crate::instances::bed_with_node_addresses;

const OPTIONS: &str = "nat: single\nflow_log_days: 90";
/// The policy forbids removing it again.
const BOUNDARY: &str = "permissions_boundary: arn:aws:iam::123456789012:policy/boundary";

#[test]
#[ignore = "deep: terraform-services, full size"]
fn printed_policy_covers_up_changes_and_down() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    lab.bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    let name = domain_yaml("kv.example.com", &create_hosted_zone(&lab.bed));
    // The second change removes what the first added, replaces a node with its volume, and replaces every instance.
    for keys in [format!("{OPTIONS}\ntags: {{Team: storage}}\n{name}"), format!("{OTHER_ZONE}\n{LARGER_INSTANCE_TYPE}")]
    {
        cluster.write_spec(&format!("{BOUNDARY}\n{keys}"));
        if keys.contains(&name) {
            lab.bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "-f cluster.yaml");
        }
        cluster.kvctl(&format!("{UP} --accept-outage"), 0);
        lab.bed.assert_nothing_denied();
    }
    cluster.assert_converged("a1 b1 d1");
    cluster.kvctl("cluster down --yes --delete-data", 0);
    lab.bed.assert_nothing_denied();
    assert_eq!(lab.inventory().of_kind("instance").len(), 0);
}

#[test]
#[ignore = "deep: terraform-services"]
fn each_part_covers_its_commands() {
    let Some(lab) = TerraformTestBed::start() else { return };
    crate::commands::policy::check_parts(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform-services"]
fn parts_cover_optional_services() {
    let Some(lab) = TerraformTestBed::start() else { return };
    crate::commands::policy::check_optional_services(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: aws-commands"]
fn a_named_profile_wins_over_keys_in_the_environment() {
    let Some(lab) = TerraformTestBed::start().map(TerraformTestBed::with_locked_provider) else { return };
    write_spec(&lab.bed, "profile: prod\n");
    run_with_aws_config(&lab.bed, lab.command("terraform bootstrap -f cluster.yaml --yes"), PROD).exits(0);
    run_with_aws_config(&lab.bed, lab.command("cluster plan -f cluster.yaml --engine terraform"), PROD).exits(10);
    assert_eq!(signing_access_keys(&lab.bed), ["prod-key"]);
}
