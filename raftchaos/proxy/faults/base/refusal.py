"""The base classes of faults that answer the requests of a protocol such as Redis with a real server's errors."""

from abc import abstractmethod
from typing import Any, ClassVar, Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.results.calls import CallKind
from raftchaos.proxy.results.coverage import NOT_HTTP_COUNTER, OTHER_PROTOCOL_COUNTERS, UNMATCHED_COUNTER, MissCause
from raftchaos.proxy.toxics.toxic import ClientInfo, EffectCounters, Toxic, TrafficFault

_HTTP_ONLY_MISSES: Final = frozenset(
    {
        MissCause.HTTP2,
        MissCause.AMBIGUOUS_HEAD,
        MissCause.AMBIGUOUS_LENGTH,
        MissCause.AMBIGUOUS_LINE_BREAKS,
        MissCause.HEAD_TOO_LONG,
        MissCause.NOT_HTTP_ANYMORE,
    }
)
"""The causes of misses that occur only on connections that are known to carry HTTP."""

_DATA_CALL_KINDS: Final = (CallKind.READ, CallKind.WRITE, CallKind.BLOCKING, CallKind.UNKNOWN)


def count_non_http_traffic(fault: TrafficFault, protocol: str, kind: str, count: int) -> None:
    """Count what the engine has reported to `Toxic.on_unsupported_traffic`, for a fault that acts on `protocol`.

    The engine names the traffic from the viewpoint of an HTTP fault. For other faults, HTTP is a different protocol,
    whereas a connection that the proxy cannot identify may be one that they were aimed at.
    """
    if kind == OTHER_PROTOCOL_COUNTERS[protocol]:
        return
    if kind in _HTTP_ONLY_MISSES:
        fault.effect.add(UNMATCHED_COUNTER, count)
    elif kind == NOT_HTTP_COUNTER:
        fault.effect.add(MissCause.UNKNOWN_BYTES, count)
    else:
        fault.effect.add(kind, count)


class RefusingToxic(Toxic):
    """Refuses the selected requests of one connection."""

    __slots__ = ("_client", "_connection_number", "_fault", "_request_number", "protocol")

    def __init__(self, fault: RefusingFault, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self._client = client
        self._fault = fault
        self._connection_number = connection_number
        self._request_number = -1
        self.protocol = fault.protocol

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        count_non_http_traffic(self._fault, self.protocol, kind, count)

    @property
    def read_only_effect(self) -> EffectCounters | None:
        fault = self._fault
        return fault.effect if fault.imitates_replica else None

    def refuse(self, request: Any) -> bytes | None:
        fault = self._fault
        if fault.skips_call(self._client.current_call) or (reply := fault.error_reply(request)) is None:
            return None
        self._request_number += 1
        if not fault.is_selected_by_probability(self._connection_number, self._request_number):
            fault.count_unaffected()
            return None
        fault.effect.add_affected(fault.counter_name(request))
        return reply

    def override_state_query(self, request: Any) -> Any:
        # No real server state makes only some of the requests fail. In that case, report the real state.
        fault = self._fault
        return fault.override_state_query(request) if fault.probability == 1 and fault.call_selector is None else None


class RefusingFault(TrafficFault):
    """A fault that imitates a failing server. `probability` is the share of requests that it refuses."""

    protocol: ClassVar[str]
    """The name by which the engine identifies the protocol, such as "redis"."""
    refuses_logins = False
    """Whether the imitated server refuses new sessions rather than requests."""
    imitates_replica = False
    """Whether all writes fail as on a replica. If so, transactions are read-only, and state queries say so."""

    def can_affect(self, call: CallDescription) -> bool:
        """Return whether the call can be refused. Calls that manage a session or transaction have to be named."""
        if call.protocol != self.protocol:
            return False
        if self.refuses_logins:
            return call.kind is CallKind.HANDSHAKE
        return self.selects_calls_by_name or call.kind in _DATA_CALL_KINDS

    @abstractmethod
    def error_reply(self, request: Any) -> bytes | None:
        """Return the error reply for a request, or None if a server in the imitated state would accept it."""

    @abstractmethod
    def counter_name(self, request: Any) -> str:
        """Return the name of the effect counter under which a refusal of this request is counted."""

    def override_state_query(self, request: Any) -> Any:
        """Return the data with which to answer a state query, such as Redis' INFO, or None to keep the real answer.

        The answer should describe the imitated state, so that it is consistent with the errors.
        """
        return None

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.contains(client.address, connection_number):
            self.effect.add("control")  # Clients outside the sample form the control group.
            return None
        return RefusingToxic(self, connection_number, client)
