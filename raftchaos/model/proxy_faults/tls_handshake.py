"""tls_handshake: new clients of a proxy see a wrong certificate, or wait for the one they know."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.parameters.proxied import ConnectionFaultParameters, ProxyFaultType
from raftchaos.model.values import Milliseconds
from raftchaos.model.violations import FieldConflict, Violation


class TlsHandshakeParameters(ConnectionFaultParameters):
    """Shows new clients a wrong certificate, or answers them late. Open connections stay. A client that accepts the
    certificate reaches the service: the effect counts `connections`, and those that were `refused`.
    """

    problem: Annotated[
        Literal["expired", "wrongName", "unknownAuthority", "incompleteChain", "slow"],
        "What is wrong with the certificate: it has expired, is for another host, is signed by an authority that "
        "nobody knows, or comes without its intermediate one. slow: nothing, but the handshake begins late. All others "
        "need a proxy with --certificate auto and clients that raftchaos exec has started, or pods with the "
        "init container of raftchaos.",
    ]
    delay_ms: Annotated[
        Milliseconds | None, "For how long clients wait (slow), in milliseconds, 0 to 600000; absent: 5000."
    ] = None

    @property
    def needs_stand_in(self) -> bool:
        return self.problem != "slow"

    def validate(self) -> Violation | None:
        if self.needs_stand_in and self.delay_ms is not None:
            return FieldConflict("delayMs with problem: slow")
        return (
            FieldConflict("match without host: clients name it later")
            if self.match is not None and self.match.host
            else None
        )


FAULT = ProxyFaultType(
    type="tls_handshake",
    parameters=TlsHandshakeParameters,
    protocol="tcp",
    summary="new clients see a certificate that is expired, for another host or not trusted, or wait for the handshake",
    shows="down",
    deed="while its handshakes failed",
    example={"problem": "slow"},
)
