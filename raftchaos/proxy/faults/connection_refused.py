"""The `connection_refused` fault, which makes a proxy refuse new connections.

If the proxy simply closed its port, the refused connections could not be counted, because the kernel does not report
them. The proxy's listener therefore accepts and resets the first connections, like a server that is shutting down. Once
those resets prove that clients are connecting, the listener closes the port.

If the fault selects only some connections, the port must stay open. Each selected connection is then reset by a
*toxic*, the object that applies a fault to one connection.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.faults.proxy.connection_refused import ConnectionRefusedParameters
from raftchaos.proxy.engine.commands import CloseMode
from raftchaos.proxy.engine.toxic import ClientInfo
from raftchaos.proxy.faults.base import ConnectionFault, ConnectionToxic


class ConnectionRefusedToxic(ConnectionToxic["ConnectionRefused"]):
    """Resets one new connection immediately."""

    __slots__ = ()

    may_close: ClassVar[bool] = True

    def __init__(self, fault: ConnectionRefused, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        fault.record_resets(1)
        self.close_mode = CloseMode.RESET


class ConnectionRefused(ConnectionFault):
    """Refuses new connections. Open connections are not affected."""

    type: ClassVar[str] = "connection_refused"

    def __init__(self, parameters: ConnectionRefusedParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.refuses_all = self.probability == 1 and self.sample is None and parameters.match is None
        """Whether the fault applies to all connections. If so, the listener refuses them and no toxic is needed."""
        self.may_close_port = parameters.close_immediately
        """Whether the listener is now allowed to close the port, provided that `refuses_all` is true.

        This becomes true after the first reset. If `close_immediately` is set, it is true from the start.
        """

    def record_resets(self, count: int) -> None:
        """Record that `count` connections were reset, and allow the listener to close the port."""
        self.may_close_port = True
        self.effect.add_affected("connections", count)

    def affect_connection(
        self, connection_number: int, client: ClientInfo, now: float
    ) -> ConnectionRefusedToxic | None:
        return ConnectionRefusedToxic(self, connection_number) if client.is_new and not self.refuses_all else None
