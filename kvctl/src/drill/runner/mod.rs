//! A drill: breaks nodes on purpose, measures the effect on clients, and repairs the nodes.
//!
//! They are repaired on every exit path, including Ctrl-C. The provider injects the fault, `drill::verdict` rates the
//! result, and the safety rules of a roll decide whether it may start.

mod load;

use std::time::Duration;

use infra::topology::{NodeName, Topology, TopologyNode};
use kvnode_runtime::clock;

use self::load::DrillWorkload;
use crate::bench::connection::LoadTarget;
use crate::drill::fault::{DrillFault, FaultInjector};
use crate::drill::pause::PauseReport;
use crate::drill::phases::{DrillPhases, DrillTimeline};
use crate::drill::verdict::{DrillVerdict, evaluate};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::action::{ActionError, OperatorLease};
use crate::nodes::clients::{configured_endpoint, read_credentials};
use crate::roll::limits::RollLimits;
use crate::roll::reason::UnsafeReason;
use crate::roll::releases;
use crate::roll::safety::{SafetyExceptions, blocking_reasons};
use crate::routes;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::ui::progress::ProgressTask;

/// Interval between observations of a recovering cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of clients, so that a drill measures the cluster and not kvctl.
const MAX_CONNECTIONS: usize = 256;

/// The failure to rehearse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrillScenario {
    ZoneLoss,
    NodeLoss,
    Partition,
    Pause,
}

/// Options of a drill.
#[derive(Debug)]
pub(crate) struct DrillOptions {
    pub(crate) scenario: DrillScenario,
    /// The zone or node to break; the default is the last one.
    pub(crate) target: Option<String>,
    /// Duration of the fault.
    pub(crate) fault_duration: Duration,
    /// Time measured before the fault and after the recovery.
    pub(crate) margin: Duration,
    pub(crate) connections: usize,
    /// Timeout of the recovery.
    pub(crate) timeout: Duration,
    pub(crate) accept_outage: bool,
    pub(crate) dry_run: bool,
}

/// The result of a drill that was not refused.
pub(crate) enum DrillOutcome {
    /// A dry run found the drill safe.
    Safe {
        what: String,
    },
    Done(Box<DrillResult>),
}

/// The measurements and the verdict of a finished drill.
pub(crate) struct DrillResult {
    /// A description of the fault, for example `the loss of zone c`.
    pub(crate) what: String,
    pub(crate) nodes: Vec<NodeName>,
    /// How the provider broke the nodes.
    pub(crate) done: String,
    pub(crate) phases: DrillPhases,
    pub(crate) moments: DrillTimeline,
    pub(crate) verdict: DrillVerdict,
    pub(crate) reasons: Vec<String>,
    pub(crate) pause: Option<PauseReport>,
}

/// A way to read a drill's target: as the name of a zone or of a node.
struct DrillTargetKind {
    noun: &'static str,
    is_match: fn(&TopologyNode, &str) -> bool,
}

const ZONE_TARGET: DrillTargetKind =
    DrillTargetKind { noun: "zone", is_match: |node, zone| node.zone.as_str() == zone };
const NODE_TARGET: DrillTargetKind =
    DrillTargetKind { noun: "node", is_match: |node, name| node.name.as_str() == name };

/// The fault to inject and the nodes that it affects.
pub(crate) struct DrillPlan<'a> {
    drill: &'a DrillOptions,
    fault: DrillFault,
    /// A description of the fault, for example `the loss of zone c`.
    what: String,
    nodes: Vec<NodeName>,
}

/// The endpoints that a drill's clients use.
pub(crate) struct DrillEndpoints {
    targets: Vec<LoadTarget>,
    /// Whether the fault affects the target with the same index.
    is_affected: Vec<bool>,
}

/// Checks that the drill is safe, then injects the fault under the lease while clients send requests, and rates it.
pub(crate) async fn run(
    session: &Session,
    injector: &impl FaultInjector,
    plan: &DrillPlan<'_>,
    clients: DrillEndpoints,
) -> Result<DrillOutcome, CommandError> {
    refuse_unsafe(injector, plan).await?;
    if plan.drill.dry_run {
        return Ok(DrillOutcome::Safe { what: plan.what.clone() });
    }

    // From here on, Ctrl-C only requests a stop, so that the nodes are still repaired.
    session.interruption.end_orderly();
    let lease = acquire_lease(injector, plan.drill).await?;

    let load = DrillWorkload::new(clients.targets, clients.is_affected);
    let injection = async {
        let result = run_phases(session, injector, plan, &load).await;
        load.stop();
        result
    };
    let traffic = async {
        match plan.fault {
            // A pause is evaluated from its own samples, so its count of lost writes is unused.
            DrillFault::Pause => (0, Some(load.run_for_pause(plan.drill.connections).await)),
            DrillFault::Crash | DrillFault::Cut => (load.run(plan.drill.connections).await, None),
        }
    };
    let (injection_result, (lost_writes, pause_samples)) = tokio::join!(injection, traffic);

    injector.release(&lease).await;
    let (timeline, fault_description) = injection_result?;

    let pause = pause_samples.map(|samples| samples.report_since(timeline.broken));
    let result = build_result(plan, &load, timeline, fault_description, lost_writes, pause);
    Ok(DrillOutcome::Done(Box::new(result)))
}

