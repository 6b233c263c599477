//! Renders Terraform plans and results as text and JSON.
//!
//! The verdict comes first, then the changes by address.

use infra::pricing::CostEstimate;
use infra::provider::aws::StateBucketStatus;
use infra::terraform::{ChangeAction, ChangeCounts, TerraformChanges, TerraformResourceChange};
use serde::Serialize;

use super::driver::TerraformDriver;
use crate::cluster::aws::change::NodeChangePreview;
use crate::cluster::aws::observation;
use crate::cluster::aws::resources::overview;
use crate::cluster::aws::safeguards::report::SafeguardReport;
use crate::cluster::aws::state::StatePlan;
use crate::error::CommandError;
use crate::ui::{OutputMode, Tone};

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
    nodes: Option<&'a NodeChangePreview>,
    state: StatePlan,
}

/// The JSON output of a Terraform apply.
#[derive(Serialize)]
pub(super) struct TerraformApplyReport<'a> {
    pub(super) cluster: &'a str,
    pub(super) account: &'a str,
    pub(super) region: &'a str,
    pub(super) engine: &'static str,
    pub(super) changed: bool,
    pub(super) counts: ChangeCounts,
    pub(super) seconds: f64,
    pub(super) endpoint: Option<String>,
    /// Resources that are unexpected or differ from the specification.
    pub(super) odd: Vec<String>,
    #[serde(flatten)]
    pub(super) safeguards: SafeguardReport,
}

/// Returns the settings that the state bucket lacks, or `bucket` if it does not exist.
pub(super) fn missing_bucket_settings(bucket_status: &StateBucketStatus) -> Vec<&'static str> {
    match bucket_status {
        StateBucketStatus::Complete => Vec::new(),
        StateBucketStatus::Absent => vec!["bucket"],
        StateBucketStatus::Lacks(lacks) => lacks.clone(),
    }
}

/// Renders a plan as text.
pub(super) fn render_plan(
    driver: &TerraformDriver<'_>,
    changes: &TerraformChanges,
    bucket_status: &StateBucketStatus,
    nodes: Option<&NodeChangePreview>,
    state: StatePlan,
) -> String {
    let (word, tone) = match (
        changes.is_empty() && nodes.is_none() && state.is_empty(),
        missing_bucket_settings(bucket_status).is_empty(),
    ) {
        (true, true) => ("NO CHANGES", Tone::Good),
        _ => ("CHANGES", Tone::Warning),
    };
    let name = &driver.backend.bucket;
    let version = driver.workspace().program().version();
    let word = driver.session.ui.paint(tone, word);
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
    text.push_str(&changes.listing());
    text.extend(nodes.map(NodeChangePreview::to_string));
    text.push_str(&state.render());
    if !changes.is_empty() {
        text.push_str(&overview::render_cost(&driver.target.network, &driver.desired));
    }
    text.trim_end().to_owned()
}

/// Writes a plan to standard output.
pub(super) fn print_plan(
    driver: &TerraformDriver<'_>,
    changes: &TerraformChanges,
    bucket_status: &StateBucketStatus,
    nodes: Option<&NodeChangePreview>,
    state: StatePlan,
) -> Result<(), CommandError> {
    let lacks = missing_bucket_settings(bucket_status);
    let document = TerraformPlanReport {
        cluster: driver.target.name.as_str(),
        account: driver.account(),
        region: driver.target.network.region(),
        engine: "terraform",
        verdict: if changes.is_empty() && lacks.is_empty() && nodes.is_none() && state.is_empty() {
            "no_changes"
        } else {
            "changes"
        },
        counts: changes.counts(),
        state_bucket_lacks: lacks,
        cost: observation::estimate_cost(driver.target, &driver.connected),
        changes: &changes.changes,
        nodes,
        state,
    };
    let ui = &driver.session.ui;
    match driver.session.settings.output {
        OutputMode::Table => ui.line(render_plan(driver, changes, bucket_status, nodes, state)),
        OutputMode::Json => ui.json(&document),
        OutputMode::Jsonl => ui.json_line(&document),
    }
}
