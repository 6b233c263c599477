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

/// Returns the blocks with which a plan forgets the other records among the `state`'s addresses. A `removed` block
/// cannot name one instance, so they are first moved to the root module, where an interrupted apply may leave them.
pub(super) fn forget_others(state: &[String], desired_key: Option<&str>) -> String {
    let moves = state.iter().filter_map(|address| {
        let (module, index) = address.split_once(RESOURCE)?;
        let is_unused = !module.is_empty() && index.split('"').nth(1) != desired_key;
        is_unused.then(|| format!("moved {{\n  from = {address}\n  to   = {RESOURCE}{index}\n}}\n"))
    });
    moves.chain([format!("removed {{\n  from = {RESOURCE}\n  lifecycle {{ destroy = false }}\n}}\n")]).collect()
}
