//! The bucket that Terraform keeps states in, as terraform/bootstrap makes it, and what lies in it.
//!
//! It belongs to no cluster, so that no plan ever holds it and nothing here deletes it. What somebody set otherwise on
//! purpose (a key of one's own, another policy, other days) stays: only what is missing is made up for.

use aws_sdk_s3::types::{
    AbortIncompleteMultipartUpload, BucketLifecycleConfiguration, ExpirationStatus, LifecycleRule, LifecycleRuleFilter,
    NoncurrentVersionExpiration,
};

use super::bucket::{self, Owner, none_if_gone, request};
use super::bucket_content::clear_below;
use super::clients::Clients;
use super::failure::Effect;
use super::verbs::Context;
use crate::provider::{Class, Failure, Ids};
use crate::resource::{Bucket, Key, Kind, Resource, Spec, Tags};

/// Days for which overwritten states are kept.
const OLD_VERSION_DAYS: i32 = 90;
/// Days after which a transfer that nobody ended is dropped.
const UNFINISHED_DAYS: i32 = 1;
/// The lifecycle's rule.
const RULE: &str = "old-versions";
const GET_OBJECT: &str = "s3:GetObject";

/// The bucket as it shall be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateBucket {
    /// Its name.
    pub name: String,
    /// Its tags.
    pub tags: Tags,
    /// A policy, set where there is none.
    pub policy: Option<String>,
}

/// How it stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateBucketStanding {
    /// There is none.
    Absent,
    /// It is there and lacks this, for example `versions`.
    Lacks(Vec<&'static str>),
    /// It is there and safe.
    Complete,
}

