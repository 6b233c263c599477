//! `cluster up` in AWS: observe, plan, check, show, ask, apply, and repeat until the plan is empty.
//!
//! A second call resumes after any failure. The plan that was shown is the one applied: after a prompt, or with a saved
//! plan, AWS is observed again and a stale plan is refused.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use infra::apply::ApplyClock;
use infra::plan::{Plan, Risk};
use infra::resource::Kind;
use kvnode_runtime::clock;
use serde::Serialize;

use super::stage::SdkEngine;
use crate::cluster::aws::account::binaries;
use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::cluster::aws::change::{StageScope, StagesOutcome};
use crate::cluster::aws::nodes::boot::BootMonitor;
use crate::cluster::aws::nodes::{credentials, jobs};
use crate::cluster::aws::observation::{self, ObservedPlan, PlanVerdict};
use crate::cluster::aws::resources::apply::apply_plan_with_wait_flag;
use crate::cluster::aws::safeguards::report::SafeguardReport;
use crate::cluster::aws::safeguards::{alerts, lost_data};
use crate::cluster::aws::state;
use crate::cluster::lifecycle::save_context;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::aws::clock::RunClock;
use crate::session::Session;
use crate::state::{ClusterDir, read_bounded};
use crate::ui::{OutputMode, pluralize};

/// Maximum number of plans applied per run. The second repairs the effects of a lost response or a stale read, and the
/// rest are a safety margin.
const MAX_ROUNDS: u32 = 4;
/// Observations made before a non-empty plan is trusted, because new resources may not be visible at once.
const MAX_OBSERVATIONS: u32 = 4;
/// The first delay before observing AWS again for resources not yet visible. It doubles each time.
const FIRST_OBSERVATION_DELAY: Duration = Duration::from_secs(1);
/// Size limit of a saved plan in bytes, enough for hundreds of nodes.
const MAX_PLAN_BYTES: u64 = 64 * 1024 * 1024;

/// The stage for errors that occur after the first change.
const AFTER_CHANGES: CommandStage = CommandStage::Changed("kvctl cluster up");

/// The default timeout. Load balancers and gateways take minutes, and network interfaces can linger for half an hour.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(45 * 60);

pub(crate) struct SdkUpOptions<'a> {
    pub(crate) binary: Option<&'a Path>,
    pub(crate) saved_plan: Option<&'a Path>,
    pub(crate) accept_outage: bool,
    pub(crate) skip_preflight: bool,
    pub(crate) timeout: Duration,
}

/// The JSON output of `cluster up`.
#[derive(Serialize)]
struct AwsUpReport<'a> {
    cluster: &'a str,
    account: &'a str,
    region: &'a str,
    changed: bool,
    steps: usize,
    calls: usize,
    seconds: f64,
    endpoint: Option<String>,
    #[serde(flatten)]
    safeguards: SafeguardReport,
}

/// The state of one `cluster up` run.
struct AwsUpRun<'a> {
    session: &'a Session,
    target: &'a AwsTarget,
    connected: &'a AwsConnection,
    boots: &'a BootMonitor<'a>,
    began: Instant,
    timeout: Duration,
    /// The highest risk allowed in follow-up plans, which the operator has not confirmed.
    max_risk: Risk,
    steps: usize,
}

pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &SdkUpOptions<'_>,
) -> Result<Exit, CommandError> {
    let began = clock::monotonic_now();
    save_context::check_writable(session, &target.state_entry.label)?;
    let connected = target.connect(session, options.binary).await?;
    ClusterDir::ensure_dir(target.dir.root())?;
    let _lock = target.dir.lock()?;
    if options.saved_plan.is_none() {
        credentials::renew_due(session, target, &connected).await?;
    }
    let (mut observation, mut change) = observation::observe_with_node_change(session, target, &connected).await?;
    lost_data::require_consent(session, target, &connected, &observation.observed).await?;
    if let Some(path) = options.saved_plan {
        observation.plan = load_saved_plan(path, &observation)?;
    }
    observation.refuse_blocked(None, CommandStage::Untouched)?;
    // With a saved plan, `--yes` covers only that plan and no disruptive follow-up.
    let max_risk = if session.settings.yes && options.saved_plan.is_none() { Risk::Disruptive } else { Risk::Safe };
    let boots = &BootMonitor::new(session, target, &connected, &observation.observed);
    let mut run =
        AwsUpRun { session, target, connected: &connected, boots, began, timeout: options.timeout, max_risk, steps: 0 };
    change.choose_strategy(&observation.plan, options.saved_plan.is_some(), options.accept_outage).await?;
    observation.include_node_change(&change);
    let job_change = jobs::record_change(target, &observation.observed)?;
    let failed = boots.find_failed(&observation.observed, &observation.plan).await;
    if observation.plan.is_empty() && !change.is_pending() && failed.is_empty() && observation.state.is_empty() {
        change.end()?;
        return run.report(&observation, false).await;
    }
    let preflight =
        observation::check_before_apply(target, &connected, &observation.plan, options.skip_preflight).await;
    session.ui.note(observation.render(session, preflight.as_ref()));
    observation.refuse_blocked(preflight.as_ref(), CommandStage::Untouched)?;
    if !session.settings.yes {
        run.confirm(&observation.plan).await?;
    }
    let exists = observation.observed.of(Kind::Parameter).next().is_some();
    target.ensure_secrets(exists)?;
    state::lock().await?;
    lost_data::mark_if_new(target, &observation.observed)?;
    change.begin()?;
    target.save_state_before_change(session, &connected.caller, AwsEngine::Sdk)?;
    state::record_up(&connected, observation.state.shares_secrets).await?;
    job_change.stop_disabled(session, target, &connected).await;
    boots.retry_failed(&observation.observed, &failed).await?;
    if change.is_staged() {
        let engine = SdkEngine { binary: options.binary, timeout: options.timeout };
        let outcome = Box::pin(change.apply_stages(&engine, boots)).await?;
        run.steps = observation.plan.steps.len();
        // The remaining wait for healthy targets counts as a stage, so it gets a full timeout.
        run.timeout += clock::monotonic_now().duration_since(began);
        observation = observation::observe(target, &connected, AFTER_CHANGES).await?;
        if outcome == StagesOutcome::DeletionsPending {
            run.apply(&observation.plan.without_deletions()).await?;
            observation.plan.steps.clear();
            return run.report(&observation, true).await;
        }
        StageScope::default().check_stopped_nodes(&observation.plan.stopped_nodes())?;
    }
    let last = run.converge(observation).await?;
    change.end()?;
    run.report(&last, true).await
}

/// Loads a saved plan, and fails if the resources have changed since it was made.
fn load_saved_plan(path: &Path, observation: &ObservedPlan) -> Result<Plan, CommandError> {
    let bytes = read_bounded(path, MAX_PLAN_BYTES)?.ok_or_else(|| {
        CommandError::usage(format!("there is no {}", path.display()))
            .hint("to create one: kvctl cluster plan --out FILE")
    })?;
    let text = String::from_utf8_lossy(&bytes);
    let plan = Plan::from_json(&text)
        .map_err(|error| CommandError::usage(format!("{} is not a saved plan", path.display())).because(&error))?;
    if plan.cluster != observation.plan.cluster {
        let message = format!("{} is for cluster {}, not {}", path.display(), plan.cluster, observation.plan.cluster);
        return Err(CommandError::usage(message));
    }
    plan.check(&observation.observed).map_err(|stale| stale_plan_error(&stale))?;
    Ok(plan)
}

fn stale_plan_error(stale: &infra::plan::StalePlan) -> CommandError {
    CommandError::new(Exit::Refused, stale.to_string()).hint("nothing was changed; plan again: kvctl cluster plan")
}

