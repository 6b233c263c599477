//! Recognizes a file that `verify` is given without its kind, and the kvstore clusters in it.
//!
//! The content decides, not the name. The reader of that kind then reports what is wrong with the file.

use std::collections::BTreeSet;
use std::path::Path;

use infra::resource::CLUSTER_TAG;
use infra::spec::{self, Specification};
use infra::topology::ClusterName;
use infra::verify::terraform;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{input, terragrunt};
use crate::advice::quote_path;
use crate::error::CommandError;
use crate::lifecycle::spec_file::is_stdin;

const KINDS_HINT: &str = "verify reads a Terraform plan or state, the JSON of `aws ec2 describe-security-groups`, a \
    snapshot, or the cluster.yaml of a cluster in AWS";

#[derive(Debug, thiserror::Error)]
enum Unrecognized {
    #[error("it is JSON of another kind")]
    OtherJson,
    #[error("it is not valid JSON")]
    InvalidJson(#[source] serde_json::Error),
    #[error("it is neither JSON nor a cluster.yaml")]
    OtherText,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// A file with any security groups. `source` is its word for `--from`.
    Groups {
        source: &'static str,
    },
    Snapshot {
        cluster: String,
    },
    Specification,
}

impl FileKind {
    const PLAN: Self = Self::Groups { source: "terraform-plan" };

    /// # Errors
    /// The file is missing, is a pipe, or is of no kind that `verify` reads.
    pub(crate) fn of(path: &Path) -> Result<Self, CommandError> {
        if path.is_dir() {
            return input::find_plans(path, &mut Vec::new()).map(|_| Self::PLAN);
        }
        // Looking into a pipe would use it up.
        if is_stdin(path) || (path.exists() && !path.is_file()) {
            return Err(CommandError::usage(format!("the kind of {} must be named", input::name(path)))
                .hint(format!("for a plan, use --all-groups --from terraform-plan {}", quote_path(path))));
        }
        if !path.exists() && terragrunt::cached_plan(path).is_some() {
            return Ok(Self::PLAN);
        }

        let bytes = input::read_bytes(path).map_err(|error| error.hint(KINDS_HINT))?;
        if bytes.starts_with(input::ZIP_SIGNATURE) {
            return Ok(Self::PLAN);
        }
        let text = input::decode(path, &bytes)?;
        Self::of_text(&text).ok_or_else(|| unrecognized_error(path, &text))
    }

    fn of_text(text: &str) -> Option<Self> {
        // Terragrunt prints one document for each unit.
        let first = serde_json::Deserializer::from_str(text).into_iter::<Value>().next();
        let document = first.and_then(Result::ok).unwrap_or_default();
        let has = |key: &str| document.get(key).is_some();

        if has("planned_values") {
            Some(Self::PLAN)
        } else if has("format_version") || (has("version") && has("resources")) {
            Some(Self::Groups { source: "terraform-state" })
        } else if has("SecurityGroups") {
            Some(Self::Groups { source: "describe-security-groups" })
        } else if let Some(cluster) = document["observed"]["cluster"].as_str() {
            Some(Self::Snapshot { cluster: cluster.to_owned() })
        } else {
            let names_provider = text.lines().any(|line| line.starts_with("provider:"));
            (names_provider || matches!(spec::parse(text), Ok(Specification::Aws(_)))).then_some(Self::Specification)
        }
    }
}

/// Says why a file is of no kind that `verify` reads.
fn unrecognized_error(path: &Path, text: &str) -> CommandError {
    if let Some(error) = terraform::known_refusal(text) {
        return input::terraform_read_error(path, &error);
    }

    let cause = match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Unrecognized::OtherJson,
        Err(error) if text.trim_start().starts_with('{') => Unrecognized::InvalidJson(error),
        Err(_) => Unrecognized::OtherText,
    };
    input::unusable(path).because(&cause).hint(KINDS_HINT).hint(input::TERRAFORM_HINT)
}

/// Returns the clusters whose tag occurs in a plan, a state or a listing of AWS, unless that tag is sensitive.
pub(super) fn tagged_clusters(text: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if !text.contains(CLUSTER_TAG) {
        return names;
    }

    let document: Value = serde_json::from_str(text).unwrap_or_default();
    let mut pending = vec![document.get("planned_values").unwrap_or(&document)];
    while let Some(value) = pending.pop() {
        let name = if value["Key"] == CLUSTER_TAG { &value["Value"] } else { &value[CLUSTER_TAG] };
        names.extend(name.as_str().map(str::to_owned));
        match value {
            Value::Array(elements) => pending.extend(elements),
            Value::Object(fields) => pending.extend(fields.values()),
            _ => {}
        }
    }

    let sensitive = terraform::sensitive_strings(text).unwrap_or_default();
    names.retain(|name| name.parse::<ClusterName>().is_ok() && !sensitive.contains(name));
    names
}
