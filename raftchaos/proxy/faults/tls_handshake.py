"""The `tls_handshake` fault, which presents an invalid certificate to new clients or delays their handshake.

Other faults attach a *toxic* to each connection, an object that acts on its traffic. Toxics are attached only after the
handshake, which is too late for this fault. The proxy's listener therefore consults this fault directly.
"""

from __future__ import annotations

from typing import ClassVar, Final

from raftchaos.model.faults.proxy.tls_handshake import TlsHandshakeParameters
from raftchaos.proxy.engine.toxic import ClientInfo
from raftchaos.proxy.faults.base import ConnectionFault, ConnectionToxic

_DEFAULT_DELAY_MS: Final = 5000.0


class TlsHandshake(ConnectionFault):
    """Selects the clients whose handshake is disturbed, and describes the disturbance."""

    type: ClassVar[str] = "tls_handshake"

    def __init__(self, parameters: TlsHandshakeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.certificate_problem = parameters.problem if parameters.needs_issued_certificate else ""
        """The defect of the certificate, such as "expired", or "" if the regular certificate is used."""
        self.delay_seconds = (_DEFAULT_DELAY_MS if parameters.delay_ms is None else parameters.delay_ms) / 1000
        """The time to wait before a handshake with the regular certificate begins."""

    def selects_client(self, address: str) -> bool:
        """Return whether the fault affects a new client with this IP address, and count the client."""
        return super().attach(ClientInfo(address), 0.0) is not None

    def attach(self, client: ClientInfo, now: float) -> None:
        """Attach no toxic, because the handshake is already over."""

    def affect_connection(
        self, connection_number: int, client: ClientInfo, now: float
    ) -> ConnectionToxic[TlsHandshake]:
        self.effect.add_affected("connections")
        return ConnectionToxic(self, connection_number)
