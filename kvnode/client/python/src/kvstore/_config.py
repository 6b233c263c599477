"""Finds the endpoints, CA and token by kvctl's rules: arguments, then KVCTL_* variables, then a context."""

import codecs
import json
import os
import re
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from ._errors import ConfigError

File = str | os.PathLike[str]

MAX_FILE_BYTES = 1024 * 1024
RELOAD_SECONDS = 1.0


class Config:
    """The endpoints and credentials. A file that becomes unusable leaves its previous content in force."""

    def __init__(self, endpoints: list[str], ca_file: File, token_file: File | None, token: str) -> None:
        self.endpoints, self.ca_file = endpoints, ca_file
        self._trusts_system, ca_path = _parse_trust(ca_file)
        # The program may change its working directory later.
        self._ca_path, self._token_path = (path and Path(path).absolute() for path in (ca_path, token_file))
        self.token = _parse_token(_read(token_file) if token_file else token)
        self._load_ca(_read(ca_path) if ca_path else "")
        self._reload_at = 0.0

    def reload_if_due(self, now: float) -> None:
        # A context from before gevent or eventlet patched `ssl`, as under `gunicorn --preload`, cannot wrap sockets.
        if self._context_class is not ssl.SSLContext:
            self._load_ca(self._loaded[0])
        if now >= self._reload_at:
            self._reload_at = now + RELOAD_SECONDS
            self.reload()

    def reload(self) -> None:
        # A second reading of a pipe or terminal would block, or consume the program's input.
        with suppress(ConfigError):
            if self._token_path and os.path.isfile(self._token_path):
                self.token = _parse_token(_read(self._token_path))
        with suppress(ConfigError):
            pem = _read(self._ca_path) if self._ca_path and os.path.isfile(self._ca_path) else self._loaded[0]
            if (pem, self._system_roots_time()) != self._loaded:
                self._load_ca(pem)

    def _system_roots_time(self) -> float | None:
        with suppress(OSError):
            if self._trusts_system and (bundle := ssl.get_default_verify_paths().cafile):
                return os.path.getmtime(bundle)
        return None

    def _load_ca(self, pem: str) -> None:
        tls, loaded = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), (pem, self._system_roots_time())
        try:
            if self._trusts_system:
                tls.load_default_certs()
            if self._ca_path:
                # OpenSSL accepts only ASCII, and ignores the text around certificates.
                tls.load_verify_locations(cadata=pem.encode("ascii", "ignore").decode())
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(f"{self.ca_file} contains no usable CA certificate: {error}") from error
        self.tls, self._loaded = tls, loaded
        self._context_class = ssl.SSLContext


def _parse_trust(setting: File) -> tuple[bool, File | None]:
    """Splits `FILE`, `system` or `system:FILE` into whether the system's roots are trusted, and the file."""
    if isinstance(setting, str) and setting.partition(":")[0] == "system":
        return True, setting.partition(":")[2] or None
    return False, setting


def _parse_token(text: str) -> str:
    if not re.fullmatch("[!-~]+", text.strip()):
        raise ConfigError("the token is empty or contains characters that are not allowed in an HTTP header")
    return text.strip()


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
    endpoints = [parse_endpoint(text) for text in endpoints or saved.get("endpoints", [])]
    ca_file = ca_file or saved.get("ca_file")
    is_foreign = not set(endpoints) <= set(saved.get("endpoints", []))
    if is_foreign and ca_file and _parse_trust(ca_file)[0] and not (token or token_file):
        raise ConfigError(
            "the context trusts the system's roots, so other endpoints need KVCTL_TOKEN_FILE or token_file"
        )
    token_file = token_file or saved.get("token_file")
    if not endpoints or not ca_file or (token is None and not token_file):
        raise ConfigError(
            "no cluster is selected; run `kvctl context use NAME`, "
            "or set KVCTL_ENDPOINT, KVCTL_CA_FILE and KVCTL_TOKEN_FILE"
        )
    return Config(endpoints, ca_file, None if token else token_file, token or "")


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


def parse_endpoint(text: str) -> str:
    text = text.strip().rstrip("/")
    whole = text if "://" in text else f"https://{text}"
    with suppress(ValueError):
        url = urlsplit(whole)
        has_port = url.port is not None or "://" in text
        has_host = (url.hostname or "").encode("idna") and not re.search(r"\s", whole)
        if url.scheme == "https" and has_host and has_port and not (url.path or url.query or url.fragment):
            return whole
    raise ConfigError(f"{text!r} is not a valid endpoint; expected a URL such as https://10.0.1.11:8080")


def _read(path: File) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise ConfigError(f"{path} is longer than {MAX_FILE_BYTES} bytes")
        text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from error
    except UnicodeError:
        # The cause would carry the file's content, which may be a token.
        raise ConfigError(f"{path} is not text; save the file as UTF-8") from None
    if "\0" in text:
        raise ConfigError(f"{path} is binary, UTF-32, or UTF-16 without a byte order mark; save the file as UTF-8")
    return text
