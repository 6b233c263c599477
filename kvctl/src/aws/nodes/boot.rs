//! First boots during `cluster up`, for both engines: finding failed ones, running them again, and waiting for them.
//!
//! An instance's user data runs without kvctl, and a failure shows only as a target that stays unhealthy. So `up` reads
//! the boot log while it waits. `aws::control::boot` fetches the log, and `infra::user_data::boot` interprets it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::{Kind, Reference, Spec};
use infra::topology::NodeName;
use infra::user_data::boot::{BootFailure, BootState};
use kvnode_runtime::clock;
use parking_lot::Mutex;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, DURING_UP};
use crate::aws::control::instances::{self, InstanceList};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::nodes::names::format_nodes;
use crate::session::Session;
use crate::ui::progress::ProgressTask;

/// Time between two reads of the boot logs. A read takes up to 20 s more, which keeps a failure's report within a
/// minute.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait for a new instance to serve. It matches the user data's own limit.
pub(crate) const FIRST_BOOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Maximum number of boot logs quoted in an error. A common cause fails all nodes in the same way.
const MAX_QUOTED_LOGS: usize = 3;

/// Monitors the first boots of a cluster's instances.
pub(crate) struct BootMonitor<'a> {
    session: &'a Session,
    target: &'a AwsTarget,
    connected: &'a AwsConnection,
    /// Instances that need no further reads: their boot has completed, or they have served.
    completed: Mutex<BTreeSet<String>>,
    /// Instances that existed before this command. Their boot may have scrolled out of the console long ago.
    preexisting: BTreeSet<String>,
    /// Instances that are neither read nor awaited.
    ignored: BTreeSet<String>,
    /// Instances that were running before this command, and that no load balancer found healthy.
    doubtful: BTreeSet<String>,
}

/// Nodes whose first boot had failed before this command.
#[derive(Default)]
pub(crate) struct FailedBoots(BTreeMap<NodeName, BootFailure>);

impl FailedBoots {
    /// Adds the repetition of each boot to `plan`.
    pub(crate) fn add_to(&self, plan: &mut ClusterPlan) {
        let repeat = |node: &NodeName| Change::new(Subject::Node, Action::Start, node.as_str());
        self.0.keys().for_each(|node| plan.add(repeat(node).with_detail("its failed first boot runs again")));
    }
}

impl<'a> BootMonitor<'a> {
    /// Starts from an observation that was made before anything was changed.
    pub(crate) fn new(
        session: &'a Session,
        target: &'a AwsTarget,
        connected: &'a AwsConnection,
        before: &ObservedCluster,
    ) -> Self {
        // An instance that the load balancer finds healthy has completed its boot, so its log need not be read.
        let healthy = balancer_targets(before).filter(|(_, found)| found.condition == ResourceStatus::Ready);
        let healthy: BTreeSet<String> = healthy.map(|(instance, _)| instance.to_owned()).collect();
        let preexisting = before.of(Kind::Instance).map(|found| found.id.clone()).collect();
        let running =
            before.of(Kind::Instance).filter(|found| matches!(&found.spec, Spec::Instance(spec) if spec.running));
        let doubtful = running.map(|found| found.id.clone()).filter(|id| !healthy.contains(id)).collect();
        let completed = Mutex::new(healthy);
        Self { session, target, connected, completed, preexisting, ignored: BTreeSet::new(), doubtful }
    }

    /// Ignores the instances and targets in `before` that belong to none of `nodes`.
    pub(crate) fn limited_to(mut self, nodes: &[NodeName], before: &ObservedCluster) -> Self {
        self.ignored = balancer_targets(before).map(|(instance, _)| instance.to_owned()).collect();
        self.ignored.extend(self.preexisting.iter().cloned());
        for instance in nodes.iter().flat_map(|node| before.of_node(Kind::Instance, node)) {
            self.ignored.remove(&instance.id);
        }
        self
    }

