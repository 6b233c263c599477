//! Keeps each of the cluster's buckets during `cluster down` if it holds foreign objects, such as backups.
//!
//! This applies to both engines, and also with `--delete-data`. The bucket keeps its settings and the cluster's tag, so
//! the next `up` reuses it, and a later `down` deletes it once it is empty. An empty backup bucket is deleted only with
//! `--delete-data`.

use infra::observed::ObservedCluster;
use infra::plan::PlanNote;
use infra::resource::{Bucket, Kind, ResourceKey};

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::error::CommandError;

/// Removes the buckets that stay from `observed`, so that no plan deletes them. Returns their names and the reasons.
pub(crate) async fn exclude(
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &mut ObservedCluster,
    delete_data: bool,
    stage: CommandStage,
) -> Result<Vec<PlanNote>, CommandError> {
    let mut notes = Vec::new();
    for bucket in observed.of(Kind::Bucket).filter(|bucket| bucket.cluster() == Some(observed.cluster.as_str())) {
        let foreign = connected.cloud.foreign_object(&bucket.id).await;
        let text = match foreign.map_err(|failure| failure::from_call(&failure, &target.network, stage))? {
            Some(key) => format!("it stays, because it holds backups or other objects, such as {}", key.escape_debug()),
            None if bucket.role() == Some(Bucket::BACKUPS_ROLE) && !delete_data => {
                "it stays, because it is the backup bucket".to_owned()
            }
            None => continue,
        };
        notes.push(PlanNote { key: ResourceKey::new(Kind::Bucket, &bucket.id), name: bucket.id.clone(), text });
    }
    // An object's id starts with its bucket's name.
    let stays = |id: &str| notes.iter().any(|note| id.split('/').next() == Some(note.name.as_str()));
    observed.found.retain(|found| match found.kind() {
        Kind::Bucket | Kind::Object => !stays(&found.id),
        _ => true,
    });
    Ok(notes)
}

/// Deletes what the engines put into a kept bucket.
pub(crate) async fn delete_managed_contents(
    target: &AwsTarget,
    connected: &AwsConnection,
    bucket: &str,
    stage: CommandStage,
) -> Result<(), CommandError> {
    let released = connected.cloud.clients().retry_change(|| connected.cloud.release_bucket(bucket)).await;
    released.map_err(|failure| failure::from_call(&failure, &target.network, stage))
}

/// The lines about a kept bucket in the report of `down`. `cli_options` select the region and the profile.
pub(super) fn render_report(bucket: &str, cli_options: &str) -> String {
    // `aws s3 rb --force` cannot delete old versions, and one request deletes at most 1000.
    let versions = "'{Objects: [Versions, DeleteMarkers][][].{Key: Key, VersionId: VersionId} | [:1000]}'";
    let bucket_options = format!("{cli_options} --bucket {bucket}");
    format!(
        "\n  kept      bucket {bucket}, for backups or other objects; to delete it, repeat until it is gone:\
         \n            aws s3api delete-objects {bucket_options} --delete \"$(aws s3api list-object-versions \
         {bucket_options} --output json --query {versions})\"; aws s3api delete-bucket {bucket_options}"
    )
}
