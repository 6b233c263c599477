//! Adds Terraform's plan to the plan of `up`, with its text and its JSON fields.
//!
//! The changes are listed by address.

use infra::plan::{Plan, PlanStep};
use infra::pricing::{self, CostEstimate};
use infra::provider::aws::StateBucketStatus;
use infra::terraform::{ChangeAction, ChangeCounts, TerraformChanges, TerraformResourceChange};
use serde::Serialize;

use super::apply::TerraformPlan;
use super::driver::TerraformDriver;
use crate::aws::change::NodeChangePreview;
use crate::aws::engine::changes;
use crate::aws::observation::PendingChange;
use crate::aws::resources::overview;
use crate::aws::resources::short_plan::{self, MAX_LISTED_CREATIONS};
use crate::aws::state::StatePlan;
use crate::error::CommandError;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::ui::Stream;

/// The JSON fields that only this engine's plan has.
#[derive(Serialize)]
pub(super) struct TerraformPlanReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    engine: &'static str,
    counts: ChangeCounts,
    /// Settings that the state bucket lacks; `bucket` if there is none.
    state_bucket_lacks: Vec<&'static str>,
    cost: CostEstimate,
    changes: &'a [TerraformResourceChange],
    /// The steps that kvctl takes itself.
    repairs: Vec<&'a PlanStep>,
    nodes: Option<&'a NodeChangePreview>,
    #[serde(skip_serializing_if = "SettingsPlan::is_empty")]
    node_settings: &'a SettingsPlan,
    state: &'a StatePlan,
}

/// Returns the settings that the state bucket lacks, or `bucket` if it does not exist.
pub(super) fn missing_bucket_settings(bucket_status: &StateBucketStatus) -> Vec<&'static str> {
    match bucket_status {
        StateBucketStatus::Complete => Vec::new(),
        StateBucketStatus::Absent => vec!["bucket"],
        StateBucketStatus::Lacks(lacks) => lacks.clone(),
    }
}

/// Prints what Terraform's plan does not show: the preflight's warnings, and blocked access that it reopens.
pub(super) fn print_cautions(session: &Session, pending: &PendingChange<'_>) {
    let plan = &pending.resources.plan;
    pending.print_warnings(session);
    plan.openings(plan).iter().for_each(|opening| session.ui.note(format!("opens    {opening}")));
}

/// Renders the line of a plan that creates or updates the state bucket, if it needs either.
pub(super) fn render_bucket_step(driver: &TerraformDriver<'_>, status: &StateBucketStatus) -> Option<String> {
    let name = &driver.backend.bucket;
    match status {
        StateBucketStatus::Complete => None,
        StateBucketStatus::Absent => Some(format!("  create   state bucket  {name}")),
        StateBucketStatus::Lacks(lacks) => {
            Some(format!("  update   state bucket  {name}  (gets {})", lacks.join(", ")))
        }
    }
}

/// Returns the plan of `pending` with Terraform's `steps`, as text for `stream`.
pub(super) fn complete(
    driver: &TerraformDriver<'_>,
    steps: &TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &PendingChange<'_>,
    stream: Stream,
) -> Result<ClusterPlan, CommandError> {
    let is_short = driver.session.ui.is_short(stream);
    let mut plan = pending.to_plan(is_short)?;
    let other_changes = plan.changes.len();
    let mut listed = steps.file.changes.clone();
    listed.changes.retain(|change| !change.rewrites_delivered_secret());
    plan.changes.extend(changes::of_terraform(&listed));
    plan.changes.extend(steps.own_steps().flat_map(changes::of_steps));

    let bucket = render_bucket_step(driver, bucket_status).map(|step| step + "\n").unwrap_or_default();
    if !bucket.is_empty() {
        let action = if *bucket_status == StateBucketStatus::Absent { Action::Create } else { Action::Update };
        plan.changes.push(Change::new(Subject::Resource, action, format!("state bucket {}", driver.backend.bucket)));
    }

    let listing = &mut plan.listing;
    listing.has_steps = plan.changes.len() > other_changes;
    listing.summary = listed.verdict();
    listing.remark = format!("      (Terraform {})", driver.workspace.program().version());
    listing.steps = if is_short {
        let repairs: String = steps.own_steps().map(short_plan::render_steps).collect();
        format!("{}{repairs}{}", bucket.trim_start(), render_short_changes(&listed))
    } else {
        let created = listed.changes.iter().filter(|change| change.deed == ChangeAction::Create);
        let summary = overview::render_creations(created.map(|change| &change.kind), |kind, _| kind.clone());
        let repairs: String = steps.own_steps().map(Plan::listing).collect();
        format!("{summary}{bucket}{repairs}{}", listed.listing())
    };
    Ok(plan)
}

