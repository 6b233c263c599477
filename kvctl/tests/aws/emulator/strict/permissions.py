"""Lists the IAM permissions that a request needs: actions, resource ARNs and condition keys.

That includes what AWS checks besides the action itself: tagging at creation, passing a role, and using a KMS key. Which
actions exist, and which resource types and condition keys each supports, comes from `reference`: a request has no other
key. Key policies and bucket policies are not modelled: they neither grant nor deny anything here.
"""

import functools
import gzip
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import parse_qsl, unquote

from moto.acm.models import acm_backends
from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.ec2.models import ec2_backends
from moto.iam.models import iam_backends
from moto.secretsmanager.models import secretsmanager_backends
from moto.ssm.models import ssm_backends

from . import reference
from .policies import Context, Permission, listed
from .requests import TAGGABLE

# The caller is an assumed role, which has no `aws:username`. `sessions` names its sessions after the part behind the colon.
ROLE_ID = "AROAEXAMPLE"
USER_ID = f"{ROLE_ID}:testing"
EC2_TYPES = {
    "acl": "network-acl",
    "ami": "image",
    "eipalloc": "elastic-ip",
    "eni": "network-interface",
    "fl": "vpc-flow-log",
    "i": "instance",
    "igw": "internet-gateway",
    "nat": "natgateway",
    "rtb": "route-table",
    "sg": "security-group",
    "sgr": "security-group-rule",
    "snap": "snapshot",
    "subnet": "subnet",
    "vol": "volume",
    "vpc": "vpc",
    "vpce": "vpc-endpoint",
}
EC2_ID = re.compile(rf"({'|'.join(EC2_TYPES)})-[0-9a-f]{{8,17}}")
EC2_CREATES = {
    **TAGGABLE,
    "CreateNetworkInterface": {"network-interface"},
    "CreateSnapshot": {"snapshot"},
    "RunInstances": {"instance", "network-interface", "volume"},
}
EBS_KEY_ACTIONS = ("CreateGrant", "Decrypt", "GenerateDataKeyWithoutPlaintext", "ReEncryptFrom", "ReEncryptTo")
# Subresources of a bucket, and the name that follows Get or Put in their actions.
BUCKET_SETTINGS = {
    "accelerate": "AccelerateConfiguration",
    "acl": "BucketAcl",
    "cors": "BucketCORS",
    "encryption": "EncryptionConfiguration",
    "lifecycle": "LifecycleConfiguration",
    "location": "BucketLocation",
    "logging": "BucketLogging",
    "object-lock": "BucketObjectLockConfiguration",
    "ownershipControls": "BucketOwnershipControls",
    "policy": "BucketPolicy",
    "publicAccessBlock": "BucketPublicAccessBlock",
    "replication": "ReplicationConfiguration",
    "requestPayment": "BucketRequestPayment",
    "tagging": "BucketTagging",
    "versioning": "BucketVersioning",
    "website": "BucketWebsite",
}
OBJECT_SETTINGS = {"acl": "Acl", "legal-hold": "LegalHold", "retention": "Retention", "tagging": "Tagging"}
VERBS = {"GET": "Get", "HEAD": "Get", "PUT": "Put", "POST": "Put", "DELETE": "Delete"}


@dataclass(frozen=True)
class Request:
    """A signed HTTP request. `headers` has lower-case names."""

    access_key: str
    region: str
    service: str
    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes

    @functools.cached_property
    def fields(self) -> dict[str, Any]:
        """The members of a JSON request, or the flat fields of a form."""
        body = gzip.decompress(self.body) if self.body.startswith(b"\x1f\x8b") else self.body
        if "x-amz-target" in self.headers:
            return dict(json.loads(body or b"{}"))
        return {**self.query, **dict(parse_qsl(body.decode()))}

    @property
    def operation(self) -> str:
        return self.headers.get("x-amz-target", "").rpartition(".")[2] or str(self.fields.get("Action"))

    @property
    def action(self) -> str:
        return f"{self.service}:{self.operation}"

    def arn(self, service: str, resource: str) -> str:
        return f"arn:aws:{service}:{'' if service == 'iam' else self.region}:{ACCOUNT}:{resource}"

    def values(self, pattern: str) -> list[str]:
        """The values of all fields whose names match."""
        return [value for name, value in self.fields.items() if re.fullmatch(pattern, name)]


