//! `cluster down` in AWS: lists the cluster's resources, asks, deletes them in order, and checks that none is left.
//!
//! Only resources with the cluster's tag, or inside such a resource, are deleted. Volumes and secrets are kept without
//! `--delete-data`, and a bucket with backups is always kept. A second call resumes.

use std::collections::BTreeMap;
use std::time::Duration;

use infra::observed::ObservedCluster;
use infra::plan::Plan;
use infra::resource::Kind;
use kvnode_runtime::clock;
use serde::Serialize;

use super::DEFAULT_TIMEOUT;
use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::cluster::aws::resources::apply::apply_plan;
use crate::cluster::aws::resources::overview::print_result;
use crate::cluster::aws::resources::progress::pluralize_kind;
use crate::cluster::aws::resources::remains::Remains;
use crate::cluster::aws::resources::{kept_bucket, observe, short_plan};
use crate::cluster::aws::safeguards::alerts;
use crate::cluster::aws::state::AwsCommand;
use crate::cluster::options::DownOptions;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::ui::{Stream, pluralize};

/// Maximum number of removal plans per run. Later rounds delete resources that became visible in the meantime.
const MAX_ROUNDS: u32 = 3;
/// Consecutive empty observations required to conclude that no resource is left.
const REQUIRED_EMPTY_OBSERVATIONS: u32 = 2;
/// Delay between the observations that confirm that no resource is left.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(500);

/// The stage for errors that occur after the first change.
const AFTER_CHANGES: CommandStage = CommandStage::Changed("kvctl cluster down");
/// Maximum number of names listed per resource kind.
const MAX_LISTED_NAMES: usize = 8;

#[derive(Serialize)]
struct AwsDownReport<'a> {
    cluster: &'a str,
    /// The cluster's name in this machine's contexts.
    #[serde(skip)]
    label: &'a str,
    deleted: usize,
    kept: BTreeMap<Kind, Vec<String>>,
    remains: Remains,
    data_deleted: bool,
    calls: usize,
    seconds: f64,
}

pub(crate) async fn run(command: AwsCommand<'_>, options: &DownOptions) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let DownOptions { delete_data, dry_run, timeout, .. } = *options;
    let began = clock::monotonic_now();
    let connected = target.connect_without_binary(session).await?;
    let find_remains = async |observed: &ObservedCluster, plan: &Plan| {
        let keeps_bucket = kept_resources(plan).contains_key(&Kind::Bucket);
        Remains::find(transaction, observed, delete_data, keeps_bucket).await
    };
    if dry_run {
        let (observed, plan) = plan_removal(target, &connected, delete_data, CommandStage::Untouched).await?;
        return print_plan(session, &plan, &find_remains(&observed, &plan).await);
    }

    ClusterDir::ensure_dir(target.dir.root())?;
    let lock = target.dir.lock()?;
    let (observed, mut plan) = plan_settled_removal(target, &connected, delete_data, CommandStage::Untouched).await?;
    if !plan.is_empty() {
        confirm_removal(command, &connected, &plan, delete_data).await?;
    }

    // Resources may become visible late, so the removal is planned again until nothing is left.
    let mut deleted = 0;
    let mut rounds = 0;
    while !plan.is_empty() {
        rounds += 1;
        if rounds > MAX_ROUNDS {
            let message = format!("{} of cluster {} still exist", format_resource_count(plan.steps.len()), target.name);
            return Err(CommandError::new(Exit::Partial, message).hint("to continue: kvctl cluster down"));
        }
        let stage = if rounds == 1 { CommandStage::Untouched } else { AFTER_CHANGES };
        failure::refuse_blocked(&plan, AwsEngine::Sdk, stage)?;
        let time_left = timeout.unwrap_or(DEFAULT_TIMEOUT).saturating_sub(clock::monotonic_now().duration_since(began));
        deleted += apply_plan(command, &connected, &plan, time_left, "kvctl cluster down").await?;
        (_, plan) = plan_settled_removal(target, &connected, delete_data, AFTER_CHANGES).await?;
    }

    let kept = kept_resources(&plan);
    for bucket in kept.get(&Kind::Bucket).into_iter().flatten() {
        // If there was nothing to delete, the cluster's lock in AWS has not been taken yet.
        transaction.lock_for_cleanup(delete_data).await?;
        kept_bucket::delete_managed_contents(session, target, &connected, bucket, AFTER_CHANGES).await?;
    }

    // `delete_state` locks the cluster's directory itself.
    drop(lock);
    if delete_data {
        Box::pin(transaction.delete_state()).await?;
    }

    let document = AwsDownReport {
        cluster: target.name.as_str(),
        label: &target.state_entry.label,
        deleted,
        kept,
        remains: find_remains(&observed, &plan).await,
        data_deleted: delete_data,
        calls: connected.cloud.clients().log().count(),
        seconds: clock::monotonic_now().duration_since(began).as_secs_f64(),
    };
    print_result(session, &document, |ui| ui.outcome(render_report(&document)))?;
    Ok(Exit::Ok)
}

