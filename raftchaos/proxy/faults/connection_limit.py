"""The `connection_limit` fault, which resets new connections while `maxConnections` or more connections are open."""

from typing import ClassVar

from raftchaos.proxy.catalog.connection_limit import ConnectionLimitParameters
from raftchaos.proxy.commands import CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.toxic import ClientInfo


class ConnectionLimitToxic(ConnectionToxic["ConnectionLimit"]):
    """Counts its connection toward the limit until the connection closes. A rejected connection does not count."""

    __slots__ = ()

    may_close: ClassVar[bool] = True

    def on_close(self) -> None:
        was_admitted = self.close_mode is None
        if was_admitted:
            self.fault.open_connections -= 1


class ConnectionLimit(ConnectionFault):
    """Counts the open connections and rejects new ones that exceed the limit."""

    type: ClassVar[str] = "connection_limit"

    def __init__(self, parameters: ConnectionLimitParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._max_connections = parameters.max_connections
        self.open_connections = 0

    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> ConnectionLimitToxic:
        toxic = ConnectionLimitToxic(self, connection_number)
        # A connection that was open before the fault was injected counts toward the limit, but is never rejected.
        if client.is_new and self.open_connections >= self._max_connections:
            self.effect.add_affected("connections")
            toxic.close_mode = CloseMode.RESET
        else:
            self.open_connections += 1
        return toxic
