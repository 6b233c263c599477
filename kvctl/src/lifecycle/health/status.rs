//! The report of `cluster status`: the verdict, one line for each node, and each condition with its advice.
//!
//! `health` fetches the verdict and `verdict` adds the state of the processes. Local clusters, hosts and `remote` share
//! this report. Nothing is changed.

use std::collections::{BTreeMap, BTreeSet};

use infra::processes::ObservedProcess;
use infra::topology::{NodeName, Topology};
use kvnode_api::health::CredentialTopic;
use kvnode_api::types::{
    Advice, Availability, Condition, HealthDocument, NextFailure, NodeDocument, NodeHealth, RingChangeDocument,
    Severity, Transfer, times,
};
use serde::Serialize;

use super::last_backup::LastBackup;
use super::store_summary::StoreSummary;
use super::verdict::{self, HealthEvaluation, StatusVerdict};
use super::{EndpointView, HealthSurvey, certificates, render, single_copy};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health;
use crate::lifecycle::unfinished::{Unfinished, UnfinishedReport};
use crate::nodes::clients::{NodeClients, configured_endpoint};
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::certificate_plan::CertificatePlan;
use crate::ui::Tone;
use crate::ui::table::{draw_ranked_table, format_age, format_bytes};

/// Subcommands that need the cluster's state directory.
const COMMANDS_NEEDING_STATE: [&str; 4] = ["cluster up", "logs", "certs", "token"];

#[derive(Serialize)]
struct StatusReport<'a, H> {
    cluster: &'a str,
    verdict: StatusVerdict,
    certain: bool,
    reasons: &'a [String],
    formed: bool,
    epoch: u64,
    replicas: usize,
    partitions: PartitionAvailability,
    /// Details from the cluster's health document; absent if no node responded.
    #[serde(flatten)]
    details: Option<HealthDetails<'a>>,
    /// The ring change in progress; absent on a stable ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<&'a RingChangeDocument>,
    #[serde(flatten)]
    unfinished: UnfinishedReport,
    nodes: &'a [NodeStatusRow],
    /// The status of each host, if the cluster uses the hosts provider.
    #[serde(skip_serializing_if = "<[H]>::is_empty")]
    hosts: &'a [H],
}

#[derive(Serialize, Default)]
struct PartitionAvailability {
    total: usize,
    without_quorum: usize,
    /// Partitions that the worst single failure would leave without a quorum.
    at_risk: usize,
    unwritable: usize,
}

/// The parts of the health document that JSON output passes on.
#[derive(Serialize)]
pub(crate) struct HealthDetails<'a> {
    next_failure: &'a NextFailure,
    conditions: &'a [Condition],
    transfers: &'a [Transfer],
    last_backup: Option<LastBackup>,
}

/// One node's row in the status report.
#[derive(Serialize, Default)]
pub(crate) struct NodeStatusRow {
    pub(crate) name: String,
    pub(crate) zone: String,
    pid: Option<u32>,
    api: String,
    peer: String,
    gossip: String,
    pub(crate) state: String,
    pub(crate) seconds: Option<u64>,
    pub(crate) version: Option<String>,
    pub(crate) data_bytes: Option<u64>,
    pub(crate) hints: Option<u64>,
    epoch: Option<u64>,
    #[serde(flatten)]
    pub(crate) store: StoreSummary,
    /// The reason that the node's earlier store was quarantined.
    #[serde(skip_serializing_if = "Option::is_none")]
    put_aside: Option<String>,
    /// How far the node's clock is ahead in microseconds, if it disagrees with most other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    wrong_clock: Option<i64>,
}

/// Returns the exit code for the verdict.
pub(crate) fn verdict_exit_code(assessment: &ClusterAssessment) -> Exit {
    match (assessment.evaluation.certain, assessment.evaluation.verdict) {
        (false, _) => Exit::Undetermined,
        (true, StatusVerdict::Healthy) => Exit::Ok,
        (true, _) => Exit::Findings,
    }
}

/// The state of a cluster, ready to be printed.
pub(crate) struct ClusterAssessment {
    pub(crate) cluster: String,
    pub(crate) evaluation: HealthEvaluation,
    pub(crate) rows: Vec<NodeStatusRow>,
    /// The nodes that responded, the best view first.
    pub(crate) views: Vec<EndpointView>,
    replicas: usize,
    change: Option<RingChangeDocument>,
    /// Whether this machine has the cluster's state directory.
    pub(crate) is_managed: bool,
    /// The advice if no node responds because certificates have expired.
    pub(crate) expiry_advice: Option<String>,
    pub(crate) unfinished: Unfinished,
}