/// Takes the lease that excludes other operators for the whole drill.
async fn acquire_lease(injector: &impl FaultInjector, drill: &DrillOptions) -> Result<OperatorLease, CommandError> {
    let id = format!("drill-{}", clock::wall_micros());
    let lease = OperatorLease { id, holder: format!("kvctl drill (pid {})", std::process::id()) };

    // The lease must cover the fault, the normal traffic before and after it, and the wait for recovery.
    let lease_duration = drill.fault_duration + 2 * drill.margin + drill.timeout;
    let granted = injector.lease(&lease, lease_duration).await;
    granted.map_err(|refused| {
        let error = CommandError::new(Exit::Refused, refused.to_string()).hint("nothing was changed");
        if refused.has_other_holder() { error.contended() } else { error }
    })?;
    Ok(lease)
}

/// Rates a pause drill by its `pause` report, and any other drill by its requests and lost writes.
fn build_result(
    plan: &DrillPlan<'_>,
    load: &DrillWorkload,
    timeline: DrillTimeline,
    fault_description: String,
    lost_writes: usize,
    pause: Option<PauseReport>,
) -> DrillResult {
    let phases = DrillPhases::of(load.take_samples(), &timeline);
    let (verdict, reasons) = match &pause {
        Some(pause) => pause.evaluate(timeline.in_sync.is_some()),
        None => evaluate(&phases, &timeline, lost_writes, plan.drill.connections),
    };
    let what = plan.what.clone();
    let nodes = plan.nodes.clone();
    DrillResult { what, nodes, done: fault_description, phases, moments: timeline, verdict, reasons, pause }
}

impl<'a> DrillPlan<'a> {
    /// Validates the options, and resolves the drill's target to the nodes that get the fault.
    pub(crate) fn new(drill: &'a DrillOptions, topology: &Topology) -> Result<Self, CommandError> {
        let (fault, fault_name) = match drill.scenario {
            DrillScenario::ZoneLoss | DrillScenario::NodeLoss => (DrillFault::Crash, "the loss"),
            DrillScenario::Partition => (DrillFault::Cut, "the isolation"),
            DrillScenario::Pause => (DrillFault::Pause, "a pause"),
        };
        if fault == DrillFault::Pause && topology.nodes().len() == 1 {
            return Err(CommandError::usage("this drill sends requests through the other nodes, and there are none"));
        }
        if !(1..=MAX_CONNECTIONS).contains(&drill.connections) {
            return Err(CommandError::usage(format!("--connections must be from 1 to {MAX_CONNECTIONS}")));
        }

        let (target, nodes) = resolve_target(drill, topology)?;
        Ok(Self { drill, fault, what: format!("{fault_name} of {target}"), nodes })
    }

    /// Returns each node's endpoint with the cluster's credentials, and whether the fault affects it.
    pub(crate) fn clients(&self, dir: &ClusterDir, topology: &Topology) -> Result<DrillEndpoints, CommandError> {
        let (ca_pem, token) = read_credentials(dir)?;
        let endpoints: Vec<String> =
            topology.nodes().iter().map(|node| routes::resolve(&configured_endpoint(node))).collect();
        let is_affected = topology.nodes().iter().map(|node| self.nodes.contains(&node.name)).collect();
        Ok(DrillEndpoints { targets: LoadTarget::all(&endpoints, &ca_pem, &token)?, is_affected })
    }
}

/// Returns a description of the target, such as `zone c`, and its nodes. The default is the last node or its zone.
fn resolve_target(drill: &DrillOptions, topology: &Topology) -> Result<(String, Vec<NodeName>), CommandError> {
    let last_node = topology.nodes().last().expect("invariant: a topology has nodes");
    let (default_target, accepted_kinds) = match drill.scenario {
        DrillScenario::ZoneLoss => (last_node.zone.as_str(), vec![ZONE_TARGET]),
        DrillScenario::NodeLoss | DrillScenario::Pause => (last_node.name.as_str(), vec![NODE_TARGET]),
        DrillScenario::Partition => (last_node.zone.as_str(), vec![ZONE_TARGET, NODE_TARGET]),
    };
    let target = drill.target.as_deref().unwrap_or(default_target);

    for DrillTargetKind { noun, is_match } in &accepted_kinds {
        let matching = topology.nodes().iter().filter(|node| is_match(node, target));
        let nodes: Vec<NodeName> = matching.map(|node| node.name.clone()).collect();
        if !nodes.is_empty() {
            return Ok((format!("{noun} {target}"), nodes));
        }
    }

    let nouns: Vec<&str> = accepted_kinds.iter().map(|kind| kind.noun).collect();
    let message = format!("there is no {} {target} in cluster {}", nouns.join(" or "), topology.cluster());
    Err(CommandError::usage(message).hint("see: kvctl node list"))
}

