//! The operations on clusters, between `commands` above and `provider` below. They take plain options, not flags.
//!
//! `dispatch` is the only place that chooses between `local`, `hosts` and `aws`. Those three never import each other.
//! They share the modules below them, such as `layout`, `reshape`, `serve`, `status`, `roll` and `drill`. `verify` and
//! `compare` build on them. `credentials` and `monitoring` work with any provider through `dispatch::Cluster`.
//!
//! Progress, prompts and provider-specific reports are written through the session.

#[cfg_attr(not(feature = "aws"), path = "without_aws.rs")]
mod aws;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod bulk;
pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod compare;
pub(crate) mod contexts;
pub(crate) mod credentials;
pub(crate) mod dashboard;
pub(crate) mod dispatch;
mod down;
pub(crate) mod drill;
pub(crate) mod health;
mod hosts;
pub(crate) mod keys;
mod last_backup;
pub(crate) mod layout;
pub(crate) mod listing;
mod local;
pub(crate) mod lock;
pub(crate) mod logs;
mod machine;
pub(crate) mod monitoring;
pub(crate) mod network;
pub(crate) mod options;
pub(crate) mod remember;
pub(crate) mod remote;
mod reported;
mod reshape;
pub(crate) mod ring;
pub(crate) mod roll;
mod serve;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod tfstate;
mod token_expiry;
pub(crate) mod top;
pub(crate) mod traffic;
mod up;
pub(crate) mod verdict;
pub(crate) mod verify;
