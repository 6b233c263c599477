//! `cluster plan` on this machine.
//!
//! It reads the state directory and queries the nodes. It takes no lock and changes nothing.

use std::path::PathBuf;

use infra::processes::{LocalObservation, ProcessAction, ProcessBlocker, ProcessPlan};
use infra::topology::NodeName;
use serde::Serialize;

use super::control::{launch, observe, ports};
use super::lost_data;
use super::target::{self, LocalTarget};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::ring::resize::ResizePlan;
use crate::lifecycle::{certificates, partitions};
use crate::nodes::daemon;
use crate::nodes::process::ProcessRecord;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::ui::Tone;

#[derive(Serialize)]
struct LocalPlanReport<'a> {
    cluster: &'a str,
    changes: bool,
    forms_ring: bool,
    blockers: Vec<String>,
    steps: Vec<LocalPlanStep<'a>>,
    ports_taken: Vec<String>,
    /// The ring change, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    ring: Option<&'a ResizePlan>,
    #[serde(skip_serializing_if = "SettingsPlan::is_empty")]
    node_settings: &'a SettingsPlan,
}

#[derive(Serialize)]
struct LocalPlanStep<'a> {
    node: &'a str,
    zone: &'a str,
    action: String,
    because: &'a str,
    disruptive: bool,
}

pub(crate) async fn run(session: &Session, request: &ClusterRequest) -> Result<Exit, CommandError> {
    let target = target::resolve(session, request)?;
    partitions::warn_for_topology(session, &target.desired);
    preview(session, &target).await
}

/// Prints what `up` would do.
pub(super) async fn preview(session: &Session, target: &LocalTarget) -> Result<Exit, CommandError> {
    let mut process_plan = make_plan(target).await;
    if let Some(lost) = lost_data::find(&target.dir, target.saved.as_ref(), &target.topology).await? {
        lost.warn(session);
        // `up` starts no node unless the operator has accepted the loss, so every step is shown as blocked.
        let up_would_refuse = lost.require_consent(session).is_err();
        if up_would_refuse {
            let blocked = process_plan.steps.drain(..).map(|step| ProcessBlocker::Lost { node: step.node });
            process_plan.blockers.extend(blocked);
        }
    }
    show(session, target, &process_plan, &target.preview_resize().await)
}

/// Observes the cluster's processes and plans the changes.
pub(super) async fn make_plan(target: &LocalTarget) -> ProcessPlan {
    let observation = match &target.saved {
        Some(saved) => {
            observe::observe_nodes(&target.dir, saved, &target.topology, launch::MachineResources::observe()).await
        }
        None => unstarted_cluster_observation(target),
    };
    ProcessPlan::between(&target.topology, &observation)
}

fn unstarted_cluster_observation(target: &LocalTarget) -> LocalObservation {
    let absent = |node: &infra::topology::TopologyNode| (node.name.clone(), infra::processes::ObservedProcess::Absent);
    LocalObservation { nodes: target.topology.nodes().iter().map(absent).collect(), formed: false }
}

/// Prints a plan. The exit code shows whether it has changes.
fn show(
    session: &Session,
    target: &LocalTarget,
    process_plan: &ProcessPlan,
    resize_plan: &ResizePlan,
) -> Result<Exit, CommandError> {
    certificates::note_due(session, &target.dir, CertificatePlan::of_topology(&target.topology));
    let settings_plan = target.preview_settings();
    let changes_only_settings = process_plan.is_empty() && resize_plan.is_empty() && !settings_plan.is_empty();
    let unchanged = process_plan.is_empty() && resize_plan.is_empty() && settings_plan.is_empty();
    let ports_taken: Vec<String> = port_conflicts(target, process_plan).iter().map(ToString::to_string).collect();

    if session.is_machine_readable() {
        session.ui.json(&LocalPlanReport {
            cluster: target.dir.cluster().as_str(),
            changes: !unchanged,
            forms_ring: process_plan.forms_ring,
            blockers: process_plan.blockers.iter().map(ToString::to_string).collect(),
            steps: process_plan.steps.iter().map(step_document).collect(),
            ports_taken,
            ring: if resize_plan.is_empty() { None } else { Some(resize_plan) },
            node_settings: &settings_plan,
        })?;
    } else {
        session.ui.line(if changes_only_settings {
            format!("{}  {}: node settings", session.ui.paint(Tone::Warning, "CHANGES"), target.dir.cluster())
        } else {
            headline(session, target, process_plan, resize_plan)
        })?;
        let ring_lines = resize_plan.to_string().lines().map(str::to_owned).collect();
        for line in [ports_taken, ring_lines, settings_plan.lines()].concat() {
            session.ui.line(format!("  {line}"))?;
        }
    }

    Ok(if unchanged { Exit::Ok } else { Exit::Findings })
}

