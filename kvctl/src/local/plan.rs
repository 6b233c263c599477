//! `cluster plan` on this machine.
//!
//! It reads the state directory and queries the nodes. It takes no lock and changes nothing.

use std::path::{Path, PathBuf};

use infra::plan::Risk;
use infra::processes::{LocalObservation, ProcessAction, ProcessBlocker, ProcessPlan, ProcessRisk, ProcessStep};
use infra::spec::Specification;
use infra::topology::{NodeName, Topology};
use serde::Serialize;

use super::control::{launch, observe, ports};
use super::lost_data;
use super::target::{self, LocalTarget};
use crate::error::CommandError;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, PlanBasis, Subject, revision};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::ring::resize::ResizePlan;
use crate::lifecycle::{certificates, node_settings, partitions};
use crate::nodes::daemon;
use crate::nodes::process::ProcessRecord;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::check_private;
use crate::tools::digest;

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

/// The steps of `up` for the processes and the ring.
pub(super) struct LocalSteps {
    pub(super) processes: ProcessPlan,
    pub(super) resize: ResizePlan,
}

pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let target = resolve_and_check(session, request)?;
    let mut steps = LocalSteps::observe(&target).await;
    let mut plan = steps.to_plan(session, &target, up)?;

    if let Some(lost) = lost_data::find(&target.dir, target.saved.as_ref(), &target.topology).await? {
        lost.warn(session);
        // `up` starts no node unless the operator has accepted the loss, so every step is shown as blocked.
        let up_would_refuse = lost.require_consent(session).is_err();
        if up_would_refuse {
            let blocked = steps.processes.steps.drain(..).map(|step| ProcessBlocker::Lost { node: step.node });
            steps.processes.blockers.extend(blocked);
            plan = ClusterPlan { changes: plan.changes, ..steps.to_plan(session, &target, up)? };
        }
    }
    Ok(plan)
}

/// Loads the cluster, and refuses a specification with which its nodes could not start.
pub(super) fn resolve_and_check(session: &Session, request: &ClusterRequest) -> Result<LocalTarget, CommandError> {
    let target = target::resolve(session, request)?;
    partitions::warn_for_topology(session, &target.desired);
    certificates::check_api_certificate(&target.desired)?;
    if let Some(api) = &target.desired.draft().api_certificate {
        // The nodes read this file in place, and refuse to start if others can read it.
        check_private(Path::new(&api.key_file), 0o600)?;
    }
    Ok(target)
}

impl LocalSteps {
    pub(super) async fn observe(target: &LocalTarget) -> Self {
        Self { processes: plan_processes(target).await, resize: target.preview_resize().await }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.processes.is_empty() && self.resize.is_empty()
    }

    /// Returns these steps together with everything else that `up` changes in a local cluster.
    pub(super) fn to_plan(
        &self,
        session: &Session,
        target: &LocalTarget,
        up: &UpOptions,
    ) -> Result<ClusterPlan, CommandError> {
        let LocalTarget { dir, saved, topology, desired, declared } = target;
        let specification = Specification::Local(desired.clone());
        let basis = PlanBasis {
            specification: Some(specification.clone()),
            revision: revision::load(dir)?,
            is_new: saved.is_none(),
            ..PlanBasis::default()
        };
        let mut plan = ClusterPlan::new(dir.cluster().as_str(), basis);

        plan.changes.extend(self.processes.steps.iter().filter_map(to_change));
        if self.processes.forms_ring {
            plan.changes.push(Change::new(Subject::Data, Action::Create, "the ring"));
        }
        self.processes.blockers.iter().for_each(|blocker| plan.add_pending_blocker(&blocker.to_string()));
        self.resize.add_to(&mut plan);

        let recorded =
            saved.as_ref().and_then(|saved| Topology::parse(saved.next.clone().unwrap_or(saved.draft.clone())).ok());
        plan.add_specification(recorded.map(Specification::Local).as_ref(), &specification);
        let settings = target.preview_settings();
        node_settings::plan_resumption(&mut plan, dir, declared.as_ref());
        plan.add_settings(&settings, desired.draft().replicas);
        certificates::plan_renewal(&mut plan, dir, CertificatePlan::of_topology(topology));

        // Reading the binary takes a moment, so only a saved plan has its digest.
        if up.is_reviewed()
            && !self.is_empty()
            && let Ok(binary) = find_binary(session, target, up.kvnode.as_deref())
        {
            plan.basis.binaries.insert("kvnode".to_owned(), digest::sha256(&binary)?);
        }
        if up.dry_run {
            self.list_in(&mut plan, target, &settings);
        }
        Ok(plan)
    }

    /// Gives `plan` its text and its JSON fields.
    fn list_in(&self, plan: &mut ClusterPlan, target: &LocalTarget, settings: &SettingsPlan) {
        let Self { processes, resize } = self;
        let ports_taken: Vec<String> = port_conflicts(target, processes).iter().map(ToString::to_string).collect();

        // The text of the process plan begins with its verdict and two spaces.
        let text = format!("{processes}\n");
        let (headline, rows) = text.split_once('\n').unwrap_or_default();
        let listing = &mut plan.listing;
        listing.indent = "  ";
        listing.has_steps = !self.is_empty();
        listing.summary = match resize.stop.len() {
            _ if !processes.is_empty() || resize.is_empty() => {
                headline.split_once("  ").unwrap_or_default().1.to_owned()
            }
            0 => "the ring will be changed".to_owned(),
            leaving => format!("{leaving} of {} nodes to remove", processes.steps.len()),
        };
        let ring = resize.to_string();
        let details = ports_taken.iter().map(String::as_str).chain(ring.lines());
        listing.steps = details.fold(rows.to_owned(), |text, line| format!("{text}  {line}\n"));

        listing.set_fields(&LocalPlanReport {
            cluster: target.dir.cluster().as_str(),
            changes: !self.is_empty(),
            forms_ring: processes.forms_ring,
            blockers: processes.blockers.iter().map(ToString::to_string).collect(),
            steps: processes.steps.iter().map(step_document).collect(),
            ports_taken,
            ring: Some(resize).filter(|resize| !resize.is_empty()),
            node_settings: settings,
        });
    }
}

fn to_change(step: &ProcessStep) -> Option<Change> {
    let action = match step.action {
        ProcessAction::Keep => return None,
        ProcessAction::Await => Action::Wait,
        ProcessAction::Start => Action::Start,
        ProcessAction::Restart { .. } => Action::Restart,
        // The process was started by an `up` that ended before it could record it.
        ProcessAction::Adopt { .. } => Action::Finish,
    };
    let risk = if step.risk == ProcessRisk::Disruptive { Risk::Disruptive } else { Risk::Safe };
    Some(Change::new(Subject::Node, action, step.node.as_str()).with_risk(risk).with_detail(&step.because))
}

/// Observes the cluster's processes and plans the changes.
async fn plan_processes(target: &LocalTarget) -> ProcessPlan {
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

fn step_document(step: &ProcessStep) -> LocalPlanStep<'_> {
    LocalPlanStep {
        node: step.node.as_str(),
        zone: step.zone.as_str(),
        action: step.action.to_string(),
        because: &step.because,
        disruptive: step.risk == ProcessRisk::Disruptive,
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
    named: Option<&Path>,
) -> Result<PathBuf, daemon::Error> {
    let saved_binary = target.saved.as_ref().and_then(|saved| saved.program.clone());
    let named = named.map(Path::to_owned).or(saved_binary);
    daemon::find_binary(named.as_deref(), &session.settings.search_path)
}
