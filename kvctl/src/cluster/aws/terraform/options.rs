//! The options that every Terraform operation takes.
//!
//! `cluster … --engine terraform` and `kvctl terraform` both translate their own options into these.

use std::path::Path;
use std::time::Duration;

/// Longest time unless said otherwise: load balancers, gateways and their interfaces take minutes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// What every command that drives Terraform is given.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
pub(crate) struct Options<'a> {
    /// The Terraform binary, if it was named.
    pub(crate) terraform: Option<&'a Path>,
    /// The kvnode binary, if it was named.
    pub(crate) kvnode: Option<&'a Path>,
    /// A saved plan to carry out, or where to put one.
    pub(crate) plan: Option<&'a Path>,
    /// Whether data goes too.
    pub(crate) delete_data: bool,
    /// Whether the cluster may stop serving meanwhile.
    pub(crate) accept_outage: bool,
    /// Whether existing resources are used without checking them first.
    pub(crate) skip_preflight: bool,
    /// Whether nothing is to be done.
    pub(crate) dry_run: bool,
    /// Longest time for all of it.
    pub(crate) timeout: Duration,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            terraform: None,
            kvnode: None,
            plan: None,
            delete_data: false,
            accept_outage: false,
            skip_preflight: false,
            dry_run: false,
            timeout: TIMEOUT,
        }
    }
}
