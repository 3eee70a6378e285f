"""The entry of a search for weak spots: the proxy in front of the service.

The entry attaches a *trial token* to some requests, the *participants*. The token names the faults that the other
proxies inject into that request. The entry reports the outcome of each participant, and counts all other requests by
endpoint. It removes tokens that come from outside, and never selects a health check.
"""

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

_COUNTED: Final = 1_000
"""The limit between two reports. Requests to further endpoints count as `OTHER`."""
_REPORTED: Final = 4 * limits.EXPLORE_ENDPOINTS
_CHECKS: Final = re.compile(
    rb"\n(?:%s:|user-agent: *(?:kube-probe|elb-healthchecker|googlehc|envoy/hc|consul health))"
    % PROBE_HEADER.lower().encode(),
    re.I,
).search
"""Finds the headers of probes and health checks. Failing those would distort a verdict, or get a server restarted or
taken out of service.
"""
_GRPC_HEALTH: Final = b"/grpc.health."


class _Others(Watcher):
    """Counts a request without a trial token when it ends."""

    __slots__ = ("_endpoint", "_entry")

    def __init__(self, entry: Entry, endpoint: str) -> None:
        self._entry = entry
        self._endpoint = endpoint

    def ended(self, status: int, seconds: float) -> None:
        counts_by_endpoint = self._entry.others
        counts = counts_by_endpoint.get(self._endpoint)
        if counts is None:
            counts = counts_by_endpoint.setdefault(
                self._endpoint if len(counts_by_endpoint) < _COUNTED else OTHER, [0, 0]
            )
        counts[0] += 1
        counts[1] += failed(status) or seconds > self._entry.late


class _Participant(Watcher):
    """Captures the start of the response to a request with a trial token, and records the trial's outcome."""

    __slots__ = ("_chunked", "_entry", "_heard", "_room", "apart", "began", "number")

    def __init__(self, entry: Entry, number: int, now: float, apart: bool) -> None:
        self._entry = entry
        self.number = number
        self.began = now
        self.apart = apart  # type: ignore[misc]
        self._heard = b""
        self._room = 0
        self._chunked = False

    def hear(self, exchange: Exchange, data: bytes) -> None:
        if self._heard:
            self._heard += data[: self._room - len(self._heard)]
        elif exchange.status:  # An interim response has no status.
            self._room = data.find(b"\r\n\r\n") + 4 + BEGINNING
            self._heard = data[: self._room]
            self._chunked = exchange.response is not None and exchange.response.chunked

    def ended(self, status: int, seconds: float) -> None:
        entry = self._entry
        if entry.open.pop(self.number, None) is None:  # The trial has already been reported as late.
            return
        result = Result.FAILED
        if not failed(status):
            result = body_says(self._heard, status=status, chunked=self._chunked, error_texts=entry.error_texts)
        if seconds > entry.late and result is not Result.FAILED:
            result = Result.LATE
        form = form_of(self._heard, status) if result is Result.LOOKS_WRONG else 0
        entry.ended.append(Ended(self.number, result, seconds * 1000, form))


class Entry(Fault):
    """The component of the `explore` fault that runs on the entry proxy."""

    def __init__(self, exploration: Exploration, codec: Member, seed: int) -> None:
        super().__init__(ProxyParameters(), seed)
        self._member = codec
        self._choosing = Choosing(exploration.customers_share, seed)
        self._until = 0.0  # The trial tokens expire at this time.
        self._patience = (exploration.late_ms or 1000 * limits.EXPLORE_PATIENCE) / 1000 + limits.EXPLORE_PATIENCE
        self.late = math.inf if exploration.late_ms is None else exploration.late_ms / 1000
        self.error_texts = [text.encode() for text in exploration.error_texts]
        self.open: dict[int, _Participant] = {}
        """The unfinished participants, by trial number."""
        self.ended: list[Ended] = []
        self.others: dict[str, list[int]] = {}
        """For each endpoint, the numbers of finished and of failed or late requests that had no token."""

    def exchange(self, assignment: Deal | None, now: float, sent_at: float) -> Seen:
        """Apply a new assignment, if any, and return the entry's part of the report. See `Explore.exchange`."""
        unused: list[int] = []
        if assignment is not None:
            unused = self._choosing.replace(assignment.hands)
            self._until = sent_at + limits.EXPLORE_TICKET_LIFE
        elif now >= self._until:
            unused = self._choosing.replace(())
        for participant in [
            participant for participant in self.open.values() if now - participant.began > self._patience
        ]:
            del self.open[participant.number]
            self.ended.append(Ended(participant.number, Result.LATE, (now - participant.began) * 1000))
        outcomes = self.ended
        self.ended = []
        oldest_open_trial = min(self.open, default=INTEGER)
        return Seen(
            ended=tuple(outcomes), unused=tuple(unused), endpoints=self._take_others(), open_from=oldest_open_trial
        )

    def _take_others(self) -> tuple[AtEndpoint, ...]:
        """Return and reset the counts of the busiest endpoints, with all others summed up as `OTHER`."""
        counts_by_endpoint = self.others
        self.others = {}
        remainder = [counts_by_endpoint.pop(OTHER)] if OTHER in counts_by_endpoint else []
        busiest = sorted(counts_by_endpoint.items(), key=lambda item: -item[1][0])
        remainder += [counts for _, counts in busiest[_REPORTED:]]
        reported = busiest[:_REPORTED]
        if remainder:
            reported.append((OTHER, [sum(column) for column in zip(*remainder, strict=True)]))
        return tuple(AtEndpoint(endpoint, *counts) for endpoint, counts in reported)

    def admit(self, request: Exchange | Call, now: float) -> None:
        """Remove foreign tokens from an incoming request, and attach a trial token if the request takes part."""
        request.head = head = self._member.removed(request.head)
        if head.upgrade or not head.plain or _is_check(head):
            return
        endpoint = endpoint_of(head.method, path_of(head))
        token = self._choosing.ticket(endpoint if now < self._until else "")
        if token is None:
            request.watcher = _Others(self, endpoint)
            return
        request.head = self._member.added(head, self._member.text(token))
        request.watcher = self.open[token.number] = _Participant(self, token.number, now, bool(token.faults))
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
