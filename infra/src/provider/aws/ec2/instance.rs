//! EC2 instances, identified by their tags.
//!
//! The image, user data and root volume apply only at launch (`instance_launch`). Security groups, metadata options and
//! the instance profile are changed in place. A stopped instance is started, but none is ever stopped.

use std::net::Ipv4Addr;

use aws_sdk_ec2::operation::terminate_instances::builders::TerminateInstancesFluentBuilder;
use aws_sdk_ec2::types::{
    self, Filter, HttpTokensState, IamInstanceProfileSpecification, InstanceAttributeName, InstanceStateName,
    InstanceType,
};

use super::dry_run::{DryRun, probe};
use super::instance_launch::{USER_DATA_TAG, create_request, http_tokens, launch};
use super::tagged::{observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, filter, incomplete_response, resolve_reference};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::operation::{ResourceContext, none_if_not_found};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{BootSettings, DesiredResource, Instance, Kind, ROLE_TAG, Reference, Spec};

const DESCRIBE: &str = "ec2:DescribeInstances";

/// Returns the instances that match `filters`.
pub(crate) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::Instance>, CloudFailure> {
    // EC2 hides the instances of managed services by default, although they use addresses and quotas.
    let request = clients.ec2.describe_instances().include_managed_resources(true).set_filters(Some(filters.to_vec()));
    let page = |token| request.clone().set_next_token(token).send();
    let all = clients.pages(DESCRIBE, page, |response| (response.reservations, response.next_token)).await?;
    Ok(all.into_iter().filter_map(|reservation| reservation.instances).flatten().collect())
}

pub(super) async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<types::Instance>, CloudFailure> {
    let call = || clients.ec2.describe_instances().instance_ids(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.reservations.unwrap_or_default());
    let mut all = empty_if_not_found(response)?.into_iter().filter_map(|reservation| reservation.instances).flatten();
    Ok(all.next())
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for instance in list(clients, &[cluster_filter(scope.cluster)]).await? {
        // A terminated instance stays listed for an hour, without most of its attributes.
        if state_name(&instance) == "terminated" {
            continue;
        }
        let readable = to_observed(&instance);
        let mut found =
            readable.ok_or_else(|| incomplete_response(DESCRIBE, "readable instance", FailureClass::Transient))?;
        if let Spec::Instance(spec) = &mut found.spec {
            spec.started_with = read_boot_settings(clients, scope, &found.id, &spec.user_data_digest).await?;
        }
        all.push(found);
    }
    Ok(all)
}

/// Returns the settings in the user data that an instance was launched with, or `None` if they are unreadable. `digest`
/// is the hash of that user data.
async fn read_boot_settings(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
    id: &str,
    digest: &str,
) -> Result<Option<BootSettings>, CloudFailure> {
    // A desired instance with the same digest has the same user data, which saves reading it from EC2.
    let settings_from_spec = scope.desired_of_kind(Kind::Instance).find_map(|resource| match &resource.spec {
        Spec::Instance(desired) if desired.user_data_digest == digest => desired.started_with,
        _ => None,
    });
    if settings_from_spec.is_some() {
        return Ok(settings_from_spec);
    }

    let script = read_user_data(clients, id).await?;
    Ok(script.and_then(|bytes| BootSettings::of_script(&String::from_utf8_lossy(&bytes))))
}

/// Returns an instance's decoded user data, or `None` if it is missing, malformed or may not be read.
async fn read_user_data(clients: &AwsClients, id: &str) -> Result<Option<Vec<u8>>, CloudFailure> {
    let call = || {
        let call = clients.ec2.describe_instance_attribute().instance_id(id);
        call.attribute(InstanceAttributeName::UserData).send()
    };
    let response = match none_if_not_found(clients.read("ec2:DescribeInstanceAttribute", call).await) {
        // The lack of this one permission must not hide the instances from the observation.
        Err(failure) if failure.class == FailureClass::Denied => None,
        response => response?,
    };

    let encoded = response.and_then(|response| response.user_data).and_then(|attribute| attribute.value);
    Ok(encoded.and_then(|text| aws_smithy_types::base64::decode(text).ok()))
}