    fn instances(&self, observed: &ObservedCluster) -> InstanceList<'a> {
        InstanceList::of(&self.connected.cloud, &self.target.network, observed, self.session.settings.aws.haste)
    }

    async fn observe(&self, kinds: &[Kind]) -> Result<ObservedCluster, CommandError> {
        let observed =
            Box::pin(instances::observe(&self.connected.cloud, kinds, &self.target.network, &self.connected.desired))
                .await;
        observed.map_err(|failure| failure::from_call(&failure, &self.target.network, DURING_UP))
    }

    /// Returns the incomplete boots of running instances, omitting those whose log cannot be read.
    async fn unfinished_boots(&self, observed: &ObservedCluster) -> BTreeMap<NodeName, BootState> {
        let instances = &self.instances(observed);
        let mut reads = Vec::new();
        for node in self.target.network.nodes().iter().map(|node| &node.name) {
            let Some(id) = instances.id(node) else { continue };
            let Some(found) = observed.of(Kind::Instance).find(|found| found.id == id) else { continue };
            let is_running = matches!(&found.spec, Spec::Instance(spec) if spec.running);
            if is_running && !self.ignored.contains(id) && !self.completed.lock().contains(id) {
                reads.push(async move { (node, id, instances.boot(node).await) });
            }
        }

        let mut unfinished = BTreeMap::new();
        for (node, id, boot) in join_all(reads).await {
            match boot {
                Some(BootState::Done) => {
                    self.completed.lock().insert(id.to_owned());
                }
                // The boot of an older instance may have scrolled out of its console, and then only seems not to have
                // started.
                Some(BootState::NotStarted) if self.preexisting.contains(id) => {}
                Some(boot) => {
                    unfinished.insert(node.clone(), boot);
                }
                None => {}
            }
        }
        unfinished
    }

    /// Finds the boots that have failed, and announces that `up` repeats them. Instances that `plan` replaces are left
    /// out.
    pub(crate) async fn find_failed(&self, before: &ObservedCluster, plan: &Plan) -> FailedBoots {
        let mut failed = failures(self.unfinished_boots(before).await);
        let replaced = plan.stopped_nodes();
        failed.retain(|node, _| !replaced.contains(&node.as_str()));
        for (node, failure) in &failed {
            let action = "up runs the first boot again, and reboots the instance to do so if it has no SSM agent";
            self.session.ui.note(format!("repeats  {}\n         {action}", failure_headline(node, failure)));
        }
        FailedBoots(failed)
    }

    /// Whether a node that has booted may be unready or stopped. Call [`Self::find_failed`] first, which reads the boots.
    pub(crate) fn may_have_unready_nodes(&self) -> bool {
        !self.doubtful.is_disjoint(&self.completed.lock())
    }

    /// Returns the nodes whose kvnode was stopped after a completed boot. Nothing starts those, so no wait would end.
    ///
    /// # Errors
    /// The instances cannot be read.
    pub(crate) async fn find_stopped(&self) -> Result<Vec<NodeName>, CommandError> {
        if !self.may_have_unready_nodes() {
            return Ok(Vec::new());
        }

        // The instances are read again, because this command may have replaced some.
        let instances = self.instances(&self.observe(&[Kind::Instance]).await?);
        let has_booted = |id: &str| self.doubtful.contains(id) && self.completed.lock().contains(id);
        let names = self.target.network.nodes().iter().map(|node| node.name.clone());
        let candidates: Vec<NodeName> = names.filter(|node| instances.id(node).is_some_and(has_booted)).collect();
        Ok(instances.find_stopped(&candidates).await)
    }

    pub(crate) async fn warn_of_stopped(&self) -> Result<(), CommandError> {
        for node in self.find_stopped().await? {
            self.session.ui.warn(format!("warning: {node} stays stopped; to start it: kvctl node start {node}"));
        }
        Ok(())
    }

    /// Starts the failed boots again.
    ///
    /// # Errors
    /// A boot could not be started.
    pub(crate) async fn retry_failed(
        &self,
        before: &ObservedCluster,
        FailedBoots(failure_by_node): &FailedBoots,
    ) -> Result<(), CommandError> {
        let instances = &self.instances(before);
        let mut retries = Vec::new();
        for resource in &self.connected.desired {
            let Spec::Instance(spec) = &resource.spec else { continue };
            let Some(node) = failure_by_node.keys().find(|node| node.as_str() == resource.key.role) else { continue };
            retries.push(async move {
                instances.boot_again(node, &spec.user_data).await.map_err(|error| (node.clone(), error))
            });
        }

        let errors: Vec<_> = join_all(retries).await.into_iter().filter_map(Result::err).collect();
        if errors.is_empty() {
            return Ok(());
        }
        Err(failure::from_unresponsive(Exit::Partial, &errors).hint(DURING_UP.hint()))
    }

    /// Runs `work` and reads the boot logs meanwhile.
    ///
    /// A failed boot ends the work if `is_awaited` holds for its node. Otherwise it is explained at once and the work
    /// continues, so that a broken node blocks no other change.
    ///
    /// # Errors
    /// The work's error, or the failed boots.
    pub(crate) async fn monitor_during<T>(
        &self,
        work: impl Future<Output = Result<T, CommandError>>,
        is_awaited: impl Fn(&NodeName) -> bool,
    ) -> Result<T, CommandError> {
        let watching = async {
            let mut explained: BTreeSet<NodeName> = BTreeSet::new();
            loop {
                clock::sleep(POLL_INTERVAL).await;
                // Ignore AWS errors here, because `work` reports them.
                let Ok(observed) = self.observe(&[Kind::Instance]).await else { continue };
                let mut failed = failures(self.unfinished_boots(&observed).await);
                if failed.keys().any(&is_awaited) {
                    return boot_error(&failed);
                }

                failed.retain(|node, _| !explained.contains(node));
                explained.extend(failed.keys().cloned());
                if !failed.is_empty() {
                    self.session.ui.warn(boot_error(&failed).message());
                }
            }
        };

        tokio::select! {
            biased;
            done = Box::pin(work) => done,
            error = Box::pin(watching) => Err(error),
        }
    }

    /// Waits until the load balancer finds all targets healthy or, without one, until all first boots have completed.
    ///
    /// # Errors
    /// A boot failed, `time_left` ran out, or the operator interrupted the wait.
    pub(crate) async fn await_nodes(&self, time_left: Duration) -> Result<(), CommandError> {
        self.await_nodes_except(time_left, &self.ignored).await
    }

    /// Like [`Self::await_nodes`], for a cluster with stopped nodes, whose other old nodes may lack a quorum.
    pub(crate) async fn await_new_nodes(&self, time_left: Duration) -> Result<(), CommandError> {
        self.await_nodes_except(time_left, &self.preexisting).await
    }

    async fn await_nodes_except(&self, time_left: Duration, targets: &BTreeSet<String>) -> Result<(), CommandError> {
        let test_speedup = self.session.settings.aws.haste;
        let wait = NodeWait {
            task: None,
            timeout: time_left.min(FIRST_BOOT_TIMEOUT.div_f64(test_speedup)),
            poll_interval: POLL_INTERVAL,
            done_text: "serve",
            timeout_prefix: "not all nodes are serving yet: ",
        };
        wait.run(self.session, async || self.wait_reason(targets).await).await
    }

    /// Describes the first reason that a node is not serving yet. Returns `None` if all nodes serve, and an error
    /// if a boot has failed.
    async fn wait_reason(&self, ignored_targets: &BTreeSet<String>) -> Result<Option<String>, CommandError> {
        let has_balancer = self.target.network.has_load_balancer();
        let kinds = if has_balancer { &[Kind::Instance, Kind::TargetRegistration][..] } else { &[Kind::Instance] };
        let observed = self.observe(kinds).await?;
        let unhealthy = balancer_targets(&observed).find_map(|(instance, found)| match &found.condition {
            ResourceStatus::Pending { state } if !ignored_targets.contains(instance) => {
                Some(format!("target {instance} is {state}"))
            }
            _ => None,
        });
        if has_balancer && unhealthy.is_none() {
            return Ok(None);
        }

        let boots = self.unfinished_boots(&observed).await;
        let booting = boots.iter().next().map(|(node, boot)| match boot {
            BootState::Running { step } => format!("the first boot of {node} is in step {step}"),
            _ => format!("the first boot of {node} has not started"),
        });
        let failed = failures(boots);
        if !failed.is_empty() {
            return Err(boot_error(&failed));
        }
        // An unfinished boot is the more precise reason, because it also keeps its target unhealthy.
        Ok(booting.or(unhealthy))
    }
}

