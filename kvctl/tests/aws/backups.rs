//! Backups of a local cluster in S3: multipart uploads, lost responses, missing permissions and long listings.

use std::fmt::Write as _;
use std::path::Path;

use base64::Engine;
use serde_json::{Value, json};

use crate::harness::{Bed, OPERATOR};
use crate::proxy::{Effect, Rule, When};

/// Stops the cluster, however the test ends.
struct Running<'a>(&'a Bed);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.kvctl("cluster down --delete-data --yes");
    }
}

fn allow(bed: &Bed, actions: &[&str]) {
    let resources = ["arn:aws:s3:::vault", "arn:aws:s3:::vault/kv/*"];
    let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": resources });
    bed.client().enforce(OPERATOR, &json!({ "Statement": [statement] }));
}

fn count(bed: &Bed, query: &str) -> usize {
    bed.client().s3("GET", &format!("/vault?{query}"), "").body.matches("<Key>").count()
}

fn once(actions: &'static str, effect: Effect) -> Rule {
    Rule { actions, when: When::First(1), effect }
}

#[test]
#[ignore = "deep: aws"]
fn backups_go_to_s3_and_come_back() {
    let Some(bed) = Bed::make() else { return };
    let kvnode = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let _running = Running(&bed);
    let ports = "--api-port 28180 --peer-port 28181 --gossip-port 28182";
    bed.kvctl(&format!("cluster up {ports} --kvnode {}", kvnode.display())).exits(0);
    // A little more than one part.
    let mut lines = String::from("{\"key\":\"small/1\",\"value\":\"\"}\n");
    for number in 0..7_u8 {
        let value = base64::engine::general_purpose::STANDARD.encode(vec![number; 1_000_000]);
        writeln!(lines, "{{\"key\":\"z/{number}\",\"value\":\"{value}\"}}").expect("memory takes it");
    }
    std::fs::write(bed.file("keys"), &lines).expect("written");
    bed.kvctl("kv import keys --overwrite").exits(0);
    assert!(bed.kvctl("backup s3://vault/kv --prefix small/").exits(1).stderr.contains("NoSuchBucket"));
    bed.client().s3("PUT", "/vault", "");

    // A part that is refused: the upload is aborted, and so is an old one of a killed process.
    bed.client().s3("POST", "/vault/kv/local-20200101T000000.000000Z.jsonl?uploads", "");
    bed.client().s3("POST", "/vault/kv/of-somebody-else?uploads", "");
    let refuse = Effect::Refuse { status: 403, code: "AccessDenied", message: "no" };
    bed.kvctl_with("backup s3://vault/kv", vec![once("PUT object?partNumber", refuse)], 0).exits(15);
    assert_eq!((count(&bed, "uploads"), count(&bed, "list-type=2")), (1, 0));

    // Writing needs one permission, and survives lost responses.
    allow(&bed, &["s3:PutObject"]);
    bed.kvctl_with("backup s3://vault/kv", vec![once("PUT object?partNumber", Effect::DropAfter)], 0).exits(0);
    assert_eq!(bed.proxy.hits(), [1]);
    let run = bed.kvctl("backup s3://vault/kv --prefix small/ --keep 1");
    assert!(run.exits(15).stderr.contains("allow s3:ListBucket") && run.stderr.contains("is complete"), "{run}");
    allow(&bed, &["s3:*"]);
    let line = "backup s3://vault/kv/ --prefix small/ --compress --keep 1 -o json";
    let run = bed.kvctl_with(line, vec![once("PUT object", Effect::DropAfter)], 0);
    let written: Value = serde_json::from_str(&run.exits(0).stdout).expect("a document");
    assert_eq!((written["deleted"].as_array().map(Vec::len), bed.proxy.hits()), (Some(1), vec![1]));
    bed.kvctl(&format!("backup {} --prefix small/", written["file"].as_str().expect("a URL"))).exits(13);

    // The backup is on the second page of the listing.
    for number in 0..1000 {
        bed.client().s3("PUT", &format!("/vault/kv/a{number}"), "");
    }
    bed.kvctl("kv delete --prefix z/ --yes").exits(0);
    allow(&bed, &["s3:ListBucket", "s3:GetObject"]);
    bed.kvctl_with("restore s3://vault/kv", vec![once("GET object", Effect::DropAfter)], 0).exits(0);
    assert!(bed.kvctl("kv export").stdout == lines, "what came back differs");
}
