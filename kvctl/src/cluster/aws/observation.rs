//! One observation of AWS with the plan that follows from it, and their rendering.
//!
//! The report starts with the verdict, followed by the steps, the preflight and the cost. Nothing is changed.

use std::collections::BTreeSet;

use infra::network::Network;
use infra::observed::{Found, Observed};
use infra::plan::{Action, Opening, Outage, Plan, Step, written_by};
use infra::pricing::{self, Estimate};
use infra::provider::Cloud;
use infra::provider::aws::{Clients, Named, Preflight, Problem, Topic, needs_preflight, preflight, preflight_existing};
use infra::resource::MANAGED_BY;
use infra::verify::owner;
use kvnode::runtime::clock;
use serde::Serialize;
use time::OffsetDateTime;

use super::change::{Change, Outlook};
use super::failure::{self, Stage};
use super::target::{Connected, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::Tone;

/// What was seen at one moment, and what would have to be done.
pub(super) struct Observation {
    pub(super) observed: Observed,
    pub(super) plan: Plan,
    /// Calls that it took.
    pub(super) calls: usize,
    /// When, for example `14:01:07Z`.
    pub(super) at: String,
    /// What `up` does only if somebody accepts it.
    outage: Option<Outage>,
    /// What becomes of the nodes, if they change.
    nodes: Option<Outlook>,
    /// What `nat: none` changes in the cost.
    saving: Option<String>,
}

/// Everything that is reported of a plan.
#[derive(Serialize)]
pub(super) struct Document<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    verdict: Word,
    read_at: &'a str,
    calls: usize,
    preflight: Option<&'a Preflight>,
    cost: &'a Estimate,
    /// What `up` does only if somebody accepts it.
    outage: Option<Outage>,
    nodes: Option<&'a Outlook>,
    /// Whom it lets in that somebody shut out.
    openings: Vec<Opening>,
    plan: &'a Plan,
}

/// The verdict in a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Word {
    /// Everything is as desired.
    NoChanges,
    /// There is something to do.
    Changes,
    /// There is something to do and it may not be done.
    Blocked,
}

/// Looks and plans what is desired.
pub(super) async fn observe(target: &Target, connected: &Connected, stage: Stage) -> Result<Observation, CommandError> {
    let before = connected.cloud.clients().log().count();
    let observed = connected.cloud.observe(target.name.as_str(), &connected.desired).await;
    let observed = observed.map_err(|failure| failure::of_call(&failure, &target.network, stage))?;
    let plan = Plan::between(&connected.desired, &observed);
    let calls = connected.cloud.clients().log().count() - before;
    let outage = plan.outage(target.network.replicas());
    Ok(Observation {
        observed,
        plan,
        calls,
        at: now(),
        outage,
        nodes: None,
        saving: pricing::without_nat(&connected.desired),
    })
}

/// As [`observation`] before anything is changed, with what becomes of the nodes.
pub(super) async fn with_nodes<'a>(
    session: &'a Session,
    target: &'a Target,
    connected: &Connected,
) -> Result<(Observation, Change<'a>), CommandError> {
    let mut observation = observe(target, connected, Stage::Untouched).await?;
    if let Some(risk) = target.network.gateway_risk() {
        session.ui.warn(risk);
    }
    let change = Change::foresee(session, target, connected, &observation.observed).await?;
    observation.plan = Plan::replacing(&connected.desired, &observation.observed, change.outdated());
    observation.include(&change);
    Ok((observation, change))
}

/// As [`observation`], in the eyes of whoever writes the cluster, if it is one alone.
pub(super) async fn observe_as_its_manager(
    target: &Target,
    connected: &Connected,
    stage: Stage,
) -> Result<Observation, CommandError> {
    let mut observation = observe(target, connected, stage).await?;
    let managers: BTreeSet<&String> =
        observation.observed.found.iter().filter_map(|one| one.tags.get(MANAGED_BY)).collect();
    if let (1, Some(manager)) = (managers.len(), managers.first()) {
        observation.plan = Plan::between_as(manager, &written_by(manager, &connected.desired), &observation.observed);
    }
    Ok(observation)
}

