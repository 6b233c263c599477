//! The cluster's state in AWS with the Terraform engine, and what Terraform's own state must not hold.
//!
//! Terraform needs every secret file for a plan, so a repair without the CA's key is the hardest case.

use serde_json::json;

use super::kit::{STATE_BUCKET, TerraformTestBed, UP};
use crate::commands::defaults::{self, ONE_NODE};
use crate::commands::references::{UP_FILE, write_spec};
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

/// Returns every version of Terraform's state.
fn state_versions(lab: &TerraformTestBed) -> Vec<String> {
    let client = lab.bed.client();
    let listing = client.s3("GET", &format!("/{STATE_BUCKET}?versions"), "").xml();
    let versions = listing.children.iter().filter(|version| version.text_at("Key").ends_with(".tfstate"));
    let path = |id| format!("/{STATE_BUCKET}/kvstore-dev/terraform.tfstate?versionId={id}");
    versions.map(|version| client.s3("GET", &path(version.text_at("VersionId")), "").body).collect()
}

#[test]
#[ignore = "deep: terraform"]
fn no_version_of_the_state_holds_a_key_or_token() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let two_zones = "zones: [us-east-1a, us-east-1b]\nnat: single\nreplicas: 1\naccept_zone_outage: true\n";
    let certificates = || Vec::from_iter(lab.inventory().of_kind("certificate").iter().map(|line| (*line).to_owned()));

    // A saved plan is older than the certificate.
    write_spec(&lab.bed, two_zones);
    lab.kvctl("terraform bootstrap -f cluster.yaml --yes").exits(0);
    lab.kvctl("terraform plan -f cluster.yaml --out first.plan").exits(10);
    write_spec(&lab.bed, &format!("{two_zones}volume_gib: 7\n"));
    let stale = lab.kvctl("terraform apply -f cluster.yaml --plan first.plan --yes");
    assert!(stale.exits(13).stderr.contains("since the plan was saved"), "{stale}");
    write_spec(&lab.bed, two_zones);
    lab.kvctl("terraform apply -f cluster.yaml --plan first.plan --yes").exits(0);

    write_spec(&lab.bed, &format!("{two_zones}domain: kv.example.com\n"));
    lab.kvctl(UP_FILE).exits(0);
    assert!(matches!(&certificates()[..], [only] if only.contains("kv.example.com")), "{:?}", certificates());

    // Without the plugin, the data cannot be moved.
    write_spec(&lab.bed, ONE_NODE);
    let shrink = "terraform apply -f cluster.yaml --yes --accept-outage";
    assert!(lab.kvctl(shrink).exits(13).stderr.contains("--accept-risk"));
    lab.kvctl(&format!("{shrink} --accept-risk")).exits(0);
    assert_eq!(certificates(), [""; 0]);

    let read = |name: &str| std::fs::read_to_string(lab.bed.file("state/.aws/kvstore-dev").join(name)).expect(name);
    let secrets = [read("admin.token"), read("tokens"), read("keyring")];
    let long_words = secrets.iter().flat_map(|text| text.split_whitespace()).filter(|word| word.len() > 30);
    let secrets: Vec<&str> = long_words.chain(["PRIVATE KEY"]).collect();
    let versions = state_versions(&lab);
    assert!(secrets.len() >= 4 && versions.iter().any(|state| state.contains("aws_lb_listener")));
    for secret in secrets {
        assert!(versions.iter().all(|state| !state.contains(secret)), "{secret}");
    }
}

#[test]
#[ignore = "deep: terraform"]
fn role_and_backup_bucket_come_first_and_keys_stay_in_the_vpc() {
    let Some(lab) = TerraformTestBed::start() else { return };
    defaults::check_prerequisites_come_first(&lab.bed, "terraform", |line| lab.kvctl(line));
    lab.bed.clear();
    defaults::check_keys_stay_in_the_vpc(&lab.bed, "terraform", |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform"]
fn first_launch_is_retried_while_the_account_is_validated() {
    let Some(lab) = TerraformTestBed::start() else { return };
    write_spec(&lab.bed, ONE_NODE);
    lab.bed.client().configure(&json!({ "unverified_launches": 1 }));

    let run = lab.kvctl(&format!("{UP_FILE} --engine terraform --skip-preflight"));

    assert!(run.exits(0).stderr.contains("first launch; trying again"), "{run}");
}
