//! The flags of `kvctl cluster plan`, which shows what `up` would do.
//!
//! The work is done by `cluster::change::plan`.

use std::path::PathBuf;

use super::flags::{AnsibleArgs, EngineArgs, LayoutArgs, RepairArgs, tool_options};
use crate::cluster::change;
use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::session::Session;

/// Show what `up` would do.
#[derive(Debug, clap::Args)]
pub struct ClusterPlanArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    kvnode: Option<PathBuf>,
    /// Skip the checks of permissions, quotas and zones; for read-only identities (aws)
    #[arg(long)]
    skip_preflight: bool,
    /// Save the plan to this file, for `up --plan`; it holds no secret
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Plan to revoke the tokens that `tokens:` in the file lacks
    #[arg(long)]
    prune_tokens: bool,
    #[command(flatten)]
    repairs: RepairArgs,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub ansible: AnsibleArgs,
    #[command(flatten)]
    pub layout: LayoutArgs,
}

pub(super) async fn run(session: &Session, target: &Target, plan: &ClusterPlanArgs) -> Result<Exit, CommandError> {
    let options = UpOptions {
        dry_run: true,
        tools: tool_options(&plan.engine, &plan.ansible),
        kvnode: plan.kvnode.clone(),
        out: plan.out.clone(),
        prune_tokens: plan.prune_tokens,
        replacements: plan.repairs.request(),
        skip_preflight: plan.skip_preflight,
        ..UpOptions::default()
    };
    dispatch::with_provider_end_event(session, target, change::preview(session, target, &options, None)).await
}
