"""Follows the TCP connections of one instance, and counts their messages and HTTP requests. It performs no I/O.

A message ends with a segment that has the flag PSH, which TCP sets at the end of each write, and now and then within a
very long one. Its size comes from the sequence numbers, so it includes the segments before, but no retransmission.
"""

import functools
import re
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import islice
from typing import Final

from raftchaos.probes.results.service_activity import (
    HANDSHAKE_MS,
    PROMPT_CALL_MS,
    LinkActivity,
    LinkRole,
    MessageCount,
    RouteActivity,
    size_class,
)
from raftchaos.probes.service.ipc import MAX_COUNTED_LINKS, ReportRequest, TrafficReport
from raftchaos.probes.service.packets import ACK, FIN, PSH, RST, SYN, ConnectionKey, Segment
from raftchaos.probes.service.responses import Completeness, Response
from raftchaos.probes.service.routes import RouteNames

_REQUEST_LINE: Final = re.compile(rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) (?:https?://[^/ ]*)?(/[^ ?#;\r\n]*)")
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] (101|[2-9][0-9][0-9])")
"""The beginning of a final answer. Interim ones, such as 100 Continue, do not match."""
_FIRST_REDIRECT: Final = b"300"
_NOT_MODIFIED: Final = b"304"
_FIRST_SERVER_ERROR: Final = b"500"
_SWITCHING_PROTOCOLS: Final = b"101"
_STATUSES_WITHOUT_BODY: Final = (_SWITCHING_PROTOCOLS, b"204", _NOT_MODIFIED)
_HALF_CLOSE_SECONDS: Final = 0.1
"""A client that ends its stream this soon after its request may still be waiting for the answer."""

_HANDSHAKE_SECONDS: Final = HANDSHAKE_MS / 1000
_PROMPT_CALL_SECONDS: Final = PROMPT_CALL_MS / 1000
_HALF_SECOND: Final = 0.5
_SEQUENCE_MASK: Final = 2**32 - 1
_HALF_SEQUENCE_SPACE: Final = 2**31
"""A sequence number that is at least this far ahead of another lies before it (RFC 1982)."""
_FIRST_EPHEMERAL_PORT: Final = 32_768
_MAX_CONNECTIONS: Final = 50_000
_MAX_MESSAGE_KINDS: Final = 1_024
"""The most entries of all links' `messages` in one report, which bounds its size to about 10 KB."""

_cached_size_class: Final = functools.lru_cache(maxsize=16_384)(size_class)


class _Ending(Enum):
    SUCCESS = auto()
    DECLINED = auto()
    SERVER_ERROR = auto()
    CUT_OFF = auto()
    ABANDONED = auto()


@dataclass(slots=True)
class _Link:
    """A link, with its counts since the last report."""

    role: LinkRole
    port: int
    is_http: bool = False
    attempts: int = 0
    refused: int = 0
    longest_wait_seconds: float = 0.0
    abandoned_wait_seconds: float = 0.0
    messages: defaultdict[tuple[bool, int, bool], list[int]] = field(
        default_factory=lambda: defaultdict(lambda: [0, 0])
    )
    """The counts in both halves of the second, by direction, size class and whether they belong to a handshake."""


@dataclass(slots=True)
class _Request:
    route: str
    began_at: float
    calls_before: int
    """The number of calls to the dependency that the service had made when the request arrived."""
    is_head: bool
    has_prompt_call: bool = False


@dataclass(slots=True)
class _Route:
    """The requests of a route that have ended since the last report."""

    endings: Counter[_Ending] = field(default_factory=Counter)
    with_calls: int = 0
    with_prompt_calls: int = 0
    unverified: int = 0
    total_seconds: float = 0.0
    slowest_seconds: float = 0.0


@dataclass(slots=True)
class _Answer:
    """An answer that was counted as good at its status line, and that may still break off."""

    route: str
    ending: _Ending
    counted_in: _Route
    response: Response = field(default_factory=Response)


@dataclass(slots=True)
class _Stream:
    """The sending or the receiving direction of a connection."""

    next_sequence: int | None = None
    """The sequence number after the latest data, or None if nothing was seen yet."""
    message_bytes: int = 0
    """The size so far of a message whose last segment is still to come."""
    has_ended: bool = False


@dataclass(slots=True)
class _Connection:
    link: _Link
    handshake_ends_at: float
    first_sequence: int | None = None
    """The sequence number of the SYN, by which its retransmissions are recognized."""
    is_established: bool = True
    may_carry_requests: bool = False
    answer: _Answer | None = None
    """The latest answer to a client, until the next request shows that it was complete."""
    waiting_since: float | None = None
    """The time of the first message to a server that has sent nothing since."""
    sent: _Stream = field(default_factory=_Stream)
    received: _Stream = field(default_factory=_Stream)


