//! Checks that a plan's zones, instance types, images and certificates are available, and looks for overlapping VPCs.
//!
//! Zones are reported with their ids, because zone names differ between accounts. An overlap is only a warning, because
//! it matters only if the VPCs are to be peered.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_acm::types::{CertificateDetail, CertificateStatus};
use aws_sdk_ec2::types::{AvailabilityZone, Filter, Image, LocationType, Vpc};
use ipnet::Ipv4Net;

use super::super::operation::none_if_not_found;
use super::quotas::zones_of_subnets;
use super::requirements::{PlanRequirements, PlannedLocation};
use super::{PreflightReport, PreflightTopic};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::image::look_up_image;
use crate::provider::aws::ec2::tags::from_ec2_tags;
use crate::resource::CLUSTER_TAG;

/// Name prefixes of public images that lack the SSM agent.
const IMAGES_WITHOUT_AGENT: [&str; 4] = ["al2023-ami-minimal-", "debian-", "RHEL-", "Rocky-"];

fn missing_agent_warning(name: &str) -> String {
    format!(
        "image {name} does not include amazon-ssm-agent, so logs, shells, rolling restarts and updates of tokens and \
         certificates will not work; use the standard Amazon Linux image, or your own image with the agent"
    )
}

pub(super) async fn check(clients: &AwsClients, needs: &PlanRequirements, cluster: &str) -> PreflightReport {
    let (zones, types, images, certificates, networks) = tokio::join!(
        check_zones(clients, &needs.zones),
        check_instance_types(clients, &needs.instances),
        check_images(clients, &needs.images),
        check_certificates(clients, &needs.certificates),
        check_vpc_overlap(clients, &needs.networks, cluster),
    );
    let mut report = PreflightReport::default();
    for part in [zones, types, images, certificates, networks] {
        report.add(part);
    }
    report
}

async fn check_zones(clients: &AwsClients, desired: &BTreeSet<String>) -> PreflightReport {
    if desired.is_empty() {
        return PreflightReport::default();
    }
    let call = || clients.ec2.describe_availability_zones().send();
    match clients.read("ec2:DescribeAvailabilityZones", call).await {
        Ok(response) => evaluate_zones(desired, response.availability_zones()),
        Err(failure) => PreflightReport::inconclusive("whether the zones exist", &failure),
    }
}

/// Reports each desired zone as missing, unavailable or usable.
fn evaluate_zones(desired: &BTreeSet<String>, existing: &[AvailabilityZone]) -> PreflightReport {
    let names: BTreeSet<&str> = existing.iter().filter_map(AvailabilityZone::zone_name).collect();
    let choices = names.into_iter().collect::<Vec<_>>().join(", ");

    let mut report = PreflightReport::default();
    for name in desired {
        let Some(zone) = existing.iter().find(|zone| zone.zone_name() == Some(name)) else {
            report.add(PreflightReport::problem(
                PreflightTopic::Missing,
                format!("zone {name} is not one of this account's zones"),
                format!("choose from {choices} in cluster.yaml"),
            ));
            continue;
        };
        report.add(evaluate_zone_state(name, zone));
    }
    report
}

/// Whether resources can be created in a zone. The state `information` only means that AWS has posted a message.
pub(super) fn is_usable(zone: &AvailabilityZone) -> bool {
    zone.state().is_none_or(|state| matches!(state.as_str(), "available" | "information"))
}

/// Reports a usable zone's id, or else its state as a problem.
fn evaluate_zone_state(name: &str, zone: &AvailabilityZone) -> PreflightReport {
    match zone.state().map_or("available", |state| state.as_str()) {
        _ if is_usable(zone) => {
            PreflightReport::fact(format!("{name} is {}", zone.zone_id().unwrap_or("without an id")))
        }
        state => PreflightReport::problem(
            PreflightTopic::Missing,
            format!("zone {name} is {state}"),
            "wait, or choose another zone in cluster.yaml",
        ),
    }
}

