//! Reads flow logs, IAM roles, artifacts and secrets from Terraform's JSON.
//!
//! Separate resources that configure a role or bucket are merged into it. Policies are canonicalized, with sorted keys
//! and no spaces. Only a bucket's explicit settings count, not AWS's defaults.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::document::TerraformResource;
use super::reader::{ChildOrigin, ResourceReader, VPC};
use crate::resource::{Bucket, FlowLog, InstanceProfile, Kind, LogGroup, Object, Parameter, Reference, Role, Spec};

const ROLE: &[&str] = &["aws_iam_role"];
const LOG_GROUP: &[&str] = &["aws_cloudwatch_log_group"];
const BUCKET: &[&str] = &["aws_s3_bucket"];
/// AWS's default aggregation interval for flow logs.
const DEFAULT_AGGREGATION_SECONDS: u32 = 600;
/// The settings that must all be true for a bucket to count as private.
const PUBLIC_ACCESS_BLOCKS: [&str; 4] =
    ["block_public_acls", "block_public_policy", "ignore_public_acls", "restrict_public_buckets"];

pub(super) const TYPES: super::TranslatorTable = &[
    ("aws_cloudwatch_log_group", read_log_group),
    ("aws_flow_log", read_flow_log),
    ("aws_iam_role", read_role),
    ("aws_iam_instance_profile", read_instance_profile),
    ("aws_s3_bucket", read_bucket),
    ("aws_s3_object", read_object),
    ("aws_ssm_parameter", read_parameter),
];

fn read_log_group<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let days = item.values.get("retention_in_days").and_then(Value::as_u64).and_then(|days| u32::try_from(days).ok());
    let spec = LogGroup { retention_days: days.filter(|days| *days > 0) };
    reader.add(item, Spec::LogGroup(spec));
}

fn read_flow_log<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::FlowLog;
    let Some(vpc) = reader.optional_reference(item, kind, &["vpc_id"], VPC) else {
        return reader.note(format!("{}: flow logs of single subnets or interfaces are not checked", item.address));
    };

    let destination = reader.optional_reference(item, kind, &["log_destination"], LOG_GROUP);
    let log_group = match destination {
        Some(destination) => destination,
        None => reader.required_reference(item, kind, &["log_group_name"], LOG_GROUP),
    };

    let role = match reader.optional_reference(item, kind, &["iam_role_arn"], ROLE) {
        // If the role is not in the file, take its name from the ARN.
        Some(Reference::Id(arn)) if arn.starts_with("arn:") => {
            Reference::Id(arn.rsplit('/').next().unwrap_or_default().to_owned())
        }
        Some(role) => role,
        None => Reference::Id(String::new()),
    };

    let seconds = item.values.get("max_aggregation_interval").and_then(Value::as_u64);
    let spec = FlowLog {
        vpc,
        log_group: log_group_name(log_group),
        role,
        traffic: reader.text(item, kind, "traffic_type"),
        aggregation_seconds: seconds.and_then(|one| u32::try_from(one).ok()).unwrap_or(DEFAULT_AGGREGATION_SECONDS),
    };
    reader.add(item, Spec::FlowLog(spec));
}

/// Extracts the name from the ARN of a log group that is not in the file.
fn log_group_name(group: Reference) -> Reference {
    match group {
        Reference::Id(arn) if arn.starts_with("arn:") => {
            Reference::Id(arn.rsplit("log-group:").next().unwrap_or_default().to_owned())
        }
        other => other,
    }
}

fn read_role<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::Role;
    let mut policies = BTreeMap::new();
    for block in item.values.get("inline_policy").and_then(Value::as_array).into_iter().flatten() {
        let text = |name: &str| block.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        if let (Some(name), Some(policy)) = (text("name"), text("policy")) {
            policies.insert(name.to_owned(), canonicalize_json(policy));
        }
    }
    for policy in reader.companions(item, "aws_iam_role_policy", "role") {
        let name = reader.text(policy, kind, "name");
        // A plan does not know the id of a new VPC. This policy is optional, and only denies.
        if name == Role::VPC_POLICY && policy.text("policy").is_none() {
            continue;
        }
        let document = reader.text(policy, kind, "policy");
        policies.insert(name, canonicalize_json(&document));
    }

    let mut managed_policies: BTreeSet<String> =
        reader.references(item, kind, &["managed_policy_arns"], &[]).iter().map(ToString::to_string).collect();
    for attachment in reader.companions(item, "aws_iam_role_policy_attachment", "role") {
        managed_policies.insert(reader.text(attachment, kind, "policy_arn"));
    }

    let trust = canonicalize_json(&reader.text(item, kind, "assume_role_policy"));
    // An empty or null ARN means that the role has no boundary. An omitted one is not known, and gives `None`.
    let boundary = item
        .values
        .get("permissions_boundary")
        .map(|arn| arn.as_str().filter(|arn| !arn.is_empty()).unwrap_or(Role::UNBOUNDED).to_owned());
    reader.add(item, Spec::Role(Role { trust, policies, managed_policies, boundary }));
}