impl ClusterAssessment {
    /// Assesses a cluster that this machine manages. `processes` holds the observed state of each node's process.
    pub(crate) async fn from_processes(
        cluster: &str,
        topology: &Topology,
        processes: &BTreeMap<NodeName, ObservedProcess>,
        clients: &NodeClients,
    ) -> Self {
        let processes = processes.iter().filter(|(name, _)| topology.node(name).is_some());
        let processes: BTreeMap<NodeName, ObservedProcess> =
            processes.map(|(name, process)| (name.clone(), process.clone())).collect();

        let survey = health::survey_nodes(clients.all().map(|(_, client)| client.clone()).collect()).await;
        let zones = topology.nodes().iter().map(|node| node.zone.as_str()).collect();
        let (health, views) = check_against_layout(survey, &zones);
        let mut assessment = Self::new(cluster, verdict::evaluate(health, &processes), views).await;

        assessment.rows = rows_in_layout_order(assessment.rows, topology, &processes);

        Self { replicas: usize::from(topology.draft().replicas), is_managed: true, ..assessment }
    }

    /// Assesses a managed cluster whose processes this machine cannot see. `zones` are the zones of its layout.
    #[cfg(feature = "aws")]
    pub(crate) async fn from_layout(
        cluster: &str,
        survey: Result<HealthSurvey, kvclient::Error>,
        zones: &BTreeSet<&str>,
    ) -> Self {
        let (health, views) = check_against_layout(survey, zones);
        let no_processes = BTreeMap::new();
        let assessment = Self::new(cluster, verdict::evaluate(health, &no_processes), views).await;
        Self { is_managed: true, ..assessment }
    }

    /// Assesses a cluster that is known only by its API.
    pub(crate) async fn from_api(cluster: &str, survey: HealthSurvey) -> Self {
        Self::new(cluster, verdict::evaluate(Ok(survey.health), &BTreeMap::new()), survey.views).await
    }

    /// Assesses a cluster that is known only by its API, after every request has failed with `reason`.
    pub(crate) async fn without_response(cluster: &str, reason: String) -> Self {
        let expiry_advice =
            certificates::reports_expiry(&reason).then(|| certificates::REMOTE_EXPIRY_ADVICE.to_owned());
        let evaluation = verdict::evaluate(Err(reason), &BTreeMap::new());
        Self { expiry_advice, ..Self::new(cluster, evaluation, Vec::new()).await }
    }

    /// Builds the assessment from the first of `views`, which is the best informed. Without health, it has no rows.
    async fn new(cluster: &str, evaluation: HealthEvaluation, views: Vec<EndpointView>) -> Self {
        let mut rows = Vec::new();
        let mut change = None;
        let mut replicas = 0;
        if let Some(health) = &evaluation.health
            && let Some(best) = views.first()
        {
            rows = health.nodes.iter().map(|node| node_status_row(health, node, &best.cluster.nodes)).collect();
            // The ring change is only a detail of the report, so it is left out if the request fails.
            change = best.client.ring().await.ok().and_then(|ring| ring.change);
            replicas = health.replicas;
        }
        Self {
            cluster: cluster.to_owned(),
            evaluation,
            rows,
            views,
            replicas,
            change,
            is_managed: false,
            expiry_advice: None,
            unfinished: Unfinished::default(),
        }
    }

    /// Adds what the state directory shows about the certificates and the nodes did not report.
    pub(crate) fn with_certificates(mut self, dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Self {
        if let Some(mut health) = self.evaluation.health.take() {
            let mut unreported = certificates::conditions(dir, plan);
            unreported.retain(|local| {
                health.conditions.iter().all(|reported| CredentialTopic::of(reported) != CredentialTopic::of(local))
            });
            health.conditions.append(&mut unreported);

            // The new conditions may change the verdict. The problems of the processes are already in `health`.
            let no_processes = BTreeMap::new();
            self.evaluation = verdict::evaluate(Ok(health), &no_processes);
        } else if let Some((cause, advice)) = certificates::describe_expired(dir, plan) {
            // No node reported its health, and the expired certificate is the likely cause.
            self.evaluation.reasons.insert(0, cause);
            self.expiry_advice = Some(advice);
        } else if self.evaluation.reasons.iter().any(|reason| certificates::reports_expiry(reason)) {
            self.expiry_advice = Some("renew the certificates: kvctl certs renew".to_owned());
        }
        self
    }

    /// Warns of risks that do not affect the verdict.
    pub(crate) fn print_warnings(&self, session: &Session) {
        self.warn_of_single_copy(session);
        self.unfinished.warn(session);
    }

    pub(crate) fn warn_of_single_copy(&self, session: &Session) {
        if let Some(warning) =
            self.health().and_then(|health| single_copy::warning(health.replicas, health.nodes.len()))
        {
            session.ui.warn(warning);
        }
    }

    /// Whether the cluster has a report from a node.
    #[cfg(feature = "aws")]
    pub(crate) fn responds(&self, node: &NodeName) -> bool {
        self.health().iter().flat_map(|health| &health.nodes).any(|it| it.name == node.as_str() && it.report.is_some())
    }

    pub(crate) fn health(&self) -> Option<&HealthDocument> {
        self.evaluation.health.as_ref()
    }

    pub(crate) fn details(&self) -> Option<HealthDetails<'_>> {
        let HealthDocument { next_failure, conditions, transfers, .. } = self.health()?;
        Some(HealthDetails {
            next_failure,
            conditions,
            transfers,
            last_backup: self.health().and_then(LastBackup::from_health),
        })
    }

