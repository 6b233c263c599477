//! `verify --fix` and `--undo`: repairs findings one step at a time, with an undo file.
//!
//! The planner's steps are shown first, and the undo record is written before each one. After each step the cluster is
//! verified again; a newly blocked flow or a newly open path stops the repair. Resources of other clusters or engines
//! are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use infra::plan::{Blocker, NewPublicAccess, Plan, PlanStep, Risk, StepAction};
use infra::resource::{DesiredResource, Spec};
use infra::verify::fix::{RepairPlan, open_paths, plan_repair};
use infra::verify::render::VerifyDocument;
use infra::verify::snapshot::Snapshot;
use infra::verify::undo::{MAX_BYTES, UndoLog, UndoRecord};
use kvnode_runtime::clock;

use super::acceptance::{self, AcceptanceRules};
use super::files;
use super::options::VerifyOptions;
use super::source::{VerifyObservation, VerifySubject};
use super::{desired, output};
use crate::aws::definition as aws_definition;
use crate::aws::{AwsCommand, DriftRepairer, SecretUse, in_transaction};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::runner::journal_file::now_rfc3339;
use crate::session::Session;
use crate::ui::pluralize;
use crate::user_file;

/// Observations made before a regression is reported, because a change may not be visible at once.
const MAX_OBSERVATIONS: u32 = 4;
/// The first delay between observations that confirm a regression. It doubles each time.
const FIRST_OBSERVATION_DELAY: Duration = Duration::from_secs(1);
/// Extra steps allowed beyond those shown, because a step may be repeated after a lost response.
const MAX_REPEATED_STEPS: usize = 4;

/// One snapshot, with its findings and the repair that they need.
struct FixEvaluation {
    snapshot: Snapshot,
    /// The required network flows that currently pass.
    passing_flows: BTreeSet<String>,
    document: VerifyDocument,
    repair: RepairPlan,
    /// Whether the instances use other ports than the specification.
    has_port_mismatch: bool,
    /// Network access that is now blocked and that the repair would reopen.
    openings: Vec<NewPublicAccess>,
}

/// The state of one `verify --fix` run.
struct FixRun<'a> {
    session: &'a Session,
    target: &'a aws_definition::AwsTarget,
    subject: &'a VerifySubject,
    rules: &'a AcceptanceRules,
    repairer: DriftRepairer<'a>,
}

/// Repairs the findings.
///
/// # Errors
/// The repair is refused (exit 13), it stopped part-way (exit 14), or a step failed.
pub(super) async fn run(
    session: &Session,
    verify: &VerifyOptions,
    subject: &VerifySubject,
    rules: &AcceptanceRules,
) -> Result<Exit, CommandError> {
    let target = require_live_cluster(subject)?;
    let change = async |command: AwsCommand<'_>| fix_findings(command, verify, subject, rules).await;
    Box::pin(in_transaction(session, target, SecretUse::None, change)).await
}

/// Shows the repair, applies it once the operator has confirmed it, and reports the findings that remain.
async fn fix_findings(
    command: AwsCommand<'_>,
    verify: &VerifyOptions,
    subject: &VerifySubject,
    rules: &AcceptanceRules,
) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, .. } = command;
    let mut run = FixRun { session, target, subject, rules, repairer: DriftRepairer::begin(command).await? };
    let initial = run.evaluate().await?;
    show(session, &initial);

    refuse_foreign(&initial.repair.plan)?;
    if initial.has_port_mismatch {
        return Err(port_mismatch_error());
    }

    if verify.dry_run || initial.repair.plan.steps.is_empty() {
        output::print_report(session, &initial.document)?;
        return Ok(acceptance::findings_exit_code(&initial.document, verify.fail_on));
    }

    target.confirm_change(session)?;
    let undo_file = verify.undo_file.clone().unwrap_or_else(|| default_undo_file(target, &initial.snapshot.taken));
    let latest = run.repair(initial, &undo_file).await?;

    session.ui.note(format!("to undo: kvctl verify --undo {}", undo_file.display()));
    output::print_report(session, &latest.document)?;
    Ok(acceptance::findings_exit_code(&latest.document, verify.fail_on))
}

