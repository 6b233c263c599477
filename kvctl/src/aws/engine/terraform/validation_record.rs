//! Keeps Terraform from deleting the DNS record that validates a requested certificate.
//!
//! All of an account's certificates for one name share the record, and ACM renews them only while it exists. So a record
//! that the cluster no longer needs only leaves the state. That is part of the plan, so it also holds for a saved one.

use infra::resource::{DesiredResource, Spec};

const RESOURCE: &str = "aws_route53_record.validation";

pub(super) fn is_record(address: &str) -> bool {
    address.contains(RESOURCE)
}

/// Returns the key of the record that `terraform/alb` declares for these resources, if any.
pub(super) fn desired_key(desired: &[DesiredResource]) -> Option<String> {
    desired.iter().find_map(|resource| {
        let Spec::Certificate(certificate) = &resource.spec else { return None };
        Some(format!("{}/{}", certificate.validation_zone.as_ref()?, certificate.domain))
    })
}

/// Returns Terraform blocks that take every validation record but the desired one out of the state, without deleting
/// it. A `removed` block cannot name a single instance, so those records are first moved to the root module.
pub(super) fn forget_others(state: &[String], desired_key: Option<&str>) -> String {
    let mut blocks = String::new();
    for address in state {
        // An address looks like `module.NAME.aws_route53_record.validation["KEY"]`.
        let Some((module, index)) = address.split_once(RESOURCE) else { continue };
        let key = index.split('"').nth(1);
        // An interrupted apply may have left the record in the root module.
        let is_already_moved = module.is_empty();
        if key != desired_key && !is_already_moved {
            blocks.push_str(&format!("moved {{\n  from = {address}\n  to   = {RESOURCE}{index}\n}}\n"));
        }
    }
    blocks + &format!("removed {{\n  from = {RESOURCE}\n  lifecycle {{ destroy = false }}\n}}\n")
}