    /// Prints the assessment as JSON, with a row for each of `hosts`. `formed` is whether the ring was formed.
    pub(crate) fn print_json(
        &self,
        session: &Session,
        formed: bool,
        hosts: &[impl Serialize],
    ) -> Result<(), CommandError> {
        session.ui.json(&StatusReport {
            cluster: &self.cluster,
            verdict: self.evaluation.verdict,
            certain: self.evaluation.certain,
            reasons: &self.evaluation.reasons,
            formed,
            epoch: self.health().map_or(0, |health| health.epoch),
            replicas: self.replicas,
            partitions: self.health().map(partition_availability).unwrap_or_default(),
            details: self.details(),
            change: self.change.as_ref(),
            unfinished: self.unfinished.report(),
            nodes: &self.rows,
            hosts,
        })
    }

    /// Prints the verdict, a line for each node, the last backup, and the conditions with their advice.
    pub(crate) fn draw(&self, session: &Session) -> Result<(), CommandError> {
        session.ui.advise(self.headline(session))?;
        if self.rows.is_empty() { self.draw_advice(session) } else { self.draw_nodes(session) }
    }

    /// Prints a line for each node, the last backup, and the conditions with their advice.
    pub(crate) fn draw_nodes(&self, session: &Session) -> Result<(), CommandError> {
        let rows: Vec<[String; 12]> = self.rows.iter().map(row_cells).collect();
        let headings =
            ["zone", "node", "state", "since", "pid", "api", "data", "hints", "version", "keys", "free", "engine"];
        // These are indexes into `headings`. A narrow terminal loses the last ones first: engine, api, pid.
        let columns_by_importance = [1, 2, 0, 10, 9, 3, 6, 7, 8, 4, 5, 11];
        session.ui.line(draw_ranked_table(headings, columns_by_importance, &rows))?;
        if let Some(backup) = self.health().and_then(LastBackup::from_health) {
            session.ui.line(backup.text())?;
        }

        self.draw_advice(session)
    }

    /// Prints the conditions, and the next command to try if a certificate has expired or the cluster is unhealthy.
    fn draw_advice(&self, session: &Session) -> Result<(), CommandError> {
        let conditions = self.condition_lines();
        if !conditions.is_empty() {
            session.ui.advise(format!("\n{}", conditions.join("\n")))?;
        }
        if let Some(advice) = &self.expiry_advice {
            session.ui.advise(advice)?;
        } else if matches!(self.evaluation.verdict, StatusVerdict::Degraded | StatusVerdict::Unavailable) {
            session.ui.note(match (self.is_managed, self.health()) {
                (true, Some(_)) => "see the node logs: kvctl logs",
                (true, None) => "start the nodes: kvctl cluster up        see their logs: kvctl logs",
                (false, _) => "further checks: kvctl doctor",
            });
        }
        Ok(())
    }

    /// The verdict with its reasons, and a line for each rebuild or move.
    pub(crate) fn headline(&self, session: &Session) -> String {
        let HealthEvaluation { verdict, certain, reasons, health } = &self.evaluation;
        let caveat = if *certain { "" } else { " (not certain: too few nodes could be asked)" };
        let (tone, text) = match (verdict, health) {
            (StatusVerdict::Healthy, Some(health)) => (Tone::Good, health.summary.clone()),
            (StatusVerdict::Stopped, _) => (Tone::Warning, "every node is stopped; start: kvctl cluster up".to_owned()),
            (StatusVerdict::Degraded, _) => (Tone::Warning, reasons.join("; ")),
            _ => (Tone::Bad, reasons.join("; ")),
        };

        let backlog = self.backlog_note();
        let transfers = self.transfer_lines().into_iter().map(|line| format!("\n{line}"));
        let label = session.ui.paint(tone, verdict.label());
        format!("{label}{backlog}  {}: {text}{caveat}{}", self.cluster, transfers.collect::<String>())
    }

