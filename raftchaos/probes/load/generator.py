"""An open-loop load generator: sends requests at a constant average rate, whether or not the service responds.

Each request is sent at its scheduled time, and its latency is measured from that time. A service that stalls therefore
appears slow for every request that was due during the stall, not just for one. This avoids coordinated omission.

Every request is counted. Each has a timeout, and counts even if it ends after the load does. While it is open, it is
reported like a request that is waiting in a proxy.

A request that this machine fails to send says nothing about the service. That happens if it is too late, if no port or
descriptor is free, or if the address is blocked. Such requests appear in no traffic bucket, and a probe that sees no
requests does not pass.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from aiohappyeyeballs import AddrInfoType

from raftchaos.common import limits
from raftchaos.common.network.address import parse_address
from raftchaos.common.system.threads import shielded
from raftchaos.measurements.probe_failures import (
    ProbeFailure,
    ResponseTimeout,
    SenderLoggingIn,
    SenderOverloaded,
    SenderWithoutLease,
    TooManyOpenRequests,
    check_latency,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.http.sequence import ExpectationCheck
from raftchaos.probes.http.service_client import (
    DNS_CACHE_SECONDS,
    ServiceClient,
    connect_failure,
    fetch_secrets,
    request_failure,
)
from raftchaos.probes.http.session import HttpSession
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.load_schedule import request_due_seconds

MAX_OPEN_LOAD_REQUESTS: Final = 2_000
"""The maximum number of unanswered requests of one load. Further requests are not sent and count as failed.

Unlike other unsent requests, they are evidence, because the service has caused that backlog.
"""
_FIRST_LEASE_TIMEOUT_SECONDS: Final = 2 * limits.PING_INTERVAL
_FIRST_LEASE_POLL_SECONDS: Final = 0.01
_MAX_SEND_DELAY_SECONDS: Final = 0.1
"""The longest delay with which a request is still sent.

