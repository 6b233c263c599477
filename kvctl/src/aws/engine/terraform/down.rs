//! Terraform's part of `cluster down`: it destroys the resources in its state, and leaves the cluster's remaining ones
//! to kvctl.
//!
//! Data volumes are first removed from the state, because Terraform would snapshot and delete them. Without
//! `--delete-data` they are kept for the next `up`. The bucket is removed from the state too and left to kvctl: an
//! older state has `force_destroy`, with which Terraform would delete the backups in it. A certificate's
//! validation record leaves the state and stays. A second call resumes.

use std::collections::BTreeSet;
use std::time::Duration;

use infra::observed::ObservedResource;
use infra::plan::{PlanNote, StepAction};
use infra::provider::aws::StateBucketStatus;
use infra::resource::Kind;
use infra::terraform::TerraformChanges;
use serde::Serialize;
use serde_json::Value;

use super::driver::{BinaryUse, StateSource, TerraformDriver, TerraformSetup};
use super::{failure, output, validation_record};
use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure as aws_failure;
use crate::aws::account::failure::CommandStage;
use crate::aws::engine::removal::{ClusterRemoval, DownSummary, RemovalEngine, RemovalProposal, describe_end};
use crate::aws::resources::remains::Remains;
use crate::aws::resources::short_plan;
use crate::aws::state::{AwsCommand, Transaction};
use crate::aws::terraform::{PlanMode, TerraformPlanFile};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::DownOptions;
use crate::session::Session;
use crate::ui::Stream;

/// Address prefixes that Terraform must not destroy: the data volumes, and the bucket with its settings and objects.
const DETACHED_PREFIXES: [&str; 2] = ["module.nodes.aws_ebs_volume.data[", "module.nodes.aws_s3_"];
const COMMAND: &str = "kvctl cluster down --engine terraform";
/// The stage for errors that occur after the first change.
const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);

#[derive(Serialize)]
struct TerraformDownReport<'a> {
    cluster: &'a str,
    engine: &'static str,
    deleted: usize,
    kept: Vec<String>,
    /// The first of `kept_buckets`.
    kept_bucket: Option<String>,
    kept_buckets: Vec<String>,
    kept_topic: Option<String>,
    remains: Remains,
    data_deleted: bool,
    seconds: f64,
}

/// The planned deletions of both Terraform and kvctl.
pub(crate) struct DestroyPlan {
    cluster: String,
    /// The bucket of Terraform's state, if it exists.
    state_bucket: Option<String>,
    /// The resources that Terraform destroys, without the volumes and the bucket.
    changes: TerraformChanges,
    /// Addresses to remove from Terraform's state first.
    detached: Vec<String>,
    /// The resources that kvctl deletes itself, each with the reason.
    leftovers: Vec<(String, String)>,
    deletes_data: bool,
    kept_volumes: Vec<String>,
    kept_buckets: Vec<PlanNote>,
    kept_topic: Option<PlanNote>,
}

impl RemovalProposal for DestroyPlan {
    fn count(&self) -> usize {
        self.changes.changes.len() + self.leftovers.len()
    }

    fn state_bucket(&self) -> Option<String> {
        self.state_bucket.clone()
    }

    fn render(&self, is_short: bool) -> String {
        let mut text = if is_short { output::render_short_deletions(&self.changes) } else { self.changes.listing() };
        for (name, why) in &self.leftovers {
            text.push_str(&format!("  delete   {name}  ({why})\n"));
        }
        for name in &self.kept_volumes {
            text.push_str(&format!("  keep     {name}  (it holds data)\n"));
        }
        for note in self.kept_buckets.iter().chain(&self.kept_topic) {
            text.push_str(&format!("  keep     {}  ({})\n", note.name, note.text));
        }

        let verdict = format!("DOWN  {}: {} to destroy", self.cluster, self.count());
        let text = if is_short { short_plan::with_verdict(&verdict, &text) } else { format!("{verdict}\n{text}") };
        text.trim_end().to_owned()
    }

    fn print_plan(&self, session: &Session, remains: &Remains) -> Result<(), CommandError> {
        let bucket_names: Vec<_> = self.kept_buckets.iter().map(|bucket| &bucket.name).collect();
        let document = serde_json::json!({
            "cluster": self.cluster,
            "engine": "terraform",
            "changes": self.changes.changes,
            "left_over": self.leftovers.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "kept": self.kept_volumes,
            "kept_bucket": bucket_names.first(),
            "kept_buckets": bucket_names,
        });

        let is_short = session.ui.is_short(Stream::Stdout);
        let mut text = self.render(is_short) + &remains.render();
        if is_short && self.count() > 0 {
            text.push_str(&short_plan::applying_command());
        }
        session.print_result(&document, |ui| ui.text(text))
    }

