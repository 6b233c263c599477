//! `cluster up --repair-only`, for both engines: the part of `up` that is safe to run on a schedule.
//!
//! `infra::plan::NodeRepairs` decides what may change. This file refuses a cluster that a person is changing or has
//! taken down, and carries the repairs out. A run that finds nothing to do takes no lock and writes nothing. It
//! rehearses a repair instead, so that an obstacle is known before an instance is lost.

use std::collections::{BTreeMap, BTreeSet};

use infra::observed::ObservedCluster;
use infra::plan::{NodeRepairs, RepairAction, RepairFacts, StepAction};
use infra::provider::aws::find_retired_instances;
use infra::resource::Kind;
use infra::terraform::find_blocking_tags;
use infra::topology::NodeName;

use super::repair_report::RepairReport;
use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::account::{daemon_record, volumes};
use crate::aws::change;
use crate::aws::engine::terraform;
use crate::aws::nodes::boot::{BootMonitor, FIRST_BOOT_TIMEOUT};
use crate::aws::nodes::credentials::{self, PendingCredentials};
use crate::aws::nodes::roll_driver;
use crate::aws::resources::apply::apply_plan;
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::resources::preflight;
use crate::aws::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::unfinished::{Operation, Unfinished, admit};
use crate::roll::change::RollChange;
use crate::roll::driver::{RollAction, RollDriver};
use crate::state::aws::RepairRecord;

const COMMAND: &str = "kvctl cluster up --repair-only";
pub(super) const DURING_REPAIR: CommandStage = CommandStage::Changed(COMMAND);

#[derive(Clone, Copy)]
pub(super) struct Repairer<'a> {
    pub(super) command: AwsCommand<'a>,
    pub(super) connected: &'a AwsConnection,
    pub(super) options: &'a UpOptions,
}

/// Repairs the command's cluster, whose target must have the recorded specification.
pub(crate) async fn run(command: AwsCommand<'_>, engine: AwsEngine, options: &UpOptions) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, .. } = command;
    let _lock = target.dir.lock()?;
    let unfinished = Unfinished::load(&target.dir);
    admit(Operation::InspectForRepair, &unfinished)?;

    let connected = &AwsConnection { engine, ..target.connect_with_recorded_programs(session).await? };
    let repairer = Repairer { command, connected, options };
    let mut current = repairer.observe(CommandStage::Untouched).await?;
    if unfinished.has_node_change() && change::has_work_left(target, &current.observed)? {
        admit(Operation::Repair, &unfinished)?;
    }

    // A new instance cannot start with an expired certificate, so the renewal comes first.
    let mut repairs = repairer.decide(&current.observed, BTreeSet::new()).await?;
    let mut report = RepairReport::new(target, options.dry_run, repairs.actions.clone());
    let pending = Box::pin(PendingCredentials::detect(session, target, connected, options.dry_run)).await;
    if pending.is_renewal_due() && options.dry_run {
        session.ui.note("the repair would renew the certificates, without a restart");
    } else if pending.is_renewal_due() {
        session.ui.confirm("This renews the cluster's certificates", target.name.as_str())?;
        Box::pin(credentials::renew_due(command, connected)).await?;
    }
    if !options.dry_run {
        if !repairs.actions.is_empty() {
            session.ui.note(repairs.plan.listing().trim_end());
            target.confirm_change(session)?;
            Box::pin(repairer.apply(&current.observed, &repairs)).await?;
            current = repairer.observe(DURING_REPAIR).await?;
            repairs = repairer.decide(&current.observed, BTreeSet::new()).await?;
        }
        // A node that was skipped keeps its mark, so that its repair continues once the obstacle is gone.
        repairer.update_record(|record| record.unfinished.retain(|node| repairs.skipped.contains_key(node))).await?;
        credentials::resume_pending(command, connected).await?;
    }

    if options.replacements.refresh_image || unfinished.repairs().is_refreshing {
        Box::pin(repairer.refresh_image(&current, &mut report)).await?;
    }

    // The first observation is older than any renewal or repair.
    let may_have_renewed = current.plan.steps.iter().any(|step| step.kind() == Kind::Certificate);
    if !options.dry_run && (may_have_renewed || !report.repairs.is_empty()) {
        current.plan = observe::until_settled(command, connected, DURING_REPAIR).await?;
    }

    Box::pin(report.add_differences(target, connected, &current, &repairs)).await;
    if report.repairs.is_empty() {
        report.add_warnings(Box::pin(repairer.foresee_failures(&current.observed)).await?);
    }
    report.print(session)
}