fn port_mismatch_error() -> CommandError {
    let message = "the nodes run with different ports than cluster.yaml specifies; security groups and network \
        ACLs for the new ports would cut them off";
    CommandError::new(Exit::Refused, message).hint(
        "nothing was changed; restore the previous ports, or replace the instances: kvctl cluster up --accept-outage",
    )
}

/// Reverts a repair.
///
/// # Errors
/// The undo file is invalid or belongs to another cluster, or a step failed.
pub(super) async fn undo(session: &Session, path: &Path, subject: &VerifySubject) -> Result<Exit, CommandError> {
    let target = require_live_cluster(subject)?;
    let undo = read_undo(path)?;
    let change = async |command: AwsCommand<'_>| revert(command, path, undo).await;
    Box::pin(in_transaction(session, target, SecretUse::None, change)).await
}

/// Undoes the steps in the undo log from `path`, after the operator has confirmed that.
async fn revert(command: AwsCommand<'_>, path: &Path, undo: UndoLog) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, .. } = command;
    let mut repairer = DriftRepairer::begin(command).await?;
    if undo.cluster != target.name.as_str() || undo.account != repairer.account() {
        let message = format!("{} belongs to cluster {} in account {}", path.display(), undo.cluster, undo.account);
        return Err(CommandError::usage(message).hint("nothing was changed"));
    }

    let snapshot = repairer.observe(now_rfc3339()).await?;
    // This plan is never applied. It reveals resources of other owners, and supplies the current resource ids.
    let drift = infra::verify::plan_drift_repair(
        &desired::resources_for_snapshot(&target.network, recorded_account(target), &snapshot),
        &snapshot,
    );
    refuse_foreign(&drift)?;
    let plan = undo.plan(&snapshot.observed, &drift.ids);
    if plan.steps.is_empty() {
        session.ui.line("nothing is left to undo")?;
        return Ok(Exit::Ok);
    }

    session.ui.note(listing(&plan, &snapshot));
    target.confirm_change(session)?;
    repairer.apply(&plan).await?;
    session.ui.line(format!("reverted {}", pluralize(plan.steps.len(), "step")))?;
    Ok(Exit::Ok)
}

fn require_live_cluster(subject: &VerifySubject) -> Result<&aws_definition::AwsTarget, CommandError> {
    subject.live_network().ok_or_else(|| {
        CommandError::usage("only a live cluster in AWS can be fixed")
            .hint("omit --from, or add --provider aws; to repair a local cluster: kvctl cluster up")
    })
}

/// Prints the repair's steps, the network access that they would open, and the findings that they leave unfixed.
fn show(session: &Session, evaluation: &FixEvaluation) {
    let plan = &evaluation.repair.plan;
    if !plan.steps.is_empty() {
        session.ui.note(format!(
            "{} would fix it, in this order:\n{}",
            pluralize(plan.steps.len(), "step"),
            listing(plan, &evaluation.snapshot)
        ));
    }
    for opening in &evaluation.openings {
        session.ui.note(format!("opens  {opening}"));
    }
    for left in &evaluation.repair.left {
        session.ui.note(format!("left  {}  {}", left.id, left.why));
    }
}

/// Lists the steps. A rule to delete is named by what it allows, because a user cannot review an id.
fn listing(plan: &Plan, snapshot: &Snapshot) -> String {
    let mut plan = plan.clone();
    for step in &mut plan.steps {
        if let StepAction::Delete { found } = &step.action
            && let Spec::SecurityGroupRule(rule) = &found.spec
        {
            step.name = snapshot.observed.describe_rule(rule).replace(text_file::terminal::is_unsafe_char, " ");
        }
    }
    plan.listing()
}

