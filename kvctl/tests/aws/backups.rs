//! Backups of a local cluster in S3: multipart uploads, lost responses, missing permissions and long listings. Also
//! backups in the bucket of a cluster that is deleted.

use std::fmt::Write as _;
use std::path::Path;

use base64::Engine;
use serde_json::{Value, json};
use testkit::run::KvctlRun;

use crate::harness::{AwsTestBed, DOWN, OPERATOR_ACCESS_KEY, UP};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const CLUSTER_BUCKET: &str = "kvstore-dev-artifacts-123456789012-us-east-1";

/// Stops the cluster, however the test ends.
struct ClusterGuard<'a>(&'a AwsTestBed);

impl Drop for ClusterGuard<'_> {
    fn drop(&mut self) {
        self.0.kvctl("cluster down --delete-data --yes");
    }
}

fn allow_actions(bed: &AwsTestBed, actions: &[&str]) {
    let resources = ["arn:aws:s3:::vault", "arn:aws:s3:::vault/kv/*"];
    let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": resources });
    bed.client().enforce(OPERATOR_ACCESS_KEY, &json!({ "Statement": [statement] }));
}

fn count_keys(bed: &AwsTestBed, query: &str) -> usize {
    bed.client().s3("GET", &format!("/vault?{query}"), "").body.matches("<Key>").count()
}

fn one_shot_fault(actions: &'static str, effect: FaultEffect) -> FaultRule {
    FaultRule { actions, when: Trigger::First(1), effect }
}

#[test]
#[ignore = "deep: aws"]
fn s3_backup_and_restore_round_trip() {
    let Some(bed) = AwsTestBed::start() else { return };
    let kvnode = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let _running = ClusterGuard(&bed);
    let ports = "--api-port 28180 --peer-port 28181 --gossip-port 28182";
    bed.kvctl(&format!("cluster up {ports} --kvnode {}", kvnode.display())).exits(0);
    // Slightly more data than fits in one upload part.
    let mut lines = String::from("{\"key\":\"small/1\",\"value\":\"\"}\n");
    for number in 0..7_u8 {
        let value = base64::engine::general_purpose::STANDARD.encode(vec![number; 1_000_000]);
        writeln!(lines, "{{\"key\":\"z/{number}\",\"value\":\"{value}\"}}").expect("memory takes it");
    }
    std::fs::write(bed.file("keys"), &lines).expect("written");
    bed.kvctl("kv import keys --overwrite").exits(0);
    assert!(bed.kvctl("backup s3://vault/kv --prefix small/").exits(1).stderr.contains("NoSuchBucket"));
    bed.client().s3("PUT", "/vault", "");

    // A rejected part aborts the upload. A stale upload left by a killed process is aborted too.
    bed.client().s3("POST", "/vault/kv/local-20200101T000000.000000Z.jsonl?uploads", "");
    bed.client().s3("POST", "/vault/kv/of-somebody-else?uploads", "");
    let refuse = FaultEffect::Refuse { status: 403, code: "AccessDenied", message: "no" };
    bed.kvctl_with("backup s3://vault/kv", vec![one_shot_fault("PUT object?partNumber", refuse)], 0).exits(15);
    assert_eq!((count_keys(&bed, "uploads"), count_keys(&bed, "list-type=2")), (1, 0));

    // Writing needs one permission, and survives lost responses.
    allow_actions(&bed, &["s3:PutObject"]);
    bed.kvctl_with("backup s3://vault/kv", vec![one_shot_fault("PUT object?partNumber", FaultEffect::DropAfter)], 0)
        .exits(0);
    assert_eq!(bed.proxy.hits(), [1]);
    let run = bed.kvctl("backup s3://vault/kv --prefix small/ --keep 1");
    assert!(run.exits(15).stderr.contains("allow s3:ListBucket") && run.stderr.contains("is complete"), "{run}");
    allow_actions(&bed, &["s3:*"]);
    let line = "backup s3://vault/kv/ --prefix small/ --compress --keep 1 -o json";
    let run = bed.kvctl_with(line, vec![one_shot_fault("PUT object", FaultEffect::DropAfter)], 0);
    let written: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
    assert_eq!((written["deleted"].as_array().map(Vec::len), bed.proxy.hits()), (Some(1), vec![1]));
    bed.kvctl(&format!("backup {} --prefix small/", written["file"].as_str().expect("a URL"))).exits(13);

    // The backup is on the second page of the listing.
    for number in 0..1000 {
        bed.client().s3("PUT", &format!("/vault/kv/a{number}"), "");
    }
    bed.kvctl("kv delete --prefix z/ --yes").exits(0);
    allow_actions(&bed, &["s3:ListBucket", "s3:GetObject"]);
    bed.kvctl_with("restore s3://vault/kv", vec![one_shot_fault("GET object", FaultEffect::DropAfter)], 0).exits(0);
    assert!(bed.kvctl("kv export").stdout == lines, "what came back differs");
    let archived = FaultEffect::Refuse { status: 403, code: "InvalidObjectState", message: "wrong storage class" };
    let archived = FaultRule { actions: "GET object", when: Trigger::Always, effect: archived };
    let run = bed.kvctl_with("restore s3://vault/kv", vec![archived], 0);
    assert!(run.exits(1).stderr.contains("the object is archived") && !run.stderr.contains("allow s3:"), "{run}");
    check_retention_counts_multipart_keys(&bed);
    allow_actions(&bed, &["s3:*"]);
    assert!(bed.kvctl("backup s3://vault/kv/odd.zst").exits(0).stderr.contains("is taken as a prefix"));
    bed.kvctl("backup s3://vault/kv --schedule monthly --unit-dir units").exits(0);
    let run = bed.kvctl("backup s3://vault/kv/ --schedule hourly --unit-dir units");
    assert!(run.exits(13).stderr.contains("replaces the schedule \"monthly\""), "{run}");
}

