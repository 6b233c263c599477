//! The part of `up --repair-only --refresh-image` that rolls to the newest image.
//!
//! It is the roll of a plain `up`, but each replacement is a repair, with the same limits. It saves no transition, so
//! a refresh that is refused or fails blocks nothing. The next repair resumes one that was interrupted.

use std::collections::BTreeMap;

use infra::plan::RepairAction;
use infra::resource::{Kind, Spec};
use infra::topology::NodeName;

use super::repair_only::{DURING_REPAIR, Repairer};
use super::repair_report::RepairReport;
use crate::aws::change;
use crate::aws::nodes::boot::FIRST_BOOT_TIMEOUT;
use crate::aws::nodes::replace;
use crate::aws::resources::observe::ObservedPlan;
use crate::aws::resources::preflight;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::safety::NodeHealthSets;

/// The id of each node's instance that lacks the newest image.
type OutdatedInstances = BTreeMap<NodeName, String>;

impl Repairer<'_> {
    /// Replaces the outdated instances one at a time, unless [`Repairer::find_obstacle`] finds a reason against it.
    pub(super) async fn refresh_image(
        &self,
        current: &ObservedPlan,
        report: &mut RepairReport,
    ) -> Result<(), CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        let outdated = self.find_outdated(current).await?;
        if !outdated.is_empty() {
            if let Some(obstacle) = self.find_obstacle(current, &outdated).await? {
                report.left.push(format!("the image is not refreshed: {obstacle}"));
            } else {
                if !self.options.dry_run {
                    target.confirm_change(session)?;
                    Box::pin(self.roll(&outdated)).await?;
                }
                report.repairs.extend(outdated.into_keys().map(|node| (node, RepairAction::Replace)));
            }
        }

        if self.options.dry_run { Ok(()) } else { self.update_record(|record| record.is_refreshing = false).await }
    }

    async fn find_outdated(&self, current: &ObservedPlan) -> Result<OutdatedInstances, CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        let latest = change::latest_image(session, target, self.connected).await?;
        let mut outdated = BTreeMap::new();
        for node in target.network.nodes().iter().map(|node| &node.name) {
            for found in current.observed.of_node(Kind::Instance, node) {
                if matches!(&found.spec, Spec::Instance(instance) if instance.image != latest) {
                    outdated.insert(node.clone(), found.id.clone());
                }
            }
        }
        Ok(outdated)
    }

    /// A roll would bring back a node that a person has taken out, so every node must be in service. And an instance
    /// is terminated before its successor is launched, so that launch must not be bound to fail.
    async fn find_obstacle(
        &self,
        current: &ObservedPlan,
        outdated: &OutdatedInstances,
    ) -> Result<Option<String>, CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        let replacements = self.decide(&current.observed, outdated.values().cloned().collect()).await?;
        if let Some((node, reason)) = replacements.skipped.first_key_value() {
            return Ok(Some(format!("{node} cannot be replaced, because {reason}")));
        }
        let node_kinds = [Kind::Instance, Kind::VolumeAttachment, Kind::TargetRegistration];
        if let Some(step) = current.plan.steps.iter().find(|step| node_kinds.contains(&step.kind())) {
            return Ok(Some(format!("{} {} is not as desired", step.kind().noun(), step.name)));
        }

        if !self.options.skip_preflight {
            let is_refresh = true;
            let problems =
                preflight::find_launch_problems(target, self.connected, &replacements.plan, is_refresh).await;
            if !problems.is_empty() {
                return Ok(Some(problems.join("; ")));
            }
        }

        // Without a load balancer, only the nodes show that one of them is stopped.
        let health = NodeHealthSets::of(&change::observe_nodes(session, target).await?);
        Ok(health.unwell.first().map(|node| format!("{node} is not serving")))
    }

    async fn roll(&self, outdated: &OutdatedInstances) -> Result<(), CommandError> {
        let AwsCommand { session, target, transaction } = self.command;
        let nodes: Vec<NodeName> = outdated.keys().cloned().collect();

        // The roll drains a node before it has it replaced, so all are marked now. The marks take the place of the
        // roll's journal, which another machine would lack.
        transaction.lock().await?;
        replace::discard_journal(&target.dir)?;
        self.update_record(|record| {
            record.is_refreshing = true;
            record.unfinished.extend(nodes.iter().cloned());
        })
        .await?;

        let uninterruptible = replace::ignoring_first_ctrl_c(session);
        let repairer = Repairer { command: AwsCommand { session: &uninterruptible, ..self.command }, ..*self };
        let replace_node = async |node: &NodeName| Box::pin(repairer.replace(node, outdated)).await;
        let timeout = self.options.timeout.unwrap_or(FIRST_BOOT_TIMEOUT);
        let rolled = replace::run(session, target, &nodes, timeout, replace_node).await;

        let in_progress = replace::nodes_in_progress(&target.dir)?.unwrap_or_default();
        replace::discard_journal(&target.dir)?;
        let recorded = self.update_record(|record| {
            record.is_refreshing = rolled.as_ref().is_err_and(|error| error.exit() == Exit::Interrupted);
            record.unfinished.retain(|node| in_progress.contains(node) || !nodes.contains(node));
        });
        let recorded = recorded.await;
        rolled.and(recorded)
    }

    /// Gives `node` a new instance, or completes that after a failed attempt.
    async fn replace(&self, node: &NodeName, outdated: &OutdatedInstances) -> Result<bool, CommandError> {
        let current = self.observe(DURING_REPAIR).await?;
        let repairs = self.decide(&current.observed, outdated.get(node).into_iter().cloned().collect()).await?;
        if let Some(reason) = repairs.skipped.get(node) {
            return Err(CommandError::new(Exit::Partial, reason.clone()));
        }

        self.apply(&current.observed, &repairs).await?;
        Ok(repairs.actions.contains_key(node))
    }
}
