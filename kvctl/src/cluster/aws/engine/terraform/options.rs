//! The options that every Terraform operation takes.
//!
//! `cluster … --engine terraform` and `kvctl terraform` both translate their own options into these.

use std::path::Path;
use std::time::Duration;

/// The default timeout. Load balancers, gateways and their network interfaces take minutes.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
pub(crate) struct TerraformRunOptions<'a> {
    /// The path of the Terraform binary, if one was given.
    pub(crate) terraform: Option<&'a Path>,
    /// The path of the kvnode binary, if one was given.
    pub(crate) kvnode: Option<&'a Path>,
    /// The saved plan to apply, or the path to save a plan to.
    pub(crate) plan: Option<&'a Path>,
    /// Whether `down` also deletes the data.
    pub(crate) delete_data: bool,
    /// Whether the change may cause an outage.
    pub(crate) accept_outage: bool,
    /// Whether existing resources are used without checking them first.
    pub(crate) skip_preflight: bool,
    pub(crate) dry_run: bool,
    /// The timeout of the whole operation.
    pub(crate) timeout: Duration,
}

impl Default for TerraformRunOptions<'_> {
    fn default() -> Self {
        Self {
            terraform: None,
            kvnode: None,
            plan: None,
            delete_data: false,
            accept_outage: false,
            skip_preflight: false,
            dry_run: false,
            timeout: DEFAULT_TIMEOUT,
        }
    }
}
