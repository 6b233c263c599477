"""One pass over the endpoints. The next attempt starts when one fails, or beside one that stays silent (hedging).

A single URL may be a load balancer that picks a node for each connection. If it is silent, the round therefore closes
its idle connections and tries it again.
"""

import math
from collections.abc import Callable

from ._drivers import Driver, check_cancelled, now
from ._endpoints import MAX_HEDGE_SECONDS, MIN_HEDGE_SECONDS, Endpoints, url_of
from ._http import Exchange

# An endpoint is not blamed if the caller gives up sooner than this.
MIN_SILENCE_SECONDS = 0.02
# A call makes this many further attempts at a silent URL, because a new connection may reach the same node.
SPARE_ATTEMPTS = 2


class Round:
    """`start` creates an attempt. It counts as silent after `hedge_seconds`, and fails after `silence_limit`."""

    def __init__(
        self,
        driver: Driver,
        endpoints: Endpoints,
        start: Callable[[str], Exchange],
        *,
        deadline: float,
        silence_limit: float,
        hedge_seconds: float,
        may_hedge: bool,
        is_stream: bool,
        key_to_locate: str | None,
    ) -> None:
        self._driver, self._endpoints, self._start = driver, endpoints, start
        self._deadline, self._silence_limit = deadline, silence_limit
        self._may_hedge, self._is_stream = may_hedge, is_stream
        self.untried = endpoints.ordered(key_to_locate)
        self._planned = set(self.untried)
        self._has_one_url = len(set(map(url_of, self.untried))) == 1
        self._spare_attempts = SPARE_ATTEMPTS
        spare_seconds = min(MAX_HEDGE_SECONDS, (deadline - now()) / 3) if len(self.untried) == 1 else 0
        self._hedge_seconds = max(hedge_seconds, spare_seconds)
        self._hedge_at = math.inf
        self._has_response = False
        self._attempts: list[Exchange] = []
        self.pending: list[Exchange] = []

    async def next_result(self) -> Exchange | None:
        """Starts an attempt, and returns the next one that ends. An accepted stream is returned while it is open."""
        self._add_new_addresses()
        self._launch(self.untried)
        while self.pending:
            for exchange in self.pending:
                if not exchange.is_done and now() >= self._expiry(exchange):
                    exchange.fail(TimeoutError("timed out"))
                    self._record_silence(exchange)
                if exchange.is_done or (self._is_stream and exchange.status == 200):
                    self._record(exchange)
                    self.pending.remove(exchange)
                    return exchange
            if now() >= self._hedge_at:
                self._hedge()
                continue
            limits = [min(self._expiry(each), each.connect_deadline or math.inf) for each in self.pending]
            await self._driver.wait_for_sockets(self.pending, min(self._hedge_at, *limits) - now())
            for exchange in self.pending:
                exchange.advance()
        return None

    def stop_launching(self) -> None:
        self.untried, self._attempts, self._spare_attempts = [], [], 0

    def close(self) -> None:
        for exchange in self.pending:
            exchange.close()
            # A caller with a short deadline of its own would otherwise meet the same silent endpoint every time.
            if not self._has_response and now() - exchange.last_progress >= MIN_HEDGE_SECONDS:
                self._record_silence(exchange)
            elif not self._has_response and now() - exchange.last_progress >= MIN_SILENCE_SECONDS:
                self._endpoints.record_failure(exchange.endpoint, now())

    def _expiry(self, exchange: Exchange) -> float:
        return min(self._deadline, exchange.last_progress + self._silence_limit)

    def _launch(self, candidates: list[str]) -> None:
        check_cancelled()
        if candidates and now() < self._deadline:
            self.pending.append(self._start(candidates.pop(0)))
            self._attempts.append(self.pending[-1])
            self.pending[-1].advance()
            self._hedge_at = now() + self._hedge_seconds

    def _add_new_addresses(self) -> None:
        """Adds the endpoints that this round's attempts found when they resolved a name."""
        if self._attempts:
            self._planned.update(exchange.endpoint for exchange in self._attempts)
            self.untried += [each for each in self._endpoints.ordered() if each not in self._planned]
            self._planned.update(self.untried)

    def _hedge(self) -> None:
        self._hedge_at = math.inf
        # A second copy would only slow down a large response that is already arriving.
        if any(exchange.status for exchange in self.pending):
            return
        self._record_silence(silent := self.pending[-1])
        self._add_new_addresses()
        if self._may_hedge and self.untried:
            # Two silent nodes suggest an overload, which a third attempt would make worse.
            self._hedge_seconds *= 3
            self._launch(self.untried)
            return
        # A hung node completes no handshake, so a second attempt that was sent suggests an overload too.
        may_be_hung = len(self.pending) == 1 or not silent.is_sent
        if self._may_hedge and self._has_one_url and self._spare_attempts and may_be_hung:
            self._spare_attempts -= 1
            self._launch([silent.endpoint])

    def _record_silence(self, exchange: Exchange) -> None:
        self._endpoints.record_failure(exchange.endpoint, now())
        if self._has_one_url:
            exchange.close_idle_connections()

    def _record(self, exchange: Exchange) -> None:
        if exchange.error or exchange.status in (408, 502, 503, 504):
            self._endpoints.record_failure(exchange.endpoint, now())
        else:
            self._has_response = True
            seconds, epoch = now() - exchange.started, exchange.headers.get("kv-epoch", "")
            self._endpoints.record_response(exchange.endpoint, seconds, epoch)
