"""Answers from a part of AWS that has not learned of a creation or a deletion yet, for every service.

The setting `stale` is the chance of each of these, and `stale_seed` seeds the choices:

- A read whose service has created or deleted something since it was last made gets its previous answer again.
- The first call of each action that names a new resource does not find that resource.

S3's objects are exempt, because they are strongly consistent. So are Terraform and the instances, which have their own retries.
"""

import io
import json
import random
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug.wrappers import Response
from werkzeug.wsgi import get_input_stream

from .authorization import CREDENTIAL, INSTANCE
from .core import STATE, Call, Refusal
from .requests import NOT_FOUND

READS = ("Describe", "Get", "List", "Head", "GET ", "HEAD ")
CREATIONS = (
    "Create",
    "Allocate",
    "RunInstances",
    "ImportCertificate",
    "RequestCertificate",
    "PutParameter",
    "PUT bucket",
)
DELETIONS = ("Delete", "Release", "Terminate", "DELETE bucket")
# The parameters that name what a call creates, by service, and the code for a resource that is not found.
NAMED = {
    "iam": (("RoleName", "InstanceProfileName"), "NoSuchEntity"),
    "logs": (("logGroupName",), "ResourceNotFoundException"),
    "s3": (("Bucket",), "NoSuchBucket"),
    "secretsmanager": (("Name",), "ResourceNotFoundException"),
    "ssm": (("Name",), "ParameterNotFound"),
}
IDENTIFIER = re.compile(r"arn:aws:(?:acm|elasticloadbalancing|sns):[^<\"]+|(?<=>)[a-z]+-[0-9a-f]{17}(?=<)")
ARN_NOT_FOUND = {
    ":loadbalancer/": "LoadBalancerNotFound",
    ":targetgroup/": "TargetGroupNotFound",
    ":listener/": "ListenerNotFound",
    ":listener-rule/": "RuleNotFound",
    ":acm:": "ResourceNotFoundException",
    ":sns:": "NotFound",
}
# A resource is known everywhere after this many further requests.
SETTLED_REQUESTS = 40


@dataclass
class Memory:
    """What the lagging parts of AWS know."""

    dice: random.Random
    requests: int = 0
    # The number of creations and deletions, by service.
    changes: dict[str, int] = field(default_factory=dict)
    # Each read's last answer, with the number of changes at that time.
    answers: dict[tuple[str, str], tuple[int, Response]] = field(default_factory=dict)
    # Each new resource's error code, the request that created it, and the actions that have named it since.
    created: dict[str, tuple[str, int, set[str]]] = field(default_factory=dict)

    def is_late(self) -> bool:
        is_late = bool(self.dice.random() < STATE.settings.stale)
        STATE.settings.update({"stale_answers": STATE.settings.stale_answers + is_late})
        return is_late


@dataclass
class Request:
    service: str
    action: str
    parameters: dict[str, str]

    @property
    def key(self) -> tuple[str, str]:
        return self.service, json.dumps([self.action, self.parameters], sort_keys=True)


def _parse(environ: WSGIEnvironment, service: str) -> Request | None:
    """Returns `None` for a request about an object in S3."""
    if service == "s3":
        bucket, _, key = environ["PATH_INFO"].lstrip("/").partition("/")
        setting = environ.get("QUERY_STRING", "").partition("&")[0].rstrip("=")
        is_about_objects = key or re.search("list-type|versions|uploads|delete", environ.get("QUERY_STRING", ""))
        action = f"{environ['REQUEST_METHOD']} {setting or 'bucket'}"
        return None if is_about_objects else Request(service, action, {"Bucket": bucket})

    body = get_input_stream(environ).read()
    environ["wsgi.input"] = io.BytesIO(body)
    if target := environ.get("HTTP_X_AMZ_TARGET"):
        fields = json.loads(body) if body.startswith(b"{") else {}
        return Request(service, target.rpartition(".")[2], {name: str(value) for name, value in fields.items()})
    if b"Action=" in body:
        parameters = dict(parse_qsl(body.decode()))
        return Request(service, parameters["Action"], parameters)
    # CloudWatch has the action at the end of the path, and Route 53 has only methods.
    action = environ["PATH_INFO"].rpartition("/")[2] if service == "monitoring" else f"{environ['REQUEST_METHOD']} "
    return Request(
        service, action, {"path": environ["PATH_INFO"], "query": environ.get("QUERY_STRING", ""), "body": body.hex()}
    )


def _stale_answer(memory: Memory, request: Request) -> Response | None:
    memory.requests += 1
    for name, value in request.parameters.items():
        code, created_at, actions = memory.created.get(value, ("", -SETTLED_REQUESTS, set()))
        is_lookup = not name.startswith(("Filter.", "Tag")) and not name.endswith("Prefix")
        if is_lookup and memory.requests < created_at + SETTLED_REQUESTS and request.action not in actions:
            actions.add(request.action)
            if memory.is_late():
                status = 404 if request.service in ("iam", "s3", "sns") else 400
                refusal = Refusal(Call(request.service, request.action, None), code, f"{value} does not exist", status)
                return Response(refusal.description, status, content_type=refusal.kind)

    changes, answer = memory.answers.pop(request.key, (0, None))
    return answer if answer and changes < memory.changes.get(request.service, 0) and memory.is_late() else None


def _remember(memory: Memory, request: Request, answer: Response) -> None:
    if request.action.startswith(READS) and answer.status_code < 500:
        memory.answers[request.key] = (memory.changes.get(request.service, 0), answer)
    if (
        answer.status_code >= 300
        or not request.action.startswith(CREATIONS + DELETIONS)
        or request.action.endswith("Tags")
    ):
        return

    memory.changes[request.service] = memory.changes.get(request.service, 0) + 1
    if request.action.startswith(CREATIONS) and request.parameters.get("Overwrite") != "True":
        names, code = NAMED.get(request.service, ((), ""))
        new = {request.parameters[name]: code for name in names if name in request.parameters}
        for found in set(IDENTIFIER.findall(answer.get_data(as_text=True))) - set(request.parameters.values()):
            codes = [code for part, code in ARN_NOT_FOUND.items() if part in found]
            new[found] = codes[0] if codes else NOT_FOUND.get(found.partition("-")[0], "")
        for name, code in new.items():
            if code and (name not in memory.created or request.service in NAMED):
                memory.created[name] = (code, memory.requests, set())


def answer_late(application: WSGIApplication) -> WSGIApplication:
    """Wraps moto's application."""

    def respond(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        scope = CREDENTIAL.search(environ.get("HTTP_AUTHORIZATION", ""))
        is_exempt = (
            not scope or INSTANCE.fullmatch(scope[1]) or "terraform" in environ.get("HTTP_USER_AGENT", "").lower()
        )
        request = _parse(environ, scope[3]) if scope and STATE.settings.stale and not is_exempt else None
        if request is None:
            return application(environ, start_response)

        with STATE.lock:
            memory = STATE.staleness = STATE.staleness or Memory(random.Random(STATE.settings.stale_seed))
            answer = _stale_answer(memory, request)
        if answer is None:
            answer = Response.from_app(application, environ, buffered=True)
            with STATE.lock:
                _remember(memory, request, answer)
        elif request.service == "s3":
            get_input_stream(environ).read()
        return answer(environ, start_response)

    return respond
