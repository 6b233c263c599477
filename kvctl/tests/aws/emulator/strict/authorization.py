"""Enforces IAM policies on every service, before moto sees the request.

An access key that is listed in the setting `policies` may do what its document allows. An access key that is the id of an
instance may do what the inline policies of the instance's role and its boundary both allow. Any other key may do
everything. Refused permissions are listed at /strict/denied, because clients such as Terraform ignore some refusals.
Signatures are not verified.
"""

import io
import json
import re
from collections.abc import Iterable
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.ec2.models import ec2_backends
from moto.iam.models import iam_backends
from werkzeug.datastructures import EnvironHeaders
from werkzeug.wsgi import get_input_stream

from .core import JSON_SERVICES, STATE, Refusal
from .endpoints import reaches
from .permissions import USER_ID, Request, needed
from .policies import Context, Statement, allows, listed

CREDENTIAL = re.compile(r"Credential=([^/]+)/\d+/([^/]+)/([^/]+)/")
INSTANCE = re.compile("i-[0-9a-f]+")
# The end of the id that a dry run gives to a resource that does not exist yet. No tag condition can hold for it.
PLACEHOLDER = "-00000000000000000"


def enforce(application: WSGIApplication) -> WSGIApplication:
    """Wraps moto's application."""

    def authorized(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        scope = CREDENTIAL.search(environ.get("HTTP_AUTHORIZATION", ""))
        if scope is None or not (scope[1] in STATE.settings.policies or INSTANCE.fullmatch(scope[1])):
            return application(environ, start_response)
        request = _read(environ, *scope.groups())
        with STATE.lock:
            STATE.run_due()
            denied = _denied(request)
            if denied and not _is_terminating(request):
                STATE.denied.extend(one for one in denied if not one.endswith(PLACEHOLDER))
        if not denied:
            return application(environ, start_response)
        refusal = _refusal(request, denied[0])
        body = str(refusal.description).encode()
        status = "403 Forbidden" if refusal.code == 403 else "400 Bad Request"
        start_response(status, [("Content-Type", refusal.kind), ("Content-Length", str(len(body)))])
        return [] if request.method == "HEAD" else [body]

    return authorized


def _read(environ: WSGIEnvironment, access_key: str, region: str, service: str) -> Request:
    body = get_input_stream(environ).read()
    environ["wsgi.input"] = io.BytesIO(body)
    query = dict(parse_qsl(environ.get("QUERY_STRING", ""), keep_blank_values=True))
    headers = {name.lower(): value for name, value in EnvironHeaders(environ)}
    return Request(access_key, region, service, environ["REQUEST_METHOD"], environ["PATH_INFO"], query, headers, body)


def _is_terminating(request: Request) -> bool:
    """A machine may make one last call after its instance has lost its role. That denial is no fault of a policy."""
    instances = ec2_backends[ACCOUNT][request.region].all_instances()
    return any(one.id == request.access_key and one.state in ("shutting-down", "terminated") for one in instances)


def _denied(request: Request) -> list[str]:
    instances = ec2_backends[ACCOUNT][request.region].all_instances()
    if any(one.id == request.access_key and not reaches(one, request.service) for one in instances):
        return [f"{request.service}, to which the instance has no route"]
    policies, caller = _instance(request) if INSTANCE.fullmatch(request.access_key) else _user(request)
    caller = {"aws:RequestedRegion": [request.region], **caller}
    try:
        missing = [one for one in needed(request) if not all(allows(policy, one, caller) for policy in policies)]
    except NotImplementedError as error:
        # A refusal fails the test at once and with the reason; clients would retry a 500 for minutes.
        return [f"a request that the emulator cannot authorize: {error}"]
    return [f"{one.action} on resource: {one.resource}" for one in missing]


def _user(request: Request) -> tuple[list[list[Statement]], Context]:
    return [listed(STATE.settings.policies[request.access_key]["Statement"])], {"aws:userid": [USER_ID]}


def _instance(request: Request) -> tuple[list[list[Statement]], Context]:
    associations = ec2_backends[ACCOUNT][request.region].iam_instance_profile_associations.values()
    association = next((one for one in associations if one.instance.id == request.access_key), None)
    if association is None:
        return [[]], {}
    names = {role.name for role in association.iam_instance_profile.roles}
    roles = [role for role in iam_backends[ACCOUNT]["aws"].roles.values() if role.name in names]
    documents = [json.loads(text) for role in roles for text in role.policies.values()]
    caller: Context = {
        "aws:Ec2InstanceSourcePrivateIPv4": [str(association.instance.private_ip)],
        "aws:Ec2InstanceSourceVpc": [str(association.instance.vpc_id)],
        "ec2:SourceInstanceARN": [request.arn("ec2", f"instance/{request.access_key}")],
    }
    inline = [statement for document in documents for statement in listed(document["Statement"])]
    # A boundary applies if the setting `policies` has a document for its ARN.
    boundaries = [STATE.settings.policies.get(role.permissions_boundary_arn) for role in roles]
    return [inline, *(listed(boundary["Statement"]) for boundary in boundaries if boundary)], caller


def _refusal(request: Request, denied: str) -> Refusal:
    message = f"User: {request.access_key} is not authorized to perform: {denied}"
    if request.service in JSON_SERVICES:
        return Refusal(request, "AccessDeniedException", message, 400)
    return Refusal(request, "UnauthorizedOperation" if request.service == "ec2" else "AccessDenied", message, 403)
