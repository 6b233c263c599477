//! One observation of AWS with the plan that follows from it, and their rendering.
//!
//! The report starts with the verdict, followed by the steps, the preflight and the cost. Nothing is changed.

use std::collections::BTreeSet;

use infra::network::Network;
use infra::observed::{ObservedCluster, ObservedResource};
use infra::plan::{NewPublicAccess, Outage, Plan, PlanStep, StepAction, with_manager_tag};
use infra::pricing::{self, CostEstimate};
use infra::provider::Cloud;
use infra::provider::aws::{
    AwsClients, ExistingReferences, PreflightProblem, PreflightReport, PreflightTopic, needs_preflight,
    preflight_existing, preflight_services, run_preflight,
};
use infra::resource::{DesiredResource, MANAGED_BY};
use infra::verify::owner;
use kvnode_runtime::clock;
use serde::Serialize;
use time::OffsetDateTime;

use super::account::connection::{AwsConnection, AwsTarget};
use super::account::failure::{self, CommandStage};
use super::change::{NodeChange, NodeChangePreview};
use super::resources::overview;
use super::resources::progress::pluralize_kind;
use super::state::StatePlan;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::Tone;

/// The observed resources and the plan derived from them.
pub(super) struct ObservedPlan {
    pub(super) observed: ObservedCluster,
    pub(super) plan: Plan,
    pub(super) state: StatePlan,
    /// The number of AWS calls made.
    pub(super) calls: usize,
    /// The time of the observation, for example `14:01:07Z`.
    pub(super) at: String,
    /// The outage that needs `--accept-outage`, if any.
    outage: Option<Outage>,
    /// The preview of the node change, if any.
    nodes: Option<NodeChangePreview>,
    cost_report: String,
}

/// The JSON output of a plan.
#[derive(Serialize)]
pub(super) struct AwsPlanReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    verdict: PlanVerdict,
    read_at: &'a str,
    calls: usize,
    preflight: Option<&'a PreflightReport>,
    cost: &'a CostEstimate,
    /// The outage that needs `--accept-outage`, if any.
    outage: Option<Outage>,
    nodes: Option<&'a NodeChangePreview>,
    /// Network access that is now blocked and that the plan would reopen.
    openings: Vec<NewPublicAccess>,
    state: StatePlan,
    plan: &'a Plan,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PlanVerdict {
    /// Everything is as desired.
    NoChanges,
    /// The plan has changes and can be applied.
    Changes,
    /// The plan has changes, but a blocker or the preflight forbids them.
    Blocked,
}

/// Observes the cluster and plans the changes to its desired resources.
pub(super) async fn observe(
    target: &AwsTarget,
    connected: &AwsConnection,
    stage: CommandStage,
) -> Result<ObservedPlan, CommandError> {
    let before = connected.cloud.clients().log().count();
    let observed = connected.cloud.observe(target.name.as_str(), &connected.desired).await;
    let observed = observed.map_err(|failure| failure::from_call(&failure, &target.network, stage))?;
    let plan = Plan::between(&connected.desired, &observed);
    let calls = connected.cloud.clients().log().count() - before;
    let outage = plan.outage(target.network.replicas());
    Ok(ObservedPlan {
        observed,
        plan,
        state: StatePlan::default(),
        calls,
        at: format_current_time(),
        outage,
        nodes: None,
        cost_report: overview::render_cost(&target.network, &connected.desired),
    })
}

/// Like [`observe`], but also determines the node change. Call this before anything is changed.
pub(super) async fn observe_with_node_change<'a>(
    session: &'a Session,
    target: &'a AwsTarget,
    connected: &AwsConnection,
) -> Result<(ObservedPlan, NodeChange<'a>), CommandError> {
    let mut observation = observe(target, connected, CommandStage::Untouched).await?;
    if let Some(risk) = target.network.gateway_risk() {
        session.ui.warn(risk);
    }
    let change = NodeChange::detect(session, target, connected, &observation.observed).await?;
    observation.plan = Plan::replacing(&connected.desired, &observation.observed, change.outdated());
    observation.include_node_change(&change);
    observation.state = StatePlan::detect(session, target, connected, &observation.observed)?;
    Ok((observation, change))
}

/// Like [`observe`], but plans as the engine that manages the cluster, if the tags name exactly one.
pub(super) async fn observe_as_current_manager(
    target: &AwsTarget,
    connected: &AwsConnection,
    stage: CommandStage,
) -> Result<ObservedPlan, CommandError> {
    let mut observation = observe(target, connected, stage).await?;
    observation.plan = plan_as_current_manager(&connected.desired, &observation.observed);
    Ok(observation)
}

pub(super) fn plan_as_current_manager(desired: &[DesiredResource], observed: &ObservedCluster) -> Plan {
    let managers: BTreeSet<&String> = observed.found.iter().filter_map(|one| one.tags.get(MANAGED_BY)).collect();
    match managers.first() {
        Some(manager) if managers.len() == 1 => {
            Plan::between_as(manager, &with_manager_tag(manager, desired), observed)
        }
        _ => Plan::between(desired, observed),
    }
}

