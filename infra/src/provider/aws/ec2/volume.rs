//! EBS data volumes, identified by their tags. The same listing reports their attachments.
//!
//! Only volumes with a role tag are reported. Root disks never are, although some accounts copy the instance's tags to
//! them. A volume can only grow, and is replaced only on request.

use aws_sdk_ec2::operation::create_volume::builders::CreateVolumeFluentBuilder;
use aws_sdk_ec2::operation::delete_volume::builders::DeleteVolumeFluentBuilder;
use aws_sdk_ec2::types::{
    self, Filter, ResourceType, VolumeModification, VolumeModificationState, VolumeState, VolumeType,
};

use super::dry_run::{DryRun, probe};
use super::tagged::{observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, incomplete_response, tag_specification};
use super::volume_attachment;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{FORMAT_PENDING, FORMAT_TAG, ROLE_TAG, Spec, Volume, VolumeAttachment};

pub(crate) const DESCRIBE: &str = "ec2:DescribeVolumes";
/// The length of the sequence of client tokens for one node's volumes.
const MAX_TOKENS: u32 = 100;
/// The names that images give to their root device.
const ROOT_DEVICES: [&str; 3] = ["xvda", "sda", "sda1"];

pub(super) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::Volume>, CloudFailure> {
    let page = |token| clients.ec2.describe_volumes().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.volumes, response.next_token)).await
}

pub(crate) async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<types::Volume>, CloudFailure> {
    let call = || clients.ec2.describe_volumes().volume_ids(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.volumes.unwrap_or_default());
    Ok(empty_if_not_found(response)?.into_iter().next())
}

/// Returns the data volumes and their attachments.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for volume in list(clients, &[cluster_filter(scope.cluster)]).await? {
        let found = to_observed(&volume)
            .ok_or_else(|| incomplete_response(DESCRIBE, "readable volume", FailureClass::Transient))?;
        if found.condition != ResourceStatus::Gone && found.tags.contains_key(ROLE_TAG) && !is_disk_of_image(&volume) {
            all.push(found);
            all.extend(volume_attachment::observed_attachments(&volume));
        }
    }
    Ok(all)
}

/// EC2 lists an empty snapshot id for a volume that was created empty.
fn has_snapshot(volume: &types::Volume) -> bool {
    volume.snapshot_id().is_some_and(|id| !id.is_empty())
}

/// Whether a volume is an instance's root disk, or a further disk that came with its image.
fn is_disk_of_image(volume: &types::Volume) -> bool {
    volume.attachments().iter().any(|attachment| {
        let device = attachment.device().unwrap_or_default();
        let is_root = ROOT_DEVICES.contains(&device.trim_start_matches("/dev/"));
        let ends_with_instance = attachment.delete_on_termination() == Some(true);
        is_root || (has_snapshot(volume) && ends_with_instance && !VolumeAttachment::is_data_device(device))
    })
}

/// Converts a volume, or returns `None` if it lacks an id or a size. A missing zone or type is reported as "none".
fn to_observed(volume: &types::Volume) -> Option<ObservedResource> {
    let spec = Volume {
        zone: volume.availability_zone().unwrap_or("none").to_owned(),
        gib: volume.size().and_then(|size| u32::try_from(size).ok())?,
        volume_type: volume.volume_type().map_or("none", VolumeType::as_str).to_owned(),
        encrypted: volume.encrypted().unwrap_or(false),
        kms_key: volume.kms_key_id().map(str::to_owned),
        recorded_id: None,
        is_restored: has_snapshot(volume),
    };
    Some(observed_with_tags(volume.volume_id()?, volume.tags(), Spec::Volume(spec), status_of(volume)))
}

fn status_of(volume: &types::Volume) -> ResourceStatus {
    match volume.state().map_or("unknown", VolumeState::as_str) {
        "available" | "in-use" => ResourceStatus::Ready,
        "deleting" => ResourceStatus::Deleting { state: "deleting".to_owned() },
        "deleted" => ResourceStatus::Gone,
        "error" => ResourceStatus::Failed { reason: "EBS reports the state error".to_owned() },
        state => ResourceStatus::Pending { state: state.to_owned() },
    }
}

fn size(spec: &Volume) -> i32 {
    i32::try_from(spec.gib).unwrap_or(i32::MAX)
}

fn create_request(cx: ResourceContext<'_>, spec: &Volume) -> CreateVolumeFluentBuilder {
    // This tag permits the node to format the volume. Only the creation sets it, so no repair can put data at risk.
    let mut unformatted = cx.resource.clone();
    unformatted.tags.insert(FORMAT_TAG.to_owned(), FORMAT_PENDING.to_owned());
    cx.clients
        .ec2
        .create_volume()
        .availability_zone(&spec.zone)
        .size(size(spec))
        .volume_type(VolumeType::from(spec.volume_type.as_str()))
        .encrypted(spec.encrypted)
        .set_kms_key_id(spec.kms_key.clone())
        .tag_specifications(tag_specification(ResourceType::Volume, &unformatted))
}

