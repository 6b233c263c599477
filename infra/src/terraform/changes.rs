//! Extracts the resource changes of a plan from `terraform show -json`.
//!
//! Reads and no-ops are omitted, and changes that lose data are flagged. `verify` compares the planned result with the
//! specification.

use serde::Serialize;
use serde_json::Value;

use super::attributes::{self, AttributeChange, UNKNOWN_VALUE};
use super::events::ChangeCounts;
use crate::plan::shorten_value;

/// The size limit of a plan. A plan of the reference network has 400 kB.
const MAX_BYTES: usize = 256 * 1024 * 1024;
/// Resource types whose deletion loses data.
const STATEFUL_TYPES: [&str; 1] = ["aws_ebs_volume"];
/// Resource types whose deletion or replacement disrupts clients or instances.
const DISRUPTIVE_TYPES: [&str; 8] = [
    "aws_instance",
    "aws_lb",
    "aws_lb_listener",
    "aws_nat_gateway",
    "aws_route",
    "aws_subnet",
    "aws_volume_attachment",
    "aws_vpc",
];

/// The reason why a plan could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ChangesError {
    #[error("the file has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLarge { bytes: usize },
    #[error("it is not the JSON that `terraform show -json` writes")]
    Unreadable(#[from] serde_json::Error),
}

/// The action that Terraform plans for a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeAction {
    /// Imports an existing resource.
    Import,
    Create,
    /// Changes the resource in place.
    Update,
    /// Destroys and creates the resource, in either order.
    Replace,
    Delete,
    /// Removes the resource from the state without destroying it.
    Forget,
}

impl ChangeAction {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Import => "import",
            Self::Create => "create",
            Self::Update => "update",
            Self::Replace => "replace",
            Self::Delete => "delete",
            Self::Forget => "forget",
        }
    }
}

/// The change that Terraform plans for one resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TerraformResourceChange {
    /// The resource's Terraform address, for example `module.vpc.aws_vpc.main`.
    pub address: String,
    /// The Terraform resource type, for example `aws_vpc`.
    pub kind: String,
    /// The `Name` tag, or else the provider's name or id; may be empty.
    pub name: String,
    /// Whether the resource has no name, so that `name` is a generated id or empty.
    #[serde(skip)]
    pub is_unnamed: bool,
    pub deed: ChangeAction,
    /// Whether the change loses data.
    pub destructive: bool,
    /// Whether the change disrupts clients or instances.
    pub disruptive: bool,
    /// The arguments that force a replacement.
    pub because: Vec<String>,
    /// Whether a failed or interrupted creation has tainted the resource, and Terraform would create its successor first.
    /// AWS refuses that if the two share a name or an address range.
    #[serde(skip)]
    pub duplicates_tainted: bool,
    /// The values that an update changes, or that force a replacement.
    #[serde(skip)]
    pub attributes: Vec<AttributeChange>,
}

impl TerraformResourceChange {
    /// Whether it only gives Terraform a token or certificate that kvctl has already delivered. Terraform cannot read
    /// such a value back, so it writes the same one again.
    #[must_use]
    pub fn rewrites_delivered_secret(&self) -> bool {
        let is_version =
            |it: &AttributeChange| it.path == "value_wo_version" || it.after.as_deref() == Some(UNKNOWN_VALUE);
        self.kind == "aws_ssm_parameter" && self.deed == ChangeAction::Update && self.attributes.iter().all(is_version)
    }
}

/// A plan's changes, sorted by address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TerraformChanges {
    pub changes: Vec<TerraformResourceChange>,
}

