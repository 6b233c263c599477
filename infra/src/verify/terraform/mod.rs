//! Converts `terraform show -json` output, of a plan or a state, into a snapshot.
//!
//! Every resource type of the reference network is translated, including inline and separate rules. A resource's
//! address stands in for an id that is unknown before the apply. Other unknown values count as unseen, never as absent.
//! Unsupported resources in the cluster's VPC are listed in the notes. Reading files and running Terraform happen
//! elsewhere. `formats` recognizes the input, `inventory` reads any security groups, and `source` reads `.tf` files.
//! `sensitive` lists what reports must hide.

mod alerts;
mod balancer;
mod details;
mod document;
mod filters;
mod formats;
mod instances;
mod inventory;
mod reader;
mod references;
mod routing;
mod sensitive;
mod services;
mod source;
#[cfg(test)]
mod tests;

pub use details::TerraformDetails;
pub(crate) use details::{ResourceLocation, UnknownAttribute};
pub use inventory::AllGroups;
#[cfg(test)]
pub(crate) use inventory::read_all_groups;
pub use {
    formats::known_refusal,
    inventory::{UndecidedBlocks, read_all_groups_with_source, read_unit},
    source::{SourceFiles, UnitFile},
};

use super::snapshot::{FORMAT, MAX_BYTES, Snapshot, Surroundings};
use crate::network::Network;
use document::{TerraformJson, TerraformResource};
use reader::ResourceReader;

/// The result of reading a Terraform plan or state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TerraformReading {
    pub snapshot: Snapshot,
    /// One sentence for each part of the file that was ignored or deserves attention.
    pub notes: Vec<String>,
    pub details: TerraformDetails,
}

/// The reason why a plan or state could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the file has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLarge { bytes: usize },
    #[error("it is not the JSON that `terraform show -json` writes")]
    Unreadable(#[from] serde_json::Error),
    #[error(
        "it is not from `terraform show -json`: its format_version is {format:?}, but only 0.1 to 1.x are supported"
    )]
    NotTerraform { format: String },
    #[error("its modules are nested too deeply")]
    TooDeep,
    #[error("it does not list the resources of a plan or a state")]
    NoResources,
    #[error("it is the output of `aws ec2 describe-security-groups`")]
    DescribedGroups,
    #[error("planning failed, so the plan lacks resources")]
    Errored,
    #[error("it is a state of version {version}, the format before Terraform 0.12")]
    OldState { version: u64 },
    #[error("it holds only the settings of a backend, which stores the state itself")]
    BackendSettings,
    #[error("it has the extra lines that the wrapper of the setup-terraform action prints")]
    WrapperOutput,
    #[error("OpenTofu has encrypted it")]
    Encrypted,
}

/// Translates one Terraform resource into snapshot resources.
type Translate = for<'a> fn(&mut ResourceReader<'a>, &'a TerraformResource);

/// Maps Terraform resource types to their translators.
type TranslatorTable = &'static [(&'static str, Translate)];

const TYPES: [TranslatorTable; 6] =
    [routing::TYPES, filters::TYPES, services::TYPES, balancer::TYPES, instances::TYPES, alerts::TYPES];

/// Types that are read with the resource that they belong to.
const COMPANION_TYPES: &[&str] = &[
    "aws_internet_gateway_attachment",
    "aws_vpc_endpoint_route_table_association",
    "aws_route53_record",
    "aws_acm_certificate_validation",
    "aws_iam_role_policy",
    "aws_iam_role_policy_attachment",
    "aws_sns_topic_subscription",
    "aws_s3_bucket_lifecycle_configuration",
    "aws_s3_bucket_versioning",
    "aws_s3_bucket_server_side_encryption_configuration",
    "aws_s3_bucket_public_access_block",
];

/// Converts the output of `terraform show -json` to a snapshot of this network's cluster.
///
/// # Errors
/// See [`ReadError`].
pub fn read(text: &str, network: &Network) -> Result<TerraformReading, ReadError> {
    let document = TerraformJson::parse(text)?;
    if document.is_errored {
        return Err(ReadError::Errored);
    }
    let mut reader = ResourceReader::new(&document, network.domain());
    for item in &document.items {
        reader.begin(item);
        match TYPES.into_iter().flatten().find(|(kind, _)| *kind == item.kind) {
            Some((_, translate)) => translate(&mut reader, item),
            None if item.kind.starts_with("aws_") && !COMPANION_TYPES.contains(&item.kind.as_str()) => {
                reader.note(format!("{}: resources of this type are not checked", item.address));
            }
            None => {}
        }
    }
    filters::drop_inline_duplicates(&mut reader);
    let certificate_note = balancer::add_imported_certificate(&mut reader, network);
    let (observed, vpc_ipv6, mut notes, details) = reader.finish(network.cluster());
    notes.extend(certificate_note);
    if document.is_partial {
        notes.push("the plan covers only a part of the configuration".to_owned());
    }

    let source = document.source();
    let surroundings = Surroundings { vpc_ipv6, ..Surroundings::default() };
    let snapshot = Snapshot { format: FORMAT, source, taken: document.timestamp, calls: 0, observed, surroundings };
    Ok(TerraformReading { snapshot, notes, details })
}

/// Returns the texts that would reveal the sensitive values of a plan or state, longest first.
///
/// # Errors
/// See [`ReadError`].
pub fn sensitive_strings(text: &str) -> Result<Vec<String>, ReadError> {
    let document = TerraformJson::parse(text)?;
    let mut texts: Vec<String> = document.items.iter().flat_map(sensitive::texts_of).collect();
    texts.sort_by(|left, right| (right.len(), left).cmp(&(left.len(), right)));
    texts.dedup();
    Ok(texts)
}
