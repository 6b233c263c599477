//! `cluster adopt`: moves a cluster to Terraform, or back to the SDK engine. No resource is recreated.
//!
//! `infra::terraform` derives the remaining steps from the resources, Terraform's state and its lock. So a second call
//! resumes after any failure, in either direction.

mod facts;
mod output;
mod to_kvctl;
mod to_terraform;

use super::driver::TerraformDriver;
use super::options::TerraformRunOptions;
use crate::cluster::aws::account::connection::AwsTarget;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Makes `engine` the cluster's manager.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    engine: AwsEngine,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    // Switching to the SDK engine uploads nothing, so it does not need the kvnode binary.
    let driver = TerraformDriver::begin(session, target, options, engine == AwsEngine::Terraform).await?;
    match engine {
        AwsEngine::Terraform => to_terraform::run(&driver, options.dry_run).await,
        AwsEngine::Sdk => to_kvctl::run(&driver, options.dry_run).await,
    }
}