    /// Describes the writes that a healthy cluster has yet to deliver to replicas (hints). It is empty otherwise.
    fn backlog_note(&self) -> String {
        let undelivered_writes: u64 = self.rows.iter().filter_map(|row| row.hints).sum();
        match (self.evaluation.verdict, undelivered_writes) {
            (StatusVerdict::Healthy, 1) => ", catching up: 1 write to deliver".to_owned(),
            (StatusVerdict::Healthy, hints @ 2..) => format!(", catching up: {hints} writes to deliver"),
            _ => String::new(),
        }
    }

    /// Renders a line for each data rebuild or move.
    pub(crate) fn transfer_lines(&self) -> Vec<String> {
        self.health().into_iter().flat_map(|health| &health.transfers).map(render::transfer_progress).collect()
    }

    /// Renders two lines per condition: its summary and cause, then the advice.
    pub(crate) fn condition_lines(&self) -> Vec<String> {
        let Some(health) = self.health() else { return Vec::new() };
        let lines = health.conditions.iter().flat_map(|condition| {
            let Condition { summary, cause, since, advice, severity, .. } = condition;
            let mark = if *severity == Severity::Warning { '✘' } else { '·' };
            let lasted = format_age(seconds_between(since, &health.at).unwrap_or(0));
            [format!("{mark} {summary}, for {lasted}: {cause}"), format!("  {}", self.format_advice(advice))]
        });
        lines.collect()
    }

    /// Renders advice, with its commands only if they work from this machine.
    pub(crate) fn format_advice(&self, advice: &Advice) -> String {
        let Advice { action, commands } = self.usable_advice(advice);
        if commands.is_empty() { action } else { format!("{action}: {}", commands.join("; then ")) }
    }

    /// Replaces commands that do not work from this machine by the places where they do.
    pub(crate) fn usable_advice(&self, advice: &Advice) -> Advice {
        let needs_state_dir = |command: &String| {
            let Some((_program, arguments)) = command.split_once(' ') else { return false };
            COMMANDS_NEEDING_STATE.iter().any(|subcommand| arguments.starts_with(subcommand))
        };
        if self.is_managed || !advice.commands.iter().any(needs_state_dir) {
            return advice.clone();
        }
        let places = "on its host, with Compose or Helm, or from the machine that made the cluster";
        Advice { action: format!("{} ({places})", advice.action), commands: Vec::new() }
    }
}

/// Counts the partitions that are unavailable, and those at risk: one more node failure would stop their reads.
fn partition_availability(health: &HealthDocument) -> PartitionAvailability {
    let Availability { partitions, unreadable, unwritable, .. } = health.availability;
    let at_risk = health.next_failure.node_stops_reads;
    PartitionAvailability { total: partitions, without_quorum: unreadable, at_risk, unwritable }
}

/// Splits a survey into the health (or the error), checked against the layout's zones, and the nodes' views.
fn check_against_layout(
    survey: Result<HealthSurvey, kvclient::Error>,
    zones: &BTreeSet<&str>,
) -> (Result<HealthDocument, String>, Vec<EndpointView>) {
    match survey {
        Ok(HealthSurvey { mut health, views, .. }) => {
            verdict::warn_of_unused_zones(&mut health, zones);
            (Ok(health), views)
        }
        Err(error) => (Err(error.to_string()), Vec::new()),
    }
}

/// Finds a member by name, preferring the one in the ring. A name occurs twice if a node lost its store and returned
/// with a new id.
pub(crate) fn find_member<'a>(nodes: &'a [NodeDocument], name: &str) -> Option<&'a NodeDocument> {
    nodes.iter().filter(|node| node.name == name).max_by_key(|node| node.in_ring)
}

