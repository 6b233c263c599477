"""What an organisation imposes on an account: required tags, copies of tags, approved images and VPC Block Public Access.

Each has a setting, and all are off in a new emulator. `neighbours` turns on the first two.
"""

from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.subnets import Subnet
from moto.ec2.models.vpcs import VPC
from moto.ec2.responses import EC2Response

from .core import STATE, Call, after

# The access key with which tests prepare and inspect the account. The service control policy exempts it.
ADMINISTRATOR = "administrator"
TAGGED_AT_CREATION = {"RunInstances": ("instance", "volume"), "CreateVolume": ("volume",)}


def _block_state(*ids: str) -> dict[str, str]:
    is_excluded = any(one in STATE.settings.public_access_exclusions for one in ids)
    return {"InternetGatewayBlockMode": "off" if is_excluded else STATE.settings.block_public_access}


def _describe_block_options(_response: object) -> ActionResult:
    return ActionResult({"VpcBlockPublicAccessOptions": _block_state()})


# moto lacks Block Public Access. These are added on import, so that a program that embeds the launcher can replace them.
EC2Response.describe_vpc_block_public_access_options = _describe_block_options  # type: ignore[attr-defined]
VPC.block_public_access_states = property(lambda vpc: _block_state(vpc.id))  # type: ignore[attr-defined]
Subnet.block_public_access_states = property(  # type: ignore[attr-defined]
    lambda subnet: _block_state(subnet.id, subnet.vpc_id)
)


def enforce_control_policy(call: Call) -> None:
    """A service control policy sees only the tags in the request itself. It applies to dry runs too."""
    if f"Credential={ADMINISTRATOR}/" in call.response.headers.get("Authorization", ""):
        return

    approved = STATE.settings.approved_images
    if call.action == "RunInstances" and approved and call.get("ImageId") not in approved:
        call.refuse("UnauthorizedOperation", "A service control policy denies RunInstances on image/*.", 403)

    for kind in TAGGED_AT_CREATION.get(call.action, ()):
        specifications = [one for one in call.get("TagSpecifications", []) if one.get("ResourceType") == kind]
        given = {tag["Key"] for one in specifications for tag in one.get("Tags", [])}
        if not given.issuperset(STATE.settings.required_tags):
            message = f"A service control policy denies {call.action} on {kind}/*."
            call.refuse("UnauthorizedOperation", message, 403)


@after("ec2", "RunInstances", "AttachVolume")
def copy_tags_to_new_disks(call: Call, _result: object) -> None:
    copy_instance_tags(call.ec2)


def copy_instance_tags(ec2: Any) -> None:
    """Gives every attached disk the tags of its instance that it lacks, as automation for cost allocation does."""
    if not STATE.settings.copy_instance_tags:
        return
    for volume in ec2.volumes.values():
        if volume.attachment is not None:
            ec2.tags[volume.id] = {**ec2.tags[volume.attachment.instance.id], **ec2.tags[volume.id]}
