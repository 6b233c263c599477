//! Writes an object of unknown length with one part in memory. Each part has its own timeout and retries.
//!
//! A small object takes a single request and a larger one a multipart upload. S3 verifies the SHA-256 of every part.
//! The object appears only when it is complete. An upload that was not aborted stays invisible and is billed, so
//! [`BucketClient::abort_uploads`] removes those of killed processes.

use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart};
use sha2::{Digest, Sha256};

use super::objects::{BucketClient, GET, transfer_config};
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};

const PUT: &str = "s3:PutObject";
/// The metadata key that holds an upload's random token.
const TOKEN: &str = "kvctl-upload";
/// The metadata key that holds an object's SHA-256 digest.
pub(super) const SHA256: &str = "sha256";
/// Size of the first parts, in bytes. S3 requires at least 5 MiB of every part but the last.
pub(super) const FIRST_PART_BYTES: usize = 8 * 1024 * 1024;
/// The part size doubles after this many parts, so that S3's limit of 10 000 parts holds 484 GiB.
const PARTS_PER_SIZE: usize = 2000;
const MAX_PARTS: usize = 10_000;

/// An S3 upload in progress.
#[derive(Debug)]
pub struct Upload {
    key: String,
    /// The metadata by which the upload recognises its own object after a lost response.
    token_name: &'static str,
    token: String,
    /// `*` if an existing object must not be replaced.
    if_none_match: Option<String>,
    buffer: Vec<u8>,
    /// The multipart upload id, once the first part is being sent.
    id: Option<String>,
    parts: Vec<CompletedPart>,
}

fn part_bytes(parts_sent: usize) -> usize {
    FIRST_PART_BYTES << (parts_sent / PARTS_PER_SIZE)
}

fn checksum(bytes: &[u8]) -> String {
    aws_smithy_types::base64::encode(Sha256::digest(bytes))
}

impl Upload {
    /// Sends nothing yet, and never replaces an object. `token` is random text that no other upload has.
    #[must_use]
    pub fn new(key: String, token: String) -> Self {
        let if_none_match = Some("*".to_owned());
        Self { key, token_name: TOKEN, token, if_none_match, buffer: Vec::new(), id: None, parts: Vec::new() }
    }

    /// An upload of content with a known digest, which replaces any object at its key.
    pub(super) fn replacing(key: String, sha256: String) -> Self {
        Self { token_name: SHA256, if_none_match: None, ..Self::new(key, sha256) }
    }

    /// Changes the key. Returns false if that is too late, because a part has been sent.
    pub fn rename(&mut self, key: &str) -> bool {
        if self.id.is_none() {
            key.clone_into(&mut self.key);
        }
        self.id.is_none()
    }

    /// Appends bytes, and sends each part that becomes full.
    ///
    /// # Errors
    /// S3 refuses or does not respond; call [`Upload::abort`] then.
    pub async fn write(&mut self, objects: &BucketClient, mut bytes: &[u8]) -> Result<(), CloudFailure> {
        while !bytes.is_empty() {
            let part_size = part_bytes(self.parts.len());
            let room = part_size - self.buffer.len();
            // A full part is sent only when more bytes follow, so that `finish` never has an empty last part.
            if room == 0 {
                self.send_part(objects).await?;
                continue;
            }

            let (taken, rest) = bytes.split_at(bytes.len().min(room));
            self.buffer.reserve_exact(room);
            self.buffer.extend_from_slice(taken);
            bytes = rest;
        }
        Ok(())
    }

