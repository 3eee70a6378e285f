"""The reports in which each node tells the cluster of its warnings and its health.

A node sends its report to the leader when it changes materially, and otherwise twice a minute, as a kubelet does with
its status. Any other peer gets all reports from the leader in one message. While there is no leader, the voters stand
in for it. Only the Raft connections are used, and nothing is replicated.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from raftchaos.analytics.health import MIN_HEALTHY_SCORE
from raftchaos.analytics.results.views import Insight, NodeWarnings, ObjectiveSummary
from raftchaos.common import limits
from raftchaos.common.records.record import PeerMessage, pack, unpack
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event

CHECK_SECONDS: Final = 2.0
"""A node compares its state with its last report this often."""
REFRESH_SECONDS: Final = 30.0
"""A report is repeated after this time. One without warnings then costs about ten bytes a second on the network."""
MAX_AGE_SECONDS: Final = 2.5 * REFRESH_SECONDS
"""An older report says nothing about its node. One repetition may get lost."""
_TAKEOVER_SECONDS: Final = 0.3
"""The time that the nodes get to report after a change of leader, before their reports are used."""
_MATERIAL_SCORE_CHANGE: Final = 5.0
"""A health score moves by a few points with the load of its host."""
_MAX_RESPONSE_BYTES: Final = 2 * 1024 * 1024
"""The size of all reports in one message, which shares a connection with Raft. It allows some 2,000 warnings."""

log = logging.getLogger(__name__)


class ReportedWarnings(NamedTuple):
    """The latest report of another node."""

    warnings: NodeWarnings
    age_seconds: float
    """The time since it arrived at the peer that collects the reports."""


class HealthReport(PeerMessage, frozen=True):
    """The sender's `NodeWarnings`, encoded, so that the recipient can pass them on without reading them."""

    body: bytes


class HealthReportsRequest(PeerMessage, frozen=True):
    """A request for the reports that the recipient has."""

    id: str


class _AgedReport(NamedTuple):
    age_seconds: float
    body: bytes


class HealthReportsResponse(PeerMessage, frozen=True):
    """The current reports that the sender has, by node."""

    id: str
    reports: dict[str, _AgedReport]


class _ReceivedReport(NamedTuple):
    received_at: float
    body: bytes


