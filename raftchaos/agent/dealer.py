"""The leader's part in searches for weak spots: it hears the nodes, deals tickets, and writes the findings to the log.

A search lives for one term. The next leader makes another one from what the log has.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raftchaos.agent.pauses import wake_for, woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.agent.tickets import Dealt, SearchReport
from raftchaos.core.commands import RecordFindings, encode
from raftchaos.core.exploring.nodes import may_deal
from raftchaos.core.exploring.search import Search
from raftchaos.core.exploring.writing import WRITES_APART, is_due
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import Findings

_LOOK: Final = WRITES_APART / 4


@dataclass(slots=True)
class _Led:
    """A search that this peer leads. Times are of its own clock, in seconds."""

    term: int
    search: Search
    looked_at: float
    written_at: float
    news: bool = False
    """Whether it has heard anything since its findings were written."""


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
                self._write(state.tasks[key], led)
            await woken(self._wake, _LOOK if self._led else None)

    def _on_report(self, sender: str, report: SearchReport) -> None:
        state = self._peer.state
        task, node = state.tasks.get(report.task), state.nodes.get(sender)
        if task is None or node is None or node.incarnation != report.incarnation or sender not in task.targets:
            return
        if task.orchestration.explore is None or not self._acting():
            return
        now = self._peer.clock.boot()
        led = self._led.get(task.id)
        if led is None or led.term != state.term:
            known = task.searched.findings
            search = Search(
                task.orchestration.explore, task.orchestration.seed, state.term, None if known == Findings() else known
            )
            led = self._led[task.id] = _Led(state.term, search, now, now)
            self._wake.set()
        # Not the clock of the log: that may be set back, and a search only measures spans of time.
        led.search.hear(int(now * 1000), sender, report.seen)
        led.news = True
        if may_deal(task, state.runs_of(task.id), int(self._peer.clock.wall() * 1000)):
            self._peer.mailbox.send(sender, Dealt(task.id, led.term, led.search.deal(int(now * 1000), sender)))

    def _write(self, task: Task, led: _Led) -> None:
        now = self._peer.clock.boot()
        if not led.news or now - led.looked_at < WRITES_APART:
            return
        led.looked_at, findings = now, led.search.findings()
        if is_due(task, findings, now - led.written_at):
            command = encode(RecordFindings(led.term, task.id, findings))
            if self._peer.log.propose_as_leader(self._peer.request_ids.next(), command, led.term):
                led.written_at, led.news = now, False
