"""An open-loop load generator: sends requests at a constant rate, whether or not the service responds.

A *load* is such a stream of requests. Each request is sent at its scheduled time, and its latency is measured from that
time. A service that stalls therefore appears slow for every request that was due during the stall, not just for one.
This avoids coordinated omission.
"""

from __future__ import annotations

import asyncio
import secrets
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import aiohttp
from aiohappyeyeballs import AddrInfoType

from raftchaos import limits
from raftchaos.address import parse_address
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.probe_failures import (
    ErrorStatus,
    ProbeFailure,
    ResponseTimeout,
    SenderOverloaded,
    SenderWithoutLease,
    StoreFailure,
    TooManyOpenRequests,
)
from raftchaos.probes.base import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.service_client import ServiceClient, connect_failure, request_failure
from raftchaos.threads import shielded

_MAX_SEND_DELAY_SECONDS: Final = 0.1
"""The longest delay with which a request is still sent.

A request that is further behind schedule is skipped, because its latency would mostly reflect this machine's delay.
"""
_DNS_CACHE_SECONDS: Final = 1
_MIN_ERROR_STATUS: Final = 400


class RequestResult(NamedTuple):
    """The result of a request that has received a response or has failed."""

    scheduled_at: float
    """The time for which the request was scheduled, on the event loop's clock."""
    latency_seconds: float
    """The time from `scheduled_at` until the response was complete or the request failed."""
    status: int
    """The HTTP status of the response, or 0 if there is none."""
    failure: ProbeFailure | None
    """The failure, or None if the request succeeded."""

    @property
    def has_response(self) -> bool:
        """Whether the service responded, even with an error. For a TCP load, a connection counts as a response."""
        return bool(self.status) or self.failure is None


class _DnsLookup(NamedTuple):
    """A cached DNS lookup, which may still be in progress."""

    started_at: float
    addresses: asyncio.Future[list[AddrInfoType]]


class LoadGenerator:
    """Sends the requests of one load."""

    def __init__(
        self,
        load: LoadParameters,
        on_result: Callable[[RequestResult], None],
        *,
        access: ProbeAccess,
        has_lease: Callable[[], bool] = lambda: True,
        write: Callable[[], Awaitable[tuple[int, StoreFailure | None]]] | None = None,
    ) -> None:
        """Create a generator, which sends nothing until `run` is called.

        Args:
            on_result: Called once for each request, when the request has ended.
            has_lease: Returns whether this machine holds a lease, the cluster leader's time-limited permission to send
                loads. No request is sent without a lease.
            write: A function that performs one write in place of each request, for a load whose writes are verified
                later. The function enforces its own timeout. It returns the HTTP status, and the failure or None.
        """
        self._load = load
        self._on_result = on_result
        self._has_lease = has_lease
        self._write = write
        self._client = ServiceClient(access)
        self._request_id_prefix = f"raftchaos-{secrets.token_hex(4)}"
        self._cached_lookup: _DnsLookup | None = None
        self._open_requests: dict[int, float] = {}  # The scheduled times, by request number.
        self._setup_failure: ProbeFailure | None = None  # If this is set, no request can be sent.
        self.unsent_counts: Counter[ProbeFailure] = Counter()
        """The number of requests that this machine did not send, by reason.

        These requests do not count as failures of the service.
        """

    async def run(self, stop: asyncio.Event) -> None:
        """Send requests until `stop` is set, and then wait until every open request has ended."""
        tls: ssl.SSLContext | bool = True
        try:
            if (self._load.url or "").startswith("https:"):
                tls = await self._client.tls_context(self._load)
        except ProbeUnavailableError as error:
            self._setup_failure = error.failure
        http_session = self._client.create_session(tls, limit=0, ttl_dns_cache=_DNS_CACHE_SECONDS)
        async with http_session as session, asyncio.TaskGroup() as group:
            scheduler = group.create_task(self._schedule_requests(session, group))
            await stop.wait()
            scheduler.cancel()

    def open_request_ages(self) -> list[float]:
        """Return the seconds that each open request has waited since its scheduled time."""
        now = asyncio.get_running_loop().time()
        return [now - scheduled_at for scheduled_at in self._open_requests.values()]

    async def _schedule_requests(self, session: aiohttp.ClientSession, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        rate = self._load.requests_per_second
        started_at = loop.time()
        request_number = 0
        while True:
            scheduled_at = started_at + request_number / rate
            await asyncio.sleep(scheduled_at - loop.time())
            delay = loop.time() - scheduled_at
            if delay > _MAX_SEND_DELAY_SECONDS:
                missed_count = max(1, int(delay * rate))
                self.unsent_counts[SenderOverloaded()] += missed_count
                request_number += missed_count
                continue
            if self._setup_failure or not self._has_lease():
                self.unsent_counts[self._setup_failure or SenderWithoutLease()] += 1
            elif len(self._open_requests) < limits.MAX_OPEN_LOAD_REQUESTS:
                self._open_requests[request_number] = scheduled_at
                group.create_task(self._send(session, request_number, scheduled_at))
            else:
                self._on_result(
                    RequestResult(scheduled_at, delay, 0, TooManyOpenRequests(limits.MAX_OPEN_LOAD_REQUESTS))
                )
            request_number += 1

    async def _send(self, session: aiohttp.ClientSession, request_number: int, scheduled_at: float) -> None:
        loop = asyncio.get_running_loop()
        load = self._load
        status = 0
        failure: ProbeFailure | None = None
        seconds_held_open = 0.0
        try:
            async with asyncio.timeout_at(None if self._write else scheduled_at + load.timeout_seconds) as deadline:
                if self._write is not None:
                    status, failure = await self._write()
                elif load.url is None:
                    seconds_held_open = await self._check_tcp(deadline)
                else:
                    status = await self._send_http(session, load.url, f"{self._request_id_prefix}-{request_number}")
                    failure = ErrorStatus(status) if status >= _MIN_ERROR_STATUS else None
        except TimeoutError:
            failure = ResponseTimeout(load.timeout_seconds)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            if local_failure := self._client.local_failure(getattr(error, "os_error", error)):
                self.unsent_counts[local_failure] += 1
                return
            if isinstance(error, aiohttp.ClientError | ValueError):
                failure = request_failure(error)
            else:
                failure = connect_failure(error)
        finally:
            del self._open_requests[request_number]
        self._on_result(RequestResult(scheduled_at, loop.time() - scheduled_at - seconds_held_open, status, failure))

    async def _send_http(self, session: aiohttp.ClientSession, url: str, request_id: str) -> int:
        load = self._load
        literal_headers = {name: value for name, value in (load.headers or {}).items() if isinstance(value, str)}
        headers = {"User-Agent": "raftchaos", **literal_headers, "X-Request-ID": request_id}
        async with session.request(
            load.method, url, headers=headers, data=load.body, allow_redirects=False
        ) as response:
            async for _ in response.content.iter_any():
                pass
            return response.status

    async def _check_tcp(self, deadline: asyncio.Timeout) -> float:
        """Connect to the service, and return how many seconds the connection was then held open.

        The connection is held open briefly to detect a proxy that accepts connections and immediately closes them. That
        time is not part of the service's latency.
        """
        now = asyncio.get_running_loop().time()
        if self._cached_lookup is None or now - self._cached_lookup.started_at > _DNS_CACHE_SECONDS:
            host, port = parse_address(self._load.address or "")
            self._cached_lookup = _DnsLookup(now, asyncio.ensure_future(self._client.resolve(host, port)))
        addresses = await shielded(self._cached_lookup.addresses)
        return await self._client.check_addresses(addresses, deadline)
