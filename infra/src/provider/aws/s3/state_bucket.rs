//! The S3 bucket for Terraform states, configured as terraform/bootstrap would.
//!
//! It belongs to no cluster, so it is in no plan and is never deleted. Only missing settings are added; a custom KMS
//! key, policy or retention is kept.

use aws_sdk_s3::types::{
    AbortIncompleteMultipartUpload, BucketLifecycleConfiguration, ExpirationStatus, LifecycleRule, LifecycleRuleFilter,
    NoncurrentVersionExpiration,
};

use super::bucket::{self, BucketOwnership, build_failure, none_if_gone};
use super::bucket_content::clear_prefix;
use super::object::stored_digest;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::retry::Patience;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{Bucket, CLUSTER_TAG, DesiredResource, Kind, ResourceKey, Spec, Tags};

/// Days for which overwritten Terraform states are kept.
const OLD_VERSION_DAYS: i32 = 90;
/// Days after which an incomplete multipart upload is aborted.
const INCOMPLETE_UPLOAD_DAYS: i32 = 1;
/// Id of the S3 lifecycle rule that expires old state versions.
const LIFECYCLE_RULE_ID: &str = "old-versions";
const GET_OBJECT: &str = "s3:GetObject";

// The bucket's settings, as `StateBucketStatus::Lacks` names them to the user.
const TAGS: &str = "tags";
const VERSIONING: &str = "versions";
const ENCRYPTION: &str = "encryption";
const PUBLIC_ACCESS_BLOCK: &str = "a block of public access";
const POLICY: &str = "a policy";
const LIFECYCLE: &str = "a lifecycle rule for old versions";

/// The desired Terraform state bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateBucket {
    pub name: String,
    pub tags: Tags,
    /// The bucket policy to set, unless the bucket already has one.
    pub policy: Option<String>,
}

/// The observed status of the state bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateBucketStatus {
    Absent,
    /// The bucket exists but lacks these settings, for example `versions`.
    Lacks(Vec<&'static str>),
    /// The bucket exists with all required settings.
    Complete,
}

/// The reason that the state bucket cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateBucketError {
    /// The bucket is in another account or region, or its tags show another purpose.
    #[error("the bucket {name} exists and is not a state bucket of this project")]
    Foreign { name: String },
    /// An AWS call failed.
    #[error(transparent)]
    Failed(#[from] CloudFailure),
}

impl StateBucketError {
    fn has_class(&self, classes: &[FailureClass]) -> bool {
        matches!(self, Self::Failed(failure) if classes.contains(&failure.class))
    }
}

impl StateBucket {
    fn resource(&self) -> DesiredResource {
        let spec = Bucket { versioned: true, encrypted: true, private: true, backup_days: None };
        DesiredResource {
            key: ResourceKey::new(Kind::Bucket, "state"),
            name: self.name.clone(),
            tags: self.tags.clone(),
            spec: Spec::Bucket(spec),
            needs: Vec::new(),
        }
    }

    /// Reads the bucket's status.
    ///
    /// # Errors
    /// The bucket is foreign or cannot be read.
    pub async fn observe(&self, clients: &AwsClients) -> Result<StateBucketStatus, StateBucketError> {
        // Just after a bucket was created or deleted, one read may find it and the next one not.
        let is_half_known = |error: &StateBucketError| error.has_class(&[FailureClass::Gone]);
        clients.retry_if(Patience::Brief, is_half_known, || self.observe_once(clients)).await
    }

    async fn observe_once(&self, clients: &AwsClients) -> Result<StateBucketStatus, StateBucketError> {
        let actual_tags = match bucket::read_ownership(clients, &self.name).await? {
            BucketOwnership::Missing => return Ok(StateBucketStatus::Absent),
            BucketOwnership::Foreign => return Err(StateBucketError::Foreign { name: self.name.clone() }),
            BucketOwnership::Tagged(actual_tags) => actual_tags,
        };

        // Only conflicting tags make the bucket foreign. Missing tags mean that its setup was interrupted.
        let conflicts = |(key, value): (&String, &String)| actual_tags.get(key).is_some_and(|found| found != value);
        let mut identifying_tags = self.tags.iter().filter(|(key, _)| self.is_identifying_tag(key));
        if identifying_tags.any(conflicts) {
            return Err(StateBucketError::Foreign { name: self.name.clone() });
        }

        let missing_settings = self.find_missing_settings(clients, &actual_tags).await?;
        Ok(if missing_settings.is_empty() {
            StateBucketStatus::Complete
        } else {
            StateBucketStatus::Lacks(missing_settings)
        })
    }

