//! The specifications of instances and their data volumes.
//!
//! Volumes hold data, so they are never replaced. `user_data` generates the boot script.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::field::{FieldValue, SpecField, force_new_field, report_only_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{BootSettings, Kind, Reference};

/// An EBS data volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub zone: String,
    /// The volume's size in GiB, which can only grow.
    pub gib: u32,
    /// The EBS volume type, such as `gp3`.
    pub volume_type: String,
    pub encrypted: bool,
    /// ARN of the KMS key; `None` if any key is acceptable or the key is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key: Option<String>,
    /// For a desired volume, the id of the one that its node last used. It identifies the original among copies.
    #[serde(skip)]
    pub recorded_id: Option<String>,
    /// Whether an observed volume was made from a snapshot, which no engine does.
    #[serde(skip)]
    pub is_restored: bool,
}

impl SpecModel for Volume {
    fn fields(&self) -> Vec<SpecField> {
        let Self { zone, gib, volume_type, encrypted, kms_key, recorded_id: _, is_restored: _ } = self;
        vec![
            // Replacing a volume would lose data, so differences in immutable fields are only reported.
            report_only_field("zone", zone),
            updatable_field("size in GiB", *gib),
            updatable_field("type", volume_type),
            report_only_field("encrypted", *encrypted),
            report_only_field("key", FieldValue::if_known(kms_key.as_ref())),
        ]
    }
}

/// An EC2 instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub subnet: Reference,
    /// The instance's fixed private IP address.
    pub address: Ipv4Addr,
    pub instance_type: String,
    /// An image id (`ami-…`), or the public parameter that names one (`/aws/service/…`). Matters at creation only.
    pub image: String,
    /// The instance's security groups.
    pub groups: BTreeSet<Reference>,
    /// The IAM instance profile.
    pub profile: Option<Reference>,
    /// The first-boot script. It is used only at launch, and is empty in observed instances.
    pub user_data: String,
    /// First 16 hexadecimal digits of the SHA-256 of `user_data` without its lists of other nodes, kept in the tag
    /// `kvstore:user-data`.
    pub user_data_digest: String,
    /// The kvnode settings in `user_data` that remain in effect; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_with: Option<BootSettings>,
    /// Whether IMDSv2 is required.
    pub metadata_tokens_required: bool,
    /// Whether the instance has a public IP address. A desired instance never does.
    pub public_address: bool,
    /// Whether the instance is running or starting.
    pub running: bool,
    /// ARN of the root volume's KMS key. It is used only at launch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key: Option<String>,
}

impl SpecModel for Instance {
    fn fields(&self) -> Vec<SpecField> {
        let Self {
            subnet,
            address,
            instance_type,
            // Matters at creation only: a running instance keeps its image and its root disk.
            image: _,
            kms_key: _,
            groups,
            profile,
            // Compared through `user_data_digest`.
            user_data: _,
            user_data_digest,
            started_with,
            metadata_tokens_required,
            public_address,
            running,
        } = self;

        vec![
            force_new_field("subnet", subnet),
            force_new_field("address", address.to_string()),
            force_new_field("type", instance_type),
            updatable_field("groups", groups),
            updatable_field("profile", profile.as_ref()),
            report_only_field("user data", user_data_digest),
            force_new_field("ports", FieldValue::if_known(started_with.map(|started| started.ports()))),
            report_only_field(
                "replicas",
                FieldValue::if_known(started_with.map(|started| u32::from(started.replicas))),
            ),
            report_only_field("partitions", FieldValue::if_known(started_with.map(|started| started.partitions))),
            updatable_field("metadata tokens required", *metadata_tokens_required),
            force_new_field("public address", *public_address),
            updatable_field("running", *running),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Subnet, &mut self.subnet);
        visitor.visit_all(Kind::SecurityGroup, &mut self.groups);
        visitor.visit_optional(Kind::InstanceProfile, &mut self.profile);
    }
}

/// The attachment of a volume to an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeAttachment {
    pub volume: Reference,
    pub instance: Reference,
    /// The requested device name, for example `/dev/sdf`.
    pub device: String,
}

impl VolumeAttachment {
    /// Whether a node looks for its data on `device`. EC2 has two names for that device.
    pub(crate) fn is_data_device(device: &str) -> bool {
        matches!(device.trim_start_matches("/dev/"), "sdf" | "xvdf")
    }
}

impl SpecModel for VolumeAttachment {
    fn fields(&self) -> Vec<SpecField> {
        let Self { volume, instance, device } = self;
        vec![
            force_new_field("volume", volume),
            updatable_field("instance", instance),
            report_only_field("device", device),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Volume, &mut self.volume);
        visitor.visit(Kind::Instance, &mut self.instance);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Volume, &self.volume))
    }

    fn deleted_with(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Instance, &self.instance))
    }

    fn derived_role(&self) -> Option<String> {
        self.volume.role().map(str::to_owned)
    }
}
