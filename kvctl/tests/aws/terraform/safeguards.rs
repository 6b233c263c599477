//! `backups` and `alerts` with the real Terraform: it plans what the SDK engine builds, and can take that over.
//!
//! `commands::safeguards` tests the resources in detail.

use super::compare::terraform_show_json;
use super::kit::{DOWN, TerraformTestBed};
use crate::change::cluster::RunningAwsCluster;
use crate::commands::references::{UP_FILE, write_spec};
use crate::commands::safeguards::{BUCKET, GUARDED, count_alerts, count_timers};
use crate::instances::bed_with_node_addresses;

#[test]
#[ignore = "deep: terraform-services"]
fn terraform_plans_and_adopts_the_same_backups_and_alerts() {
    let Some(lab) = TerraformTestBed::start() else { return };
    write_spec(&lab.bed, &format!("{GUARDED}nat: none\nbackup_days: 7\n"));
    lab.kvctl("compare engines -f cluster.yaml").exits(0);
    lab.bed.kvctl(UP_FILE).exits(0);
    lab.kvctl("cluster adopt --engine terraform --yes").exits(0);
    let state = terraform_show_json(&lab, &lab.bed.file("state/.aws/kvstore-dev/terraform"));
    std::fs::write(lab.bed.file("state.json"), state).expect("written");
    lab.kvctl("compare engines --from state.json").exits(0);
    assert_eq!(lab.bed.client().s3("PUT", &format!("{BUCKET}/daily/one"), "").status, 200);
    lab.kvctl(DOWN).exits(0);
    assert_eq!(count_alerts(&lab.bed), (0, 0));
    assert_eq!(lab.bed.client().s3("GET", &format!("{BUCKET}/daily/one"), "").status, 200);
}

#[test]
#[ignore = "deep: terraform-services"]
fn terraform_switches_jobs_on_and_off_and_keeps_the_bucket() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    for (keys, expected) in [(GUARDED, ([3, 3], (27, 1))), ("backups: off", ([0, 0], (0, 0)))] {
        cluster.write_spec(keys);
        cluster.kvctl(UP_FILE, 0);
        cluster.assert_replaced_one_at_a_time(0);
        assert_eq!((count_timers(&lab.bed), count_alerts(&lab.bed)), expected);
        assert_eq!(lab.bed.client().s3("GET", &format!("{BUCKET}?versioning"), "").value("Status"), "Enabled");
        cluster.assert_converged("a1 b1 c1");
    }
}

#[test]
#[ignore = "deep: terraform-services"]
fn terraform_warms_up_new_alarms_restores_groups_and_keeps_added_subscriptions() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let bed = &lab.bed;
    crate::alerts::check_quiet_creation(bed, || {
        bed.run_to_completion(lab.command(&format!("{UP_FILE} --engine terraform")))
    });
    let state = terraform_show_json(&lab, &bed.file("state/.aws/kvstore-dev/terraform"));
    let state = String::from_utf8_lossy(&state);
    assert!(state.contains("\"actions_enabled\":true") && !state.contains("\"actions_enabled\":false"));
    let census = bed.inventory();
    let stray = [("InstanceId", census.id("kvstore-dev-node-b1")), ("GroupId.1", census.id("kvstore-dev-sg-lb"))];
    bed.client().ec2("ModifyInstanceAttribute", &stray).xml();
    lab.kvctl(UP_FILE).exits(0);
    crate::alerts::check_added_subscription_survives(bed, |line| lab.kvctl(line));
    crate::alerts::upgrade::check_upgrade(bed, |line| lab.kvctl(line));
}

#[test]
#[ignore = "deep: terraform-services"]
fn both_engines_install_the_same_prometheus() {
    let Some(lab) = TerraformTestBed::start() else { return };
    write_spec(&lab.bed, &format!("{GUARDED}prometheus: bin/kvctl-x86_64\nnodes_per_zone: 2\n"));
    lab.kvctl("compare engines -f cluster.yaml").exits(0);
    let run = lab.kvctl("cluster plan -f cluster.yaml --engine terraform");
    assert!(run.exits(10).stdout.contains("/kvstore.rules.yml"), "{run}");
}
