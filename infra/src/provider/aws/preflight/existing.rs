//! Checks that the existing resources which `cluster.yaml` names can be used, and that the image fits the instance
//! type.
//!
//! These checks need no plan, so both engines run them. A role's permissions are not evaluated.

use aws_sdk_ec2::types::ArchitectureValues;
use aws_sdk_iam::types::Role;

use super::super::operation::none_if_not_found;
use super::{PreflightReport, PreflightTopic};
use crate::observed::ObservedResource;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::image::look_up_image;
use crate::resource::SHARED_TAG;

/// The existing resources that `cluster.yaml` refers to.
pub struct ExistingReferences<'a> {
    /// The nodes' instance profile.
    pub instance_profile: Option<&'a str>,
    /// The IAM role that writes the flow log.
    pub flow_log_role: Option<&'a str>,
    /// Id of the existing VPC.
    pub vpc: Option<&'a str>,
    /// Whether the cluster has a flow log.
    pub has_flow_log: bool,
    /// An image's id, or the name of a parameter that holds one.
    pub image: &'a str,
    /// The nodes' instance type.
    pub instance_type: &'a str,
    /// Whether the nodes' instance type has arm64 CPUs.
    pub is_arm: bool,
    /// Finds the obstacles to the cluster's traffic among the resources of the VPC's owner.
    pub obstacles: &'a (dyn Fn(&[ObservedResource]) -> Vec<Obstacle> + Sync),
}

/// Whether an obstacle certainly blocks traffic, and its description.
type Obstacle = (bool, String);

/// Checks the existing resources. It never fails: a check that cannot be completed is a warning.
pub async fn preflight_existing(clients: &AwsClients, references: &ExistingReferences<'_>) -> PreflightReport {
    let mut report = PreflightReport::default();
    if let Some(name) = references.instance_profile {
        report.add_or_warn(name, check_instance_profile(clients, name).await);
    }
    if let Some(name) = references.flow_log_role {
        report.add_or_warn(name, check_flow_log_role(clients, name).await);
    }
    if let Some(id) = references.vpc {
        report.add_or_warn(id, check_vpc(clients, references, id).await);
    }
    // An image parameter's architecture was already checked by name, when the specification was validated.
    if references.image.starts_with("ami-") {
        report.add_or_warn(references.image, check_architecture(clients, references).await);
    }
    report
}

/// Checks that the existing VPC's routes and rules let the cluster's traffic through, and that this account may create
/// the flow log.
async fn check_vpc(
    clients: &AwsClients,
    references: &ExistingReferences<'_>,
    id: &str,
) -> Result<PreflightReport, CloudFailure> {
    let owner_resources = crate::provider::aws::ec2::existing_vpc::observe_owner_resources(clients, id).await?;
    let find_obstacles = &references.obstacles;
    let mut report = report_obstacles(id, find_obstacles(&owner_resources));

    let belongs_to_other_account = owner_resources.iter().any(|found| found.tags.contains_key(SHARED_TAG));
    if references.has_flow_log && belongs_to_other_account {
        report.add(PreflightReport::problem(
            PreflightTopic::Missing,
            format!("only the owner of {id} can create its flow log"),
            "remove flow_log_role from cluster.yaml",
        ));
    }
    Ok(report)
}

/// Reports the routes and rules of a VPC that block the cluster's traffic, or may block it.
fn report_obstacles(vpc_id: &str, obstacles: Vec<Obstacle>) -> PreflightReport {
    let mut report = PreflightReport::default();
    if obstacles.is_empty() {
        report.add(PreflightReport::fact(format!("in {vpc_id}, nodes can reach each other, S3, SSM and EC2")));
    }

    for (certainly_blocks_traffic, obstacle) in obstacles {
        if certainly_blocks_traffic {
            let fix = "ask the VPC's owner to allow this traffic, or use other subnets";
            report.add(PreflightReport::problem(PreflightTopic::Missing, obstacle, fix));
        } else {
            report.add(PreflightReport::warning(format!("not proven: {obstacle}")));
        }
    }
    report
}

async fn check_instance_profile(clients: &AwsClients, name: &str) -> Result<PreflightReport, CloudFailure> {
    let call = || clients.iam.get_instance_profile().instance_profile_name(name).send();
    let response = none_if_not_found(clients.read("iam:GetInstanceProfile", call).await)?;
    let profile = response.and_then(|response| response.instance_profile);
    let role = profile.as_ref().and_then(|profile| profile.roles().first());
    Ok(check_trust(&format!("instance profile {name}"), role, "ec2.amazonaws.com", "nodes"))
}

async fn check_flow_log_role(clients: &AwsClients, name: &str) -> Result<PreflightReport, CloudFailure> {
    let response =
        none_if_not_found(clients.read("iam:GetRole", || clients.iam.get_role().role_name(name).send()).await)?;
    let role = response.and_then(|response| response.role);
    Ok(check_trust(&format!("flow log role {name}"), role.as_ref(), "vpc-flow-logs.amazonaws.com", "flow-logs"))
}

/// Checks that `role` exists and that the AWS `service` may assume it. `what` names the role in messages, and `purpose`
/// is its `--role` value for `kvctl aws policy`.
fn check_trust(what: &str, role: Option<&Role>, service: &str, purpose: &str) -> PreflightReport {
    let problem = match role {
        // The nodes' role is found through their instance profile, which can exist without a role.
        None if purpose == "nodes" => format!("{what} does not exist or has no role"),
        None => format!("{what} does not exist"),
        // The document is URL-encoded, but that does not alter a service's host name, so a text search finds it.
        Some(role) if role.assume_role_policy_document().is_some_and(|trust| !trust.contains(service)) => {
            format!("the trust policy of {what} does not admit {service}")
        }
        Some(_) => return PreflightReport::fact(format!("{what} exists and trusts {service}")),
    };
    let fix = format!(
        "correct cluster.yaml or the role; `kvctl aws policy` prints its policies with --role {purpose} and --trust"
    );
    PreflightReport::problem(PreflightTopic::Missing, problem, fix)
}

async fn check_architecture(
    clients: &AwsClients,
    references: &ExistingReferences<'_>,
) -> Result<PreflightReport, CloudFailure> {
    let needed = if references.is_arm { ArchitectureValues::Arm64 } else { ArchitectureValues::X8664 };
    let image = look_up_image(clients, references.image).await?;
    Ok(match image.and_then(|image| image.architecture) {
        Some(actual) if actual != needed => PreflightReport::problem(
            PreflightTopic::Missing,
            format!(
                "image {} is for {}, but {} needs {}",
                references.image,
                actual.as_str(),
                references.instance_type,
                needed.as_str()
            ),
            "set another image in cluster.yaml, or remove `image` to use the default",
        ),
        // The availability check reports a missing image.
        _ => PreflightReport::default(),
    })
}