/// Fails if another engine manages the cluster, or a foreign resource has one of its names.
fn refuse_foreign(plan: &Plan) -> Result<(), CommandError> {
    let is_foreign = |candidate: &&Blocker| matches!(candidate, Blocker::OtherManager { .. } | Blocker::Foreign { .. });
    match plan.blockers.iter().find(is_foreign) {
        Some(blocker) => Err(CommandError::new(Exit::Refused, blocker.to_string()).hint("nothing was changed")),
        None => Ok(()),
    }
}

/// Returns the default undo file: a timestamped name in the cluster's directory.
fn default_undo_file(target: &aws_definition::AwsTarget, taken: &str) -> PathBuf {
    let moment: String = taken.chars().filter(char::is_ascii_alphanumeric).collect();
    target.dir.root().join(format!("undo-{moment}.json"))
}

fn read_undo(path: &Path) -> Result<UndoLog, CommandError> {
    UndoLog::from_json(&user_file::read(path, MAX_BYTES as u64)?)
        .map_err(|error| CommandError::usage(format!("{} cannot be used", path.display())).because(&error))
}

/// Describes the flows that a step has blocked and the paths that it has opened.
fn regressions(before: &FixEvaluation, after: &FixEvaluation) -> Vec<String> {
    let blocked = before.passing_flows.difference(&after.passing_flows).map(|flow| format!("{flow} is blocked"));
    let open_before = open_paths(&before.document.findings);
    let open_after = open_paths(&after.document.findings);
    blocked.chain(open_after.difference(&open_before).map(|path| format!("{path} is open"))).collect()
}

impl FixRun<'_> {
    /// Takes a snapshot, notes which required flows pass, runs the checks, and plans the repair of the unaccepted
    /// findings.
    async fn evaluate(&self) -> Result<FixEvaluation, CommandError> {
        let snapshot = self.repairer.observe(now_rfc3339()).await?;
        let desired = desired::resources_for_snapshot(&self.target.network, recorded_account(self.target), &snapshot);
        let drift = infra::verify::plan_drift_repair(&desired, &snapshot);
        let passing_flows = self.passing_flows(&snapshot, &desired);

        let document =
            self.rules.evaluate(self.subject, &VerifyObservation::from_snapshot(snapshot.clone(), desired))?.document;
        let unaccepted = document.findings.iter().filter(|finding| finding.accepted.is_none());
        // A repair may interrupt traffic briefly, but never deletes a resource that served traffic or held data.
        let max_risk = Risk::Disruptive;
        let repair = plan_repair(&drift, unaccepted, max_risk);

        let outage = drift.outage(self.target.network.replicas());
        let has_port_mismatch = outage.is_some_and(|outage| outage.other_ports);
        let openings = repair.plan.openings(&drift);
        Ok(FixEvaluation { snapshot, passing_flows, document, repair, has_port_mismatch, openings })
    }

    /// Describes the required network flows that nothing blocks.
    fn passing_flows(&self, snapshot: &Snapshot, desired: &[DesiredResource]) -> BTreeSet<String> {
        let rows = infra::verify::reachability_matrix(&self.target.network, snapshot, desired).into_iter();
        let required = rows.filter(|row| row.must_pass);
        let unblocked = required.filter(|row| row.stop.is_none());
        unblocked.map(|row| format!("{} to {} ({})", row.from, row.to, row.reason)).collect()
    }

    /// Applies the steps that were shown, one at a time. A denied step stops only the steps that depend on it.
    async fn repair(&mut self, initial: FixEvaluation, undo_file: &Path) -> Result<FixEvaluation, CommandError> {
        let shown: BTreeSet<String> = initial.repair.plan.steps.iter().map(step_identity).collect();
        let mut undo = UndoLog::new(initial.document.cluster.clone(), self.repairer.account().to_owned());
        let mut latest = initial;
        let mut denied: BTreeMap<String, CommandError> = BTreeMap::new();

        // A step may have to be repeated after a lost response.
        let max_steps = shown.len() + MAX_REPEATED_STEPS;
        for _ in 0..max_steps {
            let permitted = latest.repair.plan.without(|step| denied.contains_key(&step_identity(step)));
            let Some(single_step_plan) = permitted.first() else { break };
            let step = &single_step_plan.steps[0];
            // The repair is planned again after each step, so it may now have a step that the operator has not
            // confirmed.
            if !shown.contains(&step_identity(step)) {
                break;
            }
            if self.session.interruption.is_requested() {
                return Err(stopped_error("interrupted; the step in progress was finished", undo_file));
            }

            Self::save_undo_record(step, &latest.snapshot, &mut undo, undo_file)?;
            match self.repairer.apply(&single_step_plan).await {
                Err(error) if error.exit() == Exit::Credentials => {
                    denied.insert(step_identity(step), error);
                }
                applied => applied?,
            }
            latest = self.evaluate_after_step(&latest, undo_file).await?;
        }

        if !denied.is_empty() {
            return Err(denied_steps_error(&denied, &latest, undo_file));
        }

        if latest.repair.plan.steps.is_empty() {
            return Ok(latest);
        }
        Err(stopped_error("more steps are needed than were shown", undo_file))
    }

    /// Adds the record that undoes `step` to the log, and makes the log durable. This must precede the step.
    fn save_undo_record(
        step: &PlanStep,
        before: &Snapshot,
        undo: &mut UndoLog,
        undo_file: &Path,
    ) -> Result<(), CommandError> {
        undo.records.extend(UndoRecord::of(step, &before.observed));
        let json = undo.to_json().map_err(|error| CommandError::failed("no undo file").because(&error))?;
        files::write(undo_file, &json)
    }

    /// Verifies the cluster after a step, and fails if a regression persists. AWS may not show a change at once, so a
    /// regression is observed several times before it counts.
    async fn evaluate_after_step(
        &self,
        before: &FixEvaluation,
        undo_file: &Path,
    ) -> Result<FixEvaluation, CommandError> {
        let mut delay = FIRST_OBSERVATION_DELAY;
        for observation in 1..=MAX_OBSERVATIONS {
            let evaluation = self.evaluate().await?;
            let regressed = regressions(before, &evaluation);
            if regressed.is_empty() {
                return Ok(evaluation);
            }
            if observation == MAX_OBSERVATIONS {
                let reason = format!("a step made something worse: {}", regressed.join(", "));
                return Err(stopped_error(&reason, undo_file));
            }
            clock::sleep(delay).await;
            delay *= 2;
        }
        unreachable!("invariant: the last observation returns")
    }
}

