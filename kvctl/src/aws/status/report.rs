//! `cluster status` in AWS: a verdict, the resources that differ, the cluster's ids, the nodes with their conditions,
//! then the existing and desired resources by kind, which the short output omits.
//!
//! The verdict is the worse of the nodes' own and that on the resources. If the nodes cannot be asked from this
//! machine, `service` stands in for them, and the report says so. Nothing is changed.

use std::collections::BTreeMap;

use infra::observed::{ObservedCluster, ResourceStatus};
use infra::plan::{Blocker, Plan, ResourceDifference, StepAction};
use infra::resource::{Kind, Spec};
use infra::topology::NodeName;
use kvnode_api::types::Severity;
use serde::Serialize;

use super::resources::{ClusterIds, difference_lines, render_row};
use super::service::{ServiceEstimate, ServiceLevel, existing_kinds, is_absent};
use super::{health, next_steps};
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::CommandStage;
use crate::aws::nodes::maintenance::{MaintenanceNotice, MaintenanceReport};
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::resources::progress::pluralize_kind;
use crate::aws::safeguards::{alerts, lost_data};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::certificates;
use crate::lifecycle::health::status::{self, ClusterAssessment, HealthDetails};
use crate::lifecycle::health::verdict::StatusVerdict;
use crate::lifecycle::unfinished::Unfinished;
use crate::lifecycle::unfinished::UnfinishedReport;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::ui::table::draw_table;
use crate::ui::{Stream, Tone};

#[derive(Serialize)]
struct AwsStatusReport<'a> {
    cluster: &'a str,
    verdict: &'static str,
    reasons: &'a [String],
    #[serde(flatten)]
    ids: ClusterIds,
    /// Empty for a cluster that is absent.
    differences: Vec<ResourceDifference>,
    /// The obstacles that keep `up` from repairing the differences.
    blockers: Vec<String>,
    /// The short output's lines for the resources that are not ready.
    #[serde(skip)]
    waiting: Vec<String>,
    kinds: Vec<ResourceKindRow>,
    #[serde(flatten)]
    maintenance: &'a MaintenanceReport,
    read_at: &'a str,
    calls: usize,
    /// The reason that the nodes could not be queried. The verdict then rests on what AWS shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes_not_asked: Option<&'a str>,
    #[serde(flatten)]
    details: Option<HealthDetails<'a>>,
    #[serde(flatten)]
    unfinished: UnfinishedReport,
    /// The commands to run next, apart from those in the nodes' conditions.
    #[serde(skip)]
    next_steps: Vec<String>,
    nodes: &'a [status::NodeStatusRow],
}

/// The counts for one resource kind.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct ResourceKindRow {
    kind: String,
    #[serde(rename = "wanted")]
    desired: usize,
    #[serde(rename = "there")]
    existing: usize,
    changed: usize,
    not_ready: Vec<String>,
}

/// A verdict as it is printed, with its exit code.
#[derive(Clone, Copy)]
struct AwsVerdict {
    word: &'static str,
    tone: Tone,
    exit: Exit,
}

impl AwsVerdict {
    const HEALTHY: Self = Self { word: "HEALTHY", tone: Tone::Good, exit: Exit::Ok };
    const DEGRADED: Self = Self { word: "DEGRADED", tone: Tone::Warning, exit: Exit::Findings };
    const UNAVAILABLE: Self = Self { word: "UNAVAILABLE", tone: Tone::Bad, exit: Exit::Findings };
    const UNKNOWN: Self = Self { word: "UNKNOWN", tone: Tone::Bad, exit: Exit::Undetermined };
    /// Nothing of the cluster exists, except possibly its data.
    const ABSENT: Self = Self { word: "ABSENT", tone: Tone::Bad, exit: Exit::Findings };

    /// Replaces this verdict on the resources by a worse one. Resource problems keep their exit code.
    fn worsened_to(self, worse: Self) -> Self {
        if self.exit == Exit::Ok { worse } else { Self { exit: self.exit, ..worse } }
    }

