//! Warns if VPC Block Public Access cuts off the load balancer or the NAT gateways.
//!
//! AWS still creates both, and then drops their traffic. It is only a warning, because the owner of the account can
//! exclude the VPC as soon as it exists.

use aws_sdk_ec2::types::{BlockPublicAccessStates, Filter, Subnet};

use super::quotas::list_own_vpcs;
use super::{PreflightReport, PreflightTopic};
use crate::plan::Plan;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::resource::Kind;

/// The ways in which a cluster depends on an internet gateway.
#[derive(Debug)]
pub struct InternetUse<'a> {
    pub has_public_balancer: bool,
    pub uses_nat: bool,
    pub existing_vpc: Option<&'a str>,
    pub existing_public_subnets: Vec<String>,
}

/// The traffic that internet gateways drop, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BlockMode {
    Off,
    Ingress,
    Bidirectional,
}

impl BlockMode {
    fn parse(mode: Option<&impl AsRef<str>>) -> Self {
        match mode.map(AsRef::as_ref) {
            Some("block-ingress") => Self::Ingress,
            Some("block-bidirectional") => Self::Bidirectional,
            _ => Self::Off,
        }
    }

    fn of(states: Option<&BlockPublicAccessStates>) -> Self {
        Self::parse(states.and_then(BlockPublicAccessStates::internet_gateway_block_mode))
    }
}

/// Checks that the cluster's traffic may pass an internet gateway. It reports only warnings.
pub async fn preflight_public_access(clients: &AwsClients, usage: &InternetUse<'_>, plan: &Plan) -> PreflightReport {
    if !usage.has_public_balancer && !usage.uses_nat {
        return PreflightReport::default();
    }
    match read_mode(clients, usage, plan).await {
        Ok(mode) => PreflightReport { warnings: describe_effects(mode, usage), ..PreflightReport::default() },
        Err(failure) => PreflightReport::inconclusive("whether VPC Block Public Access is on", &failure),
    }
}

/// Reports a problem if new instances could not boot. A running cluster has had its chance to be excluded.
pub async fn preflight_boot_access(clients: &AwsClients, usage: &InternetUse<'_>, plan: &Plan) -> PreflightReport {
    // In an existing VPC, the nodes may reach AWS through endpoints or a transit gateway.
    let boots_through_nat = usage.uses_nat && usage.existing_vpc.is_none();
    if !boots_through_nat || read_mode(clients, usage, plan).await != Ok(BlockMode::Bidirectional) {
        return PreflightReport::default();
    }
    PreflightReport::problem(
        PreflightTopic::Missing,
        "VPC Block Public Access is on, so nodes cannot boot through a NAT gateway",
        "add an exclusion for the cluster's VPC, or set `nat: none`",
    )
}

async fn read_mode(clients: &AwsClients, usage: &InternetUse<'_>, plan: &Plan) -> Result<BlockMode, CloudFailure> {
    let own_vpc = plan.ids.iter().find(|(key, _)| key.kind == Kind::Vpc).map(|(_, id)| id.as_str());
    let Some(vpc) = usage.existing_vpc.or(own_vpc) else { return read_account_mode(clients).await };

    // A subnet's state includes the exclusions of the subnet and of its VPC.
    let filter = Filter::builder().name("vpc-id").values(vpc).build();
    let page = |token| clients.ec2.describe_subnets().filters(filter.clone()).set_next_token(token).send();
    let subnets =
        clients.pages("ec2:DescribeSubnets", page, |response| (response.subnets, response.next_token)).await?;
    let mode_of = |subnet: &Subnet| BlockMode::of(subnet.block_public_access_states());

    // If the cluster has no public subnet, any subnet may hold the owner's NAT gateway.
    let public = subnets.iter().filter(|subnet| is_public(subnet, usage, plan));
    match public.map(mode_of).max().or(subnets.iter().map(mode_of).min()) {
        Some(mode) => Ok(mode),
        None => read_account_mode(clients).await,
    }
}

fn is_public(subnet: &Subnet, usage: &InternetUse<'_>, plan: &Plan) -> bool {
    let created = plan.ids.iter().filter(|(key, _)| key.kind == Kind::Subnet && key.role.starts_with("public"));
    let given = &usage.existing_public_subnets;
    created.map(|(_, id)| id).chain(given).any(|id| subnet.subnet_id() == Some(id))
}

/// Returns the mode that a new VPC gets.
async fn read_account_mode(clients: &AwsClients) -> Result<BlockMode, CloudFailure> {
    // The policies up to 0.6.0 cannot read the account's setting. A VPC shows it unless it is excluded, which the default
    // VPC hardly ever is.
    let vpcs = list_own_vpcs(clients).await?;
    let strictest = vpcs.iter().map(|vpc| BlockMode::of(vpc.block_public_access_states())).max();
    let has_default_vpc = vpcs.iter().any(|vpc| vpc.is_default() == Some(true));
    if let Some(mode) = strictest
        && (has_default_vpc || mode == BlockMode::Bidirectional)
    {
        return Ok(mode);
    }

    let call = || clients.ec2.describe_vpc_block_public_access_options().send();
    let response = clients.read("ec2:DescribeVpcBlockPublicAccessOptions", call).await?;
    let options = response.vpc_block_public_access_options();
    Ok(BlockMode::parse(options.and_then(|options| options.internet_gateway_block_mode())))
}

fn describe_effects(mode: BlockMode, usage: &InternetUse<'_>) -> Vec<String> {
    let warning = |effect: &str, alternative: &str| {
        format!("VPC Block Public Access is on, so {effect}; add an exclusion for the cluster's VPC, or {alternative}")
    };

    let mut warnings = Vec::new();
    if mode != BlockMode::Off && usage.has_public_balancer {
        warnings.push(warning("no client can reach the load balancer", "set `load_balancer: internal`"));
    }
    if mode == BlockMode::Bidirectional && usage.uses_nat {
        let alternative = if usage.existing_vpc.is_some() { "use VPC endpoints" } else { "set `nat: none`" };
        warnings.push(warning("nodes cannot boot through a NAT gateway", alternative));
    }
    warnings
}
