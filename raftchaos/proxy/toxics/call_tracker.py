"""Tracks the calls of one connection, from the start of each request until its client has the reply.

While `CallTracker.is_active` is true, a protocol filter does three things:

1. It calls `begin` before it emits the first byte of a request, and adds the request to the call's content.
2. It sets `current[DOWNSTREAM]` to the call whose reply it is about to emit, and emits each reply separately.
3. It calls `complete` when it has the whole reply.

The pipeline labels all emitted data with the current call of its direction. That is all that faults need in order to
act on one call, and all that the trace needs in order to know when a reply was delivered.
"""

import itertools
from collections import deque
from collections.abc import Mapping
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.results.calls import CallOutcome, DatabaseLogin
from raftchaos.proxy.toxics.toxic import Toxic, TrafficFault

# The whole process shares these counters, so that the traces of several proxies can be merged.
_CALL_IDS: Final = itertools.count(1)
_CONNECTION_IDS: Final = itertools.count(1)

_MIN_ERROR_STATUS: Final = 400


class CallTracker:
    """The calls of one connection."""

    __slots__ = (
        "_fault_by_toxic",
        "_open_calls",
        "_undelivered_calls",
        "client_library",
        "connection",
        "current",
        "is_active",
        "is_recorded",
        "login",
        "now",
        "previous_name",
    )

    def __init__(self) -> None:
        self.connection = next(_CONNECTION_IDS)
        self._fault_by_toxic: Mapping[Toxic, TrafficFault] = {}
        self._open_calls: dict[ActiveCall, None] = {}  # The calls whose client has no reply yet, as an ordered set.
        self._undelivered_calls: list[ActiveCall] = []  # The open calls whose reply is complete.
        self.is_active = False
        """Whether a fault needs the calls of this connection. If not, filters must not report any."""
        self.is_recorded = False
        """Whether a scan records the calls. Only then do filters read what a write changes."""
        self.current: list[ActiveCall | None] = [None, None]
        """For each direction, the call to which the data that is emitted now belongs."""
        self.now = 0.0
        """The time of the event that the engine is handling."""
        self.previous_name = ""
        """The name of the latest call."""
        self.client_library = b""
        """The name that the client has given for its software. Filters set it even while the tracker is inactive."""
        self.login: DatabaseLogin | None = None
        """The user and the database of a connection to PostgreSQL or MySQL, which filters also always set."""

    def set_faults(self, fault_by_toxic: Mapping[Toxic, TrafficFault]) -> None:
        """Replace the toxics of the connection. If none of their faults needs calls, forget all calls."""
        self._fault_by_toxic = fault_by_toxic
        was_active = self.is_active
        self.is_active = any(fault.needs_calls for fault in fault_by_toxic.values())
        self.is_recorded = self.is_active and any(fault.records_calls for fault in fault_by_toxic.values())
        if was_active and not self.is_active:
            self._open_calls = {}
            self._undelivered_calls = []
            self.current = [None, None]
            self.previous_name = ""

    # ---- The interface for protocol filters

    def begin(self, description: CallDescription, now: float, content: bytes = b"") -> ActiveCall | None:
        """Start a call, let the faults select it, and make it the current call of the direction UPSTREAM.

        Args:
            content: The first part of the request, for the call's `add_content`.

        Returns:
            The call, or None if the connection has too many open calls to track another one.
        """
        previous_name = self.previous_name
        self.previous_name = description.name
        if len(self._open_calls) >= limits.MAX_OPEN_CALLS:
            for fault in self._fault_by_toxic.values():
                fault.on_call_untracked()
            self.current[UPSTREAM] = None
            return None
        call = ActiveCall(next(_CALL_IDS), self.connection, description, previous_name, now)
        call.client_library = self.client_library
        call.login = self.login
        self.current[UPSTREAM] = call
        self._open_calls[call] = None
        for toxic, fault in self._fault_by_toxic.items():
            fault.on_call_begin(call)
            if fault.selects_call(call):
                call.selected_by.append(fault)
                toxic.on_call_selected(call, now)
        call.add_content(content)
        self.report_change(call)
        return call

    def complete(self, call: ActiveCall | None, now: float, *, failed: bool = False, status: int | None = None) -> None:
        """Record that the proxy has the whole reply to a call. Do nothing if that is known, or if there is no call.

        Args:
            failed: Whether the reply is an error.
            status: The HTTP status, which also says whether the reply is an error.
        """
        if call is None or call.is_reply_complete or call not in self._open_calls:
            return
        call.is_reply_complete = True
        call.status = status
        call.has_failed = call.has_failed or failed or (status or 0) >= _MIN_ERROR_STATUS
        self._undelivered_calls.append(call)
        for toxic in call.toxics:
            toxic.on_reply_complete(call, now)

    def abandon(self, call: ActiveCall | None, outcome: CallOutcome) -> None:
        """End a call that will get no reply although its connection stays open, such as a cancelled HTTP/2 stream."""
        if call is not None and call in self._open_calls:
            self._close_call(call, outcome)

    def unanswered_calls(self) -> list[ActiveCall]:
        """Return the calls whose reply is not complete, oldest first."""
        return [call for call in self._open_calls if not call.is_reply_complete]

    def mark_affected(self, call: ActiveCall | None, toxic: Toxic) -> None:
        """Record that a toxic has acted on a call. A fault with the parameter `call` counts only selected calls."""
        fault = self._fault_by_toxic.get(toxic)
        if call is None or fault is None or fault in call.affected_by or fault.skips_call(call):
            return
        call.affected_by.append(fault)
        fault.count_affected_call()
        self.report_change(call)

    def report_change(self, call: ActiveCall) -> None:
        """Tell the faults that more is known about a call."""
        for fault in self._fault_by_toxic.values():
            fault.on_call_changed(call)

    # ---- The interface for the engine

    def mark_all_affected(self, toxic: Toxic) -> None:
        """Record that a toxic has acted on all open calls, by ending their connection."""
        for call in self._open_calls:
            self.mark_affected(call, toxic)

    def end_delivered_calls(self) -> None:
        """End the calls whose reply has been sent to the client completely."""
        calls = self._undelivered_calls
        self._undelivered_calls = [call for call in calls if call.undelivered_bytes]
        for call in calls:
            if not call.undelivered_bytes and call in self._open_calls:
                self._close_call(call, CallOutcome.ERROR if call.has_failed else CallOutcome.ANSWERED)

    def on_client_close(self) -> None:
        """Record that the client has stopped waiting. Its calls stay open, as it may only have half-closed."""
        for call in self._open_calls:
            self._set_outcome(call, CallOutcome.CLIENT_CLOSED)

    def on_connection_lost(self) -> None:
        """End all calls, because the client will receive nothing more."""
        self.end_delivered_calls()
        for call in list(self._open_calls):
            # A server that ends a session sends an error and closes, without completing the reply.
            has_received_error = call.has_failed and not call.undelivered_bytes
            self._close_call(call, CallOutcome.ERROR if has_received_error else CallOutcome.CONNECTION_LOST)

    def _close_call(self, call: ActiveCall, outcome: CallOutcome) -> None:
        del self._open_calls[call]
        self._set_outcome(call, outcome)
        for toxic in call.toxics:
            toxic.on_call_end(call)

    def _set_outcome(self, call: ActiveCall, outcome: CallOutcome) -> None:
        if call.outcome is CallOutcome.PENDING:
            call.outcome = outcome
            call.ended_at = self.now
            self.report_change(call)


class ReplyQueue:
    """The calls that await a reply, for a protocol in which replies arrive in the order of their requests."""

    __slots__ = ("_entries",)

    def __init__(self, untracked_count: int = 0) -> None:
        """Create a queue that starts with the given number of requests that were sent before tracking began."""
        # An integer stands for that many consecutive requests without a call.
        self._entries: deque[ActiveCall | int] = deque([untracked_count] if untracked_count else [])

    def append(self, call: ActiveCall | None) -> None:
        """Add a request that will get a reply. `call` is None if the request is not tracked."""
        if call is not None:
            self._entries.append(call)
        elif self._entries and isinstance(count := self._entries[-1], int):
            self._entries[-1] = count + 1
        else:
            self._entries.append(1)

    def oldest(self) -> ActiveCall | None:
        """Return the call to which the next reply belongs, if there is one."""
        entry = self._entries[0] if self._entries else None
        return None if isinstance(entry, int) else entry

    def pop(self) -> ActiveCall | None:
        """Remove the oldest request, and return its call if it has one."""
        entry = self._entries.popleft() if self._entries else None
        if not isinstance(entry, int):
            return entry
        if entry > 1:
            self._entries.appendleft(entry - 1)
        return None
