//! Builds and sends the `RunInstances` request, after looking up the image and its root volume.
//!
//! The root volume is always encrypted, because secrets are written to it. It and the network interface share the
//! instance's lifetime, and get all its tags except the role.

use aws_sdk_ec2::operation::run_instances::builders::RunInstancesFluentBuilder;
use aws_sdk_ec2::types::{
    BlockDeviceMapping, EbsBlockDevice, HttpTokensState, IamInstanceProfileSpecification, Image,
    InstanceMetadataEndpointState, InstanceMetadataOptionsRequest, InstanceNetworkInterfaceSpecification, InstanceType,
    ResourceType, TagSpecification, VolumeType,
};

use super::tags::{ec2_tags, incomplete_response, resolve_reference};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{DesiredResource, Instance, ROLE_TAG, Tags};

const RUN: &str = "ec2:RunInstances";
/// The tag that holds the digest of an instance's user data.
pub(crate) const USER_DATA_TAG: &str = "kvstore:user-data";
/// One hop keeps metadata session tokens from reaching containers on the instance.
const METADATA_HOPS: i32 = 1;

/// Returns the AMI id, resolving `image` if it is an SSM parameter.
async fn image_id(clients: &AwsClients, image: &str) -> Result<String, CloudFailure> {
    let is_parameter_name = image.starts_with('/');
    if !is_parameter_name {
        return Ok(image.to_owned());
    }
    let action = "ssm:GetParameter";
    let response = clients.read(action, || clients.ssm.get_parameter().name(image).send()).await?;
    let value = response.parameter.and_then(|parameter| parameter.value);
    value.ok_or_else(|| incomplete_response(action, "value", FailureClass::Invalid))
}

/// Returns an encrypted mapping for the image's root volume, or `None` if the image reports no root device.
async fn read_root_disk_mapping(clients: &AwsClients, image: &str) -> Result<Option<BlockDeviceMapping>, CloudFailure> {
    let call = || clients.ec2.describe_images().image_ids(image).send();
    let response = clients.read("ec2:DescribeImages", call).await?;
    Ok(response.images().first().and_then(encrypted_root_mapping))
}

/// Returns a mapping for an encrypted root volume of the image's own size, or `None` if the image names no root device.
fn encrypted_root_mapping(image: &Image) -> Option<BlockDeviceMapping> {
    let name = image.root_device_name()?;
    let original = image.block_device_mappings().iter().find(|mapping| mapping.device_name() == Some(name));
    let disk = EbsBlockDevice::builder()
        .encrypted(true)
        .delete_on_termination(true)
        .volume_type(VolumeType::Gp3)
        .set_volume_size(original.and_then(BlockDeviceMapping::ebs).and_then(EbsBlockDevice::volume_size))
        .build();
    Some(BlockDeviceMapping::builder().device_name(name).ebs(disk).build())
}

/// Only the instance gets the role tag. With it, the root volume would be mistaken for the data volume.
fn launch_tag_specifications(resource: &DesiredResource, spec: &Instance) -> Vec<TagSpecification> {
    let mut attachment_tags = resource.tags.clone();
    attachment_tags.remove(ROLE_TAG);
    vec![
        instance_tag_specification(resource, spec),
        specification(ResourceType::NetworkInterface, &attachment_tags),
        specification(ResourceType::Volume, &attachment_tags),
    ]
}

/// Terraform's provider tags no network interface at launch, and gives the root volume only its default tags.
pub(crate) fn terraform_tag_specifications(resource: &DesiredResource, spec: &Instance) -> Vec<TagSpecification> {
    let mut default_tags = resource.tags.clone();
    default_tags.retain(|key, _| ![ROLE_TAG, USER_DATA_TAG, "Name"].contains(&key.as_str()));
    vec![instance_tag_specification(resource, spec), specification(ResourceType::Volume, &default_tags)]
}

fn instance_tag_specification(resource: &DesiredResource, spec: &Instance) -> TagSpecification {
    let mut tags = resource.tags.clone();
    tags.insert(USER_DATA_TAG.to_owned(), spec.user_data_digest.clone());
    specification(ResourceType::Instance, &tags)
}

fn specification(resource_type: ResourceType, tags: &Tags) -> TagSpecification {
    TagSpecification::builder().resource_type(resource_type).set_tags(Some(ec2_tags(tags))).build()
}

fn interface_specification(
    spec: &Instance,
    ids: &ResourceIds,
) -> Result<InstanceNetworkInterfaceSpecification, CloudFailure> {
    let groups: Result<Vec<String>, CloudFailure> =
        spec.groups.iter().map(|group| resolve_reference(RUN, group, ids).map(str::to_owned)).collect();
    Ok(InstanceNetworkInterfaceSpecification::builder()
        .device_index(0)
        .subnet_id(resolve_reference(RUN, &spec.subnet, ids)?)
        .private_ip_address(spec.address.to_string())
        .set_groups(Some(groups?))
        .associate_public_ip_address(spec.public_address)
        .delete_on_termination(true)
        .build())
}

