"""A scan's view of the proxies: the faults that are active, and the calls that the proxies have seen."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.calls.destinations import destination_digest
from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, ProxyClient
from raftchaos.scan.evidence.timeline import Milestone, timeline
from raftchaos.scan.history.later_work import ExpectedWork
from raftchaos.scan.model.trace import (
    MAX_SOUGHT_VALUE_LENGTH,
    MAX_SOUGHT_VALUES,
    MIN_SOUGHT_VALUE_LENGTH,
    TrialFault,
    fault_id,
)
from raftchaos.scan.planning.background import BackgroundLog
from raftchaos.scan.planning.destinations import OWN_ADDRESS
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.results.finding_details import TimelineEvent

now: Final = SystemClock.boot
"""The function that returns the time on the clock with which the proxies stamp calls."""

_MAX_CALLS: Final = 100_000
"""The number of calls that are kept from one trial, which take about 40 MB."""
_FIRST_POLL_SECONDS: Final = 0.005
_MAX_POLL_SECONDS: Final = 0.1
"""The longest interval between polls for a condition.

Most waits end within milliseconds, so polling starts fast. It then slows down to leave the processor to the service.
"""
IDLE_POLL_SECONDS: Final = 0.4
"""The interval between polls in a wait without a condition.

Such polls only empty the proxies' buffers and renew the lease.
"""


@runtime_checkable
class FallibleSession(Protocol):
    """A session whose traffic passes through a relay of raftchaos, which may fail."""

    async def verify(self) -> None:
        """Raise `ScanStopped` unless the relay has worked until now."""


class Tracer:
    """Switches the faults of a session, and accumulates its trace. Its methods may raise `ScanEnded`."""

    def __init__(
        self,
        session: ScanSession,
        address_logs: Collection[AddressLog] = (),
        rate_limit: RateLimit | None = None,
        renew_token: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        self._session = session
        self.address_logs = set(address_logs)
        self._own_digests: set[str] = set()
        self._fault_numbers = itertools.count(1)
        self._faults: list[TrialFault] = []
        self._sought_values: tuple[str, ...] = ()
        self._calls: dict[int, Call] = {}
        self._milestones: list[Milestone] = []
        self._started_at = now()
        self._affected: dict[str, int] = {}
        self._effective_faults: set[str] = set()
        self.clients: dict[str, ProxyClient] = {}
        """The client of each proxy that has had a connection."""
        self.dropped_calls = 0
        self.background = BackgroundLog()
        self.expected_work = ExpectedWork()
        self.rate_limit = rate_limit or RateLimit()
        self._renew_token = renew_token
        self._open_connections: dict[str, tuple[int, ...]] = {}

    @property
    def sqlite_dependencies(self) -> set[str]:
        """The names of the dependencies that are SQLite files, and so have no connections."""
        return {name for name, client in self.clients.items() if client.protocol is CallProtocol.SQLITE}

    async def renew_token(self) -> bool:
        """Renew the login of the requests if that is due and no fault is active. Return whether the token is new."""
        return self._renew_token is not None and not self._faults and bool(await self._renew_token())

    async def inject(self, faults: Iterable[TrialFault]) -> list[TrialFault]:
        """Inject faults in addition to the active ones, and return them with the unique IDs that they were given.

        Raises:
            UsageError, FaultRefused: The proxies cannot inject one of them. The caller must revert the others.
        """
        injected = [replace(fault, id=fault_id(fault.type, next(self._fault_numbers))) for fault in faults]
        self._faults += injected
        await self.refresh()
        return injected

    async def revert(self, faults: Iterable[TrialFault]) -> None:
        reverted_ids = {fault.id for fault in faults}
        self._faults = [fault for fault in self._faults if fault.id not in reverted_ids]
        await self.refresh()

    async def revert_all(self) -> None:
        await self.revert(self._faults)

    async def look_for(self, values: Collection[str]) -> None:
        """Replace the values that give a call `has_request_data`, from the next `inject` or `refresh` on.

        Only the first `MAX_SOUGHT_VALUES` of a suitable length count. An empty collection ends the search.
        """
        suitable = (value for value in values if MIN_SOUGHT_VALUE_LENGTH <= len(value) <= MAX_SOUGHT_VALUE_LENGTH)
        self._sought_values = tuple(itertools.islice(suitable, MAX_SOUGHT_VALUES))

    async def refresh(self) -> None:
        """Fetch the calls that have started or changed."""
        trace = await self._session.exchange(self._faults, self._sought_values)
        self._affected.update(trace.affected)
        self._effective_faults.update(trace.effective_faults)
        self.dropped_calls += trace.dropped_calls
        for call in trace.calls:
            self.clients.setdefault(call.proxy, ProxyClient(call.proxy, CallProtocol.TCP))
            if call.id in self._calls or len(self._calls) < _MAX_CALLS:
                self._calls[call.id] = self._with_own_addresses(call)
            else:
                self.dropped_calls += 1
        self._learn_own_addresses(trace.destination_keys)
        self.clients.update((client.proxy, client) for client in trace.clients)
        self._open_connections = trace.open_connection_ids
        self.background.update(trace.calls, set(itertools.chain(*trace.open_connection_ids.values())))

    def _learn_own_addresses(self, keys: Collection[str]) -> None:
        """Recognize the new addresses of the flows, also in earlier calls: a mail may precede the response."""
        addresses = [address.encode() for log in self.address_logs for address in log.take_new()]
        if addresses:
            self._own_digests |= {destination_digest(bytes.fromhex(key), each) for key in keys for each in addresses}
            self._calls = {call.id: self._with_own_addresses(call) for call in self._calls.values()}

    def _with_own_addresses(self, call: Call) -> Call:
        if self._own_digests.isdisjoint(call.destinations):
            return call
        destinations = (OWN_ADDRESS if each in self._own_digests else each for each in call.destinations)
        return replace(call, destinations=tuple(destinations))

    async def verify(self) -> None:
        """Raise `ScanStopped` if a failure of raftchaos itself may explain what has been observed."""
        if isinstance(self._session, FallibleSession):
            await self._session.verify()

    def open_connections(self, dependency: str) -> tuple[int, ...]:
        """Return the numbers of the connections that were open at the latest refresh."""
        return self._open_connections.get(dependency, ())

    async def wait_until(self, condition: Callable[[], bool], timeout: float, *, usual_seconds: float = 0.0) -> bool:
        """Refresh the trace until a condition holds or `timeout` seconds have passed. Return whether it holds.

        Args:
            usual_seconds: How long the wait is expected to take. This spares the polls that would come too early.
        """
        deadline = now() + timeout
        interval = min(max(usual_seconds, _FIRST_POLL_SECONDS), _MAX_POLL_SECONDS)
        while not condition() and now() < deadline:
            await asyncio.sleep(min(interval, max(0.0, deadline - now())))
            interval = min(1.5 * interval, _MAX_POLL_SECONDS)
            await self.refresh()
        return condition()

    async def watch(self, seconds: float, unless: Callable[[], bool] = lambda: False) -> None:
        """Keep refreshing the trace for some time. Polling is slow, so `unless` suits a condition that rarely holds."""
        deadline = now() + seconds
        while (remaining := deadline - now()) > 0 and not unless():
            await asyncio.sleep(min(remaining, IDLE_POLL_SECONDS))
            await self.refresh()

    def count_missing_writes(self) -> int:
        """Return the number of usual writes that have not yet followed the good responses so far."""
        since = self.expected_work.since
        return 0 if since is None else self.expected_work.count_missing(self.calls_since(since))

    async def wait_for_later_work(self) -> None:
        """Wait until the usual writes have followed all good responses so far, or have stopped coming."""
        while missing_count := self.count_missing_writes():
            has_progressed = await self.wait_until(
                lambda: self.count_missing_writes() < missing_count, self.expected_work.timeout_seconds
            )
            if not has_progressed:
                break
        if (since := self.expected_work.since) is not None:
            self.expected_work.close(self.calls_since(since))

    def calls_since(self, start: float) -> list[Call]:
        """Return the calls that started at or after a time, in order."""
        return sorted((call for call in self._calls.values() if call.started_at >= start), key=lambda call: call.id)

    def calls_affected_by(self, fault: TrialFault) -> list[Call]:
        return [call for call in self._calls.values() if fault.id in call.fault_ids]

    def affected_calls(self) -> tuple[Call, ...]:
        """Return the calls that have met any fault, in order."""
        return tuple(call for call in self.calls_since(0.0) if call.fault_ids)

    def add_milestone(self, text: str, *, is_fault: bool = False, at: float | None = None) -> None:
        """Add an event that the proxies cannot see to the `timeline`. By default, it happens now."""
        self._milestones.append(Milestone(now() if at is None else at, text, is_fault))

    def timeline(self) -> tuple[TimelineEvent, ...]:
        """Return the calls and the milestones since `forget`, shortened for a report."""
        return timeline(self.calls_since(self._started_at), self._milestones, self._started_at)

    def has_affected_traffic(self, fault: TrialFault) -> bool:
        """Return whether a fault has affected a call, or has kept a new connection from reaching its first one."""
        if self._affected.get(fault.id, 0) > 0:
            return True
        # A client may wait for data that belongs to no call, such as the answer to PostgreSQL's request for TLS.
        is_hang = fault.type == "blackhole" and "call" not in fault.parameters
        connects = (call for call in self._calls.values() if call.kind is CallKind.CONNECT)
        return is_hang and self.has_had_effect(fault) and any(call.proxy == fault.proxy for call in connects)

    def has_had_effect(self, fault: TrialFault) -> bool:
        """Return whether a fault has affected anything, even if that was only an idle connection."""
        return fault.id in self._effective_faults

    @property
    def has_any_effect(self) -> bool:
        """Whether any fault since `forget` has affected anything."""
        return bool(self._effective_faults)

    def forget(self) -> None:
        """Discard the trace so far."""
        self._started_at = now()
        self._calls.clear()
        self.expected_work.clear()
        self._milestones.clear()
        self._affected.clear()
        self._effective_faults.clear()