def needed(request: Request) -> list[Permission]:
    """Everything that the caller must be allowed. Call it with the emulator's lock held."""
    return [_as_documented(permission) for permission in SERVICES.get(request.service, _plain)(request)]


def _as_documented(permission: Permission) -> Permission:
    kinds = reference.resource_types(permission.action)
    resource = "*" if kinds[0].arn == "*" else permission.resource
    kinds = [kind for kind in kinds if kind.matches(resource)]
    context = {key: values for key, values in permission.context.items() if any(one.supports(key) for one in kinds)}
    return Permission(permission.action, resource, context)


def _plain(request: Request) -> Iterator[Permission]:
    if request.action != "sts:GetCallerIdentity":
        yield Permission(request.action)


def _tag_keys(tags: Mapping[str, str], *prefixes: str) -> Context:
    return {f"{prefix}/{key}": [value] for prefix in prefixes for key, value in tags.items()}


def _ec2_resource(request: Request, identifier: str) -> Permission:
    kind = EC2_TYPES[identifier.partition("-")[0]]
    backend = ec2_backends[ACCOUNT][request.region]
    context = _tag_keys(backend.tags.get(identifier, {}), "aws:ResourceTag", "ec2:ResourceTag", "ssm:resourceTag")
    if image := backend.amis.get(identifier):
        context = {**context, "ec2:Owner": [image.owner_alias or image.owner_id]}
    return Permission(request.action, _ec2_arn(request, kind, identifier), context)


def _ec2_arn(request: Request, kind: str, identifier: str) -> str:
    return f"arn:aws:ec2:{request.region}:{'' if kind in ('image', 'snapshot') else ACCOUNT}:{kind}/{identifier}"


def _associated(request: Request, association: str) -> list[str]:
    """The ids of the resources that an association connects."""
    backend: Any = ec2_backends[ACCOUNT][request.region]
    for table in backend.route_tables.values():
        if association in table._associations:
            return [table.id, table._associations[association]]
    for acl in backend.network_acls.values():
        if association in acl._associations:
            return [acl.id, acl._associations[association].subnet_id]
    profiles = backend.iam_instance_profile_associations.values()
    addresses = [one.allocation_id for one in backend.addresses if one.association_id == association]
    return addresses + [one.instance.id for one in profiles if one.association_id == association]


def _existing_ec2_resources(request: Request) -> list[Permission]:
    if request.operation == "GetInstanceUefiData":
        return [Permission(request.action, _ec2_arn(request, "instance", request.fields["InstanceId"]))]
    # A rule's peer group is not authorized, and neither is a type that the action does not list, such as a route's target.
    named = request.values(r"(?!Tag|ClientToken|Filter|IpPermissions|.*ReferencedGroupId).*")
    named += [one for association in request.values("AssociationId") for one in _associated(request, association)]
    found = [_ec2_resource(request, value) for value in named if EC2_ID.fullmatch(value)]
    return [one for one in found if any(kind.matches(one.resource) for kind in reference.resource_types(one.action))]


def _requested_tags(request: Request, prefix: str) -> Context:
    names = [name for name in request.fields if re.fullmatch(rf"{re.escape(prefix)}Tag\.\d+\.Key", name)]
    tags = {request.fields[name]: request.fields.get(name.removesuffix("Key") + "Value", "") for name in names}
    return {"aws:TagKeys": list(tags), **_tag_keys(tags, "aws:RequestTag")} if tags else {}


