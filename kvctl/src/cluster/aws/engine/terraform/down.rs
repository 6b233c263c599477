//! `terraform destroy` and `cluster down --engine terraform`. Terraform destroys the resources in its state, and kvctl
//! deletes the cluster's remaining ones.
//!
//! Data volumes are first removed from the state, because Terraform would snapshot and delete them. Without
//! `--delete-data` they are kept for the next `up`. The bucket is removed from the state too and left to kvctl: an
//! older state has `force_destroy`, with which Terraform would delete the backups in it. A certificate's
//! validation record leaves the state and stays. A second call resumes.

use std::collections::BTreeSet;

use infra::observed::{ObservedCluster, ObservedResource};
use infra::plan::{Plan, PlanNote, StepAction};
use infra::provider::aws::StateBucketStatus;
use infra::resource::Kind;
use infra::terraform::{TERRAFORM, TerraformChanges};
use kvnode_runtime::clock;
use serde::Serialize;
use serde_json::Value;

use super::driver::{BinaryUse, StateSource, TerraformDriver, TerraformSetup};
use super::{failure, output, validation_record};
use crate::cluster::aws::account::connection::AwsTarget;
use crate::cluster::aws::account::failure::{self as aws_failure, CommandStage};
use crate::cluster::aws::resources::apply::apply_plan;
use crate::cluster::aws::resources::overview::print_result;
use crate::cluster::aws::resources::remains::Remains;
use crate::cluster::aws::resources::{kept_bucket, short_plan};
use crate::cluster::aws::safeguards::alerts;
use crate::cluster::aws::state::{AwsCommand, Transaction};
use crate::cluster::options::DownOptions;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::terraform::{PlanMode, TerraformPlanFile};
use crate::session::Session;
use crate::ui::Stream;

/// Address prefixes that Terraform must not destroy: the data volumes, and the bucket with its settings and objects.
const DETACHED_PREFIXES: [&str; 2] = ["module.nodes.aws_ebs_volume.data[", "module.nodes.aws_s3_"];
const COMMAND: &str = "kvctl cluster down --engine terraform";
/// The stage for errors that occur after the first change.
const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// Maximum number of cleanup plans per run. Later rounds delete resources that became visible in the meantime.
const MAX_ROUNDS: u32 = 3;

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
struct DestroyPlan {
    /// The resources that Terraform destroys, without the volumes and the bucket.
    changes: TerraformChanges,
    /// Addresses to remove from Terraform's state first.
    detached: Vec<String>,
    /// The resources that kvctl deletes itself, each with the reason.
    leftovers: Vec<(String, String)>,
    kept_volumes: Vec<String>,
    kept_buckets: Vec<PlanNote>,
    kept_topic: Option<PlanNote>,
}

impl DestroyPlan {
    fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.leftovers.is_empty()
    }

    fn count(&self) -> usize {
        self.changes.changes.len() + self.leftovers.len()
    }

    fn render(&self, cluster: &str, is_short: bool) -> String {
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

        let verdict = format!("DOWN  {cluster}: {} to destroy", self.count());
        let text = if is_short { short_plan::with_verdict(&verdict, &text) } else { format!("{verdict}\n{text}") };
        text.trim_end().to_owned()
    }
}