/// A wait for starting nodes, with a progress line.
pub(crate) struct NodeWait<'a> {
    /// If `None`, a line appears only once there is something to wait for.
    pub(crate) task: Option<ProgressTask>,
    pub(crate) timeout: Duration,
    pub(crate) poll_interval: Duration,
    pub(crate) done_text: &'a str,
    /// The text that precedes the last reason for waiting in the timeout error.
    pub(crate) timeout_prefix: &'a str,
}

impl NodeWait<'_> {
    /// Polls `wait_reason` until it returns `None`, the timeout passes or the operator interrupts.
    pub(crate) async fn run(
        mut self,
        session: &Session,
        wait_reason: impl AsyncFn() -> Result<Option<String>, CommandError>,
    ) -> Result<(), CommandError> {
        let test_speedup = session.settings.aws.haste;
        let deadline = clock::monotonic_now() + self.timeout;
        while let Some(reason) = wait_reason().await? {
            let task = self.task.get_or_insert_with(|| session.ui.progress().task("nodes"));
            if clock::monotonic_now() >= deadline {
                task.failed("");
                let message = format!("{}{reason}", self.timeout_prefix);
                return Err(CommandError::new(Exit::TimedOut, message).hint("see: kvctl logs").hint(DURING_UP.hint()));
            }

            task.waiting(&reason);
            tokio::select! {
                biased;
                () = session.interruption.wait() => {
                    return Err(CommandError::new(Exit::Interrupted, "interrupted").hint(DURING_UP.hint()));
                }
                () = clock::sleep(self.poll_interval.div_f64(test_speedup)) => {}
            }
        }

        if let Some(task) = self.task {
            task.done(self.done_text);
        }
        Ok(())
    }
}

