//! S3 buckets, identified by name.
//!
//! Bucket names are global. An inaccessible bucket is reported without tags, which marks it as foreign. `configure`
//! sets versioning, encryption, the public access block and tags, but no bucket policy.

use aws_sdk_s3::types::{
    BucketLocationConstraint, BucketVersioningStatus, CreateBucketConfiguration, PublicAccessBlockConfiguration,
    ServerSideEncryption, ServerSideEncryptionByDefault, ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
    Tag, Tagging, VersioningConfiguration,
};
use aws_smithy_types::error::operation::BuildError;

use super::backup_retention;
use super::bucket_content::{clear_artifacts, is_empty};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::{any_differs, tags_to_repair};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{ResourceContext, has_identity_tags};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Bucket, CLUSTER_TAG, DesiredResource, Kind, MANAGED_BY, ROLE_TAG, Spec, Tags};

/// The region in which `CreateBucket` rejects a location constraint.
const DEFAULT_S3_REGION: &str = "us-east-1";

/// The result of reading a bucket's tags.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BucketOwnership {
    /// There is no such bucket.
    Missing,
    /// The bucket is in another account or region.
    Foreign,
    /// The bucket is accessible and has these tags.
    Tagged(Tags),
}

pub(crate) fn build_failure(action: &str, error: &BuildError) -> CloudFailure {
    CloudFailure {
        action: action.to_owned(),
        code: "request".to_owned(),
        message: error.to_string(),
        class: FailureClass::Invalid,
    }
}

/// Returns the bucket's tags, or that it is missing, or that it is foreign: in another account or region.
pub(crate) async fn read_ownership(clients: &AwsClients, name: &str) -> Result<BucketOwnership, CloudFailure> {
    let call = || clients.s3.get_bucket_tagging().bucket(name).send();
    match clients.read("s3:GetBucketTagging", call).await {
        Ok(response) => Ok(BucketOwnership::Tagged(from_s3_tags(response.tag_set()))),
        Err(failure) if failure.code == "NoSuchTagSet" => Ok(BucketOwnership::Tagged(Tags::new())),
        Err(failure) if failure.class == FailureClass::Gone => Ok(BucketOwnership::Missing),
        // The bucket is in another region, so it is not the desired one, whichever account owns it.
        Err(failure) if matches!(failure.code.as_str(), "PermanentRedirect" | "AuthorizationHeaderMalformed") => {
            Ok(BucketOwnership::Foreign)
        }
        // Either another account owns the bucket, or only the permission to read tags is missing. `HeadBucket` is
        // denied too in the first case.
        Err(failure) if failure.class == FailureClass::Denied => match head(clients, name).await {
            Err(head_failure) if head_failure.class == FailureClass::Denied => Ok(BucketOwnership::Foreign),
            _ => Err(failure),
        },
        Err(failure) => Err(failure),
    }
}

async fn head(clients: &AwsClients, name: &str) -> Result<(), CloudFailure> {
    clients.read("s3:HeadBucket", || clients.s3.head_bucket().bucket(name).send()).await.map(drop)
}