    /// Returns the worse of this verdict on the resources and the nodes' own verdict.
    fn with_nodes(self, nodes: &ClusterAssessment) -> Self {
        let are_resources_healthy = self.exit == Exit::Ok;
        match nodes.evaluation.verdict {
            StatusVerdict::Unavailable => {
                let unavailable = Self { exit: status::verdict_exit_code(nodes), ..Self::UNAVAILABLE };
                self.worsened_to(unavailable)
            }
            StatusVerdict::Degraded if are_resources_healthy => Self::DEGRADED,
            _ => self,
        }
    }

    fn with_estimate(self, level: ServiceLevel) -> Self {
        match level {
            ServiceLevel::Full => self,
            ServiceLevel::Reduced => self.worsened_to(Self::DEGRADED),
            ServiceLevel::Unknown => self.worsened_to(Self::UNKNOWN),
            ServiceLevel::Down => self.worsened_to(Self::UNAVAILABLE),
        }
    }
}

/// The verdict of a cluster and what it rests on.
struct AwsStatus {
    verdict: AwsVerdict,
    reasons: Vec<String>,
    nodes: Option<ClusterAssessment>,
    nodes_not_asked: Option<String>,
    /// Stands in for `nodes`.
    estimate: Option<ServiceEstimate>,
}

impl AwsStatus {
    /// Adds the nodes' assessment, or else what AWS shows about them, to the verdict on the resources.
    async fn add_service(
        &mut self,
        session: &Session,
        target: &AwsTarget,
        observed: &ObservedCluster,
        is_intact: impl Fn(&NodeName) -> bool,
    ) {
        match Box::pin(health::assess(session, target, is_intact)).await {
            Ok(nodes) => self.nodes = nodes,
            Err(error) => self.nodes_not_asked = Some(error.message().to_owned()),
        }

        self.add_certificate_expiries(target);

        // The reasons about the service go before those about the resources.
        // An estimate needs all resources, because an instance that could not be read would count as stopped.
        let has_read_all_resources = observed.unseen.is_empty();
        if let Some(nodes) = &self.nodes {
            self.verdict = self.verdict.with_nodes(nodes);
            self.reasons.splice(..0, nodes.evaluation.reasons.clone());
        } else if has_read_all_resources {
            let estimate = ServiceEstimate::of(&target.network, observed);
            self.verdict = self.verdict.with_estimate(estimate.level);
            if estimate.level != ServiceLevel::Full {
                self.reasons.insert(0, estimate.evidence.clone());
            }
            self.estimate = Some(estimate);
        }

        // The load balancer finds the nodes of a closed cluster healthy.
        if self.nodes.is_none() && Unfinished::load(&target.dir).restore().unfinished.is_some() {
            self.verdict = self.verdict.worsened_to(AwsVerdict::UNAVAILABLE);
            self.reasons.insert(0, "the cluster's state says that a restore is unfinished".to_owned());
        }
    }

    /// Adds the expiring certificates that no node has reported. They make a healthy cluster degraded.
    fn add_certificate_expiries(&mut self, target: &AwsTarget) {
        let expiries = unreported_expiries(target, self.nodes.as_ref());
        if self.verdict.exit == Exit::Ok && !expiries.is_empty() {
            self.verdict = AwsVerdict::DEGRADED;
        }
        self.reasons.extend(expiries);
    }

    /// Returns the verdict with its reasons. Without any, it quotes the nodes' summary, or else the evidence from AWS.
    fn headline(&self, session: &Session, target: &AwsTarget) -> String {
        let summary = self.nodes.as_ref().and_then(ClusterAssessment::health).map(|health| &health.summary);
        let evidence = self.estimate.as_ref().map(|estimate| &estimate.evidence);
        let why = match summary.or(evidence) {
            Some(summary) if self.reasons.is_empty() => format!("{summary}; everything is as desired"),
            _ => self.reasons.join("; "),
        };
        let caveat = if self.nodes_not_asked.is_some() { " (the nodes were not asked)" } else { "" };
        format!("{}  {}: {why}{caveat}", session.ui.paint(self.verdict.tone, self.verdict.word), target.name)
    }
}

