//! `kvctl __helm-hook`: the hidden command that the Jobs and the reconciler of the Helm chart run.
//!
//! The work is done by `kubernetes`.

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::kubernetes::release::Release;
use crate::kubernetes::{jobs, reconciler};
use crate::session::Session;

/// The arguments of `kvctl __helm-hook`.
#[derive(Debug, clap::Args)]
pub struct HelmHookArgs {
    /// The Job to run
    job: HookJob,
    /// The release, as JSON
    release: String,
    /// Has no effect
    // The chart of 0.9.0 sends it, and can run this image during an upgrade.
    #[arg(long)]
    with_reconciler: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum HookJob {
    Prepare,
    Rollout,
    Reconciler,
}

pub(super) async fn run(session: &Session, args: &HelmHookArgs) -> Result<Exit, CommandError> {
    let release: Release = serde_json::from_str(&args.release).map_err(|error| {
        CommandError::usage("cannot read the chart's description of the release")
            .because(&error)
            .hint("use the chart and the image of the same version")
    })?;
    match args.job {
        HookJob::Prepare => jobs::prepare(session, &release).await?,
        HookJob::Rollout => jobs::roll_out(session, &release).await?,
        HookJob::Reconciler => reconciler::run(session, &release).await?,
    }
    session.ui.note("done");
    Ok(Exit::Ok)
}
