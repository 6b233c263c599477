//! Reads instances and volumes from Terraform's JSON.
//!
//! A planned instance is assumed to run. If its subnet reference cannot be resolved, the subnet that contains its fixed
//! address is used, because AWS accepts no other.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;

use super::document::TerraformResource;
use super::reader::{ChildOrigin, GROUP, ResourceReader, SUBNET};
use crate::resource::{Instance, Kind, Reference, Spec, Volume, VolumeAttachment};

/// The tag that holds the digest of the user data.
const USER_DATA_TAG: &str = "kvstore:user-data";

pub(super) const TYPES: super::TranslatorTable = &[
    ("aws_ebs_volume", read_volume),
    ("aws_instance", read_instance),
    ("aws_volume_attachment", read_volume_attachment),
];

fn read_volume<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let Some(gib) = item.values.get("size").and_then(Value::as_u64).and_then(|size| u32::try_from(size).ok()) else {
        return reader.record_unknown(Kind::Volume, item, "size");
    };
    let spec = Volume {
        zone: reader.text(item, Kind::Volume, "availability_zone"),
        gib,
        volume_type: reader.text(item, Kind::Volume, "type"),
        encrypted: reader.flag_or(item, "encrypted", false),
        kms_key: item.values.get("kms_key_id").and_then(Value::as_str).filter(|key| !key.is_empty()).map(str::to_owned),
        recorded_id: None,
        is_restored: false,
    };
    reader.add(item, Spec::Volume(spec));
}

fn read_instance<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::Instance;
    let Ok(address) = reader.text(item, kind, "private_ip").parse::<Ipv4Addr>() else {
        return reader.record_unknown(kind, item, "private_ip");
    };

    let text = |name: &str| item.values.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let tag = |name: &str| ["tags_all", "tags"].iter().find_map(|tags| item.values.get(*tags)?.get(name)?.as_str());
    let metadata_tokens =
        item.values.get("metadata_options").and_then(|options| options.get(0)?.get("http_tokens")?.as_str());
    let running = text("instance_state").is_none_or(|state| matches!(state, "pending" | "running"));
    // Before the apply, `associate_public_ip_address` shows whether there will be a public address.
    let has_public_address = match item.values.get("public_ip") {
        Some(address) => address.as_str().is_some_and(|address| !address.is_empty()),
        None => reader.flag_or(item, "associate_public_ip_address", false),
    };

    let spec = Instance {
        subnet: resolve_instance_subnet(reader, item, address),
        address,
        instance_type: reader.text(item, kind, "instance_type"),
        image: reader.text(item, kind, "ami"),
        groups: reader.references(item, kind, &["vpc_security_group_ids"], GROUP),
        profile: reader.optional_reference(item, kind, &["iam_instance_profile"], &["aws_iam_instance_profile"]),
        // A plan does not contain the user data script, only its digest.
        user_data: String::new(),
        user_data_digest: tag(USER_DATA_TAG).unwrap_or_default().to_owned(),
        started_with: None,
        kms_key: None,
        metadata_tokens_required: metadata_tokens == Some("required"),
        public_address: has_public_address,
        running,
    };
    reader.add(item, Spec::Instance(spec));
}

fn resolve_instance_subnet<'a>(
    reader: &mut ResourceReader<'a>,
    item: &'a TerraformResource,
    address: Ipv4Addr,
) -> Reference {
    let path = ["subnet_id"];
    if item.values.contains_key("subnet_id") {
        return reader.required_reference(item, Kind::Instance, &path, SUBNET);
    }

    // The subnet's id is not known before the apply, so the address picks one of the subnets that the configuration
    // refers to. Unless exactly one fits, the reference is resolved as usual.
    let contains_address = |subnet: &&TerraformResource| {
        let block = subnet.values.get("cidr_block").and_then(Value::as_str);
        block.and_then(|block| block.parse::<Ipv4Net>().ok()).is_some_and(|block| block.contains(&address))
    };
    let candidates = reader.candidates(item, &path, SUBNET);
    let mut fitting = candidates.into_iter().filter(contains_address);
    match (fitting.next(), fitting.next()) {
        (Some(only), None) => Reference::Id(reader.id(only)),
        _ => reader.required_reference(item, Kind::Instance, &path, SUBNET),
    }
}

fn read_volume_attachment<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::VolumeAttachment;
    let volume = reader.required_reference(item, kind, &["volume_id"], &["aws_ebs_volume"]);
    let instance = reader.required_reference(item, kind, &["instance_id"], &["aws_instance"]);
    let device = reader.text(item, kind, "device_name");
    let id = format!("{volume}/{instance}");
    reader.add_child(id, Spec::VolumeAttachment(VolumeAttachment { volume, instance, device }), ChildOrigin::Separate);
}
