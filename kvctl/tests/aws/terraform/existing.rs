//! The Terraform engine with an existing VPC, existing roles or no internet, and with the state of an earlier release.
//!
//! The first three share their steps with the tests of the SDK engine.

use serde_json::Value;

use super::kit::{STATE_BUCKET, TerraformTestBed, UP};
use crate::commands::{existing_roles, networks};
use crate::harness::CLUSTER;

#[test]
#[ignore = "deep: terraform-services"]
fn existing_roles_are_used_and_left_as_they_were() {
    let Some(lab) = TerraformTestBed::start() else { return };
    existing_roles::check_lifecycle_with_existing_roles(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform-services"]
fn a_shared_vpc_is_left_as_it_was() {
    let Some(lab) = TerraformTestBed::start() else { return };
    networks::check_existing_vpc(&lab.bed, "terraform", true, |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform-services"]
fn nat_none_uses_vpc_endpoints_instead_of_gateways() {
    let Some(lab) = TerraformTestBed::start() else { return };
    networks::check_without_internet(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform-services"]
fn both_engines_plan_the_same_without_nat_and_in_an_existing_vpc() {
    let Some(lab) = TerraformTestBed::start() else { return };
    std::fs::write(lab.bed.file("offline.yaml"), "provider: aws\nnat: none\nload_balancer: internal\n")
        .expect("written");
    lab.kvctl("compare engines -f offline.yaml").exits(0);

    lab.kvctl(&format!("cluster init --vpc {}", networks::create_existing_vpc(&lab.bed).0)).exits(0);
    let file = std::fs::read_to_string(lab.bed.file("cluster.yaml")).expect("written by init");
    std::fs::write(lab.bed.file("cluster.yaml"), file + existing_roles::EXISTING_ROLES_YAML).expect("written");
    existing_roles::create(&lab.bed);
    lab.kvctl("compare engines -f cluster.yaml").exits(0);
}

/// Rewrites the state of a running cluster with the addresses of an early release, and checks that nothing changes.
pub(super) fn check_addresses_without_index(lab: &TerraformTestBed) {
    let (client, path) = (lab.bed.client(), format!("/{STATE_BUCKET}/{CLUSTER}/terraform.tfstate"));
    let mut state: Value = serde_json::from_str(&client.s3("GET", &path, "").body).expect("a state");
    let blocks = state["resources"].as_array_mut().expect("resources").iter_mut();
    // The backup bucket has always had an index.
    let blocks = blocks.filter(|block| block["name"] != "backups");
    let instances = blocks.flat_map(|block| block["instances"].as_array_mut().expect("instances"));
    let indexed = instances.filter(|instance| instance["index_key"] == 0);
    let count = indexed.filter_map(|instance| instance.as_object_mut()?.remove("index_key")).count();
    assert_eq!((count, client.s3("PUT", &path, &state.to_string()).status), (12, 200));

    for line in ["cluster plan", "cluster adopt --engine terraform --yes", UP] {
        let run = lab.kvctl(line);
        assert!(run.exits(0).stdout.to_lowercase().contains("no changes") && lab.changes().is_empty(), "{run}");
    }
}