/// Checks that each instance type is offered in the zones that need it.
async fn check_instance_types(
    clients: &AwsClients,
    instances: &BTreeSet<(String, PlannedLocation)>,
) -> PreflightReport {
    let mut report = PreflightReport::default();
    for (instance_type, needed_zones) in zones_by_instance_type(clients, instances).await {
        report.add(match zones_offering_instance_type(clients, instance_type).await {
            Ok(offering_zones) => evaluate_offerings(instance_type, &needed_zones, &offering_zones),
            Err(failure) => PreflightReport::inconclusive(&format!("where {instance_type} is offered"), &failure),
        });
    }
    report
}

/// Returns the zones in which each instance type is to be launched.
async fn zones_by_instance_type<'a>(
    clients: &AwsClients,
    instances: &'a BTreeSet<(String, PlannedLocation)>,
) -> BTreeMap<&'a str, BTreeSet<String>> {
    let uses_existing_subnet = instances.iter().any(|(_, location)| matches!(location, PlannedLocation::Subnet(_)));
    let zone_by_subnet = if uses_existing_subnet {
        // If the lookup fails, the zones of existing subnets are not checked.
        zones_of_subnets(clients).await.unwrap_or_default()
    } else {
        BTreeMap::new()
    };

    let mut needed_zones_by_type: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (instance_type, location) in instances {
        let zone = match location {
            PlannedLocation::Zone(zone) => Some(zone),
            PlannedLocation::Subnet(id) => zone_by_subnet.get(id),
        };
        needed_zones_by_type.entry(instance_type).or_default().extend(zone.cloned());
    }
    needed_zones_by_type
}

pub(super) async fn zones_offering_instance_type(
    clients: &AwsClients,
    instance_type: &str,
) -> Result<BTreeSet<String>, CloudFailure> {
    let filter = Filter::builder().name("instance-type").values(instance_type).build();
    let page = |token| {
        let call = clients.ec2.describe_instance_type_offerings().location_type(LocationType::AvailabilityZone);
        call.filters(filter.clone()).set_next_token(token).send()
    };
    let offers = clients
        .pages("ec2:DescribeInstanceTypeOfferings", page, |response| {
            (response.instance_type_offerings, response.next_token)
        })
        .await?;
    Ok(offers.into_iter().filter_map(|offer| offer.location).collect())
}

fn evaluate_offerings(instance_type: &str, desired: &BTreeSet<String>, offered: &BTreeSet<String>) -> PreflightReport {
    let missing: Vec<&str> = desired.difference(offered).map(String::as_str).collect();
    if offered.is_empty() {
        PreflightReport::problem(
            PreflightTopic::Missing,
            format!("instance type {instance_type} is not offered in this region"),
            "choose another instance type in cluster.yaml",
        )
    } else if !missing.is_empty() {
        PreflightReport::problem(
            PreflightTopic::Missing,
            format!("instance type {instance_type} is not offered in {}", missing.join(", ")),
            format!(
                "choose another instance type in cluster.yaml, or zones from {}",
                Vec::from_iter(offered.clone()).join(", ")
            ),
        )
    } else {
        PreflightReport::default()
    }
}

async fn check_images(clients: &AwsClients, desired: &BTreeSet<String>) -> PreflightReport {
    let mut report = PreflightReport::default();
    for image in desired {
        report.add(match look_up_image(clients, image).await {
            Ok(existing) => evaluate_image(image, existing.as_ref()),
            Err(failure) => PreflightReport::inconclusive(&format!("whether image {image} exists"), &failure),
        });
    }
    report
}

/// Reports whether the `image` found for the id or SSM parameter `desired` is available, and warns if it is known to
/// lack the SSM agent. An image without a state counts as available.
fn evaluate_image(desired: &str, image: Option<&Image>) -> PreflightReport {
    let fix = "set another image in cluster.yaml: an AMI ID of this region, or a public SSM parameter";
    let Some(image) = image else {
        return PreflightReport::problem(
            PreflightTopic::Missing,
            format!("there is no image {desired} in this region"),
            fix,
        );
    };

    let id = image.image_id().unwrap_or(desired);
    let name = image.name().unwrap_or("nameless");
    match image.state().map_or("available", |state| state.as_str()) {
        "available" => {
            let mut report = PreflightReport::fact(format!("image {desired} is {id} ({name})"));
            if IMAGES_WITHOUT_AGENT.iter().any(|prefix| name.starts_with(prefix)) {
                report.warnings.push(missing_agent_warning(name));
            }
            report
        }
        state => PreflightReport::problem(PreflightTopic::Missing, format!("image {desired} is {state}"), fix),
    }
}