impl TerraformChanges {
    /// Reads a plan.
    ///
    /// # Errors
    /// See [`ChangesError`].
    pub fn parse(text: &str) -> Result<Self, ChangesError> {
        if text.len() > MAX_BYTES {
            return Err(ChangesError::TooLarge { bytes: text.len() });
        }
        let document: Value = serde_json::from_str(text)?;
        let entries = document.get("resource_changes").and_then(Value::as_array);
        let mut changes: Vec<TerraformResourceChange> =
            entries.into_iter().flatten().filter_map(parse_change).collect();
        changes.sort_by(|a, b| a.address.cmp(&b.address));
        Ok(Self { changes })
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The nodes that lose their instances or volumes.
    #[must_use]
    pub fn stopped_nodes(&self) -> Vec<&str> {
        let destroyed = self.changes.iter().filter(|change| change.disruptive || change.destructive);
        destroyed.filter_map(|change| change.address.strip_prefix("module.nodes.")?.split('"').nth(1)).collect()
    }

    /// Returns the number of completion events that an apply will emit. A replacement emits two.
    #[must_use]
    pub fn steps(&self) -> usize {
        let event_count = |change: &TerraformResourceChange| match change.deed {
            ChangeAction::Replace => 2,
            ChangeAction::Create | ChangeAction::Update | ChangeAction::Delete => 1,
            ChangeAction::Import | ChangeAction::Forget => 0,
        };
        self.changes.iter().map(event_count).sum()
    }

    /// Counts the changes by action. A replacement counts as both a creation and a deletion.
    #[must_use]
    pub fn counts(&self) -> ChangeCounts {
        let mut counts = ChangeCounts::default();
        for change in &self.changes {
            match change.deed {
                ChangeAction::Import => counts.import += 1,
                ChangeAction::Create => counts.add += 1,
                ChangeAction::Update => counts.change += 1,
                ChangeAction::Replace => {
                    counts.add += 1;
                    counts.remove += 1;
                }
                ChangeAction::Delete => counts.remove += 1,
                ChangeAction::Forget => {}
            }
        }
        counts
    }

    /// Returns a summary, for example `56 to create, 1 to change, 2 to destroy (1 with data)`.
    #[must_use]
    pub fn verdict(&self) -> String {
        let ChangeCounts { add, change, remove, import } = self.counts();
        let mut parts = vec![format!("{add} to create"), format!("{change} to change"), format!("{remove} to destroy")];
        if import > 0 {
            parts.push(format!("{import} to import"));
        }
        let destructive = self.changes.iter().filter(|change| change.destructive).count();
        let warning = if destructive == 0 { String::new() } else { format!(" ({destructive} with data)") };
        format!("{}{warning}", parts.join(", "))
    }

    /// Returns one line per change. `!!` marks data loss and `!` marks a disruption.
    #[must_use]
    pub fn listing(&self) -> String {
        let mut text = String::new();
        for change in &self.changes {
            let mark = match (change.destructive, change.disruptive) {
                (true, _) => "!!",
                (false, true) => "! ",
                (false, false) => "  ",
            };
            let mut line = format!("{mark}{:<8} {}", change.deed.as_str(), change.address);
            if !change.name.is_empty() {
                line.push_str(&format!("  {}", change.name));
            }
            if !change.because.is_empty() {
                line.push_str(&format!("  (replaced because of {})", change.because.join(", ")));
            }
            if change.duplicates_tainted {
                line.push_str("  (half created: `up` completes it)");
            }
            for AttributeChange { path, before, after } in &change.attributes {
                let [before, after] = [before, after].map(|value| shorten_value(value.as_deref().unwrap_or("none")));
                line.push_str(&format!("\n             {path}: {before} -> {after}"));
            }
            text.push_str(&line);
            text.push('\n');
        }
        text
    }
}

/// Parses an entry of `resource_changes`. Returns `None` for a data source, or if the entry has nothing to do.
fn parse_change(value: &Value) -> Option<TerraformResourceChange> {
    if value.get("mode").and_then(Value::as_str) != Some("managed") {
        return None;
    }

    let actions = value.pointer("/change/actions").and_then(Value::as_array)?;
    let actions: Vec<&str> = actions.iter().filter_map(Value::as_str).collect();
    let action = classify_actions(value, &actions)?;

    let text = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let kind = text("type");
    let is_destroyed = matches!(action, ChangeAction::Delete | ChangeAction::Replace);
    let is_tainted = text("action_reason") == "replace_because_tainted";
    let creates_successor_first = actions == ["create", "delete"];
    let replace_paths = value.pointer("/change/replace_paths").and_then(Value::as_array);
    let because: Vec<String> = replace_paths.into_iter().flatten().filter_map(first_path_segment).collect();
    let name = first_attribute(value, &["tags/Name", "name", "bucket"]);
    Some(TerraformResourceChange {
        address: text("address"),
        name: name.or_else(|| first_attribute(value, &["id"])).unwrap_or_default().to_owned(),
        is_unnamed: name.is_none(),
        destructive: is_destroyed && STATEFUL_TYPES.contains(&kind.as_str()),
        disruptive: is_destroyed && DISRUPTIVE_TYPES.contains(&kind.as_str()),
        deed: action,
        duplicates_tainted: is_tainted && creates_successor_first,
        attributes: changed_attributes(&value["change"], action, &because),
        because,
        kind,
    })
}

/// A replacement also changes every computed attribute, so only those that cause it are returned.
fn changed_attributes(change: &Value, action: ChangeAction, causes: &[String]) -> Vec<AttributeChange> {
    let is_cause = |it: &AttributeChange| causes.iter().any(|cause| it.path.split('.').next() == Some(cause));
    match action {
        ChangeAction::Update | ChangeAction::Import => attributes::find_changes(change),
        ChangeAction::Replace => attributes::find_changes(change).into_iter().filter(is_cause).collect(),
        ChangeAction::Create | ChangeAction::Delete | ChangeAction::Forget => Vec::new(),
    }
}

/// Reduces the `actions` of a `resource_changes` entry to one. Returns `None` if the entry has nothing to do.
fn classify_actions(entry: &Value, actions: &[&str]) -> Option<ChangeAction> {
    let is_import = entry.pointer("/change/importing").is_some_and(|importing| !importing.is_null());
    Some(match actions {
        [] | ["no-op" | "read"] if is_import => ChangeAction::Import,
        [] | ["no-op" | "read"] => return None,
        ["create"] => ChangeAction::Create,
        ["update"] if is_import => ChangeAction::Import,
        ["update"] => ChangeAction::Update,
        ["delete"] => ChangeAction::Delete,
        ["forget"] => ChangeAction::Forget,
        // A replacement is a `delete` and a `create` in either order. Unknown actions count as one too.
        _ => ChangeAction::Replace,
    })
}

/// Returns the first of `attributes` that the resource has after the change, or else before it.
fn first_attribute<'a>(value: &'a Value, attributes: &[&str]) -> Option<&'a str> {
    let first_of_side = |side: &str| {
        attributes.iter().find_map(|attribute| value.pointer(&format!("/change/{side}/{attribute}"))?.as_str())
    };
    first_of_side("after").or_else(|| first_of_side("before"))
}

