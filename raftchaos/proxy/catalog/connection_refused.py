"""The `connection_refused` fault: a proxy refuses new connections."""

from typing import Annotated

from raftchaos.common.schema.base import INTERNAL
from raftchaos.proxy.spec.fault_parameters import ConnectionAttemptParameters, ProxyFaultType


class ConnectionRefusedParameters(ConnectionAttemptParameters):
    """Closes the port of a proxy, so that new connections are refused. Open connections are not affected.

    The kernel does not report the connections that it refuses, so a closed port would not show whether any client was
    affected. The port therefore stays open until the first client connects. That connection is accepted, counted and
    reset, as if the server were shutting down. If no client connects, the fault has had no effect.

    With `probability`, `match`, `sample` or `call`, the port stays open and the selected connections are reset.
    """

    # If true, the port is closed without waiting for the first client. It then remains unknown whether any client tried
    # to connect.
    close_immediately: Annotated[bool, INTERNAL] = False

    # In a pod, connections would bypass a proxy that stops listening, instead of being refused. For pods, use the
    # `packet_reject` fault.
    supports_pods = False


FAULT = ProxyFaultType(
    type="connection_refused",
    parameters=ConnectionRefusedParameters,
    protocol="tcp",
    summary="new connections to a proxy are refused; the first is accepted and reset, then the port is closed",
    symptom="down",
    activity_phrase="while it refused connections",
    affects_calls_unevenly=False,
    call_delay=None,
    refuses_connections=True,
)
