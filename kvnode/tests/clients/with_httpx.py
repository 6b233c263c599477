"""Python's httpx as a client, over HTTP/2 if its argument is `2`. What it reads and writes is described in
`kvnode/tests/it/clients.rs`."""

import os
import ssl
import sys

import httpx

client = httpx.Client(
    http2=sys.argv[1] == "2",
    verify=ssl.create_default_context(cafile=os.environ["KV_CA"]),
    trust_env=False,
    headers={"authorization": f"Bearer {os.environ['KV_TOKEN']}"},
    timeout=30,
)
for line in sys.stdin:
    method, path, body, answer = line.split()
    sent = None if body == "-" else open(body, "rb").read()
    got = client.request(method, os.environ["KV_URL"] + path, content=sent)
    with open(answer, "wb") as file:
        file.write(got.content)
    print(got.status_code, got.http_version.removeprefix("HTTP/"), got.headers.get("etag", ""))
