//! An S3 bucket as the target or source of backups, with its failures as command errors.
//!
//! The bucket belongs to no cluster, so it works for local clusters and hosts too. Credentials, profile and endpoint
//! are found as the AWS CLI finds them, unless the cluster names a profile.
//! `without_sdk.rs` has a counterpart of every item.

use std::io::Write;
use std::rc::Rc;

use infra::provider::aws::{self, AwsOptions, BucketClient};
use infra::provider::{CloudFailure, FailureClass};

use crate::aws::account::connection::resolve;
use crate::aws::account::failure::mfa_hint;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Bytes of a download that are in memory at once.
const DOWNLOAD_CHUNK_BYTES: u64 = 8 * 1024 * 1024;
/// The region that is asked for a bucket's region if none is configured.
const FALLBACK_REGION: &str = "us-east-1";

#[derive(Clone)]
pub(crate) struct BackupBucket {
    name: String,
    objects: Rc<BucketClient>,
}

/// Returns the region and profile of the current cluster, if it is in AWS.
fn access_of_context(session: &Session) -> Option<(String, Option<String>)> {
    let (_, context) = session.context().ok()?;
    let region = context.aws?.region;
    let target = resolve(session, &ClusterRequest::recorded(&context.cluster)).ok();
    Some((region, target.and_then(|target| target.network.draft().profile.clone())))
}

/// Returns the name of the cluster that `up` builds, and a session that uses its profile and its future context.
pub(crate) fn restore_session(session: &Session, request: &ClusterRequest) -> Result<(String, Session), CommandError> {
    let target = resolve(session, request)?;
    let mut session = session.clone();
    session.aws_access = Some((target.network.region().to_owned(), target.network.draft().profile.clone()));
    session.settings.context = Some(target.state_entry.label);
    Ok((target.name.to_string(), session))
}

impl BackupBucket {
    /// Returns an error if kvctl was built without AWS support.
    pub(crate) fn require_support() -> Result<(), CommandError> {
        Ok(())
    }

    /// Connects to the bucket `name`. The AWS configuration's region takes precedence over the cluster's.
    pub(crate) async fn connect(session: &Session, name: &str) -> Result<Self, CommandError> {
        let cluster_access = session.aws_access.clone().or_else(|| access_of_context(session));
        let (cluster_region, cluster_profile) = cluster_access.unzip();
        let region = aws::configured_region().await.or(cluster_region);
        let mut options = AwsOptions::new(region.as_deref().unwrap_or(FALLBACK_REGION));
        options.profile = cluster_profile.flatten();
        crate::aws::account::connection::apply_settings(session, &mut options);
        let client = BucketClient::connect(options, name).await;
        let client = client.map_err(|error| CommandError::failed(error.to_string()).because_of_source(&error))?;
        Ok(Self { name: name.to_owned(), objects: Rc::new(client) })
    }

    /// The keys directly under a prefix, each with the time of its last write in seconds since 1970 and its size.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<(String, u64, u64)>, CommandError> {
        let all = self.objects.list(prefix).await.map_err(|failure| self.command_error("list", prefix, &failure))?;
        Ok(all.into_iter().map(|object| (object.key, object.modified, object.size)).collect())
    }

    /// Copies up to `limit` bytes of an object; false if there is no such key.
    pub(crate) async fn download(&self, key: &str, limit: u64, out: &mut dyn Write) -> Result<bool, CommandError> {
        let failed = |failure| self.command_error("read", key, &failure);
        let Some(object) = self.objects.find(key).await.map_err(failed)? else { return Ok(false) };
        let mut start = 0;
        let end = object.size.min(limit);
        while start < end {
            let chunk_end = end.min(start + DOWNLOAD_CHUNK_BYTES);
            let bytes = self.objects.read(&object, start..chunk_end).await.map_err(failed)?;
            out.write_all(&bytes).map_err(|error| CommandError::failed("cannot store the download").because(&error))?;
            start = chunk_end;
        }
        Ok(true)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), CommandError> {
        self.objects.delete(key).await.map_err(|failure| self.command_error("delete", key, &failure))
    }

    /// Aborts the unfinished uploads under a prefix whose key `is_stale`, and returns their keys.
    pub(crate) async fn abort_uploads(
        &self,
        prefix: &str,
        is_stale: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>, CommandError> {
        let aborted = self.objects.abort_uploads(prefix, is_stale).await;
        aborted.map_err(|failure| self.command_error("clean up unfinished uploads in", prefix, &failure))
    }

    pub(crate) fn upload(&self, key: String) -> BucketUpload {
        let token = hex::encode(rand::random::<[u8; 16]>());
        BucketUpload { bucket: self.clone(), inner: aws::Upload::new(key.clone(), token), key }
    }

    fn command_error(&self, verb: &str, key: &str, failure: &CloudFailure) -> CommandError {
        let (exit, hint) = match failure.class {
            // S3 answers this with the status of a missing permission.
            _ if failure.code == "InvalidObjectState" => {
                let command =
                    format!("aws s3api restore-object --bucket {} --key KEY --restore-request Days=7", self.name);
                (
                    Exit::Error,
                    format!("the object is archived; request it, and try again once S3 has it ready: {command}"),
                )
            }
            FailureClass::Denied => {
                (Exit::Credentials, format!("allow {} on this bucket for this identity", failure.action))
            }
            FailureClass::Credentials => {
                let usual = "set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; `profile` in cluster.yaml overrides them";
                (Exit::Credentials, mfa_hint(&failure.message).unwrap_or(usual).to_owned())
            }
            FailureClass::Exists => {
                (Exit::Refused, "the object exists and is not replaced; name a prefix instead".to_owned())
            }
            FailureClass::Throttled | FailureClass::Transient | FailureClass::Unknown => {
                (Exit::Error, "check AWS_ENDPOINT_URL, AWS_CA_BUNDLE and HTTPS_PROXY, then try again".to_owned())
            }
            _ if failure.code == "NoSuchBucket" => {
                (Exit::Error, "check the bucket's name; kvctl does not create it".to_owned())
            }
            _ => (Exit::Error, "check the bucket's name, region and policy".to_owned()),
        };
        CommandError::new(exit, format!("cannot {verb} s3://{}/{}: {failure}", self.name, key.escape_debug()))
            .hint(hint)
    }
}

/// An S3 object upload in progress.
pub(crate) struct BucketUpload {
    bucket: BackupBucket,
    key: String,
    inner: aws::Upload,
}

impl BucketUpload {
    /// Changes the key. Returns false if that is too late, because a part has been sent.
    pub(crate) fn rename(&mut self, key: &str) -> bool {
        let renamed = self.inner.rename(key);
        if renamed {
            key.clone_into(&mut self.key);
        }
        renamed
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        let written = self.inner.write(&self.bucket.objects, bytes).await;
        written.map_err(|failure| self.bucket.command_error("write", &self.key, &failure))
    }

    pub(crate) async fn finish(&mut self) -> Result<(), CommandError> {
        let finished = self.inner.finish(&self.bucket.objects).await;
        finished.map_err(|failure| self.bucket.command_error("write", &self.key, &failure))
    }

    pub(crate) async fn abort(&self) -> Result<(), CommandError> {
        let aborted = self.inner.abort(&self.bucket.objects).await;
        aborted.map_err(|failure| self.bucket.command_error("abort the upload of", &self.key, &failure))
    }
}
