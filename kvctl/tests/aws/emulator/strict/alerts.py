"""CloudWatch alarms and SNS subscriptions as AWS treats them, and the CBOR protocol, which moto lacks."""

import io
import json
import re
from collections.abc import Iterable
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from botocore.parsers import RpcV2CBORParser
from botocore.serialize import RpcV2CBORSerializer
from botocore.session import get_session
from moto.core.responses import ActionResult
from werkzeug.wrappers import Response
from werkzeug.wsgi import get_input_stream

from .core import STATE, Call, after, guard, install_service, result_of

CBOR_PATH = re.compile(r"/service/(GraniteServiceVersion20100801)/operation/(\w+)")
# Addresses in this domain never confirm their subscription. All others do so at once.
SILENT_DOMAIN = "@unconfirmed.example"


def install() -> None:
    from moto.cloudwatch.responses import CloudWatchResponse
    from moto.sns.responses import SNSResponse

    install_service("cloudwatch", CloudWatchResponse)
    install_service("sns", SNSResponse)


def translate_cbor(application: WSGIApplication) -> WSGIApplication:
    """Serves CloudWatch's CBOR requests through its JSON protocol."""
    model = get_session().get_service_model("cloudwatch")

    def translated(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        path = CBOR_PATH.fullmatch(environ["PATH_INFO"])
        if path is None:
            return application(environ, start_response)
        parser = RpcV2CBORParser()
        document = parser.parse_data_item(parser.get_peekable_stream_from_bytes(get_input_stream(environ).read()))
        body = json.dumps(document).encode()
        inner = {name: value for name, value in environ.items() if name not in ("HTTP_SMITHY_PROTOCOL", "HTTP_ACCEPT")}
        inner |= dict.fromkeys(("PATH_INFO", "RAW_URI", "REQUEST_URI"), "/")
        inner |= {"wsgi.input": io.BytesIO(body), "CONTENT_LENGTH": str(len(body))}
        inner |= {"CONTENT_TYPE": "application/x-amz-json-1.0", "HTTP_X_AMZ_TARGET": f"{path[1]}.{path[2]}"}
        reply = Response.from_app(application, inner, buffered=True)
        encoded = _encode(reply, model.operation_model(path[2]).output_shape)
        headers = {"Content-Type": "application/cbor", "smithy-protocol": "rpc-v2-cbor"}
        return Response(encoded, reply.status_code, headers)(environ, start_response)

    return translated


def _encode(reply: Response, shape: Any) -> bytes:
    serializer, text = RpcV2CBORSerializer(), reply.get_data(as_text=True)
    encoded = bytearray()
    if reply.status_code != 200:
        error = json.loads(text) if text.startswith("{") else dict(re.findall(r"<(Code|Message)>([^<]*)", text))
        code, message = error.get("__type") or error.get("Code", ""), error.get("message") or error.get("Message", text)
        encoded.append(0xA2)  # A map of two pairs.
        for item in ("__type", code, "message", message):
            serializer._serialize_type_string(encoded, item, None, None)
    elif shape is not None:
        serializer._serialize_data_item(encoded, json.loads(text or "{}"), shape)
    return bytes(encoded)


@guard("cloudwatch", "PutMetricAlarm")
def alarm_rules(call: Call) -> None:
    actions = [arn.rsplit(":", 1)[1] for arn in call.get("AlarmActions", []) if ":automate:" in arn]
    if actions and all(one["Name"] != "InstanceId" for one in call.get("Dimensions", [])):
        call.refuse("ValidationError", "An EC2 action needs an alarm that monitors an instance.")
    if "recover" in actions and call.get("MetricName") != "StatusCheckFailed_System":
        call.refuse("ValidationError", "The recover action needs the system status check.")
    # An update ignores tags.
    if call.get("AlarmName") in call.response.cloudwatch_backend.alarms:
        call.response.params.pop("Tags", None)


@after("cloudwatch", "PutMetricAlarm")
def evaluate_without_data(call: Call, _result: ActionResult) -> None:
    """Assumes the worst: that an update without a warm-up ends the alarm's earlier one."""
    alarm = call.response.cloudwatch_backend.alarms[call.get("AlarmName")]
    if call.get("WarmUpConfiguration"):
        alarm.state_value = "INSUFFICIENT_DATA"
    elif STATE.settings.metrics_missing and call.get("TreatMissingData") == "breaching":
        alarm.state_value = "ALARM"


@after("sns", "ListSubscriptionsByTopic")
def unconfirmed_has_no_arn(_call: Call, result: ActionResult) -> ActionResult:
    page = result_of(result)
    pending = {"SubscriptionArn": "PendingConfirmation", "Protocol": "email"}
    listed = [
        {**pending, "Endpoint": one.endpoint} if one.endpoint.endswith(SILENT_DOMAIN) else one
        for one in page["Subscriptions"]
    ]
    return ActionResult({**page, "Subscriptions": listed})