/// Retention learns the key count of a multipart upload without the permission to read.
fn check_retention_counts_multipart_keys(bed: &AwsTestBed) {
    allow_actions(bed, &["s3:PutObject", "s3:ListBucket", "s3:DeleteObject"]);
    assert!(bed.kvctl("backup s3://vault/kv --keep 1").exits(0).stderr.contains("deleted s3://"));
    assert_eq!(count_keys(bed, "list-type=2&prefix=kv/key-counts/"), 1);
    bed.kvctl("kv delete --prefix z/ --yes").exits(0);
    assert!(bed.kvctl("backup s3://vault/kv --keep 1").exits(0).stderr.contains("a drop from 8 to 1 key"));
    let listed: Value =
        serde_json::from_str(&bed.kvctl("backup --list s3://vault/kv -o json").exits(0).stdout).expect("JSON");
    assert_eq!([0, 1, 2].map(|row| listed[row]["keys"].clone()), [1, 8, 1]);
}

/// Checks that `down` keeps only foreign objects and that `up` reuses their bucket. Needs a running cluster.
pub(crate) fn check_down_keeps_backups(bed: &AwsTestBed, kvctl: &dyn Fn(&str) -> KvctlRun, up: &str, down: &str) {
    let foreign = ["kvnode/backup.jsonl", "nightly/backup.jsonl"];
    for key in foreign.into_iter().chain([format!("kvnode/{}/kvnode", "0".repeat(64)).as_str()]) {
        assert_eq!(bed.client().s3("PUT", &format!("/{CLUSTER_BUCKET}/{key}"), "precious").status, 200);
    }
    let check_kept = |run: &KvctlRun| {
        assert!(run.exits(0).stdout.contains(&format!("kept      bucket {CLUSTER_BUCKET}")), "{run}");
        assert!(run.stderr.contains("such as kvnode/backup.jsonl"), "{run}");
        for key in foreign {
            assert_eq!(bed.client().s3("GET", &format!("/{CLUSTER_BUCKET}/{key}"), "").body, "precious");
        }
        let versions = bed.client().s3("GET", &format!("/{CLUSTER_BUCKET}?versions"), "").body;
        assert_eq!(versions.matches("<Key>").count(), foreign.len(), "{versions}");
        let census = bed.inventory();
        let is_protected = |line: &&str| line.ends_with("versioning=Enabled encryption=AES256 private=true");
        assert!(census.of_kind("bucket").iter().all(is_protected), "{}", census.text());
    };
    check_kept(&kvctl(&down.replace(" --delete-data", "")));
    assert!(kvctl("cluster status").exits(10).stdout.starts_with("ABSENT"));
    kvctl(up).exits(0);
    check_kept(&kvctl(down));
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws-commands"]
fn down_keeps_backups_in_the_bucket_and_up_reuses_it() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.enforce_printed_policy("");
    bed.kvctl(UP).exits(0);
    check_down_keeps_backups(&bed, &|line| bed.kvctl(line), UP, DOWN);
}

#[test]
#[ignore = "deep: aws"]
fn down_finds_an_old_version_on_a_later_page_and_deletes_an_emptied_bucket() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    for number in 0..1001 {
        bed.client().s3("PUT", &format!("/{CLUSTER_BUCKET}/kvnode/{number:064}/kvnode"), "");
    }
    let backup = format!("/{CLUSTER_BUCKET}/nightly.jsonl");
    bed.client().s3("PUT", &backup, "precious");
    bed.client().s3("DELETE", &backup, "");
    assert!(bed.kvctl(&format!("{DOWN} --dry-run")).exits(10).stdout.contains("such as nightly.jsonl"));
    bed.kvctl(DOWN).exits(0);
    let listing = bed.client().s3("GET", &format!("/{CLUSTER_BUCKET}?versions"), "").body;
    let versions: Vec<&str> = listing.split("<VersionId>").skip(1).filter_map(|rest| rest.split('<').next()).collect();
    assert_eq!(versions.len(), 2, "{listing}");
    for version in versions {
        bed.client().s3("DELETE", &format!("{backup}?versionId={version}"), "");
    }
    let run = bed.kvctl(DOWN);
    bed.inventory().assert_lines(&[], run.exits(0));
}
