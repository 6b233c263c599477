//! Volume attachments, identified by their volume, which has at most one.
//!
//! A volume on the wrong instance is detached, and a later retry attaches it to the right one. `volume` observes the
//! attachments.

use aws_sdk_ec2::operation::attach_volume::builders::AttachVolumeFluentBuilder;
use aws_sdk_ec2::operation::detach_volume::builders::DetachVolumeFluentBuilder;
use aws_sdk_ec2::types::{self, VolumeAttachmentState};

use super::dry_run::{DryRun, probe};
use super::tagged::observed_without_tags;
use super::volume::{DESCRIBE, find_by_id};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Reference, Spec, VolumeAttachment};

const ATTACH: &str = "ec2:AttachVolume";
const DETACH: &str = "ec2:DetachVolume";

fn format_id(volume: &str, instance: &str) -> String {
    format!("{volume}/{instance}")
}

fn parse_id<'a>(action: &str, id: &'a str) -> Result<(&'a str, &'a str), CloudFailure> {
    id.split_once('/')
        .ok_or_else(|| failure(action, "unreadable id", format!("{id} is not VOLUME/INSTANCE"), FailureClass::Invalid))
}

fn failure(action: &str, code: &str, message: String, class: FailureClass) -> CloudFailure {
    CloudFailure { action: action.to_owned(), code: code.to_owned(), message, class }
}

/// Returns the current attachments of a volume.
pub(crate) fn observed_attachments(volume: &types::Volume) -> Vec<ObservedResource> {
    volume.attachments().iter().filter_map(|attachment| to_observed(volume.volume_id()?, attachment)).collect()
}

/// Converts an attachment, or returns `None` if it names no instance or is already detached.
fn to_observed(volume: &str, attachment: &types::VolumeAttachment) -> Option<ObservedResource> {
    let instance = attachment.instance_id()?;
    let spec = VolumeAttachment {
        volume: Reference::Id(volume.to_owned()),
        instance: Reference::Id(instance.to_owned()),
        device: attachment.device().unwrap_or("none").to_owned(),
    };
    match status_of(attachment) {
        ResourceStatus::Gone => None,
        condition => Some(observed_without_tags(format_id(volume, instance), Spec::VolumeAttachment(spec), condition)),
    }
}

fn status_of(attachment: &types::VolumeAttachment) -> ResourceStatus {
    match attachment.state().map_or("unknown", VolumeAttachmentState::as_str) {
        "attached" => ResourceStatus::Ready,
        "detached" => ResourceStatus::Gone,
        // "busy" means that a detach was requested but the instance still uses the volume.
        state @ ("detaching" | "busy") => ResourceStatus::Deleting { state: state.to_owned() },
        state => ResourceStatus::Pending { state: state.to_owned() },
    }
}

/// Returns a volume's current attachment, or `None` if it is detached or does not exist.
async fn find_current_attachment(
    clients: &AwsClients,
    volume: &str,
) -> Result<Option<types::VolumeAttachment>, CloudFailure> {
    let attachments = find_by_id(clients, volume).await?.and_then(|volume| volume.attachments).unwrap_or_default();
    Ok(attachments.into_iter().find(|attachment| status_of(attachment) != ResourceStatus::Gone))
}

fn attach_request(clients: &AwsClients, volume: &str, instance: &str, device: &str) -> AttachVolumeFluentBuilder {
    clients.ec2.attach_volume().volume_id(volume).instance_id(instance).device(device)
}

async fn attach(clients: &AwsClients, volume: &str, instance: &str, device: &str) -> Result<(), CloudFailure> {
    let call = attach_request(clients, volume, instance, device).send();
    clients.call(ATTACH, CallEffect::Create, call).await.map(drop)
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &VolumeAttachment,
    _token: &str,
) -> Result<String, CloudFailure> {
    let volume = cx.resolve(ATTACH, &spec.volume)?;
    let instance = cx.resolve(ATTACH, &spec.instance)?;
    if let Err(failure) = attach(cx.clients, volume, instance, &spec.device).await {
        // An earlier attempt may have succeeded and lost its response.
        let is_already_attached =
            failure.class == FailureClass::InUse && is_attached_to(cx.clients, volume, instance).await?;
        if !is_already_attached {
            return Err(failure);
        }
    }
    Ok(format_id(volume, instance))
}

async fn is_attached_to(clients: &AwsClients, volume: &str, instance: &str) -> Result<bool, CloudFailure> {
    let attachment = find_current_attachment(clients, volume).await?;
    Ok(attachment.is_some_and(|attachment| attachment.instance_id() == Some(instance)))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &VolumeAttachment) -> Result<Vec<String>, CloudFailure> {
    let volume = cx.resolve(ATTACH, &spec.volume)?;
    let instance = cx.resolve(ATTACH, &spec.instance)?;
    let current = find_current_attachment(cx.clients, volume).await?;
    let is_attached = current.is_some_and(|attachment| attachment.instance_id() == Some(instance));
    Ok(if is_attached { vec![format_id(volume, instance)] } else { Vec::new() })
}