/// Observes and plans, after dropping from the desired resources what differs only between releases of kvctl.
async fn plan_ignoring_release(
    target: &AwsTarget,
    connected: &mut AwsConnection,
) -> Result<ObservedPlan, CommandError> {
    // A cluster that another release deployed has that release's boot script, which is no fault.
    connected.desired.retain(|resource| !matches!(&resource.spec, Spec::Object(object) if object.is_support_file()));
    let mut observation = observe::plan(target, connected, CommandStage::Untouched).await?;

    // Alarms that only later releases create are no fault either, so the plan is computed again without them.
    let observed_specs = observation.observed.found.iter().map(|found| &found.spec);
    infra::desired::accept_earlier_alarms(&mut connected.desired, observed_specs);
    observation.plan = observe::plan_as_current_manager(&connected.desired, &observation.observed);
    Ok(observation)
}

pub(crate) async fn run(session: &Session, target: &AwsTarget) -> Result<Exit, CommandError> {
    let mut connected = target.connect_without_binary(session).await?;
    let observation = plan_ignoring_release(target, &mut connected).await?;
    let observed = &observation.observed;

    let rows = resource_kind_rows(&connected, &observation);
    let maintenance = read_maintenance(target, &connected, observed).await;

    let mut status = status_of_resources(target, &rows, &observation, &maintenance)?;
    let unfinished = Unfinished::load(&target.dir);
    let is_intact = |node: &NodeName| is_intact(observed, &maintenance, node);
    let unfinished = if is_absent(observed) {
        unfinished.apart_from_down()
    } else {
        status.add_service(session, target, observed, is_intact).await;
        unfinished
    };

    let nodes = status.nodes.as_ref();
    let endpoint = find_endpoint(session, target, &connected, observed).await;
    let document = AwsStatusReport {
        cluster: target.name.as_str(),
        verdict: status.verdict.word,
        reasons: &status.reasons,
        ids: ClusterIds::of(&target.network, observed, endpoint),
        differences: if is_absent(observed) { Vec::new() } else { observation.plan.differences(observed) },
        blockers: describe_blockers(&observation.plan),
        waiting: waiting_lines(&rows, &observation.plan),
        kinds: rows,
        maintenance: &maintenance,
        read_at: &observation.at,
        calls: observation.calls,
        nodes_not_asked: status.nodes_not_asked.as_deref(),
        details: nodes.and_then(ClusterAssessment::details),
        unfinished: unfinished.report(),
        next_steps: next_steps::advise(&target.network, &observation, nodes, &unfinished, is_intact),
        nodes: nodes.map(|nodes| &nodes.rows[..]).unwrap_or_default(),
    };
    session.print_result(&document, |ui| {
        ui.advise(status.headline(session, target))?;
        print_details(session, &document, nodes)
    })?;

    nodes.iter().for_each(|nodes| nodes.warn_of_single_copy(session));
    unfinished.warn(session);
    Ok(status.verdict.exit)
}

/// Returns only the nodes' part of the status. Returns `None` if the cluster has no instance.
pub(crate) async fn assess_nodes(
    session: &Session,
    target: &AwsTarget,
) -> Result<Option<ClusterAssessment>, CommandError> {
    let mut connected = target.connect_without_binary(session).await?;
    let observed = plan_ignoring_release(target, &mut connected).await?.observed;
    let maintenance = read_maintenance(target, &connected, &observed).await;
    Box::pin(health::assess(session, target, |node| is_intact(&observed, &maintenance, node))).await
}

/// Whether AWS shows no fault of the node's instance or volume.
fn is_intact(observed: &ObservedCluster, maintenance: &MaintenanceReport, node: &NodeName) -> bool {
    observed.can_serve(node) && !maintenance.is_broken(node)
}

/// Returns the verdict and the reasons that follow from the resources alone, before the nodes are asked.
fn status_of_resources(
    target: &AwsTarget,
    rows: &[ResourceKindRow],
    observation: &ObservedPlan,
    maintenance: &MaintenanceReport,
) -> Result<AwsStatus, CommandError> {
    let is_data_lost = lost_data::is_lost(target, &observation.observed)?;
    let mut reasons = describe_resource_problems(rows, observation, is_data_lost);
    let failures = maintenance.notices.iter().filter(|notice| notice.is_failure());
    reasons.extend(failures.map(|notice| notice.message.clone()));

    let verdict = evaluate_resources(rows, observation, maintenance);
    Ok(AwsStatus { verdict, reasons, nodes: None, nodes_not_asked: None, estimate: None })
}

