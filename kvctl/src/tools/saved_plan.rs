//! Converts a binary Terraform plan to JSON by running `terraform show -json`.
//!
//! The plan belongs to the user's own configuration, so any version of Terraform or OpenTofu is accepted, and the
//! user's data directory and workspace apply. The JSON holds sensitive values, so it is never written to a file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvnode_runtime::clock;

use super::external_tool::{self, search_location};

/// Terraform starts every provider to read its schema, which takes seconds.
const TIMEOUT: Duration = Duration::from_secs(300);
const MAX_LOCK_FILE_BYTES: u64 = 1024 * 1024;

/// The reason why a plan could not be converted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShowPlanError {
    #[error("it is a binary plan, and Terraform was not found {}", search_location(.0.as_deref()))]
    NoProgram(Option<PathBuf>),
    #[error("cannot run Terraform")]
    Io(#[from] std::io::Error),
    #[error("Terraform cannot show it: {0}")]
    Failed(String),
}

/// Returns the plan's JSON, of at most `limit` bytes. `dir` is the initialized directory of its configuration.
/// `named` is the binary that the user chose, if any.
pub(crate) async fn show_json(
    named: Option<&Path>,
    search_path: &[PathBuf],
    dir: &Path,
    plan: &Path,
    limit: u64,
) -> Result<Vec<u8>, ShowPlanError> {
    let programs = candidate_programs(named, search_path, dir);
    let mut reasons = Vec::new();
    for program in &programs {
        match show_with(program, dir, plan, limit).await {
            // If both tools are installed, each gets a try, and the error says which gave which reason.
            Err(ShowPlanError::Failed(reason)) if programs.len() > 1 => {
                reasons.push(format!("{}: {reason}", program.display()));
            }
            result => return result,
        }
    }

    Err(if reasons.is_empty() {
        ShowPlanError::NoProgram(named.map(Path::to_owned))
    } else {
        ShowPlanError::Failed(reasons.join("; "))
    })
}

/// Returns the binaries to try in order: the one that the user `named`, or else those in `search_path`.
fn candidate_programs(named: Option<&Path>, search_path: &[PathBuf], dir: &Path) -> Vec<PathBuf> {
    // Each tool refuses the other's plans. The lock file shows which of them initialized the directory.
    let lock = text_file::read(&dir.join(".terraform.lock.hcl"), MAX_LOCK_FILE_BYTES).unwrap_or_default();
    let names = if lock.contains("registry.opentofu.org") { ["tofu", "terraform"] } else { ["terraform", "tofu"] };
    let mut programs: Vec<PathBuf> =
        names.iter().filter_map(|name| external_tool::locate(name, named, search_path).ok()).collect();
    // If a binary was named, both names resolve to it.
    programs.dedup();
    programs
}

/// Runs `program show -json` on the plan in `dir`, and returns its output of at most `limit` bytes.
async fn show_with(program: &Path, dir: &Path, plan: &Path, limit: u64) -> Result<Vec<u8>, ShowPlanError> {
    // These variables would add arguments to the command, or log lines to its errors.
    let removed_variables = ["TF_CLI_ARGS", "TF_CLI_ARGS_show", "TF_LOG"];
    let mut command = external_tool::build_command(&std::path::absolute(program)?, &removed_variables);
    // `CHECKPOINT_DISABLE` turns off Terraform's online check for updates.
    command.current_dir(dir).env("CHECKPOINT_DISABLE", "1");
    command.args(["show", "-json", "-no-color"]).arg(std::path::absolute(plan)?);

    let deadline = clock::monotonic_now() + TIMEOUT;
    let Some(captured) = clock::until(deadline, external_tool::capture(command, limit)).await else {
        return Err(ShowPlanError::Failed(format!("it did not finish in {} s", TIMEOUT.as_secs())));
    };
    let Some(output) = captured.map_err(|error| error.source)? else {
        return Err(ShowPlanError::Failed(format!("the JSON is longer than {limit} bytes")));
    };
    if output.status.success() {
        return Ok(output.stdout);
    }

    let stderr_on_one_line = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    Err(ShowPlanError::Failed(stderr_on_one_line))
}
