//! The flags of `kvctl cluster plan`, which shows what `up` would do.
//!
//! The work is done by `cluster::dispatch::plan`.

use std::path::PathBuf;

use super::flags::{AnsibleArgs, EngineArgs, LayoutArgs, tool_options};
use crate::cluster::credentials::declared::{self, DeclaredTokens};
use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::PlanOptions;
use crate::session::Session;

/// Show what `up` would do.
#[derive(Debug, clap::Args)]
pub struct ClusterPlanArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Skip the checks of permissions, quotas and zones; for read-only identities (aws)
    #[arg(long)]
    skip_preflight: bool,
    /// Save the plan to this file, for `up --plan` (aws)
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Plan to revoke the tokens that `tokens:` in the file lacks
    #[arg(long)]
    prune_tokens: bool,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub ansible: AnsibleArgs,
    #[command(flatten)]
    pub layout: LayoutArgs,
}

pub(super) async fn run(session: &Session, target: &Target, plan: &ClusterPlanArgs) -> Result<Exit, CommandError> {
    let options = PlanOptions {
        skip_preflight: plan.skip_preflight,
        tools: tool_options(&plan.engine, &plan.ansible),
        out: plan.out.clone(),
    };
    let tokens = DeclaredTokens::of(session, target, plan.prune_tokens)?;
    let plan = async |session: &Session| dispatch::plan(session, target, &options).await;
    declared::with_differences(session, target, tokens.as_ref(), plan).await
}
