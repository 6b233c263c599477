//! Checks who else can reach the cluster's buckets: through a bucket policy, or because public access is not blocked.
//!
//! The state buckets are in no plan, so their settings come with the snapshot's surroundings. `attributes` checks the
//! settings of the other buckets.

use serde_json::Value;

use crate::resource::Kind;
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::{ResourceDefect, UndeterminedReason};
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity};
use crate::verify::snapshot::{BucketAccess, SnapshotQuery};

const BASE_CHECK: Check =
    Check { queries: &[SnapshotQuery::Buckets], ..Check::base(Topic::Buckets, &[Kind::Bucket], check_policies) };

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-S3-007",
        severity: Severity::High,
        title: "no bucket policy grants access outside the account",
        rationale: "The buckets hold the binary that the nodes run, the backups and the cluster's state. Blocking \
            public access does not stop a policy that names another account.",
        fix: "remove the statement from the bucket's policy; if the access is intended, add a waiver",
        example: "the policy of bucket kvstore-dev-backups-123456789012-us-east-1 grants access to \
            arn:aws:iam::210987654321:root",
        ..BASE_CHECK
    },
    Check {
        id: "KV-S3-008",
        severity: Severity::Critical,
        title: "all public access to the state buckets is blocked",
        rationale: "Without the block, one wrong policy or ACL lets anyone read or replace the cluster's state.",
        fix: "turn on all four settings of Block Public Access for the bucket",
        example: "bucket kvstore-dev-state-123456789012-us-east-1 does not block all public access",
        run: check_public_access_blocks,
        ..BASE_CHECK
    },
];

/// The condition keys that name the account of the caller, or of the resource for which a service calls.
const ACCOUNT_KEYS: [&str; 5] =
    ["aws:PrincipalAccount", "aws:PrincipalArn", "aws:SourceAccount", "aws:SourceArn", "aws:SourceOwner"];
/// The operators that fail for a request without the key.
const MATCHING_OPERATORS: [&str; 4] = ["StringEquals", "StringLike", "ArnEquals", "ArnLike"];

fn buckets<'a>(context: &CheckContext<'a>) -> impl Iterator<Item = &'a BucketAccess> + use<'a> {
    context.snapshot.surroundings.buckets.iter().flatten()
}

fn subject(bucket: &BucketAccess) -> FindingSubject {
    FindingSubject { kind: Some(Kind::Bucket), id: bucket.name.clone(), name: bucket.name.clone() }
}

fn check_public_access_blocks(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let finding = |bucket: &BucketAccess| {
        let defect = ResourceDefect::PublicAccessNotBlocked { bucket: &bucket.name };
        check.finding(subject(bucket), &[format!("bucket/{}", bucket.role)], &defect)
    };
    buckets(context).filter(|bucket| bucket.blocks_public_access == Some(false)).map(finding).collect()
}

fn check_policies(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let account = context.snapshot.account().unwrap_or_default();
    buckets(context).filter_map(|bucket| policy_finding(check, bucket, &account)).collect()
}

fn policy_finding(check: &Check, bucket: &BucketAccess, account: &str) -> Option<Finding> {
    let item = [format!("bucket/{}", bucket.role)];
    let Ok(policy) = serde_json::from_str::<Value>(bucket.policy.as_ref()?) else {
        let reason = &format!("the policy of bucket {} is not JSON", bucket.name);
        return Some(check.finding(subject(bucket), &item, &UndeterminedReason::NotYet { reason }));
    };

    let mut principals = Vec::new();
    let mut grants = Vec::new();
    for statement in one_or_many(&policy["Statement"]) {
        for principal in outside_principals(statement, account) {
            grants.extend(describe_grants(statement, &principal).iter().map(|grant| grant.replace(account, "*")));
            principals.push(principal);
        }
    }
    principals.sort();
    principals.dedup();

    let defect = ResourceDefect::SharedBucket { bucket: &bucket.name, principals: &principals };
    let finding = Finding { extent: Extent::of_values(grants), ..check.finding(subject(bucket), &item, &defect) };
    (!principals.is_empty()).then_some(finding)
}

/// A policy may write a list of one element without the brackets.
fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Array(elements) => elements,
        Value::Null => &[],
        single => std::slice::from_ref(single),
    }
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    one_or_many(value).iter().filter_map(Value::as_str)
}

