"""Connects the search for weak spots to the cluster, on the leader and on the nodes.

A *search* (also called an exploration) tries combinations of faults to find *weak spots*: minimal sets of faults that
break a service. A *trial* is one request with a chosen set of faults, and an *assignment* holds the trials that a node
is to perform in the next few seconds. Each search belongs to a *task*, an accepted experiment. A *run* is a task's step
on one node. A *peer* is a running instance of raftchaos; the cluster records each peer as a *node*.

On the leader, `SearchCoordinator` feeds the nodes' trial reports to a `SearchEngine`, answers each report with a new
assignment, and writes the findings to the replicated log. An engine lives for one Raft term; the next leader creates a
new one from the logged findings.

On each node, `TrialRelay` sends the reports of the node's proxies to the leader and passes the leader's assignments to
those proxies. Nothing is acknowledged or resent: a lost report only costs some evidence, and an assignment expires by
itself.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from raftchaos.agent.context import PeerContext
from raftchaos.agent.wakeups import wait_for_event, watch_state
from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.messages import TOKEN_KEY_BYTES, Assignment, TokenKey, TrialReport, merge_reports
from raftchaos.core.explore.participants import may_assign_trials
from raftchaos.core.explore.retention import MIN_WRITE_INTERVAL_SECONDS, is_write_due
from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import EndSearch, LeaderCommand, RecordFindings, encode
from raftchaos.core.ports.components import ProxyControl
from raftchaos.errors import RaftchaosError
from raftchaos.model.state.runs import RunId, RunStatus
from raftchaos.model.state.tasks import Task
from raftchaos.records.record import Count, PeerMessage

_REPORT_INTERVAL_SECONDS: Final = 0.25
_MIN_WAIT_SECONDS: Final = 0.001  # The relay waits at least this long, even if a report is overdue.

_POLL_INTERVAL_SECONDS: Final = MIN_WRITE_INTERVAL_SECONDS / 4
_MIN_ASSIGNMENT_INTERVAL_SECONDS: Final = 0.1
"""The minimum time between two assignments for one node.

