//! Checks that endpoint services are offered in the cluster's zones, and that ACM can see its validation record.
//!
//! Both engines run these checks. Only resources that the plan creates or changes are checked, so that a repair is not
//! refused over an endpoint that exists.

use aws_sdk_ec2::types::ServiceDetail;

use super::{PreflightReport, PreflightTopic};
use crate::plan::{Plan, StepAction};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::filter;
use crate::resource::{Certificate, Spec};

/// Checks the services that `plan` needs in `zones`. It never fails: a check that cannot be completed is a warning.
pub async fn preflight_services(clients: &AwsClients, plan: &Plan, zones: &[&str]) -> PreflightReport {
    let mut report = PreflightReport::default();
    for step in &plan.steps {
        let (StepAction::Create { resource } | StepAction::Update { resource, .. }) = &step.action else { continue };
        match &resource.spec {
            Spec::InterfaceEndpoint(spec) => {
                report.add_or_warn(&spec.service, check_endpoint_service(clients, &spec.service, zones).await);
            }
            Spec::Certificate(Certificate { validation_zone: Some(zone), .. }) => {
                report.add_or_warn(zone, check_public_zone(clients, zone).await);
            }
            _ => {}
        }
    }
    report
}

async fn check_endpoint_service(
    clients: &AwsClients,
    service: &str,
    zones: &[&str],
) -> Result<PreflightReport, CloudFailure> {
    let page = |token| {
        clients
            .ec2
            .describe_vpc_endpoint_services()
            .filters(filter("service-name", service))
            .set_next_token(token)
            .send()
    };
    let details = clients
        .pages("ec2:DescribeVpcEndpointServices", page, |response| (response.service_details, response.next_token))
        .await?;

    let offered: Vec<&str> = details.iter().flat_map(ServiceDetail::availability_zones).map(String::as_str).collect();
    if offered.is_empty() {
        return Ok(PreflightReport::warning(format!("EC2 lists no zones for the endpoint service {service}")));
    }

    let missing: Vec<&str> = zones.iter().copied().filter(|zone| !offered.contains(zone)).collect();
    if missing.is_empty() {
        return Ok(PreflightReport::default());
    }
    Ok(PreflightReport::problem(
        PreflightTopic::Missing,
        format!("the endpoint service {service} is not offered in {}", missing.join(", ")),
        format!("choose zones from {} in cluster.yaml, or remove `nat: none`", offered.join(", ")),
    ))
}

async fn check_public_zone(clients: &AwsClients, zone: &str) -> Result<PreflightReport, CloudFailure> {
    let response = clients.read("route53:GetHostedZone", || clients.route53.get_hosted_zone().id(zone).send()).await?;
    let is_private = response.hosted_zone.and_then(|hosted| hosted.config).is_some_and(|config| config.private_zone);
    if !is_private {
        return Ok(PreflightReport::default());
    }
    Ok(PreflightReport::problem(
        PreflightTopic::Missing,
        format!("hosted zone {zone} is private, so ACM cannot validate a certificate through it"),
        "use a public hosted zone, or set `certificate` to the ARN of an existing certificate",
    ))
}
