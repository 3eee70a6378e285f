"""On each node, `TrialRelay` sends the proxies' reports to the leader and passes its assignments to the proxies.
Nothing is acknowledged or resent: a lost report only costs some evidence, and an assignment expires by itself.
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

_INTERVAL: Final = 0.25

LOGGER = logging.getLogger(__name__)


class SearchReport(Message, frozen=True):
    """A node's observations for one task since its previous report."""

    task: str
    incarnation: Count
    seen: Seen


class Dealt(Message, frozen=True):
    """The leader's reply to a trial report."""

    task: str
    term: Count
    deal: Deal


class Tickets:
    """Relays reports and assignments between this node's proxies and the leader while a search is active here."""

    def __init__(self, peer: ThisPeer, proxy: ProxyControl) -> None:
        self._peer = peer
        self._proxy = proxy
        self._runs: dict[str, RunId] = {}  # This and the next three are keyed by task.
        self._deals: dict[str, Deal] = {}  # The newest assignment waits here for the proxies.
        # These trials were replaced before they reached the proxies.
        self._unused: dict[str, tuple[int, ...]] = {}
        self._untold: dict[str, Seen] = {}
        self._known: object = None  # This detects cheaply that the runs have not changed.
        self._wake = asyncio.Event()
        peer.mailbox.register(Dealt, self._on_dealt)
        peer.log.on_applied(self._look)

    async def run(self) -> None:
        """Send reports and deliver assignments, until canceled."""
        next_report_at = 0.0
        while True:
            self._wake.clear()
            report_is_due = self._peer.clock.boot() >= next_report_at
            if report_is_due:
                next_report_at = self._peer.clock.boot() + _INTERVAL
            for task, run in self._runs.items():
                if report_is_due or task in self._deals:
                    await self._exchange(run)
                if report_is_due:
                    self._report(task)
            await woken(self._wake, max(next_report_at - self._peer.clock.boot(), 0.001) if self._runs else None)

    def _look(self) -> None:
        state = self._peer.state
        if state.runs is self._known:
            return
        self._known = state.runs
        runs = {
            run_id.task: run_id
            for run_id, run in state.runs.items()
            if (run.node, run.incarnation, run.status) == (self._peer.name, self._peer.incarnation, RunStatus.ACTIVE)
            and state.tasks[run_id.task].orchestration.explore is not None
            and not state.tasks[run_id.task].orchestration.one_by_one
        }
        if runs != self._runs:
            self._runs = runs
            self._deals = {task: assignment for task, assignment in self._deals.items() if task in runs}
            self._unused = {task: numbers for task, numbers in self._unused.items() if task in runs}
            self._untold = {task: report for task, report in self._untold.items() if task in runs}
            self._wake.set()

    async def _exchange(self, run: RunId) -> None:
        try:
            report = await self._proxy.exchange(f"{run}#0", self._deals.pop(run.task, None))
        except RaftchaosError as error:  # The executor notices if the data plane has lost the run.
            LOGGER.debug("the proxies sent no trial report for run=%s: %s", run, error)
            return
        report = replace(report, unused=report.unused + self._unused.pop(run.task, ()))
        unsent = self._untold.get(run.task)
        self._untold[run.task] = report if unsent is None else together([unsent, report])

    def _report(self, task: str) -> None:
        report = self._untold.pop(task, None)
        leader = self._peer.log.status().leader
        if report is not None and leader is not None:
            self._peer.mailbox.send(leader, SearchReport(task, self._peer.incarnation, report))

    def _on_dealt(self, sender: str, message: Dealt) -> None:
        status = self._peer.log.status()
        if (sender, message.term) == (status.leader, status.term) and message.task in self._runs:
            if (stale := self._deals.get(message.task)) is not None:  # A busy node receives several at once.
                numbers = (token.number for endpoint in stale.hands for token in endpoint.tickets)
                self._unused[message.task] = (*self._unused.get(message.task, ()), *numbers)
            self._deals[message.task] = message.deal
            self._wake.set()