An assignment that was sent sooner would replace trials that the node has not performed yet.
"""

_KEY_DISTRIBUTION_SECONDS: Final = 2 * _REPORT_INTERVAL_SECONDS
"""The time between the first assignment with a new key and the first trial, in which every node learns the key."""

LOGGER = logging.getLogger(__name__)


class TrialReportMessage(PeerMessage, frozen=True):
    """A node's observations for one task since its previous report."""

    task: str
    incarnation: Count
    """The number that identifies the sending peer's current process. It changes whenever the peer restarts."""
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
        # The next four dictionaries are keyed by task ID.
        self._runs: dict[str, RunId] = {}
        # The newest assignment not yet passed to the proxies.
        self._pending_assignments: dict[str, Assignment] = {}
        # The identifying numbers of the trials whose assignment was replaced before it reached the proxies.
        self._skipped_trials: dict[str, tuple[int, ...]] = {}
        self._unsent_reports: dict[str, TrialReport] = {}
        # The last seen `state.runs`. Comparing by identity detects changes cheaply.
        self._last_runs: object = None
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
            timeout = max(next_report_at - self._peer.clock.boot(), _MIN_WAIT_SECONDS) if self._runs else None
            await wait_for_event(self._wake, timeout)

    def _refresh_runs(self) -> None:
        """Recompute this node's active search runs, and discard the data of tasks that no longer have one."""
        state = self._peer.state
        if state.runs is self._last_runs:
            return
        self._last_runs = state.runs
        runs = {
            run_id.task: run_id
            for run_id, run in state.runs.items()
            if (run.node, run.incarnation, run.status) == (self._peer.name, self._peer.incarnation, RunStatus.ACTIVE)
            and state.tasks[run_id.task].orchestration.explore is not None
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
        """Pass any pending assignment to the proxies, and add their report to the task's unsent report.

        The key `RUN#0` identifies the run's first fault, which performs the trials.
        """
        try:
            report = await self._proxy.exchange_trials(f"{run}#0", self._pending_assignments.pop(run.task, None))
        # No recovery is needed here. If the proxy process has lost the run, the component that injects faults reacts.
        except RaftchaosError as error:
            LOGGER.debug("the proxies sent no trial report for run=%s: %s", run, error)
            return
        report = replace(
            report, unused_trial_numbers=report.unused_trial_numbers + self._skipped_trials.pop(run.task, ())
        )
        unsent_report = self._unsent_reports.get(run.task)
        self._unsent_reports[run.task] = report if unsent_report is None else merge_reports([unsent_report, report])

    def _send_report(self, task: str) -> None:
        report = self._unsent_reports.pop(task, None)
        leader = self._peer.log.status().leader
        if report is not None and leader is not None:
            self._peer.bus.send(leader, TrialReportMessage(task, self._peer.incarnation, report))

    def _on_assignment(self, sender: str, message: AssignmentMessage) -> None:
        status = self._peer.log.status()
        if (sender, message.term) == (status.leader, status.term) and message.task in self._runs:
            replaced_assignment = self._pending_assignments.get(message.task)
            if replaced_assignment is not None:  # A busy node may receive several assignments at once.
                numbers = (token.number for endpoint in replaced_assignment.endpoints for token in endpoint.tokens)
                self._skipped_trials[message.task] = (*self._skipped_trials.get(message.task, ()), *numbers)
            self._pending_assignments[message.task] = message.assignment
            self._wake.set()


@dataclass(slots=True)
class _ActiveSearch:
    """A search that this peer coordinates. Times are in seconds since boot."""

    term: int
    engine: SearchEngine
    checked_at: float
    """The time at which the findings were last considered for writing to the log."""
    written_at: float
    """The time at which the findings were last written to the log."""
    dirty: bool = False
    """Whether the findings may have changed since they were last written."""
    next_assignment_at: dict[str, float] = field(default_factory=dict)
    """The earliest time at which each node may get its next assignment, by node name."""
    token_secret: bytes = field(default_factory=lambda: secrets.token_bytes(TOKEN_KEY_BYTES), repr=False)
    """The secret that signs trial tokens. It is never stored, and so ends with this leader's term."""
    key_first_sent_at: float | None = None

    def next_assignment(self, now: float, node: str) -> Assignment:
        """Return a node's next assignment, which holds only the key for tokens while that key is new."""
        if self.key_first_sent_at is None:
            self.key_first_sent_at = now
        key = TokenKey(self.token_secret, age=now - self.key_first_sent_at)
        if key.age < _KEY_DISTRIBUTION_SECONDS:
            return Assignment(key=key)
        return replace(self.engine.next_assignment(int(now * 1000), node), key=key)


class SearchCoordinator:
    """Runs the searches while this peer is the leader, and is idle otherwise."""

    def __init__(self, peer: PeerContext, *, acting: Callable[[], bool]) -> None:
        """Create the coordinator.

        Args:
            peer: The context of this peer.
            acting: Returns whether this peer is the leader and has applied the log entries of all earlier leaders.
        """
        self._peer = peer
        self._acting = acting
        self._searches: dict[str, _ActiveSearch] = {}
        # Set only when the Raft term or status changes.
        self._wake = watch_state(peer, lambda state: None)
        peer.bus.register(TrialReportMessage, self._on_report)

    async def run(self) -> None:
        """Write the findings of all searches to the log, until canceled."""
        while True:
            self._wake.clear()
            state = self._peer.state
            term = state.term if self._acting() else None
            self._searches = {
                task_id: search
                for task_id, search in self._searches.items()
                if task_id in state.tasks and search.term == term
            }
            for task_id, search in self._searches.items():
                with self._contain_errors(task_id):
                    self._write_findings(state.tasks[task_id], search)
            await wait_for_event(self._wake, _POLL_INTERVAL_SECONDS if self._searches else None)

    def _on_report(self, sender: str, report: TrialReportMessage) -> None:
        state = self._peer.state
        task = state.tasks.get(report.task)
        node = state.nodes.get(sender)
        if task is None or node is None or node.incarnation != report.incarnation or sender not in task.targets:
            return
        if task.orchestration.explore is None or not self._acting():
            return
        # A search only measures durations, so it uses the time since boot. The wall clock may be set back.
        now = self._peer.clock.boot()
        with self._contain_errors(task.id):
            search = self._searches.get(task.id)
            if search is None or search.term != state.term:
                engine = SearchEngine(
                    task.orchestration.explore, task.orchestration.seed, state.term, task.exploration_progress.findings
                )
                search = self._searches[task.id] = _ActiveSearch(state.term, engine, now, now)
                self._wake.set()
            search.engine.on_report(int(now * 1000), sender, report.report)
            search.dirty = True
            is_assignment_due = now >= search.next_assignment_at.get(sender, now)
            if is_assignment_due and may_assign_trials(
                task, state.runs_of(task.id), int(self._peer.clock.wall() * 1000)
            ):
                search.next_assignment_at[sender] = now + _MIN_ASSIGNMENT_INTERVAL_SECONDS
                self._peer.bus.send(
                    sender, AssignmentMessage(task.id, search.term, search.next_assignment(now, sender))
                )

    def _write_findings(self, task: Task, search: _ActiveSearch) -> None:
        now = self._peer.clock.boot()
        if not search.dirty or now - search.checked_at < MIN_WRITE_INTERVAL_SECONDS:
            return
        search.checked_at = now
        search.dirty = False
        findings = search.engine.findings()
        if is_write_due(task, findings, now - search.written_at) and self._propose(
            RecordFindings(search.term, task.id, findings)
        ):
            search.written_at = now
        else:
            search.dirty = findings != task.exploration_progress.findings

    @contextmanager
    def _contain_errors(self, task: str) -> Iterator[None]:
        """Catch any exception in the `with` block, and respond by ending the task's search.

        An uncaught exception would crash this peer, and then each peer that takes over as leader.
        """
        try:
            yield
        except Exception:  # The peer must survive a bug in the search.
            LOGGER.exception("a bug in raftchaos has stopped the search of task=%s", task)
            self._propose(EndSearch(self._peer.state.term, task, run_reasons.INTERNAL_ERROR))

    def _propose(self, command: LeaderCommand) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), encode(command), command.term)
