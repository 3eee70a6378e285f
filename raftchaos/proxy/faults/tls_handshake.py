"""The `tls_handshake` fault, which presents an invalid certificate to new clients or delays their handshake.

Other faults act through toxics, which are attached only after the handshake, which is too late for this fault. The
proxy's listener therefore calls `selects_client` before each handshake, and applies the fault itself.
"""

from typing import ClassVar, Final

from raftchaos.proxy.catalog.tls_handshake import TlsHandshakeParameters
from raftchaos.proxy.faults.base.connection import ConnectionFault, ConnectionToxic
from raftchaos.proxy.toxics.toxic import ClientInfo

_DEFAULT_DELAY_MS: Final = 5000.0


class TlsHandshake(ConnectionFault):
    """Selects the clients whose handshake is affected, and holds the certificate defect or delay to apply."""

    type: ClassVar[str] = "tls_handshake"

    def __init__(self, parameters: TlsHandshakeParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.certificate_problem = parameters.problem if parameters.needs_issued_certificate else None
        """The defect of the certificate, such as "expired", or None if the regular certificate is used."""
        self.delay_seconds = (_DEFAULT_DELAY_MS if parameters.delay_ms is None else parameters.delay_ms) / 1000
        """The delay before the handshake begins. It applies only if `certificate_problem` is None."""

    def selects_client(self, address: str) -> bool:
        """Return whether the fault affects a new client with this IP address, and update the fault's counters."""
        # The inherited `attach` selects connections, and returns a toxic only for a selected one.
        return super().attach(ClientInfo(address), 0.0) is not None

    def attach(self, client: ClientInfo, now: float) -> None:
        """Attach no toxic, because the handshake is already over."""

    def affect_connection(
        self, connection_number: int, client: ClientInfo, now: float
    ) -> ConnectionToxic[TlsHandshake]:
        """Count the connection as affected, and return a placeholder toxic that `selects_client` discards."""
        self.effect.add_affected("connections")
        return ConnectionToxic(self, connection_number)
