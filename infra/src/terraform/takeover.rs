//! Checks that a Terraform plan only imports existing resources.
//!
//! The plan may not destroy or replace anything, and may create only resources that cannot be imported. It may change
//! only the ManagedBy tag and a list of attributes that AWS does not report or that are rewritten with the same value.
//! Any other action is a violation, and such a plan is not applied. Values are never shown, because some are secret.

use std::collections::BTreeSet;

use serde_json::Value;

use super::addresses::{NOT_IMPORTED, is_certificate_validation};
use super::certificate;
use crate::resource::{ALERTS_TAG, MANAGED_BY};

/// The size limit of a plan. A plan of the reference network has 400 kB.
const MAX_BYTES: usize = 256 * 1024 * 1024;
/// The depth limit for comparing attributes. The provider nests them five deep.
const MAX_DEPTH: usize = 32;
/// The most attributes that a violation lists by name. The rest are only counted.
const MAX_NAMED_ATTRIBUTES: usize = 6;

/// The condition under which an attribute change is harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HarmlessIf {
    /// Harmless if the attribute had no value: Terraform-only arguments, and attributes that not every cloud reports.
    PreviouslyUnset,
    /// Always harmless, because the existing value is written again.
    Rewritten,
}

/// Attributes that may change harmlessly during an import, by Terraform resource type.
const HARMLESS_ATTRIBUTES: [(&str, HarmlessIf, &[&str]); 10] = [
    // These only control Terraform's own behaviour.
    ("aws_instance", HarmlessIf::PreviouslyUnset, &["user_data_replace_on_change"]),
    ("aws_volume_attachment", HarmlessIf::PreviouslyUnset, &["stop_instance_before_detaching"]),
    ("aws_security_group", HarmlessIf::PreviouslyUnset, &["revoke_rules_on_delete"]),
    ("aws_default_security_group", HarmlessIf::PreviouslyUnset, &["revoke_rules_on_delete"]),
    ("aws_s3_bucket", HarmlessIf::PreviouslyUnset, &["force_destroy"]),
    // Some releases of provider 6 leave this computed attribute unset for a zonal gateway.
    ("aws_nat_gateway", HarmlessIf::PreviouslyUnset, &["regional_nat_gateway_address"]),
    // The same binary is uploaded as a new version of the same object.
    ("aws_s3_object", HarmlessIf::Rewritten, &["source", "force_destroy", "version_id"]),
    // The same value is written from the same file. It is never read back.
    ("aws_ssm_parameter", HarmlessIf::Rewritten, &["value_wo_version", "has_value_wo", "version"]),
    // These are set to their defaults.
    (
        "aws_lb",
        HarmlessIf::PreviouslyUnset,
        &[
            "client_keep_alive",
            "connection_logs",
            "desync_mitigation_mode",
            "enable_http2",
            "enable_tls_version_and_cipher_suite_headers",
            "enable_waf_fail_open",
            "enable_xff_client_port",
            "enable_zonal_shift",
            "health_check_logs",
            "preserve_host_header",
            "xff_header_processing_mode",
        ],
    ),
    ("aws_lb_target_group", HarmlessIf::PreviouslyUnset, &["lambda_multi_value_headers_enabled", "proxy_protocol_v2"]),
];

/// The reason why a plan cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error("the file has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLarge { bytes: usize },
    #[error("it is not the JSON that `terraform show -json` writes")]
    Unreadable(#[from] serde_json::Error),
    #[error("it is not a plan: it lists no changes")]
    NoPlan,
    /// Terraform marked the plan as failed or incomplete.
    #[error("Terraform could not plan everything")]
    Incomplete,
}

/// A planned action that a takeover forbids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeoverViolation {
    pub address: String,
    /// A description of the action, for example `would be destroyed`.
    pub what: String,
}

/// The result of checking a takeover plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Takeover {
    /// How many resources are imported.
    pub imported: usize,
    /// The addresses of resources that are updated in place.
    pub changed: Vec<String>,
    /// The addresses of resources that are created because they cannot be imported.
    pub made: Vec<String>,
    /// The plan may be applied only if this is empty.
    pub offences: Vec<TakeoverViolation>,
}

