"""connection_refused: who connects to a proxy is refused.

The kernel refuses connections to a closed port and tells nobody. So the first ones are accepted and reset, as by a
server that is just going: then it is certain that somebody comes, and the port is closed. If the fault is for only some
connections, the port has to stay, and each of them is reset.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.proxy_faults.connection_refused import ConnectionRefusedParameters
from raftchaos.proxy.commands import Ending
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxic import Client


class ConnectionRefusedToxic(ConnectionToxic["ConnectionRefused"]):
    """Refuses one connection."""

    __slots__ = ()

    ends: ClassVar[bool] = True

    def __init__(self, fault: ConnectionRefused, position: int) -> None:
        super().__init__(fault, position)
        fault.meet(1)
        self.ending = Ending.RESET


class ConnectionRefused(ConnectionFault):
    """Open connections stay."""

    type: ClassVar[str] = "connection_refused"

    def __init__(self, parameters: ConnectionRefusedParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.refuses = self.probability == 1 and self.sample is None and parameters.match is None
        """Whether it is for all connections."""
        self.met = parameters.unseen
        """Whether the port may be closed: a client has been refused, or no evidence of one is needed."""

    def meet(self, count: int) -> None:
        """This many connections were reset."""
        self.met = True
        self.effect.touch("connections", count)

    def touch(self, position: int, client: Client, now: float) -> ConnectionRefusedToxic | None:
        return ConnectionRefusedToxic(self, position) if client.fresh and not self.refuses else None
