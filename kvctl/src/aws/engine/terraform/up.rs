//! Terraform's part of `cluster up`: it applies the plan that was shown, and reports what still differs.
//!
//! Resources that are missing from the state are imported, not created again. What was added by hand is left to the
//! operator, because another Terraform configuration may own it.

use std::time::Duration;

use infra::plan::{Plan, PlanStep};
use infra::provider::aws::StateBucketStatus;
use infra::terraform::ChangeCounts;
use serde::Serialize;

use super::apply::{self, AFTER_CHANGES, TerraformPlan};
use super::driver::{DEFAULT_TIMEOUT, StateSource, TerraformDriver, TerraformSetup};
use super::output;
use super::variables;
use crate::aws::account::connection::AwsConnection;
use crate::aws::change::{StageEngine, StageScope, StagesOutcome};
use crate::aws::engine::interface::{Engine, UpSummary};
use crate::aws::nodes::boot::BootMonitor;
use crate::aws::observation::PendingChange;
use crate::aws::resources::observe;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::up_report::UpOutcome;
use crate::state::secrets;
use crate::ui::Stream;

/// The JSON output of a Terraform apply.
#[derive(Serialize)]
struct TerraformApplyReport<'a> {
    #[serde(flatten)]
    summary: &'a UpSummary<'a>,
    engine: &'static str,
    counts: ChangeCounts,
    /// Resources that are unexpected or differ from the specification.
    #[serde(rename = "odd")]
    differences: Vec<String>,
    /// For each of `differences`, how to resolve it.
    fixes: Vec<String>,
}

pub(crate) struct TerraformEngine<'a> {
    command: AwsCommand<'a>,
    options: &'a UpOptions,
    driver: TerraformDriver<'a>,
}

/// Terraform's plan, and the state bucket as it was when that was made.
pub(crate) struct TerraformSteps {
    plan: TerraformPlan,
    bucket: StateBucketStatus,
}

impl<'a> TerraformEngine<'a> {
    pub(crate) async fn open(command: AwsCommand<'a>, options: &'a UpOptions) -> Result<Self, CommandError> {
        let driver = TerraformDriver::begin(command.session, command.target, TerraformSetup::of_up(options)).await?;
        Ok(Self { command, options, driver })
    }
}

/// Stages run in the workspace that [`Engine::plan`] has initialized.
impl StageEngine for TerraformEngine<'_> {
    fn timeout(&self) -> Duration {
        self.options.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// Plans and applies one stage of a node change. It skips the abandoned nodes, which are down and leaving.
    async fn apply_stage(&self, command: AwsCommand<'_>, scope: StageScope<'_>) -> Result<(), CommandError> {
        let mut driver = TerraformDriver::for_stage(command, TerraformSetup::of_up(self.options)).await?;
        driver.stop_managing_nodes(command.transaction, scope.abandoned).await?;
        let current = driver.observe(AFTER_CHANGES).await?;
        let aws_has_secrets = true;
        driver.write_variables(aws_has_secrets)?;

        let plan = TerraformPlan::create(&driver, &current, scope.replaced, StateSource::Bucket).await?;
        scope.check_stopped_nodes(&plan.file.changes.stopped_nodes())?;
        if plan.is_empty() { Ok(()) } else { Box::pin(apply::run(command, &driver, &plan)).await }
    }
}

