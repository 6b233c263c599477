//! `kvctl cluster validate`: checks a cluster.yaml on its own.
//!
//! It reads only that file, so it needs no credentials, network or state. Whatever depends on a cluster is left to `plan`.

use std::path::PathBuf;

use infra::spec::SpecProblem;
use serde_json::{Value, json};

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::spec_file::{self, SpecFile, described_cluster};
use crate::session::Session;
use crate::ui::OutputMode;

/// Check a specification file.
#[derive(Debug, clap::Args)]
pub struct ValidateArgs {
    /// Cluster specification file, or `-` for standard input
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    file: PathBuf,
}

pub(super) fn run(session: &Session, args: &ValidateArgs) -> Result<Exit, CommandError> {
    let checked = SpecFile::validate(&args.file)?;
    let warnings = checked.as_ref().map(SpecFile::all_warnings).unwrap_or_default();
    for warning in &warnings {
        session.ui.warn(format!("warning: {warning}"));
    }

    let problems = checked.as_ref().err().into_iter().flat_map(|error| &error.problems);
    let report = json!({
        "valid": checked.is_ok(),
        "cluster": checked.as_ref().ok().map(|file| described_cluster(&file.specification)),
        "version": checked.as_ref().ok().and_then(|file| file.version.as_ref()),
        "problems": problems.map(problem_json).collect::<Vec<_>>(),
        "warnings": warnings,
    });
    match (session.settings.output, &checked) {
        (OutputMode::Json, _) => session.ui.json(&report)?,
        (OutputMode::Jsonl, _) => session.ui.json_line(&report)?,
        (OutputMode::Table, Ok(file)) => session.ui.outcome(format!("{} is valid", file.name()))?,
        (OutputMode::Table, Err(_)) => {}
    }

    checked.map(|_| Exit::Ok).map_err(|error| spec_file::invalid_file_error(&args.file, &error))
}

fn problem_json(SpecProblem { line, path, reason, fix }: &SpecProblem) -> Value {
    json!({ "line": (*line > 0).then_some(line), "path": path, "reason": reason, "fix": fix })
}
