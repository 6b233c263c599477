"""Finds the endpoints, CA and token by kvctl's rules: arguments, then KVCTL_* variables, then a context."""

import json
import os
import re
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx

from ._errors import ConfigError

File = str | os.PathLike[str]

MAX_FILE_BYTES = 1024 * 1024


@dataclass(frozen=True)
class Config:
    endpoints: list[str]
    tls: ssl.SSLContext
    token: str = field(repr=False)


def resolve(
    environment: Mapping[str, str],
    endpoints: str | Sequence[str] = (),
    context: str | None = None,
    ca_file: File | None = None,
    token_file: File | None = None,
    token: str | None = None,
) -> Config:
    # A context that the caller names overrides the variables, as `--context` does.
    shell = {} if context else environment
    endpoints = endpoints or shell.get("KVCTL_ENDPOINT", "")
    if isinstance(endpoints, str):
        endpoints = endpoints.replace(",", " ").split()
    ca_file = ca_file or shell.get("KVCTL_CA_FILE")
    token_file = token_file or shell.get("KVCTL_TOKEN_FILE")
    if ca_file and not (token or token_file):
        raise ConfigError("a context's token is never sent to another CA's cluster; set KVCTL_TOKEN_FILE or token_file")
    saved = _context(environment, context or environment.get("KVCTL_CONTEXT"))
    endpoints = endpoints or saved.get("endpoints", [])
    ca_file = ca_file or saved.get("ca_file")
    token_file = token_file or saved.get("token_file")
    if not token and token_file:
        token = _read(token_file)
    if not endpoints or not ca_file or token is None:
        raise ConfigError(
            "no cluster is selected; run `kvctl context use NAME`, "
            "or set KVCTL_ENDPOINT, KVCTL_CA_FILE and KVCTL_TOKEN_FILE"
        )
    if not re.fullmatch("[!-~]+", token.strip()):
        raise ConfigError("the token is empty or contains characters that are not allowed in an HTTP header")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        # OpenSSL accepts only ASCII, and ignores the text around certificates.
        tls.load_verify_locations(cadata=_read(ca_file).encode("ascii", "ignore").decode())
    except (ssl.SSLError, ValueError) as error:
        raise ConfigError(f"{ca_file} contains no usable CA certificate: {error}") from error
    return Config([_endpoint(text) for text in endpoints], tls, token.strip())


def _context(environment: Mapping[str, str], name: str | None) -> dict[str, Any]:
    """The named context, else the current one, else an empty one."""
    data, home = environment.get("XDG_DATA_HOME", ""), environment.get("HOME")
    default = Path(data, "kvctl") if os.path.isabs(data) else home and Path(home, ".local/share/kvctl")
    directory = environment.get("KVCTL_STATE_DIR") or default
    contexts: dict[str, dict[str, Any]] = {}
    current = None
    if directory and (path := Path(directory, "contexts.json")).exists():
        try:
            document = json.loads(_read(path))
            contexts = {key: dict(value) for key, value in document["contexts"].items()}
            current = document.get("current")
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise ConfigError(f"{path} is not a kvctl contexts file ({error!r}); move it away") from error
    if name and name not in contexts:
        raise ConfigError(f"there is no context {name!r}; known contexts: {', '.join(contexts) or 'none'}")
    return contexts.get(name or str(current), {})


def _endpoint(text: str) -> str:
    text = text.strip().rstrip("/")
    whole = text if "://" in text else f"https://{text}"
    try:
        url = httpx.URL(whole)
        has_port = "://" in text or re.search(r":\d+$", text)
        if url.scheme == "https" and url.host and url.raw_path == b"/" and has_port and (url.port or 0) < 65536:
            return whole
    except httpx.InvalidURL:
        pass
    raise ConfigError(f"{text!r} is not a valid endpoint; expected a URL such as https://10.0.1.11:8080")


def _read(path: File) -> str:
    """Reads UTF-8 or UTF-16, with or without a byte order mark."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise ConfigError(f"{path} is longer than {MAX_FILE_BYTES} bytes")
        return data.decode(json.detect_encoding(data))
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from error
    except UnicodeError:
        # The cause would carry the file's content, which may be a token.
        raise ConfigError(f"{path} is not text; save the file as UTF-8") from None
