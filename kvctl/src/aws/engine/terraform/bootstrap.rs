//! `kvctl terraform bootstrap`: creates the state bucket, as `terraform/bootstrap` does.
//!
//! There is one for each project, account and region. `up` creates it when needed, and kvctl never deletes it.

use infra::provider::aws::StateBucketStatus;

use super::driver::{TerraformDriver, TerraformSetup};
use super::output;
use crate::aws::account::connection::AwsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Shows what the state bucket lacks, prompts, and creates it.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    setup: TerraformSetup<'_>,
    dry_run: bool,
) -> Result<Exit, CommandError> {
    let driver = TerraformDriver::begin(session, target, setup).await?;
    let bucket_status = driver.bucket_status().await?;
    let name = &driver.bucket.name;
    if bucket_status == StateBucketStatus::Complete {
        session.ui.line(format!("No changes: the state bucket {name} exists and is secured."))?;
        return Ok(Exit::Ok);
    }
    let lacks = output::missing_bucket_settings(&bucket_status).join(", ");
    if dry_run {
        session.ui.line(format!("CHANGES  the state bucket {name} would be created (missing: {lacks})"))?;
        return Ok(Exit::Findings);
    }
    session.ui.note(format!("the state bucket {name} will be created (missing: {lacks})"));
    session.ui.confirm("This sets up the state bucket", target.name.as_str())?;
    driver.ensure_bucket().await?;
    session.ui.line(format!("The state bucket {name} is ready: versioned, encrypted, public access blocked."))?;
    Ok(Exit::Ok)
}
