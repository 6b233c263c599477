"""Turns the empty account into one that people already use, and reports what has happened to their resources.

The neighbours are a VPC with a public load balancer, whose resources are all named `shop`. They are created through the
API, so that every guard applies to them.
"""

from wsgiref.types import WSGIApplication
from xml.etree import ElementTree

from moto.core.models import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.ec2.models import ec2_backends
from moto.elbv2.models import elbv2_backends
from werkzeug.test import Client

from .core import STATE
from .organisation import ADMINISTRATOR, copy_instance_tags

NAME = "shop"
REGION = "us-east-1"
VERSIONS = {"ec2": "2016-11-15", "elasticloadbalancing": "2015-12-01"}
# Every cluster has these tags, so a test needs no specification to satisfy the service control policy.
USUAL_REQUIRED_TAGS = ["Environment", "Project"]


def add(application: WSGIApplication, required_tags: list[str]) -> None:
    """Creates the neighbours and applies the organisation's rules, also to a cluster that already runs."""

    def ec2(action: str, field: str, **parameters: str) -> str:
        response = ElementTree.fromstring(_call(application, "ec2", action, parameters))
        return response.findtext(f".//{{*}}{field}", "")

    vpc = ec2("CreateVpc", "vpcId", CidrBlock="192.168.0.0/16")
    gateway = ec2("CreateInternetGateway", "internetGatewayId")
    ec2("AttachInternetGateway", "return", InternetGatewayId=gateway, VpcId=vpc)
    group = ec2("CreateSecurityGroup", "groupId", VpcId=vpc, GroupName=NAME, GroupDescription=NAME)
    subnets = [
        ec2("CreateSubnet", "subnetId", VpcId=vpc, CidrBlock=f"192.168.{number}.0/24", AvailabilityZone=REGION + zone)
        for number, zone in enumerate("abc")
    ]
    backend = ec2_backends[ACCOUNT][REGION]
    backend.create_tags([vpc, gateway, group, *subnets], {"Name": NAME})

    balancer = {"Name": NAME, "Scheme": "internet-facing", "SecurityGroups.member.1": group}
    balancer.update({f"Subnets.member.{number}": subnet for number, subnet in enumerate(subnets, 1)})
    _call(application, "elasticloadbalancing", "CreateLoadBalancer", balancer)
    elbv2_backends[ACCOUNT][REGION].describe_load_balancers(None, [NAME])[0].state = "active"

    STATE.settings.update({"required_tags": USUAL_REQUIRED_TAGS + required_tags, "copy_instance_tags": True})
    copy_instance_tags(backend)
    STATE.neighbours = (vpc, _describe(application, vpc))


def changes(application: WSGIApplication) -> list[str]:
    """Returns each description of the neighbours that is not as it was when they were added."""
    if STATE.neighbours is None:
        return []
    vpc, before = STATE.neighbours
    return [f"{old} became {new}" for old, new in zip(before, _describe(application, vpc), strict=True) if old != new]


def _describe(application: WSGIApplication, vpc: str) -> list[str]:
    filters = dict.fromkeys(("Vpcs", "Subnets", "SecurityGroups", "RouteTables", "NetworkAcls"), "vpc-id")
    filters["InternetGateways"] = "attachment.vpc-id"

    # A test's faults must not change the descriptions.
    settings = dict(STATE.settings.all())
    STATE.settings.update({"denied": [], "lag": 0.0, "page": 0, "empty_pages": False, "block_public_access": "off"})
    try:
        responses = [
            _call(application, "ec2", f"Describe{kind}", {"Filter.1.Name": name, "Filter.1.Value.1": vpc})
            for kind, name in filters.items()
        ]
        responses.append(_call(application, "elasticloadbalancing", "DescribeLoadBalancers", {"Names.member.1": NAME}))
    finally:
        STATE.settings.update(settings)
    return [_without_request_id(response) for response in responses]


def _without_request_id(response: str) -> str:
    elements = ElementTree.fromstring(response).iter()
    return " ".join(one.text for one in elements if one.text and not one.tag.lower().endswith("requestid"))


def _call(application: WSGIApplication, service: str, action: str, parameters: dict[str, str]) -> str:
    scope = f"{ADMINISTRATOR}/20260101/{REGION}/{service}/aws4_request"
    headers = {"Authorization": f"AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0"}
    form = {"Action": action, "Version": VERSIONS[service], **parameters}
    response = Client(application).post("/", headers=headers, data=form)
    if response.status_code != 200:
        raise ValueError(f"{action} failed for the neighbours: {response.text}")
    return response.text
