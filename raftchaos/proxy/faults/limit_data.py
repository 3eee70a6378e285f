"""The `limit_data` fault, which closes a connection after `limitBytes` have passed in one direction."""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.proxy_faults.limit_data import LimitDataParameters
from raftchaos.proxy.commands import Ending
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client, Toxic


class LimitDataToxic(ConnectionToxic["LimitData"]):
    """Counts the bytes of one connection and closes it at the limit."""

    __slots__ = ("_over", "_passed")

    ends: ClassVar[bool] = True

    def __init__(self, fault: LimitData, position: int) -> None:
        super().__init__(fault, position)
        self._passed = 0
        self._over = False

    def succeed(self, predecessor: Toxic) -> None:
        if isinstance(predecessor, LimitDataToxic):
            self._passed = predecessor._passed

    def shapes(self, direction: int) -> bool:
        return direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        bytes_left = max(0, self.fault.limit - self._passed)
        allowed_data = data[:bytes_left] if len(data) > bytes_left else data
        self._passed += len(allowed_data)
        self.fault.effect.add("bytes", len(allowed_data))
        if len(allowed_data) == bytes_left and not self._over:
            self._over = True
            self.fault.effect.touch("connections")
            self.cut = Ending.CLOSE
        return [(at, allowed_data)] if allowed_data else []


class LimitData(ConnectionFault):
    """Limits the number of bytes that each selected connection may carry."""

    type: ClassVar[str] = "limit_data"

    def __init__(self, parameters: LimitDataParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.limit = parameters.limit_bytes
        self.directions = DIRECTIONS[parameters.direction]

    def touch(self, position: int, client: Client, now: float) -> LimitDataToxic:
        return LimitDataToxic(self, position)
