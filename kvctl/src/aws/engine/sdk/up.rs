//! The SDK engine's part of `cluster up`: it applies a plan, and plans again until nothing is left.
//!
//! The plan that was shown is the one applied: after a prompt, AWS is observed again and a stale plan is refused.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use infra::plan::{Plan, Risk};
use kvnode_runtime::clock;
use serde::Serialize;

use super::DEFAULT_TIMEOUT;
use super::rounds::SkippedSteps;
use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure::{self, CommandStage, DURING_UP, UP_COMMAND};
use crate::aws::account::{daemon_record, volumes};
use crate::aws::change::{StageEngine, StageScope, StagesOutcome};
use crate::aws::engine::interface::{Engine, UpSummary};
use crate::aws::nodes::boot::BootMonitor;
use crate::aws::observation::PendingChange;
use crate::aws::resources::apply::{apply_plan, apply_plan_with_wait_flag};
use crate::aws::resources::observe::{self, ObservedPlan};
use crate::aws::resources::short_plan;
use crate::aws::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::up_report::UpOutcome;
use crate::state::{ClusterDir, ClusterLock};
use crate::ui::{Stream, pluralize};

/// Maximum number of plans applied per run. The second repairs the effects of a lost response or a stale read, and the
/// rest are a safety margin.
const MAX_ROUNDS: u32 = 4;

/// The JSON output of `cluster up`.
#[derive(Serialize)]
struct AwsUpReport<'a> {
    #[serde(flatten)]
    summary: &'a UpSummary<'a>,
    steps: usize,
    calls: usize,
}

pub(crate) struct SdkEngine<'a> {
    command: AwsCommand<'a>,
    options: &'a UpOptions,
    connected: AwsConnection,
    /// The time from which the timeout counts.
    began: Cell<Instant>,
    steps_done: Cell<usize>,
    _lock: ClusterLock,
}

impl<'a> SdkEngine<'a> {
    pub(crate) async fn open(command: AwsCommand<'a>, options: &'a UpOptions) -> Result<Self, CommandError> {
        let began = Cell::new(clock::monotonic_now());
        let connected = command.target.connect(command.session, options.kvnode.as_deref()).await?;
        ClusterDir::ensure_dir(command.target.dir.root())?;
        Ok(Self { command, options, connected, began, steps_done: Cell::new(0), _lock: command.target.dir.lock()? })
    }

    /// Applies and plans until only the removal of policies is left, and returns that plan. Fails after [`MAX_ROUNDS`],
    /// or at too risky a plan.
    async fn converge(&self, mut plan: Plan, boots: &BootMonitor<'_>) -> Result<Plan, CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        // The operator confirmed only the first plan. `--yes` covers a disruptive follow-up, unless that plan was saved.
        let max_risk =
            if session.settings.yes && self.options.review.saved.is_none() { Risk::Disruptive } else { Risk::Safe };

        let skipped = SkippedSteps::new(&plan, Box::pin(boots.find_stopped()).await?);

        for round in 1..=MAX_ROUNDS {
            self.apply_once(&skipped.due(&plan), boots).await?;
            plan = observe::until_settled(self.command, &self.connected, DURING_UP).await?;
            if skipped.is_settled(&plan) {
                return Ok(plan);
            }

            failure::refuse_blocked(&plan, AwsEngine::Sdk, DURING_UP)?;
            if round == MAX_ROUNDS || plan.risk() > max_risk {
                break;
            }
            let steps =
                if session.ui.is_short(Stream::Stderr) { short_plan::render_steps(&plan) } else { plan.listing() };
            session.ui.note(format!("{}\n{}", plan.verdict(), steps.trim_end()));
        }

        let message = format!("{} does not match the specification yet: {}", target.name, plan.verdict());
        Err(CommandError::new(Exit::Partial, message)
            .hint("to see the differences: kvctl cluster plan; to continue: kvctl cluster up"))
    }

    /// Applies `plan`. A failed boot ends it early if all that remains is the wait for healthy load balancer targets.
    async fn apply_once(&self, plan: &Plan, boots: &BootMonitor<'_>) -> Result<(), CommandError> {
        // The running plan sets this flag once only the wait for targets remains.
        let wait_flag = &AtomicBool::default();
        let only_awaits_targets = || wait_flag.load(Ordering::Relaxed);
        let work =
            apply_plan_with_wait_flag(self.command, &self.connected, plan, self.time_left(), UP_COMMAND, wait_flag);
        // `?` returns only a failed boot. The result of the plan is handled below.
        let applied = boots.monitor_during(async { Ok(work.await) }, |_| only_awaits_targets()).await?;
        match applied {
            Ok(outcome) => {
                self.steps_done.update(|done| done + outcome.done.len());
                Ok(())
            }
            Err(error) if only_awaits_targets() => {
                // The nodes may begin to serve and store data without another `up`, so the cluster is no longer new.
                let is_first_start = false;
                daemon_record::record_first_start(self.command.target, is_first_start)?;
                Err(error.hint("to see why a node is not serving: kvctl logs"))
            }
            Err(error) => Err(error),
        }
    }

    fn time_left(&self) -> Duration {
        self.timeout().saturating_sub(clock::monotonic_now().duration_since(self.began.get()))
    }
}