/// Builds the `RunInstances` request without its idempotency token, for a launch or for a dry run of one.
pub(crate) async fn create_request(
    cx: ResourceContext<'_>,
    spec: &Instance,
) -> Result<RunInstancesFluentBuilder, CloudFailure> {
    let profile_name = spec.profile.as_ref().map(|profile| cx.resolve(RUN, profile)).transpose()?;
    let profile = profile_name.map(|name| IamInstanceProfileSpecification::builder().name(name).build());

    let image = image_id(cx.clients, &spec.image).await?;
    let mut root_mapping = read_root_disk_mapping(cx.clients, &image).await?;
    if let Some(disk) = root_mapping.as_mut().and_then(|root_mapping| root_mapping.ebs.as_mut()) {
        disk.kms_key_id.clone_from(&spec.kms_key);
    }

    let interface = interface_specification(spec, cx.ids)?;
    let user_data = (!spec.user_data.is_empty()).then(|| aws_smithy_types::base64::encode(&spec.user_data));
    Ok(cx
        .clients
        .ec2
        .run_instances()
        .min_count(1)
        .max_count(1)
        .image_id(image)
        .instance_type(InstanceType::from(spec.instance_type.as_str()))
        .network_interfaces(interface)
        .metadata_options(metadata_options(spec))
        .set_iam_instance_profile(profile)
        .set_block_device_mappings(root_mapping.map(|root_mapping| vec![root_mapping]))
        .set_user_data(user_data)
        .set_tag_specifications(Some(launch_tag_specifications(cx.resource, spec))))
}

fn metadata_options(spec: &Instance) -> InstanceMetadataOptionsRequest {
    InstanceMetadataOptionsRequest::builder()
        .http_endpoint(InstanceMetadataEndpointState::Enabled)
        .http_tokens(http_tokens(spec.metadata_tokens_required))
        .http_put_response_hop_limit(METADATA_HOPS)
        .build()
}

/// Launches the instance and returns its id.
///
/// # Errors
/// A call failed. Retrying with the same token does not launch a second instance.
pub(crate) async fn launch(cx: ResourceContext<'_>, spec: &Instance, token: &str) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec).await?.client_token(token);
    let response = cx.clients.call(RUN, CallEffect::Create, call.send()).await.map_err(classify_missing_profile)?;
    let id = response.instances().first().and_then(|instance| instance.instance_id());
    id.map(str::to_owned).ok_or_else(|| incomplete_response(RUN, "instance id", FailureClass::Unknown))
}

pub(crate) fn http_tokens(required: bool) -> HttpTokensState {
    if required { HttpTokensState::Required } else { HttpTokensState::Optional }
}

/// Treats `NoSuchEntity` as a propagation delay: the new instance profile is the only IAM entity in the request.
fn classify_missing_profile(failure: CloudFailure) -> CloudFailure {
    match failure.code.as_str() {
        "NoSuchEntity" => CloudFailure { class: FailureClass::NotYet, ..failure },
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::Tag;

    use super::*;
    use crate::resource::{Kind, Reference, ResourceKey, Spec};

    fn instance() -> Instance {
        Instance {
            kms_key: None,
            subnet: Reference::Key(ResourceKey::new(Kind::Subnet, "private-us-east-1a")),
            address: [10, 0, 0, 11].into(),
            instance_type: "m6i.large".to_owned(),
            image: "ami-1".to_owned(),
            groups: [Reference::Id("sg-1".to_owned())].into(),
            profile: None,
            user_data: "#!/bin/bash".to_owned(),
            user_data_digest: "0123456789abcdef".to_owned(),
            started_with: None,
            metadata_tokens_required: true,
            public_address: false,
            running: true,
        }
    }

    #[test]
    fn only_instance_gets_role_tag() {
        let spec = instance();
        let resource = DesiredResource {
            key: ResourceKey::new(Kind::Instance, "a1"),
            name: "kvstore-dev-node-a1".to_owned(),
            tags: [(ROLE_TAG.to_owned(), "a1".to_owned()), ("Name".to_owned(), "kvstore-dev-node-a1".to_owned())]
                .into(),
            spec: Spec::Instance(spec.clone()),
            needs: Vec::new(),
        };
        let reported: Vec<String> = launch_tag_specifications(&resource, &spec)
            .iter()
            .map(|one| {
                let tags: Vec<&str> = one.tags().iter().filter_map(Tag::key).collect();
                format!("{}: {}", one.resource_type().unwrap().as_str(), tags.join(" "))
            })
            .collect();
        assert_eq!(
            reported,
            ["instance: Name kvstore:role kvstore:user-data", "network-interface: Name", "volume: Name"]
        );
    }

    #[test]
    fn the_root_disk_is_encrypted_and_keeps_its_size() {
        let own = |name: &str, size: i32| {
            let disk = EbsBlockDevice::builder().volume_size(size).encrypted(false).snapshot_id("snap-1").build();
            BlockDeviceMapping::builder().device_name(name).ebs(disk).build()
        };
        let image = Image::builder()
            .root_device_name("/dev/xvda")
            .block_device_mappings(own("/dev/sdb", 50))
            .block_device_mappings(own("/dev/xvda", 8))
            .build();
        let root = encrypted_root_mapping(&image).unwrap();
        let disk = root.ebs().unwrap();
        assert_eq!(
            (root.device_name(), disk.volume_size(), disk.encrypted()),
            (Some("/dev/xvda"), Some(8), Some(true))
        );
        assert_eq!(disk.snapshot_id(), None, "the image's own is taken");
        assert_eq!(encrypted_root_mapping(&Image::builder().build()), None);
    }

    #[test]
    fn the_address_is_fixed_and_private() {
        let ids = [(ResourceKey::new(Kind::Subnet, "private-us-east-1a"), "subnet-1".to_owned())].into();
        let made = interface_specification(&instance(), &ids).unwrap();
        assert_eq!(made.private_ip_address(), Some("10.0.0.11"));
        assert_eq!((made.subnet_id(), made.groups()), (Some("subnet-1"), &["sg-1".to_owned()][..]));
        assert_eq!(made.associate_public_ip_address(), Some(false));
        let unknown = interface_specification(&instance(), &ResourceIds::new()).unwrap_err();
        assert_eq!(unknown.message, "subnet/private-us-east-1a does not exist yet");
    }
}
