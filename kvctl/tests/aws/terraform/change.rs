//! Adds, removes and replaces nodes in a cluster that Terraform manages.
//!
//! The stages are the same as in `crate::change`, but each is a Terraform plan and apply. The default size leaves
//! out the slowest changes, which the part `aws` makes with the SDK.

use super::kit::{STATE_BUCKET, TerraformTestBed};
use crate::change::cluster::{RunningAwsCluster, UP};
use crate::change::{OTHER_ZONE, foresight, move_to_graviton, repair, schedule};
use crate::harness::CLUSTER;
use crate::instances::bed_with_node_addresses;
use crate::proxy::FaultEffect::KillBefore;

#[test]
#[ignore = "deep: terraform-changes, full size"]
fn zone_replacement_resumes_after_up_is_killed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    cluster.write_spec(OTHER_ZONE);
    // Kill `up` after the new zone is created and before the ring changes.
    cluster.up_killed_at(KillBefore, "SendCommand");
    assert_eq!((cluster.ring().as_str(), lab.inventory().of_kind("instance").len()), ("a1 b1 c1", 4));
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 d1");
}

#[test]
#[ignore = "deep: terraform-changes"]
fn settings_are_rolled_and_reach_a_new_instance() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let command = |line: &str| lab.command(line);
    let first = crate::maintenance::FIRST_SETTINGS;
    crate::maintenance::change_settings(&RunningAwsCluster::start_with_spec("terraform", &lab.bed, command, first));
}

#[test]
#[ignore = "deep: terraform-changes, full size"]
fn a_cluster_moves_to_graviton_one_node_at_a_time() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    move_to_graviton(&RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line)));
    assert!(lab.inventory().of_kind("instance").iter().all(|line| line.contains("m7g.large")));
}

#[test]
#[ignore = "deep: terraform-changes"]
fn hung_instance_failed_volume_and_old_image_are_replaced() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    repair::replace_hung_instance(&cluster);
    repair::replace_failed_volume(&cluster);
    repair::refresh_image(&cluster);
}

#[test]
#[ignore = "deep: terraform-changes"]
fn dead_zone_is_left() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    repair::leave_dead_zone(&cluster);
}

#[test]
#[ignore = "deep: terraform-changes"]
fn repair_only_replaces_and_starts_instances_and_leaves_the_rest() {
    let Some(lab) = TerraformTestBed::start() else { return };
    schedule::check_limits(&lab.bed, "terraform", &|line, rules| {
        lab.bed.proxy.reset(rules, 0);
        lab.bed.run_to_completion(lab.command(line))
    });
}

#[test]
#[ignore = "deep: terraform-changes"]
fn schedule_foresees_a_denied_launch_and_keeps_foreign_tags() {
    let Some(lab) = TerraformTestBed::start() else { return };
    foresight::check_foresight(&lab.bed, "terraform", &|line, rules| {
        lab.bed.proxy.reset(rules, 0);
        lab.bed.run_to_completion(lab.command(line))
    });

    lab.bed.client().s3("DELETE", &format!("/{STATE_BUCKET}/{CLUSTER}/terraform.tfstate"), "");
    let (run, _) = lab.kvctl_with_terraform_commands("cluster up -f cluster.yaml --repair-only --yes");
    assert!(run.exits(0).stderr.contains("Terraform's state is missing"), "{run}");

    lab.hold_lock("left-by-a-crash");
    let (run, commands) = lab.kvctl_with_terraform_commands("cluster up -f cluster.yaml --repair-only --yes");
    assert!(run.exits(0).stderr.contains("kvctl terraform unlock left-by-a-crash"), "{run}");
    assert_eq!(commands, "version");
}

#[test]
#[ignore = "deep: terraform-changes, full size"]
fn schedule_repairs_and_patches_real_nodes() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    schedule::repair_and_patch(&RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line)));
}

#[test]
#[ignore = "deep: terraform-changes"]
fn up_waits_for_no_stopped_node() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let Some(lab) = TerraformTestBed::from_bed(bed) else { return };
    let cluster = RunningAwsCluster::start_with_engine("terraform", &lab.bed, |line| lab.command(line));
    crate::maintenance::up_leaves_stopped_nodes(&cluster);
}
