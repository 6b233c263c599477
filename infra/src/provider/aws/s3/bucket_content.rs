//! Lists and deletes the object versions in a bucket that is being removed.
//!
//! Only keys that kvctl or Terraform wrote are deleted. Any other object, such as a backup, is foreign and stays.

use aws_sdk_s3::operation::list_object_versions::ListObjectVersionsOutput;
use aws_sdk_s3::types::{Delete, ObjectIdentifier};

use super::bucket::build_failure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::Object;
use crate::user_data::scripts;

const LIST: &str = "s3:ListBucketVersions";
const DELETE: &str = "s3:DeleteObjects";
/// S3's limit on the objects in one `DeleteObjects` call.
const MAX_DELETE_BATCH: usize = 1_000;
/// The S3 key prefix of the kvnode binaries.
const ARTIFACT_PREFIX: &str = "kvnode/";

fn is_artifact_path(key: &str) -> bool {
    let Some(digest) = key.split('/').nth(1) else { return false };
    let is_sha256 = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut names = ["kvnode", "kvctl", "prometheus"].into_iter().chain(scripts::ALL.map(|script| script.name));
    is_sha256 && names.any(|name| key == Object::file_path(digest, name))
}

/// Whether there is no object, no old version and no delete marker.
pub(crate) async fn is_empty(clients: &AwsClients, bucket: &str) -> Result<bool, CloudFailure> {
    let page = clients.read(LIST, || clients.s3.list_object_versions().bucket(bucket).max_keys(1).send()).await?;
    Ok(page.versions().is_empty() && page.delete_markers().is_empty())
}

/// Lists the versions and delete markers under a prefix. Stops early after a page with a key that matches `stop_at`.
async fn list_versions(
    clients: &AwsClients,
    bucket: &str,
    prefix: Option<&str>,
    stop_at: fn(&str) -> bool,
) -> Result<Vec<ObjectIdentifier>, CloudFailure> {
    let request = clients.s3.list_object_versions().bucket(bucket).set_prefix(prefix.map(str::to_owned));
    let page = |token: Option<String>| {
        let (version_marker, key_marker) = split_page_token(token.as_deref());
        request.clone().set_version_id_marker(version_marker).set_key_marker(key_marker).send()
    };
    let items_and_next_token = |page: ListObjectVersionsOutput| {
        let found = identifiers(&page);
        let needs_next_page = page.is_truncated == Some(true) && !found.iter().any(|object| stop_at(object.key()));
        let next_token = if needs_next_page { next_page_token(page) } else { None };
        (Some(found), next_token)
    };
    clients.pages(LIST, page, items_and_next_token).await
}

/// Joins S3's two page markers as `VERSION KEY`, because `pages` carries only one token. A version id has no space.
fn next_page_token(page: ListObjectVersionsOutput) -> Option<String> {
    let version = page.next_version_id_marker.unwrap_or_default();
    page.next_key_marker.map(|key| format!("{version} {key}"))
}

/// Splits a token from [`next_page_token`] into the version marker and the key marker. The first page has no token.
fn split_page_token(token: Option<&str>) -> (Option<String>, Option<String>) {
    match token.and_then(|token| token.split_once(' ')) {
        None => (None, None),
        Some(("", key)) => (None, Some(key.to_owned())),
        Some((version, key)) => (Some(version.to_owned()), Some(key.to_owned())),
    }
}

/// The key of some foreign object. Old versions count, because a deleted backup can be recovered from them.
pub(crate) async fn find_foreign_object(clients: &AwsClients, bucket: &str) -> Result<Option<String>, CloudFailure> {
    let found = list_versions(clients, bucket, None, |key| !is_artifact_path(key)).await?;
    Ok(found.into_iter().map(|version| version.key).find(|key| !is_artifact_path(key)))
}

/// The digest of the kvnode binary that was uploaded last.
pub(crate) async fn find_newest_binary(clients: &AwsClients, bucket: &str) -> Result<Option<String>, CloudFailure> {
    let list = clients.s3.list_objects_v2().bucket(bucket).prefix(ARTIFACT_PREFIX);
    let page = |token| list.clone().set_continuation_token(token).send();
    let objects = clients.pages("s3:ListBucket", page, |page| (page.contents, page.next_continuation_token)).await?;
    let upload_times_and_digests = objects.iter().filter_map(|object| {
        let digest = kvnode_digest(object.key()?)?;
        Some((object.last_modified?, digest))
    });
    let newest = upload_times_and_digests.max();
    Ok(newest.map(|(_, digest)| digest.to_owned()))
}