    /// A cluster's bucket may have the user's own `Project`. Terraform's bucket belongs to no cluster, and never has.
    fn is_identifying_tag(&self, key: &str) -> bool {
        if self.tags.contains_key(CLUSTER_TAG) {
            key.starts_with("kvstore:")
        } else {
            key == "Project" || key == "Name"
        }
    }

    /// Returns the names of the settings that the existing bucket lacks.
    async fn find_missing_settings(
        &self,
        clients: &AwsClients,
        actual_tags: &Tags,
    ) -> Result<Vec<&'static str>, CloudFailure> {
        let mut missing_settings = Vec::new();
        if self.tags.keys().any(|key| !actual_tags.contains_key(key)) {
            missing_settings.push(TAGS);
        }
        let Bucket { versioned, encrypted, private, .. } = bucket::read_settings(clients, &self.name).await?;
        for (is_set, setting) in [(versioned, VERSIONING), (encrypted, ENCRYPTION), (private, PUBLIC_ACCESS_BLOCK)] {
            if !is_set {
                missing_settings.push(setting);
            }
        }
        if self.policy.is_some() && bucket::read_policy(clients, &self.name).await?.is_none() {
            missing_settings.push(POLICY);
        }
        if !self.has_lifecycle(clients).await? {
            missing_settings.push(LIFECYCLE);
        }
        Ok(missing_settings)
    }

    async fn has_lifecycle(&self, clients: &AwsClients) -> Result<bool, CloudFailure> {
        let call = || clients.s3.get_bucket_lifecycle_configuration().bucket(&self.name).send();
        Ok(none_if_gone(clients.read("s3:GetLifecycleConfiguration", call).await)?.is_some())
    }

    /// Creates the bucket or adds its missing settings. Calling it again resumes after a failure.
    ///
    /// # Errors
    /// [`StateBucket::observe`] or a later call failed.
    pub async fn ensure(&self, clients: &AwsClients) -> Result<(), StateBucketError> {
        use FailureClass::{Exists, Gone, InUse, Throttled, Transient, Unknown};
        // Each attempt observes the bucket again, so a retry also resolves a race with another change to it.
        let is_retryable =
            |error: &StateBucketError| error.has_class(&[Exists, Gone, InUse, Throttled, Transient, Unknown]);
        clients.retry_if(Patience::Long, is_retryable, || self.ensure_once(clients)).await
    }

    async fn ensure_once(&self, clients: &AwsClients) -> Result<(), StateBucketError> {
        let missing_settings = match self.observe_once(clients).await? {
            StateBucketStatus::Complete => return Ok(()),
            StateBucketStatus::Absent => {
                self.create(clients).await?;
                vec![TAGS, VERSIONING, ENCRYPTION, PUBLIC_ACCESS_BLOCK, POLICY, LIFECYCLE]
            }
            StateBucketStatus::Lacks(missing_settings) => missing_settings,
        };

        for setting in missing_settings {
            clients.retry_on(Patience::Brief, &[FailureClass::Gone], || self.put_setting(clients, setting)).await?;
        }
        Ok(())
    }

    async fn put_setting(&self, clients: &AwsClients, setting: &str) -> Result<(), CloudFailure> {
        match setting {
            TAGS => bucket::put_tags(clients, &self.name, &self.tags).await,
            VERSIONING => bucket::put_versioning(clients, &self.name, true).await,
            ENCRYPTION => bucket::put_encryption(clients, &self.name, true).await,
            PUBLIC_ACCESS_BLOCK => bucket::put_public_access_block(clients, &self.name, true).await,
            POLICY => self.put_policy(clients).await,
            // `LIFECYCLE` is the only other setting.
            _ => self.put_lifecycle(clients).await,
        }
    }

    async fn create(&self, clients: &AwsClients) -> Result<(), CloudFailure> {
        let resource = self.resource();
        let Spec::Bucket(spec) = &resource.spec else { return Ok(()) };
        bucket::create(ResourceContext { clients, resource: &resource, ids: &ResourceIds::new() }, spec, "")
            .await
            .map(drop)
    }

    async fn put_policy(&self, clients: &AwsClients) -> Result<(), CloudFailure> {
        let Some(policy) = &self.policy else { return Ok(()) };
        let call = clients.s3.put_bucket_policy().bucket(&self.name).policy(policy).send();
        clients.call("s3:PutBucketPolicy", CallEffect::Idempotent, call).await.map(drop)
    }

    /// Replaces the bucket's lifecycle rules with [`Self::cleanup_rule`].
    async fn put_lifecycle(&self, clients: &AwsClients) -> Result<(), CloudFailure> {
        let action = "s3:PutLifecycleConfiguration";
        let rule = Self::cleanup_rule(action)?;
        let lifecycle = BucketLifecycleConfiguration::builder().rules(rule).build();
        let lifecycle = lifecycle.map_err(|error| build_failure(action, &error))?;
        let call = clients.s3.put_bucket_lifecycle_configuration().bucket(&self.name);
        let call = call.lifecycle_configuration(lifecycle).send();
        clients.call(action, CallEffect::Idempotent, call).await.map(drop)
    }

    /// Builds the rule that expires old versions and aborts stale uploads. `action` names the call in a failure.
    fn cleanup_rule(action: &str) -> Result<LifecycleRule, CloudFailure> {
        let whole_bucket = LifecycleRuleFilter::builder().prefix("").build();
        let expire_old_versions = NoncurrentVersionExpiration::builder().noncurrent_days(OLD_VERSION_DAYS).build();
        let abort_stale_uploads =
            AbortIncompleteMultipartUpload::builder().days_after_initiation(INCOMPLETE_UPLOAD_DAYS).build();
        LifecycleRule::builder()
            .id(LIFECYCLE_RULE_ID)
            .status(ExpirationStatus::Enabled)
            .filter(whole_bucket)
            .noncurrent_version_expiration(expire_old_versions)
            .abort_incomplete_multipart_upload(abort_stale_uploads)
            .build()
            .map_err(|error| build_failure(action, &error))
    }

    /// A small object's content; none if there is no such object or bucket.
    ///
    /// # Errors
    /// It could not be read, or is longer than `limit`.
    pub async fn read(&self, clients: &AwsClients, key: &str, limit: u64) -> Result<Option<Vec<u8>>, CloudFailure> {
        read_object(clients, &self.name, key, limit).await
    }

    /// Whether the object exists. It is not downloaded.
    ///
    /// # Errors
    /// The call has failed.
    pub async fn contains(&self, clients: &AwsClients, key: &str) -> Result<bool, CloudFailure> {
        Ok(stored_digest(clients, &self.name, key).await?.is_some())
    }

    /// Deletes every version of every object under `prefix`.
    ///
    /// # Errors
    /// Some objects remain. Calling it again resumes.
    pub async fn clear(&self, clients: &AwsClients, prefix: &str) -> Result<(), CloudFailure> {
        clear_prefix(clients, &self.name, prefix).await
    }
}

/// Reads an object of at most `limit` bytes. Returns `None` if there is no such object or bucket.
pub(crate) async fn read_object(
    clients: &AwsClients,
    bucket: &str,
    key: &str,
    limit: u64,
) -> Result<Option<Vec<u8>>, CloudFailure> {
    let call = || clients.s3.get_object().bucket(bucket).key(key).send();
    let response = match clients.read(GET_OBJECT, call).await {
        Ok(response) => response,
        Err(failure) if failure.class == FailureClass::Gone => return Ok(None),
        Err(failure) => return Err(failure),
    };

    let unreadable = |message: String| CloudFailure {
        action: GET_OBJECT.to_owned(),
        code: "unreadable answer".to_owned(),
        message,
        class: FailureClass::Invalid,
    };
    // The body is read into memory whole, so an object of unknown length is refused too.
    let length = response.content_length().and_then(|length| u64::try_from(length).ok());
    if length.is_none_or(|length| length > limit) {
        return Err(unreadable(format!("{bucket}/{key} is longer than {limit} bytes")));
    }
    let body = response.body.collect().await.map_err(|error| unreadable(error.to_string()))?;
    Ok(Some(body.to_vec()))
}
