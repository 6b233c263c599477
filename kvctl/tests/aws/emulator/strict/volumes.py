"""Volumes: a modification takes time, and a root disk belongs to its instance and has the size of its image."""

from typing import Any

from moto.ec2.models.elastic_block_store import Volume, VolumeAttachment, VolumeModification

from .core import STATE, Call, guard


def install() -> None:
    """Makes a volume list its old size until its modification leaves the state `modifying`."""
    modify_at_once = Volume.modify

    def modify(volume: Any, **targets: Any) -> None:
        old_size = volume.size
        modify_at_once(volume, **targets)
        modification = volume.modifications[-1]
        modification.modification_state = "modifying"
        volume.size = old_size
        # EC2 lists only the latest modification.
        volume.modifications = [modification]

        def finish() -> None:
            modification.modification_state = "completed"
            volume.size = modification.target_size or old_size

        STATE.later(STATE.settings.volume_modifying, finish)

    Volume.modify = modify  # type: ignore[method-assign, assignment]
    del VolumeModification.modification_state
    VolumeAttachment.delete_on_termination = property(_is_deleted_with_instance)  # type: ignore[attr-defined]


def _is_deleted_with_instance(attachment: Any) -> bool:
    device = attachment.instance.block_device_mapping.get(attachment.device)
    return bool(device and device.delete_on_termination)


@guard("ec2", "ModifyVolume", "AttachVolume")
def refuse_while_modifying(call: Call) -> None:
    volume = call.ec2.get_volume(call.get("VolumeId"))
    if any(one.modification_state == "modifying" for one in volume.modifications):
        code = "IncorrectModificationState" if call.action == "ModifyVolume" else "OperationNotPermitted"
        call.refuse(code, f"{volume.id} is in modification state: MODIFYING")


@guard("ec2", "RunInstances")
def default_to_size_of_image(call: Call) -> None:
    """moto demands a size even for a device that the image defines."""
    image = call.ec2.amis.get(call.get("ImageId"))
    for mapping in call.get("BlockDeviceMappings", []):
        if image and mapping.get("DeviceName") == image.root_device_name and "Ebs" in mapping:
            mapping["Ebs"].setdefault("VolumeSize", image.block_device_mappings[0]["Ebs"]["VolumeSize"])
