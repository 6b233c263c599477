//! The Terraform engine for clusters in AWS.
//!
//! `driver` runs Terraform for one cluster. The operations serve both `cluster … --engine terraform` and `kvctl
//! terraform`. They observe through the SDK first, because only one engine may manage a cluster.

pub(crate) mod adopt;
mod alarms;
mod apply;
pub(crate) mod bootstrap;
mod certificate;
pub(crate) mod down;
pub(crate) mod driver;
mod exchanged_volumes;
mod failure;
mod output;
mod passing_failure;
pub(crate) mod plan;
pub(crate) mod preview;
mod progress;
pub(crate) mod repair;
mod state_file;
pub(crate) mod unlock;
pub(crate) mod up;
mod validation_record;
pub(crate) mod variables;

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::aws::terraform::{self, TerraformBinary};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::lifecycle::options::ToolOptions;
use crate::session::Session;

/// Reports a missing or unusable Terraform before AWS is called, if the command line selects that engine.
pub(crate) async fn check_binary(session: &Session, tools: &ToolOptions) -> Result<(), CommandError> {
    if tools.engine != Some(AwsEngine::Terraform) {
        return Ok(());
    }
    let found = find_binary(session, tools.terraform.as_deref()).await;
    found.map(drop).map_err(|error| failure::from_terraform(&error, "version"))
}

/// Where Terraform was looked for.
#[derive(PartialEq)]
struct BinarySearch {
    named: Option<PathBuf>,
    search_path: Vec<PathBuf>,
}

/// Finds Terraform at the `named` path or as the settings say. All stages of a command share one check of its version.
async fn find_binary(session: &Session, named: Option<&Path>) -> Result<TerraformBinary, terraform::Error> {
    static LAST_FOUND: Mutex<Option<(BinarySearch, TerraformBinary)>> = Mutex::new(None);

    let settings = &session.settings;
    let named = named.or(settings.terraform.as_deref());
    let search = BinarySearch { named: named.map(Path::to_owned), search_path: settings.search_path.clone() };

    let last_found = LAST_FOUND.lock().take();
    let binary = match last_found {
        Some((last_search, binary)) if last_search == search => binary,
        _ => TerraformBinary::find(named, &search.search_path, None).await?,
    };
    *LAST_FOUND.lock() = Some((search, binary.clone()));

    Ok(binary.with_provider_version(settings.aws.terraform_provider.as_deref()).with_plugin_cache(&settings.state_dir))
}