/// Checks what AWS would refuse, if something is to be made.
pub(super) async fn check(target: &Target, connected: &Connected, plan: &Plan, skip: bool) -> Option<Preflight> {
    if skip || !needs_checks(plan) {
        return None;
    }
    let clients = connected.cloud.clients();
    let mut checked = preflight(clients, plan, target.network.draft().account.as_deref()).await;
    checked.add(check_named(clients, &target.network).await);
    Some(checked)
}

/// A change of the instance profile creates nothing, but can cut the nodes off from their secrets.
fn needs_checks(plan: &Plan) -> bool {
    let changes_profile = |step: &Step| match &step.action {
        Action::Update { changes, .. } => changes.iter().any(|one| one.field == "profile"),
        _ => false,
    };
    needs_preflight(plan) || plan.steps.iter().any(changes_profile)
}

async fn check_named(clients: &Clients, network: &Network) -> Preflight {
    let obstacles = |owners: &[Found]| {
        owner::obstacles(network, owners).iter().map(|obstacle| (obstacle.is_blocked, obstacle.to_string())).collect()
    };
    let named = Named {
        instance_profile: network.existing().instance_profile.as_deref(),
        flow_log_role: network.existing().flow_log_role.as_deref(),
        vpc: network.vpc_id(),
        has_flow_log: network.has_flow_log(),
        image: &network.draft().image,
        instance_type: &network.draft().instance_type,
        is_arm: network.has_arm_processors(),
        obstacles: &obstacles,
    };
    preflight_existing(clients, &named).await
}

/// The part of the preflight that also applies to Terraform.
///
/// # Errors
/// Something that `cluster.yaml` names cannot be used (exit 13). Nothing was changed.
pub(super) async fn check_existing(
    session: &Session,
    target: &Target,
    connected: &Connected,
    plan: &Plan,
) -> Result<(), CommandError> {
    if !needs_checks(plan) {
        return Ok(());
    }
    let Preflight { problems, warnings, .. } = check_named(connected.cloud.clients(), &target.network).await;
    for warning in warnings {
        session.ui.warn(warning);
    }
    if problems.is_empty() {
        return Ok(());
    }
    let (lines, mut fixes): (Vec<String>, Vec<String>) = problems.into_iter().map(|one| (one.what, one.fix)).unzip();
    fixes.dedup();
    let error = CommandError::new(Exit::Refused, lines.join("\n"));
    Err(fixes.into_iter().fold(error, CommandError::hint).hint(Stage::Untouched.hint()))
}

/// The wall clock as people read it.
pub(super) fn now() -> String {
    let seconds = i64::try_from(clock::wall_micros() / 1_000_000).unwrap_or_default();
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{:02}:{:02}:{:02}Z", now.hour(), now.minute(), now.second())
}

impl Observation {
    /// From now on tells of a change of the nodes too.
    pub(super) fn include(&mut self, change: &Change<'_>) {
        self.outage = change.outage(&self.plan);
        self.nodes = change.outlook().cloned();
    }

    /// The verdict; `preflight` may forbid what the plan would allow.
    pub(super) fn word(&self, preflight: Option<&Preflight>) -> Word {
        if self.plan.is_empty() && self.nodes.is_none() {
            Word::NoChanges
        } else if self.plan.blockers.is_empty() && preflight.is_none_or(|checked| checked.problems.is_empty()) {
            Word::Changes
        } else {
            Word::Blocked
        }
    }