fn from_s3_tags(tags: &[Tag]) -> Tags {
    let pairs = tags.iter().map(|tag| (tag.key().to_owned(), tag.value().to_owned()));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

/// Returns the tags to report for a bucket with a desired name.
///
/// An empty, untagged bucket is reported with the cluster's tags, so that its setup is completed. A killed run leaves
/// such a bucket if the endpoint ignores tags at creation. Adopting it cannot lose data.
async fn effective_tags(clients: &AwsClients, resource: &DesiredResource, tags: Tags) -> Result<Tags, CloudFailure> {
    if !tags.is_empty() || !is_empty(clients, &resource.name).await? {
        return Ok(tags);
    }
    let identity = [CLUSTER_TAG, ROLE_TAG].into_iter().filter_map(|tag| resource.tags.get_key_value(tag));
    Ok(identity.map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// Returns the existing buckets with a desired name, including foreign ones.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for resource in scope.desired_of_kind(Kind::Bucket) {
        let name = &resource.name;
        let (tags, spec) = match read_ownership(clients, name).await? {
            BucketOwnership::Missing => continue,
            // A foreign bucket's settings are not read.
            BucketOwnership::Foreign => {
                (Tags::new(), Bucket { versioned: false, encrypted: false, private: false, backup_days: None })
            }
            BucketOwnership::Tagged(tags) => {
                let settings = read_settings_and_retention(clients, resource).await?;
                // A killed run can leave an empty bucket without tags, which is then reported as the cluster's.
                let reported_tags = effective_tags(clients, resource, tags).await?;
                (reported_tags, settings)
            }
        };

        let id = name.clone();
        let name = name.clone();
        all.push(ObservedResource { id, name, tags, spec: Spec::Bucket(spec), condition: ResourceStatus::Ready });
    }
    Ok(all)
}

/// Reads a bucket's settings. Only the backup bucket has a retention period.
async fn read_settings_and_retention(clients: &AwsClients, resource: &DesiredResource) -> Result<Bucket, CloudFailure> {
    let mut settings = read_settings(clients, &resource.name).await?;
    if resource.key.role == Bucket::BACKUPS_ROLE {
        settings.backup_days = Some(backup_retention::read_days(clients, &resource.name).await?);
    }
    Ok(settings)
}

/// Reads the settings that all buckets have. The caller fills in `backup_days` for the backup bucket.
pub(crate) async fn read_settings(clients: &AwsClients, name: &str) -> Result<Bucket, CloudFailure> {
    let call = || clients.s3.get_bucket_versioning().bucket(name).send();
    let versioned = clients.read("s3:GetBucketVersioning", call).await?.status == Some(BucketVersioningStatus::Enabled);

    // S3 answers "not found" for the next setting if it is not configured, which counts as off.
    let call = || clients.s3.get_bucket_encryption().bucket(name).send();
    let encryption = none_if_gone(clients.read("s3:GetEncryptionConfiguration", call).await)?;
    let encrypted = encryption
        .and_then(|response| response.server_side_encryption_configuration)
        .is_some_and(has_default_encryption);

    let private = read_public_access_block(clients, name).await? == Some(true);
    Ok(Bucket { versioned, encrypted, private, backup_days: None })
}

/// Returns whether a bucket blocks all public access, or `None` if there is no such bucket.
pub(crate) async fn read_public_access_block(clients: &AwsClients, name: &str) -> Result<Option<bool>, CloudFailure> {
    let call = || clients.s3.get_public_access_block().bucket(name).send();
    match clients.read("s3:GetBucketPublicAccessBlock", call).await {
        Ok(response) => Ok(Some(response.public_access_block_configuration.is_some_and(blocks_all_public_access))),
        Err(failure) if failure.code == "NoSuchBucket" => Ok(None),
        Err(failure) if failure.class == FailureClass::Gone => Ok(Some(false)),
        Err(failure) => Err(failure),
    }
}

/// Returns a bucket's policy, or `None` if it has none.
pub(crate) async fn read_policy(clients: &AwsClients, name: &str) -> Result<Option<String>, CloudFailure> {
    let call = || clients.s3.get_bucket_policy().bucket(name).send();
    Ok(none_if_gone(clients.read("s3:GetBucketPolicy", call).await)?.and_then(|response| response.policy))
}

/// Maps "not found" to `None`. S3 returns 404 for each setting that is not configured.
pub(crate) fn none_if_gone<T>(response: Result<T, CloudFailure>) -> Result<Option<T>, CloudFailure> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(failure) if failure.class == FailureClass::Gone => Ok(None),
        Err(failure) => Err(failure),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "`is_some_and` passes it by value")]
fn has_default_encryption(configuration: ServerSideEncryptionConfiguration) -> bool {
    configuration.rules().iter().any(|rule| rule.apply_server_side_encryption_by_default().is_some())
}

#[expect(clippy::needless_pass_by_value, reason = "`is_some_and` passes it by value")]
fn blocks_all_public_access(block: PublicAccessBlockConfiguration) -> bool {
    [block.block_public_acls, block.ignore_public_acls, block.block_public_policy, block.restrict_public_buckets]
        .iter()
        .all(|flag| *flag == Some(true))
}