def _ec2(request: Request) -> Iterator[Permission]:
    fields = request.fields
    existing = _existing_ec2_resources(request)
    yield from (replace(one, context={**one.context, **_requested_tags(request, "")}) for one in existing)
    created = sorted(EC2_CREATES.get(request.operation, ()))
    tagged = {kind: name.removesuffix("ResourceType") for name, kind in fields.items() if name.startswith("TagSpec")}
    for kind in created:
        arn = _ec2_arn(request, kind, "*")
        tags = _requested_tags(request, tagged[kind]) if kind in tagged else {}
        yield Permission(request.action, arn, {**tags, **_launch_keys(request, kind)})
        if tags:
            yield Permission("ec2:CreateTags", arn, {**tags, "ec2:CreateAction": [request.operation]})
    if not existing and not created:
        yield Permission(request.action, request.arn("ec2", "*/*"))
    for role in request.values("DeliverLogsPermissionArn"):
        yield Permission("iam:PassRole", role, {"iam:PassedToService": ["vpc-flow-logs.amazonaws.com"]})
    for profile in request.values(r"IamInstanceProfile\.(Name|Arn)"):
        for role in _roles_of(profile.rpartition("/")[2]):
            yield Permission("iam:PassRole", role, {"iam:PassedToService": ["ec2.amazonaws.com"]})
    # EC2 uses the key after it has accepted the request, so a dry run does not check it.
    for key in [] if fields.get("DryRun") == "true" else request.values(r"(.*\.)?KmsKeyId"):
        yield from (_kms(request, action, key, {"kms:GrantIsForAWSResource": ["true"]}) for action in EBS_KEY_ACTIONS)


def _launch_keys(request: Request, kind: str) -> Context:
    """The keys that organisations commonly restrict."""
    if kind == "volume":
        return {"ec2:Encrypted": request.values(r"(.*\.)?Encrypted")[:1] or ["false"]}
    if kind == "instance":
        keys = {
            "ec2:InstanceType": request.values("InstanceType"),
            "ec2:MetadataHttpTokens": request.values(r"MetadataOptions\.HttpTokens") or ["optional"],
        }
        for name in request.values(r"IamInstanceProfile\.Name"):
            keys["ec2:InstanceProfile"] = [request.arn("iam", f"instance-profile/{name}")]
        return keys
    return {}


def _roles_of(profile_name: str) -> list[str]:
    profiles = iam_backends[ACCOUNT]["aws"].instance_profiles.values()
    return [role.arn for profile in profiles if profile.name == profile_name for role in profile.roles]


def _kms(request: Request, action: str, key: str, context: Context) -> Permission:
    """A service uses a key for the caller. An alias stands for a key whose id the caller cannot derive from it."""
    alias = key.partition("alias/")[2]
    name = f"key/{alias.encode().hex()}" if alias else f"key/{key.rpartition('/')[2]}"
    arn = key if key.startswith("arn:") and not alias else request.arn("kms", name)
    via = {"kms:ViaService": [f"{request.service}.{request.region}.amazonaws.com"]}
    return Permission(f"kms:{action}", arn, {**via, **context})


def _balancers(request: Request) -> Iterator[Permission]:
    named = request.values(r"(LoadBalancer|Listener|Rule|TargetGroup)Arn|ResourceArns\..*")
    kind = "loadbalancer/app" if request.operation == "CreateLoadBalancer" else "targetgroup"
    for arn in named or [request.arn(request.service, f"{kind}/{request.fields.get('Name')}/*")]:
        yield Permission(request.action, arn)
        if request.operation.startswith("Create") and request.values(r"Tags\..*"):
            child = arn.replace(":listener/", ":listener-rule/").replace(":loadbalancer/", ":listener/")
            yield Permission("elasticloadbalancing:AddTags", f"{child}/*" if named else arn)
    if request.operation == "CreateLoadBalancer":
        # The first load balancer of an account creates the service's role, and cannot use it yet.
        service = "elasticloadbalancing.amazonaws.com"
        role = request.arn("iam", f"role/aws-service-role/{service}/AWSServiceRoleForElasticLoadBalancing")
        yield Permission("iam:CreateServiceLinkedRole", role, {"iam:AWSServiceName": [service]})
        yield Permission("ec2:GetSecurityGroupsForVpc", request.arn("ec2", "vpc/*"))
        yield Permission("ec2:DescribeAccountAttributes")
        yield Permission("ec2:DescribeInternetGateways")


