//! Clusters in AWS. Start at `command`, which selects the engine, and at `up` and `down`.
//!
//! Each module imports only those before it: `account`, `state`, `nodes`, `resources`, `change`, `observation`,
//! `safeguards`, `engine`, `status`, `verify`, and then the commands. Planning is in `infra`. An item that is exported
//! here needs a counterpart in `without_aws.rs`.

mod account;
mod change;
mod command;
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
mod up;
mod verify;

pub(super) use account::connection::resolve;
pub(super) use account::daemon_record::recorded_settings;
pub(super) use account::markers::load_unfinished;
pub(super) use account::placement::suggest_network;
pub(super) use command::{adopt, assess, down, plan, recorded_network, status, terraform_step as terraform, up};
pub(crate) use engine::terraform::preview::plan as terraform_preview;
pub(super) use infra::provider::aws::configured_region;
pub(super) use list::{clusters, discover};
pub(crate) use nodes::access::open as open_access;
pub(super) use nodes::credentials::CredentialDelivery;
pub(super) use nodes::logs::logs;
pub(super) use nodes::prometheus::open as open_prometheus;
pub(super) use nodes::sessions::shell;
pub(super) use rolling_restart::run as rolling_restart;
pub(crate) use safeguards::backup_bucket::{BackupBucket, BucketUpload, restore_session};
pub(super) use state::ring_lock::with_ring_lock;
pub(super) use state::{
    AwsCommand, SecretUse, check_unlocked, in_transaction, refresh_credentials, refresh_specification, run as share,
    unprotect,
};
pub(super) use status::health::checks;
pub(super) use verify::repairer::DriftRepairer;
pub(super) use verify::snapshot::{all_groups, snapshot};
