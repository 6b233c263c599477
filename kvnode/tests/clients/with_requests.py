"""Python's requests as a client. What it reads and writes is described in `kvnode/tests/it/clients.rs`."""

import os
import sys

import requests

session = requests.Session()
session.trust_env = False
session.verify = os.environ["KV_CA"]
session.headers["authorization"] = f"Bearer {os.environ['KV_TOKEN']}"
for line in sys.stdin:
    method, path, body, answer = line.split()
    sent = None if body == "-" else open(body, "rb")
    got = session.request(method, os.environ["KV_URL"] + path, data=sent, timeout=30)
    with open(answer, "wb") as file:
        file.write(got.content)
    print(got.status_code, got.raw.version / 10, got.headers.get("etag", ""))
