"""The `tls_handshake` fault: new clients of a proxy get an invalid certificate or a delayed handshake."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.faults.proxy_base import ConnectionFaultParameters, ProxyFaultType
from raftchaos.model.schema.values import Milliseconds
from raftchaos.model.schema.violations import FieldConflict, Violation


class TlsHandshakeParameters(ConnectionFaultParameters):
    """Presents an invalid certificate to new clients, or delays their handshake.

    Open connections are not affected. A client that accepts the certificate reaches the service. The fault's effect
    counts the affected `connections` and, among them, those whose client `refused` the certificate.
    """

    problem: Annotated[
        Literal["expired", "wrongName", "unknownAuthority", "incompleteChain", "slow"],
        "What is wrong with the certificate: it has expired, is for another host, is signed by an unknown "
        "authority, or lacks its intermediate certificate. slow: the certificate is valid, but the handshake "
        "begins late. All others need a proxy with --certificate auto and clients that raftchaos exec has "
        "started, or pods with the init container of raftchaos.",
    ]
    delay_ms: Annotated[
        Milliseconds | None, "For how long clients wait (slow), in milliseconds, 0 to 600000; if omitted, 5000."
    ] = None

    @property
    def needs_issued_certificate(self) -> bool:
        return self.problem != "slow"

    def validate(self) -> Violation | None:
        if self.needs_issued_certificate and self.delay_ms is not None:
            return FieldConflict("delayMs with problem: slow")
        if self.match is not None and self.match.host:
            return FieldConflict("match without host: clients send the host name only during the handshake")
        return None


FAULT = ProxyFaultType(
    type="tls_handshake",
    parameters=TlsHandshakeParameters,
    protocol="tcp",
    summary="new clients see a certificate that is expired, for another host or not trusted, or wait for the handshake",
    symptom="down",
    activity_phrase="while its handshakes failed",
    example={"problem": "slow"},
)
