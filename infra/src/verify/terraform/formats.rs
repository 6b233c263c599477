//! Recognizes the JSON formats of Terraform, and converts a raw state file to the form of `terraform show -json`.
//!
//! Other commands write a `format_version` too. Their output is refused, because it would look like an empty state.

use serde_json::{Value, json};

use super::ReadError;
use crate::verify::snapshot::MAX_BYTES;

/// The version of `terraform.tfstate` since Terraform 0.12.
const STATE_VERSION: u64 = 4;

/// The starts of the lines that the wrapper of `hashicorp/setup-terraform` prints around Terraform's output.
const WRAPPER_LINES: [&str; 3] = ["[command]", "::debug::", "::set-output "];

/// Recognizes files that come from Terraform but cannot be read, and returns the reason.
#[must_use]
pub fn known_refusal(text: &str) -> Option<ReadError> {
    if text.lines().any(|line| WRAPPER_LINES.iter().any(|start| line.starts_with(start))) {
        return Some(ReadError::WrapperOutput);
    }

    let document: Value = serde_json::from_str(text).ok()?;
    if document.get("encrypted_data").is_some() {
        return Some(ReadError::Encrypted);
    }

    let version = document["version"].as_u64().filter(|version| *version < STATE_VERSION)?;
    let modules = document["modules"].as_array();
    let has_resources =
        modules.into_iter().flatten().any(|one| one["resources"].as_object().is_some_and(|all| !all.is_empty()));
    // `.terraform/terraform.tfstate` has the old version even in today's Terraform.
    if document["backend"].is_object() && !has_resources {
        return Some(ReadError::BackendSettings);
    }
    modules.map(|_| ReadError::OldState { version })
}

/// Parses a plan or state into the structure of `terraform show -json`.
pub(super) fn parse_json(text: &str) -> Result<Value, ReadError> {
    if text.len() > MAX_BYTES {
        return Err(ReadError::TooLarge { bytes: text.len() });
    }
    let document: Value = serde_json::from_str(text).map_err(|error| known_refusal(text).unwrap_or(error.into()))?;
    // This key marks the output of `aws ec2 describe-security-groups`.
    if document.get("SecurityGroups").is_some() {
        return Err(ReadError::DescribedGroups);
    }
    if document["version"] == STATE_VERSION && document["resources"].is_array() {
        return convert_raw_state(&document).ok_or(ReadError::NoResources);
    }

    let format = document["format_version"].as_str().unwrap_or_default().to_owned();
    let is_supported = format.starts_with("1.") || format == "0.1" || format == "0.2";
    if !is_supported {
        return Err(known_refusal(text).unwrap_or(ReadError::NotTerraform { format }));
    }

    // An empty state has only `format_version`, and perhaps `terraform_version`.
    let is_empty_state =
        || document.as_object().is_some_and(|fields| fields.keys().all(|key| key.ends_with("_version")));
    let has_values = document.get("planned_values").unwrap_or(&document["values"]).is_object();
    if has_values || is_empty_state() { Ok(document) } else { Err(ReadError::NoResources) }
}

/// Returns `None` if the state is malformed. Each resource is wrapped in a child module of its own, which carries the
/// address of its real module.
fn convert_raw_state(state: &Value) -> Option<Value> {
    let mut modules = Vec::new();
    for resource in state["resources"].as_array()? {
        let kind = resource["type"].as_str()?;
        let name = resource["name"].as_str()?;
        let mode = resource["mode"].as_str()?;
        // `document::parse_resource` adds the module and the index to this address.
        let address = format!("{}{kind}.{name}", if mode == "data" { "data." } else { "" });
        let convert = |instance: &Value| {
            Some(json!({
                "address": address, "mode": mode, "type": kind, "name": name,
                "index": instance["index_key"],
                "values": instance["attributes"].as_object()?,
                "sensitive_values": sensitive_marks(&instance["sensitive_attributes"]),
            }))
        };
        let instances: Vec<Value> = resource["instances"].as_array()?.iter().map(convert).collect::<Option<_>>()?;
        modules.push(json!({ "address": resource["module"], "resources": instances }));
    }
    Some(json!({ "values": { "root_module": { "child_modules": modules } } }))
}

/// Marks each top-level attribute in which a sensitive path starts.
fn sensitive_marks(paths: &Value) -> Value {
    let mark = |path: &Value| Some((path[0]["value"].as_str()?.to_owned(), Value::Bool(true)));
    paths.as_array().into_iter().flatten().map(mark).collect::<Option<_>>().map_or(Value::Bool(true), Value::Object)
}
