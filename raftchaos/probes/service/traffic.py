"""Follows the TCP connections of one instance, counts their messages, and hands those of clients to a reader.

A message ends with a segment that has the flag PSH, which TCP sets at the end of each write, and now and then within a
very long one. Its size comes from the sequence numbers, so it includes the segments before, but no retransmission.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from raftchaos.probes.results.service_activity import HANDSHAKE_MS, LinkActivity, LinkRole, MessageCount, RouteActivity
from raftchaos.probes.service.calls import CallLedger
from raftchaos.probes.service.frames import TELLING_START
from raftchaos.probes.service.ipc import MAX_COUNTED_LINKS, ReportRequest, TrafficReport
from raftchaos.probes.service.ledger import RequestLedger, cached_size_class
from raftchaos.probes.service.packets import ACK, FIN, PSH, RST, SYN, ConnectionKey, Segment
from raftchaos.probes.service.reader import Http2Quota, Reader, ServedPort
from raftchaos.probes.service.recognition import UnknownProtocolReader
from raftchaos.probes.service.routes import RouteNames

_HANDSHAKE_SECONDS: Final = HANDSHAKE_MS / 1000
_HALF_SECOND: Final = 0.5
_SEQUENCE_MASK: Final = 2**32 - 1
_HALF_SEQUENCE_SPACE: Final = 2**31
"""A sequence number that is at least this far ahead of another lies before it (RFC 1982)."""
_FIRST_EPHEMERAL_PORT: Final = 32_768
_MAX_CONNECTIONS: Final = 50_000
_MAX_MESSAGE_KINDS: Final = 1_024
"""The most entries of all links' `messages` in one report, which bounds its size to about 10 KB."""


@dataclass(slots=True)
class _Link:
    """A link, with its counts since the last report."""

    role: LinkRole
    port: int
    served: ServedPort | None = None
    """What the readers know about the port, for a link with clients."""
    is_http2: bool = False
    """For a link with a server, whether both ends of a connection have sent frames of HTTP/2."""
    attempts: int = 0
    refused: int = 0
    answered_calls: int = 0
    lost_calls: int = 0
    longest_wait_seconds: float = 0.0
    abandoned_wait_seconds: float = 0.0
    resent_wait_seconds: float = 0.0
    messages: defaultdict[tuple[bool, int, bool], list[int]] = field(
        default_factory=lambda: defaultdict(lambda: [0, 0])
    )
    """The counts in both halves of the second, by direction, size class and whether they belong to a handshake."""


@dataclass(slots=True)
class _Stream:
    """The sending or the receiving direction of a connection."""

    next_sequence: int | None = None
    """The sequence number after the latest data, or None if nothing was seen yet."""
    message_bytes: int = 0
    """The size so far of a message whose last segment is still to come."""
    has_ended: bool = False
    has_http2_frame: bool = False


