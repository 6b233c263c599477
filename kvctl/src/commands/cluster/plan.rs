//! `kvctl cluster plan`: what `up` would do, and nothing else.
//!
//! Its options, and who does the work: `local`, `hosts` or `aws`.

use std::path::PathBuf;

use super::engine::{AnsibleArgs, EngineArgs};
use super::target::{self, Layout, Provider};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Show what `up` would do.
#[derive(Debug, clap::Args)]
pub struct Plan {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Write the plan down, for `up --plan` (aws)
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// What makes it.
    #[command(flatten)]
    pub engine: EngineArgs,
    /// What sets hosts up.
    #[command(flatten)]
    pub ansible: AnsibleArgs,
    /// What it shall look like.
    #[command(flatten)]
    pub layout: Layout,
}

pub(super) async fn run(session: &Session, plan: &Plan) -> Result<Exit, CommandError> {
    let layout = &plan.layout;
    let provider = target::provider(session, plan.name.as_deref(), layout.provider, layout.file.as_deref())?;
    if provider == Provider::Aws {
        #[cfg(feature = "aws")]
        return super::aws::plan(session, plan).await;
        #[cfg(not(feature = "aws"))]
        return Err(target::without_aws());
    }
    plan.engine.refuse_for_local()?;
    if plan.out.is_some() {
        return Err(CommandError::usage("--out is for clusters in AWS").hint("up plans any other anew each time"));
    }
    if provider == Provider::Hosts {
        return super::hosts::plan(session, plan.name.as_deref(), layout, plan.ansible.ansible.as_deref()).await;
    }
    plan.ansible.refuse_elsewhere()?;
    super::local::plan(session, plan).await
}
