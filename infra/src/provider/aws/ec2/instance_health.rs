//! Reads EC2's status checks and scheduled events, which instances it has retired, and whether an instance has a data volume.
//!
//! They are not part of an observation: no plan follows from them, and a denied read must not block one.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{Filter, InstanceStatus, InstanceStatusEvent, SummaryStatus};
use aws_smithy_types::date_time::Format;

use super::instance;
use super::tags::{cluster_filter, filter};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;

/// EC2's limit on the instance ids in one call.
const MAX_IDS: usize = 100;

/// EC2's assessment of a running instance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceHealth {
    /// The failing status checks: `system`, `instance` or `EBS`.
    pub failed_checks: Vec<&'static str>,
    /// Upcoming events, for example `instance-retirement from 2027-01-14T00:00:00Z`.
    pub events: Vec<String>,
}

/// Returns the health of the running instances among `ids`, by id.
///
/// # Errors
/// The read failed.
pub async fn read_instance_health(
    clients: &AwsClients,
    ids: &[String],
) -> Result<BTreeMap<String, InstanceHealth>, CloudFailure> {
    let mut all = BTreeMap::new();
    for ids in ids.chunks(MAX_IDS) {
        let page = |token| {
            clients.ec2.describe_instance_status().set_instance_ids(Some(ids.to_vec())).set_next_token(token).send()
        };
        let statuses = clients
            .pages("ec2:DescribeInstanceStatus", page, |response| (response.instance_statuses, response.next_token))
            .await?;
        all.extend(statuses.iter().filter_map(|status| Some((status.instance_id.clone()?, to_health(status)))));
    }
    Ok(all)
}

fn to_health(status: &InstanceStatus) -> InstanceHealth {
    let checks = [
        ("system", status.system_status().and_then(|check| check.status())),
        ("instance", status.instance_status().and_then(|check| check.status())),
        ("EBS", status.attached_ebs_status().and_then(|check| check.status())),
    ];
    let failed = checks.into_iter().filter(|(_, result)| *result == Some(&SummaryStatus::Impaired));
    InstanceHealth {
        failed_checks: failed.map(|(name, _)| name).collect(),
        events: status.events().iter().filter_map(describe_upcoming_event).collect(),
    }
}

fn describe_upcoming_event(event: &InstanceStatusEvent) -> Option<String> {
    // Past events stay listed for up to a week.
    if event.description().is_some_and(|text| text.starts_with("[Completed]") || text.starts_with("[Canceled]")) {
        return None;
    }
    let code = event.code()?.as_str();
    let start = event.not_before().and_then(|time| time.fmt(Format::DateTime).ok());
    Some(start.map_or_else(|| code.to_owned(), |start| format!("{code} from {start}")))
}

/// Returns whether an instance exists and has no volume attached as `device`, not even one without the cluster's tags.
///
/// # Errors
/// The read failed.
pub async fn lacks_device(clients: &AwsClients, id: &str, device: &str) -> Result<bool, CloudFailure> {
    let instance = instance::find_by_id(clients, id).await?;
    Ok(instance.is_some_and(|instance| {
        instance.block_device_mappings().iter().all(|mapping| mapping.device_name() != Some(device))
    }))
}

/// Returns the ids of the cluster's instances that EC2 has stopped, or has then had no capacity to start. The nodes'
/// `jobs.sh` looks for the same reasons.
///
/// # Errors
/// The read failed.
pub async fn find_retired_instances(clients: &AwsClients, cluster: &str) -> Result<BTreeSet<String>, CloudFailure> {
    let reasons = Filter::builder().name("state-reason-code");
    let reasons = reasons.values("Server.ScheduledStop").values("Server.InsufficientInstanceCapacity");
    let filters = [cluster_filter(cluster), filter("instance-state-name", "stopped"), reasons.build()];
    let instances = instance::list(clients, &filters).await?;
    Ok(instances.into_iter().filter_map(|instance| instance.instance_id).collect())
}
