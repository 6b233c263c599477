//! Checks the hosted zone, DNS name and external security groups that `cluster.yaml` refers to.
//!
//! Only references that the plan adds or changes are checked.

use aws_sdk_ec2::types::Filter;

use super::super::operation::none_if_not_found;
use super::{PreflightReport, PreflightTopic};
use crate::plan::{Plan, PlanStep, StepAction};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::security_group;
use crate::provider::aws::elb::{alias, load_balancer};
use crate::resource::{Alias, Kind, LoadBalancer, Peer, Reference, SecurityGroupRule, Spec};

/// An external resource that a step starts to use.
pub(super) enum ExternalReference<'a> {
    Alias { alias: &'a Alias, balancer: &'a str },
    Group(&'a str),
}

/// Returns the DNS alias or external security group that `step` starts to use. Only an alias can change in an update.
pub(super) fn external_reference(step: &PlanStep) -> Option<ExternalReference<'_>> {
    let resource = match &step.action {
        StepAction::Create { resource } => resource,
        StepAction::Update { resource, changes, .. } if changes.iter().any(|change| change.field == "alias") => {
            resource
        }
        StepAction::Update { .. } | StepAction::Delete { .. } | StepAction::Await { .. } => return None,
    };
    match &resource.spec {
        Spec::LoadBalancer(LoadBalancer { alias: Some(alias), .. }) => {
            Some(ExternalReference::Alias { alias, balancer: &resource.name })
        }
        // The cluster's own groups are referred to by key, so a literal id names an external one.
        Spec::SecurityGroupRule(SecurityGroupRule { peer: Peer::Group(Reference::Id(id)), .. }) => {
            Some(ExternalReference::Group(id))
        }
        _ => None,
    }
}

pub(super) async fn check(clients: &AwsClients, plan: &Plan) -> PreflightReport {
    let mut report = PreflightReport::default();
    // kvctl's own VPC has an id in the plan once it exists. Until then, it has only the step that creates it.
    let managed_vpc = plan.ids.iter().find(|(key, _)| key.kind == Kind::Vpc).map(|(_, id)| id.as_str());
    let kvctl_manages_vpc = managed_vpc.is_some() || plan.steps.iter().any(|step| step.kind() == Kind::Vpc);

    for step in &plan.steps {
        let Some(reference) = external_reference(step) else { continue };
        match reference {
            ExternalReference::Alias { alias, balancer } => {
                report.add_or_warn(&alias.name, check_alias(clients, alias, balancer).await);
            }
            ExternalReference::Group(id) if kvctl_manages_vpc => {
                report.add_or_warn(id, check_peer_group(clients, id, managed_vpc).await);
            }
            // In a VPC that the user supplied, the group may belong to another account, so the check is left to EC2.
            ExternalReference::Group(_) => {}
        }
    }
    report
}

/// Checks that the hosted zone exists and covers the alias's name, and that no record of that name points elsewhere.
async fn check_alias(clients: &AwsClients, alias: &Alias, balancer: &str) -> Result<PreflightReport, CloudFailure> {
    let Alias { zone, name } = alias;
    let call = || clients.route53.get_hosted_zone().id(zone).send();
    let response = none_if_not_found(clients.read("route53:GetHostedZone", call).await)?;
    let Some(hosted) = response.and_then(|response| response.hosted_zone) else {
        let what = format!("this account has no hosted zone {zone}");
        return Ok(PreflightReport::problem(PreflightTopic::Missing, what, "correct hosted_zone in cluster.yaml"));
    };

    let apex = hosted.name.trim_end_matches('.');
    if !is_in_dns_zone(name, apex) {
        let what = format!("hosted zone {zone} is for {apex}, not for {name}");
        return Ok(PreflightReport::problem(
            PreflightTopic::Missing,
            what,
            "correct domain or hosted_zone in cluster.yaml",
        ));
    }

    check_name_conflict(clients, alias, balancer).await
}

/// Reports a record that has the alias's name but does not point to the load balancer named `balancer`.
async fn check_name_conflict(
    clients: &AwsClients,
    alias: &Alias,
    balancer: &str,
) -> Result<PreflightReport, CloudFailure> {
    let balancer_host = load_balancer::read_dns_name(clients, balancer).await?;
    Ok(match alias::find_record(clients, alias).await? {
        Some(record) if !alias::points_to(&record, balancer_host.as_deref()) => PreflightReport::problem(
            PreflightTopic::Missing,
            alias::name_conflict_message(alias, &record),
            "delete that record, choose another domain, or remove hosted_zone and manage the DNS record yourself",
        ),
        _ => PreflightReport::default(),
    })
}

fn is_in_dns_zone(name: &str, apex: &str) -> bool {
    name.strip_suffix(apex).is_some_and(|start| start.is_empty() || start.ends_with('.'))
}

/// Checks that a peer group is in the cluster's VPC. Otherwise the network ACLs, which match only addresses, would
/// block its traffic.
async fn check_peer_group(
    clients: &AwsClients,
    id: &str,
    cluster_vpc: Option<&str>,
) -> Result<PreflightReport, CloudFailure> {
    let groups = security_group::describe(clients, &[Filter::builder().name("group-id").values(id).build()]).await?;
    let (problem, fix) = match groups.first().and_then(|group| group.vpc_id()) {
        Some(vpc) if Some(vpc) == cluster_vpc => return Ok(PreflightReport::default()),
        Some(vpc) => (
            format!("security group {id} is in {vpc}, not in the cluster's network"),
            "use its members' addresses as the rule's peer in cluster.yaml",
        ),
        None => (format!("there is no security group {id}"), "correct the rule's peer in cluster.yaml"),
    };
    Ok(PreflightReport::problem(PreflightTopic::Missing, problem, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_within_a_zone_by_whole_labels() {
        for (name, expected) in
            [("kv.example.com", true), ("example.com", true), ("kvexample.com", false), ("example.com.au", false)]
        {
            assert_eq!(is_in_dns_zone(name, "example.com"), expected, "{name}");
        }
    }
}
