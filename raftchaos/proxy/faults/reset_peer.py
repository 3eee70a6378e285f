"""The `reset_peer` fault, which resets connections (TCP RST) after a delay of `afterMs`.

The delay starts when the connection opens or the fault is injected, whichever is later. With `since: firstByte`, it
starts at the first byte after that.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos import limits
from raftchaos.model.proxy_faults.reset_peer import ResetPeerParameters
from raftchaos.proxy.commands import Ending
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client


class ResetToxic(ConnectionToxic["ResetPeer"]):
    """Resets one connection when its timer expires."""

    __slots__ = ()

    ends: ClassVar[bool] = True

    def begin(self, at: float) -> None:
        """Schedule the reset for `afterMs` after the time `at`."""
        self.wake_at = at + self.fault.after

    def wake(self, now: float) -> None:
        self.wake_at = NEVER
        self.fault.effect.touch("connections")
        self.ending = Ending.RESET


class FirstByteResetToxic(ResetToxic):
    """Starts the timer at the first byte of one connection, and holds back the data until the reset."""

    __slots__ = ("_began",)

    def __init__(self, fault: ResetPeer, position: int) -> None:
        super().__init__(fault, position)
        self._began = False

    def window(self, direction: int) -> int:
        return limits.PROXY_SHAPED

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        if not self._began:
            self._began = True
            self.begin(at)
        return [(NEVER, data)]

    def end(self, direction: int, at: float) -> float:
        if not self._began:
            self._began = True
            self.begin(at)
        return NEVER

    def wake(self, now: float) -> None:
        super().wake(now)
        self.cut = self.ending
        self.ending = None


class ResetPeer(ConnectionFault):
    """Resets the selected connections."""

    type: ClassVar[str] = "reset_peer"

    def __init__(self, parameters: ResetPeerParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.after = parameters.after_ms / 1000
        self.waits_for_data = parameters.since == "firstByte"
        self.directions = DIRECTIONS[parameters.direction]

    def touch(self, position: int, client: Client, now: float) -> ResetToxic:
        if self.waits_for_data:
            return FirstByteResetToxic(self, position)
        toxic = ResetToxic(self, position)
        toxic.begin(now)
        return toxic
