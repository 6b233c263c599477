//! Reads a Terraform plan, a Terraform state or a snapshot, and detects which of them a file is.
//!
//! It calls neither Terraform nor AWS.

use std::path::Path;

use infra::comparison::ComparisonSide;
use infra::network::Network;
use infra::verify::snapshot::{AccountVisibility, MAX_BYTES, Snapshot, SnapshotSource};
use infra::verify::terraform::{self, TerraformDetails, TerraformReading};
use serde_json::Value;

use crate::error::CommandError;
use crate::user_file;

/// The parsed content and the kind of an input file.
pub(super) struct ComparisonInput {
    pub(super) reading: TerraformReading,
    pub(super) side: ComparisonSide,
}

impl ComparisonInput {
    /// Returns a copy with placeholder account ids, as in a saved snapshot.
    pub(super) fn without_account(&self) -> Self {
        let TerraformReading { snapshot, details, notes } = &self.reading;
        // Saving is what masks the ids, so the snapshot is saved and loaded again. If that fails, it stays unmasked.
        let masked_text = snapshot.save(AccountVisibility::Hidden);
        let hidden = Snapshot::load(&masked_text).unwrap_or_else(|_| snapshot.clone());
        Self {
            reading: TerraformReading { snapshot: hidden, details: details.clone(), notes: notes.clone() },
            side: self.side,
        }
    }
}

/// Reads a plan, state or snapshot file.
///
/// # Errors
/// The file is missing, or has an unknown format.
pub(super) fn read(path: &Path, network: &Network) -> Result<ComparisonInput, CommandError> {
    let text =
        user_file::read(path, MAX_BYTES as u64).map_err(|error| CommandError::from(error).hint(CREATE_FILE_HINT))?;
    parse(&text, network).map_err(|error| unusable_error(path).because(&error).hint(CREATE_FILE_HINT))
}

/// Parses the plan that Terraform has just produced.
///
/// # Errors
/// The text is not a valid plan.
pub(super) fn parse_plan(text: &str, network: &Network) -> Result<ComparisonInput, CommandError> {
    parse(text, network).map_err(|error| CommandError::failed("cannot use Terraform's plan").because(&error))
}

const CREATE_FILE_HINT: &str =
    "to create one: terraform show -json PLANFILE (omit PLANFILE for the state), or kvctl verify --save-snapshot FILE";

fn unusable_error(path: &Path) -> CommandError {
    CommandError::usage(format!("{} cannot be used", path.display()))
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Terraform(#[from] terraform::ReadError),
    #[error(transparent)]
    Snapshot(#[from] infra::verify::snapshot::LoadError),
}

fn parse(text: &str, network: &Network) -> Result<ComparisonInput, ReadError> {
    if is_snapshot(text) {
        let reading = TerraformReading {
            snapshot: Snapshot::load(text)?,
            notes: Vec::new(),
            details: TerraformDetails::default(),
        };
        return Ok(ComparisonInput { reading, side: ComparisonSide::Snapshot });
    }
    let reading = terraform::read(text, network)?;
    let side = match reading.snapshot.source {
        SnapshotSource::TerraformPlan => ComparisonSide::TerraformPlan,
        SnapshotSource::TerraformState | SnapshotSource::Live { .. } => ComparisonSide::TerraformState,
    };
    Ok(ComparisonInput { reading, side })
}

/// Detects a snapshot by its numeric `format` field. Terraform's files have `format_version`.
fn is_snapshot(text: &str) -> bool {
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    document.get("format").is_some_and(Value::is_u64) && document.get("format_version").is_none()
}