/// Returns the first segment of an attribute path.
fn first_path_segment(value: &Value) -> Option<String> {
    value.as_array()?.first()?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn resource(address: &str, change: &Value) -> Value {
        let kind = address.split('.').rev().nth(1).unwrap_or_default();
        json!({ "address": address, "mode": "managed", "type": kind, "change": change })
    }

    #[test]
    fn listing_is_sorted_and_marks_data_loss() {
        let plan = json!({ "resource_changes": [
            resource("aws_vpc.main", &json!({ "actions": ["create"], "after": { "tags": { "Name": "kvstore-dev-vpc" } } })),
            resource("aws_subnet.kept", &json!({ "actions": ["no-op"], "before": { "id": "subnet-1" } })),
            resource("aws_ebs_volume.data", &json!({ "actions": ["delete"], "before": { "tags": { "Name": "vol-a1" } } })),
            resource("aws_lb.main", &json!({ "actions": ["delete", "create"], "after": { "name": "alb" },
                "replace_paths": [["internal"], ["subnets", 0]] })),
            resource("aws_eip.taken", &json!({ "actions": ["no-op"], "importing": { "id": "eipalloc-1" } })),
            resource("aws_s3_bucket.b", &json!({ "actions": ["update"], "after": { "bucket": "b" } })),
            resource("aws_volume.gone", &json!({ "actions": ["forget"] })),
            { "address": "data.aws_ami.image", "mode": "data", "change": { "actions": ["read"] } },
        ]});
        let changes = TerraformChanges::parse(&plan.to_string()).expect("a plan");
        insta::assert_snapshot!(format!("{}\n{}", changes.verdict(), changes.listing()), @r"
        2 to create, 1 to change, 2 to destroy, 1 to import (1 with data)
        !!delete   aws_ebs_volume.data  vol-a1
          import   aws_eip.taken
        ! replace  aws_lb.main  alb  (replaced because of internal, subnets)
          update   aws_s3_bucket.b  b
                     bucket: none -> b
          forget   aws_volume.gone
          create   aws_vpc.main  kvstore-dev-vpc
        ");
    }

    #[test]
    fn listing_says_which_tainted_resources_are_kept() {
        let tainted = |address: &str, actions: [&str; 2]| {
            let mut entry = resource(address, &json!({ "actions": actions }));
            entry["action_reason"] = "replace_because_tainted".into();
            entry
        };
        let all = [tainted("aws_eip.nat", ["delete", "create"]), tainted("aws_iam_role.nodes", ["create", "delete"])];
        let changes = TerraformChanges::parse(&json!({ "resource_changes": all }).to_string()).expect("a plan");

        insta::assert_snapshot!(format!("{}\n{}", changes.verdict(), changes.listing()), @r"
        2 to create, 0 to change, 2 to destroy
          replace  aws_eip.nat
          replace  aws_iam_role.nodes  (half created: `up` completes it)
        ");
    }

    #[test]
    fn non_plan_input_is_empty_or_rejected() {
        for (text, empty) in [("{}", Some(true)), ("[]", Some(true)), ("{", None), ("", None)] {
            assert_eq!(TerraformChanges::parse(text).ok().map(|changes| changes.is_empty()), empty, "{text}");
        }
    }
}
