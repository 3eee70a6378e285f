"""The base classes for the common kinds of proxy faults.

Each fault is a `TrafficFault`. It selects traffic, and creates a `Toxic` to hold its state on each connection.
Connections are numbered from the moment of injection. Random decisions are hashes of the seed and the connection
number, so they are reproducible.

- A `ConnectionFault` affects whole connections, regardless of their protocol, or with `call` the bytes of single calls.
- An `HttpFault` affects single HTTP requests. Its subclass `HttpEditFault` edits requests or responses in transit.
- A `RefusingFault` answers the requests of a protocol such as Redis with the errors that a real server would send.
- A `StatementFault` is a `RefusingFault` for SQL.

A fault's *effect* is a set of named counters that report what it has done. An *exchange* is an HTTP request with its
response. DOWNSTREAM is the direction from the service to the client.
"""

from __future__ import annotations

import re
import sys
from abc import abstractmethod
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

from raftchaos import limits
from raftchaos.model.calls import CallKind, CallProtocol
from raftchaos.model.faults.proxy_base import ProxyParameters
from raftchaos.model.faults.sql_base import StatementFaultParameters
from raftchaos.model.safe_regex import Glob
from raftchaos.model.state.coverage import NOT_HTTP_COUNTER, OTHER_PROTOCOL_COUNTERS, UNMATCHED_COUNTER, MissCause
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.calls.toxic import CallToxic
from raftchaos.proxy.engine.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.engine.hash_random import ByteCorruptor
from raftchaos.proxy.engine.toxic import ClientInfo, EffectCounters, FaultResponse, Toxic, TrafficFault
from raftchaos.proxy.protocols.http1.events import ContentScanner, EventCountdown
from raftchaos.proxy.protocols.http1.framing import Exchange
from raftchaos.proxy.protocols.http1.parser import RequestHead, ResponseHead, request_body, response_body
from raftchaos.proxy.protocols.http1.rewrite import FAULT_NAME_HEADER, Edit, MutableHead, accepting_decodable_codings
from raftchaos.proxy.protocols.sql_statements import split_statements, write_command

_REASON_PHRASES = {status.value: status.phrase for status in HTTPStatus}
PLAIN_TEXT: Final = "text/plain; charset=utf-8"

_HTTP_ONLY_MISSES: Final = frozenset(
    {
        MissCause.HTTP2,
        MissCause.AMBIGUOUS_HEAD,
        MissCause.AMBIGUOUS_LENGTH,
        MissCause.AMBIGUOUS_LINE_BREAKS,
        MissCause.HEAD_TOO_LONG,
        MissCause.NOT_HTTP_ANYMORE,
    }
)
"""The causes of misses that occur only on connections that are known to carry HTTP."""