/// Identifies a step across successive plans, in which the creation of a resource may turn into an update or a wait.
fn step_identity(step: &PlanStep) -> String {
    match &step.action {
        StepAction::Delete { found } => format!("delete {} {}", found.kind(), found.id),
        StepAction::Create { .. } | StepAction::Update { .. } | StepAction::Await { .. } => {
            format!("make {}", step.key)
        }
    }
}

/// Reports the steps that AWS denied, and those that are left in the `latest` plan.
fn denied_steps_error(
    denied: &BTreeMap<String, CommandError>,
    latest: &FixEvaluation,
    undo_file: &Path,
) -> CommandError {
    let reasons: Vec<&str> = denied.values().map(CommandError::message).collect();
    let left = listing(&latest.repair.plan, &latest.snapshot);
    CommandError::new(Exit::Credentials, format!("{}\nthese steps are left:\n{}", reasons.join("\n"), left.trim_end()))
        .hint("the other steps are complete; allow the denied actions, then continue: kvctl verify --fix")
        .hint(format!("to undo: kvctl verify --undo {}", undo_file.display()))
}

fn stopped_error(why: &str, undo_file: &Path) -> CommandError {
    CommandError::new(Exit::Partial, why)
        .hint("to continue: kvctl verify --fix")
        .hint(format!("to undo: kvctl verify --undo {}", undo_file.display()))
}

/// Returns the account in which the cluster was created, if recorded.
fn recorded_account(target: &aws_definition::AwsTarget) -> Option<&str> {
    target.pinned.as_ref().map(|place| place.account.as_str())
}
