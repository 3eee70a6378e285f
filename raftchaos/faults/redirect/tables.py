"""Creates the listening sockets and the two nftables tables of a redirect.

Each table belongs to a netlink socket, and the kernel deletes it when the last copy of that socket is closed. All
functions block, and raise `CommandError`, `NamespaceGoneError` or `OSError`.

Each socket is put on the caller's `ExitStack`, because a caller that is cancelled meanwhile never gets the result.
"""

from __future__ import annotations

import contextlib
import errno
import secrets
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.network import nat as rule_parts
from raftchaos.common.network.nat import NAT_PRIORITY, PROXY_SOCKET_MARK
from raftchaos.common.system.users import User
from raftchaos.faults.network import conntrack, netns, nftables, ruleset
from raftchaos.faults.network.netlink import NetlinkMessage
from raftchaos.faults.network.rule_names import NftScriptBuilder, base_chain_spec
from raftchaos.faults.network.sock_diag import Endpoint
from raftchaos.faults.redirect import trial_connections
from raftchaos.faults.redirect.plan import RedirectPlan
from raftchaos.faults.selection.rules import outgoing_conditions, sparing_rules
from raftchaos.proxy.spec.redirects import CallerMaps

_OBJECT_PREFIX: Final = "redirect"
_IS_UNMARKED: Final = "socket mark 0"
"""This spares the proxy's own sockets, and those with a mark of their own, which the proxy could not keep."""
_PRIORITY_BEFORE_RAW: Final = -450
_PRIORITY_BEFORE_NAT: Final = -150
"""A chain with this priority sees a ClusterIP or a published port before the host's own rules translate it."""
_LOOPBACK_BY_IP_VERSION: Final = {4: (socket.AF_INET, "127.0.0.1"), 6: (socket.AF_INET6, "::1")}
_TEST_MARK_SUFFIX: Final = 0x72
_PRIORITY_AFTER_NAT: Final = 200
"""A chain with this priority sees the source port that the proxy sees, which NAT changes if it is taken."""
_CALLER_MAP_OPTIONS: Final = "flags dynamic,timeout; timeout 10m; size 262144"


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
    table = _new_table_name()
    builder = NftScriptBuilder(table, _OBJECT_PREFIX)
    _add_nat_chain(builder, plan, ports_of(listeners))
    _add_unmarking_chain(builder, ports_of(listeners))
    callers, recording_rules = _add_caller_maps(builder, table)
    nat_table = stack.enter_context(nftables.install_owned_table(plan.namespace, builder.render(), recording_rules))
    destination_by_version = {endpoint.address.version: endpoint for endpoint in plan.destinations}
    for version in destination_by_version.keys() & listeners.keys():
        destination = destination_by_version[version]
        listener = listeners[version]
        mark = _test_mark(listener.getsockname()[1])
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
    builder = NftScriptBuilder(table, _OBJECT_PREFIX)
    builder.add_live_set(ruleset.format_comment(plan.name, _OBJECT_PREFIX), limits.LEASE_SECONDS)
    if plan.tls_host is None:
        # Only SYN packets match. If connection tracking was off until now, older connections would look new.
        is_new = f"{_IS_UNMARKED} tcp flags & (syn | ack) == syn"
        conditions = [f"{is_new} {condition}" for condition in outgoing_conditions(builder, plan.traffic)]
        priority = _PRIORITY_BEFORE_NAT
    else:
        is_call = rule_parts.new_connections() + rule_parts.to_port(plan.tls_host.port)
        conditions = [f"{is_call.text} {_IS_UNMARKED}"]
        priority = NAT_PRIORITY
    statements = [f"meta nfproto ipv{version} meta l4proto tcp redirect to :{port}" for version, port in ports.items()]
    to_proxy = builder.add_chain("to_proxy", statements)
    rules = [builder.lease_guard(), *sparing_rules(builder, plan.traffic)]
    rules += [f"{condition} goto {to_proxy}" for condition in conditions]
    builder.add_chain("output", rules, base_chain_spec("nat", "output", priority))
    renewal = nftables.encode_renewal(table, _OBJECT_PREFIX, limits.LEASE_SECONDS)
    return stack.enter_context(nftables.install_owned_table(plan.namespace, builder.render())), renewal


def delete_translations(plan: RedirectPlan, ports: Mapping[int, int]) -> None:
    """Make connection tracking forget the connections of a redirect that has ended."""
    for version, port in ports.items():
        _, address = _LOOPBACK_BY_IP_VERSION[version]
        netns.call_in(plan.namespace, partial(conntrack.delete_redirected_to, Endpoint(ip_address(address), port)))


def _new_table_name() -> str:
    return f"{ruleset.TABLE_PREFIX}redirect_{secrets.token_hex(4)}"


def _add_nat_chain(builder: NftScriptBuilder, plan: RedirectPlan, ports: Mapping[int, int]) -> None:
    rules = [f"socket mark {_test_mark(port)} meta l4proto tcp redirect to :{port}" for port in ports.values()]
    if plan.tls_host is not None:
        # These calls have already passed a mesh's sidecar. Translating the proxy's own connections to their unchanged
        # destination makes all later NAT rules skip them.
        own_calls = f"socket mark {PROXY_SOCKET_MARK} tcp dport {plan.tls_host.port}"
        rules += [f"{own_calls} dnat {family} to {family} daddr" for family in ("ip", "ip6")]
    builder.add_chain("keep_nat", rules, base_chain_spec("nat", "output", _PRIORITY_BEFORE_NAT - 1))


def _add_unmarking_chain(builder: NftScriptBuilder, ports: Mapping[int, int]) -> None:
    """Remove the proxy's marks from its packets before the host's rules and routes see them.

    Only the sockets keep them, where no rule of the host can change them. A chain of the type `route` repeats routing.
    """
    marks = (PROXY_SOCKET_MARK, *map(_test_mark, ports.values()))
    rules = [f"meta mark {mark} meta mark set 0" for mark in marks]
    builder.add_chain("unmark", rules, base_chain_spec("route", "output", _PRIORITY_BEFORE_RAW))


def _add_caller_maps(builder: NftScriptBuilder, table: str) -> tuple[CallerMaps, list[NetlinkMessage]]:
    """Add the maps with the user of each redirected connection, and return them with the rules that fill them.

    The connections of other redirects are included, because the proxies of one port of a pod pass them to each other.
    """
    is_redirected = 'oifname "lo" ct status dnat tcp flags & (syn | ack) == syn'
    map_names = {}
    selecting_rules = []
    recording_rules = []
    for version in _LOOPBACK_BY_IP_VERSION:
        map_type = f"inet_service . inet_service . ipv{version}_addr : uid . gid"
        map_names[version] = builder.add_map(f"callers{version}", f"type {map_type}; {_CALLER_MAP_OPTIONS}")
        chain = builder.add_chain(f"record{version}", [])
        selecting_rules.append(f"meta nfproto ipv{version} {is_redirected} goto {chain}")
        recording_rules.append(nftables.record_user_rule(table, chain, map_names[version], version))
    builder.add_chain("callers", selecting_rules, base_chain_spec("filter", "postrouting", _PRIORITY_AFTER_NAT))
    return CallerMaps(table, map_names), recording_rules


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


def _test_mark(port: int) -> int:
    """Return the mark of the test connection for a listener. It avoids the bits on which kube-proxy acts."""
    return port << 16 | _TEST_MARK_SUFFIX