A request that is further behind schedule is skipped, because its latency would mostly reflect this machine's delay.
"""
_HEADERS: Final = {"User-Agent": "raftchaos"}
_MAX_UNSENT_REASONS: Final = 100
"""The number of different reasons for unsent requests that are kept. A reason may quote a response."""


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


class RecordWriter(Protocol):
    """The writer of the records of a write audit."""

    async def prepare(self) -> None:
        """Do the work before a write that is not part of its latency. Raises ProbeUnavailableError."""

    async def write(self) -> tuple[int, ProbeFailure | None]:
        """Write one record within the load's timeout. Return the HTTP status, and the failure or None."""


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
        writer: RecordWriter | None = None,
        key: str = "",
        response_checker: ResponseChecker | None = None,
    ) -> None:
        """Create a generator, which sends nothing until `run` is called.

        Args:
            on_result: Called once for each request, when the request has ended.
            has_lease: Returns whether this machine holds a lease, the cluster leader's time-limited permission to send
                loads. No request is sent without a lease.
            writer: The object that performs a write in place of each request, if the load's writes are verified later.
            key: The load's unique ID, which is needed to obtain its secrets.
            response_checker: The checker of the HTTP responses. The default is one that never gets a baseline.
        """
        self._load = load
        self._on_result = on_result
        self._has_lease = has_lease
        self._writer = writer
        self._response_checker = response_checker or ResponseChecker()
        self._needs_preparation = bool(load.login or load.secret_names())
        self._session: HttpSession | None = None
        if writer is None and load.url is not None:
            self._session = HttpSession(
                load.request_plan(), access, partial(fetch_secrets, access, key), reuse="pool", default_headers=_HEADERS
            )
        self._client = ServiceClient(access)
        self._request_id_prefix = f"raftchaos-{secrets.token_hex(4)}"
        self._cached_lookup: _DnsLookup | None = None
        self._open_requests: dict[int, float | None] = {}
        """The scheduled time of each open request by its number, or None while the request waits for the login."""
        self._setup_failure: ProbeFailure | None = None  # If this is set, no request can be sent.
        self._last_unsent_reason: ProbeFailure | None = None
        self.unsent_counts: Counter[ProbeFailure] = Counter()
        """The number of requests that this machine did not send, by reason.

        These requests do not count as failures of the service.
        """

    async def run(self, stop: asyncio.Event) -> None:
        """Send requests until `stop` is set, and then wait until every open request has ended."""
        try:
            if self._session is not None and self._session.plan.origin.startswith("https:"):
                await self._session.client.tls_context(self._load)
        except ProbeUnavailableError as error:
            self._setup_failure = error.failure
        try:
            async with asyncio.TaskGroup() as group:
                scheduler = group.create_task(self._schedule_requests(group))
                await stop.wait()
                scheduler.cancel()
        finally:
            if self._session is not None:
                await self._session.close()

    def open_request_ages(self) -> list[float]:
        """Return the seconds that each open request has waited since its scheduled time."""
        now = asyncio.get_running_loop().time()
        return [now - scheduled_at for scheduled_at in self._open_requests.values() if scheduled_at is not None]

    async def _schedule_requests(self, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        rate = self._load.requests_per_second
        # A node that was resting asks for its lease only when the load is assigned to it.
        give_up_at = loop.time() + _FIRST_LEASE_TIMEOUT_SECONDS
        while not self._has_lease() and loop.time() < give_up_at:  # noqa: ASYNC110 - the wait is short and bounded
            await asyncio.sleep(_FIRST_LEASE_POLL_SECONDS)
        started_at = loop.time()
        request_number = 0
        while True:
            scheduled_at = started_at + request_due_seconds(request_number, rate)
            await asyncio.sleep(scheduled_at - loop.time())
            delay = loop.time() - scheduled_at
            if delay > _MAX_SEND_DELAY_SECONDS:
                missed_count = max(1, int(delay * rate))
                self.unsent_counts[SenderOverloaded()] += missed_count
                request_number += missed_count
                continue
            if self._setup_failure or not self._has_lease():
                self.unsent_counts[self._setup_failure or SenderWithoutLease()] += 1
            elif len(self._open_requests) < MAX_OPEN_LOAD_REQUESTS:
                self._open_requests[request_number] = None
                group.create_task(self._send(request_number, scheduled_at))
            else:
                self._on_result(RequestResult(scheduled_at, delay, 0, TooManyOpenRequests(MAX_OPEN_LOAD_REQUESTS)))
            request_number += 1

    def take_unsent_reason(self) -> ProbeFailure | None:
        """Return why the latest request since the last call was started but not sent, such as a failed login."""
        reason = self._last_unsent_reason
        self._last_unsent_reason = None
        return reason

    def _count_unsent(self, reason: ProbeFailure) -> None:
        self._last_unsent_reason = reason
        if reason in self.unsent_counts or len(self.unsent_counts) < _MAX_UNSENT_REASONS:
            self.unsent_counts[reason] += 1

    async def _send(self, request_number: int, scheduled_at: float) -> None:
        try:
            if self._needs_preparation:
                waited_seconds = await self._prepare()
                if waited_seconds > _MAX_SEND_DELAY_SECONDS + 1 / self._load.requests_per_second:
                    # Later requests have waited too. Sending them all at once could overload the service.
                    self.unsent_counts[SenderLoggingIn()] += 1
                    return
                scheduled_at += waited_seconds
            self._open_requests[request_number] = scheduled_at
            result = await self._measure(request_number, scheduled_at)
        except ProbeUnavailableError as error:
            self._count_unsent(error.failure)
        else:
            self._on_result(result)
        finally:
            del self._open_requests[request_number]

    async def _prepare(self) -> float:
        """Wait for the secrets and the login, and return the seconds that this took. They are not part of the latency.

        Raises:
            ProbeUnavailableError: The request cannot be sent.
        """
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        if self._writer is not None:
            await self._writer.prepare()
        elif self._session is not None:
            await self._session.prepare(self._load.timeout_seconds)
        if not self._has_lease():
            raise ProbeUnavailableError(SenderWithoutLease())
        return loop.time() - started_at

    async def _measure(self, request_number: int, scheduled_at: float) -> RequestResult:
        """Send a request and return its result. Raises ProbeUnavailableError if this machine is to blame."""
        status = 0
        failure: ProbeFailure | None = None
        seconds_held_open = 0.0
        if self._writer is not None:
            status, failure = await self._writer.write()
        elif self._session is not None:
            status, failure = await self._send_http(self._session, request_number, scheduled_at)
        else:
            try:
                async with asyncio.timeout_at(scheduled_at + self._load.timeout_seconds) as deadline:
                    seconds_held_open = await self._check_tcp(deadline)
            except TimeoutError:
                failure = ResponseTimeout(self._load.timeout_seconds)
            except OSError as error:
                if local_failure := self._client.local_failure(error):
                    raise ProbeUnavailableError(local_failure) from None
                failure = connect_failure(error)
            except ValueError as error:  # The host name cannot be encoded.
                failure = request_failure(error)
        latency_seconds = asyncio.get_running_loop().time() - scheduled_at - seconds_held_open
        return RequestResult(scheduled_at, latency_seconds, status, failure)

    async def _send_http(
        self, session: HttpSession, request_number: int, scheduled_at: float
    ) -> tuple[int, ProbeFailure | None]:
        iteration = session.begin()
        expect = self._load.expect
        check = ExpectationCheck(self._response_checker, len(session.plan.requests), expect)
        failure: ProbeFailure | None
        try:
            async with asyncio.timeout_at(scheduled_at + self._load.timeout_seconds):
                failure = await iteration.run(check, request_id=f"{self._request_id_prefix}-{request_number}")
        except TimeoutError:
            failure = iteration.name_request(ResponseTimeout(self._load.timeout_seconds))
        if failure is None and expect is not None:
            failure = check_latency(expect.max_latency_ms, 1000 * (asyncio.get_running_loop().time() - scheduled_at))
        return iteration.status, failure

    async def _check_tcp(self, deadline: asyncio.Timeout) -> float:
        """Connect to the service, and return how many seconds the connection was then held open.

        The connection is held open briefly to detect a proxy that accepts connections and immediately closes them. That
        time is not part of the service's latency.
        """
        now = asyncio.get_running_loop().time()
        if self._cached_lookup is None or now - self._cached_lookup.started_at > DNS_CACHE_SECONDS:
            host, port = parse_address(self._load.address or "")
            self._cached_lookup = _DnsLookup(now, asyncio.ensure_future(self._client.resolve(host, port)))
        addresses = await shielded(self._cached_lookup.addresses)
        return await self._client.check_addresses(addresses, deadline)