    /// Sends the buffer as the next part and empties it. The first call starts the multipart upload.
    async fn send_part(&mut self, objects: &BucketClient) -> Result<(), CloudFailure> {
        let BucketClient { clients, bucket } = objects;
        if self.parts.len() == MAX_PARTS {
            let code = "too large".to_owned();
            let message = format!("an object has at most {MAX_PARTS} parts");
            return Err(CloudFailure { action: PUT.to_owned(), code, message, class: FailureClass::Invalid });
        }

        if self.id.is_none() {
            self.id = Some(self.start_multipart(objects).await?);
        }

        let part_number = i32::try_from(self.parts.len() + 1).unwrap_or(i32::MAX);
        let sha256 = checksum(&self.buffer);
        let send = || {
            let part = clients.s3.upload_part().bucket(bucket).key(&self.key).set_upload_id(self.id.clone());
            let part =
                part.part_number(part_number).checksum_sha256(&sha256).body(ByteStream::from(self.buffer.clone()));
            part.customize().config_override(transfer_config()).send()
        };
        let etag = clients.call_idempotent(PUT, send).await?.e_tag;

        let sent_part = CompletedPart::builder().part_number(part_number).set_e_tag(etag).checksum_sha256(sha256);
        self.parts.push(sent_part.build());
        self.buffer.clear();
        Ok(())
    }

    /// Starts a multipart upload and returns its id.
    async fn start_multipart(&self, objects: &BucketClient) -> Result<String, CloudFailure> {
        let BucketClient { clients, bucket } = objects;
        let create = clients.s3.create_multipart_upload().bucket(bucket).key(&self.key);
        let create = create.metadata(self.token_name, &self.token).checksum_algorithm(ChecksumAlgorithm::Sha256);
        // A retry is safe: at worst it leaves an extra upload without parts, which costs nothing.
        let created = clients.call_idempotent(PUT, || create.clone().send()).await?;
        created.upload_id.ok_or_else(|| incomplete_response(PUT, "upload id", FailureClass::Transient))
    }

    /// Sends the rest and makes the object visible.
    ///
    /// # Errors
    /// The key exists ([`FailureClass::Exists`]), or S3 refuses or does not respond; call [`Upload::abort`] then.
    pub async fn finish(&mut self, objects: &BucketClient) -> Result<(), CloudFailure> {
        let is_multipart = self.id.is_some();
        let result = if is_multipart {
            // `write` sends a full part only when more bytes follow, so this last part is never empty.
            self.send_part(objects).await?;
            self.complete_multipart(objects).await
        } else {
            self.put_whole_object(objects).await
        };

        match result {
            // S3 also returns these codes when an earlier attempt succeeded and only its response was lost.
            Err(failure) if ["PreconditionFailed", "NoSuchUpload"].contains(&failure.code.as_str()) => {
                self.check_already_uploaded(objects, failure).await
            }
            other => other,
        }
    }

    /// Asks S3 to join the parts that were sent into the object.
    async fn complete_multipart(&self, objects: &BucketClient) -> Result<(), CloudFailure> {
        let BucketClient { clients, bucket } = objects;
        let parts = CompletedMultipartUpload::builder().set_parts(Some(self.parts.clone())).build();
        let complete = clients.s3.complete_multipart_upload().bucket(bucket).key(&self.key);
        let complete = complete.set_if_none_match(self.if_none_match.clone());
        let complete = complete.set_upload_id(self.id.clone()).multipart_upload(parts);
        let send = || complete.clone().customize().config_override(transfer_config()).send();
        clients.call_idempotent(PUT, send).await.map(drop)
    }

    /// Sends the buffer as the whole object, in a single request.
    async fn put_whole_object(&self, objects: &BucketClient) -> Result<(), CloudFailure> {
        let BucketClient { clients, bucket } = objects;
        let send = || {
            let put =
                clients.s3.put_object().bucket(bucket).key(&self.key).set_if_none_match(self.if_none_match.clone());
            let put = put.metadata(self.token_name, &self.token).checksum_sha256(checksum(&self.buffer));
            put.body(ByteStream::from(self.buffer.clone())).customize().config_override(transfer_config()).send()
        };
        clients.call_idempotent(PUT, send).await.map(drop)
    }

