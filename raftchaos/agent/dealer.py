"""Connects the search for weak spots to the cluster, on the leader and on the nodes.

On the leader, `SearchCoordinator` feeds the nodes' trial reports to a `SearchEngine`, answers each with an assignment
of new trials, and writes the findings to the log. An engine lives for one term; the next leader creates a new one from
the logged findings.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from raftchaos.agent.pauses import wait_for_event, watch_state
from raftchaos.agent.this_peer import PeerContext
from raftchaos.agent.tickets import AssignmentMessage, TrialReportMessage
from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.participants import may_assign_trials
from raftchaos.core.explore.retention import MIN_WRITE_INTERVAL_SECONDS, is_write_due
from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import EndSearch, LeaderCommand, RecordFindings, encode
from raftchaos.model.state.tasks import Task

_POLL_INTERVAL_SECONDS: Final = MIN_WRITE_INTERVAL_SECONDS / 4
_MIN_ASSIGNMENT_INTERVAL_SECONDS: Final = 0.1
"""Only the first of a burst of reports is answered, because a second assignment would replace the first unused."""

LOGGER = logging.getLogger(__name__)


@dataclass(slots=True)
class _ActiveSearch:
    """A search that this peer leads. Times are in seconds of its boot clock."""

    term: int
    engine: SearchEngine
    checked_at: float
    written_at: float
    dirty: bool = False
    """Whether the findings may have changed since they were last written."""
    next_assignment_at: dict[str, float] = field(default_factory=dict)


class SearchCoordinator:
    """Runs the searches while this peer is the leader, and is idle otherwise."""

    def __init__(self, peer: PeerContext, *, acting: Callable[[], bool]) -> None:
        """Create the coordinator. `acting` returns whether this peer leads and has applied all earlier findings."""
        self._peer = peer
        self._acting = acting
        self._searches: dict[str, _ActiveSearch] = {}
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
        if task.orchestration.explore is None or task.orchestration.is_sequential_exploration or not self._acting():
            return
        # The log's clock may be set back, and a search only measures durations, so it uses the boot clock.
        now = self._peer.clock.boot()
        with self._contain_errors(task.id):
            search = self._searches.get(task.id)
            if search is None or search.term != state.term:
                engine = SearchEngine(
                    task.orchestration.explore, task.orchestration.seed, state.term, task.searched.findings
                )
                search = self._searches[task.id] = _ActiveSearch(state.term, engine, now, now)
                self._wake.set()
            search.engine.on_report(int(now * 1000), sender, report.report)
            search.dirty = True
            due = now >= search.next_assignment_at.get(sender, now)
            if due and may_assign_trials(task, state.runs_of(task.id), int(self._peer.clock.wall() * 1000)):
                search.next_assignment_at[sender] = now + _MIN_ASSIGNMENT_INTERVAL_SECONDS
                self._peer.bus.send(
                    sender,
                    AssignmentMessage(task.id, search.term, search.engine.next_assignment(int(now * 1000), sender)),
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
            search.dirty = findings != task.searched.findings

    @contextmanager
    def _contain_errors(self, task: str) -> Iterator[None]:
        """End a search that raises an exception. A crash of the peer would repeat on each following leader."""
        try:
            yield
        except Exception:  # The peer must survive a bug in the search.
            LOGGER.exception("a bug in raftchaos ends the search of task=%s", task)
            self._propose(EndSearch(self._peer.state.term, task, run_reasons.DEFECT))

    def _propose(self, command: LeaderCommand) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), encode(command), command.term)
