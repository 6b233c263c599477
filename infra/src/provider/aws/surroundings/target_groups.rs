//! Reads the target groups in the cluster's VPC that are not the cluster's, with their targets.
//!
//! Classic load balancers, and target groups of other VPCs, are not read.

use aws_sdk_elasticloadbalancingv2::types::{TargetGroup, TargetTypeEnum};
use futures_util::future::try_join_all;

use crate::observed::ObservedCluster;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::elb::{target_group, target_registration};
use crate::resource::{Kind, Spec};
use crate::verify::snapshot::ForeignTargetGroup;

pub(super) async fn read_foreign(
    clients: &AwsClients,
    vpc_ids: &[String],
    observed: &ObservedCluster,
) -> Result<Vec<ForeignTargetGroup>, CloudFailure> {
    let is_own = |arn: &str| {
        observed.of(Kind::TargetGroup).any(|found| found.id == arn && found.cluster() == Some(&observed.cluster))
    };
    let may_hold_nodes = |group: &&TargetGroup| {
        let has_other_targets = matches!(group.target_type(), Some(TargetTypeEnum::Lambda | TargetTypeEnum::Alb));
        vpc_ids.iter().any(|id| group.vpc_id() == Some(id)) && !has_other_targets
    };

    let groups = target_group::list(clients).await?;
    let foreign = groups.iter().filter(may_hold_nodes).filter_map(|group| Some((group, group.target_group_arn()?)));
    try_join_all(foreign.filter(|(_, arn)| !is_own(arn)).map(|(group, arn)| read_targets(clients, group, arn))).await
}

async fn read_targets(
    clients: &AwsClients,
    group: &TargetGroup,
    arn: &str,
) -> Result<ForeignTargetGroup, CloudFailure> {
    let registrations = target_registration::list(clients, arn).await?;
    let targets = registrations.into_iter().filter_map(|found| match found.spec {
        Spec::TargetRegistration(target) => Some((target.instance.to_string(), target.port)),
        _ => None,
    });
    // An ARN ends with `loadbalancer/TYPE/NAME/ID`.
    let balancers = group.load_balancer_arns().iter().map(|arn| arn.rsplit('/').nth(1).unwrap_or(arn).to_owned());
    Ok(ForeignTargetGroup {
        arn: arn.to_owned(),
        name: group.target_group_name().unwrap_or_default().to_owned(),
        balancers: balancers.collect(),
        targets: targets.collect(),
    })
}