/// Reads the maintenance notices from AWS. A cluster that is deployed also gets the notices about its alerts.
async fn read_maintenance(
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) -> MaintenanceReport {
    let mut maintenance = MaintenanceReport::read(connected.cloud.clients(), &target.network, observed).await;
    if !is_absent(observed) {
        Box::pin(alerts::add_notices(&mut maintenance, &target.network, connected)).await;
        alerts::add_unconfirmed_notice(&mut maintenance, observed);
    }
    maintenance
}

/// Returns the load balancer's URL. A failed read is only a note, because the verdict does not depend on it.
async fn find_endpoint(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) -> Option<String> {
    let has_load_balancer = observed.of(Kind::LoadBalancer).next().is_some();
    if !has_load_balancer {
        return None;
    }

    connected.endpoint(target, CommandStage::Untouched).await.unwrap_or_else(|error| {
        session.ui.note(format!("the endpoint is not known: {}", error.message()));
        None
    })
}

/// Describes expiring certificates with their advice, if no node's health document does.
fn unreported_expiries(target: &AwsTarget, nodes: Option<&ClusterAssessment>) -> Vec<String> {
    if let Some(nodes) = nodes {
        // The assessment's reasons already name the certificates. Only the advice is missing, if no node responded.
        return nodes.expiry_advice.iter().cloned().collect();
    }

    let conditions = certificates::conditions(&target.dir, &CertificatePlan::of_network(&target.network));
    let warnings: Vec<_> = conditions.iter().filter(|condition| condition.severity == Severity::Warning).collect();
    let advice = warnings.first().map(|condition| certificates::format_advice(&condition.advice));
    warnings.iter().map(|condition| condition.summary.clone()).chain(advice).collect()
}

/// Prints the text below the headline.
fn print_details(
    session: &Session,
    report: &AwsStatusReport<'_>,
    nodes: Option<&ClusterAssessment>,
) -> Result<(), CommandError> {
    let ui = &session.ui;
    let is_short = ui.is_short(Stream::Stdout);
    report.maintenance.notices.iter().try_for_each(|notice| ui.advise(notice.to_string()))?;

    let mut lines = difference_lines(&report.differences, is_short);
    lines.extend(report.blockers.iter().map(|blocker| render_row("blocked", blocker)));
    if is_short {
        // The long output shows the resources that are not ready in its table of kinds instead.
        lines.extend_from_slice(&report.waiting);
    }
    lines.extend(report.ids.lines());
    lines.iter().try_for_each(|line| ui.text(line))?;

    if let Some(nodes) = nodes.filter(|nodes| nodes.health().is_some()) {
        nodes.transfer_lines().iter().try_for_each(|line| ui.text(line))?;
        nodes.draw_nodes(session)?;
        ui.line("")?;
    }
    if !is_short {
        print_kinds(session, &report.kinds)?;
    }

    print_closing_notes(session, report);
    Ok(())
}

/// Prints what could not be checked, and the command to run next.
fn print_closing_notes(session: &Session, report: &AwsStatusReport<'_>) {
    let ui = &session.ui;
    report.maintenance.unread.iter().for_each(|why| ui.note(why));
    if let Some(why) = report.nodes_not_asked {
        ui.note(format!("the nodes were not asked: {why}"));
    }
    report.next_steps.iter().for_each(|step| ui.note(step));
}

fn print_kinds(session: &Session, rows: &[ResourceKindRow]) -> Result<(), CommandError> {
    let cells = |row: &ResourceKindRow| {
        let changed = if row.changed == 0 { String::new() } else { row.changed.to_string() };
        [row.kind.clone(), format!("{} of {}", row.existing, row.desired), changed, row.not_ready.join(", ")]
    };
    let cells: Vec<[String; 4]> = rows.iter().map(cells).collect();
    session.ui.advise(draw_table(["kind", "there", "differs", "not ready"], &cells))
}

/// Returns a line for each kind with resources that are not ready. Their ids are replaced by the names from the plan,
/// because an id may be an ARN that is wider than the screen.
fn waiting_lines(rows: &[ResourceKindRow], plan: &Plan) -> Vec<String> {
    let line = |row: &ResourceKindRow| {
        let mut text = format!("{}: {}", row.kind, row.not_ready.join(", "));
        for step in &plan.steps {
            if let StepAction::Await { id, .. } = &step.action {
                text = text.replace(&format!(" {id} "), &format!(" {} ", step.name));
            }
        }
        render_row("not ready", &text)
    };
    rows.iter().filter(|row| !row.not_ready.is_empty()).map(line).collect()
}

