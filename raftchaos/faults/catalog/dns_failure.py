"""The `dns_failure` fault: DNS lookups time out or are refused."""

from typing import Annotated, Final, Literal, Self

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common.schema.base import ONE_OR_MORE, Constraint
from raftchaos.common.schema.values import PositivePercent, ServiceName
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import (
    MAX_DNS_NAME_LENGTH,
    Hosts,
    NamespaceParameters,
    Reconnect,
    is_dns_name,
)

_MAX_NAMES: Final = 16
_Name = Annotated[
    str, Constraint(is_dns_name, f"a host name such as db.example.com, of at most {MAX_DNS_NAME_LENGTH} characters")
]


class DnsFailureParameters(NamespaceParameters):
    """Makes name servers silent or unreachable. Names that are cached or listed in /etc/hosts still resolve."""

    service: Annotated[
        ServiceName | None,
        "The service whose lookups fail, as `raftchaos discover` names it; if omitted, those of every program. Lookups "
        "that it passes to nscd or systemd-resolved through a Unix socket are not affected.",
    ] = None
    mode: Annotated[
        Literal["timeout", "refused"],
        "How lookups fail. timeout (the default): no response arrives; refused: the server's port appears closed, "
        "so lookups fail immediately.",
    ] = "timeout"
    names: Annotated[
        Annotated[list[_Name], Meta(min_length=1, max_length=_MAX_NAMES), ONE_OR_MORE] | None,
        "The name whose lookups fail, or a list; if omitted, all names. Give the full name, including a search domain "
        "that the client appends. Encrypted lookups are not affected then.",
    ] = None
    servers: Annotated[
        Hosts | None,
        "Name servers: an IP address, a network, or a list; if omitted, all name servers, including those on loopback.",
    ] = None
    only_first_server: Annotated[
        bool | None, "Whether only the first of several name servers in the /etc/resolv.conf of `service` fails."
    ] = None
    reconnect: Annotated[
        Reconnect | None,
        "Closes the connections of `service` to some dependencies, so that it has to look them up: {dependencies, "
        "speaksHttp}.",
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

    def validate(self) -> Violation | None:
        if self.service is not None and (self.servers or self.namespace):
            return FieldConflict("neither servers nor namespace together with service")
        if self.reconnect is not None and self.service is None:
            return FieldConflict("reconnect only together with service")
        if self.only_first_server and (self.service is None or self.names):
            return FieldConflict("onlyFirstServer only together with service, and without names")
        return super().validate()


FAULT = HostFaultType(
    type="dns_failure",
    implementation="raftchaos.faults.network.dns_failure",
    kind="continuous",
    parameters=DnsFailureParameters,
    summary="DNS lookups time out or are refused",
    symptom="down",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.0,
    activity_phrase="while names could not be looked up",
    example={"mode": "timeout"},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
    breaks_lookups=True,
)