impl StageEngine for SdkEngine<'_> {
    fn timeout(&self) -> Duration {
        self.options.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    async fn apply_stage(&self, command: AwsCommand<'_>, scope: StageScope<'_>) -> Result<(), CommandError> {
        let target = command.target;
        let connected = &target.connect(command.session, self.options.kvnode.as_deref()).await?;
        // Each call observes again, and plans both the stage and the removal of the data of nodes that left the ring.
        let plan_stage = async || {
            let ObservedPlan { observed, plan, .. } = observe::plan(target, connected, DURING_UP).await?;
            failure::refuse_blocked(&plan, AwsEngine::Sdk, DURING_UP)?;
            let stage =
                Plan::stage(&connected.desired, &observed, scope.replaced).avoiding(scope.abandoned, &target.network);
            scope.check_stopped_nodes(&stage.stopped_nodes())?;
            let aws_has_secrets = true;
            target.ensure_secrets(aws_has_secrets)?;
            let proven = volumes::identify(target, &observed)?.without_unproven(&observed);
            let retired_data_removal = Plan::remains(&proven, scope.retired);
            Ok::<_, CommandError>((stage, retired_data_removal))
        };

        // Deleting a retired node may fail if its zone is down, and use up the timeout. So all other changes are
        // applied first.
        if !scope.retired.is_empty() {
            let (stage, _) = plan_stage().await?;
            let other_changes = stage.without_deletions();
            if !other_changes.is_empty() {
                apply_plan(command, connected, &other_changes, self.timeout(), UP_COMMAND).await?;
            }
        }

        let (stage, retired_data_removal) = plan_stage().await?;
        for plan in [stage, retired_data_removal].iter().filter(|plan| !plan.is_empty()) {
            apply_plan(command, connected, plan, self.timeout(), UP_COMMAND).await?;
        }
        Ok(())
    }
}

impl Engine for SdkEngine<'_> {
    type Steps = Plan;

    fn connection(&self) -> &AwsConnection {
        &self.connected
    }

    async fn plan(&self, pending: &PendingChange<'_>) -> Result<(ClusterPlan, Plan), CommandError> {
        let is_short = self.command.session.ui.is_short(Stream::Stderr);
        Ok((super::plan::complete(pending, is_short)?, pending.resources.plan.clone()))
    }

    async fn accept(&self, pending: &PendingChange<'_>) -> Result<(), CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        if !session.settings.yes {
            // The resources may have changed while the prompt was open.
            let observed = observe::read_resources(target, &self.connected, CommandStage::Untouched).await?;
            pending.resources.plan.check(&observed).map_err(|stale| {
                CommandError::new(Exit::Refused, stale.to_string())
                    .hint("nothing was changed; plan again: kvctl cluster plan")
            })?;
        }
        target.ensure_secrets(pending.has_parameters())
    }

    /// Applies what the stages of a node change have left of `plan`. The returned plan has notes and postponed steps.
    async fn apply(&self, plan: &Plan, stages: StagesOutcome, boots: &BootMonitor<'_>) -> Result<Plan, CommandError> {
        if stages == StagesOutcome::NotStaged && plan.is_empty() {
            return Ok(plan.clone());
        }
        if stages == StagesOutcome::NotStaged {
            return self.converge(plan.clone(), boots).await;
        }

        // The stages have done the work of `plan`. What remains, mainly the wait for healthy targets, gets a full
        // timeout of its own, as each stage did.
        self.began.set(clock::monotonic_now());
        self.steps_done.set(plan.steps.len());
        let remaining = observe::plan(self.command.target, &self.connected, DURING_UP).await?.plan;
        if stages == StagesOutcome::DeletionsPending {
            self.apply_once(&remaining.without_deletions(), boots).await?;
            // The deletions are left to the next `up`, so they are not reported as differences.
            return Ok(Plan { steps: Vec::new(), ..remaining });
        }

        // After the stages no step may stop a node, and the empty scope allows none.
        StageScope::default().check_stopped_nodes(&remaining.stopped_nodes())?;
        self.converge(remaining, boots).await
    }

    async fn apply_postponed(&self, remaining: &Plan) -> Result<(), CommandError> {
        if remaining.is_empty() {
            return Ok(());
        }

        let hint =
            "all other changes are complete; to keep a managed policy, add it to `node_policies` in cluster.yaml";
        let applied = apply_plan(self.command, &self.connected, remaining, self.timeout(), UP_COMMAND).await;
        let steps = applied.map_err(|error| error.hint(hint))?.done.len();
        self.steps_done.update(|done| done + steps);
        Ok(())
    }

    fn node_timeout(&self) -> Option<Duration> {
        if self.command.target.network.has_load_balancer() { None } else { Some(self.time_left()) }
    }

    fn report(&self, summary: &UpSummary<'_>, _: Option<&Plan>, remaining: &Plan) -> UpOutcome {
        let UpSummary { cluster, account, region, seconds, .. } = summary;
        let steps = self.steps_done.get();
        let calls = self.connected.cloud.clients().log().count();

        let mut text = if summary.changed {
            let steps = pluralize(steps, "step");
            format!("Cluster {cluster} is up in {region}, account {account}: {steps}, {calls} calls, {seconds:.0} s.")
        } else {
            format!("No changes: cluster {cluster} is as desired in {region}, account {account} ({calls} calls).")
        };
        text.extend(remaining.notes.iter().map(|note| format!("\n  note      {}  {}", note.name, note.text)));
        text.push_str(&summary.render_footer());

        UpOutcome::new(&AwsUpReport { summary, steps, calls }, text)
    }
}
