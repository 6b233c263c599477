"""Starts the emulator like its launcher, but runs a retried call once, and corrects two answers about instances."""

import sys
from typing import Any

import launcher
import strict
from moto.ec2.models.elastic_network_interfaces import NetworkInterface, NetworkInterfaceBackend
from werkzeug.wrappers import Request, Response

REMEMBERED_CALLS = 2000

control: Any = strict.control
association: Any = vars(NetworkInterface)["association"]
modify: Any = NetworkInterfaceBackend.modify_network_interface_attribute


def modify_with_instance(ec2: Any, eni_id: str, *more: Any, **named: Any) -> None:
    """An instance's groups are those of its primary interface."""
    modify(ec2, eni_id, *more, **named)
    interface = ec2.get_network_interface(eni_id)
    if interface.instance and interface.instance.nics[0] is interface and interface._group_set:
        interface.instance.security_groups = list(interface._group_set)


def control_with_replay(inner: Any) -> Any:
    """Answers a retry with the response to the first attempt.

    On a busy machine, the provider's SDK sometimes loses a successful response and sends the call again. A rule or a
    group would then exist outside the state, and every later apply would fail with a `Duplicate` error.
    """
    application = control(inner)
    responses: dict[str, Response] = {}

    def answer(request: Request) -> Response:
        call = request.headers.get("Amz-Sdk-Invocation-Id")
        with strict.STATE.lock:
            if call in responses:
                print(f"replayed {request.form.get('Action')}: {request.headers['Amz-Sdk-Request']}", file=sys.stderr)
                return responses[call]
            response = Response.from_app(application, request.environ, buffered=True)
            if call and response.status_code == 200:
                responses[call] = response
            if len(responses) > REMEMBERED_CALLS:
                del responses[next(iter(responses))]
            return response

    return Request.application(answer)


strict.control = control_with_replay
NetworkInterfaceBackend.modify_network_interface_attribute = modify_with_instance  # type: ignore[method-assign, assignment]
# The provider takes even an empty association for a public address.
NetworkInterface.association = property(lambda one: association.fget(one) or None)  # type: ignore[method-assign, assignment]
launcher.main()
