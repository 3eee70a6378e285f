"""The `connection_limit` fault, which resets new connections while `maxConnections` are open."""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.proxy_faults.connection_limit import ConnectionLimitParameters
from raftchaos.proxy.commands import Ending
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxic import Client


class ConnectionLimitToxic(ConnectionToxic["ConnectionLimit"]):
    """Occupies one slot of the limit until its connection closes, unless the connection was rejected."""

    __slots__ = ()

    ends: ClassVar[bool] = True

    def closed(self) -> None:
        if self.ending is None:
            self.fault.open_connections -= 1


class ConnectionLimit(ConnectionFault):
    """Counts the open connections and rejects new ones that exceed the limit."""

    type: ClassVar[str] = "connection_limit"

    def __init__(self, parameters: ConnectionLimitParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._most = parameters.max_connections
        self.open_connections = 0

    def touch(self, position: int, client: Client, now: float) -> ConnectionLimitToxic:
        toxic = ConnectionLimitToxic(self, position)
        if client.fresh and self.open_connections >= self._most:
            self.effect.touch("connections")
            toxic.ending = Ending.RESET
        else:
            self.open_connections += 1
        return toxic
