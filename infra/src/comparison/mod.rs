//! Checks that two engines build the same cluster, by comparing their resources.
//!
//! Each side is either the model ([`ResourceGraph::desired`]) or a file ([`ResourceGraph::of_reading`]): a Terraform
//! plan or state, or a snapshot. Kind, role, name, fields and tags are compared; references are compared by target,
//! never by id. Only the [`MANAGED_BY`](crate::resource::MANAGED_BY) tag may differ. Each difference is reported once,
//! at its source. Everything that cannot be compared is listed in [`NOT_COMPARED`]. This module does no I/O.

mod compare;
mod graph;
mod render;
#[cfg(test)]
mod tests;

use serde::Serialize;

pub use graph::ResourceGraph;
pub use render::{difference_lines, format_verdict, side_labels};

use crate::desired::{self, DesiredInputs};
use crate::network::Network;
use crate::resource::{DesiredResource, Spec};
use crate::verify::terraform::TerraformReading;

/// Values that a plan never knows, as (Terraform type, attribute, reason). The state contains them after an apply.
pub(crate) const NOT_COMPARED: [(&str, &str, &str); 1] =
    [("aws_acm_certificate", "domain_name", "AWS reads it from the certificate on import")];

/// The source of one side of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonSide {
    /// The desired resources, which kvctl's own engine creates.
    Model,
    TerraformPlan,
    TerraformState,
    /// A snapshot of an observed cluster.
    Snapshot,
}

impl ComparisonSide {
    /// Returns a noun phrase for use in a sentence.
    #[must_use]
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::Model => "the model",
            Self::TerraformPlan => "Terraform's plan",
            Self::TerraformState => "Terraform's state",
            Self::Snapshot => "the snapshot",
        }
    }

    /// Returns the expected `ManagedBy` tag, if the side implies one.
    const fn manager(self) -> Option<&'static str> {
        match self {
            Self::TerraformPlan | Self::TerraformState => Some("terraform"),
            Self::Model => Some("kvctl"),
            Self::Snapshot => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Only the first side of the comparison has the resource.
    OnlyFirst,
    /// Only the second side of the comparison has the resource.
    OnlySecond,
    /// Both sides have the resource, but a field, name or tag differs.
    Differs,
}

/// One difference between the two compared sets of resources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EngineDifference {
    pub way: DifferenceKind,
    /// The resource kind, for example `nat-gateway`, or the Terraform type if the model has no such kind.
    pub kind: String,
    pub role: String,
    /// The resource's name; empty for kinds without one.
    pub name: String,
    /// The Terraform address, if either side comes from Terraform.
    pub address: Option<String>,
    /// The attribute that differs: a field's name, `name`, or `tag KEY`.
    pub field: Option<String>,
    /// The first side's value. A list shows only the items that the second side lacks.
    pub first: Option<String>,
    /// The second side's value. A list shows only the items that the first side lacks.
    pub second: Option<String>,
    /// Whether the field refers to another resource.
    #[serde(skip)]
    by_reference: bool,
}

/// A value that was not compared.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct UncomparedValue {
    /// The Terraform address and attribute.
    pub what: String,
    /// The reason why the value is unknown or not understood.
    pub why: String,
}

/// The overall result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonOutcome {
    /// Both sides have the same resources.
    Same,
    Differ,
    /// No difference was found, but some values could not be compared.
    Undetermined,
}

/// The full result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EngineComparison {
    pub first: ComparisonSide,
    pub second: ComparisonSide,
    /// The number of resources on the first side of the comparison.
    pub first_resources: usize,
    /// The number of resources on the second side of the comparison.
    pub second_resources: usize,
    /// The number of resources that are identical on both sides.
    pub same: usize,
    /// The differences, sorted by resource kind and role.
    pub differences: Vec<EngineDifference>,
    /// Values that should have been compared but were unknown.
    pub undetermined: Vec<UncomparedValue>,
    /// Values that can never be compared; see [`NOT_COMPARED`].
    pub not_compared: Vec<UncomparedValue>,
}

impl EngineComparison {
    /// Returns the overall result. A difference takes precedence over undetermined values.
    #[must_use]
    pub const fn outcome(&self) -> ComparisonOutcome {
        match (self.differences.is_empty(), self.undetermined.is_empty()) {
            (true, true) => ComparisonOutcome::Same,
            (true, false) => ComparisonOutcome::Undetermined,
            (false, _) => ComparisonOutcome::Differ,
        }
    }
}

/// Returns the desired resources for the account and the digests that Terraform used. The account comes from
/// cluster.yaml, or else from `reading`, or else is `local_account`. A value that none of them has is left empty.
#[must_use]
pub fn desired_resources_for_reading(
    network: &Network,
    reading: &TerraformReading,
    local_account: Option<&str>,
) -> Vec<DesiredResource> {
    let TerraformReading { snapshot, details, .. } = reading;
    let account = network
        .draft()
        .account
        .clone()
        .or_else(|| details.account.clone())
        .or_else(|| snapshot.account())
        .or_else(|| local_account.map(str::to_owned));
    let binary_sha256 = details.artifact_sha256.clone().or_else(|| snapshot.artifact_sha256());
    let inputs =
        DesiredInputs { account: account.unwrap_or_default(), artifact_sha256: binary_sha256.unwrap_or_default() };

    let mut resources = desired::resources(network, &inputs);
    // Terraform lists the S3 objects of the nodes' scheduled jobs, but a snapshot from `kvctl verify` omits them.
    let is_from_terraform = !details.places.is_empty();
    if is_from_terraform {
        desired::add_job_files(&mut resources, network, &inputs.account, &job_digests(reading));
    }
    resources
}

/// Returns the digests of the kvctl and Prometheus binaries in S3. That of a binary that `reading` lacks is empty.
fn job_digests(reading: &TerraformReading) -> desired::JobDigests {
    let digest_of = |name: &str| {
        let digest = reading.snapshot.observed.found.iter().find_map(|found| match &found.spec {
            Spec::Object(object) if object.path.ends_with(name) => Some(object.sha256.clone()),
            _ => None,
        });
        digest.unwrap_or_default()
    };
    desired::JobDigests { kvctl: digest_of("/kvctl"), prometheus: digest_of("/prometheus") }
}

/// Compares the desired resources with a Terraform plan or state.
#[must_use]
pub fn compare_engines(
    desired: &[DesiredResource],
    reading: &TerraformReading,
    second: ComparisonSide,
) -> EngineComparison {
    let model = ResourceGraph::desired(desired);
    compare(&model, ComparisonSide::Model, reading, second)
}

/// Compares the graph `first` with the resources in `reading`. The two sides say where each comes from.
#[must_use]
pub fn compare(
    first: &ResourceGraph,
    first_side: ComparisonSide,
    reading: &TerraformReading,
    second_side: ComparisonSide,
) -> EngineComparison {
    let TerraformReading { snapshot, details, .. } = reading;
    let second_graph = ResourceGraph::of_reading(reading, Some(first));
    let mut comparison = compare::diff_graphs(first, first_side, &second_graph, second_side);
    compare::add_unmodelled_resources(&mut comparison, details);
    compare::record_unknown_values(&mut comparison, details);

    // The kinds that could not be read (`unseen`) are undetermined too. In a plan with unknown values, `unseen` repeats
    // those values, which were recorded above.
    if details.unknown.is_empty() {
        for unseen in &snapshot.observed.unseen {
            comparison.undetermined.push(UncomparedValue { what: unseen.action.clone(), why: unseen.reason.clone() });
        }
    }
    comparison
}
