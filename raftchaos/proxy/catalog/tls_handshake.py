"""The `tls_handshake` fault: new clients of a proxy get an invalid certificate or a delayed handshake."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import Milliseconds
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionAttemptParameters, ProxyFaultType


class TlsHandshakeParameters(ConnectionAttemptParameters):
    """Presents an invalid certificate to new clients, or delays their handshake.

    Open connections are not affected. A client that accepts the certificate reaches the service. The fault reports two
    counters: `connections` is the number of affected connections, and `refused` is the number of those whose client
    refused the certificate.
    """

    problem: Annotated[
        Literal["expired", "wrongName", "unknownAuthority", "incompleteChain", "slow"],
        "The handshake problem. expired: the certificate has expired; wrongName: it is for another host; "
        "unknownAuthority: it is signed by an unknown authority; incompleteChain: it lacks its intermediate "
        "certificate; slow: it is valid, but the handshake is delayed. All values except slow require either a proxy "
        "with `--certificate auto` and clients started by `raftchaos exec`, or pods with raftchaos's init container.",
    ]
    delay_ms: Annotated[
        Milliseconds | None, "Handshake delay when `problem` is slow, in milliseconds, 0 to 600000; if omitted, 5000."
    ] = None

    @property
    def needs_issued_certificate(self) -> bool:
        """Whether the proxy must present its own certificate. Every problem except `slow` requires that."""
        return self.problem != "slow"

    def validate(self) -> Violation | None:
        if self.needs_issued_certificate and self.delay_ms is not None:
            return FieldConflict("delayMs only with problem: slow")
        if self.match is not None and self.match.host:
            return FieldConflict("match without host: clients send the host name only during the handshake")
        return super().validate()


FAULT = ProxyFaultType(
    type="tls_handshake",
    parameters=TlsHandshakeParameters,
    protocol="tcp",
    summary="new clients get an expired, mismatched or untrusted certificate, or a delayed handshake",
    symptom="down",
    activity_phrase="while its handshakes failed",
    example={"problem": "slow"},
    affects_calls_unevenly=False,
    call_delay=None,
    supports_pod_ports=False,  # Pods present their own certificates on incoming connections.
)