/// Refuses a drill if the cluster is unhealthy, or if it would cause an outage that was not accepted. Transient
/// problems get a short time to clear first.
async fn refuse_unsafe(injector: &impl FaultInjector, plan: &DrillPlan<'_>) -> Result<(), CommandError> {
    let limits = RollLimits::default();
    let consent = SafetyExceptions { outage: plan.drill.accept_outage, ..SafetyExceptions::default() };
    let deadline = clock::monotonic_now() + limits.settle;
    loop {
        let observation = injector.observe().await;
        releases::refuse_old_observed(&observation)?;

        let already_unhealthy = false;
        let mut reasons = blocking_reasons(&observation, &plan.nodes, already_unhealthy, consent, &limits);
        if plan.drill.accept_outage {
            // Even with consent, a roll's rules excuse the loss of only one replica. A drill may take down more.
            reasons.retain(|reason| !is_outage(reason));
        }
        if reasons.is_empty() {
            return Ok(());
        }

        let is_worth_waiting = reasons.iter().all(UnsafeReason::is_transient) && clock::monotonic_now() < deadline;
        if !is_worth_waiting {
            return Err(refusal_error(plan, &reasons));
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}

fn refusal_error(plan: &DrillPlan<'_>, reasons: &[UnsafeReason]) -> CommandError {
    let lines: Vec<String> = reasons.iter().map(ToString::to_string).collect();
    let message = format!("{} cannot be simulated safely now: {}", plan.what, lines.join("\n"));
    let hint = if reasons.iter().all(is_outage) {
        "nothing was changed; to run the drill despite the outage: --accept-outage"
    } else {
        "nothing was changed; a drill needs a healthy cluster: kvctl cluster status"
    };
    CommandError::new(Exit::Refused, message).hint(hint)
}

/// Whether `--accept-outage` overrides this reason to refuse a drill.
const fn is_outage(reason: &UnsafeReason) -> bool {
    matches!(reason, UnsafeReason::Quorum { .. } | UnsafeReason::Copies { .. })
}

/// Runs the phases before, during and after the fault, and returns their times and a description of the fault. The
/// nodes are repaired on every path.
async fn run_phases(
    session: &Session,
    injector: &impl FaultInjector,
    plan: &DrillPlan<'_>,
    load: &DrillWorkload,
) -> Result<(DrillTimeline, String), CommandError> {
    let task = session.ui.progress().task(plan.what.clone());
    let fail = |error: ActionError| {
        task.failed("");
        CommandError::new(Exit::Partial, error.reason).hint("restore the affected nodes: kvctl cluster up")
    };

    let mut timeline = DrillTimeline::default();
    sleep_interruptibly(session, &task, "measuring normal traffic", plan.drill.margin).await;
    if session.interruption.is_requested() {
        return Err(CommandError::new(Exit::Interrupted, "interrupted").hint("no node was touched"));
    }

    timeline.broken = load.elapsed();
    let injection_result = injector.break_nodes(plan.fault, &plan.nodes, plan.drill.fault_duration).await;
    if injection_result.is_ok() {
        sleep_interruptibly(session, &task, "the fault is active", plan.drill.fault_duration).await;
    }

    // The repair runs even if the injection failed, because that may have broken some of the nodes.
    timeline.repaired = load.elapsed();
    let repair_result = injector.repair().await;
    let fault_description = injection_result.map_err(fail)?;
    repair_result.map_err(fail)?;
    if session.interruption.is_requested() {
        return Err(interrupted_after_repair(&task));
    }

    if await_recovery(session, injector, &task, plan.drill.timeout).await {
        timeline.in_sync = Some(load.elapsed());
    } else if session.interruption.is_requested() {
        return Err(interrupted_after_repair(&task));
    }

    sleep_interruptibly(session, &task, "measuring traffic after the repair", plan.drill.margin).await;
    timeline.ended = load.elapsed();
    task.done("repaired");
    Ok((timeline, fault_description))
}

fn interrupted_after_repair(task: &ProgressTask) -> CommandError {
    task.failed("interrupted; the nodes are repaired");
    CommandError::new(Exit::Interrupted, "interrupted").hint("the nodes are repaired")
}

/// Sleeps for `duration`, or until Ctrl-C.
async fn sleep_interruptibly(session: &Session, task: &ProgressTask, what: &str, duration: Duration) {
    task.waiting(what);
    tokio::select! {
        () = clock::sleep(duration) => {}
        () = session.interruption.wait() => {}
    }
}

/// Waits until the cluster has fully recovered. Returns false on a timeout or Ctrl-C.
async fn await_recovery(
    session: &Session,
    injector: &impl FaultInjector,
    task: &ProgressTask,
    timeout: Duration,
) -> bool {
    let deadline = clock::monotonic_now() + timeout;
    while clock::monotonic_now() < deadline && !session.interruption.is_requested() {
        let observation = injector.observe().await;
        let already_unhealthy = false;
        // With no node to take down, the safety rules report only the cluster's own problems.
        let problems =
            blocking_reasons(&observation, &[], already_unhealthy, SafetyExceptions::default(), &RollLimits::default());
        match problems.first() {
            None => return true,
            Some(reason) => task.waiting(&reason.to_string()),
        }
        clock::sleep(POLL_INTERVAL).await;
    }
    false
}