/// Why the bucket is not used.
#[derive(Debug, thiserror::Error)]
pub enum StateBucketError {
    /// Its name is taken, or it says that it is for something else.
    #[error("the bucket {name} exists and is not a state bucket of this project")]
    Foreign {
        /// The name.
        name: String,
    },
    /// A call failed.
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl StateBucket {
    fn resource(&self) -> Resource {
        let spec = Bucket { versioned: true, encrypted: true, private: true };
        Resource {
            key: Key::new(Kind::Bucket, "state"),
            name: self.name.clone(),
            tags: self.tags.clone(),
            spec: Spec::Bucket(spec),
            needs: Vec::new(),
        }
    }

    /// How it stands. Nothing is changed.
    ///
    /// # Errors
    /// It is somebody else's, or could not be looked at.
    pub async fn observe(&self, clients: &Clients) -> Result<StateBucketStanding, StateBucketError> {
        let tags = match bucket::owner(clients, &self.name).await? {
            Owner::Nobody => return Ok(StateBucketStanding::Absent),
            Owner::Other => return Err(StateBucketError::Foreign { name: self.name.clone() }),
            Owner::Tagged(tags) => tags,
        };
        // One without any tags is one that could not be finished.
        let other = |(key, value): (&String, &String)| tags.get(key).is_some_and(|found| found != value);
        if self.tags.iter().filter(|(key, _)| *key == "Project" || *key == "Name").any(other) {
            return Err(StateBucketError::Foreign { name: self.name.clone() });
        }
        let mut lacks = Vec::new();
        if self.tags.keys().any(|key| !tags.contains_key(key)) {
            lacks.push("tags");
        }
        let Bucket { versioned, encrypted, private } = bucket::details(clients, &self.name).await?;
        lacks.extend(
            [(versioned, "versions"), (encrypted, "encryption"), (private, "a block of public access")]
                .iter()
                .filter(|(there, _)| !there)
                .map(|(_, what)| *what),
        );
        if self.policy.is_some() && !self.has_policy(clients).await? {
            lacks.push("a policy");
        }
        if !self.has_lifecycle(clients).await? {
            lacks.push("a lifecycle rule for old versions");
        }
        Ok(if lacks.is_empty() { StateBucketStanding::Complete } else { StateBucketStanding::Lacks(lacks) })
    }

    async fn has_policy(&self, clients: &Clients) -> Result<bool, Failure> {
        let call = || clients.s3.get_bucket_policy().bucket(&self.name).send();
        Ok(none_if_gone(clients.read("s3:GetBucketPolicy", call).await)?.is_some())
    }

    async fn has_lifecycle(&self, clients: &Clients) -> Result<bool, Failure> {
        let call = || clients.s3.get_bucket_lifecycle_configuration().bucket(&self.name).send();
        Ok(none_if_gone(clients.read("s3:GetLifecycleConfiguration", call).await)?.is_some())
    }

    /// Makes what is missing. Calling it again goes on.
    ///
    /// # Errors
    /// As [`StateBucket::observation`], or a call failed.
    pub async fn ensure(&self, clients: &Clients) -> Result<(), StateBucketError> {
        let lacks = match self.observe(clients).await? {
            StateBucketStanding::Complete => return Ok(()),
            StateBucketStanding::Absent => {
                self.create(clients).await?;
                vec![
                    "tags",
                    "versions",
                    "encryption",
                    "a block of public access",
                    "a policy",
                    "a lifecycle rule for old versions",
                ]
            }
            StateBucketStanding::Lacks(lacks) => lacks,
        };
        for what in lacks {
            match what {
                "tags" => bucket::put_tags(clients, &self.name, &self.tags).await?,
                "versions" => bucket::put_versioning(clients, &self.name, true).await?,
                "encryption" => bucket::put_encryption(clients, &self.name, true).await?,
                "a block of public access" => bucket::put_block(clients, &self.name, true).await?,
                "a policy" => self.put_policy(clients).await?,
                _ => self.put_lifecycle(clients).await?,
            }
        }
        Ok(())
    }

    async fn create(&self, clients: &Clients) -> Result<(), Failure> {
        let resource = self.resource();
        let Spec::Bucket(spec) = &resource.spec else { return Ok(()) };
        bucket::create(Context { clients, resource: &resource, ids: &Ids::new() }, spec, "").await.map(drop)
    }

    async fn put_policy(&self, clients: &Clients) -> Result<(), Failure> {
        let Some(policy) = &self.policy else { return Ok(()) };
        let call = clients.s3.put_bucket_policy().bucket(&self.name).policy(policy).send();
        clients.call("s3:PutBucketPolicy", Effect::Idempotent, call).await.map(drop)
    }

    async fn put_lifecycle(&self, clients: &Clients) -> Result<(), Failure> {
        let action = "s3:PutLifecycleConfiguration";
        let rule = LifecycleRule::builder()
            .id(RULE)
            .status(ExpirationStatus::Enabled)
            .filter(LifecycleRuleFilter::builder().prefix("").build())
            .noncurrent_version_expiration(
                NoncurrentVersionExpiration::builder().noncurrent_days(OLD_VERSION_DAYS).build(),
            )
            .abort_incomplete_multipart_upload(
                AbortIncompleteMultipartUpload::builder().days_after_initiation(UNFINISHED_DAYS).build(),
            )
            .build()
            .map_err(|error| request(action, &error))?;
        let lifecycle = BucketLifecycleConfiguration::builder().rules(rule).build();
        let lifecycle = lifecycle.map_err(|error| request(action, &error))?;
        let call = clients.s3.put_bucket_lifecycle_configuration().bucket(&self.name);
        let call = call.lifecycle_configuration(lifecycle).send();
        clients.call(action, Effect::Idempotent, call).await.map(drop)
    }

    /// A small object's content; none if there is no such object or bucket.
    ///
    /// # Errors
    /// It could not be read, or is longer than `limit`.
    pub async fn read(&self, clients: &Clients, key: &str, limit: u64) -> Result<Option<Vec<u8>>, Failure> {
        let call = || clients.s3.get_object().bucket(&self.name).key(key).send();
        let answer = match clients.read(GET_OBJECT, call).await {
            Ok(answer) => answer,
            Err(failure) if failure.class == Class::Gone => return Ok(None),
            Err(failure) => return Err(failure),
        };
        let odd = |message: String| Failure {
            action: GET_OBJECT.to_owned(),
            code: "unreadable answer".to_owned(),
            message,
            class: Class::Invalid,
        };
        let length = answer.content_length().and_then(|length| u64::try_from(length).ok());
        if length.is_none_or(|length| length > limit) {
            return Err(odd(format!("{}/{key} is longer than {limit} bytes", self.name)));
        }
        let body = answer.body.collect().await.map_err(|error| odd(error.to_string()))?;
        Ok(Some(body.to_vec()))
    }

    /// Deletes every version of everything whose key begins so.
    ///
    /// # Errors
    /// Some of it is still there; calling it again goes on.
    pub async fn clear(&self, clients: &Clients, prefix: &str) -> Result<(), Failure> {
        clear_below(clients, &self.name, prefix).await
    }
}
