//! The certificate that the load balancer gets from the cluster's own CA, in a cluster that kvctl runs Terraform for.
//!
//! The provider would store its private key in the state. So kvctl imports, renews and deletes it through the SDK, and
//! Terraform gets only the ARN.

use serde_json::Value;

use super::changes::{ChangeAction, TerraformChanges};
use crate::network::Network;
use crate::observed::ResourceStatus;
use crate::plan::{PlanStep, ResourceComparison, StepAction};
use crate::resource::{Certificate, Kind, OnChange, ResourceKey};

pub(super) const RESOURCE_TYPE: &str = "aws_acm_certificate";
/// Where release 0.8.0 had the certificate, and where it is on its way out of the state.
const ADDRESSES: [&str; 2] = [r#"module.alb["main"].aws_acm_certificate.lb["lb"]"#, r#"aws_acm_certificate.lb["lb"]"#];
const PLACEHOLDER_ID: &str = "to-be-imported";

#[must_use]
pub fn key() -> ResourceKey {
    ResourceKey::new(Kind::Certificate, Certificate::IMPORTED_ROLE)
}

pub(super) fn is_imported(resource: &ResourceKey) -> bool {
    *resource == key()
}

/// Whether `step` imports, renews or tags the certificate.
#[must_use]
pub fn is_prepared_by(step: &PlanStep) -> bool {
    is_imported(&step.key) && !matches!(step.action, StepAction::Delete { .. })
}

/// Whether `step` deletes an imported certificate that is no longer needed.
#[must_use]
pub fn is_deleted_by(step: &PlanStep) -> bool {
    let StepAction::Delete { found } = &step.action else { return false };
    found.kind() == Kind::Certificate && found.role() == Some(Certificate::IMPORTED_ROLE)
}

/// Returns the certificate's ARN, unless it has yet to be imported or replaced.
#[must_use]
pub fn find_arn<'a>(compared: &ResourceComparison<'a>) -> Option<&'a str> {
    let kept = compared.kept.get(&key())?;
    let is_replaced = kept.differences.iter().any(|difference| difference.on_change == OnChange::Replace)
        || matches!(kept.found.condition, ResourceStatus::Failed { .. });
    (!is_replaced).then_some(&kept.found.id)
}

/// Returns the ARN that stands for a certificate which has yet to be imported. A plan with it must not be applied.
#[must_use]
pub fn placeholder_arn(network: &Network, account: &str) -> String {
    format!("arn:{}:acm:{}:{account}:certificate/{PLACEHOLDER_ID}", network.partition(), network.region())
}

/// Whether the `variables` of a plan have the [`placeholder_arn`].
#[must_use]
pub fn has_placeholder(variables: &Value) -> bool {
    variables["certificate_arn"]["value"].as_str().is_some_and(|arn| arn.ends_with(PLACEHOLDER_ID))
}

/// Returns the addresses at which `state` has the certificate with its key.
#[must_use]
pub fn addresses_in(state: &[String]) -> Vec<String> {
    state.iter().filter(|address| ADDRESSES.contains(&address.as_str())).cloned().collect()
}

/// Returns the Terraform blocks for a plan: the output, and what takes the certificate out of `state` without deleting
/// it. A `removed` block cannot name a single instance, so that is first moved to the root module.
#[must_use]
pub fn render_blocks(network: &Network, state: &[String]) -> String {
    let mut blocks = String::new();
    if network.imports_certificate() {
        let name = Certificate::IMPORTED_OUTPUT;
        blocks.push_str(&format!("output \"{name}\" {{\n  value = var.certificate_arn\n}}\n"));
    }

    if !addresses_in(state).is_empty() {
        let [in_module, in_root] = ADDRESSES;
        blocks.push_str(&format!("moved {{\n  from = {in_module}\n  to   = {in_root}\n}}\n"));
        blocks.push_str(&format!("removed {{\n  from = {RESOURCE_TYPE}.lb\n  lifecycle {{ destroy = false }}\n}}\n"));
    }
    blocks
}

/// Whether a plan takes the certificate out of the state.
#[must_use]
pub fn is_forgotten_by(planned: &TerraformChanges) -> bool {
    planned.changes.iter().any(|change| change.kind == RESOURCE_TYPE && change.deed == ChangeAction::Forget)
}