const fn changes_existing(action: &StepAction) -> bool {
    matches!(action, StepAction::Update { .. } | StepAction::Delete { .. })
}

/// Leaves out the refused reads, which are reasons of their own.
fn describe_blockers(plan: &Plan) -> Vec<String> {
    plan.blockers.iter().filter(|blocker| !matches!(blocker, Blocker::Unseen(_))).map(ToString::to_string).collect()
}

fn resource_kind_rows(connected: &AwsConnection, observation: &ObservedPlan) -> Vec<ResourceKindRow> {
    let mut desired_counts: BTreeMap<Kind, usize> = BTreeMap::new();
    for resource in &connected.desired {
        *desired_counts.entry(resource.key.kind).or_default() += 1;
    }

    let row = |(kind, desired): (&Kind, &usize)| {
        let steps = || observation.plan.steps.iter().filter(|step| step.kind() == *kind);
        let missing = steps().filter(|step| matches!(step.action, StepAction::Create { .. })).count();
        let changed = steps().filter(|step| changes_existing(&step.action)).count();
        let not_ready = observation.observed.of(*kind).filter_map(|found| match &found.condition {
            ResourceStatus::Ready | ResourceStatus::Gone => None,
            ResourceStatus::Pending { state } | ResourceStatus::Deleting { state } => {
                Some(format!("{} {state}", found.id))
            }
            ResourceStatus::Failed { reason } => Some(format!("{} failed: {reason}", found.id)),
        });
        ResourceKindRow {
            kind: pluralize_kind(*kind, *desired),
            desired: *desired,
            existing: desired.saturating_sub(missing),
            changed,
            not_ready: not_ready.collect(),
        }
    };
    desired_counts.iter().map(row).collect()
}

/// Returns the reasons for the verdict on the resources: denied reads, lost or leftover data, and counts of problems.
fn describe_resource_problems(rows: &[ResourceKindRow], observation: &ObservedPlan, is_data_lost: bool) -> Vec<String> {
    let ObservedPlan { observed, plan, .. } = observation;
    let mut reasons: Vec<String> =
        observed.unseen.iter().map(|unseen| format!("{} was refused: {}", unseen.action, unseen.reason)).collect();
    let existing_count = existing_kinds(observed).count();
    if is_data_lost {
        reasons.push(format!("its data is lost: {}", lost_data::EVIDENCE));
    } else if existing_count > 0 && is_absent(observed) {
        let kept = crate::ui::pluralize(existing_count, "resource");
        reasons.push(format!("only its data remains ({kept}); kvctl cluster up reuses it"));
    }

    reasons.extend(describe_problem_counts(rows, plan));
    reasons
}

/// Returns a phrase such as "2 missing" for each problem that at least one resource has.
fn describe_problem_counts(rows: &[ResourceKindRow], plan: &Plan) -> Vec<String> {
    let missing: usize = rows.iter().map(|row| row.desired - row.existing).sum();
    // The changes are counted in the plan, because an extra resource may be of a kind that has no row.
    let changed = plan.steps.iter().filter(|step| changes_existing(&step.action)).count();
    let blocked = describe_blockers(plan).len();
    let waiting: usize = rows.iter().map(|row| row.not_ready.len()).sum();

    let counts = [(missing, "missing"), (changed, "not as desired"), (waiting, "not ready"), (blocked, "blocked")];
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}")).collect()
}

fn evaluate_resources(
    rows: &[ResourceKindRow],
    observation: &ObservedPlan,
    maintenance: &MaintenanceReport,
) -> AwsVerdict {
    let has_denied_reads = !observation.observed.unseen.is_empty();
    if has_denied_reads {
        return AwsVerdict::UNKNOWN;
    }
    if is_absent(&observation.observed) {
        return AwsVerdict::ABSENT;
    }
    let healthy = observation.plan.is_empty()
        && rows.iter().all(|row| row.not_ready.is_empty())
        && !maintenance.notices.iter().any(MaintenanceNotice::is_failure);
    if healthy { AwsVerdict::HEALTHY } else { AwsVerdict::DEGRADED }
}
