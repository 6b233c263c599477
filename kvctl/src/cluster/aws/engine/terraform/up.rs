//! `terraform apply` and `cluster up --engine terraform`: plan, show, ask, apply that plan, and observe the result.
//!
//! A second call resumes after any failure: resources that are missing from the state are imported, not created again.
//! Duplicates are reported and left to the operator.

use infra::plan::{Plan, StepAction};
use infra::provider::aws::StateBucketStatus;
use infra::resource::Kind;
use infra::terraform::{ChangeCounts, TerraformChanges};
use kvnode_runtime::clock;

use super::apply::{self, AFTER_CHANGES};
use super::driver::{TerraformDriver, TerraformObservation};
use super::options::TerraformRunOptions;
use super::output::{self, TerraformApplyReport};
use super::{alarms, failure};
use crate::cluster::aws::account::binaries;
use crate::cluster::aws::account::connection::AwsTarget;
use crate::cluster::aws::change::{self, NodeChangePreview, StageScope, StagesOutcome};
use crate::cluster::aws::nodes::boot::BootMonitor;
use crate::cluster::aws::nodes::{credentials, jobs};
use crate::cluster::aws::safeguards::lost_data;
use crate::cluster::aws::safeguards::report::SafeguardReport;
use crate::cluster::aws::{observation, state};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::aws::clock::RunClock;
use crate::provider::terraform::TerraformPlanFile;
use crate::session::Session;
use crate::ui::OutputMode;

/// Observations made before a difference is reported, because new resources may not be visible at once.
const MAX_OBSERVATIONS: u32 = 4;
/// The first delay before observing AWS again for resources not yet visible. It doubles each time.
const FIRST_OBSERVATION_DELAY: std::time::Duration = std::time::Duration::from_secs(1);
/// Maximum number of remaining differences listed in the report.
const MAX_LISTED_DIFFERENCES: usize = 20;

/// Brings the cluster up with Terraform.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    options: &TerraformRunOptions<'_>,
) -> Result<Exit, CommandError> {
    let driver = TerraformDriver::begin(session, target, options, true).await?;
    if options.plan.is_none() {
        credentials::renew_due(session, target, &driver.connected).await?;
    }
    let (seen, mut change) = driver.observe_with_nodes().await?;
    lost_data::require_consent(session, target, &driver.connected, &seen.observed).await?;
    if !options.skip_preflight {
        observation::preflight_existing_resources(session, target, &driver.connected, &seen.plan).await?;
    }
    change.choose_strategy(&seen.plan, options.plan.is_some(), options.accept_outage).await?;
    driver.print_openings(&seen);
    let job_change = jobs::record_change(target, &seen.observed)?;
    let boots = BootMonitor::new(session, target, &driver.connected, &seen.observed);
    let failed = boots.find_failed(&seen.observed, &seen.plan).await;
    driver.write_variables(seen.observed.of(Kind::Parameter).next().is_some())?;
    let (planned, consented) = prepare_plan(&driver, &seen, options, change.preview()).await?;
    if planned.changes.is_empty() && !change.is_pending() && failed.is_empty() && seen.state.is_empty() {
        change.end()?;
        return print_report(&driver, &boots, options, seen.plan, None).await;
    }
    if !consented {
        session.ui.note(output::render_plan(
            &driver,
            &planned.changes,
            &StateBucketStatus::Complete,
            change.preview(),
            seen.state,
        ));
        confirm(&driver)?;
    }
    state::lock().await?;
    lost_data::mark_if_new(target, &seen.observed)?;
    change.begin()?;
    target.save_state_before_change(session, &driver.connected.caller, AwsEngine::Terraform)?;
    state::record_up(&driver.connected, seen.state.shares_secrets).await?;
    job_change.stop_disabled(session, target, &driver.connected).await;
    boots.retry_failed(&seen.observed, &failed).await?;
    if !change.is_staged() {
        let basis = options.plan.is_none().then_some(&seen);
        boots.monitor_during(Box::pin(apply::run(&driver, &planned, basis)), |_| false).await?;
    } else if Box::pin(change.apply_stages(options, &boots)).await? == StagesOutcome::DeletionsPending {
        let differences = driver.observe(AFTER_CHANGES).await?.plan.with_alarms_muted().without_deletions();
        return print_report(&driver, &boots, options, differences, Some(&planned.changes)).await;
    }
    change.end()?;
    print_report(&driver, &boots, options, remaining_differences(&driver).await?, Some(&planned.changes)).await
}