fn s3_tags(action: &str, tags: &Tags) -> Result<Vec<Tag>, CloudFailure> {
    let to_tag = |(key, value): (&String, &String)| Tag::builder().key(key).value(value).build();
    tags.iter().map(to_tag).collect::<Result<_, _>>().map_err(|error| build_failure(action, &error))
}

pub(crate) async fn create(cx: ResourceContext<'_>, _spec: &Bucket, _token: &str) -> Result<String, CloudFailure> {
    let action = "s3:CreateBucket";
    // S3 rejects a location constraint in its default region, and requires one everywhere else.
    let location =
        (cx.clients.region() != DEFAULT_S3_REGION).then(|| BucketLocationConstraint::from(cx.clients.region()));
    let tags = s3_tags(action, &cx.resource.tags)?;
    let settings = CreateBucketConfiguration::builder().set_location_constraint(location).set_tags(Some(tags)).build();
    let call = cx.clients.s3.create_bucket().bucket(&cx.resource.name).create_bucket_configuration(settings).send();
    cx.clients.call(action, CallEffect::Create, call).await?;
    Ok(cx.resource.name.clone())
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Bucket) -> Result<Vec<String>, CloudFailure> {
    let BucketOwnership::Tagged(tags) = read_ownership(cx.clients, &cx.resource.name).await? else {
        return Ok(Vec::new());
    };
    let tags = effective_tags(cx.clients, cx.resource, tags).await?;
    Ok(if has_identity_tags(&tags, cx.resource) { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Writes the tags and settings that differ. `changes` is `None` for a bucket that was just created.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Bucket,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_new = changes.is_none();
    // Tag the bucket first: once its owner is recorded, a later run can finish the rest.
    if is_new || !tags_to_repair(cx.resource, changes).is_empty() {
        put_tags(cx.clients, id, &cx.resource.tags).await?;
    }

    // A new bucket needs a call only for the settings that are to be turned on.
    let must_set = |field: &str, is_on: bool| if is_new { is_on } else { any_differs(changes, &[field]) };
    if must_set("private", spec.private) {
        put_public_access_block(cx.clients, id, spec.private).await?;
    }
    if must_set("encrypted", spec.encrypted) {
        put_encryption(cx.clients, id, spec.encrypted).await?;
    }
    if must_set("versioned", spec.versioned) {
        put_versioning(cx.clients, id, spec.versioned).await?;
    }

    if let Some(days) = spec.backup_days
        && (is_new || any_differs(changes, &["backup days"]))
    {
        backup_retention::put_days(cx.clients, id, days).await?;
    }
    Ok(())
}

/// Merges `desired` into the bucket's tags, because S3 can only replace the whole set.
pub(crate) async fn put_tags(clients: &AwsClients, id: &str, desired: &Tags) -> Result<(), CloudFailure> {
    let mut tags = match read_ownership(clients, id).await? {
        BucketOwnership::Tagged(tags) => tags,
        // No tags can be read, so there are none to keep. If S3 refuses the write too, that call reports it.
        BucketOwnership::Missing | BucketOwnership::Foreign => Tags::new(),
    };
    tags.extend(desired.clone());
    replace_tags(clients, id, &tags).await
}

async fn replace_tags(clients: &AwsClients, id: &str, tags: &Tags) -> Result<(), CloudFailure> {
    let action = "s3:PutBucketTagging";
    let tagging = Tagging::builder().set_tag_set(Some(s3_tags(action, tags)?)).build();
    let tagging = tagging.map_err(|error| build_failure(action, &error))?;
    let call = clients.s3.put_bucket_tagging().bucket(id).tagging(tagging).send();
    clients.call(action, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn put_public_access_block(clients: &AwsClients, id: &str, on: bool) -> Result<(), CloudFailure> {
    let block = PublicAccessBlockConfiguration::builder()
        .block_public_acls(on)
        .ignore_public_acls(on)
        .block_public_policy(on)
        .restrict_public_buckets(on)
        .build();
    let call = clients.s3.put_public_access_block().bucket(id).public_access_block_configuration(block).send();
    clients.call("s3:PutBucketPublicAccessBlock", CallEffect::Idempotent, call).await.map(drop)
}

/// Turns on default encryption with keys that S3 manages, or deletes the bucket's encryption configuration.
pub(crate) async fn put_encryption(clients: &AwsClients, id: &str, is_enabled: bool) -> Result<(), CloudFailure> {
    let action = "s3:PutEncryptionConfiguration";
    if !is_enabled {
        let call = clients.s3.delete_bucket_encryption().bucket(id).send();
        return clients.call(action, CallEffect::Idempotent, call).await.map(drop);
    }

    let configuration = aes256_by_default(action)?;
    let call = clients.s3.put_bucket_encryption().bucket(id).server_side_encryption_configuration(configuration);
    clients.call(action, CallEffect::Idempotent, call.send()).await.map(drop)
}

/// Builds the encryption configuration. `action` names the call in a failure.
fn aes256_by_default(action: &str) -> Result<ServerSideEncryptionConfiguration, CloudFailure> {
    let aes256 = ServerSideEncryptionByDefault::builder().sse_algorithm(ServerSideEncryption::Aes256).build();
    let aes256 = aes256.map_err(|error| build_failure(action, &error))?;
    let rule = ServerSideEncryptionRule::builder().apply_server_side_encryption_by_default(aes256).build();
    ServerSideEncryptionConfiguration::builder().rules(rule).build().map_err(|error| build_failure(action, &error))
}

pub(crate) async fn put_versioning(clients: &AwsClients, id: &str, on: bool) -> Result<(), CloudFailure> {
    let status = if on { BucketVersioningStatus::Enabled } else { BucketVersioningStatus::Suspended };
    let versioning = VersioningConfiguration::builder().status(status).build();
    let call = clients.s3.put_bucket_versioning().bucket(id).versioning_configuration(versioning).send();
    clients.call("s3:PutBucketVersioning", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(none_if_gone(head(clients, id).await)?.map_or(ResourceStatus::Gone, |()| ResourceStatus::Ready))
}

/// Deletes the kvnode binaries and the tag `ManagedBy`, so that either engine can reuse the bucket.
pub(crate) async fn release(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clear_artifacts(clients, id).await?;
    let BucketOwnership::Tagged(mut tags) = read_ownership(clients, id).await? else { return Ok(()) };
    if tags.remove(MANAGED_BY).is_some() { replace_tags(clients, id, &tags).await } else { Ok(()) }
}

/// Deletes the kvnode binaries, then the bucket. S3 refuses that if it holds anything else.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clear_artifacts(clients, id).await?;
    let call = clients.s3.delete_bucket().bucket(id).send();
    clients.call("s3:DeleteBucket", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_bucket_requires_full_public_access_block() {
        let block = |flags: [bool; 4]| {
            PublicAccessBlockConfiguration::builder()
                .block_public_acls(flags[0])
                .ignore_public_acls(flags[1])
                .block_public_policy(flags[2])
                .restrict_public_buckets(flags[3])
                .build()
        };
        assert!(blocks_all_public_access(block([true; 4])));
        for missing in 0..4 {
            let mut flags = [true; 4];
            flags[missing] = false;
            assert!(!blocks_all_public_access(block(flags)), "flag {missing}");
        }
        assert!(!blocks_all_public_access(PublicAccessBlockConfiguration::builder().build()));
    }

    #[test]
    fn accepts_any_default_encryption() {
        let with = |algorithm: Option<ServerSideEncryption>| {
            let default = algorithm
                .map(|algorithm| ServerSideEncryptionByDefault::builder().sse_algorithm(algorithm).build().unwrap());
            let rule = ServerSideEncryptionRule::builder().set_apply_server_side_encryption_by_default(default).build();
            ServerSideEncryptionConfiguration::builder().rules(rule).build().unwrap()
        };
        assert!(has_default_encryption(with(Some(ServerSideEncryption::Aes256))));
        assert!(has_default_encryption(with(Some(ServerSideEncryption::AwsKms))));
        assert!(!has_default_encryption(with(None)));
    }

    #[test]
    fn tags_round_trip_without_reserved_tags() {
        let tags: Tags = [("Name".to_owned(), "n".to_owned()), ("aws:x".to_owned(), "y".to_owned())].into();
        let expected: Tags = [("Name".to_owned(), "n".to_owned())].into();
        assert_eq!(from_s3_tags(&s3_tags("s3:CreateBucket", &tags).unwrap()), expected);
    }
}