fn state_name(instance: &types::Instance) -> &str {
    let name = instance.state().and_then(types::InstanceState::name);
    name.map_or("unknown", InstanceStateName::as_str)
}

fn to_observed(instance: &types::Instance) -> Option<ObservedResource> {
    let spec = observed_spec(instance)?;
    let condition = match status_of(instance) {
        // Report a stopped instance as ready, so that the planner sees `running` differ and starts it.
        ResourceStatus::Pending { .. } if state_name(instance) == "stopped" => ResourceStatus::Ready,
        other => other,
    };
    Some(observed_with_tags(instance.instance_id()?, instance.tags(), Spec::Instance(spec), condition))
}

/// Returns the settings that EC2 lists for an instance, or `None` if its address is malformed.
fn observed_spec(instance: &types::Instance) -> Option<Instance> {
    let digest = instance.tags().iter().find(|tag| tag.key() == Some(USER_DATA_TAG)).and_then(|tag| tag.value());
    let metadata_tokens = instance.metadata_options().and_then(|options| options.http_tokens());
    // A terminating instance may already have lost its subnet and address.
    let subnet = instance.subnet_id().unwrap_or("none");
    let address = match instance.private_ip_address() {
        Some(text) => text.parse().ok()?,
        None => Ipv4Addr::UNSPECIFIED,
    };

    Some(Instance {
        subnet: Reference::Id(subnet.to_owned()),
        address,
        instance_type: instance.instance_type().map_or("none", InstanceType::as_str).to_owned(),
        image: instance.image_id().unwrap_or_default().to_owned(),
        groups: attached_security_groups(instance)
            .iter()
            .filter_map(|group| Some(Reference::Id(group.group_id()?.to_owned())))
            .collect(),
        profile: profile_name(instance).map(|name| Reference::Id(name.to_owned())),
        user_data_digest: digest.unwrap_or_default().to_owned(),
        // EC2's listing lacks the next three fields. `observe` fills in `started_with` afterwards.
        user_data: String::new(),
        started_with: None,
        kms_key: None,
        metadata_tokens_required: metadata_tokens == Some(&HttpTokensState::Required),
        public_address: instance.public_ip_address().is_some_and(|address| !address.is_empty()),
        running: matches!(state_name(instance), "pending" | "running"),
    })
}

/// Returns the instance's security groups, falling back to those of its first interface, where the launch sets them.
fn attached_security_groups(instance: &types::Instance) -> &[types::GroupIdentifier] {
    match (instance.security_groups(), instance.network_interfaces()) {
        ([], [first, ..]) => first.groups(),
        (groups, _) => groups,
    }
}

/// Returns the name of the instance profile, which is the last segment of its ARN.
fn profile_name(instance: &types::Instance) -> Option<&str> {
    instance.iam_instance_profile()?.arn()?.rsplit('/').next()
}

fn status_of(instance: &types::Instance) -> ResourceStatus {
    let reason = instance.state_reason().and_then(types::StateReason::message);
    match state_name(instance) {
        "running" => ResourceStatus::Ready,
        "shutting-down" => ResourceStatus::Deleting { state: "shutting-down".to_owned() },
        "terminated" => ResourceStatus::Gone,
        state => ResourceStatus::Pending {
            state: reason.map_or_else(|| state.to_owned(), |reason| format!("{state}: {reason}")),
        },
    }
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Instance, token: &str) -> Result<String, CloudFailure> {
    launch(cx, spec, token).await
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Instance) -> Result<Vec<String>, CloudFailure> {
    let instances = list(cx.clients, &resource_filters(cx.resource)).await?;
    let is_alive = |instance: &types::Instance| !matches!(state_name(instance), "shutting-down" | "terminated");
    Ok(instances.into_iter().filter(is_alive).filter_map(|instance| instance.instance_id).collect())
}