/// Lists the changes. If there are many creations, those are only counted by kind.
fn render_short_changes(changes: &TerraformChanges) -> String {
    // A generated id adds nothing to the address, and some are wider than a terminal.
    let mut listed = changes.clone();
    for change in listed.changes.iter_mut().filter(|change| change.is_unnamed) {
        change.name.clear();
    }

    let created = changes.changes.iter().filter(|change| change.deed == ChangeAction::Create);
    // A bucket has several settings with long type names, which are counted together.
    let created_kinds: Vec<&str> = created
        .map(
            |change| if change.kind.starts_with("aws_s3_bucket_") { "s3_bucket_setting" } else { change.kind.as_str() },
        )
        .collect();
    if created_kinds.len() <= MAX_LISTED_CREATIONS {
        return listed.listing();
    }

    listed.changes.retain(|change| change.deed != ChangeAction::Create);
    short_plan::render_counts("create", created_kinds, short_type_name) + &listed.listing()
}

/// Lists the resources of a destroy plan, with one line for each kind.
pub(super) fn render_short_deletions(changes: &TerraformChanges) -> String {
    let named = changes.changes.iter().map(|change| (change.kind.as_str(), short_name(change)));
    short_plan::render_names("  delete  ", named, short_type_name)
}

/// Returns a resource's name, or else what follows the type in its address, such as `data["a1"]`.
fn short_name(change: &TerraformResourceChange) -> &str {
    if !change.is_unnamed {
        return &change.name;
    }
    match change.address.split_once(&format!("{}.", change.kind)) {
        Some((_modules, label)) => label,
        None => &change.address,
    }
}

/// Names a Terraform resource type without its provider, whatever the count.
fn short_type_name(kind: &str, _count: usize) -> String {
    kind.trim_start_matches("aws_").to_owned()
}

pub(super) fn build_report<'a>(
    driver: &'a TerraformDriver<'_>,
    plan: &'a TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &'a PendingChange<'_>,
) -> TerraformPlanReport<'a> {
    TerraformPlanReport {
        cluster: driver.target.name.as_str(),
        account: driver.account(),
        region: driver.target.network.region(),
        engine: "terraform",
        counts: plan.file.changes.counts(),
        state_bucket_lacks: missing_bucket_settings(bucket_status),
        cost: pricing::estimate(driver.target.network.region(), driver.connected.desired.iter()),
        changes: &plan.file.changes.changes,
        repairs: plan.own_steps().flat_map(|own| &own.steps).collect(),
        nodes: pending.nodes.preview(),
        node_settings: &pending.settings,
        state: &pending.state,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn short_forms_show_addresses_instead_of_generated_ids() {
        let deletion = |kind: &str, before: serde_json::Value| {
            let address = format!("module.nodes.{kind}.node[\"a1\"]");
            let change = json!({ "actions": ["delete"], "before": before });
            json!({ "address": address, "mode": "managed", "type": kind, "change": change })
        };
        let all = [
            deletion("aws_instance", json!({ "id": "i-1", "tags": { "Name": "shop-node-a1" } })),
            deletion("aws_volume_attachment", json!({ "id": "vai-2451992808" })),
        ];
        let changes = TerraformChanges::parse(&json!({ "resource_changes": all }).to_string()).expect("a plan");

        insta::assert_snapshot!(render_short_changes(&changes) + &render_short_deletions(&changes), @r#"
        ! delete   module.nodes.aws_instance.node["a1"]  shop-node-a1
        ! delete   module.nodes.aws_volume_attachment.node["a1"]
          delete   1 instance: shop-node-a1
          delete   1 volume_attachment: node["a1"]
        "#);
        assert!(changes.listing().contains("vai-2451992808"), "scripts still get the id");
    }

    #[test]
    fn short_plan_counts_creations_and_lists_the_rest() {
        let change = |address: String, actions: &[&str]| {
            let kind = address.split('.').next().unwrap_or_default().to_owned();
            json!({ "address": address, "mode": "managed", "type": kind, "change": { "actions": actions } })
        };
        let mut all: Vec<_> = (0..7).map(|at| change(format!("aws_subnet.new{at}"), &["create"])).collect();
        all.push(change("aws_instance.a1".to_owned(), &["delete", "create"]));
        all.push(change("aws_ebs_volume.b1".to_owned(), &["delete"]));
        all.push(change("aws_vpc.main".to_owned(), &["update"]));
        let changes = TerraformChanges::parse(&json!({ "resource_changes": all }).to_string()).expect("a plan");

        insta::assert_snapshot!(render_short_changes(&changes), @r"
        create   7 subnet (to list them, add --verbose)
        !!delete   aws_ebs_volume.b1
        ! replace  aws_instance.a1
          update   aws_vpc.main
        ");
    }
}