/// Runs the preflight, which finds requests that AWS would refuse, if the plan needs it.
pub(super) async fn check_before_apply(
    target: &AwsTarget,
    connected: &AwsConnection,
    plan: &Plan,
    skip: bool,
) -> Option<PreflightReport> {
    if skip || !plan_requires_preflight(plan) {
        return None;
    }
    let clients = connected.cloud.clients();
    let mut checked = run_preflight(clients, plan, target.network.draft().account.as_deref()).await;
    checked.add(check_referenced_resources(clients, &target.network, plan).await);
    Some(checked)
}

/// A change of the instance profile creates nothing, but can cut the nodes off from their secrets.
fn plan_requires_preflight(plan: &Plan) -> bool {
    let changes_profile = |step: &PlanStep| match &step.action {
        StepAction::Update { changes, .. } => changes.iter().any(|one| one.field == "profile"),
        _ => false,
    };
    needs_preflight(plan) || plan.steps.iter().any(changes_profile)
}

async fn check_referenced_resources(clients: &AwsClients, network: &Network, plan: &Plan) -> PreflightReport {
    let obstacles = |owners: &[ObservedResource]| {
        owner::find_traffic_obstacles(network, owners)
            .iter()
            .map(|obstacle| (obstacle.is_blocked, obstacle.to_string()))
            .collect()
    };
    let named = ExistingReferences {
        instance_profile: network.existing().instance_profile.as_deref(),
        flow_log_role: network.existing().flow_log_role.as_deref(),
        vpc: network.vpc_id(),
        has_flow_log: network.has_flow_log(),
        image: &network.draft().image,
        instance_type: &network.draft().instance_type,
        is_arm: network.has_arm_processors(),
        obstacles: &obstacles,
    };
    let mut report = preflight_existing(clients, &named).await;
    let zones: Vec<&str> = network.zones().iter().map(|zone| zone.name.as_str()).collect();
    report.add(preflight_services(clients, plan, &zones).await);
    report
}

/// The part of the preflight that also applies to Terraform.
///
/// # Errors
/// Something that `cluster.yaml` names cannot be used (exit 13). Nothing was changed.
pub(super) async fn preflight_existing_resources(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    plan: &Plan,
) -> Result<(), CommandError> {
    if !plan_requires_preflight(plan) {
        return Ok(());
    }
    let PreflightReport { problems, warnings, .. } =
        check_referenced_resources(connected.cloud.clients(), &target.network, plan).await;
    for warning in warnings {
        session.ui.warn(warning);
    }
    if problems.is_empty() {
        return Ok(());
    }
    let (lines, mut fixes): (Vec<String>, Vec<String>) = problems.into_iter().map(|one| (one.what, one.fix)).unzip();
    fixes.dedup();
    let error = CommandError::new(Exit::Refused, lines.join("\n"));
    Err(fixes.into_iter().fold(error, CommandError::hint).hint(CommandStage::Untouched.hint()))
}

/// Returns the current UTC time, for example `14:01:07Z`.
pub(super) fn format_current_time() -> String {
    let seconds = i64::try_from(clock::wall_micros() / 1_000_000).unwrap_or_default();
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{:02}:{:02}:{:02}Z", now.hour(), now.minute(), now.second())
}

impl ObservedPlan {
    /// Adds the outage and preview of a node change to the report.
    pub(super) fn include_node_change(&mut self, change: &NodeChange<'_>) {
        self.outage = change.outage(&self.plan);
        self.nodes = change.preview().cloned();
    }

    /// The verdict; `preflight` may forbid what the plan would allow.
    pub(super) fn plan_verdict(&self, preflight: Option<&PreflightReport>) -> PlanVerdict {
        if self.plan.is_empty() && self.nodes.is_none() && self.state.is_empty() {
            PlanVerdict::NoChanges
        } else if self.plan.blockers.is_empty() && preflight.is_none_or(|checked| checked.problems.is_empty()) {
            PlanVerdict::Changes
        } else {
            PlanVerdict::Blocked
        }
    }

    /// Renders the verdict line.
    fn verdict_line(&self, session: &Session, verdict: PlanVerdict) -> String {
        let (shown, tone) = match verdict {
            PlanVerdict::NoChanges => ("NO CHANGES", Tone::Good),
            PlanVerdict::Changes => ("CHANGES", Tone::Warning),
            PlanVerdict::Blocked => ("BLOCKED", Tone::Bad),
        };
        let text = self.plan.verdict();
        let rest = text.split_once("  ").map_or(text.as_str(), |(_, rest)| rest);
        let rest = if self.plan.is_empty() && self.nodes.is_some() {
            &format!("{}: its nodes do not match the specification yet", self.plan.cluster)
        } else if self.plan.is_empty() && !self.state.is_empty() {
            &format!("{}: no resource changes", self.plan.cluster)
        } else {
            rest
        };
        let hidden = match self.observed.unseen.len() {
            0 => "no reads denied".to_owned(),
            count => format!("{count} reads denied"),
        };
        let (at, calls) = (&self.at, self.calls);
        format!("{}  {rest}      (read {at}, {calls} calls, {hidden})", session.ui.paint(tone, shown))
    }