impl Takeover {
    /// Checks a plan. `manager` is the new value of the `ManagedBy` tag.
    ///
    /// # Errors
    /// See [`TakeoverError`].
    pub fn judge(plan: &str, manager: &str) -> Result<Self, TakeoverError> {
        if plan.len() > MAX_BYTES {
            return Err(TakeoverError::TooLarge { bytes: plan.len() });
        }
        let document: Value = serde_json::from_str(plan)?;
        let flag = |name: &str| document.get(name).and_then(Value::as_bool);
        if flag("errored") == Some(true) || flag("complete") == Some(false) {
            return Err(TakeoverError::Incomplete);
        }

        // A plan without changes omits `resource_changes`, but still has `planned_values`.
        let changes = document.get("resource_changes").and_then(Value::as_array);
        let is_plan = changes.is_some() || document.get("planned_values").is_some();
        if !is_plan {
            return Err(TakeoverError::NoPlan);
        }

        let mut takeover = Self::default();
        for change in changes.into_iter().flatten() {
            takeover.add_change(change, manager);
        }
        Ok(takeover)
    }

    /// Whether the plan does nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.imported == 0 && self.changed.is_empty() && self.made.is_empty() && self.offences.is_empty()
    }

    /// Records what one entry of the plan's `resource_changes` imports, creates or updates, and any violation.
    fn add_change(&mut self, change: &Value, manager: &str) {
        let text = |name: &str| change.get(name).and_then(Value::as_str).unwrap_or_default();
        let address = text("address");
        let kind = text("type");
        let is_data_source = text("mode") == "data";
        if is_data_source {
            return;
        }

        let is_import = change.pointer("/change/importing").is_some_and(|importing| !importing.is_null());
        if is_import {
            self.imported += 1;
        }

        let actions = change.pointer("/change/actions").and_then(Value::as_array);
        let actions: Vec<&str> =
            actions.into_iter().flatten().map(|action| action.as_str().unwrap_or_default()).collect();
        let cannot_be_imported =
            NOT_IMPORTED.iter().any(|(resource_type, _)| *resource_type == kind) || is_certificate_validation(address);
        let violation = match actions.as_slice() {
            ["no-op" | "read"] => None,
            ["forget"] if kind == certificate::RESOURCE_TYPE => None,
            ["create"] if cannot_be_imported => {
                self.made.push(address.to_owned());
                None
            }
            ["create"] => Some("would be created, although nothing is missing".to_owned()),
            ["update"] => {
                self.changed.push(address.to_owned());
                describe_harmful_update(change, kind, manager)
            }
            ["delete"] => Some("would be destroyed".to_owned()),
            ["delete", "create"] | ["create", "delete"] => {
                Some(format!("would be replaced{}", replacement_cause(change)))
            }
            other => Some(format!("has a planned action that kvctl does not know ({})", other.join(", "))),
        };

        self.offences.extend(violation.map(|what| TakeoverViolation { address: address.to_owned(), what }));
    }
}

/// Names the arguments that force a replacement, as a suffix for the message.
fn replacement_cause(change: &Value) -> String {
    let paths = change.pointer("/change/replace_paths").and_then(Value::as_array);
    let first_segment = |path: &Value| path.as_array()?.first()?.as_str().map(str::to_owned);
    let names: BTreeSet<String> = paths.into_iter().flatten().filter_map(first_segment).collect();
    if names.is_empty() { String::new() } else { format!(" for {}", join_truncated(&names)) }
}

/// Describes the harmful changes of an in-place update, if there are any.
fn describe_harmful_update(change: &Value, kind: &str, manager: &str) -> Option<String> {
    let side = |name: &str| change.pointer(&format!("/change/{name}")).unwrap_or(&Value::Null);
    let mut differences = BTreeSet::new();
    let sides = AttributeChange { before: side("before"), after: side("after"), unknown_mask: side("after_unknown") };
    sides.collect_differences(kind, manager, &mut Vec::new(), &mut differences);
    if differences.is_empty() { None } else { Some(format!("would change in {}", join_truncated(&differences))) }
}

