"""The `half_open` fault: the open connections of a proxy go silent, while new ones work."""

from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class HalfOpenParameters(ConnectionFaultParameters):
    """Silences the connections that are open when the fault begins, as after a failover or an expired NAT entry.

    These connections carry no more data in either direction, and neither end notices. New connections work, so a client
    recovers if it has a timeout and then reconnects. When the fault ends, the connections that have lost data are
    reset, and those that were idle all the time work again.
    """

    def validate(self) -> Violation | None:
        if self.call is not None and self.call.is_connect:
            return FieldConflict("a call other than connect: this fault does not affect new connections")
        return None


FAULT = ProxyFaultType(
    type="half_open",
    parameters=HalfOpenParameters,
    protocol="tcp",
    summary="open connections through a proxy go silent for good; new ones work",
    symptom="slow",
    activity_phrase="while its open connections were silent",
    affects_calls_unevenly=True,
    call_delay=None,
)