def _iam(request: Request) -> Iterator[Permission]:
    role, profile = request.fields.get("RoleName"), request.fields.get("InstanceProfileName")
    arn = request.arn("iam", f"instance-profile/{profile}" if profile else f"role/{role}")
    stored = [one.permissions_boundary_arn for one in iam_backends[ACCOUNT]["aws"].roles.values() if one.name == role]
    boundary = request.values("PermissionsBoundary") or [one for one in stored if one]
    yield Permission(request.action, arn, {"iam:PermissionsBoundary": boundary} if boundary else {})
    if request.operation.startswith("Create") and request.values(r"Tags\..*"):
        yield Permission("iam:TagInstanceProfile" if profile else "iam:TagRole", arn)
    if request.operation == "AddRoleToInstanceProfile":
        yield Permission(
            "iam:PassRole", request.arn("iam", f"role/{role}"), {"iam:PassedToService": ["ec2.amazonaws.com"]}
        )


def _logs(request: Request) -> Iterator[Permission]:
    arn = request.fields.get("resourceArn") or request.arn("logs", f"log-group:{request.fields.get('logGroupName')}")
    yield Permission(request.action, arn if "resourceArn" in request.fields else f"{arn}:log-stream:")
    if request.operation == "CreateLogGroup" and request.fields.get("tags"):
        yield Permission("logs:TagResource", arn)


def _acm(request: Request) -> Iterator[Permission]:
    arn = request.fields.get("CertificateArn") or request.arn("acm", "certificate/*")
    requested = {tag["Key"]: tag.get("Value", "") for tag in request.fields.get("Tags", [])}
    stored: Any = acm_backends[ACCOUNT][request.region]._certificates.get(arn)
    is_new = "CertificateArn" not in request.fields
    # A new certificate is authorized as if it had the requested tags already.
    tags = requested if is_new else stored.tags if stored else {}
    context = {**_tag_keys(requested, "aws:RequestTag"), **_tag_keys(tags, "aws:ResourceTag")}
    if domains := request.values("DomainName"):
        context["acm:DomainNames"] = domains + request.fields.get("SubjectAlternativeNames", [])
    yield Permission(request.action, arn, context)
    if is_new and requested:
        yield Permission("acm:AddTagsToCertificate", arn, context)


def _ssm(request: Request) -> Iterator[Permission]:
    fields = request.fields
    names = fields.get("Names") or request.values("Name|Path|ResourceId")
    if request.operation in ("SendCommand", "StartSession"):
        document = fields.get("DocumentName", "SSM-SessionManagerRunShell")
        owner = "" if document.startswith("AWS-") else ACCOUNT
        yield Permission(request.action, f"arn:aws:ssm:{request.region}:{owner}:document/{document}")
        yield from (_ec2_resource(request, one) for one in fields.get("InstanceIds") or request.values("Target"))
        if request.operation == "StartSession":
            yield Permission("ssmmessages:OpenDataChannel")
    elif "SessionId" in fields:
        session = fields["SessionId"]
        context = {"ssm:resourceTag/aws:ssmmessages:session-id": [f"{ROLE_ID}:{session.rpartition('-')[0]}"]}
        yield Permission(request.action, request.arn("ssm", f"session/{session}"), context)
    elif names:
        for name in names:
            yield from _parameter(request, name)
    else:
        yield Permission(request.action)


