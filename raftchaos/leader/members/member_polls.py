"""Asks the other members how they are, answers such polls, and tracks which members have announced their departure.

`raftchaos.cluster.autopilot.members` explains why the leader polls before it changes the members.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.cluster.autopilot.members import Departure, MemberReport
from raftchaos.common.records.record import Count, PeerMessage
from raftchaos.node.context import PeerContext

POLL_TIMEOUT_SECONDS: Final = 0.5
"""A member that needs longer to answer would also be too slow for Raft's election timeout."""
RELOAD_SECONDS: Final = 60.0
"""The time for which a peer that has announced a reload is expected back."""


class MemberPoll(PeerMessage, frozen=True):
    """The leader's request for a `MemberReport`."""

    number: Count


class DepartureNotice(PeerMessage, frozen=True):
    """A peer's announcement that it is shutting down."""

    directory: str
    """The ID of the peer's data directory."""
    incarnation: Count
    departure: Departure


class _ReceivedNotice(NamedTuple):
    notice: DepartureNotice
    received_at: float


@dataclass(slots=True)
class _OpenPoll:
    awaited: set[str]
    reports: dict[str, MemberReport] = field(default_factory=dict)
    is_complete: asyncio.Event = field(default_factory=asyncio.Event)


class MemberPolls:
    """Both sides of the polls, and of the announcements of a stop or a reload."""

    def __init__(self, peer: PeerContext, has_ca_key: Callable[[], bool] = lambda: True) -> None:
        """Register the message handlers. `has_ca_key` returns the value for `MemberReport.has_ca_key`."""
        self.on_departure: Callable[[], None] = lambda: None
        """Called when a member has announced its departure."""
        self._peer = peer
        self._has_ca_key = has_ca_key
        self._own_notice: DepartureNotice | None = None
        self._notices: dict[str, _ReceivedNotice] = {}
        self._open_polls: dict[int, _OpenPoll] = {}
        self._last_number = 0
        peer.bus.register(MemberPoll, self._on_poll)
        peer.bus.register(MemberReport, self._on_report)
        peer.bus.register(DepartureNotice, self._on_notice)

    async def poll(self, names: Iterable[str]) -> dict[str, MemberReport]:
        """Return the reports of those members that answer within `POLL_TIMEOUT_SECONDS`, by name."""
        self._last_number += 1
        request = MemberPoll(self._last_number)
        poll = _OpenPoll(awaited={name for name in names if self._peer.bus.send(name, request)})
        if not poll.awaited:
            return {}
        self._open_polls[request.number] = poll
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_TIMEOUT_SECONDS):
                    await poll.is_complete.wait()
        finally:
            del self._open_polls[request.number]
        return poll.reports

    def announce(self, departure: Departure) -> None:
        """Tell all voters that this peer is shutting down, since any of them may be the next leader."""
        notice = DepartureNotice(self._peer.directory, self._peer.incarnation, departure)
        self._own_notice = notice
        self._on_notice(self._peer.name, notice)
        for voter in self._peer.log.status().quorum.voters:
            if voter != self._peer.name:
                self._peer.bus.send(voter, notice)

    def departures(self) -> dict[str, Departure]:
        """Return the members that have announced a departure, and have not started again since."""
        self._notices = {name: received for name, received in self._notices.items() if self._holds(name, received)}
        return {name: received.notice.departure for name, received in self._notices.items()}

    def _holds(self, name: str, received: _ReceivedNotice) -> bool:
        node = self._peer.state.nodes.get(name)
        notice = received.notice
        if node is None or (node.data_directory_id, node.incarnation) != (notice.directory, notice.incarnation):
            return False
        age = self._peer.clock.boot() - received.received_at
        return notice.departure is Departure.STOP or age < RELOAD_SECONDS

    def _on_notice(self, sender: str, notice: DepartureNotice) -> None:
        is_news = self.departures().get(sender) is not notice.departure
        self._notices[sender] = _ReceivedNotice(notice, self._peer.clock.boot())
        if is_news:
            self.on_departure()

    def _on_poll(self, sender: str, request: MemberPoll) -> None:
        if self._own_notice is not None:  # The sender may have missed it, for example because it was no voter yet.
            self._peer.bus.send(sender, self._own_notice)
        status = self._peer.log.status()
        report = MemberReport(
            poll=request.number,
            applied_index=status.applied_index,
            can_vote=not (status.disk_full or status.recovering),
            has_ca_key=self._has_ca_key(),
        )
        self._peer.bus.send(sender, report)

    def _on_report(self, sender: str, report: MemberReport) -> None:
        poll = self._open_polls.get(report.poll)
        if poll is None:
            return
        poll.reports[sender] = report
        if poll.awaited <= poll.reports.keys():
            poll.is_complete.set()
