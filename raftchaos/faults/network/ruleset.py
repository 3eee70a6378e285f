"""Generate the nftables rules of one injection as text. The module performs no I/O.

An *injection* is one fault on one target. The *lease* is the time until which the node may keep faults active.

A *peer* (the raftchaos daemon on a node) has one table of the inet family per network namespace. Each injection has
these objects in it:

- The set `live` holds the elements ipv4 and ipv6, which expire with the lease. Every rule checks this set first, so the
  kernel itself ends the fault.
- Base chains match packets in the output and forward hooks (outgoing) and in the input and forward hooks (incoming).
  They apply the action directly or `goto` a chain that does, so a packet is handled once per hook.
- The sets `hosts4` and `hosts6` hold the remote hosts, unless these are a single literal address.

Every `nft` command on the machine reads all of these objects, so they are kept to a minimum.

The rules see addresses as a local process does. The output chain runs before destination NAT (priority raw), and the
input chain runs after source NAT.
"""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.faults.network.rule_names import NftScriptBuilder, base_chain_spec

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Ports = tuple[tuple[int, int], ...]

TABLE_PREFIX: Final = "raftchaos_"
"""The common prefix of the table names of all peers."""
INCOMING: Final = "incoming"
OUTGOING: Final = "outgoing"
PASSED_COUNTER: Final = "passed"
"""The counter of matched packets that a probabilistic fault let through."""
EARLY_PRIORITY: Final = -300
"""The priority of outgoing chains: raw, which precedes connection tracking and the host's own rules."""
LATE_PRIORITY: Final = 300
"""The priority of incoming chains, which follows all of the host's own rules."""
DISCARD_MARK: Final = 0x72616674
"""The packet mark that means: drop this packet when it arrives on loopback. See `_silent_drop_statements`."""
_FAMILIES: Final = (("ip", 4, "127.0.0.1"), ("ip6", 6, "::1"))
COUNTERS: Final = (INCOMING, OUTGOING, PASSED_COUNTER, "dropped")
_MAX_COMMENT_BYTES: Final = 120
"""Slightly less than the longest comment that `nft` accepts."""

_RESET_STATEMENT: Final = "meta l4proto tcp tcp flags & rst == 0 {} reject with tcp reset"
"""Rejects TCP packets. Resets are exempt, or the rule would also match those that it sends over loopback."""
_REJECT_STATEMENTS: Final = {
    "tcpReset": (_RESET_STATEMENT,),
    "portUnreachable": ("{} reject with icmpx type port-unreachable",),
    "hostUnreachable": ("{} reject with icmpx type host-unreachable",),
    "adminProhibited": ("{} reject with icmpx type admin-prohibited",),
    "closed": (_RESET_STATEMENT, "meta l4proto udp {} reject with icmpx type port-unreachable"),
}


@dataclass(frozen=True, slots=True)
class PacketMatch:
    """The conditions that select packets. A packet must meet all of them."""

    interface: str = ""
    protocol: str = ""
    """"tcp", "udp" or "icmp", or an empty string for any protocol."""
    ports: Ports = ()
    """The remote port ranges."""
    local_ports: Ports = ()
    """The port ranges on this node."""
    hosts: tuple[Network, ...] | None = None
    """The remote hosts, or None for any host."""
    has_host_names: bool = False
    """Whether some hosts came from names, whose addresses may change."""
    incoming: bool = True
    outgoing: bool = True
    loopback: bool = False
    """Whether to match loopback traffic even if no interface or host is specified."""

    @property
    def is_unrestricted(self) -> bool:
        """Whether the match is restricted neither by host nor by port."""
        matches_any_host = self.hosts is None or any(network.prefixlen == 0 for network in self.hosts)
        return matches_any_host and not self.ports and not self.local_ports


@dataclass(frozen=True, slots=True)
class PacketAction:
    """The nftables statements that are applied to matched packets, for each direction."""

    incoming: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    drops_silently: bool = False
    """Whether outgoing packets are dropped without reporting an error to the local sender."""


