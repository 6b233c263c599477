//! The lifecycle rules of the backup bucket, which delete old backups because the nodes may not.
//!
//! Old versions stay as long as backups do, so overwriting a backup does not shorten its life. Objects outside the
//! daily prefix never expire. `terraform/nodes/jobs.tf` has the same rules.

use aws_sdk_s3::types::{
    AbortIncompleteMultipartUpload, BucketLifecycleConfiguration, ExpirationStatus, LifecycleExpiration, LifecycleRule,
    LifecycleRuleFilter, NoncurrentVersionExpiration,
};

use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::none_if_not_found;
use crate::resource::Bucket;

/// Longer than the time limit of a backup.
const INCOMPLETE_UPLOAD_DAYS: i32 = 2;

/// The prefix of a rule that applies to every object.
const WHOLE_BUCKET: &str = "";

/// Returns how many days backups are kept. Returns 0 unless the bucket has exactly the two expirations that
/// [`put_days`] writes: one for daily backups and one for old versions, with the same number of days.
pub(super) async fn read_days(clients: &AwsClients, bucket: &str) -> Result<u32, CloudFailure> {
    let rules = read_enabled_rules(clients, bucket).await?;
    let expirations: Vec<_> =
        rules.iter().filter_map(|rule| Some((rule_prefix(rule), rule.expiration()?.days?))).collect();
    let old_version_expirations: Vec<_> = rules
        .iter()
        .filter_map(|rule| Some((rule_prefix(rule), rule.noncurrent_version_expiration()?.noncurrent_days?)))
        .collect();

    // Each pattern matches only a single rule with exactly that prefix.
    let [(Bucket::DAILY_PREFIX, backup_days)] = expirations[..] else { return Ok(0) };
    let [(WHOLE_BUCKET, old_version_days)] = old_version_expirations[..] else { return Ok(0) };
    Ok(if backup_days == old_version_days { backup_days.unsigned_abs() } else { 0 })
}

async fn read_enabled_rules(clients: &AwsClients, bucket: &str) -> Result<Vec<LifecycleRule>, CloudFailure> {
    let call = || clients.s3.get_bucket_lifecycle_configuration().bucket(bucket).send();
    let response = none_if_not_found(clients.read("s3:GetLifecycleConfiguration", call).await)?;
    let mut rules = response.and_then(|response| response.rules).unwrap_or_default();
    rules.retain(|rule| rule.status == ExpirationStatus::Enabled);
    Ok(rules)
}

fn rule_prefix(rule: &LifecycleRule) -> &str {
    rule.filter().and_then(LifecycleRuleFilter::prefix).unwrap_or_default()
}

/// Replaces all of the bucket's lifecycle rules with those that keep backups for `days`.
pub(super) async fn put_days(clients: &AwsClients, bucket: &str, days: u32) -> Result<(), CloudFailure> {
    let rules = retention_rules(days);
    let lifecycle = BucketLifecycleConfiguration::builder().set_rules(Some(rules)).build();
    let call = clients.s3.put_bucket_lifecycle_configuration().bucket(bucket);
    let call = call.lifecycle_configuration(lifecycle.expect("invariant: the rules are set")).send();
    clients.call("s3:PutLifecycleConfiguration", CallEffect::Idempotent, call).await.map(drop)
}

/// Returns the rules that expire daily backups and old versions after `days`, and abort stale uploads.
fn retention_rules(days: u32) -> Vec<LifecycleRule> {
    let days = i32::try_from(days).unwrap_or(i32::MAX);
    let rule = |id: &str, prefix: &str| {
        let filter = LifecycleRuleFilter::builder().prefix(prefix).build();
        LifecycleRule::builder().id(id).status(ExpirationStatus::Enabled).filter(filter)
    };
    let abort_stale_uploads =
        AbortIncompleteMultipartUpload::builder().days_after_initiation(INCOMPLETE_UPLOAD_DAYS).build();
    let rules = [
        rule("daily", Bucket::DAILY_PREFIX).expiration(LifecycleExpiration::builder().days(days).build()),
        rule("old-versions", WHOLE_BUCKET)
            .noncurrent_version_expiration(NoncurrentVersionExpiration::builder().noncurrent_days(days).build())
            .abort_incomplete_multipart_upload(abort_stale_uploads),
    ];
    rules.map(|rule| rule.build().expect("invariant: the status is set")).to_vec()
}
