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

from raftchaos.agent.pauses import wake_for, woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.agent.tickets import Dealt, SearchReport
from raftchaos.core import reasons
from raftchaos.core.commands import EndSearch, LeaderCommand, RecordFindings, encode
from raftchaos.core.exploring.nodes import may_deal
from raftchaos.core.exploring.search import Search
from raftchaos.core.exploring.writing import WRITES_APART, is_due
from raftchaos.model.tasks import Task

_LOOK: Final = WRITES_APART / 4
_DEALS_APART: Final = 0.1
"""Only the first of a burst of reports is answered, because a second assignment would replace the first unused."""

LOGGER = logging.getLogger(__name__)


@dataclass(slots=True)
class _Led:
    """A search that this peer leads. Times are in seconds of its boot clock."""

    term: int
    search: Search
    looked_at: float
    written_at: float
    news: bool = False
    """Whether the findings may have changed since they were last written."""
    next_deal_at: dict[str, float] = field(default_factory=dict)


class Dealer:
    """Runs the searches while this peer is the leader, and is idle otherwise."""

    def __init__(self, peer: ThisPeer, *, acting: Callable[[], bool]) -> None:
        """Create the coordinator. `acting` returns whether this peer leads and has applied all earlier findings."""
        self._peer = peer
        self._acting = acting
        self._led: dict[str, _Led] = {}
        self._wake = wake_for(peer, lambda state: None)
        peer.mailbox.register(SearchReport, self._on_report)

    async def run(self) -> None:
        """Write the findings of all searches to the log, until canceled."""
        while True:
            self._wake.clear()
            state = self._peer.state
            term = state.term if self._acting() else None
            self._led = {
                task_id: search
                for task_id, search in self._led.items()
                if task_id in state.tasks and search.term == term
            }
            for task_id, search in self._led.items():
                with self._contained(task_id):
                    self._write(state.tasks[task_id], search)
            await woken(self._wake, _LOOK if self._led else None)

    def _on_report(self, sender: str, report: SearchReport) -> None:
        state = self._peer.state
        task = state.tasks.get(report.task)
        node = state.nodes.get(sender)
        if task is None or node is None or node.incarnation != report.incarnation or sender not in task.targets:
            return
        if task.orchestration.explore is None or task.orchestration.one_by_one or not self._acting():
            return
        # The log's clock may be set back, and a search only measures durations, so it uses the boot clock.
        now = self._peer.clock.boot()
        with self._contained(task.id):
            search = self._led.get(task.id)
            if search is None or search.term != state.term:
                engine = Search(task.orchestration.explore, task.orchestration.seed, state.term, task.searched.findings)
                search = self._led[task.id] = _Led(state.term, engine, now, now)
                self._wake.set()
            search.search.hear(int(now * 1000), sender, report.seen)
            search.news = True
            due = now >= search.next_deal_at.get(sender, now)
            if due and may_deal(task, state.runs_of(task.id), int(self._peer.clock.wall() * 1000)):
                search.next_deal_at[sender] = now + _DEALS_APART
                self._peer.mailbox.send(
                    sender, Dealt(task.id, search.term, search.search.deal(int(now * 1000), sender))
                )

    def _write(self, task: Task, search: _Led) -> None:
        now = self._peer.clock.boot()
        if not search.news or now - search.looked_at < WRITES_APART:
            return
        search.looked_at = now
        search.news = False
        findings = search.search.findings()
        if is_due(task, findings, now - search.written_at) and self._propose(
            RecordFindings(search.term, task.id, findings)
        ):
            search.written_at = now
        else:
            search.news = findings != task.searched.findings

    @contextmanager
    def _contained(self, task: str) -> Iterator[None]:
        """End a search that raises an exception. A crash of the peer would repeat on each following leader."""
        try:
            yield
        except Exception:  # The peer must survive a bug in the search.
            LOGGER.exception("a bug in raftchaos ends the search of task=%s", task)
            self._propose(EndSearch(self._peer.state.term, task, reasons.DEFECT))

    def _propose(self, command: LeaderCommand) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), encode(command), command.term)