/// Stages run in the workspace that [`run`] has prepared.
impl change::StageEngine for TerraformRunOptions<'_> {
    fn timeout(&self) -> std::time::Duration {
        self.timeout
    }

    async fn apply(&self, session: &Session, target: &AwsTarget, scope: StageScope<'_>) -> Result<(), CommandError> {
        let mut driver = TerraformDriver::for_stage(session, target, self).await?;
        driver.release_nodes(scope.abandoned).await?;
        let seen = TerraformObservation { outdated: scope.replaced.to_vec(), ..driver.observe(AFTER_CHANGES).await? };
        driver.write_variables(true)?;
        let stage = Plan::replacing(&driver.desired, &seen.observed, &seen.outdated);
        alarms::mute_new(&driver, &stage, &stage.unmuting_alarms().steps)?;
        let planned = driver.plan_desired(&seen, true).await?;
        scope.check_stopped_nodes(&planned.changes.stopped_nodes())?;
        if planned.changes.is_empty() { Ok(()) } else { Box::pin(apply::run(&driver, &planned, Some(&seen))).await }
    }
}

/// Plans against the remote state, creating its bucket if needed. Also returns whether the operator has already
/// confirmed this plan.
async fn prepare_plan(
    driver: &TerraformDriver<'_>,
    seen: &TerraformObservation,
    options: &TerraformRunOptions<'_>,
    nodes: Option<&NodeChangePreview>,
) -> Result<(TerraformPlanFile, bool), CommandError> {
    let bucket_status = driver.bucket_status().await?;
    if let Some(path) = options.plan {
        driver.init(true).await?;
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let planned = driver.workspace().show(&path).await.map_err(|error| failure::from_terraform(&error, "show"))?;
        refuse_other_cluster(&planned, driver.target.name.as_str(), &path)?;
        return Ok((planned, false));
    }
    alarms::mute_new(driver, &seen.plan, &[])?;
    if bucket_status == StateBucketStatus::Complete {
        driver.init(true).await?;
        return Ok((driver.plan_desired(seen, true).await?, false));
    }
    // Show the whole plan before making the first change, to the state bucket.
    let remote = bucket_status != StateBucketStatus::Absent;
    driver.init(remote).await?;
    let preview = driver.plan_desired(seen, remote).await?;
    driver.session.ui.note(output::render_plan(driver, &preview.changes, &bucket_status, nodes, seen.state));
    confirm(driver)?;
    driver.ensure_bucket().await?;
    driver.init(true).await?;
    let planned = driver.plan_desired(seen, true).await?;
    let same = planned.changes == preview.changes;
    Ok((planned, same))
}

/// Refuses another cluster's saved plan. A plan embeds its state's location, so it would change that cluster.
fn refuse_other_cluster(
    planned: &TerraformPlanFile,
    cluster: &str,
    path: &std::path::Path,
) -> Result<(), CommandError> {
    let document: serde_json::Value = serde_json::from_str(&planned.json).unwrap_or_default();
    let variable = |name: &str| {
        let value = document.pointer(&format!("/variables/{name}/value"));
        value.and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
    };
    let plan_cluster = format!("{}-{}", variable("project"), variable("environment"));
    if plan_cluster == cluster {
        return Ok(());
    }
    let message = format!("{} is a plan for cluster {plan_cluster}, not {cluster}", path.display());
    Err(CommandError::usage(message).hint("nothing was changed"))
}

