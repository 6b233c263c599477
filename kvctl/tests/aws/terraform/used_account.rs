//! Restored snapshots, required tags and a deregistered image, in a cluster that Terraform manages.
//!
//! `commands::used_account` has the checks.

use super::kit::TerraformTestBed;
use crate::commands::used_account::{check_copies_survive, check_deregistered_image, check_restored_copies};

#[test]
#[ignore = "deep: terraform"]
fn copy_of_a_volume_is_used_only_on_request() {
    let Some(lab) = TerraformTestBed::start() else { return };
    check_restored_copies(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform"]
fn deregistered_image_blocks_nothing_and_a_failed_down_names_its_cost() {
    let Some(lab) = TerraformTestBed::start() else { return };
    check_deregistered_image(&lab.bed, "terraform", |line| lab.bed.run_to_completion(lab.command(line)));
}

#[test]
#[ignore = "deep: terraform"]
fn copy_of_a_volume_is_never_deleted() {
    let Some(lab) = TerraformTestBed::start() else { return };
    check_copies_survive(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform"]
fn account_without_load_balancers_gets_settings_that_work() {
    let Some(lab) = TerraformTestBed::start() else { return };
    crate::commands::new_account::check_forbidden_balancer(&lab.bed, "terraform", 14, |line| lab.kvctl(line));
}
