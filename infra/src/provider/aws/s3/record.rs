//! The S3 object that holds a cluster's state and lock, the summary beside it, and the bucket around them.
//!
//! The content is opaque here. Every write of the state is conditional on the version that the writer has read. The bucket is in no
//! plan, because it must exist before a plan's first step and outlive `down`.

use aws_sdk_s3::primitives::ByteStream;

use super::bucket::none_if_gone;
use super::state_bucket::StateBucket;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};

const KEY: &str = "state.json";
/// It begins with [`KEY`], so that every release deletes it together with the state.
const SUMMARY_KEY: &str = "state.json.summary";
const GET: &str = "s3:GetObject";
const PUT: &str = "s3:PutObject";
/// Size limit of the object, several times what the maximum numbers of nodes and tokens need.
const MAX_BYTES: i64 = 16 * 1024 * 1024;
/// The codes with which S3 refuses a write whose condition does not hold, or that raced with another.
const CONFLICT_CODES: [&str; 4] = ["PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey", "NoSuchBucket"];

/// The result of reading a cluster's state object.
#[derive(Debug)]
pub enum StoredRecord {
    NoBucket,
    NoObject,
    Found { bytes: Vec<u8>, etag: String },
}

/// The location of one cluster's state object.
#[derive(Debug)]
pub struct RecordStore {
    pub bucket: StateBucket,
    /// The account that must own the bucket. Bucket names are global, so another account could have the name.
    pub account: String,
}

impl RecordStore {
    #[must_use]
    pub fn url(&self) -> String {
        format!("s3://{}/{KEY}", self.bucket.name)
    }

    /// Reads the current version.
    ///
    /// # Errors
    /// The read failed, or the object is too large.
    pub async fn read(&self, clients: &AwsClients) -> Result<StoredRecord, CloudFailure> {
        self.read_key(clients, KEY).await
    }

    /// Reads the summary, which describes the secrets to roles that may not read them.
    ///
    /// # Errors
    /// See [`RecordStore::read`].
    pub async fn read_summary(&self, clients: &AwsClients) -> Result<StoredRecord, CloudFailure> {
        self.read_key(clients, SUMMARY_KEY).await
    }

    /// # Errors
    /// The call failed, and may have been applied.
    pub async fn write_summary(&self, clients: &AwsClients, bytes: &[u8]) -> Result<(), CloudFailure> {
        let put = || clients.s3.put_object().bucket(&self.bucket.name).key(SUMMARY_KEY);
        let call = || put().expected_bucket_owner(&self.account).body(ByteStream::from(bytes.to_vec())).send();
        clients.call_idempotent(PUT, call).await.map(drop)
    }

    async fn read_key(&self, clients: &AwsClients, key: &str) -> Result<StoredRecord, CloudFailure> {
        let get = clients.s3.get_object().bucket(&self.bucket.name).key(key).expected_bucket_owner(&self.account);
        let response = match clients.read(GET, || get.clone().send()).await {
            Err(failure) if failure.code == "NoSuchBucket" => return Ok(StoredRecord::NoBucket),
            Err(failure) if failure.code == "NoSuchKey" => return Ok(StoredRecord::NoObject),
            response => response?,
        };
        if response.content_length.is_none_or(|length| length > MAX_BYTES) {
            return Err(incomplete_response(GET, "state of at most 16 MiB", FailureClass::Invalid));
        }

        let incomplete = || incomplete_response(GET, "complete state", FailureClass::Transient);
        let etag = response.e_tag.ok_or_else(incomplete)?;
        let body = response.body.collect().await.map_err(|_| incomplete())?;
        Ok(StoredRecord::Found { bytes: body.to_vec(), etag })
    }

    /// Replaces the version `etag`, or creates the object if `etag` is `None`, and returns the new version.
    ///
    /// Returns `None` if another version is current. After a lost response, that can be the one that this call wrote.
    ///
    /// # Errors
    /// The call failed, and may have been applied.
    pub async fn replace(
        &self,
        clients: &AwsClients,
        etag: Option<&str>,
        bytes: &[u8],
    ) -> Result<Option<String>, CloudFailure> {
        let call = || {
            let put = clients.s3.put_object().bucket(&self.bucket.name).key(KEY).expected_bucket_owner(&self.account);
            let put = match etag {
                Some(etag) => put.if_match(etag),
                None => put.if_none_match("*"),
            };
            put.body(ByteStream::from(bytes.to_vec())).send()
        };
        match clients.call_idempotent(PUT, call).await {
            Err(failure) if CONFLICT_CODES.contains(&failure.code.as_str()) => Ok(None),
            response => Ok(response?.e_tag),
        }
    }

    /// Deletes all versions of the object, and the bucket unless it holds anything else.
    ///
    /// # Errors
    /// A call failed. It is safe to retry.
    pub async fn delete(&self, clients: &AwsClients) -> Result<(), CloudFailure> {
        none_if_gone(self.bucket.clear(clients, KEY).await)?;
        let call = || clients.s3.delete_bucket().bucket(&self.bucket.name).send();
        match none_if_gone(clients.call_idempotent("s3:DeleteBucket", call).await) {
            Err(failure) if failure.code == "BucketNotEmpty" => Ok(()),
            result => result.map(drop),
        }
    }
}