/// Returns the digest in a key of the form `kvnode/DIGEST/FILE`, if the file is the kvnode binary.
fn kvnode_digest(key: &str) -> Option<&str> {
    let digest = key.split('/').nth(1)?;
    (key == Object::artifact_path(digest)).then_some(digest)
}

/// Deletes every version of every binary and script. It can be repeated after a failure.
pub(crate) async fn clear_artifacts(clients: &AwsClients, bucket: &str) -> Result<(), CloudFailure> {
    let mut found = list_versions(clients, bucket, Some(ARTIFACT_PREFIX), |_| false).await?;
    found.retain(|version| is_artifact_path(version.key()));
    delete(clients, bucket, &found).await
}

/// Deletes every version of every key with a prefix. It can be repeated after a failure.
pub(crate) async fn clear_prefix(clients: &AwsClients, bucket: &str, prefix: &str) -> Result<(), CloudFailure> {
    delete(clients, bucket, &list_versions(clients, bucket, Some(prefix), |_| false).await?).await
}

async fn delete(clients: &AwsClients, bucket: &str, versions: &[ObjectIdentifier]) -> Result<(), CloudFailure> {
    for batch in versions.chunks(MAX_DELETE_BATCH) {
        // In quiet mode, the response lists only the objects that could not be deleted.
        let objects = Delete::builder()
            .set_objects(Some(batch.to_vec()))
            .quiet(true)
            .build()
            .map_err(|error| build_failure(DELETE, &error))?;
        let call = || clients.s3.delete_objects().bucket(bucket).delete(objects.clone()).send();
        let response = clients.call_idempotent(DELETE, call).await?;
        if let Some(error) = response.errors().first() {
            return Err(item_failure(error));
        }
    }
    Ok(())
}

/// Returns the key and version id of each object version and delete marker on the page.
fn identifiers(page: &ListObjectVersionsOutput) -> Vec<ObjectIdentifier> {
    let versions = page.versions().iter().map(|entry| (entry.key(), entry.version_id()));
    let markers = page.delete_markers().iter().map(|entry| (entry.key(), entry.version_id()));
    let identifier = |(key, version): (Option<&str>, Option<&str>)| {
        ObjectIdentifier::builder().key(key?).set_version_id(version.map(str::to_owned)).build().ok()
    };
    versions.chain(markers).filter_map(identifier).collect()
}

/// Converts a per-object error in a successful `DeleteObjects` response to a failure.
fn item_failure(error: &aws_sdk_s3::types::Error) -> CloudFailure {
    let code = error.code().unwrap_or("unknown error").to_owned();
    let class = match code.as_str() {
        "AccessDenied" => FailureClass::Denied,
        "SlowDown" => FailureClass::Throttled,
        _ => FailureClass::Transient,
    };
    let message = format!("{}: {}", error.key().unwrap_or_default(), error.message().unwrap_or("no message"));
    CloudFailure { action: DELETE.to_owned(), code, message, class }
}

#[cfg(test)]
mod tests {
    use aws_sdk_s3::types::{DeleteMarkerEntry, ObjectVersion};

    use super::*;

    #[test]
    fn includes_old_versions_and_delete_markers() {
        let page = ListObjectVersionsOutput::builder()
            .versions(ObjectVersion::builder().key("kvnode").version_id("v1").build())
            .versions(ObjectVersion::builder().key("kvnode").version_id("null").build())
            .versions(ObjectVersion::builder().build())
            .delete_markers(DeleteMarkerEntry::builder().key("old").version_id("v2").build())
            .build();
        let all = identifiers(&page);
        let all: Vec<_> = all.iter().map(|one| (one.key(), one.version_id())).collect();
        assert_eq!(all, [("kvnode", Some("v1")), ("kvnode", Some("null")), ("old", Some("v2"))]);
    }

    #[test]
    fn classifies_per_object_errors() {
        for (code, class) in [
            (Some("AccessDenied"), FailureClass::Denied),
            (Some("SlowDown"), FailureClass::Throttled),
            (Some("InternalError"), FailureClass::Transient),
            (None, FailureClass::Transient),
        ] {
            let error = aws_sdk_s3::types::Error::builder().key("kvnode").set_code(code.map(str::to_owned)).build();
            let failure = item_failure(&error);
            assert_eq!(failure.class, class, "{code:?}");
            assert_eq!(failure.message, "kvnode: no message");
        }
    }
}
