"""Failures of AWS itself: hung and retiring instances, failed volumes, dead zones and missing endpoint services.

AWS does not document how a dead zone responds. Here it refuses at once, so that tests need not wait for timeouts.
"""

from datetime import UTC, datetime
from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.elastic_block_store import Volume
from moto.ec2.responses import EC2Response

from .core import GUARDS, STATE, Call, after, guard, result_of

ZONAL_ACTIONS = ("StartInstances", "TerminateInstances", "CreateVolume", "DeleteVolume", "DeleteSubnet")


def install() -> None:
    """Call it before the actions are wrapped."""
    usual_status = vars(Volume)["status"].fget
    Volume.status = property(  # type: ignore[assignment,method-assign]
        lambda volume: "error" if volume.id in STATE.settings.failed_volumes else usual_status(volume)
    )
    EC2Response.describe_vpc_endpoint_services = _describe_endpoint_services  # type: ignore[assignment,method-assign]
    for action in ZONAL_ACTIONS:
        GUARDS.setdefault(("ec2", action), []).insert(0, _refuse_in_dead_zone)


def _describe_endpoint_services(response: Any) -> ActionResult:
    """moto's own version imports every service, and offers each in all zones."""
    zones = {zone.name for zone in response.ec2_backend.describe_availability_zones()}
    offered = sorted(zones - set(STATE.settings.zones_without_endpoints))
    names = response._filters_from_querystring().get("service-name", [])
    details = [{"ServiceName": name, "AvailabilityZones": offered} for name in names]
    return ActionResult({"ServiceNames": names, "ServiceDetails": details})


def _refuse_in_dead_zone(call: Call) -> None:
    if not STATE.settings.dead_zones:
        return
    resources = [call.ec2.get_instance(instance) for instance in call.get("InstanceIds", [])]
    if call.get("VolumeId"):
        resources.append(call.ec2.get_volume(call.get("VolumeId")))
    if call.get("SubnetId"):
        resources.append(call.ec2.get_subnet(call.get("SubnetId")))
    zones = {call.get("AvailabilityZone"), *(resource.availability_zone for resource in resources)}
    if zones & set(STATE.settings.dead_zones):
        call.refuse("Unsupported", "The Availability Zone is impaired.")


@guard("ec2", "StopInstances", "CreateSnapshot")
def refuse_orderly_removal(call: Call) -> None:
    """A hung instance does not shut down, and a failed volume cannot be read."""
    broken = {*STATE.settings.hung_instances, *STATE.settings.failed_volumes}
    if broken & {call.get("VolumeId"), *call.get("InstanceIds", [])}:
        call.refuse("IncorrectState", "The resource does not respond.")


@after("ec2", "StopInstances")
def retire(call: Call, _result: ActionResult) -> None:
    """Stopping a retiring instance stands for the stop that EC2 has scheduled."""
    for instance in set(call.get("InstanceIds", [])) & set(STATE.settings.retiring_instances):
        reason = call.ec2.get_instance(instance).state_reason
        reason.code = "Server.ScheduledStop"
        reason.message = "Server.ScheduledStop: Stopped due to scheduled retirement"


@guard("ec2", "DescribeInstances")
def halt_hung_instances(_call: Call) -> None:
    """A hung instance stays `running`, but its node and its agent are gone."""
    for instance in STATE.settings.hung_instances:
        if instance in STATE.machines:
            STATE.machines.pop(instance).halt()


@guard("elasticloadbalancing", "DescribeTargetHealth")
def gone_target_is_invalid(call: Call) -> None:
    """A target that is not registered is only `unused` while its instance runs."""
    group = call.elb.target_groups.get(call.get("TargetGroupArn"))
    for target in call.get("Targets", []) if group and group.target_type == "instance" else []:
        instance = call.ec2.get_instance_by_id(target["Id"])
        if target["Id"] not in group.targets and (instance is None or instance.state != "running"):
            call.refuse("InvalidTarget", f"The following targets are not valid instances: '{target['Id']}'")


@after("ec2", "DescribeInstanceStatus")
def report_health(_call: Call, result: ActionResult) -> ActionResult:
    return ActionResult({"InstanceStatuses": [_status(one.id) for one in result_of(result)["InstanceStatuses"]]})


def _status(instance: str) -> dict[str, Any]:
    # Completed events stay listed.
    events: list[dict[str, Any]] = [{"Code": "system-reboot", "Description": "[Completed] Scheduled reboot"}]
    if instance in STATE.settings.retiring_instances:
        start = datetime(2040, 1, 2, tzinfo=UTC)
        events.append({"Code": "instance-retirement", "Description": "Degraded hardware", "NotBefore": start})
    return {
        "InstanceId": instance,
        "SystemStatus": {"Status": "ok"},
        "InstanceStatus": {"Status": "impaired" if instance in STATE.settings.hung_instances else "ok"},
        "Events": events,
    }
