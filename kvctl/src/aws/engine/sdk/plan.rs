//! `cluster plan` in AWS: the steps of `up`, the requests that AWS would refuse, and the cost.
//!
//! Nothing is changed. `--out` saves the plan for `up --plan`.

use std::path::Path;

use certificates::write_private;
use infra::plan::{NewPublicAccess, Outage, Plan, PlanStep, StepAction};
use infra::pricing::{self, CostEstimate};
use infra::provider::aws::PreflightReport;
use serde::Serialize;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure;
use crate::aws::change::NodeChangePreview;
use crate::aws::observation::PendingChange;
use crate::aws::resources::observe::ObservedPlan;
use crate::aws::resources::overview::{self, print_result};
use crate::aws::resources::progress::pluralize_kind;
use crate::aws::resources::{preflight, short_plan};
use crate::aws::safeguards::lost_data;
use crate::aws::state::StatePlan;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::ui::{Stream, Tone};

/// The JSON output of a plan.
#[derive(Serialize)]
struct AwsPlanReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    verdict: PlanVerdict,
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
    state: StatePlan,
    plan: &'a Plan,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum PlanVerdict {
    /// Everything is as desired.
    NoChanges,
    /// The plan has changes and can be applied.
    Changes,
    /// The plan has changes, but a blocker or the preflight forbids them.
    Blocked,
}

/// Prints the plan and saves it to `out`. The exit code says whether it is incomplete, blocked, or has changes.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &UpOptions,
    out: Option<&Path>,
) -> Result<Exit, CommandError> {
    let connected = target.connect(session, options.kvnode.as_deref()).await?;
    let mut pending = PendingChange::observe(session, target, &connected, options).await?;
    pending.run_preflight(target, &connected, options).await;
    let ObservedPlan { observed, plan, calls, at: read_at } = &pending.resources;

    let document = AwsPlanReport {
        cluster: &plan.cluster,
        account: &connected.caller.account,
        region: target.network.region(),
        verdict: verdict(&pending),
        read_at,
        calls: *calls,
        preflight: pending.preflight.as_ref(),
        cost: pricing::estimate(target.network.region(), connected.desired.iter()),
        outage: pending.nodes.outage(plan),
        nodes: pending.nodes.preview(),
        openings: new_public_access(plan),
        node_settings: &pending.settings,
        state: pending.state,
        plan,
    };
    let is_short = session.ui.is_short(Stream::Stdout);
    let mut text = render(session, target, &connected, &pending, is_short);
    if is_short && document.verdict == PlanVerdict::Changes && out.is_none() {
        text.push_str(&short_plan::applying_command());
    }
    print_result(session, &document, |ui| ui.text(text))?;
    lost_data::warn(session, target, observed)?;

    if let Some(path) = out {
        let json = plan.to_json().map_err(|error| CommandError::failed("cannot write the plan").because(&error))?;
        write_private(path, json.as_bytes())
            .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))?;
        session.ui.note(format!("saved the plan to {}; to apply it: kvctl cluster up --plan {0}", path.display()));
    }

    let has_denied_reads = !observed.unseen.is_empty();
    if has_denied_reads {
        return Ok(Exit::Undetermined);
    }
    Ok(match pending.refuse_blocked(AwsEngine::Sdk) {
        // The printed plan already shows the reasons, so only the exit code is needed.
        Err(refusal) => refusal.exit(),
        Ok(()) if document.verdict == PlanVerdict::Changes => Exit::Findings,
        Ok(()) => Exit::Ok,
    })
}

fn verdict(pending: &PendingChange<'_>) -> PlanVerdict {
    match pending.refuse_blocked(AwsEngine::Sdk) {
        Err(_) => PlanVerdict::Blocked,
        Ok(()) if pending.resources.plan.is_empty() && pending.is_settled() => PlanVerdict::NoChanges,
        Ok(()) => PlanVerdict::Changes,
    }
}

fn new_public_access(plan: &Plan) -> Vec<NewPublicAccess> {
    // `openings` also serves a subset of a plan, so it takes the full plan as its argument.
    plan.openings(plan)
}

fn render_headline(session: &Session, pending: &PendingChange<'_>, is_short: bool) -> String {
    let ObservedPlan { observed, plan, calls, at } = &pending.resources;
    let word = match verdict(pending) {
        PlanVerdict::NoChanges => session.ui.paint(Tone::Good, "NO CHANGES"),
        PlanVerdict::Changes => session.ui.paint(Tone::Warning, "CHANGES"),
        PlanVerdict::Blocked => session.ui.paint(Tone::Bad, "BLOCKED"),
    };

    let plan_verdict = plan.verdict();
    // An empty plan's verdict would mislead if `up` has work outside the plan, such as a ring change.
    let is_plan_verdict_accurate = !plan.is_empty() || pending.is_settled();
    let summary = if is_plan_verdict_accurate {
        // The plan's verdict starts with a word of its own, which `word` replaces.
        plan_verdict.split_once("  ").map_or(plan_verdict.as_str(), |(_, rest)| rest)
    } else if pending.nodes.is_pending() {
        &format!("{}: its nodes do not match the specification yet", plan.cluster)
    } else {
        &format!("{}: no resource changes", plan.cluster)
    };

    let denied_reads = observed.unseen.len();
    if is_short && denied_reads == 0 {
        return format!("{word}  {summary}");
    }
    let denied = if denied_reads == 0 { "no".to_owned() } else { denied_reads.to_string() };
    format!("{word}  {summary}      (read {at}, {calls} calls, {denied} reads denied)")
}

/// Renders the verdict, the steps, the preflight and the cost.
pub(super) fn render(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    pending: &PendingChange<'_>,
    is_short: bool,
) -> String {
    let plan = &pending.resources.plan;
    let headline = render_headline(session, pending, is_short);
    let mut text = if is_short {
        short_plan::with_verdict(&headline, &short_plan::render_steps(plan))
    } else {
        let created = plan.steps.iter().filter(|step| matches!(step.action, StepAction::Create { .. }));
        let summary = overview::render_creations(created.map(PlanStep::kind), pluralize_kind);
        format!("{headline}\n{summary}{}", plan.listing())
    };

    text.extend(pending.nodes.outage(plan).map(|outage| format!("outage   {outage}; requires --accept-outage\n")));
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

    text.push_str(&overview::render_introduction(
        &target.network,
        &connected.caller.account,
        &pending.resources.observed,
    ));
    text.extend(pending.nodes.preview().map(NodeChangePreview::to_string));
    text.extend(pending.settings.lines().into_iter().map(|line| line + "\n"));
    text.push_str(&pending.state.render(is_short));
    if verdict(pending) != PlanVerdict::NoChanges {
        text.push_str(&overview::render_cost(&target.network, &connected.desired));
    }
    text.trim_end().to_owned()
}