/// Takes down a cluster that Terraform manages.
pub(crate) async fn run(command: AwsCommand<'_>, options: &DownOptions) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let terraform = options.tools.terraform.as_deref();
    let setup = TerraformSetup { terraform, kvnode: BinaryUse::None, timeout: options.timeout };
    let driver = TerraformDriver::begin(session, target, setup).await?;

    let removal = plan_removal(&driver, options.delete_data, CommandStage::Untouched).await?;
    let has_state_bucket = driver.bucket_status().await? != StateBucketStatus::Absent;
    let destroy_plan = plan_destroy(&driver, &removal, options.delete_data, has_state_bucket).await?;

    let keeps_bucket = !destroy_plan.kept_buckets.is_empty();
    let mut remains = Remains::find(transaction, &removal.observed, options.delete_data, keeps_bucket).await;
    if has_state_bucket {
        remains.state_buckets.push(driver.bucket.name.clone());
    }
    if options.dry_run {
        return print_plan(session, target, &destroy_plan, &remains);
    }

    if !destroy_plan.is_empty() {
        session.ui.note(destroy_plan.render(target.name.as_str(), session.ui.is_short(Stream::Stderr)));
        let question = format!("This deletes {} resources of cluster {}", destroy_plan.count(), target.name);
        session.ui.confirm(&question, target.name.as_str())?;
        if has_state_bucket {
            destroy(transaction, &driver, &destroy_plan).await?;
        }
    }

    let kept_buckets = delete_leftovers(command, &driver, options.delete_data, &destroy_plan).await?;
    // If there was nothing to delete, the cluster's lock in AWS has not been taken yet, so each cleanup asks for it.
    for bucket in &kept_buckets {
        transaction.lock_for_cleanup(options.delete_data).await?;
        kept_bucket::delete_managed_contents(session, target, &driver.connected, bucket, AFTER_CHANGES).await?;
    }
    if options.delete_data {
        transaction.lock_for_cleanup(options.delete_data).await?;
        if has_state_bucket {
            delete_remote_state(&driver).await?;
        }
    }

    let document = TerraformDownReport {
        cluster: target.name.as_str(),
        engine: "terraform",
        deleted: destroy_plan.count(),
        kept: destroy_plan.kept_volumes.clone(),
        kept_bucket: kept_buckets.first().cloned(),
        kept_topic: destroy_plan.kept_topic.as_ref().map(|topic| topic.name.clone()),
        kept_buckets,
        remains,
        data_deleted: options.delete_data,
        seconds: clock::monotonic_now().duration_since(driver.began).as_secs_f64(),
    };
    // The driver holds the lock of the cluster's directory, which `delete_state` takes itself.
    drop(driver);
    if options.delete_data {
        Box::pin(transaction.delete_state()).await?;
    }
    print_report(session, &document, &target.state_entry.label)
}

/// The SDK's plan to delete the whole cluster. `observed` and `plan` omit the kept buckets and topic.
struct ClusterRemoval {
    observed: ObservedCluster,
    plan: Plan,
    kept_buckets: Vec<PlanNote>,
    kept_topic: Option<PlanNote>,
}

/// Observes the cluster and plans its removal. Fails if the plan is blocked.
async fn plan_removal(
    driver: &TerraformDriver<'_>,
    delete_data: bool,
    stage: CommandStage,
) -> Result<ClusterRemoval, CommandError> {
    let TerraformDriver { target, connected, .. } = driver;
    let mut observed = driver.observe(stage).await?.observed;
    let kept_buckets = kept_bucket::exclude(target, connected, &mut observed, delete_data, stage).await?;
    let kept_topic = alerts::keep_topic(target, connected, &mut observed, delete_data, stage).await?;
    let keep_data = !delete_data;
    let plan = Plan::removal_as(TERRAFORM, &observed, keep_data);
    aws_failure::refuse_blocked(&plan, AwsEngine::Terraform, stage)?;
    Ok(ClusterRemoval { observed, plan, kept_buckets, kept_topic })
}

/// Divides `removal` into what Terraform destroys and what kvctl deletes. Without a state bucket, kvctl deletes it all.
async fn plan_destroy(
    driver: &TerraformDriver<'_>,
    removal: &ClusterRemoval,
    delete_data: bool,
    has_state_bucket: bool,
) -> Result<DestroyPlan, CommandError> {
    let (ids_in_state, mut changes) = if has_state_bucket {
        driver.write_variables_to_destroy()?;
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
            let reason = format!("{}, {}", found.id, step.because);
            leftovers.push((name, reason));
        }
    }

    let own_volumes = removal.observed.of(Kind::Volume).filter(|found| is_own(found));
    let mut kept_volumes = if delete_data { Vec::new() } else { own_volumes.map(|found| found.name.clone()).collect() };
    kept_volumes.sort();
    let (kept_buckets, kept_topic) = (removal.kept_buckets.clone(), removal.kept_topic.clone());
    Ok(DestroyPlan { changes, detached, leftovers, kept_volumes, kept_buckets, kept_topic })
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

