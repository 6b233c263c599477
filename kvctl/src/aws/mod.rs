//! Clusters in AWS. Start at `command`, which selects the engine, and at `up` and `down`.
//!
//! Each module imports only those before it: `definition`, `control`, `terraform`, `account`, `state`, `nodes`,
//! `resources`, `change`, `observation`, `safeguards`, `engine`, `status`, `verify`, and then the commands. Planning is
//! in `infra`. An item that is exported here needs a counterpart in `without_sdk.rs`.

mod account;
mod change;
mod command;
mod control;
mod declared;
pub(crate) mod definition;
mod down;
mod engine;
mod list;
mod nodes;
mod observation;
mod resources;
mod rolling_restart;
mod safeguards;
mod state;
mod status;
mod terraform;
mod up;
mod verify;

pub(crate) use account::connection::resolve;
pub(crate) use account::daemon_record::recorded_settings;
pub(crate) use account::placement::suggest_network;
pub(crate) use command::{
    adopt, assess, down, plan, recorded_network, repair, status, terraform_step as terraform, up,
};
pub(crate) use declared::{
    fetch_metrics, fetch_state, find_kvnode, record_releases, record_restore, record_revision, recorded_releases,
    recorded_tokens,
};
pub(crate) use engine::terraform::preview::plan as terraform_preview;
pub(crate) use infra::provider::aws::configured_region;
pub(crate) use list::{clusters, discover};
pub(crate) use nodes::access::open as open_access;
pub(crate) use nodes::api_call::call_any_node;
pub(crate) use nodes::credentials::CredentialDelivery;
pub(crate) use nodes::logs::logs;
pub(crate) use nodes::prometheus::open as open_prometheus;
pub(crate) use nodes::sessions::shell;
pub(crate) use rolling_restart::run as rolling_restart;
pub(crate) use safeguards::backup_bucket::{BackupBucket, BucketUpload, restore_session};
pub(crate) use state::ring_lock::with_ring_lock;
pub(crate) use state::{
    AwsCommand, SecretUse, check_unlocked, in_transaction, refresh_credentials, refresh_specification, run as share,
    unprotect,
};
pub(crate) use status::health::checks;
pub(crate) use verify::repairer::DriftRepairer;
pub(crate) use verify::snapshot::{all_groups, snapshot};