    /// The verdict as one line.
    fn verdict(&self, session: &Session, word: Word) -> String {
        let (shown, tone) = match word {
            Word::NoChanges => ("NO CHANGES", Tone::Good),
            Word::Changes => ("CHANGES", Tone::Warning),
            Word::Blocked => ("BLOCKED", Tone::Bad),
        };
        let text = self.plan.verdict();
        let rest = text.split_once("  ").map_or(text.as_str(), |(_, rest)| rest);
        let rest = if self.plan.is_empty() && self.nodes.is_some() {
            &format!("{}: its nodes do not match the specification yet", self.plan.cluster)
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

    /// All of it, for people.
    pub(super) fn text(&self, session: &Session, preflight: Option<&Preflight>, cost: &Estimate) -> String {
        let word = self.word(preflight);
        let mut text = format!("{}\n{}", self.verdict(session, word), self.plan.listing());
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
        if failure::other_manager(&self.plan.blockers).is_some() {
            failure::CHANGE_OVER.iter().for_each(|line| text.push_str(&format!("manager  {line}\n")));
        }
        text.extend(self.nodes.as_ref().map(Outlook::to_string));
        if word != Word::NoChanges {
            text.push_str(&cost_line(cost));
            text.extend(self.saving.iter().map(|saving| format!("         {saving}\n")));
        }
        text.trim_end().to_owned()
    }

    /// All of it, for programs.
    pub(super) fn document<'a>(
        &'a self,
        connected: &'a Connected,
        network: &'a Network,
        preflight: Option<&'a Preflight>,
        cost: &'a Estimate,
    ) -> Document<'a> {
        Document {
            cluster: &self.plan.cluster,
            account: &connected.caller.account,
            region: network.region(),
            verdict: self.word(preflight),
            read_at: &self.at,
            calls: self.calls,
            preflight,
            cost,
            outage: self.outage.clone(),
            nodes: self.nodes.as_ref(),
            openings: self.plan.openings(&self.plan),
            plan: &self.plan,
        }
    }

    /// The exit code of a command that only looks.
    pub(super) fn exit(&self, preflight: Option<&Preflight>) -> Exit {
        match self.word(preflight) {
            _ if !self.observed.unseen.is_empty() => Exit::Undetermined,
            Word::NoChanges => Exit::Ok,
            Word::Changes => Exit::Findings,
            Word::Blocked => blocked_by(preflight),
        }
    }

    /// Refuses to go on when the plan or the checks forbid it.
    ///
    /// # Errors
    /// What forbids it, all at once; nothing more is changed.
    pub(super) fn refuse_blocked(&self, preflight: Option<&Preflight>, stage: Stage) -> Result<(), CommandError> {
        if self.word(preflight) != Word::Blocked {
            return Ok(());
        }
        let mut lines = failure::blocker_lines(&self.plan.blockers);
        let mut hints: Vec<String> = Vec::new();
        if failure::other_manager(&self.plan.blockers).is_some() {
            hints.extend(failure::CHANGE_OVER.map(str::to_owned));
        }
        for problem in preflight.iter().flat_map(|checked| &checked.problems) {
            lines.push(problem.what.clone());
            hints.push(problem.fix.clone());
        }
        hints.dedup();
        if preflight.is_some_and(|checked| checked.problems.iter().any(|one| one.topic == Topic::Permission)) {
            hints.push("if AWS refuses only the dry run, add --skip-preflight to up".to_owned());
        }
        let unseen = self.plan.blockers.iter().any(|one| matches!(one, infra::plan::Blocker::Unseen(_)));
        let exit = if unseen { Exit::Undetermined } else { blocked_by(preflight) };
        let error = CommandError::new(exit, lines.join("\n"));
        Err(hints.into_iter().fold(error, CommandError::hint).hint(stage.hint()))
    }
}

/// Who we are comes before what is unsafe: with other credentials the rest may look otherwise.
fn blocked_by(preflight: Option<&Preflight>) -> Exit {
    let weak = |problem: &Problem| matches!(problem.topic, Topic::Credentials | Topic::Permission);
    let problems = preflight.map_or(&[][..], |checked| &checked.problems);
    if problems.iter().any(weak) { Exit::Credentials } else { Exit::Refused }
}

/// What the whole cluster costs.
pub(super) fn estimate(target: &Target, connected: &Connected) -> Estimate {
    pricing::estimate(target.network.region(), connected.desired.iter())
}

fn cost_line(cost: &Estimate) -> String {
    let Estimate { hourly, monthly, date, unknown } = cost;
    let mut text = format!(
        "cost     about {hourly:.2} USD an hour, {monthly:.0} a month (prices of {date}; traffic not included)\n"
    );
    if !unknown.is_empty() {
        text.push_str(&format!("         not counted, prices unknown: {}\n", unknown.join(", ")));
    }
    text
}
