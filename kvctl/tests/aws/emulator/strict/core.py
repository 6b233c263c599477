"""How a guard gets between a request and moto: the state of the strict emulator, its clock and its errors.

A guard is registered for one action of one service and runs before it, or after it with its result. Everything runs
under one lock, so that a guard and the action it guards are one step. Changes that take time are queued and happen
at the first request after they are due.
"""

import heapq
import itertools
import json
import os
import threading
import time
from xml.sax.saxutils import escape

from moto.core.exceptions import ServiceException
from moto.core.responses import ActionResult
from moto.core.utils import camelcase_to_underscores
from werkzeug.exceptions import HTTPException

from . import models

JSON_SERVICES = ("acm", "ssm", "logs", "servicequotas", "secretsmanager")
# Seconds, counts and names; each can be set by an environment variable STRICT_<NAME> and at /strict/settings.
DEFAULTS = {
    # If set, the clock advances by this much with each request and not otherwise, so a slow test misses no state.
    "clock_step": 0.0,
    # A libfaketime file such as "+30d", whose offset ACM applies when it checks the dates of a certificate.
    "acm_clock_file": "",
    # Times that states last.
    "nat_pending": 0.3,
    "nat_deleting": 0.3,
    "balancer_provisioning": 0.3,
    "instance_pending": 0.2,
    "instance_shutting_down": 0.2,
    "volume_moving": 0.05,
    "volume_modifying": 1.0,
    "endpoint_moving": 0.3,
    "target_initial": 0.2,
    "target_draining": 0.2,
    # Times that things go on after they should have ended.
    "address_held": 0.1,
    "balancer_interfaces": 0.3,
    # Times until things are known where they are needed.
    "profile_propagation": 0.2,
    "role_propagation": 0.2,
    "lag": 0.0,
    # Requests that are still to miss a new tag, or an object in a new bucket; see `propagation`.
    "late_tag_denials": 0,
    "new_bucket_misses": 0,
    # The chance of an answer that misses a creation or a deletion, its seed, and how many were given; see `staleness`.
    "stale": 0.0,
    "stale_seed": 0,
    "stale_answers": 0,
    # Longest list in one answer; 0: as asked. With `empty_pages` each list begins with an empty page.
    "page": 0,
    "empty_pages": False,
    # Limits of the account.
    "quota_vpcs": 5,
    "quota_addresses": 5,
    "quota_nat_gateways_per_zone": 5,
    "quota_entries": 20,
    "quota_processors": 64,
    # Whether the account is on the free plan, which launches only a few instance types.
    "free_plan": False,
    # The number of launches that AWS still refuses, because it is validating a new account.
    "unverified_launches": 0,
    # Whether AWS refuses every launch, because it could not verify the account.
    "account_blocked": False,
    # The origin of a route that AWS adds to every route table; none if empty. See `propagation`.
    "propagated_route": "",
    # Whether AWS forbids the account to create load balancers.
    "balancers_forbidden": False,
    # The organisation's rules; see `organisation`. The exclusions are ids of VPCs and subnets.
    "required_tags": [],
    "approved_images": [],
    "copy_instance_tags": False,
    "block_public_access": "off",
    "public_access_exclusions": [],
    # Ids of instances whose agent has died. SSM still accepts commands for them.
    "silent_agents": [],
    # What goes wrong: "service:Action" that are not allowed; zones without room; NAT gateways still to fail, and why.
    "denied": [],
    "full_zones": [],
    "failing_nat_gateways": 0,
    "nat_failure": "InternalError",
    # The account's default EBS key, and the reason for which EC2 terminates every new instance (none if empty).
    "default_ebs_key": "alias/aws/ebs",
    "launch_failure": "",
    # Whether all images are past their deprecation date; see `launches`.
    "images_deprecated": True,
    # The age of every image, and the AMI id that all public image parameters hold (their own if empty).
    "image_age_days": 7,
    "latest_image": "",
    # Ids of broken instances and volumes, and zones that fail or lack endpoint services; see `failures`.
    "hung_instances": [],
    "retiring_instances": [],
    "failed_volumes": [],
    "dead_zones": [],
    "zones_without_endpoints": [],
    # Whether alarms are evaluated as if no node had reported yet; see `alerts`.
    "metrics_missing": False,
    # IAM policy documents by access key; see `authorization`.
    "policies": {},
    # What the targets' health is after `target_initial`.
    "target_health": "healthy",
    # Whether instances that are made after /strict/boot get stand-ins too.
    "instances_boot": True,
    # The console output of instances that do not count as booted.
    "console": "",
    # The id of a VPC that another account owns; see `sharing`.
    "shared_vpc": "",
    # Whether an instance reaches only the services that a NAT gateway or an endpoint leads to; see `endpoints`.
    "routes_apply": False,
}


class Settings:
    """Numbers and names that tests set; unknown ones are refused."""

    def __init__(self):
        self._values = dict(DEFAULTS)
        for name in DEFAULTS:
            text = os.environ.get("STRICT_" + name.upper())
            if text is not None:
                self.update({name: json.loads(text)})

    def update(self, values):
        for name, value in values.items():
            if name not in DEFAULTS:
                raise KeyError(f"no setting {name}")
            self._values[name] = value

    def all(self):
        return self._values

    def __getattr__(self, name):
        return self._values[name]


