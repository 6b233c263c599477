//! What a scheduled repair foresees, and the foreign tags that it must tolerate. `terraform::change` runs this too.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::cluster::UP;
use super::schedule::{Kvctl, Schedule, id_of, publish_image, terminate};
use crate::commands::references::write_spec;
use crate::commands::{assert_refusal, reject_rule};
use crate::harness::AwsTestBed;
use crate::proxy::FaultRule;
use crate::schedule_examples::commands;

const DENIED: &str = "AWS would deny ec2:RunInstances for a1";
const DRY_RUN: &str = "DryRun:RunInstances";

/// Returns the warnings of a run that must change nothing and exit with 0.
#[track_caller]
fn idle_warnings(schedule: &Schedule<'_>, flags: &str, rules: Vec<FaultRule>) -> Vec<String> {
    let run = schedule.run(&format!("{} -o json {flags}", commands()[0]), rules);
    assert_refusal(schedule.bed, &run, 0, &[]);
    let report: Value = serde_json::from_str(&run.stdout).expect("JSON");
    serde_json::from_value(report["warnings"].clone()).expect("a list")
}

/// Introduces each rule of an organisation into an account that has a newer image.
pub(super) fn assert_rules_stop_a_refresh(schedule: &Schedule<'_>) {
    let client = schedule.bed.client();
    for (setting, on, off, cause) in [
        ("required_tags", json!(["Approver"]), json!([]), DENIED),
        ("approved_images", json!(["ami-0123456789abcdef0"]), json!([]), DENIED),
        ("block_public_access", json!("block-bidirectional"), json!("off"), "nodes cannot boot"),
    ] {
        client.configure(&json!({ setting: on }));

        let warnings = idle_warnings(schedule, "", Vec::new());
        assert!(matches!(&warnings[..], [only] if only.contains(cause)), "{setting}: {warnings:?}");
        let refresh = schedule.run(commands()[1], Vec::new());
        assert_refusal(schedule.bed, &refresh, 10, &["left      the image is not refreshed: ", cause]);

        client.configure(&json!({ setting: off }));
    }
}

/// Returns the tags in the first request of `action`, as pairs of resource type and key.
fn launch_tags(bed: &AwsTestBed, action: &str) -> BTreeSet<(String, String)> {
    let call = bed.proxy.calls().into_iter().find(|call| call.action == action).expect("the call");
    let fields: Vec<(&str, &str)> = call.form.split('&').filter_map(|field| field.split_once('=')).collect();

    let mut tags = BTreeSet::new();
    for (name, kind) in &fields {
        let Some(prefix) = name.strip_suffix("ResourceType") else { continue };
        let keys = fields.iter().filter(|(name, _)| name.starts_with(prefix) && name.ends_with(".Key"));
        tags.extend(keys.map(|(_, key)| ((*kind).to_owned(), (*key).to_owned())));
    }
    tags
}

pub(crate) fn check_foresight(bed: &AwsTestBed, engine: &str, kvctl: Kvctl<'_>) {
    let client = bed.client();
    write_spec(bed, "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n");
    kvctl(&format!("{UP} --engine {engine}"), Vec::new()).exits(0);
    let schedule = Schedule::new(bed, kvctl);
    publish_image(bed);
    assert_rules_stop_a_refresh(&schedule);
    let dry_runs = bed.proxy.calls().into_iter().filter(|call| call.action == DRY_RUN).count();
    assert_eq!(dry_runs, 2, "one for the refused refresh, and one for the rehearsal of a repair");

    let denial = || vec![reject_rule(DRY_RUN, 403, "UnauthorizedOperation", "no")];
    assert_eq!(idle_warnings(&schedule, "--skip-preflight", denial()), [""; 0]);
    assert_eq!(idle_warnings(&schedule, "", vec![reject_rule(DRY_RUN, 400, "InvalidIPAddress.InUse", "no")]), [""; 0]);

    // The exclusion shows that the cluster's own subnets are read.
    let exclusions = [id_of(bed, "vpc")];
    client.configure(&json!({ "block_public_access": "block-bidirectional", "public_access_exclusions": exclusions }));
    let tagged = ["vpc", "vol-a1", "sg-nodes", "subnet-private-us-east-1a"].map(|name| id_of(bed, name));
    for (number, id) in tagged.iter().enumerate() {
        let key = format!("foreign key {number}");
        client.ec2("CreateTags", &[("ResourceId.1", id), ("Tag.1.Key", &key), ("Tag.1.Value", "daily")]).xml();
    }
    let with_comma = [("ResourceId.1", tagged[1].as_str()), ("Tag.1.Key", "owner, team"), ("Tag.1.Value", "ops")];
    client.ec2("CreateTags", &with_comma).xml();
    let warnings = idle_warnings(&schedule, "", Vec::new());
    assert_eq!(warnings.iter().any(|warning| warning.contains("owner, team")), engine == "terraform", "{warnings:?}");
    client.ec2("DeleteTags", &with_comma).xml();
    assert_eq!(idle_warnings(&schedule, "", Vec::new()), [""; 0]);
    let rehearsed = launch_tags(bed, DRY_RUN);

    // A lost instance is launched whatever a dry run would say.
    terminate(bed, "a1");
    let run = schedule.run(commands()[0], denial());
    assert!(run.exits(0).stdout.contains("a1: a new instance"), "{run}");
    assert_eq!(launch_tags(bed, "RunInstances"), rehearsed);
    for id in &tagged {
        let tags = client.ec2("DescribeTags", &[("Filter.1.Name", "resource-id"), ("Filter.1.Value.1", id)]);
        assert!(tags.body.contains("foreign key"), "{id}");
    }
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn schedule_foresees_a_denied_launch_and_keeps_foreign_tags() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_foresight(&bed, "sdk", &|line, rules| bed.kvctl_with(line, rules, 0));
}