    /// Renders the whole report as text.
    pub(super) fn render(&self, session: &Session, preflight: Option<&PreflightReport>) -> String {
        let verdict = self.plan_verdict(preflight);
        let created = self.plan.steps.iter().filter(|step| matches!(step.action, StepAction::Create { .. }));
        let summary = overview::render_creations(created.map(PlanStep::kind), pluralize_kind);
        let mut text = format!("{}\n{summary}{}", self.verdict_line(session, verdict), self.plan.listing());
        if let Some(outage) = &self.outage {
            text.push_str(&format!("outage   {outage}; requires --accept-outage\n"));
        }
        for opening in self.plan.openings(&self.plan) {
            text.push_str(&format!("opens    {opening}\n"));
        }
        for problem in preflight.iter().flat_map(|checked| &checked.problems) {
            text.push_str(&format!("refused  {}\n         {}\n", problem.what, problem.fix));
        }
        for warning in preflight.iter().flat_map(|checked| &checked.warnings) {
            text.push_str(&format!("warning  {warning}\n"));
        }
        for fact in preflight.iter().flat_map(|checked| &checked.facts) {
            text.push_str(&format!("checked  {fact}\n"));
        }
        if failure::describe_other_manager(&self.plan.blockers).is_some() {
            failure::SWITCH_ENGINE_HINTS.iter().for_each(|line| text.push_str(&format!("manager  {line}\n")));
        }
        text.extend(self.nodes.as_ref().map(NodeChangePreview::to_string));
        text.push_str(&self.state.render());
        if verdict != PlanVerdict::NoChanges {
            text.push_str(&self.cost_report);
        }
        text.trim_end().to_owned()
    }

    /// Builds the whole report for JSON output.
    pub(super) fn document<'a>(
        &'a self,
        connected: &'a AwsConnection,
        network: &'a Network,
        preflight: Option<&'a PreflightReport>,
        cost: &'a CostEstimate,
    ) -> AwsPlanReport<'a> {
        AwsPlanReport {
            cluster: &self.plan.cluster,
            account: &connected.caller.account,
            region: network.region(),
            verdict: self.plan_verdict(preflight),
            read_at: &self.at,
            calls: self.calls,
            preflight,
            cost,
            outage: self.outage.clone(),
            nodes: self.nodes.as_ref(),
            openings: self.plan.openings(&self.plan),
            state: self.state,
            plan: &self.plan,
        }
    }

    /// Returns the exit code for a read-only command.
    pub(super) fn exit(&self, preflight: Option<&PreflightReport>) -> Exit {
        match self.plan_verdict(preflight) {
            _ if !self.observed.unseen.is_empty() => Exit::Undetermined,
            PlanVerdict::NoChanges => Exit::Ok,
            PlanVerdict::Changes => Exit::Findings,
            PlanVerdict::Blocked => blocked_exit_code(preflight),
        }
    }

    /// Fails if a blocker or the preflight forbids the plan.
    ///
    /// # Errors
    /// The error lists all reasons. No further change is made.
    pub(super) fn refuse_blocked(
        &self,
        preflight: Option<&PreflightReport>,
        stage: CommandStage,
    ) -> Result<(), CommandError> {
        if self.plan_verdict(preflight) != PlanVerdict::Blocked {
            return Ok(());
        }
        let mut lines = failure::blocker_lines(&self.plan.blockers);
        let mut hints: Vec<String> = Vec::new();
        if failure::describe_other_manager(&self.plan.blockers).is_some() {
            hints.extend(failure::SWITCH_ENGINE_HINTS.map(str::to_owned));
        }
        for problem in preflight.iter().flat_map(|checked| &checked.problems) {
            lines.push(problem.what.clone());
            hints.push(problem.fix.clone());
        }
        hints.dedup();
        if preflight.is_some_and(|checked| checked.problems.iter().any(|one| one.topic == PreflightTopic::Permission)) {
            hints.push("if AWS refuses only the dry run, add --skip-preflight to up".to_owned());
        }
        let unseen = self.plan.blockers.iter().any(|one| matches!(one, infra::plan::Blocker::Unseen(_)));
        let exit = if unseen { Exit::Undetermined } else { blocked_exit_code(preflight) };
        let error = CommandError::new(exit, lines.join("\n"));
        Err(hints.into_iter().fold(error, CommandError::hint).hint(stage.hint()))
    }
}

/// Returns the exit code of a blocked plan. Credential problems take precedence, because other credentials may change
/// the remaining findings.
fn blocked_exit_code(preflight: Option<&PreflightReport>) -> Exit {
    let is_access_problem =
        |problem: &PreflightProblem| matches!(problem.topic, PreflightTopic::Credentials | PreflightTopic::Permission);
    let problems = preflight.map_or(&[][..], |checked| &checked.problems);
    if problems.iter().any(is_access_problem) { Exit::Credentials } else { Exit::Refused }
}

/// Estimates the cost of the whole cluster.
pub(super) fn estimate_cost(target: &AwsTarget, connected: &AwsConnection) -> CostEstimate {
    pricing::estimate(target.network.region(), connected.desired.iter())
}
