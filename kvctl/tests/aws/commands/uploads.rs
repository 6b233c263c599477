//! A large program is uploaded in parts, so that a slow or unreliable connection costs one part and not the whole file.

use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY, PLAN, UP, released_policy};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const BUCKET: &str = "/kvstore-dev-artifacts-123456789012-us-east-1";
const PART: &str = "PUT object?partNumber";

fn once(actions: &'static str, effect: FaultEffect) -> FaultRule {
    FaultRule { actions, when: Trigger::First(1), effect }
}

fn count_unfinished_uploads(bed: &AwsTestBed) -> usize {
    bed.client().s3("GET", &format!("{BUCKET}?uploads"), "").body.matches("<Key>").count()
}

#[test]
#[ignore = "deep: aws-commands"]
fn a_large_program_is_uploaded_in_parts_that_are_retried_singly() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.client().enforce(OPERATOR_ACCESS_KEY, &released_policy());
    let program = format!("#!/bin/sh\n{}", "# two parts\n".repeat(800_000));
    let object = format!("{BUCKET}/kvnode/{}/kvnode", hex::encode(Sha256::digest(&program)));
    std::fs::write(bed.file("bin/kvnode"), &program).expect("written");

    // The file changes after the plan, which shows only when its first part has been sent.
    let path = bed.file("bin/kvnode");
    let rebuilt = program.to_uppercase();
    let rebuild = FaultEffect::Meanwhile(Arc::new(move |_| std::fs::write(&path, &rebuilt).expect("written")));
    let run = bed.kvctl_with(UP, vec![once(PART, rebuild)], 0);
    assert!(run.exit != 0 && run.stderr.contains("has changed since the plan was made"), "{run}");
    assert_eq!(bed.client().s3("HEAD", &object, "").status, 404);
    assert_eq!(count_unfinished_uploads(&bed), 0);
    std::fs::write(bed.file("bin/kvnode"), &program).expect("written");

    // A killed kvctl has left an upload, and another file is in the program's place.
    assert_eq!(bed.client().s3("POST", &format!("{object}?uploads"), "").status, 200);
    assert_eq!(bed.client().s3("PUT", &object, "something else").status, 200);
    let lost_responses = [PART, "POST object?uploadId"].map(|action| once(action, FaultEffect::DropAfter));
    bed.kvctl_with(UP, lost_responses.into(), 0).exits(0);
    assert_eq!(bed.proxy.hits(), [1, 1]);
    assert_eq!(bed.proxy.calls().iter().filter(|call| call.action == PART).count(), 3);
    assert!(bed.client().s3("GET", &object, "").body == program, "the object differs from the file");
    assert_eq!(count_unfinished_uploads(&bed), 0);

    // A machine that lacks the program downloads it.
    std::fs::remove_file(bed.file("bin/kvnode")).expect("removed");
    bed.kvctl(PLAN).exits(0);
}
