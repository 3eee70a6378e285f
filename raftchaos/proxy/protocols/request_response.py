"""The base filter for request-response protocols: Redis, PostgreSQL, MySQL and Kafka.

A fault can reject a request with an error in the server's own format. The filter tracks request boundaries from the
first byte, even without a fault, so that a fault can start on a connection that has been open for hours. While a fault
needs them, it also reports its calls, as `raftchaos.proxy.toxics.call_tracker` describes.

After a parse error, the connection becomes opaque. Methods do no I/O: they append commands, such as "send these bytes",
to the list `out`.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import Any, ClassVar, Final, Protocol

from msgspec import Struct

from raftchaos.measurements.call_units import CallUnit
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.measurement.command_timer import CommandTimer
from raftchaos.proxy.protocols.base import ProtocolFilter
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_MAX_INSPECTED_BYTES: Final = 128 * 1024
"""How much of a request is read to tell what it writes. It bounds the memory of a connection and the time taken."""


class ProtocolError(Exception):
    """The bytes cannot be parsed.

    Either they belong to another protocol, or the connection is in a mode that hides request boundaries, such as TLS.
    """

    def __init__(self, counter: str = MissCause.UNKNOWN_BYTES) -> None:
        """Create the error.

        Args:
            counter: The name of the counter that each active fault increments for the unparsable connection. The name
                states why the proxy could not read it: for example, "unreadable_tls" for TLS, or "unreadable_other" for
                any cause without its own counter.
        """
        self.counter = counter


class RequestFragment(Struct, frozen=True):
    """Consecutive bytes from a client that belong to a single request."""

    data: bytes
    request: Any = None
    """The parsed request on the first fragment of each request, and None on all others."""


RequestEdit = Callable[[bytes], bytes]
"""A function that takes the first fragment of a request, and returns the bytes that the server receives instead."""


class RequestParser(Protocol):
    """An incremental parser that splits a client's byte stream into request fragments."""

    buffer: bytes
    """The bytes that were received but cannot be parsed yet, such as an incomplete header."""

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        """Yield the fragments that `data` completes.

        Raises:
            ProtocolError: The stream cannot be parsed.
        """
        ...


