"""The leader's part in searches for weak spots: it hears the nodes, deals tickets, and writes the findings to the log.

A search lives for one term. The next leader makes another one from what the log has.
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
_DEALS_APART: Final = 0.1  # seconds; of reports that come at once, only the first is answered, or its deal goes unused

LOGGER = logging.getLogger(__name__)


@dataclass(slots=True)
class _Led:
    """A search that this peer leads. Times are of its own clock, in seconds."""

    term: int
    search: Search
    looked_at: float
    written_at: float
    news: bool = False
    """Whether it has heard anything since its findings were written."""
    next_deal_at: dict[str, float] = field(default_factory=dict)


class Dealer:
    """Runs on every peer, acts on the leader."""

    def __init__(self, peer: ThisPeer, *, acting: Callable[[], bool]) -> None:
        """`acting` says whether this peer leads, and has applied all findings of earlier leaders."""
        self._peer, self._acting = peer, acting
        self._led: dict[str, _Led] = {}
        self._wake = wake_for(peer, lambda state: None)
        peer.mailbox.register(SearchReport, self._on_report)

    async def run(self) -> None:
        """Write findings until cancelled."""
        while True:
            self._wake.clear()
            state = self._peer.state
            term = state.term if self._acting() else None
            self._led = {key: led for key, led in self._led.items() if key in state.tasks and led.term == term}
            for key, led in self._led.items():
                with self._contained(key):
                    self._write(state.tasks[key], led)
            await woken(self._wake, _LOOK if self._led else None)

    def _on_report(self, sender: str, report: SearchReport) -> None:
        state = self._peer.state
        task, node = state.tasks.get(report.task), state.nodes.get(sender)
        if task is None or node is None or node.incarnation != report.incarnation or sender not in task.targets:
            return
        if task.orchestration.explore is None or task.orchestration.one_by_one or not self._acting():
            return
        # Not the clock of the log: that may be set back, and a search only measures spans of time.
        now = self._peer.clock.boot()
        with self._contained(task.id):
            led = self._led.get(task.id)
            if led is None or led.term != state.term:
                search = Search(task.orchestration.explore, task.orchestration.seed, state.term, task.searched.findings)
                led = self._led[task.id] = _Led(state.term, search, now, now)
                self._wake.set()
            led.search.hear(int(now * 1000), sender, report.seen)
            led.news = True
            due = now >= led.next_deal_at.get(sender, now)
            if due and may_deal(task, state.runs_of(task.id), int(self._peer.clock.wall() * 1000)):
                led.next_deal_at[sender] = now + _DEALS_APART
                self._peer.mailbox.send(sender, Dealt(task.id, led.term, led.search.deal(int(now * 1000), sender)))

    def _write(self, task: Task, led: _Led) -> None:
        now = self._peer.clock.boot()
        if not led.news or now - led.looked_at < WRITES_APART:
            return
        led.looked_at, led.news, findings = now, False, led.search.findings()
        if is_due(task, findings, now - led.written_at) and self._propose(RecordFindings(led.term, task.id, findings)):
            led.written_at = now
        else:
            led.news = findings != task.searched.findings

    @contextmanager
    def _contained(self, task: str) -> Iterator[None]:
        """A defect of a search ends that search. If it ended the peer, it would end each next leader, too."""
        try:
            yield
        except Exception:  # logged, and the search ends with it; the peer must not
            LOGGER.exception("a defect of raftchaos ends the search of task=%s", task)
            self._propose(EndSearch(self._peer.state.term, task, reasons.DEFECT))

    def _propose(self, command: LeaderCommand) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), encode(command), command.term)