/// The load balancer's targets, each with the id of its instance.
pub(crate) fn balancer_targets(observed: &ObservedCluster) -> impl Iterator<Item = (&str, &ObservedResource)> {
    observed.of(Kind::TargetRegistration).filter_map(|found| match &found.spec {
        Spec::TargetRegistration(spec) => match &spec.instance {
            Reference::Id(instance) => Some((instance.as_str(), found)),
            Reference::Key(_) => None,
        },
        _ => None,
    })
}

/// Returns the node that a step registers with the load balancer, or whose target it awaits.
pub(crate) fn target_node(step: &PlanStep) -> Option<NodeName> {
    let (StepAction::Create { resource } | StepAction::Await { resource, .. }) = &step.action else { return None };
    let Spec::TargetRegistration(target) = &resource.spec else { return None };
    target.instance.key()?.role.parse().ok()
}

/// Returns the error of an `up` that would wait for `stopped` nodes. Its exit code is that of the avoided timeout.
pub(crate) fn stopped_error(stopped: &[NodeName]) -> CommandError {
    let message = format!("kvnode is stopped on {}, and up leaves it so", format_nodes(stopped));
    let hints = stopped.iter().map(|node| format!("to start {node}: kvctl node start {node}"));
    hints.fold(CommandError::new(Exit::TimedOut, message), CommandError::hint).hint("then repeat this command")
}

fn failures(boots: BTreeMap<NodeName, BootState>) -> BTreeMap<NodeName, BootFailure> {
    let failed = |(node, boot)| if let BootState::Failed(failure) = boot { Some((node, failure)) } else { None };
    boots.into_iter().filter_map(failed).collect()
}

fn failure_headline(node: &NodeName, failure: &BootFailure) -> String {
    format!("the first boot of {node} failed in step {}: {}", failure.step, failure.reason)
}

fn boot_error(failed: &BTreeMap<NodeName, BootFailure>) -> CommandError {
    let mut lines = Vec::new();
    for (index, (node, failure)) in failed.iter().enumerate() {
        lines.push(failure_headline(node, failure));
        if index < MAX_QUOTED_LOGS {
            lines.extend(failure.tail.iter().map(|line| format!("  {node} | {line}")));
        }
    }
    CommandError::new(Exit::Partial, lines.join("\n"))
        .hint("read the whole boot log: kvctl logs")
        .hint("remove the cause, then run the first boot again: kvctl cluster up")
}