async fn check_certificates(clients: &AwsClients, desired: &BTreeSet<String>) -> PreflightReport {
    let mut report = PreflightReport::default();
    for arn in desired {
        let call = || clients.acm.describe_certificate().certificate_arn(arn).send();
        report.add(match none_if_not_found(clients.read("acm:DescribeCertificate", call).await) {
            Ok(response) => {
                let certificate = response.and_then(|response| response.certificate);
                evaluate_certificate(arn, certificate.as_ref())
            }
            Err(failure) => PreflightReport::inconclusive(&format!("whether certificate {arn} exists"), &failure),
        });
    }
    report
}

/// A certificate that exists but reports no status counts as issued.
fn evaluate_certificate(arn: &str, certificate: Option<&CertificateDetail>) -> PreflightReport {
    let status_if_found = certificate.map(|found| found.status().map_or("ISSUED", CertificateStatus::as_str));
    match status_if_found {
        Some("ISSUED") => PreflightReport::default(),
        Some(status) => PreflightReport::problem(
            PreflightTopic::Missing,
            format!("certificate {arn} is {status}"),
            "wait until it is issued, or remove it from cluster.yaml to let kvctl issue one",
        ),
        None => PreflightReport::problem(
            PreflightTopic::Missing,
            format!("there is no certificate {arn} in this region"),
            "set another certificate in cluster.yaml, or remove it to let kvctl issue one",
        ),
    }
}

async fn check_vpc_overlap(clients: &AwsClients, desired: &BTreeSet<Ipv4Net>, cluster: &str) -> PreflightReport {
    if desired.is_empty() {
        return PreflightReport::default();
    }
    let page = |token| clients.ec2.describe_vpcs().set_next_token(token).send();
    match clients.pages("ec2:DescribeVpcs", page, |response| (response.vpcs, response.next_token)).await {
        Ok(existing) => evaluate_overlaps(desired, &existing, cluster),
        Err(failure) => PreflightReport::inconclusive("whether other networks overlap", &failure),
    }
}

/// Warns of each `desired` address block that overlaps a block of a VPC other than the cluster's own.
fn evaluate_overlaps(desired: &BTreeSet<Ipv4Net>, existing: &[Vpc], cluster: &str) -> PreflightReport {
    let mut report = PreflightReport::default();
    for vpc in existing {
        let tags = from_ec2_tags(vpc.tags());
        if tags.get(CLUSTER_TAG).map(String::as_str) == Some(cluster) {
            continue;
        }

        let id = vpc.vpc_id().unwrap_or_default();
        let name = tags.get("Name").map_or("nameless", String::as_str);
        for foreign in vpc_ipv4_blocks(vpc) {
            for planned in desired.iter().filter(|planned| blocks_overlap(**planned, foreign)) {
                report.warnings.push(format!(
                    "{planned} overlaps {foreign} of {id} ({name}): the two networks can never be joined by peering"
                ));
            }
        }
    }
    report
}

/// Two CIDR blocks can overlap only if one contains the other.
fn blocks_overlap(first: Ipv4Net, second: Ipv4Net) -> bool {
    first.contains(&second) || second.contains(&first)
}

