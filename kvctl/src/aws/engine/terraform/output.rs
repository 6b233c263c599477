//! Renders Terraform plans as text and JSON.
//!
//! The verdict comes first, then the changes by address.

use std::path::Path;

use infra::plan::{Plan, PlanStep};
use infra::pricing::{self, CostEstimate};
use infra::provider::aws::StateBucketStatus;
use infra::terraform::{ChangeAction, ChangeCounts, TerraformChanges, TerraformResourceChange};
use serde::Serialize;

use super::apply::TerraformPlan;
use super::driver::TerraformDriver;
use crate::aws::change::NodeChangePreview;
use crate::aws::observation::PendingChange;
use crate::aws::resources::overview::{self, print_result};
use crate::aws::resources::short_plan::{self, MAX_LISTED_CREATIONS};
use crate::aws::state::StatePlan;
use crate::error::CommandError;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::ui::{Stream, Tone};

/// The JSON output of a Terraform plan.
#[derive(Serialize)]
struct TerraformPlanReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    engine: &'static str,
    verdict: &'static str,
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
    state: StatePlan,
}

/// Returns the settings that the state bucket lacks, or `bucket` if it does not exist.
pub(super) fn missing_bucket_settings(bucket_status: &StateBucketStatus) -> Vec<&'static str> {
    match bucket_status {
        StateBucketStatus::Complete => Vec::new(),
        StateBucketStatus::Absent => vec!["bucket"],
        StateBucketStatus::Lacks(lacks) => lacks.clone(),
    }
}

pub(super) fn is_unchanged(plan: &TerraformPlan, bucket: &StateBucketStatus, pending: &PendingChange<'_>) -> bool {
    plan.is_empty() && pending.is_settled() && *bucket == StateBucketStatus::Complete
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

/// Renders a plan as text.
pub(super) fn render_plan(
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &PendingChange<'_>,
    stream: Stream,
) -> String {
    let word = match is_unchanged(plan, bucket_status, pending) {
        true => driver.session.ui.paint(Tone::Good, "NO CHANGES"),
        false => driver.session.ui.paint(Tone::Warning, "CHANGES"),
    };
    let changes = &plan.file.changes;
    let version = driver.workspace.program().version();
    let headline = format!("{word}  {}: {}      (Terraform {version})", driver.target.name, changes.verdict());

    let bucket = render_bucket_step(driver, bucket_status).map(|step| step + "\n").unwrap_or_default();
    let is_short = driver.session.ui.is_short(stream);
    let mut text = if is_short {
        let repairs: String = plan.own_steps().map(short_plan::render_steps).collect();
        let listing = format!("{}{repairs}{}", bucket.trim_start(), render_short_changes(changes));
        short_plan::with_verdict(&headline, &listing)
    } else {
        let created = changes.changes.iter().filter(|change| change.deed == ChangeAction::Create);
        let summary = overview::render_creations(created.map(|change| &change.kind), |kind, _| kind.clone());
        let repairs: String = plan.own_steps().map(Plan::listing).collect();
        format!("{headline}\n{summary}{bucket}{repairs}{}", changes.listing())
    };

    text.push_str(&overview::render_introduction(
        &driver.target.network,
        driver.account(),
        &pending.resources.observed,
    ));
    text.extend(pending.nodes.preview().map(NodeChangePreview::to_string));
    text.extend(pending.settings.lines().into_iter().map(|line| line + "\n"));
    text.push_str(&pending.state.render(is_short));
    if !changes.is_empty() {
        text.push_str(&overview::render_cost(&driver.target.network, &driver.connected.desired));
    }
    text.trim_end().to_owned()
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

/// Writes a plan to standard output. `out` is where it will be saved.
pub(super) fn print_plan(
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &PendingChange<'_>,
    out: Option<&Path>,
) -> Result<(), CommandError> {
    let document = TerraformPlanReport {
        cluster: driver.target.name.as_str(),
        account: driver.account(),
        region: driver.target.network.region(),
        engine: "terraform",
        verdict: if is_unchanged(plan, bucket_status, pending) { "no_changes" } else { "changes" },
        counts: plan.file.changes.counts(),
        state_bucket_lacks: missing_bucket_settings(bucket_status),
        cost: pricing::estimate(driver.target.network.region(), driver.connected.desired.iter()),
        changes: &plan.file.changes.changes,
        repairs: plan.own_steps().flat_map(|own| &own.steps).collect(),
        nodes: pending.nodes.preview(),
        node_settings: &pending.settings,
        state: pending.state,
    };

    let mut text = render_plan(driver, plan, bucket_status, pending, Stream::Stdout);
    if driver.session.ui.is_short(Stream::Stdout) && !is_unchanged(plan, bucket_status, pending) && out.is_none() {
        text.push_str(&short_plan::applying_command());
    }
    print_result(driver.session, &document, |ui| ui.text(text))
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
