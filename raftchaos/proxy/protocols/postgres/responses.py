"""Finds the ends of PostgreSQL's responses, and their errors, without parsing their rows."""

import re
from typing import Final

from raftchaos.proxy.measurement.command_timer import CommandTimer
from raftchaos.proxy.protocols.postgres import codec as postgres_codec
from raftchaos.proxy.protocols.postgres.codec import BackendReader
from raftchaos.proxy.protocols.postgres.message_types import TransactionStatus
from raftchaos.proxy.protocols.request_response import ProtocolError

_READY_FOR_QUERY: Final = re.compile(rb"Z\0\0\0\x05[ITE]")
_READY_THEN_ASYNCHRONOUS: Final = re.compile(rb"Z\0\0\0\x05[ITE](?=[ANS]\0\0)")
"""ReadyForQuery, followed by a notification, a notice or a ParameterStatus."""
_ERROR_SEVERITY: Final = b"\0VERROR\0C"
_OVERLAP_BYTES: Final = len(_ERROR_SEVERITY) - 1
"""The number of bytes kept from the end of each read, so that a pattern that spans two reads is still found."""
_ERROR_SEARCH_BYTES: Final = 8 * 1024  # Only this many bytes at the end of a read are searched for errors.
READY_FOR_QUERY_BYTES: Final = len(postgres_codec.READY_FOR_QUERY_HEADER) + 1


class ResponseTracker:
    """Follows the server's side of one connection, and reports each complete response to a timer.

    While a request is pending, the data is only searched for ReadyForQuery, which is fast. The few messages that arrive
    at other times are parsed, because no ReadyForQuery shows where they end.
    """

    __slots__ = (
        "_command_timer",
        "_idle_reader",
        "_response_failed",
        "_server_tail",
        "_transaction_status",
        "awaits_sync",
    )

    def __init__(self, command_timer: CommandTimer) -> None:
        self._command_timer = command_timer
        self._server_tail = b""  # The last few bytes from the server.
        # Follows what the server sends while no ReadyForQuery is outstanding, such as notifications.
        self._idle_reader: BackendReader | None = None
        # The status in the ReadyForQuery before the data of `_idle_reader`.
        self._transaction_status = TransactionStatus.IDLE
        # Whether the client has sent messages of the extended protocol since its last Sync. The server may answer
        # them at once, so their replies can follow an earlier ReadyForQuery although no further request is pending.
        self.awaits_sync = False
        self._response_failed = False  # Whether the current response contains an error.

    @property
    def server_is_ready(self) -> bool:
        """Whether the server's last message was ReadyForQuery, so that its next byte starts a message."""
        return self._server_tail[-READY_FOR_QUERY_BYTES:-1] == postgres_codec.READY_FOR_QUERY_HEADER

    @property
    def at_message_boundary(self) -> bool:
        """Whether the server's next byte is known to start a message."""
        return self.server_is_ready or (self._idle_reader is not None and self._idle_reader.at_message_boundary)

    @property
    def transaction_status(self) -> bytes:
        """The status in the last ReadyForQuery. It is valid only at a message boundary."""
        return self._server_tail[-1:] if self.server_is_ready else self._transaction_status

    @property
    def has_answered_everything(self) -> bool:
        """Whether no message of the client still awaits a reply."""
        return self.server_is_ready and not self.awaits_sync and not self._command_timer.pending_requests

    def feed(self, data: bytes) -> None:
        """Take the next bytes from the server."""
        if not self._command_timer.pending_requests:
            self._track_idle_data(data)
            return
        self._idle_reader = None
        is_only_request = len(self._command_timer.pending_requests) == 1
        self._track_ready_messages(data)
        may_hide_ready = is_only_request and self._command_timer.pending_requests
        if may_hide_ready and (ready := _READY_THEN_ASYNCHRONOUS.search(data[-_ERROR_SEARCH_BYTES:])):
            self._on_ready_before_other_messages(ready[0], ready.string[ready.end() :])

    def _on_ready_before_other_messages(self, ready: bytes, messages: bytes) -> None:
        """Complete the last response, whose ReadyForQuery was not the end of the data."""
        self._server_tail = ready
        self._track_idle_data(messages)
        if self._idle_reader is not None:
            self._on_response_complete(failed=False)

    def _track_idle_data(self, data: bytes) -> None:
        if self.server_is_ready:
            self._transaction_status = self._server_tail[-1:]
            self._idle_reader = BackendReader()
        self._server_tail = (self._server_tail + data[-_OVERLAP_BYTES:])[-_OVERLAP_BYTES:]
        if self._idle_reader is not None:
            try:
                for _ in self._idle_reader.feed(data):
                    pass
            except ProtocolError:  # What looked like ReadyForQuery was part of a row. Wait for the next one.
                self._idle_reader = None

    def _track_ready_messages(self, data: bytes) -> None:
        previous_tail = self._server_tail
        self._server_tail = (previous_tail + data[-_OVERLAP_BYTES:])[-_OVERLAP_BYTES:]
        # In a pipeline, responses can end anywhere in the data.
        if self.awaits_sync or len(self._command_timer.pending_requests) > 1:
            window = previous_tail + data
            last_ready = b""
            start = 0
            for ready in _READY_FOR_QUERY.finditer(window):
                if ready.end() > len(previous_tail):  # One that ended within the previous read is already counted.
                    self._on_response_complete(failed=_ERROR_SEVERITY in window[start : ready.start()])
                    last_ready = ready[0]
                start = ready.end()
            remainder = window[start:]
            self._response_failed = self._response_failed or _ERROR_SEVERITY in remainder
            if last_ready and remainder and not self._command_timer.pending_requests:
                self._server_tail = last_ready
                self._track_idle_data(remainder)
            return
        self._response_failed = self._response_failed or _ERROR_SEVERITY in previous_tail + data[-_ERROR_SEARCH_BYTES:]
        if self.server_is_ready:
            self._on_response_complete(failed=False)

    def _on_response_complete(self, *, failed: bool) -> None:
        self._command_timer.on_response(failed=failed or self._response_failed)
        self._response_failed = False
