"""Creates the listening sockets and the two nftables tables of a redirect.

Each table belongs to a netlink socket, and the kernel deletes it when the last copy of that socket is closed. All
functions block, and raise `CommandError`, `NamespaceGoneError` or `OSError`.

Each socket is put on the caller's `ExitStack`, because a caller that is cancelled meanwhile never gets the result.
"""

import contextlib
import errno
import secrets
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.network.nat import PROXY_SOCKET_MARK
from raftchaos.common.system.users import User
from raftchaos.faults.netstack import conntrack, netns, nftables
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.redirect import trial_connections
from raftchaos.faults.redirect.plan import RedirectPlan
from raftchaos.faults.rules import redirect_rules, ruleset
from raftchaos.proxy.spec.redirects import CallerMaps

_LOOPBACK_BY_IP_VERSION: Final = {4: (socket.AF_INET, "127.0.0.1"), 6: (socket.AF_INET6, "::1")}


class ProxySockets(NamedTuple):
    """The sockets that the proxy process needs before any connection is redirected."""

    nat_table: socket.socket
    listeners: dict[int, socket.socket]
    """The listening sockets on loopback, by IP version."""
    callers: CallerMaps


def open_proxy_sockets(plan: RedirectPlan, users: Sequence[User], stack: contextlib.ExitStack) -> ProxySockets:
    """Listen in the clients' namespace, and turn on NAT.

    Raises:
        InjectionFailed: The firewall would drop a call of one of the users if it were redirected.
    """
    listeners = netns.call_in(plan.namespace, partial(_listen_on_loopback, stack))
    script, recording_rules, callers = redirect_rules.render_nat_table(
        _new_table_name(), ports_of(listeners), _tls_port(plan)
    )
    nat_table = stack.enter_context(nftables.install_owned_table(plan.namespace, script, recording_rules))
    destination_by_version = {endpoint.address.version: endpoint for endpoint in plan.destinations}
    for version in destination_by_version.keys() & listeners.keys():
        destination = destination_by_version[version]
        listener = listeners[version]
        mark = redirect_rules.trial_mark(listener.getsockname()[1])
        for user in users:
            trial_connections.check_way_to_proxy(plan.namespace, user, destination, listener, mark)
    return ProxySockets(nat_table, listeners, callers)


def ports_of(listeners: Mapping[int, socket.socket]) -> dict[int, int]:
    """Return the port of each listening socket, by IP version."""
    return {version: listener.getsockname()[1] for version, listener in listeners.items()}


def install_rules(
    plan: RedirectPlan, ports: Mapping[int, int], stack: contextlib.ExitStack
) -> tuple[socket.socket, bytes]:
    """Redirect new connections for the length of a lease. Return the rules' owner, and the renewing transaction."""
    table = _new_table_name()
    script = redirect_rules.render_outbound(table, plan.name, plan.traffic, ports, _tls_port(plan))
    renewal = nftables.encode_renewal(table, redirect_rules.OBJECT_PREFIX, limits.LEASE_SECONDS)
    return stack.enter_context(nftables.install_owned_table(plan.namespace, script)), renewal


def delete_translations(plan: RedirectPlan, ports: Mapping[int, int]) -> None:
    """Make connection tracking forget the connections of a redirect that has ended."""
    for version, port in ports.items():
        _, address = _LOOPBACK_BY_IP_VERSION[version]
        netns.call_in(plan.namespace, partial(conntrack.delete_redirected_to, Endpoint(ip_address(address), port)))


def _new_table_name() -> str:
    return f"{ruleset.TABLE_PREFIX}redirect_{secrets.token_hex(4)}"


def _tls_port(plan: RedirectPlan) -> int | None:
    return None if plan.tls_host is None else plan.tls_host.port


def _listen_on_loopback(stack: contextlib.ExitStack) -> dict[int, socket.socket]:
    listeners = {}
    for version, (family, address) in _LOOPBACK_BY_IP_VERSION.items():
        try:
            with socket.socket(family) as placeholder:
                placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                placeholder.bind((address, 0))
                # A socket keeps its port during `connection_refused` only if it was bound by number.
                listener = socket.create_server(placeholder.getsockname(), family=family, backlog=limits.PROXY_BACKLOG)
        except OSError as error:
            if family == socket.AF_INET6 and error.errno in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                continue
            raise
        listeners[version] = stack.enter_context(listener)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, PROXY_SOCKET_MARK)
    return listeners