impl Engine for TerraformEngine<'_> {
    type Steps = TerraformSteps;

    fn connection(&self) -> &AwsConnection {
        &self.driver.connected
    }

    async fn plan(&self, pending: &PendingChange<'_>) -> Result<(ClusterPlan, TerraformSteps), CommandError> {
        let driver = &self.driver;
        output::print_cautions(self.command.session, pending);
        let has_parameters = pending.has_parameters();
        // The files must not change between the plan and its apply, so a new token list gets its mark now.
        if !has_parameters {
            let dir = &self.command.target.dir;
            variables::create_missing_secrets(self.command.target, has_parameters)?;
            secrets::set_closed_start_mark(dir, closed_start::starts_closed(dir, self.options))?;
        }
        driver.write_variables(has_parameters)?;

        let bucket = driver.bucket_status().await?;
        let source = StateSource::of(&bucket);
        driver.init(source).await?;
        let plan = TerraformPlan::create(driver, &pending.resources, pending.nodes.outdated(), source).await?;
        Ok((output::complete(driver, &plan, &bucket, pending, Stream::Stderr)?, TerraformSteps { plan, bucket }))
    }

    /// The real plan needs the state bucket.
    fn needs_preparation(&self, steps: &TerraformSteps) -> bool {
        steps.bucket != StateBucketStatus::Complete
    }

    async fn prepare(&self, steps: &TerraformSteps) -> Result<(), CommandError> {
        if self.needs_preparation(steps) { self.driver.ensure_bucket().await } else { Ok(()) }
    }

    /// Applies the plan unless the stages of a node change have done so, and returns the differences that remain.
    async fn apply(
        &self,
        TerraformSteps { plan, .. }: &TerraformSteps,
        stages: StagesOutcome,
        boots: &BootMonitor<'_>,
    ) -> Result<Plan, CommandError> {
        match stages {
            StagesOutcome::NotStaged if plan.is_empty() => {}
            StagesOutcome::NotStaged => {
                // A failed boot is reported, but must not cut Terraform's run short.
                let is_awaited = |_: &_| false;
                boots.monitor_during(Box::pin(apply::run(self.command, &self.driver, plan)), is_awaited).await?;
            }
            // The stages have already made the changes of `plan`.
            StagesOutcome::Complete => {}
            // The next `up` repeats the failed deletions, so they do not count as differences.
            StagesOutcome::DeletionsPending => {
                return Ok(self.driver.observe(AFTER_CHANGES).await?.plan.without_deletions());
            }
        }

        let remaining = observe::until_settled(self.command, self.connection(), AFTER_CHANGES).await?;
        self.warn_before_waiting(&remaining);
        Ok(remaining)
    }

    /// One of the differences, such as an ACL entry that denies health checks, may make the wait fail, and then no report
    /// follows.
    fn warn_before_waiting(&self, remaining: &Plan) {
        if remaining.summary().wait == 0 {
            return;
        }
        let AwsCommand { session, target, .. } = self.command;
        for step in remaining.changes() {
            let difference = describe_difference(step);
            let fix = step.manual_fix(&target.network);
            session.ui.warn(format!("warning: this may keep nodes from serving: {difference}\n         {fix}"));
        }
    }

    /// Terraform registers the targets and does not wait for them.
    fn node_timeout(&self) -> Option<Duration> {
        Some(self.timeout())
    }

    fn report(&self, summary: &UpSummary<'_>, applied: Option<&TerraformSteps>, remaining: &Plan) -> UpOutcome {
        let document = TerraformApplyReport {
            summary,
            engine: "terraform",
            counts: applied.map(|steps| steps.plan.file.changes.counts()).unwrap_or_default(),
            differences: remaining.changes().map(describe_difference).collect(),
            fixes: remaining.changes().map(|step| step.manual_fix(&self.command.target.network)).collect(),
        };
        let mut outcome = UpOutcome::new(&document, render_report(&document));
        outcome.tracks_binary = true;
        outcome.with_exit(if document.differences.is_empty() { Exit::Ok } else { Exit::Findings })
    }
}

fn describe_difference(step: &PlanStep) -> String {
    format!("{}  {}  ({})", step.key, step.name, step.because)
}

fn render_report(document: &TerraformApplyReport<'_>) -> String {
    let TerraformApplyReport { summary, differences, fixes, .. } = document;
    let UpSummary { cluster, account, region, seconds, .. } = summary;
    let ChangeCounts { add, change, remove, import } = document.counts;
    let imported = if import == 0 { String::new() } else { format!(", {import} imported") };
    let mut text = match summary.changed {
        true => format!(
            "Cluster {cluster} is up in {region}, account {account}, by Terraform: {add} created, {change} changed, \
             {remove} destroyed{imported}, {seconds:.0} s."
        ),
        false => {
            format!("No changes: cluster {cluster} matches its Terraform configuration in {region}, account {account}.")
        }
    };

    for (line, fix) in differences.iter().zip(fixes) {
        text.push_str(&format!("\n  odd       {line}\n            {fix}"));
    }
    if !differences.is_empty() {
        text.push_str("\n  check it  kvctl verify all");
    }
    text + &summary.render_footer()
}
