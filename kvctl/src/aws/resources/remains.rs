//! What still costs money after `cluster down`, or after an `up` or `down` that has failed.
//!
//! Both engines print it. The prices are in `infra::pricing`.

use std::time::Duration;

use infra::observed::{ObservedCluster, ResourceStatus};
use infra::plan::UnprovenVolume;
use infra::pricing::{self, REGION, S3_GIB_MONTH};
use infra::resource::{ROLE_TAG, Spec};
use kvnode_runtime::clock;
use serde::Serialize;

use super::observe;
use super::progress::pluralize_kind;
use super::snapshots::LeftSnapshots;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::DURING_UP;
use crate::aws::account::volumes::describe_unproven;
use crate::aws::state::{self, AwsCommand, Transaction};
use crate::lifecycle::unfinished::Unfinished;

/// How long an error may wait for the list of running resources.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// The state that stays after `down`, and the cost of all that stays.
#[derive(Default, Serialize)]
pub(crate) struct Remains {
    /// The buckets that hold the state of kvctl or of Terraform.
    pub(crate) state_buckets: Vec<String>,
    /// The names of the secrets in Secrets Manager.
    secrets: Vec<String>,
    /// The volumes that stay even with `--delete-data`. They count in neither `volume_gib` nor the cost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) left_volumes: Vec<UnprovenVolume>,
    #[serde(flatten)]
    pub(crate) snapshots: LeftSnapshots,
    volume_gib: u32,
    /// USD a month, without the contents of buckets.
    monthly_cost: f64,
    #[serde(skip)]
    keeps_other_bucket: bool,
}

impl Remains {
    /// Finds the volumes and state that `down` keeps. `keeps_other_bucket` is true if a bucket with backups stays too.
    pub(crate) async fn find(
        transaction: &Transaction,
        observed: &ObservedCluster,
        delete_data: bool,
        keeps_other_bucket: bool,
    ) -> Self {
        if delete_data {
            return Self { keeps_other_bucket, ..Self::default() };
        }
        let own = observed.found.iter().filter(|found| found.cluster() == Some(observed.cluster.as_str()));
        let volume_gib = own.map(|found| if let Spec::Volume(volume) = &found.spec { volume.gib } else { 0 }).sum();

        let state::StoredState { bucket, secrets } = transaction.stored_state().await;
        let secret_count = u32::try_from(secrets.len()).unwrap_or(u32::MAX);
        let monthly_cost = pricing::monthly_cost_of_kept(volume_gib, secret_count);
        let state_buckets = Vec::from_iter(bucket);
        Self { state_buckets, secrets, volume_gib, monthly_cost, keeps_other_bucket, ..Self::default() }
    }

    /// Returns the lines for people, each preceded by a line break.
    pub(crate) fn render(&self) -> String {
        let Self { volume_gib, monthly_cost, .. } = self;
        let buckets = self.state_buckets.iter().map(|name| format!("\n  state     bucket {name} stays"));
        let secrets = self.secrets.iter().map(|name| format!("\n  state     secret {name} stays"));
        let mut text = self.render_left_volumes() + &self.snapshots.render();
        text.extend(buckets.chain(secrets));

        let mut costs = Vec::new();
        if *monthly_cost > 0.0 {
            costs.push(format!("about {monthly_cost:.2} USD a month, with {volume_gib} GiB of volumes"));
        }
        if self.keeps_other_bucket || !self.state_buckets.is_empty() {
            costs.push(format!("{S3_GIB_MONTH} USD a month for each GiB in a bucket"));
        }
        if !costs.is_empty() {
            text.push_str(&format!("\n  cost      {} (prices of {REGION})", costs.join("; plus ")));
        }
        text
    }

    pub(crate) fn render_kept_bucket(&self, bucket: &str) -> String {
        super::kept_bucket::render_report(bucket, &self.snapshots.cli_options)
    }

    fn render_left_volumes(&self) -> String {
        if self.left_volumes.is_empty() {
            return String::new();
        }
        let lines = self.left_volumes.iter().map(|volume| format!("\n  left      {}", describe_unproven(volume)));
        let advice = format!(
            "\n            kvctl never deletes such a volume, and it costs money. A node without a volume would get it;\
             \n            to prevent that, remove its tag {ROLE_TAG}"
        );
        lines.chain([advice]).collect()
    }
}

/// Says which resources a failed `up` leaves running, and what they cost. Says nothing if they are all free.
pub(crate) async fn warn_of_running_cost(command: AwsCommand<'_>, connected: &AwsConnection) {
    let AwsCommand { session, target, .. } = command;
    let Some(mut text) = Box::pin(describe_running(target, connected)).await else { return };

    // `down` is suggested only for a cluster that is known never to have served.
    if Unfinished::load(&target.dir).is_first_start() {
        let unprotect = if target.network.is_protected() { "kvctl cluster unprotect, then " } else { "" };
        text.push_str(&format!("\n         to give up and remove them: {unprotect}kvctl cluster down"));
    }
    session.ui.warn(text);
}

/// Describes what a failed `down` leaves running, and what that costs.
pub(crate) async fn describe_left_running(target: &AwsTarget, connected: &AwsConnection) -> String {
    let text = Box::pin(describe_running(target, connected)).await;
    text.unwrap_or_else(|| "running  nothing that is billed by the hour".to_owned())
}

/// Counts the cluster's resources that cost money, and adds their cost. Returns `None` if there are none.
async fn describe_running(target: &AwsTarget, connected: &AwsConnection) -> Option<String> {
    let region = target.network.region();
    let read = observe::read_resources(target, connected, DURING_UP);
    let observed = clock::until(clock::monotonic_now() + READ_TIMEOUT, read).await.and_then(Result::ok);

    let complete_observation = observed.filter(|observed| observed.unseen.is_empty());
    let text = match complete_observation {
        Some(observed) => {
            let existing = observed.found.iter().filter(|found| {
                found.cluster() == Some(target.name.as_str())
                    && matches!(found.condition, ResourceStatus::Ready | ResourceStatus::Pending { .. })
            });
            let running = pricing::estimate_running(region, existing.map(|found| &found.spec))?;
            let counts =
                running.counts.iter().map(|(kind, count)| format!("{count} {}", pluralize_kind(*kind, *count)));
            format!("running  {}\ncost     {}", counts.collect::<Vec<_>>().join(", "), running.cost.sentence())
        }
        None => {
            let full_cost = pricing::estimate(region, connected.desired.iter()).sentence();
            format!("running  unknown, because AWS could not be read\ncost     for the whole cluster, {full_cost}")
        }
    };
    Some(text)
}
