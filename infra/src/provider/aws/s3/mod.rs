//! S3: a cluster's bucket and its objects, backups, and the bucket for Terraform's state.
//!
//! `bucket` and `object` are resource kinds, and `bucket_content` empties a bucket for deletion. `upload` writes
//! programs and backups. `objects` reads backups, `state_bucket` manages the state bucket, and `record` stores kvctl's
//! state, all outside any plan. `backup_retention` holds the lifecycle rules of the backup bucket.

mod backup_retention;
pub(super) mod bucket;
pub(super) mod bucket_content;
pub(super) mod object;
pub(super) mod objects;
pub(super) mod record;
pub(super) mod state_bucket;
pub(super) mod upload;
