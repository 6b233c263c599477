//! The order of a node change: discard broken instances, create instances and their targets, change the ring, delete
//! the nodes that left it, then replace outdated instances one at a time.
//!
//! Every stage is idempotent, so an interrupted run starts again at the first.

use std::cell::RefCell;
use std::time::Duration;

use infra::plan::{NodeTransition, TransitionState};
use infra::topology::NodeName;

use super::{NodeChange, StageEngine, StageScope, StagesOutcome, has_work_left, ring, save_transition};
use crate::aws::account::connection::AwsTarget;
use crate::aws::account::failure::DURING_UP;
use crate::aws::control::roll::AwsRollDriver;
use crate::aws::nodes::boot::{BootMonitor, FIRST_BOOT_TIMEOUT, NodeWait, stopped_error};
use crate::aws::nodes::replace;
use crate::aws::nodes::roll_driver::find_instances;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::invalid_spec_error;
use crate::nodes::observation::NodeObservation;
use crate::roll::change::RollChange;
use crate::roll::driver::RollDriver;

/// Interval between polls of starting nodes. Each poll sends a command to every SSM agent.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl NodeChange<'_> {
    /// Applies all stages. Returns `NotStaged` if the change has none, and the engine must apply its plan at once.
    ///
    /// # Errors
    /// A stage did not finish. Running `up` again resumes.
    pub(crate) async fn apply_stages(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        boots: &BootMonitor<'_>,
    ) -> Result<StagesOutcome, CommandError> {
        if !self.is_staged() {
            return Ok(StagesOutcome::NotStaged);
        }

        let Self { target, transition, .. } = self;
        Box::pin(self.discard_broken(command, engine.timeout())).await?;
        if self.changes_ring() && !self.has_only_deletions_pending() {
            Box::pin(self.resize_ring(command, engine, boots)).await?;
        }

        let current = self.observe().await?;
        // If a roll follows, it replaces the serving nodes one at a time, and this stage only those that are down.
        let (_, outdated_and_down) = current.serving_and_idle();
        let replaced = if self.needs_roll { outdated_and_down } else { current.outdated.clone() };
        let scope = StageScope {
            replaced: &replaced,
            retired: &transition.leaving,
            absent: &current.absent,
            abandoned: &self.preview.abandon,
        };
        if Box::pin(self.apply_removal_stage(command, engine, scope)).await? == StagesOutcome::DeletionsPending {
            return self.postpone_deletions();
        }
        if !transition.leaving.is_empty() {
            // This deletes the local certificates, so that a later node of the same name gets a new key.
            target.retire_nodes(&transition.leaving)?;
        }

        self.finish_replacements(command, engine, boots, &current.absent).await?;
        Ok(StagesOutcome::Complete)
    }

    /// Records that only replacements of instances remain, and runs their roll if one is needed. The roll first waits
    /// for the nodes in `started`.
    async fn finish_replacements(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        boots: &BootMonitor<'_>,
        started: &[NodeName],
    ) -> Result<(), CommandError> {
        let Self { target, transition, .. } = self;
        // These two fields mark instances as outdated: by their old image, or by `--replace-instance`.
        let mut remaining = TransitionState {
            images: transition.origin.images.clone(),
            replaced: transition.origin.replaced.clone(),
            ..TransitionState::at_rest(&target.network)
        };
        save_transition(target, &remaining, target.network.existing())?;
        if self.needs_roll
            && let Err(error) = Box::pin(self.roll(command, engine, boots, started)).await
        {
            // A later `up` must not carry out a `--replace-instance` or `--refresh-image` that was refused.
            if error.exit() == Exit::Refused {
                remaining.replaced.clear();
                remaining.images.retain(|instance_id, _| !self.refreshed.contains(instance_id));
                save_transition(target, &remaining, target.network.existing())?;
                Box::pin(self.end_unless_work_is_left()).await?;
            }
            return Err(error);
        }
        Ok(())
    }

    /// If a refused roll was all of the change, later plans must not offer to finish that change. The saved transition
    /// stays if AWS cannot be read, so that the refusal remains the error of this run.
    async fn end_unless_work_is_left(&self) -> Result<(), CommandError> {
        let Ok((_, observation)) = self.observe_resources().await else { return Ok(()) };
        let is_mid_roll = replace::nodes_in_progress(&self.target.dir)?.is_some_and(|nodes| !nodes.is_empty());
        if is_mid_roll || has_work_left(self.target, &observation.observed)? { Ok(()) } else { self.end() }
    }

    /// Whether an earlier run finished the ring change. The leaving zones must not be built up again then.
    fn has_only_deletions_pending(&self) -> bool {
        let NodeTransition { leaving, origin, .. } = &self.transition;
        let Some(ring) = &self.preview.ring else { return false };
        let is_settled = ring.add.is_empty() && ring.remove.is_empty() && !ring.under_way;
        is_settled && !leaving.is_empty() && origin.retired.len() == leaving.len()
    }

    /// Records that the leaving nodes are out of the ring, so that the next `up` only deletes their resources.
    fn postpone_deletions(&self) -> Result<StagesOutcome, CommandError> {
        let retired = self.transition.leaving.iter().map(ToString::to_string).collect();
        save_transition(self.target, &TransitionState { retired, ..self.transition.origin.clone() }, &self.existing)?;
        if self.needs_roll {
            let message = "healthy instances are replaced only after the retired nodes have been deleted";
            return Err(CommandError::new(Exit::Partial, message).hint(DURING_UP.hint()));
        }
        Ok(StagesOutcome::DeletionsPending)
    }

    /// Observes AWS again and returns the remaining transition.
    async fn observe(&self) -> Result<NodeTransition, CommandError> {
        let (_, observation) = self.observe_resources().await?;
        Ok(NodeTransition::between(&self.transition.origin, &self.target.network, &observation.observed))
    }

    /// Runs the stages that bring the ring to the desired nodes. They stop no serving node.
    async fn resize_ring(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        boots: &BootMonitor<'_>,
    ) -> Result<(), CommandError> {
        let Self { session, target, transition, .. } = self;
        // The interim network has the leaving nodes and the new ones side by side.
        let network =
            transition.interim_with(self.existing.clone()).map_err(|problems| invalid_spec_error(&problems))?;
        let interim = AwsTarget { network, ..AwsTarget::clone(target) };

        // A joining node needs this stage even if its instance runs, because an interrupted run may not have created
        // its load balancer resources.
        let adds_nodes = self.preview.ring.as_ref().is_some_and(|ring| !ring.add.is_empty());
        let lacks_running_instances = !transition.absent.is_empty();
        if adds_nodes || lacks_running_instances {
            let (_, outdated_and_down) = transition.serving_and_idle();
            let scope = StageScope {
                replaced: &outdated_and_down,
                absent: &transition.absent,
                abandoned: &self.preview.abandon,
                ..StageScope::default()
            };
            Box::pin(engine.apply_stage(AwsCommand { target: &interim, ..command }, scope)).await?;
        }

        let instances = find_instances(session, target, &RollChange::default()).await?;
        let nodes = instances.nodes();
        self.await_nodes(&instances, &nodes, engine, boots).await?;
        for node in &nodes {
            let added_to_balancer = instances.register(node).await;
            added_to_balancer.map_err(|failed| {
                CommandError::new(Exit::Partial, format!("{node}: {failed}")).hint(DURING_UP.hint())
            })?;
        }

        self.interruptible(ring::converge(session, target, &interim, &transition.leaving, engine.timeout())).await
    }

    /// Replaces the outdated instances, after waiting for the newly created or started nodes in `started`.
    async fn roll(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        boots: &BootMonitor<'_>,
        started: &[NodeName],
    ) -> Result<(), CommandError> {
        let Self { session, target, .. } = self;
        if !started.is_empty() {
            let instances = find_instances(session, target, &RollChange::default()).await?;
            self.await_nodes(&instances, started, engine, boots).await?;
        }

        let uninterruptible = replace::ignoring_first_ctrl_c(session);
        let command = AwsCommand { session: &uninterruptible, ..command };

        let interrupted_nodes = replace::nodes_in_progress(&target.dir)?;
        let outdated = self.observe().await?.outdated;
        // A failed boot ends the roll only if it is that of `booting_node`, whose new instance the roll is waiting for.
        // An interrupted run may have left such a node.
        let already_replaced = interrupted_nodes.iter().flatten().find(|node| !outdated.contains(node));
        let booting_node = RefCell::new(already_replaced.cloned());

        let replace_node = async |node: &NodeName| {
            booting_node.replace(None);
            let has_new_instance = Box::pin(self.ensure_current_instance(command, engine, node)).await?;
            booting_node.replace(Some(node.clone()));
            Ok(has_new_instance)
        };

        let timeout = engine.timeout().min(FIRST_BOOT_TIMEOUT);
        let replace_all = async {
            // Finish the interrupted replacement separately. If the specification has changed since, that node is
            // outdated again afterwards.
            if interrupted_nodes.is_some() {
                let no_further_nodes = &[];
                replace::run(session, target, no_further_nodes, timeout, &replace_node).await?;
            }
            replace::run(session, target, &self.observe().await?.outdated, timeout, &replace_node).await
        };
        let rolled = boots.monitor_during(replace_all, |node| booting_node.borrow().as_ref() == Some(node)).await;

        // A failed boot cuts the roll short, before it has removed its temporary tokens from the other nodes.
        if rolled.is_err() {
            self.remove_temporary_tokens().await;
        }
        rolled
    }

    /// Replaces `node`'s instance if outdated, and brings up absent nodes. True if `node` was outdated or absent.
    async fn ensure_current_instance(
        &self,
        command: AwsCommand<'_>,
        engine: &impl StageEngine,
        node: &NodeName,
    ) -> Result<bool, CommandError> {
        let NodeTransition { outdated: mut to_replace, absent, .. } = self.observe().await?;
        to_replace.retain(|name| name == node);
        let scope = StageScope { replaced: &to_replace, absent: &absent, ..StageScope::default() };
        Box::pin(engine.apply_stage(command, scope)).await?;
        Ok(!to_replace.is_empty() || absent.contains(node))
    }

    async fn remove_temporary_tokens(&self) {
        let Self { session, target, .. } = self;
        if let Ok(instances) = find_instances(session, target, &RollChange::default()).await {
            instances.leave().await;
        }
    }

    /// Waits until `nodes` respond.
    async fn await_nodes(
        &self,
        instances: &AwsRollDriver,
        nodes: &[NodeName],
        engine: &impl StageEngine,
        boots: &BootMonitor<'_>,
    ) -> Result<(), CommandError> {
        let mut stopped = Box::pin(boots.find_stopped()).await?;
        stopped.retain(|node| nodes.contains(node));
        if !stopped.is_empty() {
            return Err(stopped_error(&stopped));
        }

        let wait = NodeWait {
            task: Some(self.session.ui.progress().task("nodes")),
            timeout: engine.timeout().min(FIRST_BOOT_TIMEOUT),
            poll_interval: POLL_INTERVAL,
            done_text: &format!("{} responding", nodes.len()),
            timeout_prefix: "",
        };

        let waiting = wait.run(self.session, async || {
            let observation = Box::pin(instances.observe()).await;
            let reason_to_wait = observation.nodes.into_iter().find_map(|(node, (_, seen))| match seen {
                NodeObservation::Silent { why } if nodes.contains(&node) => {
                    Some(format!("{node} does not answer: {why}"))
                }
                _ => None,
            });
            Ok(reason_to_wait)
        });

        let responded = self.interruptible(Box::pin(boots.monitor_during(waiting, |node| nodes.contains(node)))).await;
        // Observing has put a temporary token on each instance, which must go even after a failure.
        instances.leave().await;
        responded
    }

    /// Ends a wait at the first Ctrl-C.
    async fn interruptible(&self, wait: impl Future<Output = Result<(), CommandError>>) -> Result<(), CommandError> {
        tokio::select! {
            biased;
            () = self.session.interruption.wait() => Err(CommandError::new(Exit::Interrupted, "interrupted").hint(DURING_UP.hint())),
            done = wait => done,
        }
    }
}