/// Returns a VPC's primary and secondary IPv4 blocks.
fn vpc_ipv4_blocks(vpc: &Vpc) -> BTreeSet<Ipv4Net> {
    let associated = vpc.cidr_block_association_set().iter().filter_map(|association| association.cidr_block());
    vpc.cidr_block().into_iter().chain(associated).filter_map(|cidr| cidr.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::{AvailabilityZoneState, ImageState, Tag, VpcCidrBlockAssociation};

    use super::*;

    fn set(texts: &[&str]) -> BTreeSet<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    fn problems(report: &PreflightReport) -> Vec<&str> {
        report.problems.iter().map(|problem| problem.what.as_str()).collect()
    }

    #[test]
    fn zones_are_reported_with_their_ids_or_refused() {
        let zone =
            |name: &str, id: &str, state| AvailabilityZone::builder().zone_name(name).zone_id(id).state(state).build();
        let existing = [
            zone("us-east-1a", "use1-az6", AvailabilityZoneState::Available),
            zone("us-east-1b", "use1-az1", AvailabilityZoneState::Impaired),
        ];
        let report = evaluate_zones(&set(&["us-east-1a", "us-east-1b", "us-east-1x"]), &existing);
        assert_eq!(report.facts, ["us-east-1a is use1-az6"]);
        assert_eq!(
            problems(&report),
            ["zone us-east-1b is impaired", "zone us-east-1x is not one of this account's zones"]
        );
        assert_eq!(report.problems[1].fix, "choose from us-east-1a, us-east-1b in cluster.yaml");
    }

    #[test]
    fn types_must_be_offered_in_every_zone() {
        for (desired, existing, problem) in [
            (&["a", "b"][..], &["a", "b", "c"][..], None),
            (&["a", "b"], &["a"], Some("instance type t9.huge is not offered in b")),
            (&["a"], &[], Some("instance type t9.huge is not offered in this region")),
        ] {
            let report = evaluate_offerings("t9.huge", &set(desired), &set(existing));
            assert_eq!(problems(&report).first().copied(), problem);
        }
    }

    #[test]
    fn rejects_missing_or_unusable_images_and_certificates() {
        let image = |state| Image::builder().image_id("ami-1").name("debian").state(state).build();
        for (name, warned) in [
            ("al2023-ami-2023.6.20250115.0-kernel-6.1-x86_64", false),
            ("al2023-ami-minimal-2023.6.20250115.0-kernel-6.1-x86_64", true),
            ("debian-12-amd64-20250115-1993", true),
        ] {
            let image = Image::builder().image_id("ami-1").name(name).build();
            assert_eq!(evaluate_image("ami-1", Some(&image)).warnings.len(), usize::from(warned), "{name}");
        }
        assert_eq!(
            evaluate_image("/aws/x", Some(&image(ImageState::Available))).facts,
            ["image /aws/x is ami-1 (debian)"]
        );
        assert_eq!(problems(&evaluate_image("ami-1", Some(&image(ImageState::Pending)))), ["image ami-1 is pending"]);
        assert_eq!(problems(&evaluate_image("ami-2", None)), ["there is no image ami-2 in this region"]);
        for (status, problem) in [
            (Some(Some(CertificateStatus::Issued)), None),
            (Some(None), None),
            (Some(Some(CertificateStatus::Expired)), Some("certificate arn:x is EXPIRED")),
            (None, Some("there is no certificate arn:x in this region")),
        ] {
            let certificate = status.map(|status| CertificateDetail::builder().set_status(status).build());
            let report = evaluate_certificate("arn:x", certificate.as_ref());
            assert_eq!(problems(&report).first().copied(), problem);
        }
    }

    #[test]
    fn warns_about_overlapping_vpcs() {
        let vpc = |id: &str, cidr: &str| Vpc::builder().vpc_id(id).cidr_block(cidr);
        let ours = Tag::builder().key(CLUSTER_TAG).value("kvstore-dev").build();
        let second = VpcCidrBlockAssociation::builder().cidr_block("10.0.128.0/20").build();
        let existing = [
            vpc("vpc-ours", "10.0.0.0/16").tags(ours).build(),
            vpc("vpc-far", "172.31.0.0/16").build(),
            vpc("vpc-around", "10.0.0.0/8").build(),
            vpc("vpc-second", "192.168.0.0/16").cidr_block_association_set(second).build(),
        ];
        let report = evaluate_overlaps(&BTreeSet::from(["10.0.0.0/16".parse().unwrap()]), &existing, "kvstore-dev");
        assert_eq!(
            report.warnings,
            [
                "10.0.0.0/16 overlaps 10.0.0.0/8 of vpc-around (nameless): the two networks can never be joined by peering",
                "10.0.0.0/16 overlaps 10.0.128.0/20 of vpc-second (nameless): the two networks can never be joined by peering",
            ]
        );
        assert_eq!(report.problems, []);
    }
}
