//! Renders Terraform plans as text and JSON.
//!
//! The verdict comes first, then the changes by address.

use infra::plan::{Plan, PlanStep};
use infra::pricing::{self, CostEstimate};
use infra::provider::aws::StateBucketStatus;
use infra::terraform::{ChangeAction, ChangeCounts, TerraformResourceChange};
use serde::Serialize;

use super::apply::TerraformPlan;
use super::driver::TerraformDriver;
use crate::cluster::aws::change::NodeChangePreview;
use crate::cluster::aws::observation::PendingChange;
use crate::cluster::aws::resources::overview::{self, print_result};
use crate::cluster::aws::state::StatePlan;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::Tone;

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
    repairs: &'a [PlanStep],
    nodes: Option<&'a NodeChangePreview>,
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

/// Renders a plan as text.
pub(super) fn render_plan(
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &PendingChange<'_>,
) -> String {
    let word = match is_unchanged(plan, bucket_status, pending) {
        true => driver.session.ui.paint(Tone::Good, "NO CHANGES"),
        false => driver.session.ui.paint(Tone::Warning, "CHANGES"),
    };
    let changes = &plan.file.changes;
    let name = &driver.backend.bucket;
    let version = driver.workspace().program().version();
    let mut text = format!("{word}  {}: {}      (Terraform {version})\n", driver.target.name, changes.verdict());

    let created = changes.changes.iter().filter(|change| change.deed == ChangeAction::Create);
    text.push_str(&overview::render_creations(created.map(|change| &change.kind), |kind, _| kind.clone()));
    match bucket_status {
        StateBucketStatus::Complete => {}
        StateBucketStatus::Absent => text.push_str(&format!("  create   state bucket  {name}\n")),
        StateBucketStatus::Lacks(lacks) => {
            text.push_str(&format!("  update   state bucket  {name}  (gets {})\n", lacks.join(", ")));
        }
    }
    text.extend(plan.repairs.as_ref().map(Plan::listing));
    text.push_str(&changes.listing());

    text.extend(pending.nodes.preview().map(NodeChangePreview::to_string));
    text.push_str(&pending.state.render());
    if !changes.is_empty() {
        text.push_str(&overview::render_cost(&driver.target.network, &driver.connected.desired));
    }
    text.trim_end().to_owned()
}

/// Writes a plan to standard output.
pub(super) fn print_plan(
    driver: &TerraformDriver<'_>,
    plan: &TerraformPlan,
    bucket_status: &StateBucketStatus,
    pending: &PendingChange<'_>,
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
        repairs: plan.repairs.as_ref().map_or(&[], |repairs| &repairs.steps),
        nodes: pending.nodes.preview(),
        state: pending.state,
    };
    print_result(driver.session, &document, |ui| ui.line(render_plan(driver, plan, bucket_status, pending)))
}
