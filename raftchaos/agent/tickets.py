"""On each node, `TrialRelay` sends the proxies' reports to the leader and passes its assignments to the proxies.
Nothing is acknowledged or resent: a lost report only costs some evidence, and an assignment expires by itself.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from msgspec.structs import replace

from raftchaos.agent.pauses import wait_for_event
from raftchaos.agent.this_peer import PeerContext
from raftchaos.core.explore.messages import Assignment, TrialReport, merge_reports
from raftchaos.core.ports.components import ProxyControl
from raftchaos.errors import RaftchaosError
from raftchaos.model.state.runs import RunId, RunStatus
from raftchaos.records.record import Count, PeerMessage

_REPORT_INTERVAL_SECONDS: Final = 0.25

LOGGER = logging.getLogger(__name__)


class TrialReportMessage(PeerMessage, frozen=True):
    """A node's observations for one task since its previous report."""

    task: str
    incarnation: Count
    report: TrialReport


class AssignmentMessage(PeerMessage, frozen=True):
    """The leader's reply to a trial report."""

    task: str
    term: Count
    assignment: Assignment


class TrialRelay:
    """Relays reports and assignments between this node's proxies and the leader while a search is active here."""

    def __init__(self, peer: PeerContext, proxy: ProxyControl) -> None:
        self._peer = peer
        self._proxy = proxy
        self._runs: dict[str, RunId] = {}  # This and the next three are keyed by task.
        self._pending_assignments: dict[str, Assignment] = {}  # The newest assignment waits here for the proxies.
        # These trials were replaced before they reached the proxies.
        self._skipped_trials: dict[str, tuple[int, ...]] = {}
        self._unsent_reports: dict[str, TrialReport] = {}
        self._last_runs: object = None  # This detects cheaply that the runs have not changed.
        self._wake = asyncio.Event()
        peer.bus.register(AssignmentMessage, self._on_assignment)
        peer.log.on_applied(self._refresh_runs)

    async def run(self) -> None:
        """Send reports and deliver assignments, until canceled."""
        next_report_at = 0.0
        while True:
            self._wake.clear()
            report_is_due = self._peer.clock.boot() >= next_report_at
            if report_is_due:
                next_report_at = self._peer.clock.boot() + _REPORT_INTERVAL_SECONDS
            for task, run in self._runs.items():
                if report_is_due or task in self._pending_assignments:
                    await self._exchange(run)
                if report_is_due:
                    self._send_report(task)
            await wait_for_event(
                self._wake, max(next_report_at - self._peer.clock.boot(), 0.001) if self._runs else None
            )

    def _refresh_runs(self) -> None:
        state = self._peer.state
        if state.runs is self._last_runs:
            return
        self._last_runs = state.runs
        runs = {
            run_id.task: run_id
            for run_id, run in state.runs.items()
            if (run.node, run.incarnation, run.status) == (self._peer.name, self._peer.incarnation, RunStatus.ACTIVE)
            and state.tasks[run_id.task].orchestration.explore is not None
            and not state.tasks[run_id.task].orchestration.is_sequential_exploration
        }
        if runs != self._runs:
            self._runs = runs
            self._pending_assignments = {
                task: assignment for task, assignment in self._pending_assignments.items() if task in runs
            }
            self._skipped_trials = {task: numbers for task, numbers in self._skipped_trials.items() if task in runs}
            self._unsent_reports = {task: report for task, report in self._unsent_reports.items() if task in runs}
            self._wake.set()

    async def _exchange(self, run: RunId) -> None:
        try:
            report = await self._proxy.exchange_trials(f"{run}#0", self._pending_assignments.pop(run.task, None))
        except RaftchaosError as error:  # The executor notices if the data plane has lost the run.
            LOGGER.debug("the proxies sent no trial report for run=%s: %s", run, error)
            return
        report = replace(report, unused=report.unused + self._skipped_trials.pop(run.task, ()))
        unsent = self._unsent_reports.get(run.task)
        self._unsent_reports[run.task] = report if unsent is None else merge_reports([unsent, report])

    def _send_report(self, task: str) -> None:
        report = self._unsent_reports.pop(task, None)
        leader = self._peer.log.status().leader
        if report is not None and leader is not None:
            self._peer.bus.send(leader, TrialReportMessage(task, self._peer.incarnation, report))

    def _on_assignment(self, sender: str, message: AssignmentMessage) -> None:
        status = self._peer.log.status()
        if (sender, message.term) == (status.leader, status.term) and message.task in self._runs:
            if (
                stale := self._pending_assignments.get(message.task)
            ) is not None:  # A busy node receives several at once.
                numbers = (token.number for endpoint in stale.endpoints for token in endpoint.tokens)
                self._skipped_trials[message.task] = (*self._skipped_trials.get(message.task, ()), *numbers)
            self._pending_assignments[message.task] = message.assignment
            self._wake.set()
