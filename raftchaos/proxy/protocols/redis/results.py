"""Reads the results of calls from Redis replies. Those of a transaction arrive only with the reply to EXEC."""

from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.protocols.redis.codec import ReplyReader
from raftchaos.proxy.protocols.redis.writes import NULL_REPLIES, changed_entries
from raftchaos.proxy.results.calls import CallKind
from raftchaos.proxy.toxics.call_tracker import CallTracker

_MAX_KEPT_BYTES: Final = 16 * 1024  # The commands whose results come later in a reply to EXEC get no count.


class ResultReader:
    """Follows the replies of one connection while its calls are tracked."""

    __slots__ = ("_calls", "_queued_calls", "_reply")

    def __init__(self, calls: CallTracker) -> None:
        self._calls = calls
        self._queued_calls: list[ActiveCall] = []
        self._reply = b""

    def feed(self, call: ActiveCall | None, data: bytes, *, is_last: bool) -> None:
        """Take the next fragment of the reply that the client gets for a call."""
        reply = self._reply + data[: _MAX_KEPT_BYTES - len(self._reply)]
        self._reply = b"" if is_last else reply
        if call is None or not is_last:
            return
        if reply == b"+QUEUED\r\n":
            if len(self._queued_calls) < limits.MAX_PIPELINED_REQUESTS:
                self._queued_calls.append(call)
            return
        if call.description.kind is CallKind.COMMIT:
            call.has_failed |= reply in NULL_REPLIES  # A key that the client watches has changed.
            self._read_transaction(reply)
        else:
            call.rows_changed = changed_entries(call, reply)
        self._queued_calls = []

    def _read_transaction(self, reply: bytes) -> None:
        header, _, results = reply.partition(b"\r\n")
        if header != b"*%d" % len(self._queued_calls):
            return
        for call, result in zip(self._queued_calls, ReplyReader().feed(results), strict=False):
            if result.is_last and call.description.kind is CallKind.WRITE:
                # A script may have written before its error, but a plain command has not.
                call.rows_changed = 0 if result.is_error and call.write else changed_entries(call, result.data)
                self._calls.report_change(call)
