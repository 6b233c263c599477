//! The cluster's state in AWS with the Terraform engine.
//!
//! Terraform needs every secret file for a plan, so a repair without the CA's key is the hardest case.

use serde_json::json;

use super::kit::{STATE_BUCKET, TerraformTestBed, UP};
use crate::harness::OPERATOR_ACCESS_KEY;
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

#[test]
#[ignore = "deep: terraform"]
fn state_that_terraform_cannot_upload_is_named() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let state = format!("arn:aws:s3:::{STATE_BUCKET}/kvstore-dev/terraform.tfstate");
    let statements = json!([
        { "Effect": "Allow", "Action": "*", "Resource": "*" },
        { "Effect": "Deny", "Action": "s3:PutObject", "Resource": state },
        // Without a network, the apply ends early.
        { "Effect": "Deny", "Action": "ec2:CreateVpc", "Resource": "*" },
    ]);
    lab.bed.client().enforce(OPERATOR_ACCESS_KEY, &json!({ "Statement": statements }));

    let run = lab.kvctl(UP);

    let file = lab.bed.file("state/.aws/kvstore-dev/terraform/errored.tfstate");
    assert!(run.exit != 0 && file.is_file(), "{run}");
    assert!(run.stderr.contains(&format!("has left it in {}", file.display())), "{run}");
}
