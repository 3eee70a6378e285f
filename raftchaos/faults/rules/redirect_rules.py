"""Generate the nftables rules that lead connections to a proxy. The module performs no I/O."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.network import nat as rule_parts
from raftchaos.common.network.nat import NAT_PRIORITY, PROXY_SOCKET_MARK
from raftchaos.faults.netstack import nftables
from raftchaos.faults.netstack.netlink import NetlinkMessage
from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder, base_chain_spec
from raftchaos.faults.rules import ruleset
from raftchaos.faults.rules.selection_rules import outgoing_conditions, sparing_rules
from raftchaos.faults.traffic import Traffic
from raftchaos.proxy.spec.redirects import CallerMaps

OBJECT_PREFIX: Final = "redirect"
_IS_UNMARKED: Final = "socket mark 0"
"""This spares the proxy's own sockets, and those with a mark of their own, which the proxy could not keep."""
_PRIORITY_BEFORE_RAW: Final = -450
_PRIORITY_BEFORE_NAT: Final = -150
"""A chain with this priority sees a ClusterIP or a published port before the host's own rules translate it."""
_TRIAL_MARK_SUFFIX: Final = 0x72
_PRIORITY_AFTER_NAT: Final = 200
"""A chain with this priority sees the source port that the proxy sees, which NAT changes if it is taken."""
_CALLER_MAP_OPTIONS: Final = "flags dynamic,timeout; timeout 10m; size 262144"


class NatTable(NamedTuple):
    """The table that keeps NAT on for as long as a proxy has redirected connections."""

    script: str
    recording_rules: list[NetlinkMessage]
    """The rules that fill the maps. They must be added after the script."""
    callers: CallerMaps


def render_nat_table(table: str, ports: Mapping[int, int], tls_port: int | None) -> NatTable:
    """Return the table for a proxy that listens on `ports`, by IP version.

    Args:
        tls_port: The port of the host, if calls are selected by the name in their TLS handshakes.
    """
    builder = NftScriptBuilder(table, OBJECT_PREFIX)
    _add_nat_chain(builder, ports, tls_port)
    _add_unmarking_chain(builder, ports)
    callers, recording_rules = _add_caller_maps(builder, table)
    return NatTable(builder.render(), recording_rules, callers)


def render_outbound(table: str, name: str, traffic: Traffic, ports: Mapping[int, int], tls_port: int | None) -> str:
    """Return the script that redirects new calls to the proxy `name` for one lease. See `render_nat_table`."""
    builder = NftScriptBuilder(table, OBJECT_PREFIX)
    builder.add_live_set(ruleset.format_comment(name, OBJECT_PREFIX), limits.LEASE_SECONDS)
    if tls_port is None:
        # Only SYN packets match. If connection tracking was off until now, older connections would look new.
        is_new = f"{_IS_UNMARKED} tcp flags & (syn | ack) == syn"
        conditions = [f"{is_new} {condition}" for condition in outgoing_conditions(builder, traffic)]
        # Only the first translation applies, so a later chain gets the sidecar's own calls, and those that bypass it.
        priority = _PRIORITY_BEFORE_NAT if traffic.sidecar is None else NAT_PRIORITY
    else:
        is_call = rule_parts.new_connections() + rule_parts.to_port(tls_port)
        conditions = [f"{is_call.text} {_IS_UNMARKED}"]
        priority = NAT_PRIORITY
    statements = [f"meta nfproto ipv{version} meta l4proto tcp redirect to :{port}" for version, port in ports.items()]
    to_proxy = builder.add_chain("to_proxy", statements)
    rules = [builder.lease_guard(), *sparing_rules(builder, traffic)]
    rules += [f"{condition} goto {to_proxy}" for condition in conditions]
    builder.add_chain("output", rules, base_chain_spec("nat", "output", priority))
    return builder.render()


def render_inbound(table: str, name: str, comment: str, timeout: float, *, port: int, proxy_port: int) -> str:
    """Return the script that delivers new connections for a pod's port to a proxy, for `timeout` seconds."""
    builder = NftScriptBuilder(table, name)
    builder.add_live_set(comment, timeout)
    rules = [builder.lease_guard(), f'iifname != "lo" tcp dport {port} tproxy to :{proxy_port}']
    builder.add_chain("turn", rules, base_chain_spec("filter", "prerouting", _PRIORITY_BEFORE_NAT))
    return builder.render()


def trial_mark(port: int) -> int:
    """Return the mark of the trial connection for a listener. It avoids the bits on which kube-proxy acts."""
    return port << 16 | _TRIAL_MARK_SUFFIX


def _add_nat_chain(builder: NftScriptBuilder, ports: Mapping[int, int], tls_port: int | None) -> None:
    rules = [f"socket mark {trial_mark(port)} meta l4proto tcp redirect to :{port}" for port in ports.values()]
    if tls_port is not None:
        # These calls have already passed a mesh's sidecar. Translating the proxy's own connections to their unchanged
        # destination makes all later NAT rules skip them.
        own_calls = f"socket mark {PROXY_SOCKET_MARK} tcp dport {tls_port}"
        rules += [f"{own_calls} dnat {family} to {family} daddr" for family in ("ip", "ip6")]
    builder.add_chain("keep_nat", rules, base_chain_spec("nat", "output", _PRIORITY_BEFORE_NAT - 1))


def _add_unmarking_chain(builder: NftScriptBuilder, ports: Mapping[int, int]) -> None:
    """Remove the proxy's marks from its packets before the host's rules and routes see them.

    Only the sockets keep them, where no rule of the host can change them. A chain of the type `route` repeats routing.

    The redirect needs the mark to tell the proxy's sockets from the clients' own. A mark on packets could satisfy a
    rule of the host, and a rule that changed it would send the proxy's connections back to the proxy.
    """
    marks = (PROXY_SOCKET_MARK, *map(trial_mark, ports.values()))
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
    for version in KEYWORD_BY_IP_VERSION:
        map_type = f"inet_service . inet_service . ipv{version}_addr : uid . gid"
        map_names[version] = builder.add_map(f"callers{version}", f"type {map_type}; {_CALLER_MAP_OPTIONS}")
        chain = builder.add_chain(f"record{version}", [])
        selecting_rules.append(f"meta nfproto ipv{version} {is_redirected} goto {chain}")
        recording_rules.append(nftables.record_user_rule(table, chain, map_names[version], version))
    builder.add_chain("callers", selecting_rules, base_chain_spec("filter", "postrouting", _PRIORITY_AFTER_NAT))
    return CallerMaps(table, map_names), recording_rules
