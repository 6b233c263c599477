//! Tests `cluster down`: its dry run, the data that it keeps, and a later `up`.

use serde_json::Value;

use super::assert_no_changes;
use crate::harness::{AwsTestBed, DOWN, PLAN, UP};
use crate::network::reference_lines;
use crate::state::read_record;

const DOWN_KEEPING_DATA: &str = "cluster down kvstore-dev --provider aws --yes";

#[test]
#[ignore = "deep: aws"]
fn down_dry_run_lists_deletions_and_changes_nothing() {
    let Some(bed) = AwsTestBed::start() else { return };
    let before = bed.inventory();
    bed.kvctl_with(&format!("{DOWN} --dry-run"), Vec::new(), 0).exits(0);
    bed.kvctl(UP).exits(0);
    let created = bed.inventory();
    for (line, volumes) in [(DOWN, true), (DOWN_KEEPING_DATA, false)] {
        let run = bed.kvctl_with(&format!("{line} --dry-run"), Vec::new(), 0);
        run.exits(10);
        assert_no_changes(&bed, &run);
        let deletes = |name: &str| run.stdout.lines().any(|line| line.contains("delete ") && line.contains(name));
        assert!(deletes("kvstore-dev-vpc") && deletes("kvstore-dev-alb"), "{run}");
        assert_eq!(deletes("kvstore-dev-vol-a1"), volumes, "{run}");
        assert_eq!(deletes("/kvstore-dev/ca.pem"), volumes, "{run}");
    }
    assert_eq!(bed.inventory(), created);
    bed.kvctl(DOWN).exits(0);
    assert_eq!(bed.inventory().lines, before.lines);
}

#[test]
#[ignore = "deep: aws"]
fn down_keeps_volumes_and_secrets_for_next_up() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let data = |census: &crate::inventory::AccountInventory| -> Vec<String> {
        let names = ["a1", "b1", "c1"].map(|node| census.id(&format!("kvstore-dev-vol-{node}")).to_owned());
        names.to_vec()
    };
    let volumes = data(&bed.inventory());
    let run = bed.kvctl(DOWN_KEEPING_DATA);
    run.exits(0);
    assert!(run.stdout.contains("kept") && run.stdout.contains("--delete-data"), "{run}");
    let kept = bed.inventory();
    let kinds: Vec<&str> = kept.lines.iter().filter_map(|line| line.split(' ').next()).collect();
    assert!(kinds.iter().all(|kind| ["volume", "parameter", "bucket"].contains(kind)), "{}", kept.text());
    assert_eq!(["volume", "parameter", "bucket"].map(|kind| kept.of_kind(kind).len()), [3, 9, 1]);
    let status = bed.kvctl_with("cluster status kvstore-dev --provider aws", Vec::new(), 0);
    status.exits(10);
    assert!(status.stdout.starts_with("ABSENT") && status.stdout.contains("only its data remains (13"), "{status}");
    // A second `down` only takes the lock, to look for kvctl's own objects in the bucket.
    let recorded = read_record(bed.client())["config"].take();
    let again = bed.kvctl_with(DOWN_KEEPING_DATA, Vec::new(), 0);
    again.exits(0);
    assert!(bed.proxy.changing_actions().iter().all(|action| action == "PUT object"), "{again}");
    assert_eq!((&bed.inventory(), &read_record(bed.client())["config"]), (&kept, &recorded));
    assert!(again.stdout.contains("nothing to delete"), "{again}");
    let run = bed.kvctl(UP);
    run.exits(0);
    let census = bed.inventory();
    census.assert_lines(&reference_lines(), &run);
    assert_eq!(data(&census), volumes, "the same disks");
    for command in ["node list", "ring show"] {
        let run = bed.kvctl_with(command, Vec::new(), 0);
        run.exits(2);
        let reported = ["session-manager-plugin is not installed", "kvctl cluster status"];
        assert!(reported.iter().all(|fragment| run.stderr.contains(fragment)), "{run}");
    }
    bed.kvctl(DOWN).exits(0);
    let run = bed.kvctl_with(DOWN, Vec::new(), 0);
    run.exits(0);
    assert!(run.stdout.contains("nothing to delete"), "{run}");
    assert_no_changes(&bed, &run);
}

#[test]
#[ignore = "deep: aws"]
fn same_name_in_another_region_is_a_separate_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(bed.file("eu.yaml"), "provider: aws\nregion: eu-west-1\n").expect("it is written");
    bed.kvctl(UP).exits(0);
    let first = bed.inventory();
    bed.kvctl("cluster up -f eu.yaml --yes").exits(0);
    let ca_pem = |label: &str| std::fs::read(bed.file("state/.aws").join(label).join("certs/ca.pem")).ok();
    let listed = || {
        let run = bed.kvctl("cluster list -o json");
        let document: Vec<Value> = serde_json::from_str(&run.stdout).expect("a document");
        document.iter().map(|row| format!("{} {}", row["name"], row["state"]).replace('"', "")).collect::<Vec<_>>()
    };
    let rows = ["kvstore-dev aws us-east-1 123456789012", "kvstore-dev.eu-west-1 aws eu-west-1 123456789012"];
    assert_eq!(listed(), rows);
    let own = ca_pem("kvstore-dev");
    assert!(own.is_some() && own != ca_pem("kvstore-dev.eu-west-1"), "each has an authority of its own");
    let run = bed.kvctl("cluster down -f eu.yaml --yes --delete-data");
    run.exits(0);
    assert_eq!((ca_pem("kvstore-dev"), ca_pem("kvstore-dev.eu-west-1")), (own, None), "{run}");
    assert_eq!(listed(), rows[..1]);
    assert_eq!(bed.inventory(), first);
    bed.kvctl(PLAN).exits(0);
}
