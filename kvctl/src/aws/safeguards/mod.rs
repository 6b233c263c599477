//! What protects a cluster's data: alerts, backups, and the check for lost volumes.
//!
//! `alerts` and `backups` read their status, which `report` combines. `backup_bucket` stores backups, and `lost_data`
//! keeps `up` from replacing lost volumes with empty ones. `role` upgrades the nodes' role.

pub(super) mod alerts;
pub(super) mod backup_bucket;
pub(super) mod backups;
pub(super) mod lost_data;
pub(super) mod report;
pub(super) mod role;