/// Deletes the resources that Terraform has left. This needs no second prompt, because each was either shown to the
/// operator or is part of one that was.
///
/// Returns the names of the buckets that are kept.
async fn delete_leftovers(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    delete_data: bool,
    destroy_plan: &DestroyPlan,
) -> Result<Vec<String>, CommandError> {
    let target = driver.target;
    for _ in 0..MAX_ROUNDS {
        let ClusterRemoval { plan, kept_buckets, .. } = plan_removal(driver, delete_data, AFTER_CHANGES).await?;
        if plan.is_empty() {
            return Ok(kept_buckets.into_iter().map(|bucket| bucket.name).collect());
        }
        apply_plan(command, &driver.connected, &plan, driver.time_left(), COMMAND).await?;
    }
    let planned = destroy_plan.count();
    let message = format!("some resources of cluster {} still exist ({planned} were to be destroyed)", target.name);
    Err(CommandError::new(Exit::Partial, message).hint(format!("to continue: {COMMAND}")))
}

/// Deletes all versions of the cluster's Terraform state, because old ones hold the load balancer's key.
async fn delete_remote_state(driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    if let Some(lock) = driver.state_lock().await? {
        return Err(failure::state_locked_error(&lock));
    }
    // `clear` deletes by prefix. The state's S3 key also matches the old versions of its lock file.
    let cleared = driver.bucket.clear(driver.connected.cloud.clients(), &driver.backend.key).await;
    cleared.map_err(|failure| aws_failure::from_call(&failure, &driver.target.network, AFTER_CHANGES))
}

/// Prints a dry run. The exit code is `Findings` if there is something to delete.
fn print_plan(
    session: &Session,
    target: &AwsTarget,
    destroy_plan: &DestroyPlan,
    remains: &Remains,
) -> Result<Exit, CommandError> {
    let bucket_names: Vec<_> = destroy_plan.kept_buckets.iter().map(|bucket| &bucket.name).collect();
    let document = serde_json::json!({
        "cluster": target.name.as_str(),
        "engine": "terraform",
        "changes": destroy_plan.changes.changes,
        "left_over": destroy_plan.leftovers.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        "kept": destroy_plan.kept_volumes,
        "kept_bucket": bucket_names.first(),
        "kept_buckets": bucket_names,
    });

    let is_short = session.ui.is_short(Stream::Stdout);
    let mut text = destroy_plan.render(target.name.as_str(), is_short) + &remains.render();
    if is_short && !destroy_plan.is_empty() {
        text.push_str(&short_plan::applying_command());
    }
    print_result(session, &document, |ui| ui.text(text))?;
    Ok(if destroy_plan.is_empty() { Exit::Ok } else { Exit::Findings })
}

fn print_report(session: &Session, document: &TerraformDownReport<'_>, label: &str) -> Result<Exit, CommandError> {
    let TerraformDownReport { cluster, deleted, kept, seconds, .. } = document;
    let mut text = match deleted {
        0 => format!("Cluster {cluster}: nothing to delete."),
        _ => format!("Cluster {cluster} is gone: {deleted} deleted, {seconds:.0} s."),
    };
    if !kept.is_empty() {
        text.push_str(&format!("\n  kept      {} data volumes: {}", kept.len(), kept.join(", ")));
        // A cluster in another region or account may have the same name, but never the same label.
        text.push_str(&format!("\n  remove    kvctl cluster down {label} --engine terraform --delete-data"));
    }
    text.extend(document.kept_buckets.iter().map(|bucket| kept_bucket::render_report(bucket)));
    text.extend(document.kept_topic.iter().map(|name| format!("\n  kept      1 topic: {name}")));
    text.push_str(&document.remains.render());
    print_result(session, document, |ui| ui.outcome(text))?;
    Ok(Exit::Ok)
}
