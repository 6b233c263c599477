//! Reads the file of `verify --from`: JSON from a file or standard input, a binary plan, or the plans of several
//! Terragrunt units.
//!
//! Every error names the command that makes a usable file.

use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use infra::verify::snapshot::{MAX_BYTES, SnapshotSource};
use infra::verify::terraform::ReadError;

use super::terragrunt;
use crate::error::CommandError;
use crate::lifecycle::spec_file::is_stdin;
use crate::session::Session;
use crate::tools::saved_plan;

const MAX_BYTES_U64: u64 = MAX_BYTES as u64;
/// A binary plan is a zip archive.
pub(super) const ZIP_SIGNATURE: &[u8] = b"PK\x03\x04";
pub(super) const TERRAFORM_HINT: &str =
    "to create it: terraform plan -out PLANFILE, then terraform show -json PLANFILE (omit PLANFILE for the state)";

/// The name of an input in messages.
pub(super) fn name(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() }
}

pub(super) fn unusable(path: &Path) -> CommandError {
    CommandError::usage(format!("{} cannot be used", name(path)))
}

/// The directories that may hold the configuration of a plan or state, in the order in which they are tried.
pub(super) fn configuration_dirs(path: &Path, source_dir: Option<&Path>) -> Vec<PathBuf> {
    if let Some(dir) = source_dir {
        return with_working_dirs(dir);
    }

    let mut dirs = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => with_working_dirs(parent),
        _ => Vec::new(),
    };
    dirs.extend(with_working_dirs(Path::new(".")));
    dirs
}

fn with_working_dirs(dir: &Path) -> Vec<PathBuf> {
    terragrunt::working_dirs(dir).into_iter().chain([dir.to_owned()]).collect()
}

/// The plan or state of one configuration.
pub(super) struct UnitInput {
    /// Empty if the input has only this configuration.
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) text: String,
    /// The directories that may hold its source.
    pub(super) dirs: Vec<PathBuf>,
}

/// Reads one plan or state, several that follow each other in a file, or a directory that Terragrunt filled.
/// `notes` gets the parts of a directory that were not searched.
pub(super) async fn read_units(
    session: &Session,
    path: &Path,
    source_dir: Option<&Path>,
    notes: &mut Vec<String>,
) -> Result<Vec<UnitInput>, CommandError> {
    let root = source_dir.unwrap_or(Path::new("."));
    if !is_stdin(path) && path.is_dir() {
        return read_plan_dir(session, path, root, notes).await;
    }

    // `terragrunt plan -out FILE` writes into Terragrunt's cache, so a missing file is looked for there.
    let cached = if is_stdin(path) || path.exists() { None } else { terragrunt::cached_plan(path) };
    let path = cached.as_deref().unwrap_or(path);
    let dirs = configuration_dirs(path, source_dir);
    let text = read_terraform(session, path, &dirs).await?;

    let documents = split_documents(&text);
    if documents.len() < 2 {
        return Ok(vec![UnitInput { name: String::new(), path: path.to_owned(), text, dirs }]);
    }
    Ok(numbered_units(documents, path, root, dirs))
}

/// Names the units of Terragrunt that have no plan among the `units` that were read from `path`. `notes` gets the reason
/// if that cannot be determined.
pub(super) fn missing_units(
    path: &Path,
    source_dir: Option<&Path>,
    units: &[UnitInput],
    notes: &mut Vec<String>,
) -> Vec<String> {
    let root = source_dir.unwrap_or(Path::new("."));
    if is_stdin(path) || !path.is_dir() {
        // One document is the plan of one unit. Several have no names, so they can only be counted.
        let expected = if units.len() > 1 { terragrunt::planned_units(root).len() } else { 0 };
        return (units.len()..expected).map(|index| numbered_name(index + 1)).collect();
    }

    // The plans may also lie in the units themselves.
    let has_plan = |name: &String| units.iter().any(|unit| unit.name == *name);
    for dir in [root, path] {
        let expected = terragrunt::planned_units(dir).into_iter().map(|unit| unit.display().to_string());
        let (present, missing): (Vec<String>, Vec<String>) = expected.partition(has_plan);
        if !present.is_empty() {
            return missing.into_iter().map(|name| if name.is_empty() { ".".to_owned() } else { name }).collect();
        }
    }
    notes.push("the units were not found; with --source-dir DIR, a unit that left no plan is noticed".to_owned());
    Vec::new()
}

fn numbered_name(number: usize) -> String {
    format!("unit{number}")
}

/// Makes a unit of each document in the file at `path`. Terragrunt's output does not say which unit a document is from,
/// so the units are numbered. The configuration of each is sought in all units below `root`, then in `fallback_dirs`.
fn numbered_units(documents: Vec<&str>, path: &Path, root: &Path, fallback_dirs: Vec<PathBuf>) -> Vec<UnitInput> {
    let dirs: Vec<PathBuf> =
        terragrunt::units(root).iter().flat_map(|unit| with_working_dirs(unit)).chain(fallback_dirs).collect();
    let mut units = Vec::new();
    for (text, number) in documents.into_iter().zip(1..) {
        units.push(UnitInput {
            name: numbered_name(number),
            path: path.to_owned(),
            text: text.to_owned(),
            dirs: dirs.clone(),
        });
    }
    units
}

/// Reads the plans that Terragrunt wrote into the directory `path`. The plan in `path/UNIT` has its configuration in
/// `root/UNIT`. `notes` gets the directories that were not searched.
async fn read_plan_dir(
    session: &Session,
    path: &Path,
    root: &Path,
    notes: &mut Vec<String>,
) -> Result<Vec<UnitInput>, CommandError> {
    let mut units = Vec::new();
    for plan in find_plans(path, notes)? {
        let unit = plan.parent().and_then(|dir| dir.strip_prefix(path).ok()).unwrap_or(Path::new(""));
        let dirs = with_working_dirs(&root.join(unit));
        let text = read_terraform(session, &plan, &dirs).await?;
        units.push(UnitInput { name: unit.display().to_string(), path: plan.clone(), text, dirs });
    }
    Ok(units)
}