fn confirm(driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    let what = format!("This changes account {}", driver.account());
    driver.session.ui.confirm(&what, driver.target.name.as_str())
}

/// Returns the differences that remain after the apply, retrying to allow for eventual consistency.
async fn remaining_differences(driver: &TerraformDriver<'_>) -> Result<Plan, CommandError> {
    let mut wait = FIRST_OBSERVATION_DELAY;
    for _ in 1..MAX_OBSERVATIONS {
        let plan = driver.observe(AFTER_CHANGES).await?.plan.with_alarms_muted();
        if plan.is_empty() {
            return Ok(plan);
        }
        use infra::apply::ApplyClock as _;
        RunClock::start(driver.session.settings.aws.haste).sleep(wait).await;
        wait *= 2;
    }
    Ok(driver.observe(AFTER_CHANGES).await?.plan.with_alarms_muted())
}

async fn print_report(
    driver: &TerraformDriver<'_>,
    boots: &BootMonitor<'_>,
    options: &TerraformRunOptions<'_>,
    odd: Plan,
    changes: Option<&TerraformChanges>,
) -> Result<Exit, CommandError> {
    let (session, target) = (driver.session, driver.target);
    let outputs = driver.workspace().output().await.map_err(|error| failure::from_terraform(&error, "output"))?;
    let host = outputs.pointer("/load_balancer_dns_name/value").and_then(serde_json::Value::as_str);
    let endpoint = host.map(|host| target.endpoint(host));
    target.save_state(session, &driver.connected.caller, AwsEngine::Terraform, endpoint.clone())?;
    binaries::record_first_start(target, false)?;
    state::record_up(&driver.connected, false).await?;
    // Terraform registers the targets and does not wait for them.
    boots.await_nodes(options.timeout).await?;
    credentials::resume_pending(session, target, &driver.connected).await?;
    let installed = Box::pin(jobs::install(session, target, &driver.connected)).await;
    installed.and(Box::pin(alarms::unmute(driver, options)).await)?;
    let steps = odd.steps.iter().filter(|step| !matches!(step.action, StepAction::Await { .. }));
    let odd: Vec<String> = steps.map(|step| format!("{}  {}  ({})", step.key, step.name, step.because)).collect();
    let document = TerraformApplyReport {
        cluster: target.name.as_str(),
        account: driver.account(),
        region: target.network.region(),
        engine: "terraform",
        changed: changes.is_some(),
        counts: changes.map(TerraformChanges::counts).unwrap_or_default(),
        seconds: clock::monotonic_now().duration_since(driver.began).as_secs_f64(),
        endpoint,
        odd,
        safeguards: Box::pin(SafeguardReport::collect(&target.network, &driver.connected)).await,
    };
    match session.settings.output {
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
        OutputMode::Table => session.ui.outcome(render_report(&document))?,
    }
    Ok(if document.odd.is_empty() { Exit::Ok } else { Exit::Findings })
}

fn render_report(document: &TerraformApplyReport<'_>) -> String {
    let TerraformApplyReport { cluster, account, region, seconds, odd, .. } = document;
    let ChangeCounts { add, change, remove, import } = document.counts;
    let taken = if import == 0 { String::new() } else { format!(", {import} imported") };
    let mut text = match document.changed {
        true => format!(
            "Cluster {cluster} is up in {region}, account {account}, by Terraform: {add} created, {change} changed, \
             {remove} destroyed{taken}, {seconds:.0} s."
        ),
        false => {
            format!("No changes: cluster {cluster} matches its Terraform configuration in {region}, account {account}.")
        }
    };
    for line in odd.iter().take(MAX_LISTED_DIFFERENCES) {
        text.push_str(&format!("\n  odd       {line}"));
    }
    if !odd.is_empty() {
        text.push_str("\n  check it  kvctl verify all");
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