fn node_status_row(health: &HealthDocument, node: &NodeHealth, members: &[NodeDocument]) -> NodeStatusRow {
    let report = node.report.as_ref();
    let member = members.iter().find(|member| member.id == node.id);

    let uptime_seconds = report.map(|report| report.uptime_seconds);
    let seconds_in_state = member.and_then(|member| seconds_between(&member.since, &health.at));
    NodeStatusRow {
        name: node.name.clone(),
        zone: node.zone.clone(),
        pid: report.map(|report| report.pid),
        api: format!("https://{}", node.api),
        peer: member.map(|member| member.peer.clone()).unwrap_or_default(),
        gossip: member.map(|member| member.gossip.clone()).unwrap_or_default(),
        state: node.status.clone(),
        seconds: uptime_seconds.or(seconds_in_state),
        version: Some(node.version.clone()).filter(|version| !version.is_empty()),
        data_bytes: report.map(|report| report.store_bytes),
        hints: Some(node.hints),
        epoch: report.map(|report| report.epoch),
        store: report.map(StoreSummary::from_report).unwrap_or_default(),
        put_aside: report.and_then(|report| report.quarantine.clone()),
        wrong_clock: clock_error_micros(health, node),
    }
}

/// Returns how far the node's clock is ahead, or `None` unless it is reported as wrong.
fn clock_error_micros(health: &HealthDocument, node: &NodeHealth) -> Option<i64> {
    // Clock offsets are relative to the reporting node, whose own clock may be the wrong one. A wrong clock is
    // therefore measured against a correct one.
    let correct_clock = health.nodes.iter().filter_map(|other| other.clock).find(|clock| !clock.wrong);
    let reference_micros = correct_clock.map_or(0, |clock| clock.ahead_micros);
    let wrong_clock = node.clock.filter(|clock| clock.wrong);
    wrong_clock.map(|clock| clock.ahead_micros.saturating_sub(reference_micros))
}

/// Returns a row for each node of the layout, with its configured addresses and its process. Reported nodes that the
/// layout lacks come last.
fn rows_in_layout_order(
    mut reported_rows: Vec<NodeStatusRow>,
    topology: &Topology,
    processes: &BTreeMap<NodeName, ObservedProcess>,
) -> Vec<NodeStatusRow> {
    let mut rows = Vec::new();
    for node in topology.nodes() {
        let reported = reported_rows
            .iter()
            .position(|row| row.name == node.name.as_str())
            .map(|index| reported_rows.remove(index));
        let row = reported.unwrap_or_else(|| NodeStatusRow {
            name: node.name.to_string(),
            zone: node.zone.to_string(),
            state: "unknown".to_owned(),
            ..NodeStatusRow::default()
        });
        let row = NodeStatusRow {
            api: configured_endpoint(node),
            peer: node.peer.to_string(),
            gossip: node.gossip.to_string(),
            ..row
        };
        rows.push(with_process(row, processes.get(&node.name)));
    }
    rows.append(&mut reported_rows);
    rows
}

/// Overrides a row's state, pid and uptime with what this machine has observed of the node's process.
fn with_process(row: NodeStatusRow, observed: Option<&ObservedProcess>) -> NodeStatusRow {
    // Just after a process has ended, its peers still report how long it has run.
    let is_down_for_peers = ["dead", "stopped", "suspect"].contains(&row.state.as_str());
    let own_state = observed.and_then(verdict::process_state);
    let has_just_ended = matches!(own_state, Some("dead" | "stopped")) && !is_down_for_peers;

    let state = own_state.map_or(row.state, str::to_owned);
    let (pid, seconds) = match observed {
        // A pid of 0 means that the pid is not known.
        Some(ObservedProcess::Running { pid, age, .. }) if *pid > 0 => (Some(*pid), Some(age.as_secs())),
        Some(ObservedProcess::Unrecorded { pid }) => (Some(*pid), row.seconds),
        _ => (row.pid, row.seconds.filter(|_| !has_just_ended)),
    };
    NodeStatusRow { pid, state, seconds, ..row }
}

/// None if a time is not RFC 3339, or is the zero that stands for an unknown one.
fn seconds_between(earlier: &str, later: &str) -> Option<u64> {
    let earlier = times::parse_moment(earlier).filter(|micros| *micros > 0)?;
    Some(times::parse_moment(later)?.saturating_sub(earlier) / 1_000_000)
}

fn row_cells(row: &NodeStatusRow) -> [String; 12] {
    let [keys, free, engine] = row.store.cells();
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        row.zone.clone(),
        row.name.clone(),
        row.state.clone(),
        or_dash(row.seconds.map(format_age)),
        or_dash(row.pid.map(|pid| pid.to_string())),
        row.api.clone(),
        or_dash(row.data_bytes.map(format_bytes)),
        or_dash(row.hints.map(|hints| hints.to_string())),
        or_dash(row.version.clone()),
        keys,
        free,
        engine,
    ]
}
