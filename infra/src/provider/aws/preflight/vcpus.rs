//! Checks a plan against the account's vCPU quota, which is five for a new account.
//!
//! One quota covers the vCPUs of the running instances of all standard families; other families are not checked.
//! The quota must suffice for the plan's result, and also while added nodes run beside all the old ones.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{Filter, InstanceLifecycleType, InstanceType};

use super::PreflightReport;
use super::quotas::{REGION_WIDE, ServiceQuota, evaluate_quota, read_quota};
use super::requirements::PlanRequirements;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::instance;

const VCPU_QUOTA: ServiceQuota = ServiceQuota { service: "ec2", code: "L-1216C47A", noun: "vCPUs" };
/// Families that the quota is for: "Running On-Demand Standard (A, C, D, H, I, M, R, T, Z) instances".
const STANDARD_FAMILIES: [&str; 11] = ["a", "c", "d", "h", "i", "im", "is", "m", "r", "t", "z"];
/// Maximum instance types per `DescribeInstanceTypes` call.
const MAX_TYPES_PER_CALL: usize = 100;

/// A number of instances or vCPUs, by instance type.
type CountByType = BTreeMap<String, usize>;

pub(super) async fn check(clients: &AwsClients, needs: &PlanRequirements) -> PreflightReport {
    let created = filter_standard_families(&needs.created_instances);
    if created.is_empty() {
        return PreflightReport::default();
    }

    let (running, limit) = tokio::join!(count_running(clients), read_quota(clients, &VCPU_QUOTA));
    let question = "how many vCPUs there are";
    let running = match running {
        Ok(running) => running,
        Err(failure) => return PreflightReport::inconclusive(question, &failure),
    };
    let types: BTreeSet<&String> = running.keys().chain(created.keys()).collect();
    let vcpus_per_type = match vcpus_by_type(clients, &types).await {
        Ok(vcpus_per_type) => vcpus_per_type,
        Err(failure) => return PreflightReport::inconclusive(question, &failure),
    };

    let vcpus_of = |instances| total_vcpus(&filter_standard_families(instances), &vcpus_per_type);
    let used = vcpus_of(&running);
    let added = vcpus_of(&needs.added_instances);
    let kept = used.saturating_sub(vcpus_of(&needs.deleted_instances));
    let needed = vcpus_of(&created);

    // A leaving node is deleted only after the added ones have its data.
    let peaks_before_deletions = added > 0 && used + added > kept + needed;
    if peaks_before_deletions {
        evaluate_quota(clients.region(), &VCPU_QUOTA, REGION_WIDE, added, Ok(used), limit)
    } else {
        evaluate_quota(clients.region(), &VCPU_QUOTA, REGION_WIDE, needed, Ok(kept), limit)
    }
}

/// Returns how many more instances of each of `types` fit the quota. It omits the types that another quota covers.
pub(super) async fn room_by_type(clients: &AwsClients, types: &BTreeSet<&String>) -> Result<CountByType, CloudFailure> {
    let running = count_running(clients).await?;
    let vcpus_per_type = vcpus_by_type(clients, &running.keys().chain(types.iter().copied()).collect()).await?;
    let free = read_quota(clients, &VCPU_QUOTA).await?.saturating_sub(total_vcpus(&running, &vcpus_per_type));
    Ok(filter_standard_families(&vcpus_per_type).into_iter().map(|(kind, vcpus)| (kind, free / vcpus.max(1))).collect())
}

fn filter_standard_families(instances: &CountByType) -> CountByType {
    let is_standard = |kind: &str| {
        let letters = kind.find(|letter: char| !letter.is_ascii_lowercase()).unwrap_or(kind.len());
        STANDARD_FAMILIES.contains(&&kind[..letters])
    };
    instances.iter().filter(|(kind, _)| is_standard(kind)).map(|(kind, count)| (kind.clone(), *count)).collect()
}

fn total_vcpus(instances: &CountByType, vcpus_per_type: &CountByType) -> usize {
    instances.iter().map(|(kind, count)| count * vcpus_per_type.get(kind).copied().unwrap_or_default()).sum()
}

/// Counts the region's instances that the quota applies to. Spot instances have a separate quota.
async fn count_running(clients: &AwsClients) -> Result<CountByType, CloudFailure> {
    let states = Filter::builder().name("instance-state-name").values("pending").values("running").build();
    let mut count_by_type = CountByType::new();
    for instance in instance::list(clients, &[states]).await? {
        if instance.instance_lifecycle() != Some(&InstanceLifecycleType::Spot)
            && let Some(instance_type) = instance.instance_type()
        {
            *count_by_type.entry(instance_type.as_str().to_owned()).or_default() += 1;
        }
    }
    Ok(filter_standard_families(&count_by_type))
}

/// Returns the number of vCPUs of each instance type.
async fn vcpus_by_type(clients: &AwsClients, types: &BTreeSet<&String>) -> Result<CountByType, CloudFailure> {
    let types: Vec<InstanceType> = types.iter().map(|kind| InstanceType::from(kind.as_str())).collect();
    let mut vcpus_per_type = CountByType::new();
    for chunk in types.chunks(MAX_TYPES_PER_CALL) {
        let call = || clients.ec2.describe_instance_types().set_instance_types(Some(chunk.to_vec())).send();
        let response = clients.read("ec2:DescribeInstanceTypes", call).await?;
        for description in response.instance_types() {
            let vcpus = description.v_cpu_info().and_then(|info| usize::try_from(info.default_v_cpus()?).ok());
            if let Some(instance_type) = description.instance_type()
                && let Some(vcpus) = vcpus
            {
                vcpus_per_type.insert(instance_type.as_str().to_owned(), vcpus);
            }
        }
    }
    Ok(vcpus_per_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(all: &[(&str, usize)]) -> CountByType {
        all.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect()
    }

    #[test]
    fn counts_vcpus_of_standard_families() {
        let instances =
            count(&[("m6i.large", 3), ("t3.micro", 1), ("im4gn.large", 1), ("p4d.24xlarge", 1), ("trn1.2xlarge", 1)]);
        let vcpus_per_type = count(&[("m6i.large", 2), ("t3.micro", 2), ("im4gn.large", 2), ("p4d.24xlarge", 96)]);
        assert_eq!(
            filter_standard_families(&instances),
            count(&[("im4gn.large", 1), ("m6i.large", 3), ("t3.micro", 1)])
        );
        assert_eq!(total_vcpus(&filter_standard_families(&instances), &vcpus_per_type), 10);
        let found = evaluate_quota("us-east-1", &VCPU_QUOTA, "", 6, Ok(0), Ok(5));
        assert_eq!(found.problems[0].what, "needs 6 vCPUs (quota 5, used 0: ONE TOO MANY)");
        assert!(found.problems[0].fix.contains("L-1216C47A"));
    }
}