/// Shows the plan and asks the operator. Fails if the plan is blocked or has become stale.
async fn confirm_removal(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    plan: &Plan,
    delete_data: bool,
) -> Result<(), CommandError> {
    let AwsCommand { session, target, .. } = command;
    failure::refuse_blocked(plan, AwsEngine::Sdk, CommandStage::Untouched)?;
    let steps = if session.ui.is_short(Stream::Stderr) { short_plan::render_removal(plan) } else { plan.listing() };
    session.ui.note(steps.trim_end());
    let question = format!("This deletes {} of cluster {}", format_resource_count(plan.steps.len()), target.name);
    session.ui.confirm(&question, target.name.as_str())?;
    if session.settings.yes {
        return Ok(());
    }

    // The resources may have changed while the prompt was open.
    let (observed, _) = plan_removal(target, connected, delete_data, CommandStage::Untouched).await?;
    plan.check(&observed).map_err(|stale| {
        CommandError::new(Exit::Refused, stale.to_string()).hint("nothing was changed; run the command again")
    })
}

/// Observes the cluster's resources and plans their removal.
async fn plan_removal(
    target: &AwsTarget,
    connected: &AwsConnection,
    delete_data: bool,
    stage: CommandStage,
) -> Result<(ObservedCluster, Plan), CommandError> {
    let mut observed = observe::read_resources(target, connected, stage).await?;
    // Both calls remove kept resources from `observed`, and return notes that say why they are kept.
    let bucket_notes = kept_bucket::exclude(target, connected, &mut observed, delete_data, stage).await?;
    let topic_note = alerts::keep_topic(target, connected, &mut observed, delete_data, stage).await?;

    let keep_data = !delete_data;
    let mut plan = Plan::removal(&observed, keep_data);
    plan.notes.extend(bucket_notes);
    plan.notes.extend(topic_note);
    Ok((observed, plan))
}

/// Plans the removal. An empty plan is returned only after [`REQUIRED_EMPTY_OBSERVATIONS`] observations agree.
async fn plan_settled_removal(
    target: &AwsTarget,
    connected: &AwsConnection,
    delete_data: bool,
    stage: CommandStage,
) -> Result<(ObservedCluster, Plan), CommandError> {
    let mut observations = 1;
    loop {
        let (observed, plan) = plan_removal(target, connected, delete_data, stage).await?;
        if !plan.is_empty() || observations == REQUIRED_EMPTY_OBSERVATIONS {
            return Ok((observed, plan));
        }
        observations += 1;
        clock::sleep(OBSERVATION_INTERVAL).await;
    }
}

/// Returns the sorted names of the resources that are kept because they hold data, by kind.
fn kept_resources(plan: &Plan) -> BTreeMap<Kind, Vec<String>> {
    let mut kinds: BTreeMap<Kind, Vec<String>> = BTreeMap::new();
    for note in &plan.notes {
        if matches!(note.key.kind, Kind::Volume | Kind::Parameter | Kind::Bucket | Kind::Topic) {
            kinds.entry(note.key.kind).or_default().push(note.name.clone());
        }
    }
    kinds.values_mut().for_each(|names| names.sort_unstable());
    kinds
}

