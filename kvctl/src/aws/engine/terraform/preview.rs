//! Plans a network from an empty state in a separate directory, for `compare engines`.
//!
//! One placeholder file stands in for the binary, the secrets and the certificate, which are not compared. The
//! directory is kept, so that it is initialized only once.

use std::path::Path;
use std::time::Duration;

use certificates::write_private;
use infra::terraform::{
    ArtifactFile, CertificateFiles, CertificateInput, StateBackend, TerraformEvent, TerraformInputs, build_variables,
    secret_paths,
};
use kvnode_runtime::clock;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::failure;
use crate::aws::definition::AwsTarget;
use crate::aws::nodes::prometheus;
use crate::aws::terraform::{Error, PlanMode, RunControl, TerraformBinary, TerraformWorkspace};
use crate::error::CommandError;
use crate::session::Session;
use crate::state::ClusterDir;

/// The parent of the workspaces, inside the state directory. No cluster can have this name.
const COMPARE_DIR: &str = ".compare";
const PLACEHOLDER_FILE: &str = "stand-in";
const PLACEHOLDER_TEXT: &str = "This stands for what a plan only names.\n";
/// The timeout for `init` and `plan`: a 200 MB provider download over a slow link, then a few hundred reads.
const PLAN_TIMEOUT: Duration = Duration::from_secs(900);

/// Plans the network and returns the output of `terraform show -json`.
///
/// # Errors
/// Terraform is missing, or the plan fails.
pub(crate) async fn plan(
    session: &Session,
    target: &AwsTarget,
    terraform_path: Option<&Path>,
) -> Result<String, CommandError> {
    let profile = target.network.draft().profile.as_deref();
    let settings = &session.settings;
    let found = super::find_binary(session, terraform_path).await;
    let binary = found.map_err(|error| plan_error(&error))?.with_profile(profile);
    session.ui.note(format!("terraform {} is planning {}; nothing is created", binary.version(), target.name));
    let dir = settings.state_dir.join(COMPARE_DIR).join(target.name.as_str());
    run(target, binary, &dir).await.map_err(|error| plan_error(&error))
}

/// Plans in `dir` from an empty local state, and returns the plan as JSON.
async fn run(target: &AwsTarget, binary: TerraformBinary, dir: &Path) -> Result<String, Error> {
    let pinned = target.pinned.as_ref().map(|place| place.account.clone());
    let account = target.network.draft().account.clone().or(pinned);
    // The workspace requires a backend, but this plan never uses it, so the account may be unknown.
    let backend = StateBackend::of(&target.network, account.as_deref().unwrap_or_default());
    let s3_path_style = false;
    let workspace = TerraformWorkspace::prepare(dir, binary, &backend, s3_path_style)?;
    workspace.write_variables(&placeholder_variables(target, account.as_deref(), dir)?)?;

    let never_interrupted = || false;
    let mut control = RunControl {
        sink: &mut |_: &TerraformEvent| {},
        asked: &never_interrupted,
        deadline: Some(clock::monotonic_now() + PLAN_TIMEOUT),
    };
    let uses_remote_state = false;
    workspace.init(uses_remote_state, &mut control).await?;
    Ok(workspace.plan(PlanMode::Everything, &mut control).await?.json)
}

/// Builds the variables. Without `account`, Terraform uses the account of the credentials.
fn placeholder_variables(target: &AwsTarget, account: Option<&str>, dir: &Path) -> Result<Value, Error> {
    let path = dir.join(PLACEHOLDER_FILE);
    ClusterDir::ensure_dir(dir)?;
    write_private(&path, PLACEHOLDER_TEXT.as_bytes()).map_err(crate::state::Error::from)?;

    let path = path.display().to_string();
    let sha256 = hex::encode(Sha256::digest(PLACEHOLDER_TEXT));
    let inputs = TerraformInputs {
        account: account.unwrap_or_default().to_owned(),
        artifact: ArtifactFile { path: path.clone(), sha256 },
        secrets: secret_paths(&target.network).into_iter().map(|secret| (secret, path.clone())).collect(),
        certificate: CertificateInput::Files(CertificateFiles {
            certificate: path.clone(),
            key: path.clone(),
            chain: path,
        }),
        s3_path_style: false,
    };

    let mut variables = build_variables(&target.network, &inputs);
    let placeholder_binary = variables["artifact"].clone();
    variables["kvctl"] = placeholder_binary.clone();
    if target.network.has_prometheus() {
        variables["prometheus"] = prometheus::terraform_variable(placeholder_binary, dir)?;
    }
    if account.is_none() {
        variables["account"] = Value::Null;
    }

    Ok(variables)
}

fn plan_error(error: &Error) -> CommandError {
    failure::from_terraform(error, "plan")
        .hint("an existing plan can be compared without running Terraform: kvctl compare engines --from plan.json")
}