/// Repairs the fields and tags that `changes` lists. It is `None` after a launch, which leaves nothing to repair.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Instance,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if any_differs(changes, &["groups"]) {
        put_groups(cx.clients, id, spec, cx.ids).await?;
    }
    if any_differs(changes, &["metadata tokens required"]) {
        let tokens = http_tokens(spec.metadata_tokens_required);
        let call = cx.clients.ec2.modify_instance_metadata_options().instance_id(id).http_tokens(tokens).send();
        cx.clients.call("ec2:ModifyInstanceMetadataOptions", CallEffect::Idempotent, call).await?;
    }
    if any_differs(changes, &["profile"]) {
        put_profile(cx.clients, id, spec, cx.ids).await?;
    }
    if spec.running && any_differs(changes, &["running"]) {
        let call = cx.clients.ec2.start_instances().instance_ids(id).send();
        cx.clients.call("ec2:StartInstances", CallEffect::Idempotent, call).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await?;
    repair_disk_tags(cx.clients, id, cx.resource, changes.unwrap_or_default()).await
}

/// Applies the tag changes of instance `id` to its root volume too, if EC2 reports one. The role tag is left out,
/// because with it the root volume would be mistaken for the data volume.
async fn repair_disk_tags(
    clients: &AwsClients,
    id: &str,
    resource: &DesiredResource,
    instance_changes: &[FieldDifference],
) -> Result<(), CloudFailure> {
    let is_disk_tag =
        |change: &&FieldDifference| change.field.strip_prefix("tag ").is_some_and(|name| name != ROLE_TAG);
    let tag_changes: Vec<FieldDifference> = instance_changes.iter().filter(is_disk_tag).cloned().collect();
    if tag_changes.is_empty() {
        return Ok(());
    }
    let instance = find_by_id(clients, id).await?;
    match instance.as_ref().and_then(root_disk) {
        Some(disk) => repair_tags(clients, disk, resource, Some(&tag_changes)).await,
        None => Ok(()),
    }
}

fn root_disk(instance: &types::Instance) -> Option<&str> {
    let root = instance.root_device_name()?;
    let disk = instance.block_device_mappings().iter().find(|mapping| mapping.device_name() == Some(root))?;
    disk.ebs()?.volume_id()
}

async fn put_groups(clients: &AwsClients, id: &str, spec: &Instance, ids: &ResourceIds) -> Result<(), CloudFailure> {
    let action = "ec2:ModifyInstanceAttribute";
    let groups: Result<Vec<String>, CloudFailure> =
        spec.groups.iter().map(|group| resolve_reference(action, group, ids).map(str::to_owned)).collect();
    let call = clients.ec2.modify_instance_attribute().instance_id(id).set_groups(Some(groups?)).send();
    clients.call(action, CallEffect::Idempotent, call).await.map(drop)
}

/// Associates, replaces or removes the instance profile.
async fn put_profile(clients: &AwsClients, id: &str, spec: &Instance, ids: &ResourceIds) -> Result<(), CloudFailure> {
    let current_association = find_profile_association(clients, id).await?;
    match (current_association, &spec.profile) {
        (Some(association), Some(profile)) => {
            let action = "ec2:ReplaceIamInstanceProfileAssociation";
            let profile = profile_specification(resolve_reference(action, profile, ids)?);
            let call = clients.ec2.replace_iam_instance_profile_association().association_id(association);
            clients.call(action, CallEffect::Idempotent, call.iam_instance_profile(profile).send()).await.map(drop)
        }
        (None, Some(profile)) => {
            let action = "ec2:AssociateIamInstanceProfile";
            let profile = profile_specification(resolve_reference(action, profile, ids)?);
            let call = clients.ec2.associate_iam_instance_profile().instance_id(id).iam_instance_profile(profile);
            clients.call(action, CallEffect::Idempotent, call.send()).await.map(drop)
        }
        (Some(association), None) => {
            let call = clients.ec2.disassociate_iam_instance_profile().association_id(association).send();
            clients.call("ec2:DisassociateIamInstanceProfile", CallEffect::Idempotent, call).await.map(drop)
        }
        (None, None) => Ok(()),
    }
}

