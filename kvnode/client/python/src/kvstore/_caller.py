"""One call over several endpoints: failover, retries, deadlines, and what an error says about the outcome."""

import json
import math
import os
import ssl
import threading
from collections.abc import Callable
from contextlib import ExitStack, closing, nullcontext, suppress
from dataclasses import dataclass, field

from ._calls import Call, Reply, parsing, pauses
from ._config import Config, parse_endpoint
from ._drivers import Driver, Task, Work, now
from ._endpoints import Endpoints, url_of
from ._errors import Error, OutcomeUnknown, Unavailable, Untrusted
from ._http import Exchange, Pool, Request
from ._retries import ClusterTime, Sessions
from ._round import Round

# Nodes recognise an idempotency key without an issue time for twice as long.
MAX_WRITE_SECONDS = 30.0
# Longer than the second for which a node counts keys.
BULK_HEDGE_SECONDS = 1.5
MIN_HEDGED_ATTEMPT_SECONDS = 3.0
REFRESH_TIMEOUT_SECONDS = 2.0


@dataclass
class ProcessState:
    """What a forked child must not share with its parent."""

    driver: Driver
    pool: Pool = field(default_factory=Pool)
    # Separate, so that a renewal needs no handshake while a burst of calls uses all other connections.
    lock_pool: Pool = field(default_factory=Pool)
    sessions: Sessions = field(default_factory=Sessions)
    mutex: threading.Lock = field(default_factory=threading.Lock)

    def close_pools(self) -> None:
        self.pool.close()
        self.lock_pool.close()


@dataclass
class _Progress:
    """The time limit of one call, and its failures so far."""

    timeout: float
    deadline: float
    reasons: dict[str, str] = field(default_factory=dict)
    untrusted: set[str] = field(default_factory=set)