def _parameter(request: Request, name: str) -> Iterator[Permission]:
    if name.startswith("/aws/"):
        yield Permission(request.action, f"arn:aws:ssm:{request.region}::parameter{name}")
        return
    arn, backend = request.arn("ssm", f"parameter/{name.lstrip('/')}"), ssm_backends[ACCOUNT][request.region]
    stored = backend.get_parameter(name)
    tags = backend.list_tags_for_resource("Parameter", name) if stored else {}
    yield Permission(request.action, arn, _tag_keys(tags, "aws:ResourceTag", "ssm:resourceTag"))
    if request.operation == "PutParameter" and request.fields.get("Tags"):
        yield Permission("ssm:AddTagsToResource", arn)
    action, key = "Encrypt", request.fields.get("KeyId")
    if stored and request.fields.get("WithDecryption"):
        action, key = "Decrypt", stored.keyid
    # The key policy of the AWS managed key admits the whole account.
    if key and key != "alias/aws/ssm":
        yield _kms(request, action, key, {"kms:EncryptionContext:PARAMETER_ARN": [arn]})


def _secrets(request: Request) -> Iterator[Permission]:
    name = request.fields.get("SecretId") or request.fields.get("Name", "")
    # Secrets Manager appends six random characters to the name.
    arn = name if name.startswith("arn:") else request.arn("secretsmanager", f"secret:{name}-a1B2c3")
    yield Permission(request.action, arn)
    if request.operation == "CreateSecret" and request.fields.get("Tags"):
        yield Permission("secretsmanager:TagResource", arn)
    actions, key = ["Decrypt", "GenerateDataKey"], request.fields.get("KmsKeyId")
    secrets: Any = secretsmanager_backends[ACCOUNT][request.region].secrets
    if request.operation == "GetSecretValue" and name in secrets:
        actions, key = ["Decrypt"], secrets[name].kms_key_id
    if key and key != "alias/aws/secretsmanager":
        yield from (_kms(request, action, key, {"kms:EncryptionContext:SecretARN": [arn]}) for action in actions)


def _sns(request: Request) -> Iterator[Permission]:
    named = request.values("TopicArn|ResourceArn|SubscriptionArn")
    # A subscription is authorized as its topic.
    arn = ":".join(named[0].split(":")[:6]) if named else request.arn("sns", request.fields.get("Name", "*"))
    yield Permission(request.action, arn)
    if request.operation == "CreateTopic" and request.values(r"Tags\..*"):
        yield Permission("sns:TagResource", arn)


def _cloudwatch(request: Request) -> Iterator[Permission]:
    action = f"cloudwatch:{request.operation}"
    if request.operation == "PutMetricData":
        yield Permission(action, "*", {"cloudwatch:namespace": request.values("Namespace")})
        return
    names = request.fields.get("AlarmNames") or request.values(r"AlarmName|AlarmNames\..*") or ["*"]
    targets = [one for value in request.values(r"(Alarm|OK|InsufficientData)Actions.*") for one in listed(value) if one]
    for arn in request.values("ResourceARN") or [request.arn("cloudwatch", f"alarm:{name}") for name in names]:
        yield Permission(action, arn, {"cloudwatch:AlarmActions": targets} if targets else {})
        if request.operation == "PutMetricAlarm" and any(request.values("Tags.*")):
            yield Permission("cloudwatch:TagResource", arn)
    if ":automate:" in str(request.values("AlarmActions.*")):
        role = request.arn("iam", "role/aws-service-role/events.amazonaws.com/AWSServiceRoleForCloudWatchEvents")
        yield Permission("iam:CreateServiceLinkedRole", role, {"iam:AWSServiceName": ["events.amazonaws.com"]})