/// Returns the id of the active association between instance `id` and an instance profile, if there is one.
async fn find_profile_association(clients: &AwsClients, id: &str) -> Result<Option<String>, CloudFailure> {
    let action = "ec2:DescribeIamInstanceProfileAssociations";
    let page = |token| {
        let call = clients.ec2.describe_iam_instance_profile_associations().filters(filter("instance-id", id));
        call.set_next_token(token).send()
    };
    let associations = clients
        .pages(action, page, |response| (response.iam_instance_profile_associations, response.next_token))
        .await?;
    Ok(associations.into_iter().find(is_active_association).and_then(|association| association.association_id))
}

fn profile_specification(name: &str) -> IamInstanceProfileSpecification {
    IamInstanceProfileSpecification::builder().name(name).build()
}

fn is_active_association(association: &types::IamInstanceProfileAssociation) -> bool {
    association.state().is_none_or(|state| !state.as_str().starts_with("disassociat"))
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    find_by_id(clients, id).await?.map_or(Ok(ResourceStatus::Gone), |instance| polled_status(&instance))
}

/// Returns the status for the engine's polling. Fails with EC2's reason if EC2 itself has terminated the instance.
fn polled_status(instance: &types::Instance) -> Result<ResourceStatus, CloudFailure> {
    match (status_of(instance), termination_reason(instance)) {
        // EC2 is still shutting the instance down. `Pending` keeps the engine polling until the next arm applies.
        (ResourceStatus::Deleting { state }, Some(reason)) => {
            Ok(ResourceStatus::Pending { state: format!("{state}: {reason}") })
        }
        (ResourceStatus::Gone, Some(reason)) => {
            Err(CloudFailure::terminated(DESCRIBE, format!("EC2 terminated it: {reason}")))
        }
        (status, _) => Ok(status),
    }
}

/// Returns EC2's reason for shutting the instance down, unless a user requested it.
fn termination_reason(instance: &types::Instance) -> Option<String> {
    let reason = instance.state_reason()?;
    let code = reason.code()?;
    // EC2's reasons for a shutdown have the form `Server.…` or `Client.…`.
    let is_shutdown_code = code.contains('.');
    if !is_shutdown_code || code == "Client.UserInitiatedShutdown" {
        return None;
    }

    let message = reason.message().unwrap_or_default();
    let text = if message.starts_with(code) { message.to_owned() } else { format!("{code}: {message}") };
    // EC2 also reports an unusable KMS key as an internal error.
    let may_be_key_problem = code.contains("KMS") || code == "Client.InternalError";
    let advice = "; check that the KMS key of the disks (`kms_key`, else the account's default EBS key) is enabled and \
                  that this identity may use it";
    Some(if may_be_key_problem { text + advice } else { text })
}

