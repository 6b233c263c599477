//! The Terraform engine for clusters in AWS.
//!
//! `driver` runs Terraform for one cluster. The operations serve both `cluster … --engine terraform` and `kvctl
//! terraform`. They observe through the SDK first, because only one engine may manage a cluster.

pub(crate) mod adopt;
mod alarms;
mod apply;
mod balancer_key;
pub(crate) mod bootstrap;
pub(crate) mod down;
pub(crate) mod driver;
mod failure;
mod output;
pub(crate) mod plan;
pub(crate) mod preview;
mod progress;
pub(crate) mod unlock;
pub(crate) mod up;
mod validation_record;
pub(crate) mod variables;

use crate::cluster::options::ToolOptions;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::provider::terraform::TerraformBinary;
use crate::session::Session;

/// Reports a missing or unusable Terraform before AWS is called, if the command line selects that engine.
pub(crate) async fn check_binary(session: &Session, tools: &ToolOptions) -> Result<(), CommandError> {
    if tools.engine != Some(AwsEngine::Terraform) {
        return Ok(());
    }
    let named = tools.terraform.as_deref().or(session.settings.terraform.as_deref());
    let aws_profile = None;
    let found = TerraformBinary::find(named, &session.settings.search_path, aws_profile);
    found.await.map(drop).map_err(|error| failure::from_terraform(&error, "version"))
}
