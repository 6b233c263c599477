//! Checks a plan against the quotas for Elastic IPs, VPCs and NAT gateways per zone.
//!
//! Limits come from Service Quotas, with EC2's account attributes as the fallback for Elastic IPs. An unreadable limit
//! or usage is a warning.

use std::collections::BTreeMap;

use aws_sdk_ec2::types::{AccountAttribute, Address, Filter, NatGatewayState, Vpc};

use super::requirements::{PlanRequirements, PlannedLocation};
use super::{PreflightReport, PreflightTopic};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::Kind;

const GET_QUOTA: &str = "servicequotas:GetServiceQuota";

/// The `zone_suffix` of [`evaluate_quota`] for a quota that applies to the whole region.
pub(super) const REGION_WIDE: &str = "";

/// Identifies a quota in Service Quotas.
pub(super) struct ServiceQuota {
    pub(super) service: &'static str,
    pub(super) code: &'static str,
    pub(super) noun: &'static str,
}

const ELASTIC_IP_QUOTA: ServiceQuota = ServiceQuota { service: "ec2", code: "L-0263D0A3", noun: "Elastic IPs" };
const VPC_QUOTA: ServiceQuota = ServiceQuota { service: "vpc", code: "L-F678F1CE", noun: "VPCs" };
const NAT_GATEWAY_QUOTA: ServiceQuota = ServiceQuota { service: "vpc", code: "L-FE5A380F", noun: "NAT gateways" };

pub(super) async fn check(clients: &AwsClients, needs: &PlanRequirements) -> PreflightReport {
    let (address_report, vpc_report, gateway_report) = tokio::join!(
        check_addresses(clients, needs.count(Kind::ElasticIp)),
        check_networks(clients, needs.count(Kind::Vpc)),
        check_gateways(clients, needs),
    );
    let mut report = PreflightReport::default();
    for part in [address_report, vpc_report, gateway_report] {
        report.add(part);
    }
    report
}

async fn check_addresses(clients: &AwsClients, needed: usize) -> PreflightReport {
    if needed == 0 {
        return PreflightReport::default();
    }

    let (used, limit) = tokio::join!(count_addresses(clients), read_address_quota(clients));
    evaluate_quota(clients.region(), &ELASTIC_IP_QUOTA, REGION_WIDE, needed, used, limit)
}

/// Returns how many more Elastic IPs the account may allocate, if that can be read.
pub async fn free_addresses(clients: &AwsClients) -> Option<usize> {
    Some(read_address_quota(clients).await.ok()?.saturating_sub(count_addresses(clients).await.ok()?))
}

async fn count_addresses(clients: &AwsClients) -> Result<usize, CloudFailure> {
    let response = clients.read("ec2:DescribeAddresses", || clients.ec2.describe_addresses().send()).await?;
    Ok(response.addresses().iter().filter(|address| uses_quota(address)).count())
}

/// EC2 also lists the addresses of services such as load balancers, and those from the account's own ranges.
fn uses_quota(address: &Address) -> bool {
    address.service_managed().is_none() && address.public_ipv4_pool().is_none_or(|pool| pool == "amazon")
}

async fn read_address_quota(clients: &AwsClients) -> Result<usize, CloudFailure> {
    match read_quota(clients, &ELASTIC_IP_QUOTA).await {
        Ok(limit) => Ok(limit),
        // If the fallback fails too, the warning names the failure of the primary source.
        Err(quota_failure) => read_elastic_ip_limit(clients).await.map_err(|_| quota_failure),
    }
}

async fn check_networks(clients: &AwsClients, needed: usize) -> PreflightReport {
    if needed == 0 {
        return PreflightReport::default();
    }

    let (vpcs, limit) = tokio::join!(list_own_vpcs(clients), read_quota(clients, &VPC_QUOTA));
    evaluate_quota(clients.region(), &VPC_QUOTA, REGION_WIDE, needed, vpcs.map(|vpcs| vpcs.len()), limit)
}

/// Lists the region's VPCs, without those that other accounts share with this one.
pub(super) async fn list_own_vpcs(clients: &AwsClients) -> Result<Vec<Vpc>, CloudFailure> {
    let account = clients.caller().await?.account;
    let page = |token| clients.ec2.describe_vpcs().set_next_token(token).send();
    let mut vpcs = clients.pages("ec2:DescribeVpcs", page, |response| (response.vpcs, response.next_token)).await?;
    vpcs.retain(|vpc| vpc.owner_id().is_none_or(|owner| owner == account));
    Ok(vpcs)
}

