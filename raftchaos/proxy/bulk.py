"""Decides when a direction of a connection goes through the kernel (`splice`), and hands it back."""

from __future__ import annotations

from typing import Final

from raftchaos import limits
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.sides import Side, is_plain
from raftchaos.proxy.splice import Splice, Splices
from raftchaos.proxy.stats import Stats

_SPLICED: Final = 32  # a reason to pause reading from one side: the kernel moves what comes


class Bulk:
    """The splices of one connection, which has had a large read. Implements `splice.Spliced`."""

    __slots__ = ("_engine", "_moving", "_sides", "_splices", "_stats")

    def __init__(self, splices: Splices, sides: tuple[Side, Side], engine: Engine, stats: Stats) -> None:
        """`sides` by the direction that comes from them."""
        self._splices, self._sides, self._engine, self._stats = splices, sides, engine, stats
        self._moving: dict[int, Splice] = {}  # by direction

    def splice(self, direction: int, data: bytes) -> bool:
        """Let the kernel move `data` and what follows, if possible and worth it. No earlier data may wait to be
        written, as it must go first.
        """
        source, sink = self._sides[direction].transport, self._sides[1 - direction].transport
        if source is None or sink is None or self._sides[direction].held or sink.get_write_buffer_size():
            return False
        if self.untouched(direction) < limits.PROXY_SPLICE_LEAST or not (is_plain(source) and is_plain(sink)):
            return False
        fds = (source.get_extra_info("socket").fileno(), sink.get_extra_info("socket").fileno())
        try:
            self._moving[direction] = self._splices.begin(self, direction, *fds, data)
        except OSError:  # no pipe is available: relay in the usual way
            return False
        self._sides[direction].hold(_SPLICED)
        return True

    def untouched(self, direction: int) -> int:
        """See `splice.Spliced`."""
        return self._engine.untouched(direction)

    def spliced(self, direction: int, count: int) -> None:
        """See `splice.Spliced`."""
        self._engine.passed(direction, count)
        if direction == UPSTREAM:
            self._stats.bytes_up += count
        else:
            self._stats.bytes_down += count

    def unsplice(self, direction: int, broken: int | None = None) -> None:
        """Stop moving this direction in the kernel. Data that it has taken is sent first. Idempotent."""
        splice = self._moving.pop(direction, None)
        if splice is None:
            return
        held, sink = splice.end(), self._sides[1 - direction].transport
        if held and sink is not None and not sink.is_closing():
            sink.write(held)
        if broken is not None and (lost := self._sides[broken].transport) is not None:
            lost.abort()  # the splice got the error, which is reported only once
        self._sides[direction].free(_SPLICED)
