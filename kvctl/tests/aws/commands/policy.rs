//! The policy that `kvctl aws policy` prints, against the calls that the commands really make.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::harness::{Bed, DOWN, PLAN, UP};

/// Calls of S3, as the proxy tells them, and what a policy calls them.
const BUCKETS: [(&str, &str); 18] = [
    ("DELETE bucket", "DeleteBucket"),
    ("DELETE object", "DeleteObject"),
    ("DELETE object?versionId", "DeleteObjectVersion"),
    ("GET bucket?encryption", "GetEncryptionConfiguration"),
    ("GET bucket?publicAccessBlock", "GetBucketPublicAccessBlock"),
    ("GET bucket?tagging", "GetBucketTagging"),
    ("GET bucket?versioning", "GetBucketVersioning"),
    ("GET bucket?versions", "ListBucketVersions"),
    ("GET object", "GetObject"),
    ("HEAD bucket", "ListBucket"),
    ("HEAD object", "GetObject"),
    ("POST bucket?delete", "DeleteObjectVersion"),
    ("PUT bucket", "CreateBucket"),
    ("PUT bucket?encryption", "PutEncryptionConfiguration"),
    ("PUT bucket?publicAccessBlock", "PutBucketPublicAccessBlock"),
    ("PUT bucket?tagging", "PutBucketTagging"),
    ("PUT bucket?versioning", "PutBucketVersioning"),
    ("PUT object", "PutObject"),
];

#[test]
fn who_has_the_policy_may_do_all_that_the_commands_do() {
    let Some(bed) = Bed::make() else { return };
    let printed = bed.kvctl("aws policy");
    printed.exits(0);
    let policy: Value = serde_json::from_str(&printed.stdout).expect("a document");
    let text = policy.to_string();
    let patterns: BTreeSet<&str> =
        text.split('"').filter_map(|word| word.split_once(':').map(|(_, name)| name)).collect();
    let allowed = |call: &str| {
        let name = BUCKETS.iter().find(|(reported, _)| *reported == call).map_or(call, |(_, name)| *name);
        patterns.iter().any(|pattern| {
            pattern
                .strip_suffix('*')
                .map_or(*pattern == name, |start| !start.is_empty() && !start.contains(':') && name.starts_with(start))
        })
    };
    let verify = "verify all kvstore-dev --provider aws";
    for line in [PLAN, UP, "cluster status kvstore-dev --provider aws", verify, DOWN] {
        let run = bed.kvctl_with(line, Vec::new(), 0);
        assert!(matches!(run.exit, Some(0 | 10)), "{run}");
        let calls = bed.proxy.calls().into_iter().map(|call| call.action.trim_start_matches("DryRun:").to_owned());
        let missing: BTreeSet<String> = calls.filter(|call| !allowed(call)).collect();
        assert_eq!(missing, BTreeSet::new(), "{line}");
    }
}
