"""A load: requests that arrive at a service at a constant rate, whether it answers or not.

Each is sent when it is due, and its latency counts from then. So a service that stalls shows as slow to all who would
have come meanwhile, not as one slow answer (no "coordinated omission").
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
"""Seconds by which a request may be sent too late. Its latency would tell more about this machine than about the
service."""
_LOOK_UP_AGAIN: Final = 1  # seconds for which an address is used
_BAD: Final = 400


class Ended(NamedTuple):
    """A request that has its answer, or has failed."""

    due: float
    """When it was due, in seconds of the loop's clock."""
    seconds: float
    """How long after that it had its whole answer, or had failed."""
    status: int
    """That of its answer over HTTP; 0: there is none."""
    failure: ProbeFailure | None
    """None if it succeeded."""

    @property
    def answered(self) -> bool:
        """Whether there was an answer, good or bad; or a connection, if that was all."""
        return bool(self.status) or self.failure is None


class Sending:
    """One load."""

    def __init__(
        self,
        load: LoadParameters,
        report: Callable[[Ended], None],
        *,
        means: Means,
        may: Callable[[], bool] = lambda: True,
        write: Callable[[], Awaitable[tuple[int, StoreFailure | None]]] | None = None,
    ) -> None:
        """`report` gets each request once, when it has ended. Nothing is sent while `may` says no. `write` does a
        request of a ledger instead, within the timeout, and returns its status and its failure."""
        self._load, self._report, self._may, self._write = load, report, may, write
        self._way = Way(means)
        self._mark = f"raftchaos-{secrets.token_hex(4)}"
        self._addresses: tuple[float, asyncio.Future[list[AddrInfoType]]] | None = None
        self._open: dict[int, float] = {}  # when each request that has not ended was due
        self._unable: ProbeFailure | None = None  # why this machine cannot send any
        self.unsent: Counter[ProbeFailure] = Counter()
        """Requests that this machine did not send, by the reason. They say nothing about the service."""

    async def run(self, stop: asyncio.Event) -> None:
        """Send until `stop` is set, and wait until each request has ended: none is forgotten."""
        tls: ssl.SSLContext | bool = True
        try:
            if (self._load.url or "").startswith("https:"):
                tls = await self._way.trust(self._load)
        except CannotAsk as error:
            self._unable = error.failure
        ways = self._way.session(tls, limit=0, ttl_dns_cache=_LOOK_UP_AGAIN)
        async with ways as session, asyncio.TaskGroup() as group:
            arriving = group.create_task(self._arrive(session, group))
            await stop.wait()
            arriving.cancel()

    def waiting(self) -> list[float]:
        """For how many seconds each open request has waited since it was due."""
        now = asyncio.get_running_loop().time()
        return [now - due for due in self._open.values()]

    async def _arrive(self, session: aiohttp.ClientSession, group: asyncio.TaskGroup) -> None:
        loop, rate = asyncio.get_running_loop(), self._load.requests_per_second
        begin, number = loop.time(), 0
        while True:
            due = begin + number / rate
            await asyncio.sleep(due - loop.time())
            late = loop.time() - due
            if late > _LATE:
                missed = max(1, int(late * rate))
                self.unsent[SenderOverloaded()] += missed
                number += missed
                continue
            if self._unable or not self._may():
                self.unsent[self._unable or SenderWithoutLease()] += 1
            elif len(self._open) < limits.LOAD_OPEN:
                self._open[number] = due
                group.create_task(self._send(session, number, due))
            else:
                self._report(Ended(due, late, 0, TooManyOpenRequests(limits.LOAD_OPEN)))
            number += 1

    async def _send(self, session: aiohttp.ClientSession, number: int, due: float) -> None:
        loop, load = asyncio.get_running_loop(), self._load
        status = 0
        failure: ProbeFailure | None = None
        watched = 0.0
        try:
            async with asyncio.timeout_at(None if self._write else due + load.timeout_seconds) as patience:
                if self._write is not None:
                    status, failure = await self._write()
                elif load.url is None:
                    watched = await self._connect(patience)
                else:
                    status = await self._request(session, load.url, f"{self._mark}-{number}")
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
            del self._open[number]
        self._report(Ended(due, loop.time() - due - watched, status, failure))

    async def _request(self, session: aiohttp.ClientSession, url: str, name: str) -> int:
        load = self._load
        headers = {"User-Agent": "raftchaos", **(load.headers or {}), "X-Request-ID": name}
        async with session.request(load.method, url, headers=headers, data=load.body, allow_redirects=False) as answer:
            async for _ in answer.content.iter_any():
                pass
            return answer.status

    async def _connect(self, patience: asyncio.Timeout) -> float:
        now = asyncio.get_running_loop().time()
        if self._addresses is None or now - self._addresses[0] > _LOOK_UP_AGAIN:
            host, port = parse_address(self._load.address or "")
            self._addresses = now, asyncio.ensure_future(self._way.look_up(host, port))
        found = await shielded(self._addresses[1])
        return await self._way.open(found, patience)
