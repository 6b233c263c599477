//! S3 objects, identified by bucket and key. Their SHA-256 is stored in their metadata.
//!
//! A file is hashed while `upload` sends it, and becomes an object only if it has the planned digest. Only desired
//! objects are observed.

use std::path::Path;

use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;

use super::objects::BucketClient;
use super::upload::{FIRST_PART_BYTES, SHA256, Upload};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::ec2::tagged::observed_without_tags;
use crate::provider::aws::material::{MAX_ARTIFACT_BYTES, MaterialError, MaterialSource};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Kind, Object, Reference, Spec};
use crate::user_data::scripts;

const HEAD: &str = "s3:HeadObject";
const PUT: &str = "s3:PutObject";
const READ_BUFFER_BYTES: usize = 128 * 1024;

fn format_id(bucket: &str, path: &str) -> String {
    format!("{bucket}/{path}")
}

/// Splits `bucket/path` at the first slash, which a bucket name cannot contain.
fn parse_id<'a>(action: &str, id: &'a str) -> Result<(&'a str, &'a str), CloudFailure> {
    id.split_once('/').ok_or_else(|| invalid_failure(action, "unreadable id", format!("{id} is not BUCKET/PATH")))
}

fn invalid_failure(action: &str, code: &str, message: String) -> CloudFailure {
    CloudFailure { action: action.to_owned(), code: code.to_owned(), message, class: FailureClass::Invalid }
}

/// Returns the digest in an object's metadata: empty if it has none, or `None` if the object does not exist.
pub(super) async fn stored_digest(
    clients: &AwsClients,
    bucket: &str,
    path: &str,
) -> Result<Option<String>, CloudFailure> {
    match clients.read(HEAD, || clients.s3.head_object().bucket(bucket).key(path).send()).await {
        Ok(response) => {
            let metadata = response.metadata.unwrap_or_default();
            Ok(Some(metadata.get(SHA256).cloned().unwrap_or_default()))
        }
        Err(failure) if failure.class == FailureClass::Gone => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// The desired objects that are in the desired buckets.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for resource in scope.desired_of_kind(Kind::Object) {
        let Spec::Object(object) = &resource.spec else { continue };
        let Some(bucket) = bucket_name(scope, object) else { continue };
        if let Some(sha256) = stored_digest(clients, bucket, &object.path).await? {
            let seen = Object { bucket: Reference::Id(bucket.to_owned()), path: object.path.clone(), sha256 };
            all.push(observed_without_tags(format_id(bucket, &object.path), Spec::Object(seen), ResourceStatus::Ready));
        }
    }
    Ok(all)
}

/// Returns the name of an object's bucket, which is known before the bucket exists.
fn bucket_name<'a>(scope: &ObservationScope<'a>, object: &'a Object) -> Option<&'a str> {
    match &object.bucket {
        Reference::Id(id) => Some(id),
        Reference::Key(key) => {
            scope.desired_of_kind(Kind::Bucket).find(|bucket| bucket.key == *key).map(|bucket| bucket.name.as_str())
        }
    }
}

/// Writes a file to `upload`, and fails unless it has the object's digest.
async fn write_file(
    upload: &mut Upload,
    bucket: &BucketClient,
    path: &Path,
    spec: &Object,
) -> Result<(), CloudFailure> {
    let unreadable = |source| MaterialError::Unreadable { path: path.to_owned(), source }.into_failure(PUT);
    let file = tokio::fs::File::open(path).await.map_err(unreadable)?;
    let length = file.metadata().await.map_err(unreadable)?.len();
    if length > MAX_ARTIFACT_BYTES {
        return Err(MaterialError::TooLong { path: path.to_owned(), limit: MAX_ARTIFACT_BYTES }.into_failure(PUT));
    }

    let is_multipart = length > FIRST_PART_BYTES as u64;
    if is_multipart {
        // S3 bills for parts left by a killed run. Removing them is best effort, because it needs extra permissions.
        drop(bucket.abort_uploads_if(&spec.path, |key| key == spec.path).await);
    }

    let sha256 = copy_and_hash(file.take(length), upload, bucket, unreadable).await?;
    if sha256 != spec.sha256 {
        let message = format!("{} has changed since the plan was made: its SHA-256 differs", path.display());
        return Err(invalid_failure(PUT, "changed file", message));
    }
    Ok(())
}

