//! Instances and their disks.
//!
//! A volume holds data, so no difference replaces one. What an instance does at its start is written in `user_data`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::field::{Field, Value, configure, leave, replace};
use super::model::{Links, Model};
use super::{Kind, Reference, StartedWith};

/// A disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The zone it is in.
    pub zone: String,
    /// Size in GiB; it can grow only.
    pub gib: u32,
    /// The cloud's name of its kind, `gp3`.
    pub volume_type: String,
    /// Whether it is encrypted.
    pub encrypted: bool,
    /// ARN of its key; none if any will do, or it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key: Option<String>,
}

impl Model for Volume {
    fn fields(&self) -> Vec<Field> {
        let Self { zone, gib, volume_type, encrypted, kms_key } = self;
        vec![
            // A volume that would have to be replaced holds data: the difference is reported, never acted on.
            leave("zone", zone),
            configure("size in GiB", *gib),
            configure("type", volume_type),
            leave("encrypted", *encrypted),
            leave("key", Value::if_known(kms_key.as_ref())),
        ]
    }
}

/// An instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Its subnet.
    pub subnet: Reference,
    /// Its fixed address.
    pub address: Ipv4Addr,
    /// The cloud's name of its size.
    pub instance_type: String,
    /// An image id (`ami-…`), or the public parameter that names one (`/aws/service/…`). Matters at creation only.
    pub image: String,
    /// Its security groups.
    pub groups: BTreeSet<Reference>,
    /// Its identity (instance profile).
    pub profile: Option<Reference>,
    /// What it does at its first start. Matters at creation only; empty where it was observed.
    pub user_data: String,
    /// First 16 hexadecimal digits of the SHA-256 of `user_data`, kept in the tag `kvstore:user-data`.
    pub user_data_digest: String,
    /// What of `user_data` its daemon still goes by; none where that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_with: Option<StartedWith>,
    /// Whether the metadata service wants session tokens.
    pub metadata_tokens_required: bool,
    /// Whether it has a public address; never desired.
    pub public_address: bool,
    /// Whether it shall run; observed: whether it does.
    pub running: bool,
    /// ARN of the key of its root disk; matters when it is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_key: Option<String>,
}

impl Model for Instance {
    fn fields(&self) -> Vec<Field> {
        let Self {
            subnet,
            address,
            instance_type,
            // Matters at creation only: a running instance keeps its image and its root disk.
            image: _,
            kms_key: _,
            groups,
            profile,
            // Its digest is compared.
            user_data: _,
            user_data_digest,
            started_with,
            metadata_tokens_required,
            public_address,
            running,
        } = self;
        vec![
            replace("subnet", subnet),
            replace("address", address.to_string()),
            replace("type", instance_type),
            configure("groups", groups),
            configure("profile", profile.as_ref()),
            leave("user data", user_data_digest),
            replace("ports", Value::if_known(started_with.map(|started| started.ports()))),
            leave("replicas", Value::if_known(started_with.map(|started| u32::from(started.replicas)))),
            leave("partitions", Value::if_known(started_with.map(|started| started.partitions))),
            configure("metadata tokens required", *metadata_tokens_required),
            replace("public address", *public_address),
            configure("running", *running),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Subnet, &mut self.subnet);
        links.each(Kind::SecurityGroup, &mut self.groups);
        links.maybe(Kind::InstanceProfile, &mut self.profile);
    }
}

/// A disk in an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeAttachment {
    /// The disk.
    pub volume: Reference,
    /// The instance.
    pub instance: Reference,
    /// The device name asked for, for example `/dev/sdf`.
    pub device: String,
}

impl Model for VolumeAttachment {
    fn fields(&self) -> Vec<Field> {
        let Self { volume, instance, device } = self;
        vec![replace("volume", volume), configure("instance", instance), leave("device", device)]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Volume, &mut self.volume);
        links.one(Kind::Instance, &mut self.instance);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Volume, &self.volume))
    }

    fn carrier(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Instance, &self.instance))
    }

    fn derived_role(&self) -> Option<String> {
        self.volume.role().map(str::to_owned)
    }
}
