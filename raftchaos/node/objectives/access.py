"""Tests this peer's access to the servers of the objectives, and reports changes to the cluster.

Objectives with the same address and credentials share one test.

A peer that reports lost access gives its objectives to their other candidates, whose last test may be minutes old. It
therefore holds that report back until each of them has either confirmed its access or reported the loss as well. If the
server is down for all peers, the objectives stay where their readings and their last warnings are.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.results.collection import QueryProblem
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cluster.state.objectives import ObjectiveAccess, StoredObjective
from raftchaos.cluster.state_machine.commands import ReportObjectiveAccess
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records.record import pack
from raftchaos.node.context import PeerContext
from raftchaos.node.objectives.cluster_check import ClusterQueryChecker
from raftchaos.node.objectives.query_check import ACCESS_QUERY, find_access_failure, query_parameters
from raftchaos.node.wakeups import wait_for_state, watch_state
from raftchaos.probes.runtime.query_process import QueryProcess

log = logging.getLogger(__name__)

_TICK_SECONDS: Final = 1.0
_MIN_TEST_INTERVAL_SECONDS: Final = 15.0
_MAX_TEST_INTERVAL_SECONDS: Final = 600.0
"""A peer that only stands by tests so rarely that its query process is not running most of the time."""
_OUTAGE_TOLERANCE_SECONDS: Final = 45.0
"""Access counts as lost only after this time, so that a restart of Prometheus moves no objective."""
_COUNT_TOLERANCE: Final = 0.2
"""The share by which the number of series may change without a report, since each report is a write to the log."""
_MIN_COUNT_REPORT_INTERVAL_SECONDS: Final = 60.0


@dataclass
class ServerAccess:
    """The results of the access tests of one server. Times are on the boot clock."""

    can_query: bool | None = None
    """Whether the peer has access, or None while that is undecided."""
    tested_at: float | None = None
    failing_since: float | None = None
    is_being_tested: bool = False
    tested_revision: int = 0
    """The newest revision of the server's objectives at the last test. A secret often comes with a new objective."""
    is_asked_about: bool = False
    """Whether another peer has asked about the server since the last test began, and so may wait for a report."""
    confirmed_successors: frozenset[str] = frozenset()
    """The other candidates that have confirmed their access since the last test, if that test failed."""

    def record(self, now: float, *, has_succeeded: bool) -> None:
        """Take the result of a test into account."""
        self.tested_at = now
        self.is_being_tested = False
        if has_succeeded:
            self.can_query = True
            self.failing_since = None
        elif self.failing_since is None:
            self.failing_since = now
        elif now - self.failing_since >= _OUTAGE_TOLERANCE_SECONDS:
            self.can_query = False

    def is_due(self, now: float, revision: int, *, is_in_use: bool) -> bool:
        """Return whether to test again. Failed tests back off exponentially while no peer depends on them."""
        if self.is_being_tested:
            return False
        if self.tested_at is None or revision > self.tested_revision:
            return True
        if is_in_use or self.is_asked_about:
            interval = _MIN_TEST_INTERVAL_SECONDS
        elif self.failing_since is None:
            interval = _MAX_TEST_INTERVAL_SECONDS
        else:
            outage_seconds = self.tested_at - self.failing_since
            interval = min(max(outage_seconds, _MIN_TEST_INTERVAL_SECONDS), _MAX_TEST_INTERVAL_SECONDS)
        return now >= self.tested_at + interval


def needed_report(
    stored: StoredObjective, node: str, can_query: bool | None, series_count: int | None
) -> ObjectiveAccess | None:
    """Return what a node has to report about an objective, or None if the replicated state is accurate enough."""
    if can_query is None:
        return None
    is_count_outdated = series_count is not None and (
        stored.series_count is None or abs(series_count - stored.series_count) > _COUNT_TOLERANCE * stored.series_count
    )
    if can_query != (node in stored.candidates) or (can_query and is_count_outdated):
        return ObjectiveAccess(stored.name, stored.revision, can_query, series_count)
    return None


def active_objectives(peer: PeerContext) -> list[StoredObjective]:
    """Return the objectives whose queries may run. Until the peer has registered, its state may be long outdated."""
    if peer.node is None:
        return []
    return [stored for stored in peer.state.objectives.values() if not stored.is_suspended(peer.state.access)]


def _server_key(source: PrometheusSource) -> bytes:
    """Return a value that is equal for all sources with the same address and credentials."""
    return pack(replace(source, query=ACCESS_QUERY))


