//! `cluster adopt`: moves a cluster to Terraform, or back to the SDK engine. No resource is recreated.
//!
//! `infra::terraform` derives the remaining steps from the resources, Terraform's state and its lock. So a second call
//! resumes after any failure, in either direction.

mod facts;
mod output;
mod to_kvctl;
mod to_terraform;

use super::driver::{BinaryUse, TerraformDriver, TerraformSetup};
use crate::aws::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::AdoptOptions;

/// Makes the requested engine the cluster's manager.
pub(crate) async fn run(command: AwsCommand<'_>, options: &AdoptOptions) -> Result<Exit, CommandError> {
    let kvnode = match options.engine {
        AwsEngine::Terraform => BinaryUse::Required(options.kvnode.as_deref()),
        AwsEngine::Sdk => BinaryUse::None,
    };
    let setup = TerraformSetup { terraform: options.terraform.as_deref(), kvnode, timeout: options.timeout };
    let driver = TerraformDriver::begin(command.session, command.target, setup).await?;
    match options.engine {
        AwsEngine::Terraform => to_terraform::run(command, &driver, options.dry_run).await,
        AwsEngine::Sdk => to_kvctl::run(command, &driver, options.dry_run).await,
    }
}
