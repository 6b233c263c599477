"""Denials and missing objects that only mean that an earlier call has not reached all of AWS yet, and propagated routes.

The settings count requests instead of seconds, so that a slow client cannot outwait them.
"""

from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug.wrappers import Response
from werkzeug.wsgi import get_input_stream

from .core import STATE, Call, after, guard

SETTLED_SECONDS = 15 * 60
NO_SUCH_KEY = "<Error><Code>NoSuchKey</Code><Message>The specified key does not exist.</Message></Error>"


def _is_late(change: str, setting: str) -> bool:
    """Whether this request misses a recent change. If so, it is subtracted from the setting."""
    left = getattr(STATE.settings, setting)
    if left == 0 or STATE.age(change) >= SETTLED_SECONDS:
        return False
    STATE.settings.update({setting: left - 1})
    return True


@after("ec2", "CreateTags")
def remember_tagging(call: Call, _result: object) -> None:
    STATE.born[f"tags of {call.parameters().get('ResourceId.1')}"] = STATE.now()


@guard("ec2", "RevokeSecurityGroupIngress", "RevokeSecurityGroupEgress")
def deny_until_tags_arrive(call: Call) -> None:
    if _is_late(f"tags of {call.get('GroupId')}", "late_tag_denials"):
        call.refuse("UnauthorizedOperation", "You are not authorized to perform this operation.", 403)


def hide_new_objects(application: WSGIApplication) -> WSGIApplication:
    """Makes reads and conditional writes miss the objects of a bucket whose versioning is new."""

    def respond(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        bucket, _, key = environ["PATH_INFO"].lstrip("/").partition("/")
        method = environ["REQUEST_METHOD"]
        with STATE.lock:
            if method == "PUT" and environ.get("QUERY_STRING", "").startswith("versioning"):
                STATE.born[f"versioning of {bucket}"] = STATE.now()
            needs_object = key and (method == "GET" or "HTTP_IF_MATCH" in environ)
            is_hidden = needs_object and _is_late(f"versioning of {bucket}", "new_bucket_misses")
        if not is_hidden:
            return application(environ, start_response)
        get_input_stream(environ).read()
        return Response(NO_SUCH_KEY, 404, content_type="application/xml")(environ, start_response)

    return respond


def add_routes(application: WSGIApplication) -> WSGIApplication:
    """Lists a route in every route table, as a VPN gateway or VPC Route Server propagates it."""

    def respond(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        origin = STATE.settings.propagated_route
        if not origin or environ["REQUEST_METHOD"] != "POST":
            return application(environ, start_response)
        by_gateway = origin == "EnableVgwRoutePropagation"
        target = "<gatewayId>vgw-1</gatewayId>" if by_gateway else "<networkInterfaceId>eni-1</networkInterfaceId>"
        route = (
            f"<item><destinationCidrBlock>192.168.7.0/24</destinationCidrBlock>{target}<origin>{origin}</origin></item>"
        )
        response = Response.from_app(application, environ, buffered=True)
        response.set_data(response.get_data().replace(b"<routeSet>", b"<routeSet>" + route.encode()))
        return response(environ, start_response)

    return respond
