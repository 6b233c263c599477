//! The operations on clusters, between `commands` above and `provider` below. They take plain options, not flags.
//!
//! `dispatch` is the only place that chooses between `local`, `hosts` and `aws`. Those three never import each other.
//! They share the modules below them, such as `layout`, `lifecycle`, `ring`, `unfinished` and `health`.
//! `verify` and `compare` build
//! on them. `credentials` and `monitoring` work with any provider through `dispatch::ClusterHandle`. `kubernetes` is
//! no provider: it holds the Jobs of the Helm chart.
//!
//! Progress, prompts and provider-specific reports are written through the session.

#[cfg_attr(not(feature = "aws"), path = "without_aws.rs")]
mod aws;
pub(crate) mod aws_target;
pub(crate) mod compare;
pub(crate) mod contexts;
pub(crate) mod credentials;
pub(crate) mod declared_tokens;
pub(crate) mod dispatch;
pub(crate) mod health;
mod hosts;
pub(crate) mod kubernetes;
pub(crate) mod layout;
pub(crate) mod lifecycle;
mod local;
pub(crate) mod logs;
pub(crate) mod monitoring;
pub(crate) mod options;
pub(crate) mod request;
pub(crate) mod ring;
pub(crate) mod spec_file;
mod unfinished;
pub(crate) mod verify;
