//! Estimates a cluster's cost from a dated table of on-demand list prices, without taxes or discounts.
//!
//! The table covers a few instance types in one region, whose prices stand in for all regions. Other resources are
//! reported as unknown and excluded from the total. Usage charges for traffic, logs and requests are not estimated.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::network::Network;
use crate::resource::{DesiredResource, Kind, Spec};

/// The month in which the price table was written.
pub const DATE: &str = "2026-10";
/// The AWS region that the prices apply to.
pub const REGION: &str = "us-east-1";
/// Hours in an average month, as in the AWS pricing calculator.
const HOURS_A_MONTH: f64 = 730.0;

/// USD an hour for a NAT gateway.
const NAT_GATEWAY_HOURLY: f64 = 0.045;
/// USD an hour for an interface endpoint in one zone.
const ENDPOINT_HOURLY: f64 = 0.01;
/// USD an hour for a load balancer, excluding capacity units.
const LOAD_BALANCER_HOURLY: f64 = 0.0225;
/// USD an hour for each public IPv4 address, in use or not.
const PUBLIC_ADDRESS_HOURLY: f64 = 0.005;
/// USD a month for each GiB of gp3, including the baseline of 3000 IOPS and 125 MB/s.
const GP3_GIB_MONTH: f64 = 0.08;
/// USD a month for each GiB in S3 Standard.
pub const S3_GIB_MONTH: f64 = 0.023;
/// USD a month for a secret in Secrets Manager.
const SECRET_MONTHLY: f64 = 0.40;
/// USD a month for a CloudWatch alarm, and for a custom metric.
const ALARM_MONTHLY: f64 = 0.10;
const METRIC_MONTHLY: f64 = 0.30;
/// USD an hour for a node's 60 `PutMetricData` calls.
const PUBLISHING_HOURLY: f64 = 60.0 * 0.01 / 1000.0;
/// USD an hour for an on-demand Linux instance, by instance type.
const INSTANCE_HOURLY: [(&str, f64); 14] = [
    ("t3.micro", 0.0104),
    ("t3.small", 0.0208),
    ("t3.medium", 0.0416),
    ("m5.large", 0.096),
    ("m6i.large", 0.096),
    ("m6i.xlarge", 0.192),
    ("m6i.2xlarge", 0.384),
    ("c6i.large", 0.085),
    ("c6i.xlarge", 0.17),
    ("r6i.large", 0.126),
    ("r6i.xlarge", 0.252),
    ("c7g.large", 0.0725),
    ("m7g.large", 0.0816),
    ("m7g.xlarge", 0.1632),
];

/// The fixed running cost of a set of resources.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct CostEstimate {
    /// The estimated cost in USD per hour.
    pub hourly: f64,
    /// The estimated cost in USD per month of 730 hours.
    pub monthly: f64,
    /// The date of the price table.
    pub date: &'static str,
    /// The region whose prices were used, if it is not the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub substitute_region: Option<&'static str>,
    /// Billable resources without a known price, which the totals exclude.
    pub unknown: Vec<String>,
}

impl CostEstimate {
    /// Formats the estimate, for example `about 0.19 USD an hour, 139 a month (prices of 2026-10; traffic not
    /// included)`.
    #[must_use]
    pub fn sentence(&self) -> String {
        let region =
            self.substitute_region.map(|region| format!(" in {region}, most regions cost more")).unwrap_or_default();
        let known = format!(
            "about {:.2} USD an hour, {:.0} a month (prices of {}{region}; traffic not included)",
            self.hourly, self.monthly, self.date
        );
        match self.unknown.is_empty() {
            true => known,
            false => format!("{known}, plus resources without a known price: {}", self.unknown.join(", ")),
        }
    }
}

/// Estimates the cost of `resources`. It uses the prices of [`REGION`] for every region.
pub fn estimate<'a>(region: &str, resources: impl Iterator<Item = &'a DesiredResource>) -> CostEstimate {
    estimate_specs(region, resources.map(|resource| &resource.spec))
}

/// The existing resources of a cluster that cost money.
#[derive(Debug)]
pub struct RunningCost {
    pub counts: BTreeMap<Kind, usize>,
    pub cost: CostEstimate,
}