/// Copies `file` to `upload`, and returns its SHA-256 in hex. `unreadable` converts a read error.
async fn copy_and_hash(
    mut file: tokio::io::Take<tokio::fs::File>,
    upload: &mut Upload,
    bucket: &BucketClient,
    unreadable: impl Fn(std::io::Error) -> CloudFailure,
) -> Result<String, CloudFailure> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    loop {
        let bytes_read = file.read(&mut buffer).await.map_err(&unreadable)?;
        if bytes_read == 0 {
            break;
        }
        hash.update(&buffer[..bytes_read]);
        upload.write(bucket, &buffer[..bytes_read]).await?;
    }
    Ok(hex::encode(hash.finalize()))
}

/// Sends an object's content. Scripts are embedded, and binaries are files.
async fn send(
    upload: &mut Upload,
    bucket: &BucketClient,
    spec: &Object,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    if let Some(script) = scripts::ALL.into_iter().find(|script| script.sha256() == spec.sha256) {
        upload.write(bucket, script.text.as_bytes()).await?;
    } else {
        let path = material.artifact(&spec.sha256).map_err(|error| error.into_failure(PUT))?;
        write_file(upload, bucket, &path, spec).await?;
    }
    upload.finish(bucket).await
}

/// Uploads the object, replacing any existing one. A failed upload is aborted, because S3 bills for its parts.
async fn put(
    clients: &AwsClients,
    bucket: &str,
    spec: &Object,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    let bucket = BucketClient { clients: clients.clone(), bucket: bucket.to_owned() };
    let mut upload = Upload::replacing(spec.path.clone(), spec.sha256.clone());
    let result = Box::pin(send(&mut upload, &bucket, spec, material)).await;
    if result.is_err() {
        // A failed abort is ignored, because the next upload to this key removes the leftover parts.
        drop(Box::pin(upload.abort(&bucket)).await);
    }
    result
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &Object,
    _token: &str,
    material: &dyn MaterialSource,
) -> Result<String, CloudFailure> {
    let bucket = cx.resolve(PUT, &spec.bucket)?;
    put(cx.clients, bucket, spec, material).await?;
    Ok(format_id(bucket, &spec.path))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &Object) -> Result<Vec<String>, CloudFailure> {
    let bucket = cx.resolve(HEAD, &spec.bucket)?;
    let exists = stored_digest(cx.clients, bucket, &spec.path).await?.is_some_and(|digest| digest == spec.sha256);
    Ok(if exists { vec![format_id(bucket, &spec.path)] } else { Vec::new() })
}

/// Uploads the object again if its digest differs.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Object,
    changes: Option<&[FieldDifference]>,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    if !any_differs(changes, &["sha256"]) {
        return Ok(());
    }
    let (bucket, _) = parse_id(PUT, id)?;
    put(cx.clients, bucket, spec, material).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let (bucket, path) = parse_id(HEAD, id)?;
    Ok(stored_digest(clients, bucket, path).await?.map_or(ResourceStatus::Gone, |_| ResourceStatus::Ready))
}

/// Deletes the object. Old versions remain until the bucket is deleted.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let action = "s3:DeleteObject";
    let (bucket, path) = parse_id(action, id)?;
    let call = clients.s3.delete_object().bucket(bucket).key(path).send();
    clients.call(action, CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::DesiredResource;
    use crate::resource::ResourceKey;

    #[test]
    fn parse_id_splits_at_first_slash() {
        assert_eq!(parse_id(HEAD, "bucket/kvnode/0a1/kvnode"), Ok(("bucket", "kvnode/0a1/kvnode")));
        assert_eq!(parse_id(HEAD, "bucket").unwrap_err().class, FailureClass::Invalid);
    }

    #[test]
    fn a_bucket_is_known_by_name_before_it_exists() {
        let key = ResourceKey::new(Kind::Bucket, "artifacts");
        let desired = [DesiredResource {
            key: key.clone(),
            name: "kvstore-dev-artifacts-123456789012".to_owned(),
            tags: [].into(),
            spec: Spec::Bucket(crate::resource::Bucket {
                versioned: true,
                encrypted: true,
                private: true,
                backup_days: None,
            }),
            needs: Vec::new(),
        }];
        let scope = ObservationScope::new("kvstore-dev", &desired);
        let object = |bucket: Reference| Object { bucket, path: String::new(), sha256: String::new() };
        for (bucket, expected) in [
            (Reference::Key(key), Some("kvstore-dev-artifacts-123456789012")),
            (Reference::Key(ResourceKey::new(Kind::Bucket, "other")), None),
            (Reference::Id("given".to_owned()), Some("given")),
        ] {
            assert_eq!(bucket_name(&scope, &object(bucket)), expected);
        }
    }
}
