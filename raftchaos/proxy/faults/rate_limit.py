"""rate_limit: requests that come faster than a token bucket fills are answered with 429 and Retry-After."""

from __future__ import annotations

import math
from typing import ClassVar

from raftchaos.core.measures.cells import RATE_LIMITED
from raftchaos.model.proxy_faults.rate_limit import RateLimitParameters
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.http_fault import HttpFault, HttpToxic
from raftchaos.proxy.lru import LruTable
from raftchaos.proxy.matching import Key, path_of
from raftchaos.proxy.toxic import Answer, Client, Toxic

_BODY = b"raftchaos: an experiment limits the rate of requests\n"


class RateLimitToxic(HttpToxic["RateLimit"]):
    """Limits requests of one connection."""

    __slots__ = ()

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        if not self.picks(exchange):
            return None
        wait = self.fault.wait(self.client, self.place[0], exchange, now)
        if wait == 0:
            self.fault.passed()
            return None
        self.fault.effect.touch("requests")
        retry = f"Retry-After: {math.ceil(wait)}"
        return Answer(self.fault.answer(429, _BODY, exchange.head, retry))


class RateLimit(HttpFault):
    """`requestsPerSecond`, `burst`, `per`. A bucket is stored as the instant at which it will be full again."""

    type: ClassVar[str] = "rate_limit"
    seen_as: ClassVar[str] = RATE_LIMITED

    def __init__(self, parameters: RateLimitParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._interval = 1 / parameters.requests_per_second
        self._burst = parameters.burst
        self._whole = parameters.per if parameters.per in ("route", "proxy") else ""
        self._key = None if self._whole else Key(parameters.per)
        self._full_at = LruTable[float]()

    def wait(self, client: Client, position: int, exchange: Exchange, now: float) -> float:
        """Take a token for this request; returns 0, or the seconds until there is one."""
        bucket = self._bucket(client, position, exchange)
        begin = max(self._full_at.get(bucket, now), now)
        wait = begin + self._interval - now - self._burst * self._interval
        if wait > 1e-9:
            return wait
        self._full_at.put(bucket, begin + self._interval)
        return 0.0

    def _bucket(self, client: Client, position: int, exchange: Exchange) -> str:
        if self._whole == "route":
            return f"{exchange.head.method} {path_of(exchange.head)}"
        return "" if self._key is None else self._key.of(client.address, position, exchange.head) or ""

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return RateLimitToxic(self, position, client)