/// Whether an account id or an ARN names this account.
fn is_of_account(text: &str, account: &str) -> bool {
    text == account || (text.starts_with("arn:") && text.split(':').nth(4) == Some(account))
}

/// Returns the principals of a statement that can get access without belonging to the account. A service counts too,
/// because it acts for all of its customers unless a condition names the account.
fn outside_principals(statement: &Value, account: &str) -> Vec<String> {
    if statement["Effect"] != "Allow" || is_limited_to_account(&statement["Condition"], account) {
        return Vec::new();
    }
    let named: Vec<&str> = match &statement["Principal"] {
        Value::Object(by_type) => by_type.values().flat_map(texts).collect(),
        // This is `"Principal": "*"`, or a `NotPrincipal`.
        _ => vec!["*"],
    };
    named.into_iter().filter(|principal| !is_of_account(principal, account)).map(str::to_owned).collect()
}

fn is_limited_to_account(condition: &Value, account: &str) -> bool {
    let mut tests = MATCHING_OPERATORS.iter().filter_map(|operator| condition[operator].as_object()).flatten();
    tests.any(|(key, values)| {
        ACCOUNT_KEYS.iter().any(|known| known.eq_ignore_ascii_case(key))
            && one_or_many(values).iter().all(|value| value.as_str().is_some_and(|text| is_of_account(text, account)))
    })
}

/// Returns a line for each action and resource of a statement.
fn describe_grants(statement: &Value, principal: &str) -> Vec<String> {
    let listed = |name: &str| match &statement[format!("Not{name}")] {
        Value::Null => texts(&statement[name]).map(str::to_owned).collect(),
        excepted => vec![format!("all but {excepted}")],
    };
    let mut limits = String::new();
    for (name, word) in [("NotPrincipal", "except"), ("Condition", "if")] {
        limits.extend(statement.get(name).map(|limit| format!(" {word} {limit}")));
    }

    let mut grants = Vec::new();
    for action in listed("Action") {
        grants.extend(
            listed("Resource").iter().map(|resource| format!("{principal} may {action} on {resource}{limits}")),
        );
    }
    grants
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_allowed_principals_outside_the_account_count() {
        let (own, other) = ("123456789012", "210987654321");
        let role = |account: &str| format!("arn:aws:iam::{account}:role/{own}");
        let principals = [
            (json!({"Principal": {"AWS": own}}), false),
            (json!({"Principal": {"AWS": [role(own)]}}), false),
            (json!({"Principal": {"AWS": [role(own), role(other)]}}), true),
            (json!({"Principal": {"AWS": other}}), true),
            (json!({"Principal": {"AWS": "*"}}), true),
            (json!({"Principal": "*"}), true),
            (json!({"Principal": {"Service": "logging.s3.amazonaws.com"}}), true),
            (json!({"Principal": {"CanonicalUser": "79a59df900b949e5"}}), true),
            (json!({"NotPrincipal": {"AWS": own}}), true),
        ];
        let conditions = [
            (Value::Null, false),
            (json!({"StringEquals": {"aws:sourceaccount": own}}), true),
            (json!({"ArnLike": {"aws:PrincipalArn": [role(own)]}}), true),
            (json!({"StringEquals": {"aws:PrincipalAccount": [own, other]}}), false),
            (json!({"StringEqualsIfExists": {"aws:SourceAccount": own}}), false),
            (json!({"StringNotEquals": {"aws:PrincipalAccount": own}}), false),
            (json!({"StringEquals": {"aws:ResourceAccount": own}}), false),
            (json!({"StringEquals": {"aws:PrincipalOrgID": "o-1"}}), false),
        ];

        for ((principal, is_outside), (condition, is_limited)) in
            principals.iter().flat_map(|principal| conditions.iter().map(move |condition| (principal, condition)))
        {
            for effect in ["Allow", "Deny"] {
                let mut statement = principal.clone();
                statement["Effect"] = effect.into();
                statement["Condition"] = condition.clone();
                let expected = effect == "Allow" && *is_outside && !is_limited;
                assert_eq!(!outside_principals(&statement, own).is_empty(), expected, "{statement}");
            }
        }
    }
}