fn join_truncated(names: &BTreeSet<String>) -> String {
    let reported: Vec<&str> = names.iter().take(MAX_NAMED_ATTRIBUTES).map(String::as_str).collect();
    match names.len().saturating_sub(MAX_NAMED_ATTRIBUTES) {
        0 => reported.join(", "),
        more => format!("{} and {more} more", reported.join(", ")),
    }
}

/// An attribute's value before and after the apply, and Terraform's mask of the parts that are not yet known.
#[derive(Clone, Copy)]
struct AttributeChange<'a> {
    before: &'a Value,
    after: &'a Value,
    unknown_mask: &'a Value,
}

impl AttributeChange<'_> {
    /// Returns the change of the value under an object key or array index.
    fn child(self, key: &str) -> Self {
        // A mask of `true` means that the whole value, and thus every child, is known only after the apply.
        let is_all_unknown = self.unknown_mask == &Value::Bool(true);
        Self {
            before: child_value(self.before, key),
            after: child_value(self.after, key),
            unknown_mask: if is_all_unknown { self.unknown_mask } else { child_value(self.unknown_mask, key) },
        }
    }

    /// Adds the paths of all harmful differences at or below `path` to `harmful_paths`. `manager` is the new value of
    /// the `ManagedBy` tag.
    fn collect_differences(
        self,
        resource_type: &str,
        manager: &str,
        path: &mut Vec<String>,
        harmful_paths: &mut BTreeSet<String>,
    ) {
        let is_known_before_apply = is_blank(self.unknown_mask);
        if is_known_before_apply && self.before == self.after {
            return;
        }
        let segments: Vec<&str> = path.iter().map(String::as_str).collect();
        if self.is_harmless(resource_type, manager, &segments) {
            return;
        }

        let is_container = |value: &Value| value.is_object() || value.is_array();
        let can_descend = is_container(self.before) && is_container(self.after) && path.len() < MAX_DEPTH;
        if !can_descend {
            harmful_paths.insert(path.join("."));
            return;
        }

        for key in child_keys(&[self.before, self.after, self.unknown_mask]) {
            let change = self.child(&key);
            path.push(key);
            change.collect_differences(resource_type, manager, path, harmful_paths);
            path.pop();
        }
    }

    /// Whether an import may make this change to the attribute at `path` of a resource of type `kind`.
    fn is_harmless(self, kind: &str, manager: &str, path: &[&str]) -> bool {
        if let [.., "tags" | "tags_all", MANAGED_BY] = path {
            // The tag must name the new manager, and its value must be known before the apply.
            return self.after.as_str() == Some(manager) && is_blank(self.unknown_mask);
        }
        // kvctl's own engine leaves this tag behind when alerts are switched off.
        if let ["tags" | "tags_all", ALERTS_TAG] = path {
            return true;
        }
        // An import puts default tags only in `tags_all`, which also shows whether a tag is new in AWS.
        if let [.., "tags", _] = path {
            return is_blank(self.before);
        }
        // This block only keeps the provider's default tags off an object.
        if let ["override_provider", ..] = path {
            return is_blank(self.before);
        }

        let [attribute] = path else { return false };
        HARMLESS_ATTRIBUTES.iter().any(|(resource_type, condition, attributes)| {
            let condition_holds = match condition {
                HarmlessIf::Rewritten => true,
                HarmlessIf::PreviouslyUnset => is_blank(self.before),
            };
            *resource_type == kind && attributes.contains(attribute) && condition_holds
        })
    }
}

/// Returns every object key and array index that occurs directly in any of the values.
fn child_keys(values: &[&Value; 3]) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for value in values {
        match value {
            Value::Object(children) => keys.extend(children.keys().cloned()),
            Value::Array(children) => keys.extend((0..children.len()).map(|index| index.to_string())),
            _ => {}
        }
    }
    keys
}

fn child_value<'a>(value: &'a Value, key: &str) -> &'a Value {
    let found = match value {
        Value::Object(children) => children.get(key),
        Value::Array(children) => key.parse::<usize>().ok().and_then(|at| children.get(at)),
        _ => None,
    };
    found.unwrap_or(&Value::Null)
}

/// Whether a value is null, false, an empty string, or a list or object of such values.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(children) => children.iter().all(is_blank),
        Value::Object(children) => children.values().all(is_blank),
    }
}

#[cfg(test)]
mod tests;
