"""Zero-copy forwarding of bulk transfers with splice(2).

The kernel moves the data from one socket through a pipe to the other, without copying it into this process. That halves
the CPU time of large transfers, but is slower for small messages. `ConnectionSplicer` therefore starts a splice only
after a large read, and only for bytes that the engine does not need to inspect. At an error, an end of the stream or a
run of small reads, the normal transport takes over again.
"""

from __future__ import annotations

from typing import Final

from raftchaos import limits
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.sides import SocketEndpoint, is_raw_transport
from raftchaos.proxy.splice import Splice, SplicePoller
from raftchaos.proxy.stats import ProxyCounters

_PAUSED_WHILE_SPLICED: Final = 32  # This bit is the reason to pause reading from a socket that is being spliced.


class ConnectionSplicer:
    """Starts and stops the splices of one connection. It implements `SpliceOwner`."""

    __slots__ = ("_active_splices", "_endpoints", "_engine", "_splices", "_stats")

    def __init__(
        self,
        splices: SplicePoller,
        endpoints: tuple[SocketEndpoint, SocketEndpoint],
        engine: Engine,
        stats: ProxyCounters,
    ) -> None:
        """`endpoints` is indexed by the direction that comes from each endpoint."""
        self._splices = splices
        self._endpoints = endpoints
        self._engine = engine
        self._stats = stats
        self._active_splices: dict[int, Splice] = {}  # The key is the direction.

    def try_splice(self, direction: int, data: bytes) -> bool:
        """Start splicing with `data` if that is possible and worthwhile, and return whether it started.

        It is not possible while earlier data is waiting in the write buffer, because that data must be sent first.
        """
        source = self._endpoints[direction].transport
        sink = self._endpoints[1 - direction].transport
        if source is None or sink is None or self._endpoints[direction].pause_reasons or sink.get_write_buffer_size():
            return False
        if self.spliceable_bytes(direction) < limits.MIN_SPLICE_BYTES or not (
            is_raw_transport(source) and is_raw_transport(sink)
        ):
            return False
        fds = (source.get_extra_info("socket").fileno(), sink.get_extra_info("socket").fileno())
        try:
            self._active_splices[direction] = self._splices.start(self, direction, *fds, data)
        except OSError:  # No pipe is available, so the data is relayed normally.
            return False
        self._endpoints[direction].pause(_PAUSED_WHILE_SPLICED)
        return True

    def spliceable_bytes(self, direction: int) -> int:
        """Return how many bytes of `direction` may be forwarded without inspection."""
        return self._engine.spliceable_bytes(direction)

    def on_spliced(self, direction: int, count: int) -> None:
        """Account for `count` bytes that were spliced."""
        self._engine.on_spliced(direction, count)
        if direction == UPSTREAM:
            self._stats.bytes_up += count
        else:
            self._stats.bytes_down += count

    def stop_splice(self, direction: int, broken_direction: int | None = None) -> None:
        """Stop splicing a direction, and write the data that is left in its pipe. Idempotent."""
        splice = self._active_splices.pop(direction, None)
        if splice is None:
            return
        unwritten = splice.end()
        sink = self._endpoints[1 - direction].transport
        if unwritten and sink is not None and not sink.is_closing():
            sink.write(unwritten)
        if (
            broken_direction is not None
            and (broken_transport := self._endpoints[broken_direction].transport) is not None
        ):
            broken_transport.abort()  # The splice consumed the error, which a socket reports only once.
        self._endpoints[direction].resume(_PAUSED_WHILE_SPLICED)