class State:
    """Everything that the strict emulator remembers besides moto's own resources."""

    def __init__(self):
        self.lock = threading.RLock()
        self._forget()

    def _forget(self):
        self.settings = Settings()
        self._stepped_time = time.monotonic()
        self.born = {}
        self.tokens = {}
        self.machines = {}
        # Permissions that a policy refused, in order.
        self.denied = []
        # Folder and port for stand-ins, once a test has asked for them.
        self.boots = None
        # The neighbours' VPC and their first descriptions, once a test has added them.
        self.neighbours = None
        # What the lagging parts of AWS know, once a test has asked for stale answers.
        self.staleness = None
        self._queue = []
        self._order = itertools.count()

    def reset(self):
        from moto.moto_api._internal.models import moto_api_backend

        for machine in self.machines.values():
            machine.halt()
        self._forget()
        moto_api_backend.reset()

    def later(self, seconds, change):
        """Makes a change when some time has passed."""
        heapq.heappush(self._queue, (self.now() + seconds, next(self._order), change))

    def run_due(self):
        self._stepped_time += self.settings.clock_step
        while self._queue and self._queue[0][0] <= self.now():
            heapq.heappop(self._queue)[2]()

    def now(self) -> float:
        return self._stepped_time if self.settings.clock_step else time.monotonic()

    def age(self, identifier):
        """Seconds since it was made; a long time for what was there before."""
        return self.now() - self.born.get(identifier, float("-inf"))


STATE = State()
GUARDS = {}
AFTER = {}


def guard(service, *actions):
    """Registers a function that runs before an action and may refuse it."""
    return _register(GUARDS, service, actions)


def after(service, *actions):
    """Registers a function that sees an action's result; what it returns, if anything, is the result from then on."""
    return _register(AFTER, service, actions)


def _register(table, service, actions):
    def register(function):
        for action in actions:
            table.setdefault((service, action), []).append(function)
        return function

    return register


class Refusal(HTTPException):
    """An error in the form of the service that answers it."""

    def __init__(self, call, code, message, status=400):
        super().__init__()
        self.code = status
        code, message = escape(code), escape(message)
        if call.service == "ec2":
            body = f"<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors>"
            body += "<RequestID>strict</RequestID></Response>"
        elif call.service in JSON_SERVICES:
            body = json.dumps({"__type": code, "message": message})
        elif call.service == "s3":
            body = f"<Error><Code>{code}</Code><Message>{message}</Message><RequestId>strict</RequestId></Error>"
        else:
            body = f"<ErrorResponse><Error><Type>Sender</Type><Code>{code}</Code><Message>{message}</Message></Error>"
            body += "<RequestId>strict</RequestId></ErrorResponse>"
        self.kind = "application/x-amz-json-1.1" if body.startswith("{") else "text/xml"
        self.description = body

    def get_headers(self, *_arguments, **_names):
        return [("Content-Type", self.kind)]


class Call:
    """One request: its parameters, the backends it concerns, and how to refuse it."""

    def __init__(self, service, action, response):
        self.service, self.action, self.response = service, action, response
        self.page = (None, None)

    def get(self, name, default=None):
        value = self.response._get_param(name, default)
        return default if value is None else value

    def parameters(self):
        """All parameters, flat, as they came: names as in the form or the document."""
        flat = {name: values[0] for name, values in self.response.querystring.items() if values}
        if self.service in JSON_SERVICES:
            flat = json.loads(self.response.body or "{}")
        return {name: value for name, value in flat.items() if name not in ("Action", "Version")}

    def refuse(self, code, message, status=400):
        raise Refusal(self, code, message, status)

    @property
    def ec2(self):
        from moto.ec2.models import ec2_backends

        return ec2_backends[self.response.current_account][self.response.region]

    @property
    def elb(self):
        from moto.elbv2.models import elbv2_backends

        return elbv2_backends[self.response.current_account][self.response.region]


def install_service(service, response_class):
    """Wraps every action of a service."""
    from moto.core.utils import get_service_model

    names = {"elasticloadbalancing": "elbv2", "servicequotas": "service-quotas"}
    model = get_service_model(names.get(service, service))
    for action in model.operation_names:
        method = camelcase_to_underscores(action)
        original = getattr(response_class, method, None)
        if original is not None:
            setattr(response_class, method, _wrapped(service, model, action, original))


def _wrapped(service, model, action, original):
    from .requests import answered_before, remember, take_page, trim

    def method(response):
        call = Call(service, action, response)
        with STATE.lock:
            STATE.run_due()
            take_page(call)
            models.check(call, model)
            known = answered_before(call)
            if known is not None:
                return known
            for check in GUARDS.get((service, action), ()):
                check(call)
            result = _run(call, original)
            for look in AFTER.get((service, action), ()):
                result = look(call, result) or result
            remember(call, result)
            return trim(call, result)

    return method


def _run(call, original):
    try:
        return original(call.response)
    except (ServiceException, HTTPException):
        raise
    except NotImplementedError as error:
        call.refuse("InvalidParameterValue", f"The filter is invalid or unknown to the emulator: {error}")


def result_of(result):
    """The value inside a result, if it is one of moto's."""
    return result.result if isinstance(result, ActionResult) else None
