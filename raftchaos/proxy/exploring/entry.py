"""The entry of a search: it gives tickets to some requests, and reports what became of all."""

from __future__ import annotations

import math
import re
from typing import ClassVar, Final

from raftchaos import limits
from raftchaos.core.measures.cells import OTHER
from raftchaos.core.tickets import AtEndpoint, Deal, Ended, Result, Seen
from raftchaos.model.parameters.proxied import ProxyParameters
from raftchaos.model.weak_spots import PROBE_HEADER, Exploration
from raftchaos.proxy.calls import Call, Touch
from raftchaos.proxy.counts import endpoint_of, failed
from raftchaos.proxy.exploring.bodies import BEGINNING, body_says, form_of
from raftchaos.proxy.exploring.choosing import Choosing
from raftchaos.proxy.exploring.member import Member
from raftchaos.proxy.heads import RequestHead
from raftchaos.proxy.http1_messages import Exchange, Watcher
from raftchaos.proxy.matching import path_of
from raftchaos.proxy.toxic import Answer, Client, Fault, Toxic
from raftchaos.records.record import INTEGER

_COUNTED: Final = 1_000  # endpoints between two reports; requests of further ones count as OTHER
_REPORTED: Final = 4 * limits.EXPLORE_ENDPOINTS  # the busiest of them
_CHECKS: Final = re.compile(
    rb"\n(?:%s:|user-agent: *(?:kube-probe|elb-healthchecker|googlehc|envoy/hc|consul health))"
    % PROBE_HEADER.lower().encode(),
    re.I,
).search
"""No customers: if these fail, a verdict is wrong, or a server is restarted or taken out of service."""
_GRPC_HEALTH: Final = b"/grpc.health."


class _Others(Watcher):
    """The requests of one endpoint that have no ticket."""

    __slots__ = ("_endpoint", "_entry")

    def __init__(self, entry: Entry, endpoint: str) -> None:
        self._entry, self._endpoint = entry, endpoint

    def ended(self, status: int, seconds: float) -> None:
        counts = self._entry.others
        counted = counts.get(self._endpoint)
        if counted is None:
            counted = counts.setdefault(self._endpoint if len(counts) < _COUNTED else OTHER, [0, 0])
        counted[0] += 1
        counted[1] += failed(status) or seconds > self._entry.late


class _Participant(Watcher):
    """A request with a ticket."""

    __slots__ = ("_chunked", "_entry", "_heard", "_room", "apart", "began", "number")

    def __init__(self, entry: Entry, number: int, now: float, apart: bool) -> None:
        self._entry, self.number, self.began = entry, number, now
        self.apart = apart  # type: ignore[misc]
        self._heard, self._room, self._chunked = b"", 0, False

    def hear(self, exchange: Exchange, data: bytes) -> None:
        if self._heard:
            self._heard += data[: self._room - len(self._heard)]
        elif exchange.status:  # else it is an interim response
            self._room = data.find(b"\r\n\r\n") + 4 + BEGINNING
            self._heard = data[: self._room]
            self._chunked = exchange.response is not None and exchange.response.chunked

    def ended(self, status: int, seconds: float) -> None:
        entry = self._entry
        if entry.open.pop(self.number, None) is None:  # it was reported as late
            return
        result = Result.FAILED
        if not failed(status):
            result = body_says(self._heard, status=status, chunked=self._chunked, error_texts=entry.error_texts)
        if seconds > entry.late and result is not Result.FAILED:
            result = Result.LATE
        form = form_of(self._heard, status) if result is Result.LOOKS_WRONG else 0
        entry.ended.append(Ended(self.number, result, seconds * 1000, form))


class Entry(Fault):
    """The part of `explore` on the proxy in front of the service."""

    def __init__(self, exploration: Exploration, member: Member, seed: int) -> None:
        super().__init__(ProxyParameters(), seed)
        self._member = member
        self._choosing = Choosing(exploration.customers_share, seed)
        self._until = 0.0  # when the tickets expire
        self._patience = (exploration.late_ms or 1000 * limits.EXPLORE_PATIENCE) / 1000 + limits.EXPLORE_PATIENCE
        self.late = math.inf if exploration.late_ms is None else exploration.late_ms / 1000
        self.error_texts = [text.encode() for text in exploration.error_texts]
        self.open: dict[int, _Participant] = {}
        """By ticket."""
        self.ended: list[Ended] = []
        self.others: dict[str, list[int]] = {}
        """Requests without a ticket that have ended, and those of them that failed or were late, by endpoint."""

    def exchange(self, deal: Deal | None, now: float, dealt: float) -> Seen:
        """See `Explore.exchange`."""
        unused: list[int] = []
        if deal is not None:
            unused = self._choosing.replace(deal.hands)
            self._until = dealt + limits.EXPLORE_TICKET_LIFE
        elif now >= self._until:
            unused = self._choosing.replace(())
        for one in [one for one in self.open.values() if now - one.began > self._patience]:
            del self.open[one.number]
            self.ended.append(Ended(one.number, Result.LATE, (now - one.began) * 1000))
        ended, self.ended = self.ended, []
        open_from = min(self.open, default=INTEGER)
        return Seen(ended=tuple(ended), unused=tuple(unused), endpoints=self._take_others(), open_from=open_from)

    def _take_others(self) -> tuple[AtEndpoint, ...]:
        others, self.others = self.others, {}
        rest = [others.pop(OTHER)] if OTHER in others else []
        busiest = sorted(others.items(), key=lambda item: -item[1][0])
        rest += [counts for _, counts in busiest[_REPORTED:]]
        told = busiest[:_REPORTED] + [(OTHER, [sum(column) for column in zip(*rest, strict=True)])] * bool(rest)
        return tuple(AtEndpoint(endpoint, *counts) for endpoint, counts in told)

    def admit(self, request: Exchange | Call, now: float) -> None:
        """A request has come from outside, and the service has not seen it yet."""
        request.head = head = self._member.removed(request.head)
        if head.upgrade or not head.plain or _is_check(head):
            return
        endpoint = endpoint_of(head.method, path_of(head))
        ticket = self._choosing.ticket(endpoint if now < self._until else "")
        if ticket is None:
            request.watcher = _Others(self, endpoint)
            return
        request.head = self._member.added(head, self._member.text(ticket))
        request.watcher = self.open[ticket.number] = _Participant(self, ticket.number, now, bool(ticket.faults))
        self.effect.touch("participants")

    def toxic(self, position: int, client: Client, now: float) -> Toxic:
        return _EntryToxic(self)


def _is_check(head: RequestHead) -> bool:
    if isinstance(head.fields, bytes):
        return _CHECKS(head.fields) is not None
    return head.target.startswith(_GRPC_HEALTH) or any(_CHECKS(b"\n%s:%s" % field) for field in head.fields)


class _EntryToxic(Toxic):
    __slots__ = ("_entry",)

    http: ClassVar[bool] = True
    calls: ClassVar[bool] = True

    def __init__(self, entry: Entry) -> None:
        super().__init__()
        self._entry = entry

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        self._entry.admit(exchange, now)
        return None

    def call(self, call: Call, *, fresh: bool) -> Touch | None:
        if fresh:
            self._entry.admit(call, call.began)
        return None