    fn print_report(&self, session: &Session, summary: DownSummary<'_>) -> Result<(), CommandError> {
        let DownSummary { target, kept, remains, data_deleted, seconds, .. } = summary;
        let kept_buckets: Vec<String> = kept.kept_buckets.iter().map(|bucket| bucket.name.clone()).collect();
        let document = TerraformDownReport {
            cluster: &self.cluster,
            engine: "terraform",
            deleted: self.count(),
            kept: kept_volumes(&kept, self.deletes_data),
            kept_bucket: kept_buckets.first().cloned(),
            kept_buckets,
            kept_topic: kept.kept_topic.map(|topic| topic.name),
            remains,
            data_deleted,
            seconds,
        };
        session.print_result(&document, |ui| ui.outcome(render_report(&document, &target.state_entry.label)))
    }
}

pub(crate) struct TerraformRemoval<'a> {
    transaction: &'a Transaction,
    driver: TerraformDriver<'a>,
    delete_data: bool,
}

impl<'a> TerraformRemoval<'a> {
    pub(crate) async fn open(command: AwsCommand<'a>, options: &DownOptions) -> Result<Self, CommandError> {
        let terraform = options.tools.terraform.as_deref();
        let setup = TerraformSetup { terraform, kvnode: BinaryUse::None, timeout: options.timeout };
        let driver = TerraformDriver::begin(command.session, command.target, setup).await?;
        Ok(Self { transaction: command.transaction, driver, delete_data: options.delete_data })
    }
}

impl RemovalEngine for TerraformRemoval<'_> {
    type Proposal = DestroyPlan;

    const COMMAND: &'static str = COMMAND;

    fn connection(&self) -> &AwsConnection {
        &self.driver.connected
    }

    fn time_left(&self) -> Duration {
        self.driver.time_left()
    }

    async fn propose(&self, removal: &ClusterRemoval) -> Result<DestroyPlan, CommandError> {
        // Terraform's plan is slow and would not show the blockers.
        aws_failure::refuse_blocked(&removal.plan, self.connection().engine, CommandStage::Untouched)?;
        let has_state_bucket = self.driver.bucket_status().await? != StateBucketStatus::Absent;
        plan_destroy(&self.driver, removal, self.delete_data, has_state_bucket).await
    }

    async fn destroy(&self, plan: &DestroyPlan, removal: ClusterRemoval) -> Result<ClusterRemoval, CommandError> {
        if plan.count() == 0 || plan.state_bucket.is_none() {
            return Ok(removal);
        }
        Box::pin(destroy(self.transaction, &self.driver, plan)).await?;
        ClusterRemoval::plan(self.driver.target, self.connection(), self.delete_data, AFTER_CHANGES).await
    }

    async fn delete_own_state(&self, plan: &DestroyPlan) -> Result<(), CommandError> {
        if plan.state_bucket.is_some() { Box::pin(delete_remote_state(&self.driver)).await } else { Ok(()) }
    }
}

/// Divides `removal` into what Terraform destroys and what kvctl deletes. Without a state bucket, kvctl deletes it all.
async fn plan_destroy(
    driver: &TerraformDriver<'_>,
    removal: &ClusterRemoval,
    delete_data: bool,
    has_state_bucket: bool,
) -> Result<DestroyPlan, CommandError> {
    let (ids_in_state, mut changes) = if has_state_bucket {
        driver.write_variables_with_placeholders()?;
        driver.init(StateSource::Bucket).await?;
        let planned = driver.plan(PlanMode::Destroy).await?;
        (destroyed_ids(&planned), planned.changes)
    } else {
        (BTreeSet::new(), TerraformChanges::default())
    };

    // Detached resources are removed from Terraform's state first, so that it does not destroy them.
    let must_detach = |address: &String| {
        validation_record::is_record(address)
            || (removal.kept_topic.is_some() && address.contains(".aws_sns_topic."))
            || DETACHED_PREFIXES.iter().any(|prefix| address.starts_with(prefix))
    };
    let detached = changes.changes.iter().map(|change| change.address.clone()).filter(must_detach).collect();
    changes.changes.retain(|change| !must_detach(&change.address));

    let is_own = |found: &ObservedResource| found.cluster() == Some(removal.observed.cluster.as_str());
    let mut leftovers = Vec::new();
    for step in &removal.plan.steps {
        let StepAction::Delete { found } = &step.action else { continue };
        let is_left_to_kvctl = matches!(found.kind(), Kind::Volume | Kind::Bucket) || !ids_in_state.contains(&found.id);
        if is_own(found) && is_left_to_kvctl {
            let name = format!("{} {}", step.kind().noun(), step.name);
            // An ARN is wider than a terminal.
            let id = if found.id.starts_with("arn:") { String::new() } else { format!("{}, ", found.id) };
            let reason = format!("{id}{}", step.because);
            leftovers.push((name, reason));
        }
    }

    Ok(DestroyPlan {
        cluster: removal.observed.cluster.clone(),
        state_bucket: has_state_bucket.then(|| driver.bucket.name.clone()),
        changes,
        detached,
        leftovers,
        deletes_data: delete_data,
        kept_volumes: kept_volumes(removal, delete_data),
        kept_buckets: removal.kept_buckets.clone(),
        kept_topic: removal.kept_topic.clone(),
    })
}

