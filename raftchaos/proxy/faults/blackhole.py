"""The `blackhole` fault, which holds back data as if a cable had been unplugged.

The connection stays open, unless the parameters close it after a delay or when the fault is reverted.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos import limits
from raftchaos.model.proxy_faults.blackhole import BlackholeParameters
from raftchaos.proxy.commands import Ending
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client


class BlackholeToxic(ConnectionToxic["Blackhole"]):
    """Holds back the data of one connection until the fault is reverted."""

    __slots__ = ("_touched",)

    ends: ClassVar[bool] = True

    def __init__(self, fault: Blackhole, position: int, now: float) -> None:
        super().__init__(fault, position)
        self._touched = False
        if fault.close_after:
            self.wake_at = now + fault.close_after

    def window(self, direction: int) -> int:
        return limits.PROXY_SHAPED

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        self._touch()
        self.fault.effect.add("bytes", len(data))
        return [(NEVER, data)]

    def end(self, direction: int, at: float) -> float:
        if direction not in self.fault.directions:
            return at
        self._touch()
        return NEVER

    def wake(self, now: float) -> None:
        self.wake_at = NEVER
        self._touch()
        self.fault.effect.add("closed")
        self.ending = Ending.HANG_UP

    def leave(self, now: float) -> None:
        if self.fault.closes:
            self._touch()
            self.fault.effect.add("closed")
            self.ending = Ending.HANG_UP

    def _touch(self) -> None:
        if not self._touched:
            self._touched = True
            self.fault.effect.touch("connections")


class DroppingBlackholeToxic(BlackholeToxic):
    """Discards the data of one connection, and optionally closes it after a period without data."""

    __slots__ = ()

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        super().shape(direction, exchange, at, data)
        if self.fault.close_after:
            self.wake_at = at + self.fault.close_after
        return []

    def end(self, direction: int, at: float) -> float:
        self.wake_at = NEVER
        return at

    def wake(self, now: float) -> None:
        super().wake(now)
        self.cut = Ending.CLOSE
        self.ending = None

    def leave(self, now: float) -> None:
        super().leave(now)
        self.cut = None if self.ending is None else Ending.CLOSE
        self.ending = None


class Blackhole(ConnectionFault):
    """Holds back data or, if it was set through the toxiproxy API, discards it."""

    type: ClassVar[str] = "blackhole"

    def __init__(self, parameters: BlackholeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.close_after = parameters.close_after_ms / 1000
        self.closes = parameters.afterwards == "close"
        self._drops = parameters.data == "dropped"
        self.directions = DIRECTIONS[parameters.direction]

    def replaced(self) -> None:
        self.closes = False

    def touch(self, position: int, client: Client, now: float) -> BlackholeToxic:
        toxic_class = DroppingBlackholeToxic if self._drops else BlackholeToxic
        return toxic_class(self, position, now)
