//! The data exchanged with Terraform: variables as input; events, plans and locks as output. It runs nothing.
//!
//! `variables` writes a network as `terraform.tfvars.json`, `backend` locates the state, `events` parses Terraform's
//! `-json` output, `changes` parses a plan from `terraform show -json`, and `lock` parses the holder of a state lock.
//! `certificate` keeps the load balancer's key out of the state. `verify` checks whether a plan matches the specification.
//!
//! To move a cluster between engines: `addresses` maps resources to Terraform addresses and import ids, `adoption`
//! computes the steps, `takeover` checks that a plan only imports, `orphans` lists what the next plan must import, and
//! `replacements` what it must replace. `repair_scope` and `foreign_tags` limit the plans of a scheduled repair.

mod addresses;
mod adoption;
mod attributes;
mod backend;
pub mod certificate;
mod changes;
mod events;
mod foreign_tags;
mod lock;
mod manual_fix;
mod orphans;
mod repair_scope;
mod replacements;
mod takeover;
mod variables;

#[cfg(test)]
pub(crate) use addresses::terraform_addresses;
pub use addresses::{AclAssociationIds, NOT_IMPORTED};
pub use adoption::{
    AdoptionInputs, AdoptionRefusal, KVCTL, Step as AdoptionStep, TERRAFORM, plan_move_to_kvctl, plan_move_to_terraform,
};
pub use attributes::{AttributeChange, UNKNOWN_VALUE};
pub use backend::StateBackend;
pub use changes::{ChangeAction, ChangesError, TerraformChanges, TerraformResourceChange};
pub use events::{ChangeCounts, Diagnostic, DiagnosticSeverity, MAX_LINE_BYTES, TerraformEvent, TerraformPhase, parse};
pub use foreign_tags::{find_blocking_tags, find_foreign_tag_keys};
pub use lock::{LockInfo, MAX_LOCK_BYTES};
pub use orphans::find_orphans;
pub use orphans::find_replaced_by_hand;
pub use repair_scope::RepairScope;
pub use replacements::instances_to_replace;
pub use replacements::is_machine_address;
pub use takeover::{Takeover, TakeoverViolation};
pub use variables::{ArtifactFile, CertificateFiles, CertificateInput, TerraformInputs, build_variables, secret_paths};
