"""The `amqp_error` fault, which selects the connections and calls at which the proxy imitates a broker's error."""

from typing import ClassVar, Final

from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.catalog.amqp_error import AmqpErrorParameters
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.faults.base.refusal import count_non_http_traffic
from raftchaos.proxy.protocols.amqp.filter import AmqpToxic
from raftchaos.proxy.results.calls import AMQP_DELIVER_CALL, AMQP_PUBLISH_CALL, LOGIN_CALL, CallKind, CallProtocol
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault

_PUBLISH_ERRORS: Final = ("blocked", "nack")
_MESSAGE_CALL_KINDS: Final = (CallKind.READ, CallKind.WRITE, CallKind.BLOCKING)
_CALLS_WITHOUT_OPEN_CHANNEL: Final = ("channel.open", "channel.close", "connection.close", "connection.update-secret")


class AmqpErrorToxic(AmqpToxic):
    """Selects the methods of one connection."""

    __slots__ = ("_call_number", "_connection_number", "_fault", "error")

    def __init__(self, fault: AmqpError, connection_number: int) -> None:
        super().__init__()
        self._fault = fault
        self._connection_number = connection_number
        self._call_number = -1
        self.error = fault.error

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        count_non_http_traffic(self._fault, self.protocol, kind, count)

    @property
    def acts_at_start(self) -> bool:
        return self._fault.call_selector is None and self.error not in _PUBLISH_ERRORS

    def selects(self, call: ActiveCall | None, *, is_publish: bool) -> bool:
        fault = self._fault
        if self.acts_at_start or fault.skips_call(call) or (self.error in _PUBLISH_ERRORS and not is_publish):
            return False
        if not fault.decides_per_call:
            return True
        self._call_number += 1
        return fault.is_selected_by_probability(self._connection_number, self._call_number) or fault.count_unaffected()

    def count_affected(self) -> None:
        self._fault.effect.add_affected("calls" if self._fault.decides_per_call else "connections")


class AmqpError(TrafficFault):
    """Imitates one error of RabbitMQ."""

    type: ClassVar[str] = "amqp_error"

    def __init__(self, parameters: AmqpErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.error = parameters.error
        self.decides_per_call = self.error == "nack" or self.call_selector is not None
        """Whether `probability` is a share of the calls rather than of the connections."""

    def can_affect(self, call: CallDescription) -> bool:
        """Return whether the error can happen at such a call. Calls that do not move messages have to be named."""
        if call.protocol is not CallProtocol.AMQP or call.name == LOGIN_CALL:
            return False
        if self.error in _PUBLISH_ERRORS:
            return call.name == AMQP_PUBLISH_CALL
        if self.error == "consumer_cancel":
            is_acknowledgment = call.reply_direction == UPSTREAM
            return call.name == AMQP_DELIVER_CALL or is_acknowledgment
        if self.error == "channel_close" and call.name in _CALLS_WITHOUT_OPEN_CHANNEL:
            return False
        return self.selects_calls_by_name or call.kind in _MESSAGE_CALL_KINDS

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        selects = self.samples_connection if self.decides_per_call else self.selects_connection
        return AmqpErrorToxic(self, connection_number) if selects(connection_number, client) else None