def _route53(request: Request) -> Iterator[Permission]:
    kind, identifier, *rest = request.path.strip("/").split("/")[1:]
    arn = f"arn:aws:route53:::{kind}/{identifier}"
    if request.method == "POST" and rest == ["rrset"]:
        names = [name.lower().rstrip(".") for name in re.findall("<Name>(.*?)</Name>", request.body.decode())]
        context = {"route53:ChangeResourceRecordSetsNormalizedRecordNames": names}
        yield Permission("route53:ChangeResourceRecordSets", arn, context)
    else:
        reads = {"change": "GetChange", "hostedzone": "GetHostedZone", "hostedzone/rrset": "ListResourceRecordSets"}
        name = reads.get("/".join([kind, *rest])) if request.method == "GET" else None
        yield Permission(f"route53:{name or request.method + request.path}", arn)


def _s3(request: Request) -> Iterator[Permission]:
    bucket, _, key = request.path.lstrip("/").partition("/")
    arn, query = f"arn:aws:s3:::{bucket}", request.query
    if bucket == "v20180820":
        # S3 Control, through which version 6 of Terraform's provider reads and writes a bucket's tags.
        name = {"GET": "ListTagsForResource", "POST": "TagResource", "DELETE": "UntagResource"}[request.method]
        yield Permission(f"s3:{name}", key.removeprefix("tags/"))
    elif key:
        yield from (Permission(f"s3:{action}", f"{arn}/{key}") for action in _object_actions(request))
        if source := request.headers.get("x-amz-copy-source"):
            yield Permission("s3:GetObject", f"arn:aws:s3:::{unquote(source).lstrip('/')}")
    elif "delete" in query:
        for entry in re.findall("<Object>(.*?)</Object>", request.body.decode(), re.DOTALL):
            action = "s3:DeleteObjectVersion" if "<VersionId>" in entry else "s3:DeleteObject"
            yield Permission(action, f"{arn}/{entry.partition('<Key>')[2].partition('</Key>')[0]}")
    else:
        context = {"s3:prefix": [query["prefix"]]} if "prefix" in query else {}
        yield Permission(f"s3:{_bucket_action(request) if bucket else 'ListAllMyBuckets'}", arn, context)
        if request.method == "PUT" and b"<CreateBucketConfiguration" in request.body and b"<Tag>" in request.body:
            yield Permission("s3:TagResource", arn)


def _bucket_action(request: Request) -> str:
    verb = VERBS[request.method]
    for name, setting in BUCKET_SETTINGS.items():
        if name in request.query:
            # Removing a setting takes the permission to write it, with two exceptions.
            return ("Put" if verb == "Delete" and name not in ("policy", "website") else verb) + setting
    if verb != "Get":
        return "CreateBucket" if verb == "Put" else "DeleteBucket"
    if "uploads" in request.query:
        return "ListBucketMultipartUploads"
    return "ListBucketVersions" if "versions" in request.query else "ListBucket"


def _object_actions(request: Request) -> Iterator[str]:
    verb = VERBS[request.method]
    if "uploadId" in request.query and verb != "Put":
        yield "AbortMultipartUpload" if verb == "Delete" else "ListMultipartUploadParts"
        return
    setting = next((setting for name, setting in OBJECT_SETTINGS.items() if name in request.query), "")
    yield f"{verb}Object{'Version' if 'versionId' in request.query else ''}{setting}"
    for header, action in (("x-amz-tagging", "PutObjectTagging"), ("x-amz-acl", "PutObjectAcl")):
        if request.headers.get(header):
            yield action


SERVICES: dict[str, Callable[[Request], Iterator[Permission]]] = {
    "acm": _acm,
    "ec2": _ec2,
    "elasticloadbalancing": _balancers,
    "iam": _iam,
    "logs": _logs,
    "monitoring": _cloudwatch,
    "route53": _route53,
    "s3": _s3,
    "secretsmanager": _secrets,
    "sns": _sns,
    "ssm": _ssm,
}
