"""The client that openapi-python-client generates from `docs/openapi.json`, by its typed calls. What it reads and writes
is described in `kvnode/tests/it/clients.rs`."""

import io
import json
import os
import ssl
import sys
from urllib.parse import unquote

import httpx
from kvnode_client import AuthenticatedClient
from kvnode_client.api.data import batch, delete_key, get_key, head_key, list_keys, put_key
from kvnode_client.models import BatchRequest
from kvnode_client.types import File

client = AuthenticatedClient(
    base_url=os.environ["KV_URL"],
    token=os.environ["KV_TOKEN"],
    verify_ssl=ssl.create_default_context(cafile=os.environ["KV_CA"]),
    timeout=httpx.Timeout(30),
    httpx_args={"trust_env": False},
)


def call(method, path, body):
    """The call for a request. It gets plain keys and encodes them by itself."""
    if path.startswith("/v1/kv?prefix="):
        return list_keys.sync_detailed(client=client, prefix=unquote(path.partition("=")[2]))
    if path == "/v1/batch":
        return batch.sync_detailed(client=client, body=BatchRequest.from_dict(json.loads(body)))
    key = unquote(path.removeprefix("/v1/kv/"))
    if method == "PUT":
        return put_key.sync_detailed(key, client=client, body=File(payload=io.BytesIO(body)))
    return {"GET": get_key, "HEAD": head_key, "DELETE": delete_key}[method].sync_detailed(key, client=client)


for line in sys.stdin:
    method, path, body, answer = line.split()
    got = call(method, path, None if body == "-" else open(body, "rb").read())
    with open(answer, "wb") as file:
        if isinstance(got.parsed, File):
            file.write(got.parsed.payload.read())
        elif got.parsed is not None:
            file.write(json.dumps(got.parsed.to_dict()).encode())
    # It does not tell the protocol.
    print(int(got.status_code), "1.1", got.headers.get("etag", ""))