@dataclass(frozen=True, slots=True)
class RuleSpec:
    """Everything that is needed to generate the rules of one injection."""

    table: str
    name: str
    comment: str
    packet_match: PacketMatch
    action: PacketAction


def table_name(owner: str) -> str:
    """Return the name of a peer's table. It depends on the peer's ID, since a machine may run several peers."""
    return f"{TABLE_PREFIX}{hashlib.sha256(owner.encode()).hexdigest()[:8]}"


def injection_name(fault: str, key: str, target: str) -> str:
    """Return the prefix of the names of an injection's nftables objects."""
    return f"{fault}_{hashlib.sha256(f'{key} {target}'.encode()).hexdigest()[:16]}"


def needs_renewal(expires_at: float, lease_end: float) -> bool:
    """Return whether rules that expire at `expires_at` should be extended now.

    Only whole seconds are compared, so that all faults are renewed together, once per second. More frequent changes
    would hinder `nft`, which starts over whenever the rules change while it reads them.
    """
    return int(lease_end) > int(expires_at)


def format_comment(key: str, fault: str) -> str:
    """Return the comment that records an injection's fault type and key."""
    return f"{fault} {key}".replace('"', "'").encode()[:_MAX_COMMENT_BYTES].decode(errors="ignore")


def parse_comment(comment: str) -> tuple[str, str]:
    """Return the fault type and the key from a comment made by `format_comment`."""
    fault, _, key = comment.partition(" ")
    return fault, key


# ---- Actions


def drop_action(percent: float) -> PacketAction:
    """Return the action that silently drops a percentage of the packets."""
    condition = _probability_condition(percent)
    count_passed_statements = () if percent >= 100 else (f"counter name {PASSED_COUNTER}",)
    return PacketAction(
        (f"{condition}counter name {INCOMING} drop", *count_passed_statements),
        (f"{condition}counter name {OUTGOING} drop", *count_passed_statements),
        drops_silently=True,
    )


def reject_action(answer: str, percent: float = 100) -> PacketAction:
    """Return the action that rejects a percentage of the packets with an error.

    Args:
        answer: "tcpReset", "portUnreachable", "hostUnreachable", "adminProhibited", or "closed", which imitates a port
            without a listener.
    """
    condition = _probability_condition(percent)
    incoming, outgoing = (
        tuple(template.format(f"{condition}counter name {name}") for template in _REJECT_STATEMENTS[answer])
        for name in (INCOMING, OUTGOING)
    )
    return PacketAction(incoming, outgoing)


def _probability_condition(percent: float) -> str:
    return "" if percent >= 100 else f"numgen random mod 1000000 < {round(percent * 10_000)} "


def policing_statements(bytes_per_second: int, burst: int) -> tuple[str, ...]:
    """Return statements that drop incoming packets above a rate.

    The kernel's token bucket holds one second of traffic plus `burst` bytes.
    """
    return (
        f"counter name {INCOMING}",
        f"limit rate over {bytes_per_second} bytes/second burst {burst} bytes counter name dropped drop",
    )