/// Moves the volume to the desired instance. While it is detaching, this fails with [`FailureClass::InUse`], so that
/// the engine retries.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &VolumeAttachment,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if !any_differs(changes, &["instance"]) {
        return Ok(());
    }

    let (volume, _) = parse_id(ATTACH, id)?;
    let desired_instance = cx.resolve(ATTACH, &spec.instance)?;
    let Some(attached) = find_current_attachment(cx.clients, volume).await? else {
        return attach(cx.clients, volume, desired_instance, &spec.device).await;
    };
    let holder = attached.instance_id().unwrap_or("another instance");
    if holder == desired_instance {
        return Ok(());
    }

    let is_already_detaching = matches!(status_of(&attached), ResourceStatus::Deleting { .. });
    if !is_already_detaching {
        let call = cx.clients.ec2.detach_volume().volume_id(volume).instance_id(holder).send();
        cx.clients.call(DETACH, CallEffect::Idempotent, call).await?;
    }
    let message = format!("{volume} is being detached from {holder}");
    Err(failure(ATTACH, "still attached", message, FailureClass::InUse))
}

/// Returns the status of the volume's attachment to any instance, because a plan that moves it keeps the old id.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let (volume, _) = parse_id(DESCRIBE, id)?;
    Ok(find_current_attachment(clients, volume).await?.map_or(ResourceStatus::Gone, |attached| status_of(&attached)))
}

fn detach_request(clients: &AwsClients, volume: &str, instance: &str) -> DetachVolumeFluentBuilder {
    clients.ec2.detach_volume().volume_id(volume).instance_id(instance)
}

/// Starts to detach the volume. If it is not on the instance that `id` names, this fails with [`FailureClass::Gone`],
/// which means that there is nothing to delete.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let (volume, instance) = parse_id(DETACH, id)?;
    let attached = find_current_attachment(clients, volume).await?;
    let Some(attachment) = attached.filter(|attached| attached.instance_id() == Some(instance)) else {
        let message = format!("{volume} is not attached to {instance}");
        return Err(failure(DETACH, "not attached", message, FailureClass::Gone));
    };
    let is_already_detaching = matches!(status_of(&attachment), ResourceStatus::Deleting { .. });
    if is_already_detaching {
        return Ok(());
    }

    let call = detach_request(clients, volume, instance).send();
    clients.call(DETACH, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(
    cx: ResourceContext<'a>,
    spec: &VolumeAttachment,
) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    let volume = cx.resolve(ATTACH, &spec.volume)?;
    let instance = cx.resolve(ATTACH, &spec.instance)?;
    Ok(vec![probe!(cx.clients, ATTACH, attach_request(cx.clients, volume, instance, &spec.device))])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &VolumeAttachment) -> Vec<DryRun<'a>> {
    let probe = |(volume, instance)| probe!(clients, DETACH, detach_request(clients, volume, instance));
    parse_id(DETACH, id).map(probe).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attachment(state: &str) -> types::VolumeAttachment {
        types::VolumeAttachment::builder().instance_id("i-1").device("/dev/sdf").state(state.into()).build()
    }

    #[test]
    fn maps_states_to_status() {
        let deleting = |state: &str| ResourceStatus::Deleting { state: state.to_owned() };
        for (state, expected) in [
            ("attaching", ResourceStatus::Pending { state: "attaching".to_owned() }),
            ("attached", ResourceStatus::Ready),
            ("detaching", deleting("detaching")),
            ("busy", deleting("busy")),
            ("detached", ResourceStatus::Gone),
            ("something-new", ResourceStatus::Pending { state: "something-new".to_owned() }),
        ] {
            assert_eq!(status_of(&attachment(state)), expected, "{state}");
        }
    }

    #[test]
    fn skips_detached_attachments() {
        let volume = types::Volume::builder()
            .volume_id("vol-1")
            .attachments(attachment("detached"))
            .attachments(attachment("attached"))
            .attachments(types::VolumeAttachment::builder().state("attached".into()).build())
            .build();
        let spec = VolumeAttachment {
            volume: Reference::Id("vol-1".to_owned()),
            instance: Reference::Id("i-1".to_owned()),
            device: "/dev/sdf".to_owned(),
        };
        let expected =
            observed_without_tags("vol-1/i-1".to_owned(), Spec::VolumeAttachment(spec), ResourceStatus::Ready);
        assert_eq!(observed_attachments(&volume), [expected]);
    }

    #[test]
    fn parses_attachment_ids() {
        assert_eq!(parse_id(DETACH, "vol-1/i-1"), Ok(("vol-1", "i-1")));
        assert_eq!(parse_id(DETACH, "vol-1").unwrap_err().class, FailureClass::Invalid);
    }
}