/// Checks the NAT gateway quota of each zone in which the plan creates a gateway.
async fn check_gateways(clients: &AwsClients, needs: &PlanRequirements) -> PreflightReport {
    if needs.gateways.is_empty() {
        return PreflightReport::default();
    }

    let (gateway_subnets, zone_by_subnet, limit) = tokio::join!(
        existing_gateway_subnets(clients),
        zones_of_subnets(clients),
        read_quota(clients, &NAT_GATEWAY_QUOTA)
    );
    let (gateway_subnets, zone_by_subnet) = match (gateway_subnets, zone_by_subnet) {
        (Ok(gateway_subnets), Ok(zone_by_subnet)) => (gateway_subnets, zone_by_subnet),
        (Err(failure), _) | (_, Err(failure)) => {
            return PreflightReport::inconclusive("how many NAT gateways there are", &failure);
        }
    };

    let mut report = PreflightReport::default();
    for (zone, needed) in count_by_zone(&needs.gateways, &zone_by_subnet) {
        let used = count_in_zone(&gateway_subnets, &zone, &zone_by_subnet);
        let suffix = format!(" in {zone}");
        report.add(evaluate_quota(clients.region(), &NAT_GATEWAY_QUOTA, &suffix, needed, Ok(used), limit.clone()));
    }
    report
}

fn count_in_zone(subnets: &[String], zone: &str, zone_by_subnet: &BTreeMap<String, String>) -> usize {
    subnets.iter().filter(|subnet| zone_by_subnet.get(*subnet).map(String::as_str) == Some(zone)).count()
}

/// Counts `locations` by zone, skipping subnets whose zone is unknown.
fn count_by_zone(locations: &[PlannedLocation], zone_by_subnet: &BTreeMap<String, String>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for location in locations {
        let zone = match location {
            PlannedLocation::Zone(zone) => Some(zone),
            PlannedLocation::Subnet(id) => zone_by_subnet.get(id),
        };
        if let Some(zone) = zone {
            *counts.entry(zone.clone()).or_default() += 1;
        }
    }
    counts
}

/// Returns the subnet of each NAT gateway that counts against the quota.
async fn existing_gateway_subnets(clients: &AwsClients) -> Result<Vec<String>, CloudFailure> {
    let states = [NatGatewayState::Pending, NatGatewayState::Available, NatGatewayState::Deleting];
    let state_names = states.iter().map(|state| state.as_str().to_owned()).collect();
    let filter = Filter::builder().name("state").set_values(Some(state_names)).build();

    let page = |token| clients.ec2.describe_nat_gateways().filter(filter.clone()).set_next_token(token).send();
    let gateways =
        clients.pages("ec2:DescribeNatGateways", page, |response| (response.nat_gateways, response.next_token)).await?;
    Ok(gateways.into_iter().filter_map(|gateway| gateway.subnet_id).collect())
}

/// The zone of each subnet of the region.
pub(super) async fn zones_of_subnets(clients: &AwsClients) -> Result<BTreeMap<String, String>, CloudFailure> {
    let page = |token| clients.ec2.describe_subnets().set_next_token(token).send();
    let subnets =
        clients.pages("ec2:DescribeSubnets", page, |response| (response.subnets, response.next_token)).await?;
    Ok(subnets.into_iter().filter_map(|subnet| Some((subnet.subnet_id?, subnet.availability_zone?))).collect())
}

pub(super) async fn read_quota(clients: &AwsClients, quota: &ServiceQuota) -> Result<usize, CloudFailure> {
    let call = || clients.quotas.get_service_quota().service_code(quota.service).quota_code(quota.code).send();
    let response = clients.read(GET_QUOTA, call).await?;
    let value = response.quota.and_then(|quota| quota.value);
    floor_to_count(value).ok_or_else(|| incomplete_response(GET_QUOTA, "value", FailureClass::Invalid))
}

/// Rounds a quota down to an integer. Service Quotas reports even counts as floats.
fn floor_to_count(value: Option<f64>) -> Option<usize> {
    format!("{:.0}", value?.floor()).parse().ok()
}

/// Reads the Elastic IP limit from EC2's account attributes.
async fn read_elastic_ip_limit(clients: &AwsClients) -> Result<usize, CloudFailure> {
    let action = "ec2:DescribeAccountAttributes";
    let name = "vpc-max-elastic-ips";
    let call = || clients.ec2.describe_account_attributes().attribute_names(name.into()).send();
    let response = clients.read(action, call).await?;
    let attributes = response.account_attributes.unwrap_or_default();
    let attribute = attributes.iter().find(|attribute| attribute.attribute_name() == Some(name));
    let values = attribute.map(AccountAttribute::attribute_values).unwrap_or_default();
    let value = values.iter().find_map(|value| value.attribute_value()?.parse().ok());
    value.ok_or_else(|| incomplete_response(action, "value", FailureClass::Invalid))
}