class AccessReporter:
    """Keeps this peer's entries among the candidates of the objectives up to date."""

    def __init__(
        self,
        peer: PeerContext,
        queries: QueryProcess,
        checker: ClusterQueryChecker,
        series_count: Callable[[StoredObjective], int | None],
    ) -> None:
        """Create the reporter. `series_count` returns None for an objective that this peer has not read."""
        self._peer = peer
        self._queries = queries
        self._checker = checker
        self._series_count = series_count
        self._servers: dict[bytes, ServerAccess] = {}
        self._next_count_report_at = 0.0
        checker.on_request(self._on_check_request)

    async def run(self) -> None:
        """Test and report until cancelled."""
        changed = watch_state(self._peer, lambda state: state.objectives)
        async with asyncio.TaskGroup() as tests:
            while True:
                await wait_for_state(changed, lambda: self._peer.state.objectives or self._servers)
                await asyncio.sleep(_TICK_SECONDS)
                objectives_by_server = self._objectives_by_server()
                self._servers = {key: self._servers.get(key, ServerAccess()) for key in objectives_by_server}
                reports = []
                for key, objectives in objectives_by_server.items():
                    self._start_test_if_due(tests, self._servers[key], objectives)
                    reports += self._needed_reports(self._servers[key], objectives)
                if reports:
                    await self._send(reports)

    def _on_check_request(self, source: PrometheusSource) -> None:
        if server := self._servers.get(_server_key(source)):
            server.is_asked_about = True

    def _objectives_by_server(self) -> dict[bytes, list[StoredObjective]]:
        objectives_by_server: dict[bytes, list[StoredObjective]] = {}
        for stored in active_objectives(self._peer):
            if stored.accepts_report_from(self._peer.name, self._peer.state.nodes):
                objectives_by_server.setdefault(_server_key(stored.source), []).append(stored)
        return objectives_by_server

    def _start_test_if_due(
        self, tests: asyncio.TaskGroup, server: ServerAccess, objectives: list[StoredObjective]
    ) -> None:
        revision = max(stored.revision for stored in objectives)
        is_in_use = any(stored.node == self._peer.name for stored in objectives)
        if server.is_due(self._peer.clock.boot(), revision, is_in_use=is_in_use):
            server.is_being_tested = True
            server.tested_revision = revision
            server.is_asked_about = False
            tests.create_task(self._test(server, objectives))

    async def _test(self, server: ServerAccess, objectives: list[StoredObjective]) -> None:
        """Test this peer's access. If that fails, ask the peers that could take over about theirs."""
        source = objectives[0].source
        parameters = query_parameters(replace(source, query=ACCESS_QUERY))
        has_succeeded = (
            not isinstance(parameters, QueryProblem) and await find_access_failure(self._queries, parameters) is None
        )
        tested_at = self._peer.clock.boot()
        if has_succeeded:
            server.confirmed_successors = frozenset()
        else:
            successors = {node for stored in objectives for node in self._successors(stored)}
            server.confirmed_successors = await self._checker.nodes_with_access(successors, source)
        server.record(tested_at, has_succeeded=has_succeeded)

    def _successors(self, stored: StoredObjective) -> set[str]:
        """Return the nodes to which an objective could move if this peer reported lost access."""
        if stored.node != self._peer.name:
            return set()
        return set(stored.live_candidates(self._peer.state.nodes)) - {self._peer.name}

    def _needed_reports(self, server: ServerAccess, objectives: list[StoredObjective]) -> list[ObjectiveAccess]:
        may_update_counts = self._peer.clock.boot() >= self._next_count_report_at
        reports = []
        for stored in objectives:
            if server.can_query is False and not self._successors(stored) <= server.confirmed_successors:
                continue
            series_count = self._series_count(stored) if may_update_counts or stored.series_count is None else None
            if report := needed_report(stored, self._peer.name, server.can_query, series_count):
                reports.append(report)
        return reports

    async def _send(self, reports: list[ObjectiveAccess]) -> None:
        self._next_count_report_at = self._peer.clock.boot() + _MIN_COUNT_REPORT_INTERVAL_SECONDS
        try:
            await self._peer.write(ReportObjectiveAccess(self._peer.name, self._peer.incarnation, reports))
        except RaftchaosError as error:
            log.debug("could not report the access to the objectives, and will try again: %s", error)
