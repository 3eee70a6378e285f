"""Delivers the notices of the replicated state to one receiver, while this peer leads.

A notice is delivered, then a command records it. If the leader dies in between, the next one delivers it again under
the same id: at least once. A notice that fails does not hold up those behind it, nor a receiver that hangs or refuses
the other receivers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from raftchaos import limits
from raftchaos.clock import Backoff, Clock
from raftchaos.core.commands import NoticesDelivered, encode
from raftchaos.core.interfaces import ReplicatedLog
from raftchaos.core.measures.meter import Meter
from raftchaos.core.notices import Notice
from raftchaos.core.request_ids import RequestIds
from raftchaos.core.state import ClusterState
from raftchaos.notifiers.notifier import Notifier, NotSent

_NOTICE_RETRY_MOST: Final = 60.0

log = logging.getLogger(__name__)


class Courier:
    """Serves one receiver. `run` is its life; everything happens in the loop's thread."""

    def __init__(
        self,
        notifier: Notifier,
        *,
        replicated: ReplicatedLog,
        acting: Callable[[], bool],
        state: Callable[[], ClusterState],
        request_ids: RequestIds,
        clock: Clock,
        meter: Meter,
    ) -> None:
        """`acting` says whether this peer leads and has applied everything before its term."""
        self._notifier, self._log, self._acting, self._state = notifier, replicated, acting, state
        self._request_ids, self._clock, self._meter = request_ids, clock, meter
        self._wake = asyncio.Event()
        self._delivered: dict[str, None] = {}  # the receiver has them, and the state does not know it yet
        self._told: list[str] = []  # the notices of the last command
        self._told_at = float("-inf")  # and when
        self._tried = (0, 0)  # the place of the notice that was tried last
        self._backoff = Backoff(limits.NOTICE_RETRY, _NOTICE_RETRY_MOST)
        replicated.on_applied(self._wake.set)
        replicated.on_change(self._wake.set)

    async def run(self) -> None:
        """Delivers, until it is cancelled."""
        while True:
            self._wake.clear()
            notice = self._next() if self._acting() else None
            self._tell(more=notice is not None)
            if notice is not None:
                await self._deliver(notice)
            else:
                await self._rest()

    async def _rest(self) -> None:
        """Wait for something to do; repeat a command that was not seen applied."""
        try:
            async with asyncio.timeout(limits.PROPOSAL_PATIENCE if self._delivered else None):
                await self._wake.wait()
        except TimeoutError:
            return

    def _waiting(self) -> list[Notice]:
        """The notices that the state keeps for this receiver, oldest first."""
        name = self._notifier.name
        return [notice for notice in self._state().notices.values() if name in notice.waiting]

    def _next(self) -> Notice | None:
        """The notice to deliver now: the one after the last attempt, so that one that fails does not hold up others."""
        due = [notice for notice in self._waiting() if notice.id not in self._delivered]
        return next((notice for notice in due if notice.place > self._tried), due[0] if due else None)

    async def _deliver(self, notice: Notice) -> None:
        self._tried = notice.place
        try:
            await self._notifier.send(notice)
        except NotSent as error:
            self._meter.notified(self._notifier.type, "failed")
            wait = self._backoff.next()
            log.warning(
                "the notifier %s did not receive %s (%s): %s; trying again in %g s",
                self._notifier.name, notice.id, notice.kind, error, wait,
            )  # fmt: skip
            await asyncio.sleep(wait)
        else:
            self._backoff.reset()
            self._delivered[notice.id] = None
            self._meter.notified(self._notifier.type, "sent")

    def _tell(self, *, more: bool) -> None:
        """Propose that the state forgets the delivered notices: at once if no more are due, else now and then."""
        if not self._delivered:
            return
        waiting = {notice.id for notice in self._waiting()}
        self._delivered = {key: None for key in self._delivered if key in waiting}
        now = self._clock.boot()
        patience = limits.PROPOSAL_PATIENCE if more or self._told == list(self._delivered) else 0.0
        if not self._delivered or now - self._told_at < patience or not self._acting():
            return
        command = encode(NoticesDelivered(self._notifier.name, list(self._delivered)))
        if self._log.propose_as_leader(self._request_ids.next(), command, self._log.status().term):
            self._told, self._told_at = list(self._delivered), now
