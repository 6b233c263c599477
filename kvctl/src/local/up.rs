//! `cluster up` on this machine: observe, plan, check, then apply that plan.
//!
//! `infra::processes` plans and `local::control` acts; this file orders the steps. `restarts` handles nodes that are
//! serving.

mod restarts;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use infra::processes::{ProcessAction, ProcessPlan, ProcessStep};
use infra::topology::{NodeName, Topology, TopologyNode};
use kvnode_api::credentials::CERTIFICATE;
use kvnode_runtime::clock;
use nix::sys::signal::Signal;

use super::control::launch;
use super::control::ports;
use super::disruptions::LocalSettings;
use super::plan::LocalSteps;
use super::target::{self, LocalTarget};
use super::{data, down, lost_data, plan, report};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start;
use crate::lifecycle::deadline::UpDeadline;
use crate::lifecycle::node_settings::{self, SettingsRollout};
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{ClusterPlan, Subject, revision};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::ring::resize::RingResizer;
use crate::lifecycle::startup::ClusterStartup;
use crate::lifecycle::unfinished::Unfinished;
use crate::lifecycle::up_report::{UpOutcome, seconds_since};
use crate::lifecycle::{certificates, save_context};
use crate::nodes::clients::{NodeClients, configured_endpoint};
use crate::nodes::credentials::{ExpectedCredentials, fetch_metrics};
use crate::nodes::daemon;
use crate::nodes::daemon::StartedNode;
use crate::nodes::names::format_nodes;
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::roll::artifacts;
use crate::roll::releases;
use crate::roll::runner::journal_file;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::{ClusterLock, LocalClusterState, secrets};
use crate::ui::progress::{ProgressDisplay, ProgressTask};

/// The time that a restarting or leaving node gets to exit.
const RESTART_GRACE: Duration = Duration::from_secs(20);
/// The default timeout. A start takes seconds, and recovering a large store somewhat longer.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Added to the default timeout for each restart, because restarts are sequential.
const TIMEOUT_PER_RESTART: Duration = Duration::from_secs(30);
/// How often the process of an awaited node is checked.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Plans under the cluster's lock, and takes the steps of that plan.
pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    let began = clock::monotonic_now();
    let dir = plan::resolve_and_check(session, request)?.dir;
    save_context::check_writable(session, dir.cluster().as_str())?;
    let lock = dir.prepare()?;
    let rollout = &SettingsRollout::new(session, &dir, LocalSettings { session, request }, request.node_settings(), up);

    let (mut target, mut steps, mut plan) = make_plan(session, request, up).await?;
    let has_changes = !plan.is_empty();
    // A node that is drained or has an expired certificate looks hung, so the processes are planned again afterwards.
    let needs_preparation = plan.has(Subject::Certificate) || node_settings::is_interrupted(&dir, rollout.declared);
    if needs_preparation {
        revision::save(&dir, up.review.begin(&plan).as_deref())?;
        rollout.resume().await?;
    }
    renew_certificates(session, &target, &plan).await?;
    if needs_preparation {
        (target, steps, plan) = make_plan(session, request, up).await?;
    }

    refuse_blocked(&steps.processes)?;
    steps.resize.show_and_confirm(session, dir.cluster().as_str())?;
    if steps.is_empty() {
        revision::save(&dir, up.review.begin(&plan).as_deref())?;
        save_specification(&target, &plan)?;
    } else {
        refuse_old_members(&target).await?;
        let binary = find_binary(session, &target, request, up)?;
        refuse_taken_ports(&plan::port_conflicts(&target, &steps.processes), &target, request, up)?;

        let deadline = UpDeadline::new(began, up.timeout, default_timeout(&steps.processes));
        let progress = session.ui.progress();
        let run =
            LocalUpRun { session, up, target: &target, rollout, progress, deadline, revision: up.review.begin(&plan) };
        run.apply(&steps.processes, &binary, up.kvnode.as_ref(), &lock).await?;
        // The leaving nodes are gone now, so the context and the report must not list them.
        target.topology = target.desired.clone();
    }
    save_context::save(session, dir.cluster().as_str(), save_context::local_context(&dir, &target.topology))?;

    // The plan's own restarts have no canary, so the settings come last.
    let settings_changed = rollout.finish().await?;
    warn_of_unused_binary(session, &target, up.kvnode.as_deref());
    Ok(report::build(&target, has_changes || settings_changed, began))
}