fn headline(session: &Session, target: &LocalTarget, process_plan: &ProcessPlan, resize_plan: &ResizePlan) -> String {
    let (verdict, details) = verdict_and_details(process_plan, resize_plan);

    let tone = if process_plan.is_empty() && resize_plan.is_empty() {
        Tone::Good
    } else if process_plan.blockers.is_empty() {
        Tone::Warning
    } else {
        Tone::Bad
    };
    format!("{}  {}: {details}", session.ui.paint(tone, &verdict), target.dir.cluster())
}

/// Returns the verdict on both plans, and the text that follows it.
fn verdict_and_details(process_plan: &ProcessPlan, resize_plan: &ResizePlan) -> (String, String) {
    let only_ring_changes = process_plan.is_empty() && !resize_plan.is_empty();
    if only_ring_changes {
        let details = match resize_plan.stop.len() {
            0 => "the ring will be changed".to_owned(),
            leaving => format!("{leaving} of {} nodes to remove", process_plan.steps.len()),
        };
        return ("CHANGES".to_owned(), details);
    }

    // The process plan's text begins with its verdict and two spaces.
    let text = process_plan.to_string();
    let (verdict, details) = text.split_once("  ").unwrap_or((&text, ""));
    (verdict.to_owned(), details.to_owned())
}

fn step_document(step: &infra::processes::ProcessStep) -> LocalPlanStep<'_> {
    LocalPlanStep {
        node: step.node.as_str(),
        zone: step.zone.as_str(),
        action: step.action.to_string(),
        because: &step.because,
        disruptive: step.risk == infra::processes::ProcessRisk::Disruptive,
    }
}

/// Returns the port conflicts of nodes to be started or restarted, ignoring ports that a node already holds itself.
pub(super) fn port_conflicts(target: &LocalTarget, process_plan: &ProcessPlan) -> Vec<ports::PortConflict> {
    let mut needed = Vec::new();
    for step in &process_plan.steps {
        let Some(node) = target.topology.node(&step.node) else { continue };
        match step.action {
            ProcessAction::Start => needed.extend(ports::node_addresses(node)),
            ProcessAction::Restart { .. } => {
                // The node holds the addresses on its command line. If that is unknown, all its addresses are checked.
                let arguments = recorded_arguments(target, &node.name);
                let sockets = ports::node_addresses(node).into_iter();
                needed.extend(sockets.filter(|socket| !arguments.contains(&socket.address.to_string())));
            }
            ProcessAction::Keep | ProcessAction::Await | ProcessAction::Adopt { .. } => {}
        }
    }
    ports::find_conflicts(needed)
}

/// Returns the arguments that a node was started with, or none if its process record is missing or unreadable.
fn recorded_arguments(target: &LocalTarget, node: &NodeName) -> Vec<String> {
    let record = ProcessRecord::load(&target.dir.process_file(node)).ok().flatten();
    record.map(|record| record.arguments).unwrap_or_default()
}

/// Finds the kvnode binary: the given one, else the cluster's saved one, else the default.
pub(super) fn find_binary(
    session: &Session,
    target: &LocalTarget,
    named: Option<&std::path::Path>,
) -> Result<PathBuf, daemon::Error> {
    let saved_binary = target.saved.as_ref().and_then(|saved| saved.program.clone());
    let named = named.map(std::path::Path::to_owned).or(saved_binary);
    daemon::find_binary(named.as_deref(), &session.settings.search_path)
}