/// Estimates what a cluster costs as it is now. Returns `None` if all that exists is free.
#[must_use]
pub fn estimate_running<'a>(region: &str, existing: impl Iterator<Item = &'a Spec> + Clone) -> Option<RunningCost> {
    let billed = existing.filter(|spec| {
        let is_stopped = matches!(spec, Spec::Instance(instance) if !instance.running);
        !is_stopped && !matches!(price(spec), Price::Free)
    });

    let mut counts = BTreeMap::new();
    billed.clone().for_each(|spec| *counts.entry(spec.kind()).or_default() += 1);
    if counts.is_empty() {
        return None;
    }
    Some(RunningCost { counts, cost: estimate_specs(region, billed) })
}

fn estimate_specs<'a>(region: &str, specs: impl Iterator<Item = &'a Spec>) -> CostEstimate {
    let mut hourly = 0.0;
    let mut unknown: BTreeMap<String, u32> = BTreeMap::new();
    for spec in specs {
        match price(spec) {
            Price::Free => {}
            Price::Hourly(price) => hourly += price,
            Price::Unknown(what) => *unknown.entry(what).or_default() += 1,
        }
    }
    let unknown = unknown.into_iter().map(|(what, count)| format!("{count} × {what}")).collect();
    let substitute_region = (region != REGION).then_some(REGION);
    CostEstimate { hourly, monthly: hourly * HOURS_A_MONTH, date: DATE, substitute_region, unknown }
}

/// Returns the USD a month for what `down` keeps: `gib` of data volumes, and `secrets` in Secrets Manager.
#[must_use]
pub fn monthly_cost_of_kept(gib: u32, secrets: u32) -> f64 {
    f64::from(gib) * GP3_GIB_MONTH + f64::from(secrets) * SECRET_MONTHLY
}

/// Describes the saving from `nat: none`. Returns `None` unless the resources include interface endpoints.
#[must_use]
pub(crate) fn describe_nat_savings(resources: &[DesiredResource]) -> Option<String> {
    let zones = resources.iter().find_map(|resource| match &resource.spec {
        Spec::InterfaceEndpoint(endpoint) => u32::try_from(endpoint.subnets.len()).ok(),
        _ => None,
    })?;
    let endpoint_cost =
        estimate(REGION, resources.iter().filter(|resource| resource.key.kind == Kind::InterfaceEndpoint)).monthly;
    let gateway_cost = f64::from(zones) * (NAT_GATEWAY_HOURLY + PUBLIC_ADDRESS_HOURLY) * HOURS_A_MONTH;
    Some(format!(
        "nat: none: VPC endpoints cost {endpoint_cost:.0} USD a month, {:.0} less than a NAT gateway in each zone (prices of {REGION})",
        gateway_cost - endpoint_cost
    ))
}

/// Describes the cost of each option that is in use: `nat: none`, backups and alerts.
#[must_use]
pub fn describe_option_costs(network: &Network, resources: &[DesiredResource]) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(describe_nat_savings(resources));
    lines.extend(describe_backup_cost(network));
    lines.extend(describe_alert_cost(resources));
    lines
}

/// Returns `None` if backups are off.
#[must_use]
pub fn describe_backup_cost(network: &Network) -> Option<String> {
    // A node begins an hourly backup once the last one is 50 minutes old.
    let (name, per_day) = if network.has_hourly_backups() { ("hourly backups", 29) } else { ("backups", 1) };
    // Each backup is stored for `backup_days` in three forms: under its own name, as an old version after it expires,
    // and as an old version of `latest/`. The current `latest/` is one more copy.
    let stored_copies = 3 * network.backup_days() * per_day + 1;
    let monthly = f64::from(stored_copies) * S3_GIB_MONTH;
    network
        .has_backups()
        .then(|| format!("{name}: add {monthly:.2} USD a month per GiB of one backup ({REGION} prices)"))
}

/// Returns `None` if the resources include no alarms.
fn describe_alert_cost(resources: &[DesiredResource]) -> Option<String> {
    let alarms: Vec<_> = resources.iter().filter(|resource| resource.key.kind == Kind::Alarm).collect();
    if alarms.is_empty() {
        return None;
    }
    let monthly = estimate(REGION, alarms.iter().copied()).monthly;
    Some(format!(
        "alerts: {} alarms and their metrics cost {monthly:.2} USD a month (prices of {REGION})",
        alarms.len()
    ))
}