pub(super) fn find_plans(path: &Path, notes: &mut Vec<String>) -> Result<Vec<PathBuf>, CommandError> {
    let plans = terragrunt::plans(path, notes);
    if plans.is_empty() {
        return Err(CommandError::usage(format!("{} is a directory without plans", path.display()))
            .hint("to fill it: terragrunt run --all --json-out-dir DIR -- plan")
            .hint(TERRAFORM_HINT));
    }
    Ok(plans)
}

/// Splits JSON documents that follow each other. Returns none if any part of the text is not JSON.
fn split_documents(text: &str) -> Vec<&str> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<serde::de::IgnoredAny>();
    let mut documents = Vec::new();
    let mut start = 0;
    while let Some(document) = stream.next() {
        if document.is_err() {
            return Vec::new();
        }
        documents.push(&text[start..stream.byte_offset()]);
        start = stream.byte_offset();
    }
    documents
}

pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, CommandError> {
    let mut bytes = Vec::new();
    // Reading one byte beyond the limit reveals an input that is too long.
    let read = match is_stdin(path) {
        true if io::stdin().is_terminal() => Err(io::Error::other("it is a terminal")),
        true => io::stdin().take(MAX_BYTES_U64 + 1).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES_U64 + 1).read_to_end(&mut bytes)),
    };
    match read {
        Ok(0) => Err(CommandError::usage(format!("{} is empty", name(path)))),
        Ok(1..=MAX_BYTES) => Ok(bytes),
        Ok(_) => Err(CommandError::usage(format!("{} is longer than {MAX_BYTES} bytes", name(path)))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(CommandError::usage(format!("there is no {}", name(path))))
        }
        Err(error) => Err(unusable(path).because(&error)),
    }
}

pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<String, CommandError> {
    text_file::normalize(bytes).and_then(text_file::decode_utf8).map_err(|error| unusable(path).because(&error))
}

/// Reads a text file or standard input. `hint` says how to create it.
pub(super) fn read_text(path: &Path, hint: &str) -> Result<String, CommandError> {
    read_bytes(path).and_then(|bytes| decode(path, &bytes)).map_err(|error| error.hint(hint))
}

/// Reads a plan or state as JSON. A binary plan, which is a ZIP archive, is converted by Terraform in one of `dirs`.
pub(super) async fn read_terraform(session: &Session, path: &Path, dirs: &[PathBuf]) -> Result<String, CommandError> {
    let mut bytes = read_bytes(path).map_err(|error| error.hint(TERRAFORM_HINT))?;
    if bytes.starts_with(ZIP_SIGNATURE) {
        bytes = binary_plan_to_json(session, path, dirs).await?;
    }
    decode(path, &bytes).map_err(|error| error.hint(TERRAFORM_HINT))
}

/// Runs `terraform show -json` on the plan, in the first of `dirs` that is initialized.
async fn binary_plan_to_json(session: &Session, path: &Path, dirs: &[PathBuf]) -> Result<Vec<u8>, CommandError> {
    let hint = "convert it in the directory of its configuration: terraform show -json PLANFILE";
    if is_stdin(path) || !path.is_file() {
        return Err(CommandError::usage("a binary plan cannot be read from a pipe").hint("give its path").hint(hint));
    }

    // If none is initialized, Terraform still runs, and its own error explains what is missing.
    let initialized = dirs.iter().find(|dir| dir.join(".terraform").is_dir());
    let dir = initialized.or(dirs.last()).map_or(Path::new("."), PathBuf::as_path);
    let settings = &session.settings;
    let shown =
        saved_plan::show_json(settings.terraform.as_deref(), &settings.search_path, dir, path, MAX_BYTES_U64).await;
    shown.map_err(|error| unusable(path).because(&error).hint(hint))
}

/// The error for JSON that is not a usable plan or state.
pub(super) fn terraform_read_error(path: &Path, error: &ReadError) -> CommandError {
    unusable(path).because(error).hint(match error {
        ReadError::DescribedGroups => format!("use --all-groups --from describe-security-groups {}", path.display()),
        ReadError::OldState { .. } => {
            "to upgrade it, run `terraform refresh` with Terraform 0.12; or check the account: kvctl verify sg-rules --all-groups".to_owned()
        }
        ReadError::BackendSettings => "to get the state: terraform state pull > state.json".to_owned(),
        ReadError::WrapperOutput => {
            "set `terraform_wrapper: false` in the setup-terraform step, and create the file again".to_owned()
        }
        ReadError::Encrypted => format!(
            "decrypt it in the directory of its configuration: tofu show -json {} > decrypted.json",
            path.display()
        ),
        _ => TERRAFORM_HINT.to_owned(),
    })
}

/// Refuses a plan that was given as a state, and the reverse.
pub(super) fn check_source(path: &Path, found: &SnapshotSource, expected: &SnapshotSource) -> Result<(), CommandError> {
    if found == expected {
        return Ok(());
    }
    let (description, source_option) = match found {
        SnapshotSource::TerraformPlan => ("a plan", "terraform-plan"),
        SnapshotSource::TerraformState | SnapshotSource::Live { .. } => ("a state", "terraform-state"),
    };
    Err(CommandError::usage(format!("{} is {description} from Terraform", name(path)))
        .hint(format!("use --from {source_option} {}", path.display()))
        .hint("terraform show -json PLANFILE prints a plan, and without PLANFILE the state"))
}