/// Loads the cluster again, because another kvctl may have changed it before the lock was taken, and plans.
async fn make_plan(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<(LocalTarget, LocalSteps, ClusterPlan), CommandError> {
    let target = target::resolve(session, request)?;
    if let Some(lost) = lost_data::find(&target.dir, target.saved.as_ref(), &target.topology).await? {
        lost.require_consent(session)?;
    }
    let steps = LocalSteps::observe(&target).await;
    let plan = up.review.admit(session, steps.to_plan(session, &target, up)?)?;
    Ok((target, steps, plan))
}

/// A node that starts now may get today's kvnode, which must not join much older ones. Unusable credentials are left to
/// [`LocalUpRun::apply`], which names the remedy.
async fn refuse_old_members(target: &LocalTarget) -> Result<(), CommandError> {
    if target.saved.as_ref().is_some_and(|saved| saved.formed)
        && let Ok(clients) = NodeClients::new(&target.dir, &target.topology)
    {
        releases::refuse_old_members(&clients.members().await)?;
    }
    Ok(())
}

/// Warns of nodes that do not run the binary of `--kvnode`, which only a start gives them.
fn warn_of_unused_binary(session: &Session, target: &LocalTarget, given: Option<&Path>) {
    let Some(given) = given.filter(|given| given.is_file()) else { return };
    let runs_another = |node: &&TopologyNode| {
        process::find_for_node(&target.dir, &node.name)
            .is_some_and(|record| !artifacts::same_file(&record.program, given))
    };
    let others: Vec<NodeName> =
        target.topology.nodes().iter().filter(runs_another).map(|node| node.name.clone()).collect();
    if !others.is_empty() {
        session.ui.warn(format!(
            "warning: --kvnode restarts no node, so another binary runs on {}; to switch: kvctl rolling-restart --upgrade {}",
            format_nodes(&others),
            crate::advice::quote_path(given)
        ));
    }
}

fn default_timeout(process_plan: &ProcessPlan) -> Duration {
    let restarts =
        process_plan.steps.iter().filter(|step| matches!(step.action, ProcessAction::Restart { .. })).count();
    DEFAULT_TIMEOUT + TIMEOUT_PER_RESTART * u32::try_from(restarts).unwrap_or(u32::MAX)
}

/// Saves keys that affect no running node, such as the storage engine or the certificates' lifetime.
fn save_specification(target: &LocalTarget, plan: &ClusterPlan) -> Result<(), CommandError> {
    let Some(mut saved) = target.saved.clone().filter(|_| plan.has(Subject::Specification)) else { return Ok(()) };
    saved.reshape(target.desired.draft(), target.desired.draft());
    Ok(target.dir.save(&saved)?)
}

/// Renews the certificates if `plan` says so, and has the running nodes reload them.
async fn renew_certificates(
    session: &Session,
    LocalTarget { dir, topology, .. }: &LocalTarget,
    plan: &ClusterPlan,
) -> Result<(), CommandError> {
    if !certificates::renew_as_planned(session, dir, topology, plan)? {
        return Ok(());
    }
    let running = launch::reload(dir, topology);
    let clients = NodeClients::new(dir, topology)?;
    let expected = ExpectedCredentials { dir, files: &[CERTIFICATE], running: &running, is_rotation: false };
    // A node that does not confirm the reload is not an error here: the plan that is made next deals with it.
    let fetch = async || Ok::<_, CommandError>(fetch_metrics(clients.all()).await);
    let _unconfirmed = expected.wait(fetch).await?;
    Ok(())
}

fn refuse_blocked(process_plan: &ProcessPlan) -> Result<(), CommandError> {
    if process_plan.blockers.is_empty() {
        return Ok(());
    }
    let reasons: Vec<String> = process_plan.blockers.iter().map(ToString::to_string).collect();
    Err(CommandError::new(Exit::Refused, reasons.join("\n")).hint("nothing was changed"))
}

/// Finds the kvnode binary. If it is missing, the hint repeats this command with `--kvnode`.
fn find_binary(
    session: &Session,
    target: &LocalTarget,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<PathBuf, CommandError> {
    plan::find_binary(session, target, up.kvnode.as_deref()).map_err(|error| match error {
        daemon::Error::NoProgram { .. } => {
            let no_port_overrides = &[];
            let command = retry_command(request, no_port_overrides);
            CommandError::failed(error.to_string())
                .hint(format!("nothing was changed; name it: {command} --kvnode PATH"))
        }
        other => other.into(),
    })
}

/// Rebuilds the `cluster up` command line for a hint, optionally with other ports.
fn retry_command(request: &ClusterRequest, port_overrides: &[(&'static str, u16)]) -> String {
    let args = request.to_args(port_overrides);
    std::iter::once("kvctl cluster up".to_owned()).chain(args).collect::<Vec<_>>().join(" ")
}

fn refuse_taken_ports(
    conflicts: &[ports::PortConflict],
    target: &LocalTarget,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<(), CommandError> {
    if conflicts.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = conflicts.iter().map(ToString::to_string).collect();
    let error = CommandError::failed(lines.join("\n")).hint("nothing was changed");
    let Some(other_ports) = ports::suggest_ports(target.topology.nodes(), conflicts) else { return Err(error) };

    let mut command = retry_command(request, &other_ports);
    if let Some(path) = &up.kvnode {
        command.push_str(&format!(" --kvnode {}", crate::advice::quote_path(path)));
    }
    Err(error.hint(format!("other ports: {command}")))
}

/// The state of one `cluster up` run.
struct LocalUpRun<'a> {
    session: &'a Session,
    up: &'a UpOptions,
    target: &'a LocalTarget,
    rollout: &'a SettingsRollout<'a, LocalSettings<'a>>,
    progress: ProgressDisplay,
    deadline: UpDeadline,
    /// The revision to record before the first change.
    revision: Option<String>,
}

/// The binary and saved settings with which nodes are started.
struct LaunchSettings<'a> {
    binary: &'a Path,
    saved: &'a LocalClusterState,
}

impl LocalUpRun<'_> {
    /// Saves the layout and the secrets, starts and restarts the nodes, and then forms or resizes the ring.
    async fn apply(
        &self,
        process_plan: &ProcessPlan,
        binary: &Path,
        kvnode_flag: Option<&PathBuf>,
        _lock: &ClusterLock,
    ) -> Result<(), CommandError> {
        let LocalTarget { dir, topology, .. } = self.target;
        // Only a binary that the user named with `--kvnode` is remembered for later runs.
        let binary_to_remember = kvnode_flag.is_some().then_some(binary);
        let mut saved = self.save_layout_and_secrets(binary_to_remember)?;
        self.prepare_nodes(process_plan, &mut saved).await?;

        let mut clients = NodeClients::new(dir, topology)?;
        let settings = LaunchSettings { binary, saved: &saved };
        let mut started = self.start_and_restart(process_plan, &settings, &mut clients).await?;

        if !saved.formed {
            return self.bring_into_service(&mut saved, &clients, &mut started).await;
        }
        self.resize_ring(&mut saved, &clients, &mut started).await
    }

    /// Creates the files of the nodes that will start, and starts those that need other settings.
    async fn prepare_nodes(
        &self,
        process_plan: &ProcessPlan,
        saved: &mut LocalClusterState,
    ) -> Result<(), CommandError> {
        // Prepare all nodes before starting any, so that a bad directory does not leave half a cluster running.
        for step in process_plan.steps.iter().filter(|step| starts_process(&step.action)) {
            launch::prepare_node_files(self.node_of(step), &self.target.dir)?;
        }

        let starts = process_plan.steps.iter().filter(|step| step.action == ProcessAction::Start);
        let stopped: Vec<NodeName> = starts.map(|step| step.node.clone()).collect();
        if saved.formed && self.rollout.start_stopped(&stopped).await? {
            self.continue_after_roll(saved)?;
        }
        Ok(())
    }

    /// Reads the settings that a roll has recorded. The roll's time does not count against the default timeout.
    fn continue_after_roll(&self, saved: &mut LocalClusterState) -> Result<(), CommandError> {
        self.deadline.renew(clock::monotonic_now());
        if let Some(current) = self.target.dir.load()? {
            *saved = current;
        }
        Ok(())
    }

    /// Applies all steps of the plan, and returns the processes that were started.
    async fn start_and_restart(
        &self,
        process_plan: &ProcessPlan,
        settings: &LaunchSettings<'_>,
        clients: &mut NodeClients,
    ) -> Result<Vec<StartedNode>, CommandError> {
        let steps: Vec<_> = process_plan.steps.iter().map(|step| (&step.action, self.node_of(step))).collect();

        // The other nodes start first, because a serving node restarts only while all others serve.
        let (restarts, others): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|(action, _)| matches!(action, ProcessAction::Restart { .. }));
        let starts = others.into_iter().map(|(action, node)| self.apply_step(action, node, settings, clients));
        let mut started: Vec<StartedNode> = try_join_all(starts).await?.into_iter().flatten().collect();
        let nodes_to_restart = restarts.into_iter().map(|(_, node)| node).collect();
        self.restart(nodes_to_restart, settings, clients, &mut started).await?;
        Ok(started)
    }

    /// Saves the current and the desired layout, creates missing secrets, and returns the saved state.
    fn save_layout_and_secrets(&self, binary_to_remember: Option<&Path>) -> Result<LocalClusterState, CommandError> {
        let LocalTarget { dir, topology, .. } = self.target;
        let previous_state = self.target.saved.as_ref();
        let mut saved =
            previous_state.cloned().unwrap_or_else(|| LocalClusterState::new(topology.draft().clone(), None));
        saved.reshape(topology.draft(), self.target.desired.draft());
        if let Some(binary) = binary_to_remember {
            saved.set_program(binary.to_owned());
        }

        self.add_new_nodes_to_roll()?;
        // The revision precedes the layout, except that a non-empty cluster directory must have a cluster.json.
        if previous_state.is_none() {
            dir.save(&saved)?;
        }
        closed_start::record(dir, self.up)?;
        revision::save(dir, self.revision.as_deref())?;
        dir.save(&saved)?;
        if let Some(declared) = self.target.declared.as_ref().filter(|_| !saved.formed) {
            let stored = artifacts::store_config(dir, &node_settings::save_declared(dir, declared)?);
            saved.config =
                Some(stored.map_err(|error| CommandError::failed("cannot save node_settings").because(&error))?);
            dir.save(&saved)?;
        }
        secrets::ensure(dir, topology, saved.formed)?;
        if previous_state.is_none() {
            self.progress.task("certificates, keys, tokens").done(&dir.root().display().to_string());
        }
        Ok(saved)
    }

    /// Call this before the layout is saved, which makes the new nodes look like existing ones.
    fn add_new_nodes_to_roll(&self) -> Result<(), CommandError> {
        let LocalTarget { dir, topology, saved, .. } = self.target;
        let unfinished = Unfinished::load(dir);
        let Some(roll) = unfinished.saved_roll() else { return Ok(()) };
        let Some(Ok(before)) = saved.as_ref().map(|saved| Topology::parse(saved.draft.clone())) else { return Ok(()) };

        let names = topology.nodes().iter().map(|node| node.name.clone());
        let (existing, added): (Vec<_>, Vec<_>) = names.partition(|name| before.node(name).is_some());
        journal_file::extend(dir, roll.journal.clone(), &existing, &added)
    }

    /// Changes a formed ring to the desired nodes and removes the others. All nodes must already respond.
    async fn resize_ring(
        &self,
        saved: &mut LocalClusterState,
        clients: &NodeClients,
        started: &mut Vec<StartedNode>,
    ) -> Result<(), CommandError> {
        let LocalTarget { dir, desired, .. } = self.target;
        let task = self.progress.task("members");
        self.deadline.wait(started, &task).all_see_all(clients).await.inspect_err(|_| task.failed(""))?;
        drop(task);

        let staying = NodeClients::new(dir, desired)?;
        self.startup(&staying).reform_ring_if_lost(self.session, dir, clients).await?;

        // A roll refuses while partitions move, so this comes before the resize.
        if self.rollout.cure_unready().await? {
            // The roll may have ended processes that this run has started.
            started.clear();
        }
        self.continue_after_roll(saved)?;

        let leaving = self.target.leaving();
        let desired_ring = self.target.desired_ring(&leaving).with_accepted_risk(self.session);
        let resizer = RingResizer { desired_ring, progress: &self.progress, deadline: self.deadline.fixed() };
        resizer.converge().await?;
        refuse_crashed_nodes(dir, desired)?;

        // The time that was spent on copying data does not count against the default timeout.
        self.deadline.renew(clock::monotonic_now());
        self.bring_into_service(saved, &staying, started).await?;

        // Update the context first, so that no client is sent to a leaving node.
        save_context::save(self.session, dir.cluster().as_str(), save_context::local_context(dir, desired))?;
        for node in &leaving {
            resizer.await_safe_to_stop(&node.name).await?;
            self.remove_node(node, saved).await?;
        }

        // The resize is complete, so the desired layout is saved as both the current one and the target.
        saved.reshape(desired.draft(), desired.draft());
        Ok(dir.save(saved)?)
    }

    /// Stops a leaving node, and deletes its data and secrets.
    async fn remove_node(&self, node: &TopologyNode, saved: &mut LocalClusterState) -> Result<(), CommandError> {
        let dir = &self.target.dir;
        if let Some(record) = process::find_for_node(dir, &node.name) {
            down::stop(dir, node, &record, RESTART_GRACE, &self.progress).await?;
        }
        data::delete(dir, &node.name)?;
        dir.remove_node(&node.name)?;
        secrets::remove_node_certificate(dir, &node.name)?;

        // The saved layout has only a node count for each zone, and a zone always loses its highest-numbered nodes.
        saved.forget_last_of(node.zone.as_str());
        Ok(dir.save(saved)?)
    }

    fn node_of(&self, step: &ProcessStep) -> &TopologyNode {
        let node = self.target.topology.node(&step.node);
        node.expect("invariant: a plan has steps for nodes of its topology only")
    }

    fn startup<'b>(&'b self, clients: &'b NodeClients) -> ClusterStartup<'b> {
        let topology = &self.target.desired;
        ClusterStartup {
            progress: &self.progress,
            topology,
            clients,
            deadline: &self.deadline,
            starts_closed: closed_start::starts_closed(&self.target.dir, self.up),
        }
    }

    fn task(&self, node: &TopologyNode) -> ProgressTask {
        self.progress.task(format!("zone {}  {}  {}", node.zone, node.name, configured_endpoint(node)))
    }

    /// Starts, adopts or awaits one node until it responds. Returns the process if it started one. Restarts are left to
    /// [`Self::restart`].
    async fn apply_step(
        &self,
        action: &ProcessAction,
        node: &TopologyNode,
        settings: &LaunchSettings<'_>,
        clients: &NodeClients,
    ) -> Result<Option<StartedNode>, CommandError> {
        let dir = &self.target.dir;
        let mut resumed_process = None;
        match action {
            ProcessAction::Keep | ProcessAction::Restart { .. } => return Ok(None),
            ProcessAction::Await => resumed_process = self.resume_process(node)?,
            ProcessAction::Adopt { pid } => {
                if let Some(record) = ProcessRecord::of_running(*pid) {
                    record.save(&dir.process_file(&node.name))?;
                }
            }
            ProcessAction::Start => {}
        }

        let task = self.task(node);
        let begun = clock::monotonic_now();
        let mut started = Vec::new();
        // A node whose settings have changed runs already.
        let mut needs_start = starts_process(action) && process::find_for_node(dir, &node.name).is_none();
        if let Some(record) = &resumed_process {
            // The process may exit instead of responding, as one with a corrupt store does.
            let responding = Box::pin(self.await_response(node, clients, &mut started, &task, begun));
            tokio::select! {
                biased;
                responded = responding => return responded.map(|()| None),
                () = await_exit(record) => needs_start = true,
            }
        }

        if needs_start {
            started.push(self.start(node, settings)?);
        }
        self.await_response(node, clients, &mut started, &task, begun).await?;
        Ok(started.pop())
    }

    /// Sends SIGCONT to the node's recorded process, if there is one, and returns its record. A node that a drill left
    /// paused would otherwise never respond. The signal is harmless to a running process.
    fn resume_process(&self, node: &TopologyNode) -> Result<Option<ProcessRecord>, CommandError> {
        let Some(record) = ProcessRecord::load(&self.target.dir.process_file(&node.name))? else { return Ok(None) };
        record.signal(Signal::SIGCONT).ok();
        Ok(Some(record))
    }

    fn start(&self, node: &TopologyNode, settings: &LaunchSettings<'_>) -> Result<StartedNode, CommandError> {
        let LocalTarget { dir, topology, .. } = self.target;
        let start = settings.saved.start_of(&node.name);
        let arguments =
            launch::node_arguments(topology, node, dir, launch::MachineResources::observe(), start.config.as_deref());
        Ok(StartedNode::start(start.program.as_deref().unwrap_or(settings.binary), node, dir, arguments)?)
    }

    /// Waits until the node responds, and shows the result on `task`. `started` holds the processes that the caller has
    /// started. If there are none, the node was already running, so it has no startup time to show.
    async fn await_response(
        &self,
        node: &TopologyNode,
        clients: &NodeClients,
        started: &mut [StartedNode],
        task: &ProgressTask,
        begun: Instant,
    ) -> Result<(), CommandError> {
        let client = clients.of(&node.name).expect("invariant: every node of the topology has a client");
        let responded = self.deadline.wait(started, task).answers(&node.name, client).await;
        match &responded {
            Ok(()) if started.is_empty() => task.done("running"),
            Ok(()) => task.done(&format!("up in {:.1} s", seconds_since(begun))),
            Err(_) => task.failed("does not answer"),
        }
        Ok(responded?)
    }

    /// Forms the ring if needed, and waits until the cluster serves. All nodes must already respond.
    async fn bring_into_service(
        &self,
        saved: &mut LocalClusterState,
        clients: &NodeClients,
        started: &mut [StartedNode],
    ) -> Result<(), CommandError> {
        let formed = saved.formed;
        let record_formed = || -> Result<(), CommandError> {
            saved.formed = true;
            Ok(self.target.dir.save(saved)?)
        };
        self.startup(clients).run(started, formed, record_formed).await?;
        self.session.ui.note("");
        Ok(())
    }
}

fn starts_process(action: &ProcessAction) -> bool {
    matches!(action, ProcessAction::Start | ProcessAction::Restart { .. })
}

/// Fails at once if a node has crashed during a resize. Nothing restarts a local node, so waiting for it is in vain.
fn refuse_crashed_nodes(dir: &ClusterDir, topology: &Topology) -> Result<(), CommandError> {
    let Some(crashed) = topology.nodes().iter().find(|node| process::find_for_node(dir, &node.name).is_none()) else {
        return Ok(());
    };
    let name = &crashed.name;
    Err(CommandError::new(Exit::Partial, format!("the data has moved, but {name} is no longer running"))
        .hint(format!("to see why: kvctl logs --node {name}; to start it and finish the change: kvctl cluster up")))
}

/// Returns when the process is gone.
async fn await_exit(record: &ProcessRecord) {
    while matches!(record.presence(), ProcessStatus::Runs { .. }) {
        clock::sleep(EXIT_POLL_INTERVAL).await;
    }
    // The last thread of the process may still hold the ports.
    clock::sleep(EXIT_POLL_INTERVAL).await;
}