enum Price {
    Free,
    Hourly(f64),
    Unknown(String),
}

fn price(spec: &Spec) -> Price {
    match spec {
        Spec::NatGateway(_) => Price::Hourly(NAT_GATEWAY_HOURLY),
        // An endpoint is billed once for each of its subnets.
        Spec::InterfaceEndpoint(endpoint) => Price::Hourly(endpoint.subnets.iter().map(|_| ENDPOINT_HOURLY).sum()),
        Spec::ElasticIp(_) => Price::Hourly(PUBLIC_ADDRESS_HOURLY),
        // An internet-facing load balancer has one public address in each subnet.
        Spec::LoadBalancer(balancer) => {
            let addresses = if balancer.internet_facing { balancer.subnets.len() } else { 0 };
            let addresses = u32::try_from(addresses).unwrap_or(u32::MAX);
            Price::Hourly(LOAD_BALANCER_HOURLY + f64::from(addresses) * PUBLIC_ADDRESS_HOURLY)
        }
        Spec::Volume(volume) if volume.volume_type == "gp3" => {
            Price::Hourly(f64::from(volume.gib) * GP3_GIB_MONTH / HOURS_A_MONTH)
        }
        Spec::Volume(volume) => Price::Unknown(format!("{} of type {}", Kind::Volume.noun(), volume.volume_type)),
        Spec::Instance(instance) => {
            match INSTANCE_HOURLY.iter().find(|(instance_type, _)| *instance_type == instance.instance_type) {
                Some((_, hourly)) => Price::Hourly(*hourly),
                None => Price::Unknown(format!("instance of type {}", instance.instance_type)),
            }
        }
        // An alarm that watches an AWS resource uses a metric that AWS publishes for free.
        Spec::Alarm(alarm) if alarm.watched.is_some() => Price::Hourly(ALARM_MONTHLY / HOURS_A_MONTH),
        // Any other alarm includes the price of its custom metric. Each node has one `Ready` alarm, so that one also
        // includes the node's `PutMetricData` calls.
        Spec::Alarm(alarm) => {
            let publishing = if alarm.rule.metric == "Ready" { PUBLISHING_HOURLY } else { 0.0 };
            Price::Hourly((ALARM_MONTHLY + METRIC_MONTHLY) / HOURS_A_MONTH + publishing)
        }
        // Parameters of the standard tier, gateway endpoints, imported certificates, and rules cost nothing; buckets
        // and logs cost by use.
        _ => Price::Free,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{DesiredInputs, resources};
    use crate::network::{Network, NetworkSpec};

    fn estimate_for(draft: NetworkSpec) -> CostEstimate {
        let region = draft.region.clone();
        let network = Network::parse(draft).unwrap();
        let inputs = DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "ab".repeat(32) };
        estimate(&region, resources(&network, &inputs).iter())
    }

    #[test]
    fn estimates_reference_network() {
        let estimate = estimate_for(NetworkSpec::default());
        // 3 NAT gateways, 3 of their addresses, a load balancer with 3 addresses, 3 instances, 3 disks of 100 GiB.
        let hourly = 3.0 * 0.045 + 3.0 * 0.005 + 0.0225 + 3.0 * 0.005 + 3.0 * 0.096 + 3.0 * 100.0 * 0.08 / 730.0;
        assert!((estimate.hourly - hourly).abs() < 1e-9, "{estimate:?}");
        assert_eq!(estimate.unknown, Vec::<String>::new());
        assert_eq!(
            estimate.sentence(),
            "about 0.51 USD an hour, 371 a month (prices of 2026-10; traffic not included)"
        );
    }

    #[test]
    fn reports_unknown_prices() {
        let odd = estimate_for(NetworkSpec { instance_type: "x9.mega".to_owned(), ..NetworkSpec::default() });
        assert_eq!(odd.unknown, ["3 × instance of type x9.mega"]);
        let far = estimate_for(NetworkSpec::for_region("eu-central-1"));
        assert!(far.sentence().contains("371 a month (prices of 2026-10 in us-east-1,"), "{far:?}");
    }
}
