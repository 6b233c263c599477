//! The operations on clusters, between `commands` above and `provider` below. They take plain options, not flags.
//!
//! `dispatch` is the only place that chooses between `local`, `hosts` and `aws`. Those three never import each other.
//! They share the modules below them, such as `layout`, `lifecycle`, `ring`, `unfinished` and `health`.
//! `verify` and `compare` build
//! on them. `credentials` and `monitoring` work with any provider through `dispatch::ClusterHandle`. `kubernetes` is
//! no provider: it holds the Jobs of the Helm chart.
//!
//! Progress, prompts and provider-specific reports are written through the session.

pub(crate) mod contexts;
pub(crate) mod credentials;
pub(crate) mod dispatch;
mod machine_checks;
pub(crate) mod monitoring;
