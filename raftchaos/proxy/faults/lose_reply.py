"""The `lose_reply` fault, which forwards a call and withholds its reply.

The connection ends only when the whole reply has arrived. A server may send the start of a reply before it has finished
its work, and would abandon that work if it lost the connection.

This fault always acts on single calls, so each of its toxics holds the state of the fault for one call.
"""

from typing import ClassVar, Final

from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.calls.selector import CallSelector
from raftchaos.proxy.catalog.lose_reply import LoseReplyParameters
from raftchaos.proxy.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.proxy.spec.fault_parameters import CallSelection
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks

_CLOSE_MODES: Final = {"reset": CloseMode.RESET, "close": CloseMode.CLOSE, "silent": None}
_MAX_REPLY_SECONDS: Final = 1.0
"""The longest wait for the end of a reply after its first byte. A stream never ends, and a large reply stalls."""
_TLS_REPLY_SECONDS: Final = 0.1
"""The wait after the first data within TLS, which may be a late part of the handshake and not the reply."""


class LoseReplyToxic(ConnectionToxic["LoseReply"]):
    """Withholds the reply to one call, and then ends the connection."""

    __slots__ = ("_has_lost_data", "_reply_direction", "_wait_seconds")

    may_close: ClassVar[bool] = True

    def __init__(self, fault: LoseReply, connection_number: int, reply_direction: int | None) -> None:
        super().__init__(fault, connection_number)
        self._reply_direction = reply_direction
        self._has_lost_data = False
        self._wait_seconds = _MAX_REPLY_SECONDS  # How long to wait for the rest of the reply.

    def shapes(self, direction: int) -> bool:
        return direction == self._reply_direction

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        if not self._has_lost_data:
            self._has_lost_data = True
            self.wake_at = at + self._wait_seconds
        return [(NEVER, data)]

    def on_reply_complete(self, call: ActiveCall, now: float) -> None:
        self._wait_seconds = _TLS_REPLY_SECONDS if call.description.protocol is CallProtocol.TLS else 0.0
        if self._has_lost_data:
            self.wake_at = now + self._wait_seconds

    def on_wake(self, now: float) -> None:
        self.wake_at = NEVER
        self.cut_mode = self.fault.close_mode  # The replies to earlier calls are still delivered.

    def on_revert(self, now: float) -> None:
        """Reset the connection if it is still withholding a reply, because the reply must never arrive."""
        if self._has_lost_data:
            self.close_mode = CloseMode.RESET


class LoseReply(ConnectionFault):
    """Loses the replies to the selected calls."""

    type: ClassVar[str] = "lose_reply"

    def __init__(self, parameters: LoseReplyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.call_selector = self.call_selector or CallSelector(CallSelection())
        self.effect.counts_calls = True
        self.close_mode = _CLOSE_MODES[parameters.ending]
        """The way in which the connection ends, or None if it stays open."""

    def can_affect(self, call: CallDescription) -> bool:
        """Spare handshakes unless they are named, so that a client on a new connection gets as far as its real call."""
        if call.reply_direction is None:
            return False
        return call.kind is not CallKind.HANDSHAKE or self.selects_calls_by_name

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> LoseReplyToxic:
        call = client.current_call
        reply_direction = DOWNSTREAM if call is None else call.description.reply_direction
        return LoseReplyToxic(self, connection_number, reply_direction)