fn format_resource_count(resources: usize) -> String {
    pluralize(resources, "resource")
}

fn print_plan(session: &Session, plan: &Plan, remains: &Remains) -> Result<Exit, CommandError> {
    let is_short = session.ui.is_short(Stream::Stdout);
    let steps = if is_short {
        short_plan::with_verdict(&plan.verdict(), &short_plan::render_removal(plan))
    } else {
        format!("{}\n{}", plan.verdict(), plan.listing())
    };
    let mut text = steps.trim_end().to_owned() + &remains.render();
    if is_short && !plan.steps.is_empty() && plan.blockers.is_empty() {
        text.push_str(&short_plan::applying_command());
    }

    print_result(session, plan, |ui| ui.text(text))?;
    failure::refuse_blocked(plan, AwsEngine::Sdk, CommandStage::Untouched)?;
    Ok(if plan.is_empty() { Exit::Ok } else { Exit::Findings })
}

fn render_report(document: &AwsDownReport<'_>) -> String {
    let AwsDownReport { cluster, label, deleted, kept, calls, seconds, .. } = document;
    let mut text = match deleted {
        0 => format!("Cluster {cluster}: nothing to delete ({calls} calls)."),
        _ => format!(
            "Cluster {cluster} is gone: {} deleted, {calls} calls, {seconds:.0} s.",
            format_resource_count(*deleted)
        ),
    };

    // Buckets get their own advice below, because `--delete-data` does not remove one that holds backups.
    let kept_data: Vec<_> = kept.iter().filter(|(kind, _)| **kind != Kind::Bucket).collect();
    if !kept_data.is_empty() {
        for (kind, names) in kept_data {
            let (listed, omitted) = names.split_at(names.len().min(MAX_LISTED_NAMES));
            let more = if omitted.is_empty() { String::new() } else { format!(" and {} more", omitted.len()) };
            let kind = pluralize_kind(*kind, names.len());
            text.push_str(&format!("\n  kept      {} {kind}: {}{more}", names.len(), listed.join(", ")));
        }
        text.push_str(&format!("\n  remove    kvctl cluster down {label} --provider aws --delete-data"));
    }
    text.extend(kept.get(&Kind::Bucket).into_iter().flatten().map(|bucket| kept_bucket::render_report(bucket)));
    text + &document.remains.render()
}

#[cfg(test)]
mod tests {
    use infra::plan::PlanNote;
    use infra::resource::ResourceKey;

    use super::*;

    #[test]
    fn report_lists_kept_resources_sorted_by_kind() {
        let note = |kind, name: &str| PlanNote {
            key: ResourceKey::new(kind, name),
            name: name.to_owned(),
            text: String::new(),
        };
        let mut plan = Plan::removal(&ObservedCluster::default(), true);
        plan.notes.extend((1..=10).rev().map(|at| note(Kind::Parameter, &format!("/kvstore-dev/nodes/a{at:02}"))));
        plan.notes.push(note(Kind::Volume, "kvstore-dev-vol-a1"));
        plan.notes.push(note(Kind::NatGateway, "kvstore-dev-nat-us-east-1a"));
        let document = AwsDownReport {
            cluster: "kvstore-dev",
            label: "kvstore-dev",
            deleted: 3,
            kept: kept_resources(&plan),
            remains: Remains::default(),
            data_deleted: false,
            calls: 7,
            seconds: 1.0,
        };
        let names: Vec<String> = (1..=8).map(|at| format!("/kvstore-dev/nodes/a{at:02}")).collect();
        let expected = format!(
            "Cluster kvstore-dev is gone: 3 resources deleted, 7 calls, 1 s.\n  \
             kept      10 parameters: {} and 2 more\n  \
             kept      1 volume: kvstore-dev-vol-a1\n  \
             remove    kvctl cluster down kvstore-dev --provider aws --delete-data",
            names.join(", ")
        );
        assert_eq!(render_report(&document), expected);
    }
}
