"""The guards that make moto strict, and the endpoint that controls them."""

import json

from . import answers, balancers, consoles, groups, identities, lean, machines, network, parameters, requests, sessions, stand_ins
from . import addresses, certificates, endpoints, failures, launches, sharing
from . import buckets, objects
from . import alerts, managed, neighbours, propagation, staleness, volumes
from .authorization import enforce
from .core import STATE, install_service


def install() -> None:
    """Wraps every action of the services that have guards. Once, before the first request."""
    from moto.acm.responses import AWSCertificateManagerResponse
    from moto.ec2.responses import EC2Response
    from moto.elbv2.responses import ELBV2Response
    from moto.iam.responses import IamResponse
    from moto.logs.responses import LogsResponse
    from moto.secretsmanager.responses import SecretsManagerResponse
    from moto.servicequotas.responses import ServiceQuotasResponse
    from moto.ssm.responses import SimpleSystemManagerResponse
    from moto.sts.responses import TokenResponse

    for module in (answers, lean, network, groups, machines, balancers, identities, requests, sessions, launches, sharing, addresses, endpoints):
        module.install()
    certificates.install()
    failures.install()
    buckets.install()
    objects.install()
    alerts.install()
    volumes.install()
    managed.install()
    for service, response in (
        ("acm", AWSCertificateManagerResponse),
        ("ec2", EC2Response),
        ("elasticloadbalancing", ELBV2Response),
        ("iam", IamResponse),
        ("logs", LogsResponse),
        ("secretsmanager", SecretsManagerResponse),
        ("servicequotas", ServiceQuotasResponse),
        ("ssm", SimpleSystemManagerResponse),
        ("sts", TokenResponse),
    ):
        install_service(service, response)


def control(application):
    """Adds /strict/settings, /strict/reset, /strict/denied, /strict/neighbours and /strict/boot before moto's own paths."""
    application = propagation.add_routes(propagation.hide_new_objects(application))
    application = staleness.answer_late(alerts.translate_cbor(enforce(application)))

    def answer(environ, start_response):
        path = environ.get("PATH_INFO", "")
        if not path.startswith("/strict/"):
            return application(environ, start_response)
        body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        if path == "/strict/boot":
            # Not under the lock: what the machines do first is to ask for things.
            stand_ins.boot(json.loads(body)["folder"], environ["SERVER_PORT"])
            status, text = "200 OK", b"{}"
        else:
            status, text = _control(application, environ["REQUEST_METHOD"], path, body)
        start_response(status, [("Content-Type", "application/json"), ("Content-Length", str(len(text)))])
        return [text]

    return answer


def _control(application, method: str, path: str, body: bytes):
    with STATE.lock:
        try:
            if path == "/strict/reset" and method == "POST":
                STATE.reset()
            elif path == "/strict/settings" and method == "POST":
                STATE.settings.update(json.loads(body))
            elif path == "/strict/neighbours" and method == "POST":
                neighbours.add(application, json.loads(body).get("required_tags", []))
            elif path == "/strict/neighbours":
                return "200 OK", json.dumps(neighbours.changes(application)).encode()
            elif path == "/strict/denied":
                return "200 OK", json.dumps(STATE.denied).encode()
            elif path != "/strict/settings":
                return "404 Not Found", b"{}"
        except (ValueError, KeyError) as error:
            return "400 Bad Request", json.dumps({"error": str(error)}).encode()
        return "200 OK", json.dumps(STATE.settings.all()).encode()