/// Reports whether `needed` more resources fit in the quota. `zone_suffix`, such as " in us-east-1a", follows the
/// resources' name in messages.
pub(super) fn evaluate_quota(
    region: &str,
    quota: &ServiceQuota,
    zone_suffix: &str,
    needed: usize,
    used: Result<usize, CloudFailure>,
    limit: Result<usize, CloudFailure>,
) -> PreflightReport {
    let noun = format!("{}{zone_suffix}", singular_if_one(quota.noun, needed));
    match (used, limit) {
        (Ok(used), Ok(limit)) if used + needed > limit => PreflightReport::problem(
            PreflightTopic::Quota,
            format!("needs {needed} {noun} (quota {limit}, used {used}: {})", describe_surplus(used + needed - limit)),
            format!(
                "release some, or raise the quota: aws service-quotas request-service-quota-increase --region {region} \
                 --service-code {} --quota-code {} --desired-value {}",
                quota.service,
                quota.code,
                used + needed
            ),
        ),
        (Ok(used), Ok(limit)) => PreflightReport::fact(format!("needs {needed} {noun} (quota {limit}, used {used})")),
        (Err(failure), _) => {
            PreflightReport::inconclusive(&format!("how many {}{zone_suffix} there are", quota.noun), &failure)
        }
        (_, Err(failure)) => PreflightReport::inconclusive(&format!("the quota of {noun}"), &failure),
    }
}

fn singular_if_one(plural: &str, count: usize) -> &str {
    if count == 1 { plural.strip_suffix('s').unwrap_or(plural) } else { plural }
}

fn describe_surplus(surplus: usize) -> String {
    if surplus == 1 { "ONE TOO MANY".to_owned() } else { format!("{surplus} TOO MANY") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed() -> CloudFailure {
        CloudFailure {
            action: GET_QUOTA.to_owned(),
            code: "AccessDenied".to_owned(),
            message: "no".to_owned(),
            class: FailureClass::Denied,
        }
    }

    #[test]
    fn exceeded_quota_fails_and_unreadable_quota_warns() {
        for (needed, used, limit, problem, warning, fact) in [
            (3, Ok(3), Ok(5), Some("needs 3 Elastic IPs (quota 5, used 3: ONE TOO MANY)"), None, None),
            (3, Ok(5), Ok(5), Some("needs 3 Elastic IPs (quota 5, used 5: 3 TOO MANY)"), None, None),
            (3, Ok(2), Ok(5), None, None, Some("needs 3 Elastic IPs (quota 5, used 2)")),
            (1, Ok(0), Ok(5), None, None, Some("needs 1 Elastic IP (quota 5, used 0)")),
            (
                3,
                Ok(2),
                Err(failed()),
                None,
                Some("could not determine the quota of Elastic IPs (servicequotas:GetServiceQuota: AccessDenied: no)"),
                None,
            ),
            (
                3,
                Err(failed()),
                Ok(5),
                None,
                Some(
                    "could not determine how many Elastic IPs there are (servicequotas:GetServiceQuota: AccessDenied: no)",
                ),
                None,
            ),
        ] {
            let report = evaluate_quota("us-east-1", &ELASTIC_IP_QUOTA, "", needed, used, limit);
            assert_eq!(report.problems.first().map(|problem| problem.what.as_str()), problem);
            assert_eq!(report.warnings.first().map(String::as_str), warning);
            assert_eq!(report.facts.first().map(String::as_str), fact);
        }
    }

    #[test]
    fn only_allocations_from_amazons_pool_use_the_quota() {
        let from_pool = |pool: &str| Address::builder().public_ipv4_pool(pool);
        assert!(uses_quota(&from_pool("amazon").build()));
        assert!(!uses_quota(&from_pool("amazon").service_managed("alb".into()).build()));
        assert!(!uses_quota(&from_pool("ipv4pool-ec2-0123").build()));
    }

    #[test]
    fn counts_nat_gateways_per_zone() {
        let zones = BTreeMap::from([("subnet-b".to_owned(), "b".to_owned())]);
        let places = [
            PlannedLocation::Zone("a".to_owned()),
            PlannedLocation::Zone("b".to_owned()),
            PlannedLocation::Subnet("subnet-b".to_owned()),
            PlannedLocation::Subnet("subnet-x".to_owned()),
        ];
        assert_eq!(count_by_zone(&places, &zones), BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]));
    }

    #[test]
    fn quotas_are_whole_numbers() {
        for (reported, read) in
            [(Some(5.0), Some(5)), (Some(5.9), Some(5)), (Some(-1.0), None), (Some(f64::NAN), None), (None, None)]
        {
            assert_eq!(floor_to_count(reported), read, "{reported:?}");
        }
    }
}
