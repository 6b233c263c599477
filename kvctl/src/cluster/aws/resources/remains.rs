//! The end of the report of `cluster down` and of its dry run: the state that stays, and the cost of all that stays.
//!
//! Both engines print it after their own lists of kept resources.

use infra::observed::ObservedCluster;
use infra::pricing::{self, REGION, S3_GIB_MONTH};
use infra::resource::Spec;
use serde::Serialize;

use crate::cluster::aws::state;
use crate::error::CommandError;

#[derive(Default, Serialize)]
pub(crate) struct Remains {
    /// The buckets that hold the state of kvctl or of Terraform.
    pub(crate) state_buckets: Vec<String>,
    /// The names of the secrets in Secrets Manager.
    secrets: Vec<String>,
    volume_gib: u32,
    /// USD a month, without the contents of buckets.
    monthly_cost: f64,
    #[serde(skip)]
    keeps_other_bucket: bool,
}

impl Remains {
    /// Determines what will stay of `observed`. `keeps_other_bucket` is true if a bucket with backups stays.
    pub(crate) async fn find(
        observed: &ObservedCluster,
        delete_data: bool,
        keeps_other_bucket: bool,
    ) -> Result<Self, CommandError> {
        if delete_data {
            return Ok(Self { keeps_other_bucket, ..Self::default() });
        }
        let own = observed.found.iter().filter(|found| found.cluster() == Some(observed.cluster.as_str()));
        let volume_gib = own.map(|found| if let Spec::Volume(volume) = &found.spec { volume.gib } else { 0 }).sum();
        let state::StoredState { bucket, secrets } = state::stored_state().await?;
        let monthly_cost = pricing::monthly_cost_of_kept(volume_gib, secrets.len().try_into().unwrap_or(u32::MAX));
        Ok(Self { state_buckets: Vec::from_iter(bucket), secrets, volume_gib, monthly_cost, keeps_other_bucket })
    }

    /// Returns the lines for people, each preceded by a line break.
    pub(crate) fn render(&self) -> String {
        let Self { volume_gib, monthly_cost, .. } = self;
        let buckets = self.state_buckets.iter().map(|name| format!("\n  state     bucket {name} stays"));
        let secrets = self.secrets.iter().map(|name| format!("\n  state     secret {name} stays"));
        let mut text: String = buckets.chain(secrets).collect();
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
}
