//! A requested certificate, extra policies and encrypted sessions, in a cluster that Terraform manages.
//!
//! `commands::services` has the checks.

use super::kit::{DOWN, TerraformTestBed};
use crate::commands::references::{UP_FILE, create_hosted_zone};
use crate::commands::services::{assert_options_applied, count_validation_records, write_options};

#[test]
#[ignore = "deep: terraform-services"]
fn requested_certificate_is_planned_adopted_and_renamed() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let zone = create_hosted_zone(&lab.bed);
    write_options(&lab.bed, "kv.example.com", &zone);
    lab.kvctl("compare engines -f cluster.yaml").exits(0);
    lab.kvctl(UP_FILE).exits(0);
    lab.kvctl("cluster adopt --engine terraform --yes").exits(0);
    write_options(&lab.bed, "store.example.com", &zone);
    lab.kvctl(UP_FILE).exits(0);
    assert_options_applied(&lab.bed, "store.example.com");
    lab.kvctl("cluster plan").exits(0);
    assert_eq!(count_validation_records(&lab.bed, &zone), 2, "after the rename");
    lab.kvctl(DOWN).exits(0);
    assert_eq!(count_validation_records(&lab.bed, &zone), 2, "after down");
}