/// Creates the volume with the first idempotency token that EC2 accepts out of `token`, `token-1`, `token-2` and so on.
/// The order is fixed, so a rerun after a crash reaches the same token and does not create a second volume.
pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Volume, token: &str) -> Result<String, CloudFailure> {
    let action = "ec2:CreateVolume";
    for position in 0..MAX_TOKENS {
        let token = if position == 0 { token.to_owned() } else { format!("{token}-{position}") };
        let call = create_request(cx, spec).client_token(token);
        let response = match cx.clients.call(action, CallEffect::Create, call.send()).await {
            // EC2 refuses a token whose volume has since been deleted.
            Err(failure) if failure.code == "IdempotentParameterMismatch" => continue,
            response => response?,
        };
        return response.volume_id.ok_or_else(|| incomplete_response(action, "volume id", FailureClass::Unknown));
    }
    Err(CloudFailure {
        action: action.to_owned(),
        code: "no client token left".to_owned(),
        message: format!("{MAX_TOKENS} earlier volumes were deleted; check the KMS key, then add any entry to `tags`"),
        class: FailureClass::Invalid,
    })
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Volume) -> Result<Vec<String>, CloudFailure> {
    let volumes = list(cx.clients, &resource_filters(cx.resource)).await?;
    let is_alive =
        |volume: &types::Volume| !matches!(status_of(volume), ResourceStatus::Gone | ResourceStatus::Deleting { .. });
    let data_volumes = volumes.into_iter().filter(|volume| is_alive(volume) && !is_disk_of_image(volume));
    Ok(data_volumes.filter_map(|volume| volume.volume_id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Volume,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if any_differs(changes, &["size in GiB", "type"]) {
        modify(cx.clients, id, spec).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Requests the size and type, unless an earlier attempt has. EC2 would refuse the repetition.
async fn modify(clients: &AwsClients, id: &str, spec: &Volume) -> Result<(), CloudFailure> {
    let kind = VolumeType::from(spec.volume_type.as_str());
    let is_requested = latest_modification(clients, id)
        .await?
        .is_some_and(|latest| latest.target_size() == Some(size(spec)) && latest.target_volume_type() == Some(&kind));
    if is_requested {
        return Ok(());
    }

    let call = clients.ec2.modify_volume().volume_id(id).size(size(spec)).volume_type(kind).send();
    clients.call("ec2:ModifyVolume", CallEffect::Idempotent, call).await.map(drop)
}

/// Returns a volume's latest modification, unless it has failed.
async fn latest_modification(clients: &AwsClients, id: &str) -> Result<Option<VolumeModification>, CloudFailure> {
    let call = || clients.ec2.describe_volumes_modifications().volume_ids(id).send();
    let modifications = match clients.read("ec2:DescribeVolumesModifications", call).await {
        Ok(response) => response.volumes_modifications.unwrap_or_default(),
        // A volume that was never modified is "not found". A policy that users wrote may lack this action.
        Err(failure) if matches!(failure.class, FailureClass::Gone | FailureClass::Denied) => return Ok(None),
        Err(failure) => return Err(failure),
    };
    let latest = modifications.into_iter().max_by_key(|modification| modification.start_time);
    Ok(latest.filter(|latest| latest.modification_state() != Some(&VolumeModificationState::Failed)))
}

/// A growing volume is pending until EC2 lists its new size. Until then it cannot be attached.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let Some(volume) = find_by_id(clients, id).await? else { return Ok(ResourceStatus::Gone) };
    let status = status_of(&volume);
    if status != ResourceStatus::Ready {
        return Ok(status);
    }

    let is_modifying = latest_modification(clients, id).await?.is_some_and(|latest| {
        latest.modification_state() == Some(&VolumeModificationState::Modifying) || latest.target_size() > volume.size()
    });
    Ok(if is_modifying { ResourceStatus::Pending { state: "modifying".to_owned() } } else { status })
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteVolumeFluentBuilder {
    clients.ec2.delete_volume().volume_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call("ec2:DeleteVolume", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &Volume) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, "ec2:CreateVolume", create_request(cx, spec))])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &Volume) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:DeleteVolume", delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(state: &str) -> types::Volume {
        types::Volume::builder()
            .volume_id("vol-1")
            .availability_zone("us-east-1a")
            .size(100)
            .volume_type(VolumeType::Gp3)
            .encrypted(true)
            .state(state.into())
            .build()
    }

    #[test]
    fn maps_states_to_status() {
        for (state, expected) in [
            ("creating", ResourceStatus::Pending { state: "creating".to_owned() }),
            ("available", ResourceStatus::Ready),
            ("in-use", ResourceStatus::Ready),
            ("deleting", ResourceStatus::Deleting { state: "deleting".to_owned() }),
            ("deleted", ResourceStatus::Gone),
            ("error", ResourceStatus::Failed { reason: "EBS reports the state error".to_owned() }),
            ("something-new", ResourceStatus::Pending { state: "something-new".to_owned() }),
        ] {
            assert_eq!(status_of(&volume(state)), expected, "{state}");
        }
    }

    #[test]
    fn only_disks_of_the_image_are_ignored() {
        for (device, snapshot, ends_with_instance, is_ignored) in [
            ("/dev/xvda", "snap-1", true, true),
            ("/dev/sda1", "snap-1", false, true),
            ("/dev/sdb", "snap-1", true, true),
            ("/dev/sdf", "snap-1", true, false),
            ("/dev/sdg", "", true, false),
            ("/dev/sdg", "snap-1", false, false),
        ] {
            let attachment =
                types::VolumeAttachment::builder().device(device).delete_on_termination(ends_with_instance);
            let disk = types::Volume::builder().snapshot_id(snapshot).attachments(attachment.build()).build();
            assert_eq!(is_disk_of_image(&disk), is_ignored, "{device} {snapshot} {ends_with_instance}");
        }
    }

    #[test]
    fn converts_sdk_volume() {
        let Spec::Volume(spec) = to_observed(&volume("available")).unwrap().spec else { panic!("another kind") };
        let expected = Volume {
            zone: "us-east-1a".to_owned(),
            gib: 100,
            volume_type: "gp3".to_owned(),
            encrypted: true,
            kms_key: None,
            recorded_id: None,
            is_restored: false,
        };
        assert_eq!(spec, expected);
        let odd = types::Volume::builder().volume_id("vol-1").size(-1).build();
        assert_eq!(to_observed(&odd), None, "a size below zero");
    }
}
