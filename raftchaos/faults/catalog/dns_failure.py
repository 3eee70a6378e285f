"""The `dns_failure` fault: DNS lookups time out or are refused."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from msgspec.structs import replace

from raftchaos.common.schema.fault_type import FaultType
from raftchaos.common.schema.values import PositivePercent
from raftchaos.faults.spec.network_parameters import Hosts, NamespaceParameters


class DnsFailureParameters(NamespaceParameters):
    """Makes name servers silent or unreachable. Names that are cached or listed in /etc/hosts still resolve."""

    mode: Annotated[
        Literal["timeout", "refused"],
        "How lookups fail. timeout (the default): responses are dropped; refused: the server's port appears closed, "
        "so lookups fail immediately.",
    ] = "timeout"
    servers: Annotated[
        Hosts | None,
        "Name servers: an IP address, a network, or a list; if omitted, all name servers, including those on loopback.",
    ] = None
    percent: Annotated[
        PositivePercent, "Percentage of the packets that are affected, above 0, at most 100; default 100."
    ] = 100.0

    @property
    def remote_hosts(self) -> list[str] | None:
        """The name servers whose packets are affected; None for all."""
        return self.servers

    def with_remote_hosts(self, addresses: list[str]) -> Self:
        """Return a copy with these addresses as its `servers`."""
        return replace(self, servers=addresses)


FAULT = FaultType(
    type="dns_failure",
    kind="continuous",
    parameters=DnsFailureParameters,
    summary="DNS lookups time out or are refused",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while names could not be looked up",
    example={"mode": "timeout"},
)
