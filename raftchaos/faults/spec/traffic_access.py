"""The safeguards for faults on traffic: the policy for addresses, and the consents of an experiment.

A fault only describes the *access* that it needs to a target, whether it uses a named proxy, a redirect or packets.
`raftchaos.faults.runtime.targets` passes every target through `check_access`, so no way can skip a safeguard. Which
nodes a task may use, and which services its names stand for, is decided by its environment before that.
"""

from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.common.network.address import is_link_local
from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER


class Consent(StrEnum):
    """A side effect that an experiment can allow in `safety.allow`. The values appear in documents."""

    CLOSE_DATABASE_CONNECTIONS = "closeDatabaseConnections"
    DISABLE_TLS = "disableTls"
    RESTART_DEPENDENCY = "restartDependency"
    RESTART_SERVICE = "restartService"
    REPLACE_PODS = "replacePods"


_RISKS: Final = {
    Consent.CLOSE_DATABASE_CONNECTIONS: "losing an open transaction is acceptable",
    Consent.DISABLE_TLS: "unencrypted connections are acceptable during the task",
    Consent.RESTART_DEPENDENCY: "an outage for all of its clients, and the loss of unsaved data, are acceptable",
    Consent.RESTART_SERVICE: "an outage of the service, and the loss of its work in progress, are acceptable",
    Consent.REPLACE_PODS: "losing what a drain or a rollout would lose is acceptable",
}
NOT_HTTP_HINT: Final = (
    f"remove `{SPEAKS_HTTP_PARAMETER}` (`--http`), allow {Consent.CLOSE_DATABASE_CONNECTIONS}, "
    "and use a fault that suits the protocol"
)
"""What to do if calls were stated to be HTTP, but did not turn out to be."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TrafficAccess:
    """The effects of a fault on the traffic of one target, beyond the failure that it imitates.

    The default stands for a fault that can neither read nor change traffic, such as one that drops or delays packets.
    """

    connections: str = "the connections"
    """The affected connections as messages name them, such as "the connections from shop to redis"."""
    readable_addresses: frozenset[str] = frozenset()
    """The IP addresses of the servers whose traffic the fault can read or change."""
    closes_connections: bool = False
    """Whether connections are closed in order to move them to a proxy, or back, or to make their client reconnect."""
    closed_by: str = "interception"
    """What closes them, as messages name it."""
    is_known_http: bool = False
    """Whether HTTP was observed or stated. Neither a port nor the type of a fault shows that."""
    may_be_http: bool = True
    """Whether the fault can work on HTTP at all, unlike one for the protocol of a database."""
    disables_tls: bool = False
    """Whether the fault works only if clients are kept from using TLS, which their server offers."""
    restarted_dependency: str | None = None
    """The server that is restarted, which ends the connections of all its clients and may lose data."""
    restarted_service: str | None = None
    """The service under test that is restarted, and any that systemd restarts too, as messages name them."""
    replaced_workload: str | None = None
    """The pods that are evicted or rolled out, as messages name them."""


def check_access(access: TrafficAccess, consents: Collection[str], *, allows_link_local: bool) -> None:
    """Raise `Refused` unless the peer's policy and the experiment's consents permit an access."""
    check_addresses(access, allows_link_local=allows_link_local)
    needs_consent = access.closes_connections and not (access.is_known_http and access.may_be_http)
    if needs_consent and Consent.CLOSE_DATABASE_CONNECTIONS not in consents:
        hint = _consent_hint(Consent.CLOSE_DATABASE_CONNECTIONS)
        if access.may_be_http:
            hint += f". If they are HTTP, set the parameter `{SPEAKS_HTTP_PARAMETER}: true`, or pass `--http`"
        raise Refused(f"{access.closed_by} must close {access.connections}, which are not known to be HTTP", hint=hint)
    if access.disables_tls and Consent.DISABLE_TLS not in consents:
        raise Refused(
            f"the server offers TLS for {access.connections}, which hides statements from the proxy",
            hint=_consent_hint(Consent.DISABLE_TLS),
        )
    restarts = {
        Consent.REPLACE_PODS: access.replaced_workload,
        Consent.RESTART_DEPENDENCY: access.restarted_dependency,
        Consent.RESTART_SERVICE: access.restarted_service,
    }
    for consent, name in restarts.items():
        if name is not None and consent not in consents:
            raise Refused(f"the experiment does not allow a restart of {name}", hint=_consent_hint(consent))


def check_addresses(access: TrafficAccess, *, allows_link_local: bool) -> None:
    """Raise `Refused` if an access reaches a link-local address, where clouds serve the credentials of a machine.

    This is the only safeguard whose result can change while a fault follows its server to new addresses.
    """
    link_local_addresses = sorted(filter(is_link_local, access.readable_addresses))
    if link_local_addresses and not allows_link_local:
        raise Refused(
            f"{access.connections} lead to {link_local_addresses[0]}, a link-local or metadata address, "
            "whose traffic a fault may neither read nor change",
            hint="select other calls, use a packet fault such as partition, or start the peer with --probe-link-local",
        )


def _consent_hint(consent: Consent) -> str:
    return (
        f"if {_RISKS[consent]}, add `safety: {{allow: [{consent}]}}` to the experiment's spec, "
        f"or pass `--allow {consent}` to `fault inject`"
    )
