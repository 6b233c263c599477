"""What can go wrong around a launch: an unfit image, the account's limits and default EBS key, a termination."""

from datetime import UTC, datetime, timedelta
from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.instance_types import INSTANCE_TYPE_OFFERINGS, INSTANCE_TYPES
from moto.ec2.models.instances import StateReason
from moto.ec2.responses import EC2Response

from .core import STATE, Call, after, guard, result_of

FREE_PLAN_TYPES = ("t3.micro", "t3.small", "t4g.micro", "t4g.small", "c7i-flex.large", "m7i-flex.large")


def install() -> None:
    """Adds what moto lacks: an action, and the instance types of a new region. Call it before the actions are wrapped."""
    for regions in INSTANCE_TYPE_OFFERINGS.values():
        regions["ap-southeast-6"] = [
            {
                **offering,
                "Location": offering["Location"].replace("southeast-5", "southeast-6").replace("apse5", "apse6"),
            }
            for offering in regions["ap-southeast-5"]
        ]

    def get_ebs_default_kms_key_id(_response: object) -> ActionResult:
        return ActionResult({"KmsKeyId": STATE.settings.default_ebs_key})

    EC2Response.get_ebs_default_kms_key_id = get_ebs_default_kms_key_id  # type: ignore[attr-defined]


@after("ec2", "DescribeImages")
def every_image_is_deprecated(call: Call, _result: ActionResult) -> ActionResult | None:
    """Amazon Linux images are deprecated after 90 days. A filter then misses them, even a filter on the id."""
    if not STATE.settings.images_deprecated:
        return None
    if call.get("ImageIds") or str(call.get("IncludeDeprecated")).lower() == "true":
        return None
    return ActionResult({"Images": []})


@guard("ec2", "DescribeImages")
def set_image_age(call: Call) -> None:
    """moto's fixed dates would make test results depend on the calendar."""
    for image in call.ec2.amis.values():
        image.creation_date = datetime.now(UTC) - timedelta(days=STATE.settings.image_age_days)


@after("ssm", "GetParameter")
def publish_latest_image(call: Call, result: ActionResult) -> None:
    if STATE.settings.latest_image and call.get("Name").startswith("/aws/service/"):
        result_of(result)["Parameter"]["Value"] = STATE.settings.latest_image


@after("ec2", "RegisterImage")
def keep_architecture(call: Call, result: object) -> None:
    call.ec2.amis[result_of(result)["ImageId"]].architecture = call.get("Architecture")


@guard("ec2", "RunInstances")
def same_architecture(call: Call) -> None:
    image, kind = call.ec2.amis.get(call.get("ImageId")), INSTANCE_TYPES.get(call.get("InstanceType"))
    if image and kind and image.architecture not in kind["ProcessorInfo"]["SupportedArchitectures"]:
        call.refuse("InvalidParameterValue", f"The instance type does not match the architecture {image.architecture}.")


@guard("ec2", "RunInstances")
def within_account_limits(call: Call) -> None:
    if STATE.settings.free_plan and call.get("InstanceType") not in FREE_PLAN_TYPES:
        call.refuse("InvalidParameterCombination", "The specified instance type is not eligible for Free Tier.")

    running = [one.instance_type for one in call.ec2.all_instances() if one.state in ("pending", "running")]
    kinds = [INSTANCE_TYPES[name] for name in [*running, call.get("InstanceType")] if name in INSTANCE_TYPES]
    if sum(kind["VCpuInfo"]["DefaultVCpus"] for kind in kinds) > STATE.settings.quota_processors:
        call.refuse("VcpuLimitExceeded", f"The request exceeds the vCPU limit of {STATE.settings.quota_processors}.")


@guard("ec2", "RunInstances")
def account_is_verified(call: Call) -> None:
    if STATE.settings.account_blocked and call.parameters().get("DryRun") != "true":
        call.refuse("Blocked", "This account is currently blocked and not recognized as a valid account.")
    if STATE.settings.unverified_launches and call.parameters().get("DryRun") != "true":
        STATE.settings.update({"unverified_launches": STATE.settings.unverified_launches - 1})
        call.refuse("PendingVerification", "Your request for accessing resources in this region is being validated.")


@guard("elasticloadbalancing", "CreateLoadBalancer")
def balancers_are_allowed(call: Call) -> None:
    if STATE.settings.balancers_forbidden:
        call.refuse("OperationNotPermitted", "This AWS account currently does not support creating load balancers.")


@after("ec2", "RunInstances")
def terminated_at_launch(_call: Call, result: ActionResult) -> None:
    """With the setting `launch_failure`, EC2 accepts the request and then terminates the instance for that reason."""
    if STATE.settings.launch_failure:
        for instance in result_of(result).instances:
            _terminate(instance, STATE.settings.launch_failure)


def _terminate(instance: Any, message: str) -> None:
    def give_reason() -> None:
        instance.state_reason = StateReason(message, message.partition(":")[0])

    instance.terminate()
    give_reason()
    # moto replaces the reason when the shutdown ends.
    STATE.later(STATE.settings.instance_shutting_down, give_reason)
