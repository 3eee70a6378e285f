"""The `rate_limit` fault, which limits the rate of HTTP requests with a token bucket.

Requests that exceed the limit get status 429 and a Retry-After header.
"""

import math
from typing import ClassVar

from raftchaos.measurements.traffic_bucket import RATE_LIMITED
from raftchaos.proxy.catalog.rate_limit import RateLimitParameters
from raftchaos.proxy.faults.base.http import HttpFault, HttpToxic
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.lru import LruTable
from raftchaos.proxy.toxics.matcher import ClientKey
from raftchaos.proxy.toxics.toxic import ClientInfo, FaultResponse, Toxic
from raftchaos.proxy.wire.http1 import path_of

_BODY = b"raftchaos: an experiment limits the rate of requests\n"
_ROUNDING_TOLERANCE_SECONDS = 1e-9


class RateLimitToxic(HttpToxic["RateLimit"]):
    """Applies the rate limit to the requests of one connection."""

    __slots__ = ()

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        if not self.selects(exchange):
            return None
        wait_seconds = self.fault.take_token(self.client, self._connection_number, exchange, now)
        if wait_seconds == 0:
            # The request is within the limit. Add it to the counter of requests that the fault let through.
            self.fault.count_unaffected()
            return None
        self.fault.effect.add_affected("requests")
        retry_header = f"Retry-After: {math.ceil(wait_seconds)}"
        return FaultResponse(self.fault.encode_response(429, _BODY, exchange.head, retry_header))


class RateLimit(HttpFault):
    """Keeps a token bucket for each client, for each route, or for the whole proxy.

    A bucket is stored as the time at which it will be full again (the generic cell rate algorithm).
    """

    type: ClassVar[str] = "rate_limit"
    event_type: ClassVar[str] = RATE_LIMITED

    def __init__(self, parameters: RateLimitParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._seconds_per_token = 1 / parameters.requests_per_second
        self._burst = parameters.burst
        # The parameter `per` says which requests share a bucket: those of one "route", those of the whole "proxy", or
        # those of one client. In the last case, `per` says how to tell clients apart, such as by address or by a
        # header.
        self._shared_scope = parameters.per if parameters.per in ("route", "proxy") else ""
        self._client_key = None if self._shared_scope else ClientKey(parameters.per)
        # For each bucket key, the time at which the bucket will be full again.
        self._full_at = LruTable[float]()

    def take_token(self, client: ClientInfo, connection_number: int, exchange: Exchange, now: float) -> float:
        """Take a token for this request and return 0, or return the seconds until a token is available."""
        bucket_key = self._bucket_key(client, connection_number, exchange)
        full_at = max(self._full_at.get(bucket_key, now), now)
        wait_seconds = full_at + self._seconds_per_token - now - self._burst * self._seconds_per_token
        if wait_seconds > _ROUNDING_TOLERANCE_SECONDS:
            return wait_seconds
        self._full_at.put(bucket_key, full_at + self._seconds_per_token)
        return 0.0

    def _bucket_key(self, client: ClientInfo, connection_number: int, exchange: Exchange) -> str:
        if self._shared_scope == "route":
            return f"{exchange.head.method} {path_of(exchange.head)}"
        if self._client_key is None:
            return ""
        return self._client_key.extract(client.address, connection_number, exchange.head) or ""

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        return RateLimitToxic(self, connection_number, client)
