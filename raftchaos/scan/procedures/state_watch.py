"""Watches the data of a paused flow: its later reads, the rows, and the entries of the brokers."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

from raftchaos.probes.http.response import HttpResponse
from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.databases.broker import BrokerEntries, classify_entries, count_new_entries
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.databases.value_changes import response_changes, row_changes
from raftchaos.scan.history.later_state import LaterState, NewEntries, ValueChange
from raftchaos.scan.model.cases import Exemption
from raftchaos.scan.procedures.request import LaterRead
from raftchaos.scan.procedures.row_watch import RowWatch
from raftchaos.scan.proxies.tracer import Tracer, now

_UNAVAILABLE_STATUSES: Final = (
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.BAD_GATEWAY,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
)
"""The statuses of a read that say nothing about the data, and count as no response."""


@dataclass(frozen=True, kw_only=True)
class WatchedRun:
    """The result of a run of a flow or a request, with all that is needed to compare later runs with it."""

    state: LaterState = field(default_factory=LaterState)
    gap: Exemption | None = None
    """Why the run has not come to the place of the fault, or None if it has."""
    noisy_keys: frozenset[tuple[str, str]] = frozenset()
    """The `ValueChange.key` of each value that differs from one response to the next."""
    entry_counts: Counter[bytes] = field(default_factory=Counter)
    """The new entries of the brokers, by their keys."""
    sends_reads: bool = True
    """Whether the flow's later reads were sent ahead of it."""


class ValueWatch:
    """The responses and the rows before a fault, and the means to read them again."""

    def __init__(self, reads: Sequence[LaterRead], rows: RowReader | None, timeout: float) -> None:
        self._reads = reads
        self._rows = rows
        self._timeout = timeout
        self._row_watch = RowWatch(None, {})
        self._first: Mapping[str, HttpResponse] = {}
        self._latest: Mapping[str, HttpResponse] = {}
        self._changes_without_login: list[ValueChange] = []
        self._periods: list[tuple[float, float]] = []

    async def start(self, *, may_lose_login: bool) -> None:
        """Read everything for the first time. If the login may get lost, also read how the data looks without it."""
        self._first = await self._fetch(self._reads)
        self._reads = [read for read in self._reads if read.name in self._first]
        if may_lose_login:
            self._changes_without_login = _changes(self._first, await self._fetch(self._reads, is_anonymous=True))
        self._row_watch = await RowWatch.start(self._rows)

    @property
    def read_count(self) -> int:
        return len(self._reads)

    @property
    def has_all_responses(self) -> bool:
        """Whether each read has had a response with data at the latest attempt."""
        return len(self._latest) == len(self._reads)

    async def read(self) -> LaterState:
        """Read everything again, and return a state that has only the changes since the start."""
        self._latest = await self._fetch(self._reads)
        rows = await self._row_watch.changes()
        return LaterState(
            changes=tuple(dict.fromkeys([*_changes(self._first, self._latest), *row_changes(rows)])),
            answered_reads=tuple(self._latest),
            read_stores=tuple(dict.fromkeys(dependency for dependency, _ in rows.tables)),
        )

    async def find_noise(self) -> frozenset[tuple[str, str]]:
        """Send the reads once more, and return the keys of the values that have changed since the latest `read`."""
        return frozenset(change.key for change in _changes(self._latest, await self._fetch(self._reads)))

    def shows_lost_login(self, changes: Collection[ValueChange], noisy_keys: Collection[tuple[str, str]]) -> bool:
        """Return whether each value that depends on the login has changed to what it was without one."""
        differences = [change for change in self._changes_without_login if change.key not in noisy_keys]
        # An old token may be refused in another way than a missing one.
        refused_keys = {change.key for change in changes if change.is_refusal}
        return bool(differences) and all(
            other.key in refused_keys or any(map(other.has_same_result, changes)) for other in differences
        )

    def may_have_caused(self, call: Call) -> bool:
        """Return whether a call has begun while one of the reads was in progress."""
        return any(start <= call.started_at <= end for start, end in self._periods)

    async def _fetch(self, reads: Sequence[LaterRead], *, is_anonymous: bool = False) -> dict[str, HttpResponse]:
        started_at = now()
        responses = {}
        for read in reads:
            response = await read.fetch(self._timeout, is_anonymous=is_anonymous)
            if response is not None and response.status not in _UNAVAILABLE_STATUSES:
                responses[read.name] = response
        self._periods.append((started_at, now()))
        return responses


def _changes(before: Mapping[str, HttpResponse], after: Mapping[str, HttpResponse]) -> list[ValueChange]:
    changes: list[ValueChange] = []
    for name, response in after.items():
        if name in before:
            changes += response_changes(name, before[name], response)
    return changes


class BrokerWatch:
    """The entries of each Redis before a request, and the means to count those that it has left."""

    def __init__(self, tracer: Tracer, rows: RowReader | None) -> None:
        self._servers = [name for name, client in tracer.clients.items() if client.protocol is CallProtocol.REDIS]
        self._rows = rows
        self._first: Mapping[str, BrokerEntries] = {}
        self.read_servers: list[str] = []
        self.entry_counts: Counter[bytes] = Counter()
        """The number of new entries by key, on the servers in `read_servers`, which were read both times.

        `finish` sets both attributes.
        """

    async def start(self) -> None:
        self._first = await self._read()

    async def finish(self, usual_counts: Counter[bytes]) -> NewEntries:
        """Return the entries that are new since the start, beyond those that a normal run leaves."""
        latest = await self._read()
        self.read_servers = [server for server in latest if server in self._first]
        for server in self.read_servers:
            self.entry_counts += count_new_entries(self._first[server], latest[server])
        return classify_entries(self.entry_counts - usual_counts)

    async def _read(self) -> dict[str, BrokerEntries]:
        entries_by_server = {}
        for server in self._servers:
            if self._rows is not None and (entries := await self._rows.broker_entries(server)) is not None:
                entries_by_server[server] = entries
        return entries_by_server