class TrafficCounter:
    """Counts segments between two reports. All times are seconds on one monotonic clock."""

    def __init__(self, request: ReportRequest, now: float) -> None:
        self._listening_ports = set(request.listening_ports)
        self._settings = request
        self._dependency_link = _Link(LinkRole.DEPENDENCY, 0)
        self._links = {(LinkRole.DEPENDENCY, 0): self._dependency_link}
        self._connections: dict[ConnectionKey, _Connection] = {}
        self._pending: dict[ConnectionKey, _Request] = {}
        self._route_names = RouteNames()
        self._routes: defaultdict[str, _Route] = defaultdict(_Route)
        self._call_count = 0
        self._background_calls = 0
        self._reported_at = now
        self._is_incomplete = False

    def add(self, segments: Iterable[Segment], now: float) -> None:
        """Count segments that have just been sent or received."""
        half = int(now - self._reported_at >= _HALF_SECOND)
        for key, is_sent, flags, sequence, size, data in segments:
            connection = self._connections.get(key)
            if flags & SYN:
                self._on_syn(key, connection, is_sent, flags, sequence, now)
                continue
            if connection is None:
                if not size or flags & RST:
                    continue
                # The connection is older than the observation.
                connection = self._open(key, is_accepted=self._seems_accepted(key), handshake_ends_at=now)
            stream = connection.sent if is_sent else connection.received
            # The sequence number of a FIN also accounts for the segments before it that were not copied.
            has_data = size or (flags & FIN and connection.answer is not None and is_sent)
            new_bytes = _advance(stream, sequence, size) if has_data and not flags & RST else 0
            if new_bytes and size:
                connection.is_established = True
                if flags & (PSH | FIN):
                    kind = (is_sent, _cached_size_class(stream.message_bytes), now < connection.handshake_ends_at)
                    connection.link.messages[kind][half] += 1
                    stream.message_bytes = 0
                if connection.may_carry_requests:
                    self._on_http_data(key, connection, is_sent, data, now)
                elif connection.link.role is not LinkRole.CLIENTS:
                    self._on_call_data(connection, is_sent, now)
            if new_bytes and is_sent and connection.answer is not None:
                connection.answer.response.add(new_bytes, size, data)
            if flags & (FIN | RST):
                stream.has_ended = True
                self._on_close(key, connection, is_sent, bool(flags & RST), now)

    def note_loss(self) -> None:
        """Record that segments were missed. Any of them may have been an answer, so no request stays pending.

        Otherwise an answered request would look like a hang, and would fail a healthy service.
        """
        self._is_incomplete = True
        self._pending.clear()
        self._connections.clear()

    def note_delay(self) -> None:
        """Record that segments were read so late that their times are wrong."""
        self._is_incomplete = True

    def report(self, request: ReportRequest, now: float) -> TrafficReport:
        """Return what has happened since the previous report, and apply the settings of the request from now on."""
        links = self._take_links()
        report = TrafficReport(
            routes=self._take_routes(now),
            links=links,
            background_calls=self._background_calls,
            is_incomplete=self._is_incomplete,
        )
        self._background_calls = 0
        self._is_incomplete = False
        self._reported_at = now
        self._listening_ports |= request.listening_ports
        if request != self._settings:
            self._settings = request
            for key, connection in self._connections.items():
                if connection.link.role is not LinkRole.CLIENTS:
                    connection.link = self._link_of(key, is_accepted=False)
        return report

    # ---- Calls

    def _on_call_data(self, connection: _Connection, is_sent: bool, now: float) -> None:
        if not is_sent:
            _end_wait(connection, now)
            return
        if connection.waiting_since is None:
            connection.waiting_since = now
        if connection.link is self._dependency_link:
            self._count_call(now)

    def _count_call(self, now: float) -> None:
        self._call_count += 1
        if not self._pending:
            self._background_calls += 1
        for request in reversed(self._pending.values()):
            if request.has_prompt_call or now - request.began_at > _PROMPT_CALL_SECONDS:
                break
            request.has_prompt_call = True

    # ---- Connections

    def _on_syn(
        self, key: ConnectionKey, connection: _Connection | None, is_sent: bool, flags: int, sequence: int, now: float
    ) -> None:
        if flags & ACK:
            if connection is None:
                connection = self._open(key, is_accepted=is_sent, handshake_ends_at=now)
            elif connection.is_established:
                return
            connection.is_established = True
        elif connection is not None and connection.first_sequence == sequence:
            return
        elif not is_sent and not self._seems_accepted(key):
            return  # No client connects to the port of one of the service's own calls.
        else:
            self._pending.pop(key, None)
            connection = self._open(key, is_accepted=not is_sent, handshake_ends_at=now)
            connection.first_sequence = sequence
            connection.is_established = False
            connection.link.attempts += 1
            if connection.link is self._dependency_link:
                self._count_call(now)
        connection.handshake_ends_at = now + _HANDSHAKE_SECONDS
        stream = connection.sent if is_sent else connection.received
        stream.next_sequence = (sequence + 1) & _SEQUENCE_MASK

    def _on_close(self, key: ConnectionKey, connection: _Connection, is_sent: bool, is_reset: bool, now: float) -> None:
        is_from_server = is_sent == (connection.link.role is LinkRole.CLIENTS)
        if is_reset and is_from_server and not connection.is_established:
            connection.link.refused += 1
        if is_sent:
            _abandon_wait(connection, now)
        if connection.answer is not None:
            self._end_answer(connection.answer, by_service=is_sent, is_reset=is_reset)
            connection.answer = None
        if (request := self._pending.get(key)) is not None:
            if is_sent:
                self._end_request(key, _Ending.ABANDONED if connection.received.has_ended else _Ending.CUT_OFF, now)
            elif is_reset or now - request.began_at > _HALF_CLOSE_SECONDS:
                self._end_request(key, _Ending.ABANDONED, now)
        if is_sent:
            # A request that crosses the closing of an idle connection is no failure of the service.
            connection.may_carry_requests = False
        if is_reset or (connection.sent.has_ended and connection.received.has_ended):
            del self._connections[key]

    def _open(self, key: ConnectionKey, *, is_accepted: bool, handshake_ends_at: float) -> _Connection:
        if len(self._connections) >= _MAX_CONNECTIONS:
            self._forget_older_connections()
        connection = _Connection(self._link_of(key, is_accepted), handshake_ends_at, may_carry_requests=is_accepted)
        self._connections[key] = connection
        return connection

    def _forget_older_connections(self) -> None:
        """Free entries. Most have ended unseen, and the others are picked up again with their next message."""
        for key in list(islice(self._connections, _MAX_CONNECTIONS // 2)):
            del self._connections[key]
            if self._pending.pop(key, None) is not None:
                self._is_incomplete = True

    def _seems_accepted(self, key: ConnectionKey) -> bool:
        _, local_port, remote_address, remote_port = key
        if local_port in self._listening_ports:
            return True
        has_ports_of_server = local_port < _FIRST_EPHEMERAL_PORT <= remote_port
        return has_ports_of_server and not self._settings.is_dependency(remote_address, remote_port)

    def _link_of(self, key: ConnectionKey, is_accepted: bool) -> _Link:
        _, local_port, remote_address, remote_port = key
        if not is_accepted and self._settings.is_dependency(remote_address, remote_port):
            return self._dependency_link
        name = (LinkRole.CLIENTS, local_port) if is_accepted else (LinkRole.SERVER, remote_port)
        link = self._links.get(name)
        if link is None:
            link = _Link(*name)
            if len(self._links) < MAX_COUNTED_LINKS:
                self._links[name] = link
        return link

    # ---- HTTP

    def _on_http_data(
        self, key: ConnectionKey, connection: _Connection, is_sent: bool, data: bytes, now: float
    ) -> None:
        if key not in self._pending:
            if not is_sent and (request_line := _REQUEST_LINE.match(data)):
                route = self._route_names.name(request_line[1], request_line[2])
                self._pending[key] = _Request(route, now, self._call_count, is_head=request_line[1] == b"HEAD")
                connection.answer = None
        elif is_sent:
            if status_line := _STATUS_LINE.match(data):
                status = status_line[1]
                connection.link.is_http = True
                connection.may_carry_requests = status != _SWITCHING_PROTOCOLS
                request = self._pending[key]
                ending = _ending_of(status)
                self._end_request(key, ending, now)
                if not (request.is_head or status in _STATUSES_WITHOUT_BODY or ending is _Ending.SERVER_ERROR):
                    connection.answer = _Answer(request.route, ending, self._routes[request.route])
            elif not connection.link.is_http and not b"HTTP/1.".startswith(data[: len(b"HTTP/1.")]):
                # Another protocol has a command that looks like a request, as Redis has in `GET /key`.
                connection.may_carry_requests = False
                del self._pending[key]

    def _end_request(self, key: ConnectionKey, ending: _Ending, now: float) -> None:
        request = self._pending.pop(key)
        route = self._routes[request.route]
        seconds = now - request.began_at
        route.endings[ending] += 1
        route.total_seconds += seconds
        route.slowest_seconds = max(route.slowest_seconds, seconds)
        if self._call_count != request.calls_before:
            route.with_calls += 1
        if request.has_prompt_call:
            route.with_prompt_calls += 1

    def _end_answer(self, answer: _Answer, *, by_service: bool, is_reset: bool) -> None:
        """Check an answer whose connection ends. A client that leaves has either got all of it, or lost interest."""
        completeness = answer.response.completeness(is_reset=is_reset)
        if by_service and completeness is Completeness.BROKEN_OFF:
            answer.counted_in.endings[answer.ending] -= 1  # This has no effect if that second has been reported.
            self._routes[answer.route].endings[_Ending.CUT_OFF] += 1
        elif completeness is (Completeness.UNKNOWN if by_service else Completeness.BROKEN_OFF):
            self._routes[answer.route].unverified += 1

    # ---- Reports

    def _take_routes(self, now: float) -> tuple[RouteActivity, ...]:
        ages_by_route = defaultdict(list)
        for request in self._pending.values():
            ages_by_route[request.route].append(now - request.began_at)
        activities = []
        for name in sorted(self._routes.keys() | ages_by_route.keys()):
            route = self._routes[name]
            activities.append(
                RouteActivity(
                    route=name,
                    good=route.endings[_Ending.SUCCESS] + route.endings[_Ending.DECLINED],
                    server_errors=route.endings[_Ending.SERVER_ERROR],
                    cut_off=route.endings[_Ending.CUT_OFF],
                    abandoned=route.endings[_Ending.ABANDONED],
                    with_calls=route.with_calls,
                    total_ms=round(1000 * route.total_seconds),
                    slowest_ms=round(1000 * route.slowest_seconds),
                    pending=len(ages_by_route[name]),
                    oldest_pending_ms=round(1000 * max(ages_by_route[name], default=0.0)),
                    declined=route.endings[_Ending.DECLINED],
                    with_prompt_calls=route.with_prompt_calls,
                    unverified=route.unverified,
                )
            )
        self._routes.clear()
        return tuple(activities)

    def _take_links(self) -> tuple[LinkActivity, ...]:
        activities = []
        free_slots = _MAX_MESSAGE_KINDS
        for link in self._links.values():
            has_waited = link.longest_wait_seconds or link.abandoned_wait_seconds
            if not (link.messages or link.attempts or link.refused or link.is_http or has_waited):
                continue
            messages = []
            for (is_sent, class_number, in_handshake), (first_half, second_half) in sorted(link.messages.items()):
                messages.append(MessageCount(is_sent, class_number, first_half, second_half, in_handshake))
            if len(messages) > free_slots:
                del messages[free_slots:]
                self._is_incomplete = True
            free_slots -= len(messages)
            activities.append(
                LinkActivity(
                    role=link.role,
                    port=link.port,
                    messages=tuple(messages),
                    attempts=link.attempts,
                    refused=link.refused,
                    is_http=link.is_http,
                    longest_wait_ms=round(1000 * link.longest_wait_seconds),
                    abandoned_wait_ms=round(1000 * link.abandoned_wait_seconds),
                )
            )
            link.messages.clear()
            link.attempts = 0
            link.refused = 0
            link.longest_wait_seconds = 0.0
            link.abandoned_wait_seconds = 0.0
        return tuple(activities)


def _ending_of(status: bytes) -> _Ending:
    if status < _FIRST_REDIRECT or status == _NOT_MODIFIED:
        return _Ending.SUCCESS
    return _Ending.DECLINED if status < _FIRST_SERVER_ERROR else _Ending.SERVER_ERROR


def _end_wait(connection: _Connection, now: float) -> None:
    if connection.waiting_since is not None:
        link = connection.link
        link.longest_wait_seconds = max(link.longest_wait_seconds, now - connection.waiting_since)
        connection.waiting_since = None


def _abandon_wait(connection: _Connection, now: float) -> None:
    """End the wait for a reply, because the service closes the connection."""
    if connection.waiting_since is None:
        return
    link = connection.link
    link.abandoned_wait_seconds = max(link.abandoned_wait_seconds, now - connection.waiting_since)
    # An older connection may be dead, but a server that has just accepted one is slow if it does not reply.
    if connection.waiting_since < connection.handshake_ends_at:
        _end_wait(connection, now)
    connection.waiting_since = None


def _advance(stream: _Stream, sequence: int, size: int) -> int:
    """Add a segment's data to a stream, and return by how many bytes the stream has grown."""
    end = (sequence + size) & _SEQUENCE_MASK
    new_bytes = size if stream.next_sequence is None else (end - stream.next_sequence) & _SEQUENCE_MASK
    if not 0 < new_bytes < _HALF_SEQUENCE_SPACE:
        return 0
    stream.next_sequence = end
    stream.message_bytes += new_bytes
    return new_bytes