impl AwsUpRun<'_> {
    /// Asks the operator, and fails if the resources have changed meanwhile.
    async fn confirm(&self, plan: &Plan) -> Result<(), CommandError> {
        let what = format!("This changes account {}", self.connected.caller.account);
        self.session.ui.confirm(&what, self.target.name.as_str())?;
        let now = observation::observe(self.target, self.connected, CommandStage::Untouched).await?;
        plan.check(&now.observed).map_err(|stale| stale_plan_error(&stale))
    }

    /// Plans and applies repeatedly until the plan is empty.
    async fn converge(&mut self, mut observation: ObservedPlan) -> Result<ObservedPlan, CommandError> {
        for round in 1..=MAX_ROUNDS {
            self.apply(&observation.plan).await?;
            observation = self.observe_until_settled().await?;
            if observation.plan.is_empty() {
                return Ok(observation);
            }
            observation.refuse_blocked(None, AFTER_CHANGES)?;
            // The operator confirmed only the plan that was shown, so a risky follow-up needs a new run.
            if round == MAX_ROUNDS || observation.plan.risk() > self.max_risk {
                break;
            }
            self.session.ui.note(observation.render(self.session, None));
        }
        let verdict = observation.plan.verdict();
        Err(CommandError::new(
            Exit::Partial,
            format!("{} does not match the specification yet: {verdict}", self.target.name),
        )
        .hint("to see the differences: kvctl cluster plan; to continue: kvctl cluster up"))
    }

    async fn apply(&mut self, plan: &Plan) -> Result<(), CommandError> {
        let (cloud, lineage, waits) = (&self.connected.cloud, self.target.lineage()?, AtomicBool::default());
        let plan = &plan.with_alarms_muted();
        let work =
            apply_plan_with_wait_flag(self.session, cloud, plan, self.time_left(), lineage, self.stage(), &waits);
        let outcome = self.boots.monitor_during(work, |_| waits.load(Ordering::Relaxed)).await?;
        self.steps += outcome.done.len();
        match failure::from_outcome(&outcome, "kvctl cluster up", &self.target.network) {
            Some(error) if waits.into_inner() => {
                // The nodes may begin to serve without another `up`.
                binaries::record_first_start(self.target, false)?;
                Err(error.hint("to see why a node is not serving: kvctl logs"))
            }
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(clock::monotonic_now().duration_since(self.began))
    }

    fn stage(&self) -> CommandStage {
        if self.steps == 0 { CommandStage::Untouched } else { AFTER_CHANGES }
    }

    /// Observes until the plan is empty or the attempts run out, to allow for eventual consistency.
    async fn observe_until_settled(&self) -> Result<ObservedPlan, CommandError> {
        let mut wait = FIRST_OBSERVATION_DELAY;
        for _ in 1..MAX_OBSERVATIONS {
            let observation = self.observe_remaining().await?;
            if observation.plan.is_empty() {
                return Ok(observation);
            }
            RunClock::start(self.session.settings.aws.haste).sleep(wait).await;
            wait *= 2;
        }
        self.observe_remaining().await
    }

    /// Plans what is left to do before the alarms are unmuted.
    async fn observe_remaining(&self) -> Result<ObservedPlan, CommandError> {
        let mut observation = observation::observe(self.target, self.connected, AFTER_CHANGES).await?;
        observation.plan = observation.plan.with_alarms_muted();
        Ok(observation)
    }

    async fn report(&self, observation: &ObservedPlan, changed: bool) -> Result<Exit, CommandError> {
        let (session, target) = (self.session, self.target);
        binaries::record_first_start(target, false)?;
        // With a load balancer, the plan itself waits for healthy targets.
        if !target.network.has_load_balancer() {
            self.boots.await_nodes(self.time_left()).await?;
        }
        credentials::resume_pending(session, target, self.connected).await?;
        let name = target.network.name("alb");
        let host = self.connected.cloud.balancer_host(&name).await;
        let host = host.map_err(|failure| {
            failure::from_call(&failure, &target.network, if changed { AFTER_CHANGES } else { CommandStage::Untouched })
        })?;
        let endpoint = host.map(|host| target.endpoint(&host));
        target.save_state(session, &self.connected.caller, AwsEngine::Sdk, endpoint.clone())?;
        state::record_up(self.connected, false).await?;
        // One instance without its jobs must not leave the whole cluster without alarms.
        let installed = Box::pin(jobs::install(session, target, self.connected)).await;
        installed.and(Box::pin(alerts::unmute(session, target, self.connected)).await)?;
        let document = AwsUpReport {
            cluster: target.name.as_str(),
            account: &self.connected.caller.account,
            region: target.network.region(),
            changed,
            steps: self.steps,
            calls: self.connected.cloud.clients().log().count(),
            seconds: clock::monotonic_now().duration_since(self.began).as_secs_f64(),
            endpoint,
            safeguards: Box::pin(SafeguardReport::collect(&target.network, self.connected)).await,
        };
        match session.settings.output {
            OutputMode::Json => session.ui.json(&document)?,
            OutputMode::Jsonl => session.ui.json_line(&document)?,
            OutputMode::Table => session.ui.outcome(render_report(&document, observation))?,
        }
        debug_assert_eq!(observation.plan_verdict(None), PlanVerdict::NoChanges);
        Ok(Exit::Ok)
    }
}

fn render_report(document: &AwsUpReport<'_>, observation: &ObservedPlan) -> String {
    let AwsUpReport { cluster, account, region, steps, calls, seconds, .. } = document;
    let mut text = match document.changed {
        true => format!(
            "Cluster {cluster} is up in {region}, account {account}: {}, {calls} calls, {seconds:.0} s.",
            pluralize(steps, "step")
        ),
        false => format!("No changes: cluster {cluster} is as desired in {region}, account {account} ({calls} calls)."),
    };
    for note in &observation.plan.notes {
        text.push_str(&format!("\n  note      {}  {}", note.name, note.text));
    }
    if let Some(endpoint) = &document.endpoint {
        text.push_str(&format!("\n  use it    kvctl kv put hello world      (through {endpoint})"));
    }
    text.push_str(
        "\n  see it    kvctl cluster status\n  stop it   kvctl cluster down            (data stays; \
        --delete-data removes it)",
    );
    text + &document.safeguards.render()
}
