//! The plan of the SDK engine: the steps of `up`, the requests that AWS would refuse, and the cost.
//!
//! Nothing is changed.

use infra::plan::{NewPublicAccess, Outage, Plan, PlanStep, StepAction};
use infra::pricing::{self, CostEstimate};
use infra::provider::aws::PreflightReport;
use serde::Serialize;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure;
use crate::aws::change::NodeChangePreview;
use crate::aws::engine::changes;
use crate::aws::observation::PendingChange;
use crate::aws::resources::observe::ObservedPlan;
use crate::aws::resources::progress::pluralize_kind;
use crate::aws::resources::{overview, preflight, short_plan};
use crate::aws::safeguards::lost_data;
use crate::aws::state::StatePlan;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{ClusterPlan, Subject, Unknown};
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::ui::Stream;

/// The JSON fields that only this engine's plan has.
#[derive(Serialize)]
struct AwsPlanReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    read_at: &'a str,
    calls: usize,
    preflight: Option<&'a PreflightReport>,
    cost: CostEstimate,
    /// The outage that needs `--accept-outage`, if any.
    outage: Option<Outage>,
    nodes: Option<&'a NodeChangePreview>,
    /// Network access that is now blocked and that the plan would reopen.
    openings: Vec<NewPublicAccess>,
    #[serde(skip_serializing_if = "SettingsPlan::is_empty")]
    node_settings: &'a SettingsPlan,
    state: &'a StatePlan,
    plan: &'a Plan,
}

pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let connected = target.connect(session, options.kvnode.as_deref()).await?;
    let mut pending = PendingChange::observe(session, target, &connected, options).await?;
    pending.run_preflight(options).await;

    let mut plan = complete(&pending, session.ui.is_short(Stream::Stdout))?;
    lost_data::add_to(&mut plan, session, target, &pending.resources.observed)?;
    plan.listing.set_fields(&build_report(target, &connected, &pending));

    if let Err(refusal) = pending.refuse_blocked(AwsEngine::Sdk) {
        // The listing already shows the reasons.
        plan.blockers.extend(refusal.message().lines().map(str::to_owned));
        plan.failure_exit = Some(refusal.exit());
    }
    for unseen in &pending.resources.observed.unseen {
        plan.unknown.push(Unknown { subject: Subject::Resource, why: format!("{}: {}", unseen.action, unseen.reason) });
        plan.failure_exit = Some(Exit::Undetermined);
    }
    Ok(plan)
}

fn build_report<'a>(
    target: &'a AwsTarget,
    connected: &'a AwsConnection,
    pending: &'a PendingChange<'_>,
) -> AwsPlanReport<'a> {
    let ObservedPlan { plan, calls, at: read_at, .. } = &pending.resources;
    AwsPlanReport {
        cluster: &plan.cluster,
        account: &connected.caller.account,
        region: target.network.region(),
        read_at,
        calls: *calls,
        preflight: pending.preflight.as_ref(),
        cost: pricing::estimate(target.network.region(), connected.desired.iter()),
        outage: pending.nodes.outage(plan),
        nodes: pending.nodes.preview(),
        openings: new_public_access(plan),
        node_settings: &pending.settings,
        state: &pending.state,
        plan,
    }
}

fn new_public_access(plan: &Plan) -> Vec<NewPublicAccess> {
    // `openings` also serves a subset of a plan, so it takes the full plan as its argument.
    plan.openings(plan)
}

/// Returns the plan of `pending` with this engine's steps. `is_short` selects the text for a terminal.
pub(super) fn complete(pending: &PendingChange<'_>, is_short: bool) -> Result<ClusterPlan, CommandError> {
    let ObservedPlan { observed, plan: steps, calls, at } = &pending.resources;
    let mut plan = pending.to_plan(is_short)?;
    plan.changes.extend(changes::of_steps(steps));

    // The steps' own verdict begins with a word and the cluster's name, which the whole plan supplies.
    let listing = &mut plan.listing;
    steps.verdict().split_once(": ").unwrap_or_default().1.clone_into(&mut listing.summary);
    listing.has_steps = !steps.is_empty();
    listing.steps = render_steps(pending, is_short);

    let denied_reads = observed.unseen.len();
    if !is_short || denied_reads > 0 {
        let denied = if denied_reads == 0 { "no".to_owned() } else { denied_reads.to_string() };
        listing.remark = format!("      (read {at}, {calls} calls, {denied} reads denied)");
    }
    Ok(plan)
}

/// Renders the steps and the preflight.
fn render_steps(pending: &PendingChange<'_>, is_short: bool) -> String {
    let plan = &pending.resources.plan;
    let mut text = if is_short {
        short_plan::render_steps(plan)
    } else {
        let created = plan.steps.iter().filter(|step| matches!(step.action, StepAction::Create { .. }));
        overview::render_creations(created.map(PlanStep::kind), pluralize_kind) + &plan.listing()
    };

    text.extend(new_public_access(plan).iter().map(|opening| format!("opens    {opening}\n")));
    if let Some(report @ PreflightReport { problems, warnings, facts, .. }) = &pending.preflight {
        text.extend(problems.iter().map(|problem| format!("refused  {}\n         {}\n", problem.what, problem.fix)));
        text.extend(preflight::general_advice(report).iter().map(|line| format!("         {line}\n")));
        text.extend(warnings.iter().map(|warning| format!("warning  {warning}\n")));
        if !is_short {
            text.extend(facts.iter().map(|fact| format!("checked  {fact}\n")));
        }
    }
    if failure::describe_other_manager(&plan.blockers).is_some() {
        text.extend(failure::switch_engine_hints(AwsEngine::Sdk).map(|line| format!("manager  {line}\n")));
    }
    text
}
