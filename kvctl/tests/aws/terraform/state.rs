//! The cluster's state in AWS with the Terraform engine.
//!
//! Terraform needs every secret file for a plan, so a repair without the CA's key is the hardest case.

use super::kit::TerraformTestBed;
use crate::state::{lost_data, recovery};

#[test]
#[ignore = "deep: terraform"]
fn unshared_terraform_cluster_is_repaired_from_an_empty_directory() {
    let Some(lab) = TerraformTestBed::start() else { return };
    recovery::repair_and_delete_without_secrets(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform"]
fn terraform_replaces_lost_volumes_only_on_request() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lost_data::lose_all_volumes(&lab.bed, "terraform", |line| lab.kvctl(line));
}