fn delete_request(clients: &AwsClients, id: &str) -> TerminateInstancesFluentBuilder {
    clients.ec2.terminate_instances().instance_ids(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call("ec2:TerminateInstances", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &'a Instance) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, "ec2:RunInstances", lookup create_request(cx, spec))])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &Instance) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:TerminateInstances", delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::{
        GroupIdentifier, IamInstanceProfile, InstanceMetadataOptionsResponse, InstanceNetworkInterface, InstanceState,
        StateReason, Tag,
    };

    use super::*;

    fn instance(state: &str) -> types::builders::InstanceBuilder {
        types::Instance::builder()
            .instance_id("i-1")
            .state(InstanceState::builder().name(state.into()).build())
            .subnet_id("subnet-1")
            .private_ip_address("10.0.0.11")
            .instance_type("m6i.large".into())
            .image_id("ami-1")
            .security_groups(GroupIdentifier::builder().group_id("sg-1").build())
            .metadata_options(InstanceMetadataOptionsResponse::builder().http_tokens(HttpTokensState::Required).build())
            .iam_instance_profile(
                IamInstanceProfile::builder()
                    .arn("arn:aws:iam::123456789012:instance-profile/kvstore-dev-nodes")
                    .build(),
            )
            .tags(Tag::builder().key(USER_DATA_TAG).value("0123456789abcdef").build())
    }

    #[test]
    fn maps_states_to_status() {
        let pending = |state: &str| ResourceStatus::Pending { state: state.to_owned() };
        let deleting = ResourceStatus::Deleting { state: "shutting-down".to_owned() };
        for (state, while_awaited, observed, running) in [
            ("pending", pending("pending"), pending("pending"), true),
            ("running", ResourceStatus::Ready, ResourceStatus::Ready, true),
            ("stopping", pending("stopping"), pending("stopping"), false),
            ("stopped", pending("stopped"), ResourceStatus::Ready, false),
            ("shutting-down", deleting.clone(), deleting, false),
            ("something-new", pending("something-new"), pending("something-new"), false),
        ] {
            let instance = instance(state).build();
            assert_eq!(status_of(&instance), while_awaited, "{state}");
            let found = to_observed(&instance).unwrap();
            assert_eq!(found.condition, observed, "{state}");
            let Spec::Instance(spec) = found.spec else { panic!("another kind") };
            assert_eq!(spec.running, running, "{state}");
        }
        assert_eq!(status_of(&instance("terminated").build()), ResourceStatus::Gone);
    }

    #[test]
    fn failed_launch_reports_reason() {
        let reason = StateReason::builder().code("Client.InternalError").message("Client error on launch").build();
        let stopped = instance("stopped").state_reason(reason).build();
        assert_eq!(
            status_of(&stopped),
            ResourceStatus::Pending { state: "stopped: Client error on launch".to_owned() }
        );
    }

    #[test]
    fn a_termination_by_ec2_keeps_its_reason() {
        let ended = |state, code: &str| {
            polled_status(
                &instance(state).state_reason(StateReason::builder().code(code).message("why").build()).build(),
            )
        };
        let failure = ended("terminated", "Server.InternalError").unwrap_err();
        assert_eq!(failure.message, "EC2 terminated it: Server.InternalError: why");
        let awaited = ResourceStatus::Pending { state: "shutting-down: Server.InternalError: why".to_owned() };
        assert_eq!(ended("shutting-down", "Server.InternalError"), Ok(awaited));
        assert_eq!(ended("terminated", "Client.UserInitiatedShutdown"), Ok(ResourceStatus::Gone));
    }

    #[test]
    fn converts_sdk_instance() {
        let found = to_observed(&instance("running").build()).unwrap();
        let fields: Vec<String> =
            found.spec.fields().iter().map(|field| format!("{}={}", field.name, field.value)).collect();
        assert_eq!(
            fields,
            [
                "subnet=subnet-1",
                "address=10.0.0.11",
                "type=m6i.large",
                "groups=sg-1",
                "profile=kvstore-dev-nodes",
                "user data=0123456789abcdef",
                "ports=unknown",
                "replicas=unknown",
                "partitions=unknown",
                "metadata tokens required=yes",
                "public address=no",
                "running=yes"
            ]
        );
    }

    #[test]
    fn security_groups_fall_back_to_interface() {
        let group = |id: &str| GroupIdentifier::builder().group_id(id).build();
        let interface = |id: &str| InstanceNetworkInterface::builder().groups(group(id)).build();
        let bare = types::Instance::builder;
        for (instance, expected) in [
            (bare().build(), vec![]),
            (bare().security_groups(group("sg-1")).network_interfaces(interface("sg-2")).build(), vec!["sg-1"]),
            (bare().network_interfaces(interface("sg-2")).network_interfaces(interface("sg-3")).build(), vec!["sg-2"]),
        ] {
            assert_eq!(
                attached_security_groups(&instance).iter().filter_map(GroupIdentifier::group_id).collect::<Vec<_>>(),
                expected
            );
        }
    }

    #[test]
    fn terminating_instance_may_lack_subnet() {
        let bare = types::Instance::builder().instance_id("i-1").build();
        let Spec::Instance(spec) = to_observed(&bare).unwrap().spec else { panic!("another kind") };
        assert_eq!((spec.subnet, spec.profile), (Reference::Id("none".to_owned()), None));
        let odd = instance("running").private_ip_address("here").build();
        assert_eq!(to_observed(&odd), None, "an address that is none");
    }
}
