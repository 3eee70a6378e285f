"""A node's part in a search for weak spots: it tells the leader what its proxies have seen, and gives them the answer.

Nothing is acknowledged or repeated: a report that is lost costs some evidence, and a deal expires by itself.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from msgspec.structs import replace

from raftchaos.agent.pauses import woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.interfaces import ProxyControl
from raftchaos.core.tickets import Deal, Seen, together
from raftchaos.errors import RaftchaosError
from raftchaos.model.runs import RunId, RunStatus
from raftchaos.records.record import Count, Message

_INTERVAL: Final = 0.25  # seconds between two reports

LOGGER = logging.getLogger(__name__)


class SearchReport(Message, frozen=True):
    """What the proxies of a node have seen of a task since its last report."""

    task: str
    incarnation: Count
    seen: Seen


class Dealt(Message, frozen=True):
    """The leader's answer to a report."""

    task: str
    term: Count
    deal: Deal


class Tickets:
    """Runs on every peer, acts while a run of a search is active here."""

    def __init__(self, peer: ThisPeer, proxy: ProxyControl) -> None:
        self._peer, self._proxy = peer, proxy
        self._runs: dict[str, RunId] = {}  # by task, as the next three
        self._deals: dict[str, Deal] = {}  # the newest one, until the proxies have it
        self._unused: dict[str, tuple[int, ...]] = {}  # the tickets of those that they never got
        self._untold: dict[str, Seen] = {}
        self._known: object = None  # the runs of the state that was looked at last
        self._wake = asyncio.Event()
        peer.mailbox.register(Dealt, self._on_dealt)
        peer.log.on_applied(self._look)

    async def run(self) -> None:
        """Report and hand over deals until cancelled."""
        due = 0.0
        while True:
            self._wake.clear()
            reports = self._peer.clock.boot() >= due
            if reports:
                due = self._peer.clock.boot() + _INTERVAL
            for task, run in self._runs.items():
                if reports or task in self._deals:
                    await self._exchange(run)
                if reports:
                    self._report(task)
            await woken(self._wake, max(due - self._peer.clock.boot(), 0.001) if self._runs else None)

    def _look(self) -> None:
        state = self._peer.state
        if state.runs is self._known:
            return
        self._known = state.runs
        runs = {
            key.task: key
            for key, run in state.runs.items()
            if (run.node, run.incarnation, run.status) == (self._peer.name, self._peer.incarnation, RunStatus.ACTIVE)
            and state.tasks[key.task].orchestration.explore is not None
            and not state.tasks[key.task].orchestration.one_by_one
        }
        if runs != self._runs:
            self._runs = runs
            self._deals = {task: deal for task, deal in self._deals.items() if task in runs}
            self._unused = {task: numbers for task, numbers in self._unused.items() if task in runs}
            self._untold = {task: seen for task, seen in self._untold.items() if task in runs}
            self._wake.set()

    async def _exchange(self, run: RunId) -> None:
        try:
            seen = await self._proxy.exchange(f"{run}#0", self._deals.pop(run.task, None))
        except RaftchaosError as error:  # the executor notices if the process has lost the run
            LOGGER.debug("the proxies did not say what they have seen of run=%s: %s", run, error)
            return
        seen = replace(seen, unused=seen.unused + self._unused.pop(run.task, ()))
        before = self._untold.get(run.task)
        self._untold[run.task] = seen if before is None else together([before, seen])

    def _report(self, task: str) -> None:
        seen, leader = self._untold.pop(task, None), self._peer.log.status().leader
        if seen is not None and leader is not None:
            self._peer.mailbox.send(leader, SearchReport(task, self._peer.incarnation, seen))

    def _on_dealt(self, sender: str, message: Dealt) -> None:
        status = self._peer.log.status()
        if (sender, message.term) == (status.leader, status.term) and message.task in self._runs:
            if (stale := self._deals.get(message.task)) is not None:  # a busy node gets several at once
                numbers = (ticket.number for hand in stale.hands for ticket in hand.tickets)
                self._unused[message.task] = (*self._unused.get(message.task, ()), *numbers)
            self._deals[message.task] = message.deal
            self._wake.set()