/// Rewrites JSON with sorted keys and no spaces. Invalid JSON is returned unchanged.
fn canonicalize_json(document: &str) -> String {
    serde_json::from_str::<Value>(document).map_or_else(|_| document.to_owned(), |value| value.to_string())
}

fn read_instance_profile<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let role = reader.optional_reference(item, Kind::InstanceProfile, &["role"], ROLE);
    reader.add(item, Spec::InstanceProfile(InstanceProfile { role }));
}

fn read_bucket<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    // Older providers set versioning and encryption in the bucket itself. Newer ones only mirror the current values
    // there, and set them through the separate resources below.
    let inline_setting = |path: &str| Value::Object(item.values.clone()).pointer(path).cloned();
    let mut versioned = inline_setting("/versioning/0/enabled") == Some(Value::Bool(true));
    let mut encrypted = inline_setting("/server_side_encryption_configuration/0/rule/0").is_some();
    let mut private = false;
    for setting in reader.companions(item, "aws_s3_bucket_versioning", "bucket") {
        let status = Value::Object(setting.values.clone()).pointer("/versioning_configuration/0/status").cloned();
        versioned = status.as_ref().and_then(Value::as_str) == Some("Enabled");
    }
    for setting in reader.companions(item, "aws_s3_bucket_server_side_encryption_configuration", "bucket") {
        let rules = setting.values.get("rule").and_then(Value::as_array);
        encrypted |= rules.is_some_and(|rules| !rules.is_empty());
    }
    for setting in reader.companions(item, "aws_s3_bucket_public_access_block", "bucket") {
        private |= PUBLIC_ACCESS_BLOCKS.iter().all(|name| reader.flag_or(setting, name, false));
    }

    let lifecycle = reader.companions(item, "aws_s3_bucket_lifecycle_configuration", "bucket");
    let backup_days = lifecycle.first().and_then(|setting| read_backup_days(setting.values.get("rule")?.as_array()?));
    // Zero days stands for missing or unexpected lifecycle rules. `None` would mean that the rules do not matter.
    let backup_days = Some(backup_days.unwrap_or(0));
    reader.add(item, Spec::Bucket(Bucket { versioned, encrypted, private, backup_days }));
}

/// Returns the retention, if the lifecycle rules are the two of a backup bucket.
fn read_backup_days(rules: &[Value]) -> Option<u32> {
    let [daily, versions] = rules else { return None };
    let days = &daily["expiration"][0]["days"];
    let is_usual = rules.iter().all(|rule| rule["status"] == "Enabled")
        && daily["filter"][0]["prefix"] == Bucket::DAILY_PREFIX
        && versions["noncurrent_version_expiration"][0]["noncurrent_days"] == *days;
    if !is_usual {
        return None;
    }
    u32::try_from(days.as_u64()?).ok()
}

fn read_object<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let bucket = reader.required_reference(item, Kind::Object, &["bucket"], BUCKET);
    let path = reader.text(item, Kind::Object, "key");
    let digest = item.values.get("metadata").and_then(|metadata| metadata.get("sha256")).and_then(Value::as_str);
    let spec = Object { bucket: bucket.clone(), path: path.clone(), sha256: digest.unwrap_or_default().to_owned() };
    reader.add_child(format!("{bucket}/{path}"), Spec::Object(spec), ChildOrigin::Separate);
}

fn read_parameter<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let secure = reader.text(item, Kind::Parameter, "type") == "SecureString";
    reader.add(item, Spec::Parameter(Parameter { secure }));
}
