//! Asks EC2 whether it would launch a plan's instances, with the tags that the cluster's engine sends.
//!
//! An organisation's policy may demand tags or certain images, and may begin to do so while a cluster runs. A dry run
//! shows neither a lack of capacity nor a disabled KMS key.

use std::collections::BTreeSet;

use super::{PreflightReport, PreflightTopic};
use crate::plan::{Plan, StepAction};
use crate::provider::ResourceIds;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::dry_run::{DryRunResult, probe};
use crate::provider::aws::ec2::instance_launch::{create_request, terraform_tag_specifications};
use crate::provider::aws::operation::ResourceContext;
use crate::resource::Spec;

pub(super) const LAUNCH_ACTION: &str = "ec2:RunInstances";

/// Sends one dry run for each subnet, and reports the first denial. The instances' dependencies must exist.
pub async fn preflight_launches(clients: &AwsClients, plan: &Plan, is_terraform: bool) -> PreflightReport {
    let ids: ResourceIds = plan.ids.iter().cloned().collect();
    // Replacements are planned in the order in which AWS lists the old instances, but each run must name the same node.
    let mut steps = Vec::from_iter(&plan.steps);
    steps.sort_by_key(|step| &step.key);

    let mut checked_subnets = BTreeSet::new();
    for step in steps {
        let StepAction::Create { resource } = &step.action else { continue };
        let Spec::Instance(spec) = &resource.spec else { continue };
        if !checked_subnets.insert(&spec.subnet) {
            continue;
        }

        let request = async {
            let request = create_request(ResourceContext { clients, resource, ids: &ids }, spec).await?;
            let tags = is_terraform.then(|| terraform_tag_specifications(resource, spec));
            Ok(if tags.is_some() { request.set_tag_specifications(tags) } else { request })
        };
        let (action, dry_run) = probe!(clients, LAUNCH_ACTION, lookup request);

        match dry_run.await {
            DryRunResult::Allowed => {}
            DryRunResult::Denied => {
                return PreflightReport::problem(
                    PreflightTopic::Permission,
                    format!("AWS would deny {action} for {}", resource.key.role),
                    "compare this identity's policy with `kvctl aws policy`; if the organisation demands a tag or another \
                     image, set `tags` or `image` in cluster.yaml",
                );
            }
            // This ends the loop, because an endpoint that ignores the flag would launch an instance for each subnet.
            _ => return PreflightReport::warning(format!("could not be checked in advance: {action}")),
        }
    }
    PreflightReport::default()
}