@dataclass(slots=True)
class _Connection:
    link: _Link
    handshake_ends_at: float
    first_sequence: int | None = None
    """The sequence number of the SYN, by which its retransmissions are recognized."""
    is_established: bool = True
    reader: Reader | None = None
    """The reader of a client's connection, until the service closes it."""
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
        self._requests = RequestLedger()
        self._turns = RequestLedger()
        self._calls = CallLedger()
        self._http2_quota = Http2Quota()
        self._route_names = RouteNames()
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
            has_data = size or (flags & FIN and is_sent and connection.reader is not None)
            new_bytes = _advance(stream, sequence, size) if has_data and not flags & RST else 0
            if new_bytes and size:
                connection.is_established = True
                if flags & (PSH | FIN):
                    kind = (is_sent, cached_size_class(stream.message_bytes), now < connection.handshake_ends_at)
                    connection.link.messages[kind][half] += 1
                    stream.message_bytes = 0
                if connection.link.served is None:
                    self._on_call_data(connection, is_sent, now)
                    self._read_call(key, connection, is_sent, size, data, now)
            elif size and is_sent and connection.waiting_since is not None:
                link = connection.link
                link.resent_wait_seconds = max(link.resent_wait_seconds, now - connection.waiting_since)
            if new_bytes and connection.reader is not None:
                connection.reader = connection.reader.on_data(is_sent, new_bytes, size, data, now)
            if flags & (FIN | RST):
                stream.has_ended = True
                self._on_close(key, connection, is_sent, bool(flags & RST), now)

    def note_loss(self) -> None:
        """Record that segments were missed. Any of them may have been an answer, so no request stays pending.

        Otherwise an answered request would look like a hang, and would fail a healthy service.
        """
        self._is_incomplete = True
        for key in list(self._connections):
            self._forget(key)

    def note_delay(self) -> None:
        """Record that segments were read so late that their times are wrong."""
        self._is_incomplete = True

    def report(self, request: ReportRequest, now: float) -> TrafficReport:
        """Return what has happened since the previous report, and apply the settings of the request from now on."""
        link = self._dependency_link
        link.answered_calls, link.lost_calls = self._calls.take_counts(now)
        links = self._take_links({turns.route: turns for turns in self._turns.take_routes(now)})
        report = TrafficReport(
            routes=self._requests.take_routes(now),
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

    def _read_call(
        self, key: ConnectionKey, connection: _Connection, is_sent: bool, size: int, data: bytes, now: float
    ) -> None:
        """Read the first bytes of a segment between the service and one of its servers."""
        stream = connection.sent if is_sent else connection.received
        if TELLING_START.match(data):
            _note_http2_frame(connection, stream)
        if connection.link is self._dependency_link:
            self._calls.on_data(key, is_sent, size, data, now, is_http2=stream.has_http2_frame)

    def _count_call(self, now: float) -> None:
        if not self._requests.pending:
            self._background_calls += 1
        self._requests.add_call(now)
        self._turns.add_call(now)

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
            self._calls.on_accepted(key)
        elif connection is not None and connection.first_sequence == sequence:
            return
        elif not is_sent and not self._seems_accepted(key):
            return  # No client connects to the port of one of the service's own calls.
        else:
            if connection is not None:
                self._forget(key)
            connection = self._open(key, is_accepted=not is_sent, handshake_ends_at=now)
            connection.first_sequence = sequence
            connection.is_established = False
            connection.link.attempts += 1
            if connection.link is self._dependency_link:
                self._count_call(now)
                self._calls.on_attempt(key, now)
        connection.handshake_ends_at = now + _HANDSHAKE_SECONDS
        stream = connection.sent if is_sent else connection.received
        stream.next_sequence = (sequence + 1) & _SEQUENCE_MASK

    def _on_close(self, key: ConnectionKey, connection: _Connection, is_sent: bool, is_reset: bool, now: float) -> None:
        is_from_server = is_sent == (connection.link.role is LinkRole.CLIENTS)
        if is_reset and is_from_server and not connection.is_established:
            connection.link.refused += 1
        self._calls.on_close(key, is_sent, now)
        if is_sent:
            _abandon_wait(connection, now)
        if connection.reader is not None:
            connection.reader.on_close(is_sent, is_reset, connection.received.has_ended, now)
            if is_sent:
                # A request that crosses the closing of an idle connection is no failure of the service.
                connection.reader.forget()
                connection.reader = None
        if is_reset or (connection.sent.has_ended and connection.received.has_ended):
            self._forget(key)

    def _open(self, key: ConnectionKey, *, is_accepted: bool, handshake_ends_at: float) -> _Connection:
        if len(self._connections) >= _MAX_CONNECTIONS:
            self._forget_older_connections()
        link = self._link_of(key, is_accepted)
        reader = None if link.served is None else UnknownProtocolReader(link.served)
        connection = _Connection(link, handshake_ends_at, reader=reader)
        self._connections[key] = connection
        return connection

    def _forget_older_connections(self) -> None:
        """Free entries. Most have ended unseen, and the others are picked up again with their next message."""
        pending_before = len(self._requests.pending) + len(self._turns.pending)
        for key in list(islice(self._connections, _MAX_CONNECTIONS // 2)):
            self._forget(key)
        if len(self._requests.pending) + len(self._turns.pending) < pending_before:
            self._is_incomplete = True

    def _forget(self, key: ConnectionKey) -> None:
        self._calls.forget(key)
        reader = self._connections.pop(key).reader
        if reader is not None:
            reader.forget()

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
            if is_accepted:
                link.served = ServedPort(local_port, self._requests, self._route_names, self._turns, self._http2_quota)
            if len(self._links) < MAX_COUNTED_LINKS:
                self._links[name] = link
        return link

    # ---- Reports

    def _take_links(self, turns_by_route: Mapping[str, RouteActivity]) -> tuple[LinkActivity, ...]:
        activities = []
        free_slots = _MAX_MESSAGE_KINDS
        for link in self._links.values():
            has_waited = link.longest_wait_seconds or link.abandoned_wait_seconds or link.resent_wait_seconds
            served = link.served
            is_http = served is not None and served.is_http
            is_http2 = link.is_http2 if served is None else served.is_http2
            if served is not None and served.has_missed_requests:
                served.has_missed_requests = False
                self._is_incomplete = True
            turns = None
            if served is not None and (served.has_tls or not is_http):
                turns = turns_by_route.get(served.unnamed_route)
            has_counts = link.messages or link.attempts or link.refused or link.answered_calls or link.lost_calls
            if not (has_counts or has_waited or turns or is_http or is_http2):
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
                    is_http=is_http,
                    longest_wait_ms=round(1000 * link.longest_wait_seconds),
                    abandoned_wait_ms=round(1000 * link.abandoned_wait_seconds),
                    resent_wait_ms=round(1000 * link.resent_wait_seconds),
                    turns=turns,
                    is_http2=is_http2,
                    answered_calls=link.answered_calls,
                    lost_calls=link.lost_calls,
                )
            )
            link.messages.clear()
            link.attempts = 0
            link.refused = 0
            link.longest_wait_seconds = 0.0
            link.abandoned_wait_seconds = 0.0
            link.resent_wait_seconds = 0.0
        return tuple(activities)


def _note_http2_frame(connection: _Connection, stream: _Stream) -> None:
    stream.has_http2_frame = True
    if connection.sent.has_http2_frame and connection.received.has_http2_frame:
        connection.link.is_http2 = True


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
