"""tls_handshake: new clients see a wrong certificate, or wait. All is over before the proxy has a connection."""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos.model.proxy_faults.tls_handshake import TlsHandshakeParameters
from raftchaos.proxy.connection_fault import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxic import Client

_SLOW: Final = 5000.0  # milliseconds


class TlsHandshake(ConnectionFault):
    """`problem`, `delayMs`."""

    type: ClassVar[str] = "tls_handshake"

    def __init__(self, parameters: TlsHandshakeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.certificate = parameters.problem if parameters.needs_stand_in else ""
        """What is wrong with it; "" if it is the usual one."""
        self.delay = (_SLOW if parameters.delay_ms is None else parameters.delay_ms) / 1000
        """Seconds until a handshake with the usual one begins."""

    def greets(self, address: str) -> bool:
        """Whether it is done to the next client, which has this IP address."""
        return super().attach(Client(address), 0.0) is not None

    def attach(self, client: Client, now: float) -> None:
        """Nothing: the handshake is over."""

    def touch(self, position: int, client: Client, now: float) -> ConnectionToxic[TlsHandshake]:
        self.effect.touch("connections")
        return ConnectionToxic(self, position)