impl Repairer<'_> {
    pub(super) async fn observe(&self, stage: CommandStage) -> Result<ObservedPlan, CommandError> {
        let current = observe::plan(self.command.target, self.connected, stage).await?;
        failure::refuse_blocked(&current.plan, self.connected.engine, stage)?;
        Ok(current)
    }

    /// Decides the repairs, and the replacement of the instances whose ids are in `outdated`.
    pub(super) async fn decide(
        &self,
        observed: &ObservedCluster,
        outdated: BTreeSet<String>,
    ) -> Result<NodeRepairs, CommandError> {
        let target = self.command.target;
        let retired = find_retired_instances(self.connected.cloud.clients(), target.name.as_str()).await;
        let facts = RepairFacts {
            retired: retired.map_err(|failure| failure::from_call(&failure, &target.network, DURING_REPAIR))?,
            outdated,
            unfinished: Unfinished::load(&target.dir).repairs().unfinished.clone(),
            volumes: volumes::recorded(target)?,
        };
        Ok(NodeRepairs::decide(&self.connected.managed_resources(), observed, &facts))
    }

    /// Returns what would keep a lost instance from being replaced, as far as reads and dry runs show it.
    async fn foresee_failures(&self, observed: &ObservedCluster) -> Result<Vec<String>, CommandError> {
        let Self { command: AwsCommand { target, .. }, connected, options } = *self;
        let facts = RepairFacts { volumes: volumes::recorded(target)?, ..RepairFacts::default() };
        let desired = connected.managed_resources();
        let rehearsal = NodeRepairs::rehearse(&desired, observed, facts);

        let running = rehearsal.skipped.iter().filter(|(node, _)| observed.can_serve(node));
        let mut causes: Vec<String> = running.map(|(node, reason)| format!("{node}: {reason}")).collect();
        if !options.skip_preflight && !rehearsal.actions.is_empty() {
            let is_refresh = false;
            causes.extend(preflight::find_launch_problems(target, connected, &rehearsal.plan, is_refresh).await);
        }
        if connected.engine == AwsEngine::Terraform {
            causes.extend(find_blocking_tags(&desired, observed));
            causes.extend(terraform::repair::find_state_problem(target, connected).await);
        }
        Ok(causes)
    }

    /// Applies `change` to the record, and publishes it under the lock if that makes a difference.
    pub(super) async fn update_record(&self, change: impl FnOnce(&mut RepairRecord)) -> Result<(), CommandError> {
        let AwsCommand { target, transaction, .. } = self.command;
        let before = Unfinished::load(&target.dir).repairs().clone();
        let mut record = before.clone();
        change(&mut record);
        if record == before {
            return Ok(());
        }

        transaction.lock().await?;
        daemon_record::record_repairs(target, record)?;
        transaction.publish().await
    }

    /// Carries out `repairs`, and waits until their nodes serve. No other node is awaited.
    pub(super) async fn apply(&self, observed: &ObservedCluster, repairs: &NodeRepairs) -> Result<(), CommandError> {
        let Self { command, connected, options } = *self;
        let AwsCommand { session, target, transaction } = command;
        let nodes: Vec<NodeName> = repairs.actions.keys().cloned().collect();
        let timeout = options.timeout.unwrap_or(FIRST_BOOT_TIMEOUT);

        // The marks are published before the first change, so that any machine can resume.
        transaction.lock().await?;
        volumes::record_observed(target, observed)?;
        self.update_record(|record| record.unfinished.extend(nodes.iter().cloned())).await?;

        let boots = BootMonitor::new(session, target, connected, observed).limited_to(&nodes, observed);
        boots.retry_failed(observed, &boots.find_failed(observed, &repairs.plan).await).await?;
        self.undrain_old_instances(observed, &repairs.actions).await?;

        // Terraform's state must learn of new resources. It ignores whether an instance runs.
        let creates = repairs.plan.steps.iter().any(|step| matches!(step.action, StepAction::Create { .. }));
        if creates && connected.engine == AwsEngine::Terraform {
            Box::pin(terraform::repair::run(command, options, observed, repairs)).await?;
        } else {
            boots.monitor_during(apply_plan(command, connected, &repairs.plan, timeout, COMMAND), |_| true).await?;
        }
        boots.await_nodes(timeout).await?;

        self.update_record(|record| record.unfinished.retain(|node| !nodes.contains(node))).await
    }

    /// A refresh that was killed may have drained a node without replacing it. That node fails its health checks.
    async fn undrain_old_instances(
        &self,
        observed: &ObservedCluster,
        actions: &BTreeMap<NodeName, RepairAction>,
    ) -> Result<(), CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        for (node, action) in actions {
            if *action == RepairAction::Finish && observed.can_serve(node) {
                let instances = roll_driver::find_instances(session, target, &RollChange::default()).await?;
                // A new instance that is still booting refuses, and starts undrained.
                drop(instances.perform(&RollAction::Undrain { node: node.to_string() }).await);
                instances.leave().await;
            }
        }
        Ok(())
    }
}