    /// Returns `Ok` if a refused upload had already succeeded, which happens when a retry follows a lost response.
    /// Otherwise returns `refusal`, classed as `Exists` if another upload is known to have written the key.
    async fn check_already_uploaded(&self, objects: &BucketClient, refusal: CloudFailure) -> Result<(), CloudFailure> {
        let head = || objects.clients.s3.head_object().bucket(&objects.bucket).key(&self.key).send();
        match objects.clients.read(GET, head).await {
            // This upload stores its token in the object's metadata, so a match identifies the object as its own.
            Ok(found) if found.metadata().and_then(|metadata| metadata.get(self.token_name)) == Some(&self.token) => {
                Ok(())
            }
            Ok(_) => Err(CloudFailure { class: FailureClass::Exists, ..refusal }),
            Err(_) => Err(refusal),
        }
    }

    /// Removes the parts that were sent.
    ///
    /// # Errors
    /// S3 refuses or does not respond; the parts stay.
    pub async fn abort(&self, objects: &BucketClient) -> Result<(), CloudFailure> {
        match &self.id {
            Some(id) => objects.abort(&self.key, id).await,
            None => Ok(()),
        }
    }
}

impl BucketClient {
    async fn abort(&self, key: &str, id: &str) -> Result<(), CloudFailure> {
        let abort = || self.clients.s3.abort_multipart_upload().bucket(&self.bucket).key(key).upload_id(id).send();
        match self.clients.call_idempotent("s3:AbortMultipartUpload", abort).await {
            Err(failure) if failure.class != FailureClass::Gone => Err(failure),
            _ => Ok(()),
        }
    }

    /// Aborts the unfinished uploads under a prefix whose key `is_stale`, and returns their keys.
    ///
    /// # Errors
    /// S3 refuses or does not respond; some may be aborted.
    pub async fn abort_uploads(
        &self,
        prefix: &str,
        is_stale: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>, CloudFailure> {
        self.abort_uploads_if(prefix, is_stale).await
    }

    /// Aborts the incomplete uploads under `prefix` whose key is stale, and returns their keys.
    /// [`BucketClient::abort_uploads`] does the same, but its `dyn Fn` argument keeps its future from being `Send`.
    pub(super) async fn abort_uploads_if(
        &self,
        prefix: &str,
        is_stale: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, CloudFailure> {
        let mut aborted = Vec::new();
        for (key, id) in self.list_incomplete_uploads(prefix).await? {
            if is_stale(&key) {
                self.abort(&key, &id).await?;
                aborted.push(key);
            }
        }
        Ok(aborted)
    }

    /// Returns the key and upload id of each incomplete upload under `prefix`.
    async fn list_incomplete_uploads(&self, prefix: &str) -> Result<Vec<(String, String)>, CloudFailure> {
        let list = self.clients.s3.list_multipart_uploads().bucket(&self.bucket).prefix(prefix);
        // S3 paginates with two markers, but `pages` carries one token. They are joined by a space, which no id has.
        let page = |token: Option<String>| {
            let (id, key) = token.as_deref().and_then(|token| token.split_once(' ')).unzip();
            list.clone().set_upload_id_marker(id.map(str::to_owned)).set_key_marker(key.map(str::to_owned)).send()
        };
        let uploads = self.clients.pages("s3:ListBucketMultipartUploads", page, |page| {
            if page.is_truncated != Some(true) {
                return (page.uploads, None);
            }
            let markers = page.next_upload_id_marker.zip(page.next_key_marker);
            (page.uploads, markers.map(|(id, key)| format!("{id} {key}")))
        });

        Ok(uploads.await?.into_iter().filter_map(|upload| upload.key.zip(upload.upload_id)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_within_the_limits_of_s3_and_hold_484_gib() {
        let sizes = (0..MAX_PARTS).map(part_bytes);
        assert!(sizes.clone().all(|size| (5 << 20..=128 << 20).contains(&size)));
        assert_eq!(sizes.sum::<usize>() >> 30, 484);
    }
}