_SQL_COMMENT: Final = re.compile(r"/\*.*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
"""An SQL comment. An unterminated comment extends to the end of the text, which avoids rescanning at each `/*`."""
_CONTROL_STATEMENT: Final = re.compile(
    r"(abort|begin|close|commit|deallocate|discard|end|release|reset|rollback|savepoint|set|show|start|unlisten)\b"
)
"""A statement that controls the session or a transaction.

Connection pools send these to clean up connections, so they are never refused. The exception is COMMIT, which is
refused if a pattern in `match.query` starts with "commit". The parameter `call` can name any of them.
"""
_DATA_CALL_KINDS: Final = (CallKind.READ, CallKind.WRITE, CallKind.BLOCKING, CallKind.UNKNOWN)


ConnectionFaultT = TypeVar("ConnectionFaultT", bound=TrafficFault)
HttpFaultT = TypeVar("HttpFaultT", bound="HttpFault")


class ConnectionToxic(Toxic, Generic[ConnectionFaultT]):
    """The state of a `ConnectionFault` on one connection."""

    __slots__ = ("connection_number", "fault")

    def __init__(self, fault: ConnectionFaultT, connection_number: int) -> None:
        super().__init__()
        self.fault = fault
        self.connection_number = connection_number
        """The connection number, counted from 0 since the fault was injected."""


def limit_to_calls(
    fault: TrafficFault,
    connection_number: int,
    client: ClientInfo,
    create_toxic: Callable[[int, float], Toxic | None],
    buffer_limit: int,
) -> Toxic | None:
    """Return the toxic for a connection if a fault that acts on bytes has the parameter `call`.

    Args:
        create_toxic: Takes the number of a selected call and its start time, and returns the toxic for that call.
        buffer_limit: The number of bytes that may be held in each direction before reading pauses.
    """

    def affect_call(now: float) -> Toxic | None:
        assert fault.call_selector is not None
        call_number = fault.call_selector.matched_count
        if fault.is_selected_by_probability("call", call_number):
            return create_toxic(call_number, now)
        fault.count_unaffected()
        return None

    return CallToxic(affect_call, buffer_limit) if fault.samples_connection(connection_number, client) else None


class ConnectionFault(TrafficFault):
    """A fault that decides once for each connection. `probability` is the share of connections that it affects.

    With the parameter `call`, the fault treats each selected call as if it were a connection.
    """

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.effect.counts_calls = self.call_selector is not None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.call_selector is not None:
            return limit_to_calls(
                self,
                connection_number,
                client,
                lambda call_number, started_at: self.affect_call(call_number, client, started_at),
                limits.MAX_SHAPED_BYTES,
            )
        if not self.selects_connection(connection_number, client):
            return None
        return self.affect_connection(connection_number, client, now)

    @abstractmethod
    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> ConnectionToxic[Any] | None:
        """Return the toxic for a selected connection, or None if the connection needs none."""

    def affect_call(self, call_number: int, client: ClientInfo, now: float) -> Toxic | None:
        """Return the toxic for a selected call, which sees only the bytes of that call."""
        return self.affect_connection(call_number, client, now)


class HttpFault(TrafficFault):
    """A fault that decides for each request. `probability` is the share of requests that it affects."""

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.sends_name_header = getattr(parameters, "add_fault_header", False)

    def can_affect(self, call: CallDescription) -> bool:
        return call.protocol is CallProtocol.HTTP

    def add_name_header(self, head: MutableHead) -> None:
        """If the parameter `addFaultHeader` is set, add a response header that identifies this fault."""
        if self.sends_name_header:
            head.add(FAULT_NAME_HEADER, self.type.encode())

    def encode_response(
        self, status: int, body: bytes, request: RequestHead, *header_lines: str, content_type: str = PLAIN_TEXT
    ) -> bytes:
        """Return a complete HTTP/1.1 response. Its `Connection` header is "keep-alive" if the request asked for that.

        Args:
            header_lines: Additional headers, each as "Name: value".
        """
        name_header = [f"{FAULT_NAME_HEADER.decode()}: {self.type}"] if self.sends_name_header else []
        head_lines = [
            f"HTTP/1.1 {status} {reason_phrase(status)}",
            f"Content-Type: {content_type}",
            f"Content-Length: {len(body)}",
            f"Connection: {'keep-alive' if request.keep_alive else 'close'}",
            *header_lines,
            *name_header,
            "\r\n",
        ]
        encoded_head = "\r\n".join(head_lines).encode("ascii")
        return encoded_head if request.method == "HEAD" else encoded_head + body


def reason_phrase(status: int) -> str:
    """Return the reason phrase of an HTTP status, such as "Not Found"."""
    return _REASON_PHRASES.get(status, "Error")


class HttpToxic(Toxic, Generic[HttpFaultT]):
    """The state of an `HttpFault` on one connection."""

    __slots__ = ("_connection_number", "_request_number", "client", "fault")

    acts_on_requests: ClassVar[bool] = True

    def __init__(self, fault: HttpFaultT, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self.fault = fault
        self.client = client
        self._connection_number = connection_number
        self._request_number = -1

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        self.fault.effect.add(kind, count)

    @property
    def request_id(self) -> tuple[int, int]:
        """The connection number, and the number of the last request that `selects` has seen on the connection."""
        return self._connection_number, self._request_number

    def selects(self, exchange: Exchange) -> bool:
        """Return whether the fault affects this request. Call this exactly once for each request."""
        self._request_number += 1
        return self.fault.selects_request(self._connection_number, self._request_number, self.client, exchange)

    def request_decodable_response(self, exchange: Exchange) -> None:
        """Keep the server from choosing a coding that the proxy cannot decode, if the fault may select the response."""
        if not self.fault.skips_call(exchange.call) and self.fault.match.matches_request(exchange.head):
            exchange.head = accepting_decodable_codings(exchange.head)


class EditSpec(NamedTuple):
    """The changes that a fault makes to an HTTP message."""

    status: int | None = None
    set_headers: Sequence[tuple[bytes, bytes]] = ()
    """The headers to set, as names and values. They replace existing headers of the same name."""
    remove_headers: Sequence[bytes] = ()
    body: bytes | None = None
    keep_bytes: int | None = None
    """The number of body bytes to deliver, or None for all."""
    keep_events: int | None = None
    """The number of events to deliver before `keep_bytes` starts counting."""
    close_mode: CloseMode | None = None
    """The way to close the connection after truncating the body.

    If None, the connection stays open, and the truncated message is framed as if it were complete.
    """
    corrupt_rate: float | None = None
    """The share of body bytes to corrupt, or None for no corruption. If set, the first byte is always corrupted."""
    final_event: bytes = b""
    """The content to send in place of the truncated rest of a stream of events."""
    needs_decoding: bool = False
    """Whether the changes refer to the content of a compressed body, so that it has to be decoded."""


class SpecifiedEdit(Edit):
    """Applies an `EditSpec` to one message, and counts the message as affected if it actually changes."""

    def __init__(self, toxic: HttpToxic[Any], spec: EditSpec, direction: int, exchange: Exchange) -> None:
        super().__init__()
        self._call = exchange.call
        self.reads_body = (spec.body, spec.keep_bytes, spec.corrupt_rate) != (None, None, None)
        self.needs_decoding = spec.needs_decoding and self.reads_body and spec.body is None
        self._toxic = toxic
        self._spec = spec
        self._counter = "responses" if direction == DOWNSTREAM else "requests"
        self._has_changed = False
        # The first bytes of the original body. Just enough are kept to detect whether the replacement differs.
        self._original_prefix = b""
        self._bytes_left = sys.maxsize if spec.keep_bytes is None else spec.keep_bytes
        self._events: EventCountdown | None = None
        if spec.keep_events and exchange.response is not None:
            self._events = EventCountdown(spec.keep_events, ContentScanner.for_response(exchange.response))
        self._corruptor = ByteCorruptor(spec.corrupt_rate or 0, "bitFlips", toxic.fault.seed, *toxic.request_id)
        self._corruptor.corrupt_next_byte()

    def edit_head(self, head: MutableHead) -> None:
        spec = self._spec
        if spec.status is not None:
            start_line = f"HTTP/1.1 {spec.status} {reason_phrase(spec.status)}".encode("ascii")
            status_code_slice = slice(len("HTTP/1.1 "), len("HTTP/1.1 200"))
            self._record_change(start_line[status_code_slice] != head.start_line[status_code_slice])
            head.start_line = start_line
        for name in spec.remove_headers:
            self._record_change(head.remove(name))
        for name, value in spec.set_headers:
            self._record_change(head.values(name) != [value])
            head.set(name, value)
        if spec.body is not None:
            head.remove_body_specific_headers()
            head.set_length(len(spec.body))
        if spec.keep_bytes is not None and spec.close_mode is None and head.length is not None:
            head.set_length(min(spec.keep_bytes, head.length))
        if self._counter == "responses" and (self.reads_body or self._has_changed):
            self._toxic.fault.add_name_header(head)
        if not self.reads_body and not self._has_changed:
            self._toxic.fault.count_unaffected()  # An unchanged message is counted like an unselected one.

    def body_prefix(self) -> bytes:
        """Return the replacement body, if any. It is sent first, and `edit_body` then drops the original body."""
        return self._truncate_and_corrupt(self._spec.body or b"")

    def edit_body(self, data: bytes) -> bytes:
        replacement = self._spec.body
        if replacement is None:
            return self._truncate_and_corrupt(data)
        self._original_prefix += data[: len(replacement) + 1 - len(self._original_prefix)]
        self._record_change(not replacement.startswith(self._original_prefix))
        return b""

    def on_body_end(self) -> None:
        self._record_change(self._original_prefix != (self._spec.body or b""))
        if self.reads_body and not self._has_changed:
            # An unchanged message is counted like an unselected one.
            self._toxic.fault.count_unaffected()

    def _truncate_and_corrupt(self, data: bytes) -> bytes:
        """Truncate and corrupt the next piece of the body as the spec requires, and return the result."""
        spec = self._spec
        if self.discards_rest:
            return b""
        is_reverted = self._toxic.is_reverted
        is_spared = is_reverted and (spec.close_mode is not None or bool(spec.final_event))
        event_bytes = 0 if self._events is None else self._events.consume(data)
        if len(data) - event_bytes > self._bytes_left and not is_spared:
            data = data[: event_bytes + self._bytes_left] + spec.final_event
            self.close_mode = spec.close_mode
            self.discards_rest = True
            self._record_change()
        self._bytes_left -= len(data) - event_bytes
        if spec.corrupt_rate is None or is_reverted or not data:
            return data
        self._record_change()
        corrupted_data, _ = self._corruptor.apply(data)
        return corrupted_data

    def _record_change(self, is_different: bool = True) -> None:
        if is_different and not self._has_changed:
            self._has_changed = True
            self._toxic.fault.effect.add_affected(self._counter)
            if (calls := self._toxic.client.calls) is not None:
                calls.mark_affected(self._call, self._toxic)


class HttpEditFault(HttpFault):
    """A fault that edits either the responses or the requests that it selects."""

    edit_spec: EditSpec
    direction = DOWNSTREAM

    def applies_to(self, response: ResponseHead) -> bool:
        """Return whether the fault can edit this kind of response."""
        return True

    def edit_spec_for(self, request: RequestHead) -> EditSpec:
        """Return the changes for the exchange that has this request."""
        return self.edit_spec

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.direction != DOWNSTREAM:
            return HttpEditToxic(self, connection_number, client)
        toxic_class = ResponseContentToxic if self.edit_spec.needs_decoding else ResponseEditToxic
        return toxic_class(self, connection_number, client)


class HttpEditToxic(HttpToxic[HttpEditFault]):
    """Edits the selected HTTP messages of one connection."""

    __slots__ = ()

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        fault = self.fault
        response = exchange.response
        if direction != fault.direction or fault.skips_call(exchange.call):
            return None
        if response is not None and not (fault.match.matches_response(response.status) and fault.applies_to(response)):
            fault.count_unmatched()
            return None
        if not self.selects(exchange):
            return None
        spec = fault.edit_spec_for(exchange.head)
        body = request_body(exchange.head) if response is None else response_body(response, exchange.head.method)
        if body is None:
            # A message without a body gets one only along with a new status, as when a 204 becomes an error.
            gains_body = spec.status is not None and exchange.head.method != "HEAD"
            new_body = (spec.body or b"") if gains_body else None
            spec = spec._replace(body=new_body, keep_bytes=None, corrupt_rate=None)
        return SpecifiedEdit(self, spec, direction, exchange)


class ResponseEditToxic(HttpEditToxic):
    """Edits only responses, so the engine need not buffer request heads."""

    __slots__ = ()

    acts_on_requests: ClassVar[bool] = False
    acts_on_responses: ClassVar[bool] = True


class ResponseContentToxic(ResponseEditToxic):
    """Edits the decoded content of responses. It sees the requests too, because they determine the coding."""

    __slots__ = ()

    acts_on_requests: ClassVar[bool] = True

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        if self.fault.edit_spec.needs_decoding:
            self.request_decodable_response(exchange)
        return None


def count_non_http_traffic(fault: TrafficFault, protocol: str, kind: str, count: int) -> None:
    """Count what the engine has reported to `Toxic.on_unsupported_traffic`, for a fault that acts on `protocol`.

    The engine names the traffic from the viewpoint of an HTTP fault. For other faults, HTTP is a different protocol,
    whereas a connection that the proxy cannot identify may be one that they were aimed at.
    """
    if kind == OTHER_PROTOCOL_COUNTERS[protocol]:
        return
    if kind in _HTTP_ONLY_MISSES:
        fault.effect.add(UNMATCHED_COUNTER, count)
    elif kind == NOT_HTTP_COUNTER:
        fault.effect.add(MissCause.UNKNOWN_BYTES, count)
    else:
        fault.effect.add(kind, count)


class RefusingToxic(Toxic):
    """Refuses the selected requests of one connection."""

    __slots__ = ("_client", "_connection_number", "_fault", "_request_number", "protocol")

    def __init__(self, fault: RefusingFault, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self._client = client
        self._fault = fault
        self._connection_number = connection_number
        self._request_number = -1
        self.protocol = fault.protocol

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        count_non_http_traffic(self._fault, self.protocol, kind, count)

    @property
    def read_only_effect(self) -> EffectCounters | None:
        fault = self._fault
        return fault.effect if isinstance(fault, StatementFault) and fault.imitates_replica else None

    def refuse(self, request: Any) -> bytes | None:
        fault = self._fault
        if fault.skips_call(self._client.current_call) or (reply := fault.error_reply(request)) is None:
            return None
        self._request_number += 1
        if not fault.is_selected_by_probability(self._connection_number, self._request_number):
            fault.count_unaffected()
            return None
        fault.effect.add_affected(fault.counter_name(request))
        return reply

    def override_state_query(self, request: Any) -> Any:
        # No real server state makes only some of the requests fail. In that case, report the real state.
        fault = self._fault
        return fault.override_state_query(request) if fault.probability == 1 and fault.call_selector is None else None


class RefusingFault(TrafficFault):
    """A fault that imitates a failing server. `probability` is the share of requests that it refuses."""

    protocol: ClassVar[str]
    """The name by which the engine identifies the protocol, such as "redis"."""
    refuses_logins = False
    """Whether the imitated server refuses new sessions rather than requests."""

    def can_affect(self, call: CallDescription) -> bool:
        """Return whether the call can be refused. Calls that manage a session or transaction have to be named."""
        if call.protocol != self.protocol:
            return False
        if self.refuses_logins:
            return call.kind is CallKind.HANDSHAKE
        return self.selects_calls_by_name or call.kind in _DATA_CALL_KINDS

    @abstractmethod
    def error_reply(self, request: Any) -> bytes | None:
        """Return the error reply for a request, or None if a server in the imitated state would accept it."""

    @abstractmethod
    def counter_name(self, request: Any) -> str:
        """Return the name of the effect counter under which a refusal of this request is counted."""

    def override_state_query(self, request: Any) -> Any:
        """Return the data with which to answer a state query, such as Redis' INFO, or None to keep the real answer.

        The answer should describe the imitated state, so that it is consistent with the errors.
        """
        return None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.contains(client.address, connection_number):
            self.effect.add("control")  # Clients outside the sample form the control group.
            return None
        return RefusingToxic(self, connection_number, client)


class StatementFault(RefusingFault):
    """A fault that refuses the SQL statements that match `match.query`, or by default all statements that write.

    A statement that the parameter `call` selects is refused even if it does not write.
    """

    def __init__(self, parameters: StatementFaultParameters, seed: int, *, is_read_only: bool) -> None:
        super().__init__(parameters, seed)
        queries = parameters.match and parameters.match.query
        patterns = [" ".join(query.lower().split()) for query in queries or ()]
        self._query_globs = [Glob(pattern) for pattern in patterns]
        self._refuses_commits = any(pattern.startswith("commit") for pattern in patterns)
        self.imitates_replica = is_read_only and not patterns and self.probability == 1 and self.call_selector is None
        """Whether all writes fail as on a replica. If so, transactions are read-only, and state queries say so."""

    def command_to_refuse(self, statement: str, *, include_reads: bool = False) -> str | None:
        """Return the SQL command, such as "UPDATE", if the statement should be refused, and otherwise None.

        Args:
            include_reads: Whether to also refuse statements that only read.
        """
        mysql = self.protocol == "mysql"
        statements = [piece.text for piece in split_statements(statement.encode(), mysql=mysql)]
        if self._refuses_commits and statements[:1] == ["commit"]:
            return "COMMIT"
        is_selected_call = self.call_selector is not None
        statements = [
            piece for piece in statements if piece and (is_selected_call or not _CONTROL_STATEMENT.match(piece))
        ]
        if not statements:
            return None
        command = next(filter(None, (write_command(piece, mysql=mysql) for piece in statements)), None)
        if self._query_globs:
            text = " ".join(_SQL_COMMENT.sub(" ", statement).lower().split())
            is_selected = any(glob.matches(text) for glob in self._query_globs)
        else:
            is_selected = command is not None or include_reads or is_selected_call
        if not is_selected:
            self.count_unmatched()
            return None
        return command or statements[0].split()[0].upper()

    def counter_name(self, request: Any) -> str:
        return "statements"
