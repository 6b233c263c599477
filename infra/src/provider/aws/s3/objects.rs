//! Lists, downloads and deletes the objects of any bucket, for backups. `upload` writes them.
//!
//! No plan knows these objects. A download is a series of ranges, each retried by itself, so memory stays bounded and
//! a broken connection costs one range. Every action is named after the permission that it needs.

use std::ops::Range;
use std::time::Duration;

use aws_smithy_types::timeout::TimeoutConfig;

use crate::provider::aws::client::clients::{AwsClients, AwsOptions, ConnectError};
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};

pub(crate) const GET: &str = "s3:GetObject";
/// Maximum attempts to download one byte range of an object.
const BODY_ATTEMPTS: usize = 4;
/// Longest time for one part or range: 8 MiB take 70 s at 1 Mbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

/// A bucket, with a client for its region.
#[derive(Debug)]
pub struct BucketClient {
    pub(crate) clients: AwsClients,
    pub(crate) bucket: String,
}

/// One version of an object.
#[derive(Debug, Clone)]
pub struct StoredObject {
    /// The object's full S3 key.
    pub key: String,
    /// The object's size in bytes.
    pub size: u64,
    /// The time at which the object was written, in seconds since the Unix epoch.
    pub modified: u64,
    etag: Option<String>,
}

impl StoredObject {
    fn new(key: String, size: Option<i64>, at: Option<aws_smithy_types::DateTime>, etag: Option<String>) -> Self {
        let unsigned = |number: Option<i64>| number.and_then(|number| u64::try_from(number).ok()).unwrap_or(0);
        Self { key, size: unsigned(size), modified: unsigned(at.map(|at| at.secs())), etag }
    }
}

pub(crate) fn transfer_config() -> aws_sdk_s3::config::Builder {
    let limits = TimeoutConfig::builder().operation_timeout(TRANSFER_TIMEOUT);
    aws_sdk_s3::config::Builder::new().timeout_config(limits.operation_attempt_timeout(TRANSFER_TIMEOUT).build())
}

impl BucketClient {
    /// Connects to the bucket's own region, which may differ from that of `options`.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(mut options: AwsOptions, bucket: &str) -> Result<Self, ConnectError> {
        let mut clients = AwsClients::connect(&options).await?;
        let bucket_region = Self::find_region(&clients, bucket).await;
        if let Some(region) = bucket_region
            && !region.is_empty()
            && region != options.region
        {
            options.region = region;
            clients = AwsClients::connect(&options).await?;
        }
        Ok(Self { clients, bucket: bucket.to_owned() })
    }

    /// Returns the bucket's region, which S3 names even when it redirects or denies the request. Any other failure
    /// gives `None`, and is left for the first real request to report.
    async fn find_region(clients: &AwsClients, bucket: &str) -> Option<String> {
        match clients.s3.head_bucket().bucket(bucket).send().await {
            Ok(found) => found.bucket_region,
            Err(error) => {
                error.raw_response().and_then(|raw| raw.headers().get("x-amz-bucket-region")).map(str::to_owned)
            }
        }
    }

    /// The objects directly under a prefix, without those behind a further `/`.
    ///
    /// # Errors
    /// Some page cannot be read.
    pub async fn list(&self, prefix: &str) -> Result<Vec<StoredObject>, CloudFailure> {
        let list = self.clients.s3.list_objects_v2().bucket(&self.bucket).prefix(prefix).delimiter("/");
        let page = |token| list.clone().set_continuation_token(token).send();
        let all = self.clients.pages("s3:ListBucket", page, |page| (page.contents, page.next_continuation_token));
        let stored = |object: aws_sdk_s3::types::Object| {
            Some(StoredObject::new(object.key?, object.size, object.last_modified, object.e_tag))
        };
        Ok(all.await?.into_iter().filter_map(stored).collect())
    }

    /// The current version of an object; none if there is no such key.
    ///
    /// # Errors
    /// S3 refuses or does not respond.
    pub async fn find(&self, key: &str) -> Result<Option<StoredObject>, CloudFailure> {
        match self.clients.read(GET, || self.clients.s3.head_object().bucket(&self.bucket).key(key).send()).await {
            Ok(object) => {
                Ok(Some(StoredObject::new(key.to_owned(), object.content_length, object.last_modified, object.e_tag)))
            }
            Err(failure) if failure.class == FailureClass::Gone => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// A non-empty range of an object.
    ///
    /// # Errors
    /// S3 refuses or does not respond, or the object was replaced since it was found.
    pub async fn read(&self, object: &StoredObject, range: Range<u64>) -> Result<Vec<u8>, CloudFailure> {
        let get = self.clients.s3.get_object().bucket(&self.bucket).key(&object.key).set_if_match(object.etag.clone());
        let get = get.range(format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));

        // `clients.read` retries the request, but not a body that is aborted afterwards. This loop retries that.
        for _ in 0..BODY_ATTEMPTS {
            let response = self.clients.read(GET, || get.clone().send()).await?;
            let Ok(body) = response.body.collect().await else { continue };
            let body = body.to_vec();
            if body.len() as u64 == range.end - range.start {
                return Ok(body);
            }
        }
        Err(incomplete_response(GET, "complete body", FailureClass::Transient))
    }

    /// Deletes an object. A bucket with versioning keeps it until a lifecycle rule expires it.
    ///
    /// # Errors
    /// S3 refuses or does not respond.
    pub async fn delete(&self, key: &str) -> Result<(), CloudFailure> {
        let delete = || self.clients.s3.delete_object().bucket(&self.bucket).key(key).send();
        self.clients.call_idempotent("s3:DeleteObject", delete).await.map(drop)
    }
}