def classifying_statements(transitions: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Return statements that assign outgoing packets to classes of the peer's qdisc.

    Each transition is a pair of the packet's current class ("" for any) and its new class.
    """
    statements = [f"counter name {OUTGOING}"]
    for current_class, new_class in transitions:
        condition = f"meta priority {current_class} " if current_class else ""
        statements.append(f"{condition}meta priority set {new_class} accept")
    return tuple(statements)


# ---- Rendering


def render_rules(spec: RuleSpec, timeout: float) -> str:
    """Return the `nft -f` script that adds an injection's rules, active for `timeout` seconds."""
    packet_match = spec.packet_match
    action = spec.action
    builder = NftScriptBuilder(spec.table, spec.name)
    builder.add_live_set(spec.comment, timeout)
    all_statements = " ".join((*action.outgoing, *action.incoming))
    for name in COUNTERS:
        if f"counter name {name} " in f"{all_statements} ":
            builder.add_counter(name)
    if packet_match.outgoing and action.outgoing:
        _add_outgoing_chains(builder, packet_match, action)
    if packet_match.incoming and action.incoming:
        statement = _action_statement(builder, "do_incoming", action.incoming)
        incoming_rules = _matching_rules(builder, packet_match, INCOMING, statement)
        builder.add_chain("input", incoming_rules, base_chain_spec("filter", "input", LATE_PRIORITY))
        builder.add_chain("forward_in", incoming_rules, base_chain_spec("filter", "forward", LATE_PRIORITY))
    return builder.render()


def render_host_sets(table: str, name: str, hosts: Sequence[Network]) -> str:
    """Return the `nft -f` script for only the host sets of an injection."""
    builder = NftScriptBuilder(table, name)
    for _, version, _ in _FAMILIES:
        _add_hosts_set(builder, version, hosts)
    return builder.render()


def effect_from_counters(counters: Mapping[str, tuple[int, int]]) -> dict[str, int]:
    """Convert nftables counters, given as (packets, bytes) by name, into the counters that the fault reports.

    `touched` is the total number of affected packets.
    """
    if not counters:
        return {"touched": 0}
    packets_in, bytes_in = counters.get(INCOMING, (0, 0))
    packets_out, bytes_out = counters.get(OUTGOING, (0, 0))
    effect = {
        "touched": packets_in + packets_out,
        "packets_in": packets_in,
        "packets_out": packets_out,
        "bytes": bytes_in + bytes_out,
    }
    for name in (PASSED_COUNTER, "dropped"):
        packets, _ = counters.get(name, (0, 0))
        if packets:
            effect[name] = packets
    return effect


def _add_outgoing_chains(builder: NftScriptBuilder, packet_match: PacketMatch, action: PacketAction) -> None:
    forward_statement = output_statement = _action_statement(builder, "do_outgoing", action.outgoing)
    if action.drops_silently:
        output_statement = _action_statement(builder, "do_own", _silent_drop_statements(builder, action.outgoing))
    chain_type = "route" if action.drops_silently else "filter"
    builder.add_chain(
        "output",
        _matching_rules(builder, packet_match, OUTGOING, output_statement),
        base_chain_spec(chain_type, "output", EARLY_PRIORITY),
    )
    builder.add_chain(
        "forward_out",
        _matching_rules(builder, packet_match, OUTGOING, forward_statement),
        base_chain_spec("filter", "forward", EARLY_PRIORITY),
    )


def _silent_drop_statements(builder: NftScriptBuilder, statements: Sequence[str]) -> list[str]:
    """Rewrite drop statements so that a local sender does not notice the drop.

    A drop in the output hook is reported to the sender as EPERM, and TCP does not treat it as a loss. Locally sent
    packets are therefore rerouted to loopback and dropped when they arrive there.
    """
    reroute_rules = [f"{family} daddr set {address} accept" for family, _, address in _FAMILIES]
    reroute_chain = builder.add_chain("away", reroute_rules, shared=True)
    discard_hook = base_chain_spec("filter", "prerouting", EARLY_PRIORITY - 10)
    builder.add_chain("swallow", [f"iif lo meta mark {DISCARD_MARK} drop"], discard_hook, shared=True)
    reroute = f"meta mark set {DISCARD_MARK} notrack goto {reroute_chain}"
    return [
        statement.removesuffix("drop") + reroute if statement.endswith("drop") else statement
        for statement in statements
    ]


def _action_statement(builder: NftScriptBuilder, name: str, statements: Sequence[str]) -> str:
    """Return the end of a matching rule: the statement if there is only one, or else a `goto` to a chain of all."""
    qualified = [
        statement.replace("counter name ", f"counter name {builder.qualified_name('')}") for statement in statements
    ]
    return qualified[0] if len(qualified) == 1 else f"goto {builder.add_chain(name, qualified)}"


def _matching_rules(builder: NftScriptBuilder, packet_match: PacketMatch, direction: str, statement: str) -> list[str]:
    """Return the rules for one direction: one per address family of the hosts, or one if any host matches."""
    is_outgoing = direction == OUTGOING
    conditions = [f"meta nfproto @{builder.qualified_name('live')}"]
    interface_field = "oifname" if is_outgoing else "iifname"
    if packet_match.interface:
        conditions.append(f'{interface_field} "{packet_match.interface}"')
    elif packet_match.hosts is None and not packet_match.loopback:
        conditions.append(f'{interface_field} != "lo"')
    conditions += _protocol_conditions(builder, packet_match)
    local_field, remote_field = ("sport", "dport") if is_outgoing else ("dport", "sport")
    for port_field, name, ports in (
        (remote_field, "ports", packet_match.ports),
        (local_field, "local_ports", packet_match.local_ports),
    ):
        if ports:
            conditions.append(f"th {port_field} {_ports_expression(builder, name, ports)}")
    if packet_match.hosts is None:
        return [" ".join([*conditions, statement])]
    address_field = "daddr" if is_outgoing else "saddr"
    hosts_by_family = [(family, _hosts_expression(builder, version, packet_match)) for family, version, _ in _FAMILIES]
    return [
        " ".join([*conditions, f"{family} {address_field} {hosts}", statement])
        for family, hosts in hosts_by_family
        if hosts
    ]


def _hosts_expression(builder: NftScriptBuilder, version: int, packet_match: PacketMatch) -> str | None:
    """Return the address or set that matches the hosts of one IP version, or None if there are none."""
    hosts = [network for network in packet_match.hosts or () if network.version == version]
    if packet_match.has_host_names or len(hosts) > 1 or any(network.num_addresses > 1 for network in hosts):
        return _add_hosts_set(builder, version, hosts)
    return str(hosts[0].network_address) if hosts else None


def _add_hosts_set(builder: NftScriptBuilder, version: int, hosts: Iterable[Network]) -> str:
    elements = [str(network) for network in hosts if network.version == version]
    return builder.add_set(f"hosts{version}", f"type ipv{version}_addr; flags interval; auto-merge", elements)


def _protocol_conditions(builder: NftScriptBuilder, packet_match: PacketMatch) -> list[str]:
    if packet_match.protocol == "icmp":
        return [f"meta l4proto {builder.add_set('icmp', 'type inet_proto', ['icmp', 'ipv6-icmp'], shared=True)}"]
    if packet_match.protocol:
        return [f"meta l4proto {packet_match.protocol}"]
    if packet_match.ports or packet_match.local_ports:
        return [f"meta l4proto {builder.add_set('with_ports', 'type inet_proto', ['tcp', 'udp'], shared=True)}"]
    return []


def _ports_expression(builder: NftScriptBuilder, name: str, ports: Ports) -> str:
    ranges = [_format_port_range(port_range) for port_range in merge_port_ranges(ports)]
    return ranges[0] if len(ranges) == 1 else builder.add_set(name, "type inet_service; flags interval", ranges)


def merge_port_ranges(ports: Ports) -> Ports:
    """Sort port ranges and merge those that overlap or touch, as nftables sets require."""
    ranges: list[tuple[int, int]] = []
    for first, last in sorted(ports):
        if ranges and first <= ranges[-1][1] + 1:
            previous_first, previous_last = ranges[-1]
            ranges[-1] = (previous_first, max(previous_last, last))
        else:
            ranges.append((first, last))
    return tuple(ranges)


def _format_port_range(ports: tuple[int, int]) -> str:
    first, last = ports
    return str(first) if first == last else f"{first}-{last}"
