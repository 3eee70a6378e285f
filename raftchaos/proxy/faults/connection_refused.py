"""The `connection_refused` fault, which makes a proxy refuse new connections.

If the proxy simply closed its port, the refused connections could not be counted, because the kernel does not report
them. The proxy's listener therefore accepts and resets the first connections, like a server that is shutting down. Once
those resets prove that clients are connecting, the listener closes the port.

If the fault selects only some connections, the port must stay open. Each selected connection is then reset by a toxic.

The refused clients could be counted in other ways, but at a price. Dropping the first SYN with a socket filter would
make that client wait for a second, and a packet socket or a firewall rule needs privileges.

A socket that is shut down keeps its port only if it was bound by number, so ports that the kernel chose are bound
again.
"""

from typing import ClassVar

from raftchaos.proxy.catalog.connection_refused import ConnectionRefusedParameters
from raftchaos.proxy.commands import DOWNSTREAM, CloseMode
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks


class ConnectionRefusedToxic(ConnectionToxic["ConnectionRefused"]):
    """Resets one new connection immediately."""

    __slots__ = ()

    may_close: ClassVar[bool] = True

    def __init__(self, fault: ConnectionRefused, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        fault.record_resets(1)
        self.close_mode = CloseMode.RESET


class OpenConnectionToxic(ConnectionToxic["ConnectionRefused"]):
    """Leaves a connection that predates the fault alone, and counts it as a miss if it escaped the fault.

    It escaped if the server kept responding on it and it stayed open until the end. Its client then never had to
    connect, and did not experience the outage.
    """

    __slots__ = ("_was_served",)

    def __init__(self, fault: ConnectionRefused, connection_number: int) -> None:
        super().__init__(fault, connection_number)
        self._was_served = False

    def shapes(self, direction: int) -> bool:
        return direction == DOWNSTREAM

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        self._was_served = True
        return [(at, data)]

    def on_revert(self, now: float) -> None:
        if self._was_served and self.fault.misses_open_connections:
            self.fault.effect.add(MissCause.ALREADY_CONNECTED)


class ConnectionRefused(ConnectionFault):
    """Refuses new connections. Open connections are not affected."""

    type: ClassVar[str] = "connection_refused"

    def __init__(self, parameters: ConnectionRefusedParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.refuses_all = self.probability == 1 and (self.sample, parameters.match, parameters.call) == (
            None,
            None,
            None,
        )
        """Whether the fault applies to all connections. If so, the listener refuses them and no toxic is needed."""
        self.may_close_port = parameters.close_immediately
        """Whether the listener is now allowed to close the port, provided that `refuses_all` is true.

        This becomes true after the first reset. If `close_immediately` is set, it is true from the start.
        """
        self.misses_open_connections = True
        """Whether open connections can escape. The proxy sets this to False if another fault discards their data."""

    def record_resets(self, count: int) -> None:
        """Record that `count` connections were reset, and allow the listener to close the port."""
        self.may_close_port = True
        self.effect.add_affected("connections", count)

    def affect_connection(
        self, connection_number: int, client: ClientInfo, now: float
    ) -> ConnectionToxic[ConnectionRefused] | None:
        if self.refuses_all:
            return None if client.is_new else OpenConnectionToxic(self, connection_number)
        return ConnectionRefusedToxic(self, connection_number) if client.is_new else None
