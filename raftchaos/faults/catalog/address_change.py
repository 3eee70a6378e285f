"""The `address_change` fault: a dependency's name resolves to a new address, and the old one goes silent."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.values import DependencyName, ServiceName
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.network_parameters import MAX_DNS_NAME_LENGTH, NamespaceParameters, is_dns_name


class AddressChangeParameters(NamespaceParameters, kw_only=True):
    """Gives one service a new address for a dependency in its DNS responses, and drops its packets to the old one.

    The new address, from 198.18.0.0/15 or 2001:2::/48, leads to the same server. Other programs are not affected. At
    the end, the name moves back: the connections to the new address are closed, and it stays silent until the service
    has looked up the name again, for up to 130 s. Only plain DNS over UDP is changed: a name from /etc/hosts, nscd or
    nss-resolve is refused.
    """

    allows_default_pods = False

    service: Annotated[ServiceName, "The service whose lookups are changed, as `raftchaos discover` names it."]
    dependency: Annotated[DependencyName, "The server that moves, as `raftchaos discover` names it, or its HOST:PORT."]
    name: Annotated[
        str,
        Constraint(is_dns_name, f"a host name such as db.example.com, of at most {MAX_DNS_NAME_LENGTH} characters"),
        "The name by which the service finds the dependency, with or without its search domain. Other names for the "
        "same addresses move too.",
    ]
    max_ttl_seconds: Annotated[
        int,
        Meta(ge=0, le=86_400),
        "The fault is refused if DNS allows clients to keep the old address for longer, in seconds; default 60. The "
        "step should last this long, plus the time that a client needs to notice a silent server.",
    ] = 60

    def validate(self) -> Violation | None:
        if self.namespace is not None or self.interface is not None:
            return FieldConflict("neither namespace nor interface, because `service` determines them")
        return super().validate()


FAULT = HostFaultType(
    type="address_change",
    implementation="raftchaos.faults.network.address_change",
    kind="continuous",
    parameters=AddressChangeParameters,
    summary="a dependency's name resolves to a new address, and the old one goes silent",
    symptom="down",
    needs=("netAdmin", "nftables", "socketDestroy"),
    revert_seconds=1.0,
    activity_phrase="while its address was changed",
    example={"service": "shop", "dependency": "redis", "name": "redis.internal"},
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    stays_in_pods=True,
)
