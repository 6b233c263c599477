"""The order in which endpoints are tried, and when the list of nodes is read again. It does no I/O.

Each client ranks the endpoints at random, and so does each forked child. An endpoint that failed or stayed silent goes
last until it responds again. Threads share this state without a mutex, since a lost update only costs an attempt.

If a name has several addresses, each of them is an endpoint, written `URL#ADDRESS`.
"""

import math
import os
import random
from collections.abc import Collection, Sequence

MIN_HEDGE_SECONDS, MAX_HEDGE_SECONDS = 0.25, 1.0
# The list of nodes is read at the first interval after a failure or a ring change, and otherwise at the second.
MIN_REFRESH_SECONDS, MAX_REFRESH_SECONDS = 1.0, 15.0
# The most keys whose replica is remembered. A full table is cleared, which only costs extra hops.
MAX_LOCATED_KEYS = 16 * 1024


def url_of(endpoint: str) -> str:
    return endpoint.partition("#")[0]


class Endpoints:
    def __init__(self, configured: Sequence[str], now: float) -> None:
        self._configured = list(dict.fromkeys(configured))
        self._members: list[str] = []
        # The endpoints of each URL, as of its latest connection.
        self._resolved: dict[str, list[str]] = {}
        # Whether a configured endpoint is a node's own address. None until that is known.
        self.is_direct: bool | None = None
        self._seed = random.SystemRandom().random()
        self._failed_at: dict[str, float] = {}
        self._responsive: set[str] = set()
        # The endpoint that a node named in `Kv-Replica`, by the hash of the key.
        self._replicas: dict[int, str] = {}
        self._latency = 0.0
        self._epoch = 0
        self._refreshed_at, self._is_outdated = now, True

    def ordered(self, key: str | None = None) -> list[str]:
        """Puts the replica of `key` first among the endpoints that are as healthy and as favoured."""
        replica = self._replicas.get(hash(key)) if key else None
        # The application's choice of nodes stands until one of them is replaced.
        is_choice_intact, pid = set(self._configured) <= set(self._members), os.getpid()

        def rank(endpoint: str) -> tuple[float, bool, bool, int]:
            is_reserve = url_of(endpoint) not in (self._configured if is_choice_intact else self._members)
            failed_at = self._failed_at.get(endpoint, -math.inf)
            return failed_at, is_reserve, endpoint != replica, hash(f"{self._seed} {pid} {endpoint}")

        urls = {*self._configured, *self._members}
        return sorted((each for url in urls for each in self._resolved.get(url, [url])), key=rank)

    def choose_address(self, endpoint: str, addresses: Collection[str]) -> str:
        """Notes the addresses of an endpoint's name. Returns the endpoint if it remains, or else its best successor."""
        url = url_of(endpoint)
        current = [f"{url}#{address}" for address in addresses] if len(addresses) > 1 else [url]
        self._forget(set(self._resolved.get(url, [])) - set(current))
        self._resolved[url] = current
        return next(each for each in [endpoint, *self.ordered(), *current] if each in current)

    def _forget(self, endpoints: set[str]) -> None:
        for endpoint in endpoints:
            self._failed_at.pop(endpoint, None)
            self._responsive.discard(endpoint)

    def is_first_in_doubt(self) -> bool:
        """Whether there is a choice, and the first endpoint has not responded since its last failure."""
        first, *others = self.ordered()
        return bool(others) and first not in self._responsive

    def hedge_seconds(self) -> float:
        """Grows with the usual latency, so that hedging does not add to an overload."""
        return min(max(4 * self._latency, MIN_HEDGE_SECONDS), MAX_HEDGE_SECONDS)

    def record_response(self, endpoint: str, seconds: float, epoch: str = "") -> None:
        self._failed_at.pop(endpoint, None)
        self._responsive.add(endpoint)
        # It rises quickly, because a new client of an overloaded cluster has few samples.
        self._latency += (min(seconds, MAX_HEDGE_SECONDS) - self._latency) / (2 if seconds > self._latency else 8)
        self.record_epoch(epoch)

    def record_epoch(self, epoch: str) -> None:
        """A new epoch of the ring may have added or removed nodes."""
        if epoch.isdecimal() and int(epoch) > self._epoch:
            self._epoch, self._is_outdated = int(epoch), True

    def record_replica(self, key: str, address: str) -> None:
        """Ignores an address that is not a known endpoint, such as a node behind a load balancer."""
        if (endpoint := f"https://{address}") in self._configured or endpoint in self._members:
            if len(self._replicas) >= MAX_LOCATED_KEYS:
                self._replicas.clear()
            self._replicas[hash(key)] = endpoint

    def record_failure(self, endpoint: str, now: float) -> None:
        self._failed_at[endpoint], self._is_outdated = now, True
        self._responsive.discard(endpoint)

    def has_failed_between(self, endpoint: str, start: float, end: float) -> bool:
        """Whether the endpoint failed in this period, has not responded since, and another one is preferred."""
        return start < self._failed_at.get(endpoint, math.inf) < end and self.ordered()[0] != endpoint

    def to_probe(self) -> list[str]:
        """The failed endpoints that may come back."""
        return [each for each in self.ordered()[1:] if each in self._failed_at and each in (self._members or [each])]

    def begin_refresh(self, now: float) -> bool:
        if now < self._refreshed_at + (MIN_REFRESH_SECONDS if self._is_outdated else MAX_REFRESH_SECONDS):
            return False
        self._refreshed_at, self._is_outdated = now, False
        return self.is_direct is not False or bool(self.to_probe())

    def set_nodes(self, nodes: Sequence[tuple[str, bool]]) -> None:
        """Takes each node's endpoint and whether it is in the ring. A client of a load balancer ignores them."""
        self.is_direct = self.is_direct or any(endpoint in self._configured for endpoint, _ in nodes)
        if self.is_direct and (members := [endpoint for endpoint, is_in_ring in nodes if is_in_ring]):
            self._forget(set(self._members) - {*members, *self._configured})
            self._members = members