class Caller:
    def __init__(self, config: Config, make_driver: Callable[[], Driver], timeout: float) -> None:
        self.config, self.timeout, self._make_driver = config, timeout, make_driver
        self.endpoints = Endpoints(config.endpoints, now())
        self.is_closed = False
        self._time = ClusterTime()
        self._processes: dict[int, ProcessState] = {}

    @property
    def process(self) -> ProcessState:
        if not (state := self._processes.get(pid := os.getpid())):
            state = self._processes.setdefault(pid, ProcessState(self._make_driver()))
            for inherited in list(self._processes.values()):
                if inherited is not state:
                    inherited.close_pools()
        return state

    @property
    def driver(self) -> Driver:
        return self.process.driver

    async def sleep(self, seconds: float) -> None:
        await self.driver.wait(lambda: False, seconds)

    def try_spawn(self, work: Work, is_cleanup: bool) -> Task | None:
        """Starts background work, unless the client, the event loop or the interpreter has ended."""
        with suppress(RuntimeError):
            return None if self.is_closed else self.driver.spawn(work, is_cleanup)
        return None

    async def close(self) -> None:
        try:
            await self.driver.close(self.timeout)
        finally:
            self.is_closed = True
            self.process.close_pools()
            self.driver.notify()

    async def send(self, call: Call, timeout: float | None = None) -> Reply:
        """Returns a successful reply. A write that may have been applied is repeated only with an idempotency key."""
        timeout = self.timeout if timeout is None else timeout
        if not call.is_read:
            timeout = min(timeout, MAX_WRITE_SECONDS)
        progress = _Progress(timeout, now() + timeout)
        self.refresh_if_due()
        async with nullcontext(True) if call.is_urgent else self.driver.call_slot(timeout) as is_admitted:
            if not is_admitted:
                progress.reasons["not sent"] = "this client's earlier calls used up the time"
            elif reply := await self._retry(call, progress):
                return reply
        reasons = "; ".join(dict.fromkeys(f"{url_of(each)}: {reason}" for each, reason in progress.reasons.items()))
        if call.in_doubt:
            raise OutcomeUnknown(f"the write may or may not have been applied: {reasons}")
        if self._is_untrusted(progress):
            raise Untrusted(f"cannot verify the cluster's certificates with the CA {self.config.ca_file}: {reasons}")
        raise Unavailable(f"no node served the request: {reasons or 'no time was left'}")

    def _is_untrusted(self, progress: _Progress) -> bool:
        # A name counts once, because often nothing listens on its IPv6 address.
        return 2 * len(set(map(url_of, progress.untrusted))) > len(set(map(url_of, progress.reasons)))

    async def _retry(self, call: Call, progress: _Progress) -> Reply | None:
        for pause in pauses():
            # A call that is not hedged soon must not be the one that finds out whether an endpoint hangs.
            needs_check = (call.is_bulk or not call.may_repeat) and self.endpoints.is_first_in_doubt()
            needs_node = needs_check or (call.named and not self._time.is_known)
            is_ready = not needs_node or await self._find_node(progress)
            reply = await self._try_endpoints(call, progress) if is_ready else None
            if not reply:
                if self._is_untrusted(progress):
                    break
            elif reply.status < 300:
                return reply
            elif reply.is_stale:
                if not call.named or call.named.has_fixed_time:
                    break
            elif reply.status == 429:
                wait = reply.headers.get("retry-after", "")
                pause = max(1.0, float(wait)) if wait.isdecimal() else 1.0
            elif not call.in_doubt or (call.may_repeat and reply.is_result):
                raise reply.refusal()
            else:
                break
            if (call.in_doubt and not call.may_repeat) or now() + pause >= progress.deadline:
                break
            await self.sleep(pause)
        return None

    async def _find_node(self, progress: _Progress) -> bool:
        """Asks for any response of a node, which also tells the time."""
        # Some load balancers forward only requests for keys. This listing is empty.
        for call in (Call("GET", "/version"), Call("GET", "/v1/kv", {"prefix": "b", "end": "a"})):
            if not await self._try_endpoints(call, progress):
                break
            if self._time.is_known:
                return True
        return False

    async def _try_endpoints(self, call: Call, progress: _Progress) -> Reply | None:
        """Returns a reply after which no other endpoint should be tried, if there is one."""
        hedge_seconds = BULK_HEDGE_SECONDS if call.is_bulk else self.endpoints.hedge_seconds()
        # Without an issue time, a node could apply the abandoned attempt of a write much later.
        may_hedge = call.is_read or (call.may_repeat and self._time.seconds_at(now()) is not None)
        # An attempt that cannot be hedged must end early enough to leave time for the other endpoints.
        silence_limit = max(progress.timeout / 3, MIN_HEDGED_ATTEMPT_SECONDS if may_hedge else 0)
        # Only a call that is hedged soon goes straight to a replica, or one hung node would hold up every client.
        key = call.encoded_key if may_hedge and not call.is_bulk and not call.uses_lock_pool else None
        if key:
            call.headers["Kv-Locate"] = "true"
        attempts = Round(
            self.driver,
            self.endpoints,
            lambda endpoint: self._start(endpoint, call),
            deadline=progress.deadline,
            silence_limit=silence_limit if call.may_repeat else math.inf,
            hedge_seconds=min(hedge_seconds, progress.timeout / 4),
            may_hedge=may_hedge,
            is_stream=call.is_stream,
            key_to_locate=key,
        )
        refusal = None
        try:
            while exchange := await attempts.next_result():
                reply = self._conclude(call, exchange, progress)
                if key and reply and (replica := reply.headers.get("kv-replica")):
                    self.endpoints.record_replica(key, replica)
                if self._has_newer_credentials(exchange):
                    attempts.untried.insert(0, exchange.endpoint)
                elif reply and reply.is_result:
                    return reply
                # A rate limit is per node, and trying the others would multiply it. Only a lease is worth that.
                elif reply and (not reply.is_transient or (reply.status == 429 and "Kv-Priority" not in call.headers)):
                    if call.is_read:
                        return reply
                    # An attempt that is still running may yet be applied.
                    refusal = reply
                    attempts.stop_launching()
                elif call.in_doubt and not call.may_repeat:
                    break
            return refusal
        finally:
            attempts.close()
            call.in_doubt |= not call.is_read and any(exchange.is_sent for exchange in attempts.pending)

    def _start(self, endpoint: str, call: Call) -> Exchange:
        if self.is_closed:
            raise Error("the client is closed")
        self.config.reload_if_due(now())
        headers = {"Authorization": f"Bearer {self.config.token}", **call.headers}
        if call.named:
            headers |= call.named.begin_attempt(self.process.sessions, self._time.seconds_at(now()))
        request = Request(call.method, call.target(), headers, call.body)
        pool = self.process.lock_pool if call.uses_lock_pool else self.process.pool
        return Exchange(pool, self.config.tls, self.endpoints, endpoint, request)

    def _has_newer_credentials(self, exchange: Exchange) -> bool:
        """Reads the token or CA file again if the attempt was refused because of it."""
        if isinstance(exchange.error, ssl.SSLCertVerificationError):
            self.config.reload()
            return exchange.tls is not self.config.tls
        if exchange.status in (401, 403):
            self.config.reload()
            return exchange.request.headers["Authorization"] != f"Bearer {self.config.token}"
        return False

    def _conclude(self, call: Call, exchange: Exchange, progress: _Progress) -> Reply | None:
        """Records what an attempt says about the call's outcome."""
        progress.untrusted.discard(exchange.endpoint)
        if exchange.error:
            reason = str(exchange.error) or type(exchange.error).__name__
            # An earlier failure says more than an attempt that the deadline cut short.
            if now() < progress.deadline or exchange.endpoint not in progress.reasons:
                progress.reasons[exchange.endpoint] = reason
            if isinstance(exchange.error, ssl.SSLCertVerificationError):
                progress.untrusted.add(exchange.endpoint)
            call.in_doubt |= exchange.is_sent and not call.is_read
            if call.named and not exchange.is_sent:
                call.named.retract_attempt(is_stale=False)
            return None
        reply = Reply(exchange.status, exchange.headers, bytes(exchange.body), exchange if call.is_stream else None)
        if reply.status < 300 or reply.problem():
            self._time.observe(reply.headers.get("kv-time", ""), now())
        if reply.status >= 300:
            progress.reasons[exchange.endpoint] = str(reply.refusal())
        if call.named and reply.is_stale:
            call.named.retract_attempt(is_stale=True)
            return reply
        if call.named and reply.is_result:
            call.named.finish()
        call.in_doubt |= not call.is_read and reply.may_be_applied
        return reply

    def refresh_if_due(self) -> None:
        """Reads the list of nodes and probes failed endpoints, in the background."""
        if self.endpoints.begin_refresh(now()):
            self.try_spawn(self._refresh, is_cleanup=False)

    async def _refresh(self) -> None:
        with suppress(Error):
            if self.endpoints.is_direct is not False:
                await self._read_nodes()
        with suppress(Error):
            await self._probe_failed_endpoints()

    async def _read_nodes(self) -> None:
        progress = _Progress(self.timeout, now() + REFRESH_TIMEOUT_SECONDS)
        reply = await self._try_endpoints(Call("GET", "/v1/nodes"), progress)
        if reply and reply.status == 200:
            with parsing():
                nodes = json.loads(reply.body)["nodes"]
                self.endpoints.set_nodes([(parse_endpoint(node["api"]), node["in_ring"]) for node in nodes])
        elif reply and reply.status in (403, 404):
            self.endpoints.set_nodes([])

    async def _probe_failed_endpoints(self) -> None:
        deadline, call = now() + REFRESH_TIMEOUT_SECONDS, Call("GET", "/readyz")
        with ExitStack() as stack:
            probes = [stack.enter_context(closing(self._start(each, call))) for each in self.endpoints.to_probe()]
            while probes and now() < deadline:
                for probe in probes:
                    probe.advance()
                    if probe.status == 200:
                        self.endpoints.record_response(probe.endpoint, now() - probe.started)
                if probes := [probe for probe in probes if not probe.is_done]:
                    await self.driver.wait_for_sockets(probes, deadline - now())