/// Returns the sorted names of the data volumes that stay.
fn kept_volumes(removal: &ClusterRemoval, delete_data: bool) -> Vec<String> {
    if delete_data {
        return Vec::new();
    }
    let mut names: Vec<String> = removal.observed.of(Kind::Volume).map(|found| found.name.clone()).collect();
    names.sort();
    names
}

/// Returns the AWS ids and ARNs of the resources that a plan destroys.
fn destroyed_ids(planned: &TerraformPlanFile) -> BTreeSet<String> {
    let document: Value = serde_json::from_str(&planned.json).unwrap_or_default();
    let changes = document.get("resource_changes").and_then(Value::as_array);
    let before = changes.into_iter().flatten().filter_map(|change| change.pointer("/change/before"));
    let ids = before.flat_map(|resource| [&resource["id"], &resource["arn"]]);
    ids.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Runs Terraform's destroy plan, unless it includes a resource that was not shown to the operator.
async fn destroy(
    transaction: &Transaction,
    driver: &TerraformDriver<'_>,
    destroy_plan: &DestroyPlan,
) -> Result<(), CommandError> {
    if !destroy_plan.detached.is_empty() {
        driver.state_rm(transaction, &destroy_plan.detached).await?;
    }

    // The first plan still included the resources that have just left the state, so Terraform plans again.
    let planned = driver.plan(PlanMode::Destroy).await?;
    let shown: BTreeSet<&str> = destroy_plan.changes.changes.iter().map(|change| change.address.as_str()).collect();
    let unconfirmed = planned.changes.changes.iter().find(|change| !shown.contains(change.address.as_str()));
    if let Some(unconfirmed) = unconfirmed {
        let message = format!("{} has appeared since the plan was shown", unconfirmed.address);
        return Err(CommandError::new(Exit::Refused, message)
            .hint(format!("nothing was destroyed; run the command again: {COMMAND}")));
    }
    if planned.changes.is_empty() { Ok(()) } else { driver.apply(transaction, "destroy", &planned, |_error| ()).await }
}

/// Deletes all versions of the cluster's Terraform state, because those of release 0.8.0 hold a private key.
async fn delete_remote_state(driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    if let Some(lock) = driver.state_lock().await? {
        return Err(failure::state_locked_error(&lock));
    }
    // `clear` deletes by prefix. The state's S3 key also matches the old versions of its lock file.
    let cleared = driver.bucket.clear(driver.connected.cloud.clients(), &driver.backend.key).await;
    cleared.map_err(|failure| aws_failure::from_call(&failure, &driver.target.network, AFTER_CHANGES))
}

fn render_report(document: &TerraformDownReport<'_>, label: &str) -> String {
    let TerraformDownReport { cluster, deleted, kept, seconds, .. } = document;
    let mut text = match deleted {
        0 => format!("Cluster {cluster}: nothing to delete."),
        _ => format!("Cluster {cluster} {}: {deleted} deleted, {seconds:.0} s.", describe_end(document.data_deleted)),
    };
    if !kept.is_empty() {
        text.push_str(&format!("\n  kept      {} data volumes: {}", kept.len(), kept.join(", ")));
        // A cluster in another region or account may have the same name, but never the same label.
        text.push_str(&format!("\n  remove    kvctl cluster down {label} --engine terraform --delete-data"));
    }
    text.extend(document.kept_buckets.iter().map(|bucket| document.remains.render_kept_bucket(bucket)));
    text.extend(document.kept_topic.iter().map(|name| format!("\n  kept      1 topic: {name}")));
    text + &document.remains.render()
}