class HealthReports:
    """Sends this node's reports, and keeps or fetches those of the other nodes."""

    def __init__(self, peer: PeerContext, describe: Callable[[], NodeWarnings]) -> None:
        """Create the exchange. `describe` returns the present warnings and health of this node."""
        self._peer = peer
        self._describe = describe
        self._leader: str | None = None
        self._leader_changed_at = -math.inf
        self._received: dict[str, _ReceivedReport] = {}
        self._send_at = -math.inf
        self._send_wake = asyncio.Event()
        self._fetch_task: asyncio.Task[Mapping[str, _AgedReport]] | None = None
        self._fetch_wake = asyncio.Event()
        self._response: HealthReportsResponse | None = None
        peer.bus.register(HealthReport, self._on_report)
        peer.bus.register(HealthReportsRequest, self._on_request)
        peer.bus.register(HealthReportsResponse, self._on_response)
        peer.log.on_change(self._on_change)

    async def run(self) -> None:
        """Send this node's reports until cancelled."""
        last_sent = None
        while True:
            recipients = [name for name in self._collectors() if name != self._peer.name]
            if recipients:
                report = self._describe()
                now = self._peer.clock.boot()
                if last_sent is None or now >= self._send_at or differs_materially(report, last_sent):
                    message = HealthReport(pack(report))
                    outcomes = [self._peer.bus.send(name, message) for name in recipients]
                    last_sent = report if any(outcomes) else None
                    self._send_at = now + REFRESH_SECONDS
            await wait_for_event(self._send_wake, CHECK_SECONDS if recipients else None)
            self._send_wake.clear()

    async def current(self) -> dict[str, ReportedWarnings]:
        """Return the nodes' reports by name, within `limits.HEALTH_REPORTS_TIMEOUT` seconds.

        A node is left out if its report is missing, invalid or too old, or if its connection has ended since.
        Concurrent callers share one request.
        """
        if self._fetch_task is None or self._fetch_task.done():
            self._fetch_task = asyncio.create_task(self._fetch())
        reports = {}
        for node, (age_seconds, body) in (await asyncio.shield(self._fetch_task)).items():
            try:
                warnings = unpack(body, NodeWarnings)
            except ValueError as error:
                log.debug("ignored the report of %s: %s", node, error)
                continue
            if warnings.node == node:  # A peer speaks only for its own node.
                reports[node] = ReportedWarnings(warnings, age_seconds)
        return reports

    def _collectors(self) -> tuple[str, ...]:
        """Return the peers that get the reports now."""
        status = self._peer.log.status()
        return tuple(status.quorum.reachable) if status.leader is None else (status.leader,)

    async def _settled_collectors(self) -> tuple[str, ...]:
        """Return the collectors, once the nodes have had time to report to them."""
        await asyncio.sleep(max(0.0, self._leader_changed_at + _TAKEOVER_SECONDS - self._peer.clock.boot()))
        return self._collectors()

    async def _fetch(self) -> Mapping[str, _AgedReport]:
        """Return the reports of a collector. If the leader is replaced meanwhile, its successor is asked."""
        request = HealthReportsRequest(self._peer.request_ids.next())
        asked = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.HEALTH_REPORTS_TIMEOUT):
                while (collectors := await self._settled_collectors()) and self._peer.name not in collectors:
                    if asked not in collectors and self._peer.bus.send(collectors[0], request):
                        asked = collectors[0]
                    await self._fetch_wake.wait()
                    self._fetch_wake.clear()
                    if self._response is not None and self._response.id == request.id:
                        return self._response.reports
        return self._kept_reports()

    def _kept_reports(self) -> dict[str, _AgedReport]:
        now = self._peer.clock.boot()
        return {
            node: _AgedReport(now - received_at, body)
            for node, (received_at, body) in self._received.items()
            if now - received_at <= MAX_AGE_SECONDS
        }

    def _on_change(self) -> None:
        """Forget the reports whose changes would no longer arrive, and repeat one that may have been lost."""
        leader = self._peer.log.status().leader
        if leader != self._leader:
            self._leader = leader
            self._leader_changed_at = self._peer.clock.boot()
            if leader not in (None, self._peer.name):
                self._received.clear()
        self._received = {node: kept for node, kept in self._received.items() if self._peer.log.is_connected(node)}
        self._send_at = -math.inf
        self._send_wake.set()
        self._fetch_wake.set()

    def _on_report(self, sender: str, message: HealthReport) -> None:
        self._received[sender] = _ReceivedReport(self._peer.clock.boot(), message.body)

    def _on_request(self, sender: str, message: HealthReportsRequest) -> None:
        reports = {**self._kept_reports(), self._peer.name: _AgedReport(0.0, pack(self._describe()))}
        self._peer.bus.send(sender, HealthReportsResponse(message.id, _within_size_limit(reports)))

    def _on_response(self, sender: str, message: HealthReportsResponse) -> None:
        self._response = message
        self._fetch_wake.set()


def _within_size_limit(reports: Mapping[str, _AgedReport]) -> dict[str, _AgedReport]:
    """Return the reports that fit into a response. The largest are left out, so one node cannot displace the others."""
    fitting = {}
    free_bytes = _MAX_RESPONSE_BYTES
    for node in sorted(reports, key=lambda node: len(reports[node].body)):
        free_bytes -= len(reports[node].body)
        if free_bytes >= 0:
            fitting[node] = reports[node]
    return fitting


def differs_materially(report: NodeWarnings, earlier: NodeWarnings) -> bool:
    """Return whether a report would change what is said or decided about its node, beyond the figures in its texts."""
    scores = (
        (report.health_score, earlier.health_score),
        (report.fault_free_health_score, earlier.fault_free_health_score),
    )
    return _conditions(report) != _conditions(earlier) or any(_has_moved(*pair) for pair in scores)


def _has_moved(score: float | None, earlier: float | None) -> bool:
    if score is None or earlier is None:
        return score != earlier
    has_crossed_limit = (score < MIN_HEALTHY_SCORE) != (earlier < MIN_HEALTHY_SCORE)
    return has_crossed_limit or abs(score - earlier) >= _MATERIAL_SCORE_CHANGE


def _conditions(report: NodeWarnings) -> tuple[object, ...]:
    return (
        report.is_analyst_down,
        report.has_traffic,
        report.has_forecasts,
        report.unknown_resources,
        report.saturated_resource and report.saturated_resource.metric,
        _warning_conditions(report.warnings),
        {insight.metric for insight in report.next_limits},
        report.collection,
        [_objective_condition(summary) for summary in report.objectives],
    )


def _warning_conditions(warnings: Iterable[Insight]) -> set[tuple[object, ...]]:
    return {(warning.metric, warning.status, warning.is_imminent) for warning in warnings}


def _objective_condition(summary: ObjectiveSummary) -> tuple[object, ...]:
    return (
        summary.name,
        summary.series_count,
        summary.warning_count,
        summary.unknown_counts,
        summary.problem,
        summary.worst and summary.worst.status,
    )