class RequestResponseFilter(ProtocolFilter, ABC):
    """A protocol filter that lets toxics reject or replace requests. Subclasses supply the protocol."""

    __slots__ = (
        "_consumed_bytes",
        "_discarding_request",
        "_flushed_bytes",
        "_reports_calls",
        "_request_copy",
        "_request_parser",
        "calls",
        "close_mode",
        "command_timer",
        "is_unparsable",
        "must_reset",
        "pipeline",
        "toxics",
        "unparsable_counter",
    )

    protocol: ClassVar[str]
    """The protocol's name, as it appears in `Toxic.protocol`."""
    call_unit: ClassVar[CallUnit] = CallUnit.CALLS
    """What reports call the requests of the protocol."""

    inspects_requests: ClassVar[bool] = False
    """Whether the filter implements `inspect_request`."""

    def __init__(self, pipeline: Pipeline, requests: RequestParser) -> None:
        self.pipeline = pipeline
        self.calls = pipeline.calls
        self._reports_calls = False
        self.command_timer = pipeline.command_timer = CommandTimer(self.call_unit)
        """Measures the time from each request to its response."""
        self._request_copy: bytearray | None = None
        self._request_parser = requests
        # The number of bytes at the start of the parser's buffer that were already relayed.
        self._flushed_bytes = 0
        self._consumed_bytes = 0  # The number of bytes of the current read that have been handled.
        self._discarding_request = False  # Whether the current request is withheld from the server.
        self.toxics: list[Toxic] = []
        """The active toxics that act on this protocol."""
        self.is_unparsable = self.must_reset = False
        self.unparsable_counter: str = MissCause.UNKNOWN_BYTES
        """The name of the counter that records why parsing failed. It is copied from `ProtocolError.counter`."""
        self.close_mode: CloseMode | None = None

    # ---- Protocol-specific hooks

    @abstractmethod
    def parse_passively(self, direction: int, data: bytes) -> None:
        """Update the protocol state from data that is relayed unchanged.

        Raises:
            ProtocolError: The data cannot be parsed.
        """

    @abstractmethod
    def on_request_forwarded(self, request: Any) -> None:
        """Record that the server receives this request.

        Raises:
            ProtocolError: The connection cannot be parsed after this request.
        """

    @abstractmethod
    def intercept_request(self, request: Any, now: float, out: list[Command]) -> bytes | RequestEdit | None:
        """Apply the toxics to a request.

        Returns:
            The bytes that the server receives instead, which may be empty, or None to forward the request unchanged.
            If the result is an edit, it changes the first fragment, and the rest of the request is forwarded.
        """

    @abstractmethod
    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse and forward data from the server while a toxic is active or `has_pending_work` is true.

        Raises:
            ProtocolError: The data cannot be parsed.
        """

    @abstractmethod
    def start_reporting_calls(self) -> None:
        """Prepare for reporting calls. Earlier requests may still be waiting for their responses."""

    @abstractmethod
    def report_request(self, request: Any, data: bytes, now: float) -> None:
        """Begin the call that a request starts, if it starts one. `data` is the request's first fragment."""

    def after_client_data(self, now: float, out: list[Command]) -> None:
        """Do any work that has to wait until a whole read from the client has been processed."""

    # ---- Toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        self.toxics = [toxic for toxic in toxics if toxic.protocol == self.protocol]
        if self.calls.is_active and not self._reports_calls:
            self.calls.previous_name = self.calls.previous_name or self.command_timer.latest_name
            self.start_reporting_calls()
        self._reports_calls = self.calls.is_active
        if not (self.toxics or self._reports_calls):
            self.flush_partial(UPSTREAM, now, out)

    def injected_error(self, request: Any) -> bytes | None:
        """Return the error with which the first matching toxic rejects the request, or None."""
        for toxic in self.toxics:
            if (error := toxic.refuse(request)) is not None:
                if (call := self.calls.current[UPSTREAM]) is not None:
                    call.has_failed = True
                    self.calls.mark_affected(call, toxic)
                return error
        return None

    def injected_state(self, request: Any) -> Any:
        """Return the first toxic's override for a query about the server's state, or None if no toxic has one.

        The form of the override depends on the protocol: it is a replacement SQL query, or a function that rewrites the
        server's response.
        """
        for toxic in self.toxics:
            if (state := toxic.override_state_query(request)) is not None:
                return state
        return None

    @property
    def has_pending_work(self) -> bool:
        return self._discarding_request

    @property
    def may_respond(self) -> bool:
        return bool(self.toxics)

    # ---- Data

    def observe(self, direction: int, data: bytes, now: float) -> None:
        """Parse data that the caller relays unchanged, and update the latency measurements."""
        self.command_timer.now = now
        self._try_parse_passively(direction, data)
        if direction == DOWNSTREAM:
            self.pipeline.record_response_data(data, now)
            self.command_timer.on_sent(now, all_responses=True)
        elif self.pipeline.opaque_timer is not None:
            self.pipeline.opaque_timer.on_client_data(data, now)

    def on_close(self) -> None:
        self.command_timer.abandon_all()

    def _try_parse_passively(self, direction: int, data: bytes) -> None:
        try:
            self.parse_passively(direction, data)
        except ProtocolError as error:
            self.is_unparsable = True
            self.unparsable_counter = error.counter

    def observe_requests(self, data: bytes) -> None:
        """Parse client data that is relayed unchanged, and record its requests.

        Raises:
            ProtocolError: The data cannot be parsed.
        """
        for fragment in self._request_parser.feed(data):
            if fragment.request is not None:
                self.on_request_forwarded(fragment.request)
        self._flushed_bytes = len(self._request_parser.buffer)
        self._request_copy = None  # It would lack these bytes.

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        self.command_timer.now = now
        if direction == UPSTREAM and self.pipeline.opaque_timer is not None:
            self.pipeline.opaque_timer.on_client_data(data, now)
        # `self.toxics` holds only the toxics for this protocol. Toxics that act on raw bytes run later, in the
        # pipeline.
        if not (self.toxics or self._reports_calls or self.has_pending_work):
            self._try_parse_passively(direction, data)
            self.pipeline.emit(direction, None, data, now, out)
            return
        unsent_data = self.unsent_bytes(direction)
        self._consumed_bytes = 0
        try:
            if direction == UPSTREAM:
                self._on_client_data(data, now, out)
            else:
                self.on_server_data(data, now, out)
        except ProtocolError as error:
            self.unparsable_counter = error.counter
            self.is_unparsable = True
            # If a fault's change is only half done, it cannot be finished without parsing, so the connection is reset.
            self.must_reset = self.has_pending_work
            self.pipeline.emit(direction, None, (unsent_data + data)[self._consumed_bytes :], now, out)
            if not self.must_reset:  # The other direction may hold the start of a message, which must not be lost.
                self.pipeline.emit(1 - direction, None, self.unsent_bytes(1 - direction), now, out)

    def unsent_bytes(self, direction: int) -> bytes:
        """Return the bytes that were received but not forwarded, because they cannot be parsed yet."""
        return self._request_parser.buffer[self._flushed_bytes :] if direction == UPSTREAM else b""

    def forward(
        self, direction: int, data: bytes, now: float, out: list[Command], *, length: int | None = None
    ) -> None:
        """Send `data`, and mark the next fragment of the current read as handled.

        Args:
            data: The fragment itself, or its replacement.
            length: The length of the original fragment, if `data` is a replacement.
        """
        self._consumed_bytes += len(data) if length is None else length
        self.pipeline.emit(direction, None, data, now, out)

    def _on_client_data(self, data: bytes, now: float, out: list[Command]) -> None:
        for fragment in self._request_parser.feed(data):
            already_sent = self._flushed_bytes and min(self._flushed_bytes, len(fragment.data))
            self._flushed_bytes -= already_sent
            if self._reports_calls:
                self._report_fragment(fragment, now)
            if fragment.request is not None:
                # A request cannot be intercepted once the server has received part of it.
                replacement = None if already_sent else self.intercept_request(fragment.request, now, out)
                self._discarding_request = replacement is not None
                if replacement is None:
                    self.on_request_forwarded(fragment.request)
                elif isinstance(replacement, bytes):
                    self.pipeline.emit(UPSTREAM, None, replacement, now, out)
                else:
                    self._discarding_request = False
                    self.forward(UPSTREAM, replacement(fragment.data), now, out, length=len(fragment.data))
                    continue
            remainder = fragment.data[already_sent:]
            self._consumed_bytes += len(remainder)
            if not self._discarding_request:
                self.pipeline.emit(UPSTREAM, None, remainder, now, out)
        self.after_client_data(now, out)
        if not (self.toxics or self._reports_calls):
            self.flush_partial(UPSTREAM, now, out)

    def _report_fragment(self, fragment: RequestFragment, now: float) -> None:
        if fragment.request is not None:
            self.report_request(fragment.request, fragment.data, now)
        elif (call := self.calls.current[UPSTREAM]) is not None:
            call.add_content(fragment.data)
        if self.inspects_requests:
            self._collect_request(fragment)

    def _collect_request(self, fragment: RequestFragment) -> None:
        """While a scan records, copy each request until it is complete or too long, and then have it inspected."""
        if not self.calls.is_recorded:
            self._request_copy = None
        elif fragment.request is not None:
            self._request_copy = bytearray()
        if (copy := self._request_copy) is None:
            return
        copy += fragment.data[: _MAX_INSPECTED_BYTES - len(copy)]
        is_too_long = len(copy) == _MAX_INSPECTED_BYTES
        if is_too_long or self.is_between_requests:
            self._request_copy = None
            self.inspect_request(bytes(copy), is_complete=not is_too_long)
            if (call := self.calls.current[UPSTREAM]) is not None and (call.write or call.takes_lock):
                self.calls.report_change(call)

    @property
    def is_between_requests(self) -> bool:
        """Whether the latest fragment has completed its request. It is needed only with `inspects_requests`."""
        return True

    def inspect_request(self, data: bytes, *, is_complete: bool) -> None:
        """Record in the current call what a request writes. `data` is the whole request, or the start of a long one."""

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM and not self._discarding_request:
            buffer = self._request_parser.buffer
            already_sent = self._flushed_bytes
            self._flushed_bytes = len(buffer)
            self.pipeline.emit(UPSTREAM, None, buffer[already_sent:], now, out)
