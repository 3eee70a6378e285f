"""An open-loop load generator: sends requests at a constant rate, whether or not the service responds.

Each request is sent at its scheduled time, and its latency is measured from that time. A service that stalls therefore
appears slow for every request that was due during the stall, not just for one. This avoids coordinated omission.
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
from raftchaos.model.load import LoadParameters
from raftchaos.model.probe_failures import (
    ErrorStatus,
    ProbeFailure,
    ResponseTimeout,
    SenderOverloaded,
    SenderWithoutLease,
    StoreFailure,
    TooManyOpenRequests,
)
from raftchaos.probes.asking import CannotAsk, Means
from raftchaos.probes.reaching import Way, connect_failure, request_failure
from raftchaos.subprocesses.shielded import shielded

_LATE: Final = 0.1
"""A request that is later than this is skipped, because its latency would mostly measure this machine."""
_LOOK_UP_AGAIN: Final = 1
_BAD: Final = 400


class Ended(NamedTuple):
    """The result of a request that has received a response or has failed."""

    due: float
    """The time for which the request was scheduled, on the event loop's clock."""
    seconds: float
    """The time from `scheduled_at` until the response was complete or the request failed."""
    status: int
    """The HTTP status of the response, or 0 if there is none."""
    failure: ProbeFailure | None
    """The failure, or None if the request succeeded."""

    @property
    def answered(self) -> bool:
        """Whether the service responded, even with an error. For a TCP load, a connection counts as a response."""
        return bool(self.status) or self.failure is None


class Sending:
    """Sends the requests of one load."""

    def __init__(
        self,
        load: LoadParameters,
        on_result: Callable[[Ended], None],
        *,
        access: Means,
        has_lease: Callable[[], bool] = lambda: True,
        write: Callable[[], Awaitable[tuple[int, StoreFailure | None]]] | None = None,
    ) -> None:
        """Create a generator, which sends nothing until `run` is called.

        Args:
            on_result: Is called once for each request, when it has ended.
            has_lease: No request is sent while this returns false.
            write: For a write audit, the function that replaces the request. It applies the timeout itself, and returns
                the HTTP status and the failure.
        """
        self._load = load
        self._report = on_result
        self._may = has_lease
        self._write = write
        self._way = Way(access)
        self._mark = f"raftchaos-{secrets.token_hex(4)}"
        self._addresses: tuple[float, asyncio.Future[list[AddrInfoType]]] | None = None
        self._open: dict[int, float] = {}  # The scheduled times, by request number.
        self._unable: ProbeFailure | None = None  # If this is set, no request can be sent.
        self.unsent: Counter[ProbeFailure] = Counter()
        """The number of requests that this machine did not send, by reason. They say nothing about the service."""

    async def run(self, stop: asyncio.Event) -> None:
        """Send requests until `stop` is set, and then wait until every open request has ended."""
        tls: ssl.SSLContext | bool = True
        try:
            if (self._load.url or "").startswith("https:"):
                tls = await self._way.trust(self._load)
        except CannotAsk as error:
            self._unable = error.failure
        new_session = self._way.session(tls, limit=0, ttl_dns_cache=_LOOK_UP_AGAIN)
        async with new_session as session, asyncio.TaskGroup() as group:
            scheduler = group.create_task(self._arrive(session, group))
            await stop.wait()
            scheduler.cancel()

    def waiting(self) -> list[float]:
        """Return the seconds that each open request has waited since its scheduled time."""
        now = asyncio.get_running_loop().time()
        return [now - scheduled_at for scheduled_at in self._open.values()]

    async def _arrive(self, session: aiohttp.ClientSession, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        rate = self._load.requests_per_second
        started_at = loop.time()
        request_number = 0
        while True:
            scheduled_at = started_at + request_number / rate
            await asyncio.sleep(scheduled_at - loop.time())
            delay = loop.time() - scheduled_at
            if delay > _LATE:
                missed_count = max(1, int(delay * rate))
                self.unsent[SenderOverloaded()] += missed_count
                request_number += missed_count
                continue
            if self._unable or not self._may():
                self.unsent[self._unable or SenderWithoutLease()] += 1
            elif len(self._open) < limits.LOAD_OPEN:
                self._open[request_number] = scheduled_at
                group.create_task(self._send(session, request_number, scheduled_at))
            else:
                self._report(Ended(scheduled_at, delay, 0, TooManyOpenRequests(limits.LOAD_OPEN)))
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
                    seconds_held_open = await self._connect(deadline)
                else:
                    status = await self._request(session, load.url, f"{self._mark}-{request_number}")
                    failure = ErrorStatus(status) if status >= _BAD else None
        except TimeoutError:
            failure = ResponseTimeout(load.timeout_seconds)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            if local_failure := self._way.local_failure(getattr(error, "os_error", error)):
                self.unsent[local_failure] += 1
                return
            if isinstance(error, aiohttp.ClientError | ValueError):
                failure = request_failure(error)
            else:
                failure = connect_failure(error)
        finally:
            del self._open[request_number]
        self._report(Ended(scheduled_at, loop.time() - scheduled_at - seconds_held_open, status, failure))

    async def _request(self, session: aiohttp.ClientSession, url: str, request_id: str) -> int:
        load = self._load
        headers = {"User-Agent": "raftchaos", **(load.headers or {}), "X-Request-ID": request_id}
        async with session.request(
            load.method, url, headers=headers, data=load.body, allow_redirects=False
        ) as response:
            async for _ in response.content.iter_any():
                pass
            return response.status

    async def _connect(self, deadline: asyncio.Timeout) -> float:
        now = asyncio.get_running_loop().time()
        if self._addresses is None or now - self._addresses[0] > _LOOK_UP_AGAIN:
            host, port = parse_address(self._load.address or "")
            self._addresses = now, asyncio.ensure_future(self._way.look_up(host, port))
        addresses = await shielded(self._addresses[1])
        return await self._way.open(addresses, deadline)
