"""The base classes of faults that affect whole connections, or the bytes of single calls, in any protocol."""

from abc import abstractmethod
from collections.abc import Callable
from typing import Any

from raftchaos.common import limits
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.toxics.call_toxic import CallToxic
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault


class ConnectionToxic[ConnectionFaultT: TrafficFault](Toxic):
    """The state of a `ConnectionFault` on one connection."""

    __slots__ = ("connection_number", "fault")

    def __init__(self, fault: ConnectionFaultT, connection_number: int) -> None:
        super().__init__()
        self.fault = fault
        self.connection_number = connection_number
        """The connection number, counted from 0 since the fault was injected."""


def limit_to_calls(
    fault: TrafficFault,
    connection_number: int,
    client: ClientInfo,
    create_toxic: Callable[[int, float], Toxic | None],
    buffer_limit: int,
) -> Toxic | None:
    """Return the toxic for a connection if a fault that acts on bytes has the parameter `call`.

    Args:
        create_toxic: Takes the number of a selected call and its start time, and returns the toxic for that call.
        buffer_limit: The number of bytes that may be held in each direction before reading pauses.
    """

    def affect_call(now: float) -> Toxic | None:
        assert fault.call_selector is not None
        call_number = fault.call_selector.matched_count
        if fault.is_selected_by_probability("call", call_number):
            return create_toxic(call_number, now)
        fault.count_unaffected()
        return None

    return CallToxic(affect_call, buffer_limit) if fault.samples_connection(connection_number, client) else None


class ConnectionFault(TrafficFault):
    """A fault that decides once for each connection. `probability` is the share of connections that it affects.

    With the parameter `call`, the fault treats each selected call as if it were a connection.
    """

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.effect.counts_calls = self.call_selector is not None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.call_selector is not None:
            return limit_to_calls(
                self,
                connection_number,
                client,
                lambda call_number, started_at: self.affect_call(call_number, client, started_at),
                limits.MAX_SHAPED_BYTES,
            )
        if not self.selects_connection(connection_number, client):
            return None
        return self.affect_connection(connection_number, client, now)

    @abstractmethod
    def affect_connection(self, connection_number: int, client: ClientInfo, now: float) -> ConnectionToxic[Any] | None:
        """Return the toxic for a selected connection, or None if the connection needs none."""

    def affect_call(self, call_number: int, client: ClientInfo, now: float) -> Toxic | None:
        """Return the toxic for a selected call, which sees only the bytes of that call."""
        return self.affect_connection(call_number, client, now)
