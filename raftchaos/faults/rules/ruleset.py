"""Generate the nftables rules of one injection as text. The module performs no I/O.

A peer has one table of the inet family per network namespace. Each injection has these objects in that table:

- The set `live` holds the elements ipv4 and ipv6, which expire just after the lease. A packet leaves a base chain
  early unless its address family is in this set, so the kernel ends the fault by itself.
- Base chains match outgoing packets in the output and forward hooks, and incoming packets in the input and forward
  hooks. A base chain applies the action directly, or passes the packet with `goto` to a chain that applies it. A `goto`
  does not return, so each base chain handles a packet only once.
- The sets `hosts4` and `hosts6` hold the remote hosts. A single literal address is written into the rule instead.

Every `nft` command on the machine reads all of these objects, so an injection creates as few of them as possible.

The rules see the same addresses as a local process, because the output chain runs before destination NAT and the input
chain runs after source NAT. With a sidecar, the output chain runs after NAT, which shows whether a call leads to it.
"""

import hashlib
import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.faults.netstack import connection_sets, stray_syn
from raftchaos.faults.netstack.rule_names import DELAYED_MARK, NftScriptBuilder, base_chain_spec
from raftchaos.faults.netstack.sock_diag import Connection
from raftchaos.faults.rules import selection_rules
from raftchaos.faults.rules.exemptions import Endpoint, Exemptions, LeadingRules, add_exemptions
from raftchaos.faults.traffic import Traffic

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Ports = tuple[tuple[int, int], ...]

TABLE_PREFIX: Final = "raftchaos_"
"""The common prefix of the table names of all peers."""
INCOMING: Final = "incoming"
OUTGOING: Final = "outgoing"
PASSED_COUNTER: Final = "passed"
"""The counter of matched packets that a probabilistic fault let through."""
EARLY_PRIORITY: Final = -300
"""The priority of chains for outgoing packets.

This is the nftables priority "raw", so the chains run before connection tracking and before the machine's own rules.
"""
LATE_PRIORITY: Final = 300
"""The priority of chains for incoming packets, which makes them run after all of the machine's own rules."""
DISCARD_MARK: Final = 0x72616674
"""The packet mark that means: drop this packet when it arrives on loopback. See `_silent_drop_statements`."""
_FAMILIES: Final = (("ip", 4, "127.0.0.1"), ("ip6", 6, "::1"))
"""For each IP version: its nftables keyword, its number and its loopback address."""
COUNTERS: Final = (INCOMING, OUTGOING, PASSED_COUNTER, "dropped")
"""The names of all counters that an injection can have. `dropped` counts packets above a bandwidth limit."""
_MAX_COMMENT_BYTES: Final = 120
"""Slightly less than the longest comment that `nft` accepts."""
_IPV4_HEADER_BYTES: Final = 20
_TCP_HEADER_WORDS: Final = range(5, 16)

_RESET_STATEMENT: Final = "meta l4proto tcp tcp flags & rst == 0 {} reject with tcp reset"
"""The template of a statement that rejects TCP packets with a reset.

The statement skips packets that are themselves resets. Otherwise it would also reject the resets that it sends over
loopback.
"""
_REJECT_STATEMENTS: Final = {
    "tcpReset": (_RESET_STATEMENT,),
    "portUnreachable": ("{} reject with icmpx type port-unreachable",),
    "hostUnreachable": ("{} reject with icmpx type host-unreachable",),
    "adminProhibited": ("{} reject with icmpx type admin-prohibited",),
    "closed": (_RESET_STATEMENT, "meta l4proto udp {} reject with icmpx type port-unreachable"),
}
"""The statement templates for each kind of rejection. `{}` stands for the probability condition and the counter."""


@dataclass(frozen=True, slots=True)
class PacketMatch:
    """The conditions that select packets. A packet must meet all of them."""

    interface: str | None = None
    protocol: str | None = None
    """The protocol ("tcp", "udp" or "icmp"), or None for any protocol."""
    ports: Ports = ()
    """The remote port ranges."""
    local_ports: Ports = ()
    """The local port ranges."""
    hosts: tuple[Network, ...] | None = None
    """The remote hosts, or None for any host."""
    has_host_names: bool = False
    """Whether some of the hosts were resolved from DNS names, so that their addresses may change."""
    incoming: bool = True
    outgoing: bool = True
    loopback: bool = False
    """Whether to match loopback traffic even if no interface or host is specified."""
    traffic: Traffic | None = None
    """The traffic of local programs that was selected by name, also on loopback. It takes the place of `hosts`."""
    includes_relayed: bool = False
    """Whether `traffic` includes the proxy's connections for a redirected client, whose own reach no interface."""
    payloads: tuple[str, ...] = ()
    """Conditions from `payload_match`. If there are any, a packet must meet one of them."""
    exemptions: Exemptions = field(default_factory=Exemptions)
    """The packets that are spared although they meet the conditions."""
    probed_servers: tuple[Endpoint, ...] = ()
    """Servers that are matched on loopback too, so that a probe on this host sees what remote clients see."""
    connections: tuple[Connection, ...] | None = None
    """Single TCP connections of local programs. They take the place of all other conditions."""

    @property
    def includes_forwarded(self) -> bool:
        """Whether forwarded packets can match, which belong to no local program."""
        return self.traffic is None and self.connections is None


@dataclass(frozen=True, slots=True)
class PacketAction:
    """The nftables statements that are applied to matched packets, for each direction."""

    incoming: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    drops_silently: bool = False
    """Whether outgoing packets are dropped without reporting an error to the local sender."""
    delay_classes: tuple[str, ...] = ()
    """The traffic classes in which the packets are delayed, if the action is a delay."""
    passes_stray_syns: bool = False
    """Whether the packets of `stray_syn` are spared."""
    records_connections: bool = False
    """Whether the local TCP connections whose outgoing packets get the action are put into `connection_sets`."""


@dataclass(frozen=True, slots=True)
class RuleSpec:
    """Everything that is needed to generate the rules of one injection."""

    table: str
    name: str
    comment: str
    packet_match: PacketMatch
    action: PacketAction


def table_name(owner: str) -> str:
    """Return the name of a peer's table. It is derived from `owner`, the peer's ID, as peers may share a machine."""
    return f"{TABLE_PREFIX}{hashlib.sha256(owner.encode()).hexdigest()[:8]}"


def injection_name(fault: str, key: str, target: str) -> str:
    """Return the prefix of the names of an injection's nftables objects."""
    return f"{fault}_{hashlib.sha256(f'{key} {target}'.encode()).hexdigest()[:16]}"


def needs_renewal(renewed_until: float, lease_end: float) -> bool:
    """Return whether rules that were renewed for a lease until `renewed_until` should be extended to `lease_end`.

    Only whole seconds are compared, so that all faults are renewed together, once per second. More frequent changes
    would slow down any running `nft` command, which starts over whenever the rules change while it reads them.
    """
    return int(lease_end) > int(renewed_until)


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
        answer: The error that the sender receives: "tcpReset", "portUnreachable", "hostUnreachable", "adminProhibited"
            or "closed". The last one imitates a port without a listener.
    """
    condition = _probability_condition(percent)
    incoming, outgoing = (
        tuple(template.format(f"{condition}counter name {name}") for template in _REJECT_STATEMENTS[answer])
        for name in (INCOMING, OUTGOING)
    )
    return PacketAction(incoming, outgoing)


def vanished_server_action() -> PacketAction:
    """Return the action that resets the open connections, and silently drops the attempts to open new ones."""
    incoming, outgoing = (
        (f"tcp flags & (syn | ack) == syn counter name {name} drop", _RESET_STATEMENT.format(f"counter name {name}"))
        for name in (INCOMING, OUTGOING)
    )
    return PacketAction(incoming, outgoing, drops_silently=True)


def closing_action() -> PacketAction:
    """Return the action that resets a local socket as soon as it sends a packet. It counts nothing."""
    return PacketAction(outgoing=(_RESET_STATEMENT.format(""),), passes_stray_syns=True)


def frozen_server_action(*, passes_resets: bool) -> PacketAction:
    """Return the action that lets only a server's handshakes and bare acknowledgments through.

    A segment has no data if it ends with its header. nftables cannot compare two fields, so each length has a rule.
    """
    drop = f"counter name {INCOMING} drop"
    statements = [f"tcp flags & ({'fin' if passes_resets else 'fin | rst'}) != 0 {drop}"]
    for words in _TCP_HEADER_WORDS:
        statements.append(f"tcp doff {words} ip length {_IPV4_HEADER_BYTES + 4 * words} accept")
        statements.append(f"tcp doff {words} ip6 length {4 * words} accept")
    return PacketAction(incoming=(*statements, drop))


def dead_connection_action() -> PacketAction:
    """Return the action under which a connection's local end hears nothing, and its remote end gets a reset."""
    count_incoming = f"counter name {INCOMING}"
    return PacketAction(
        incoming=(_RESET_STATEMENT.format(count_incoming), f"{count_incoming} drop"),
        outgoing=("tcp flags & rst == rst accept", f"counter name {OUTGOING} drop"),
        drops_silently=True,
        passes_stray_syns=True,
    )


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
    """Return statements that assign outgoing packets to traffic classes of the peer's queueing discipline.

    Each transition is a pair of the packet's current class ("" for any) and its new class. The class is stored in the
    packet's `meta priority` field.
    """
    return (f"counter name {OUTGOING}", *_class_statements(transitions))


def delay_action(transitions: Sequence[tuple[str, str]]) -> PacketAction:
    """Return the action that assigns packets to the classes that delay them. See `classifying_statements`."""
    return PacketAction(
        outgoing=(f"meta mark {DELAYED_MARK} accept", *_class_statements(transitions)),
        delay_classes=tuple(new_class for _, new_class in transitions),
    )


def _class_statements(transitions: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    statements = []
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
    if packet_match.traffic is not None:
        selection_rules.record_connections(builder, packet_match.traffic)
    spared = add_exemptions(builder, packet_match.exemptions)
    if action.passes_stray_syns:
        spared.output.extend(stray_syn.PASSING_RULES)
        spared.input.extend(stray_syn.PASSING_RULES)
    if packet_match.outgoing and action.outgoing:
        _add_outgoing_chains(builder, packet_match, action, spared)
    if action.delay_classes:
        _add_delay_chains(builder, packet_match, action)
    if packet_match.incoming and action.incoming:
        statement = _action_statement(builder, "do_incoming", action.incoming)
        incoming_rules = _fault_rules(builder, packet_match, INCOMING, statement)
        builder.add_chain("input", spared.input + incoming_rules, base_chain_spec("filter", "input", LATE_PRIORITY))
        if packet_match.includes_forwarded:
            builder.add_chain(
                "forward_in", spared.forward + incoming_rules, base_chain_spec("filter", "forward", LATE_PRIORITY)
            )
    return builder.render()


def render_host_sets(table: str, name: str, hosts: Sequence[Network]) -> str:
    """Return an `nft -f` script that defines only the sets `hosts4` and `hosts6` of the injection `name`."""
    builder = NftScriptBuilder(table, name)
    for _, version, _ in _FAMILIES:
        _add_hosts_set(builder, version, hosts)
    return builder.render()


def effect_from_counters(counters: Mapping[str, tuple[int, int]]) -> dict[str, int]:
    """Convert nftables counters, given as (packets, bytes) by name, into the counters that the fault reports.

    `affected` is the total number of affected packets.
    """
    if not counters:
        return {"affected": 0}
    packets_in, bytes_in = counters.get(INCOMING, (0, 0))
    packets_out, bytes_out = counters.get(OUTGOING, (0, 0))
    effect = {
        "affected": packets_in + packets_out,
        "packets_in": packets_in,
        "packets_out": packets_out,
        "bytes": bytes_in + bytes_out,
    }
    for name in (PASSED_COUNTER, "dropped"):
        packets, _ = counters.get(name, (0, 0))
        if packets:
            effect[name] = packets
    return effect


def _add_outgoing_chains(
    builder: NftScriptBuilder, packet_match: PacketMatch, action: PacketAction, spared: LeadingRules
) -> None:
    forward_statement = output_statement = _action_statement(builder, "do_outgoing", action.outgoing)
    # For a silent drop, locally sent packets are rerouted to loopback. The output chain then needs the type "route",
    # so that the kernel routes each packet again after its destination has changed.
    if action.drops_silently or action.records_connections:
        recording = connection_sets.recording_rules(builder) if action.records_connections else []
        statements = _silent_drop_statements(builder, action.outgoing) if action.drops_silently else action.outgoing
        output_statement = _action_statement(builder, "do_own", [*recording, *statements])
    chain_type = "route" if action.drops_silently else "filter"
    # A redirected call crosses loopback on its way to the proxy. After NAT, only the proxy's own call still matches,
    # so the call is delayed once.
    is_loopback_delay = bool(action.delay_classes) and packet_match.interface == "lo"
    follows_nat = is_loopback_delay or bool(packet_match.exemptions.sidecar_ports)
    builder.add_chain(
        "output",
        spared.output + _fault_rules(builder, packet_match, OUTGOING, output_statement),
        base_chain_spec(chain_type, "output", LATE_PRIORITY if follows_nat else EARLY_PRIORITY),
    )
    if not packet_match.includes_forwarded:
        return
    builder.add_chain(
        "forward_out",
        spared.forward + _fault_rules(builder, packet_match, OUTGOING, forward_statement),
        base_chain_spec("filter", "forward", EARLY_PRIORITY),
    )


def _add_delay_chains(builder: NftScriptBuilder, packet_match: PacketMatch, action: PacketAction) -> None:
    """Count the delayed packets as they leave, because NAT may send a matched packet through another interface."""
    builder.add_counter(OUTGOING)
    count = f"counter name {builder.qualified_name(OUTGOING)}"
    rules = [f'oifname "{packet_match.interface}" meta priority {name} {count}' for name in action.delay_classes]
    builder.add_chain("count", rules, base_chain_spec("filter", "postrouting", LATE_PRIORITY))


def _silent_drop_statements(builder: NftScriptBuilder, statements: Sequence[str]) -> list[str]:
    """Rewrite drop statements so that a local sender does not notice the drop.

    The kernel reports a drop in the output hook to the sender as EPERM, so TCP does not treat the packet as lost in
    transit. The new statements instead mark the packet and reroute it to loopback (the chain `away`). It is dropped
    when it arrives there (the chain `swallow`).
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
    """Return the statement that follows a rule's conditions and applies the action.

    A single statement is used directly. Several statements are put into a new chain called `name`, and the result is a
    `goto` to that chain.
    """
    qualified = [
        statement.replace("counter name ", f"counter name {builder.qualified_name('')}") for statement in statements
    ]
    return qualified[0] if len(qualified) == 1 else f"goto {builder.add_chain(name, qualified)}"


def _fault_rules(builder: NftScriptBuilder, packet_match: PacketMatch, direction: str, statement: str) -> list[str]:
    """Return the rules of `_matching_rules` for each of the match's payloads and probed servers."""
    if packet_match.connections is not None:
        is_outgoing = direction == OUTGOING
        return connection_sets.matching_rules(builder, packet_match.connections, statement, is_outgoing=is_outgoing)
    matches = [packet_match]
    for address, port in packet_match.probed_servers:
        hosts = (ipaddress.ip_network(address),)
        matches.append(PacketMatch("lo", packet_match.protocol, ports=((port, port),), hosts=hosts))
    statements = [f"{payload} {statement}" for payload in packet_match.payloads] or [statement]
    rules = [builder.lease_guard()]
    for alternative in matches:
        # A guard also holds for all later alternatives, which have the same protocol and a port.
        rules += [guard for guard in _protocol_guards(builder, alternative) if guard not in rules]
        for ending in statements:
            rules += _matching_rules(builder, alternative, direction, ending)
    return rules


def _matching_rules(builder: NftScriptBuilder, packet_match: PacketMatch, direction: str, statement: str) -> list[str]:
    """Return the rules that apply `statement` to the matching packets in one direction.

    If the match is restricted to certain hosts, there is one rule per address family. Otherwise there is a single rule.
    """
    is_outgoing = direction == OUTGOING
    conditions = []
    interface_field = "oifname" if is_outgoing else "iifname"
    if packet_match.interface is not None:
        conditions.append(f'{interface_field} "{packet_match.interface}"')
    elif packet_match.hosts is None and packet_match.traffic is None and not packet_match.loopback:
        conditions.append(f'{interface_field} != "lo"')
    if packet_match.protocol in ("tcp", "udp"):
        conditions.append(f"meta l4proto {packet_match.protocol}")
    local_field, remote_field = ("sport", "dport") if is_outgoing else ("dport", "sport")
    for port_field, name, ports in (
        (remote_field, "ports", packet_match.ports),
        (local_field, "local_ports", packet_match.local_ports),
    ):
        if ports:
            conditions.append(f"th {port_field} {_ports_expression(builder, name, ports)}")
    if (traffic := packet_match.traffic) is not None:
        find_selected = selection_rules.outgoing_conditions if is_outgoing else selection_rules.incoming_conditions
        if is_outgoing and packet_match.loopback:
            find_selected = selection_rules.sent_conditions
        has_relayed = is_outgoing and packet_match.includes_relayed
        relayed = selection_rules.relayed_conditions(builder, traffic) if has_relayed else []
        return [
            *(" ".join([*conditions, alternative, statement]) for alternative in relayed),
            *selection_rules.sparing_rules(builder, traffic, is_outgoing=is_outgoing),
            *(" ".join([*conditions, alternative, statement]) for alternative in find_selected(builder, traffic)),
        ]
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


def _protocol_guards(builder: NftScriptBuilder, packet_match: PacketMatch) -> list[str]:
    """Return the rule that lets other protocols leave the chain, if the match stands for several protocols."""
    if packet_match.protocol == "icmp":
        # nft knows the name `icmpv6` itself, whereas `ipv6-icmp` needs /etc/protocols, which small images lack.
        return [builder.protocol_guard("any_icmp", ["icmp", "icmpv6"])]
    if packet_match.protocol is None and (packet_match.ports or packet_match.local_ports):
        return [builder.protocol_guard("with_ports", ["tcp", "udp"])]
    return []


def _ports_expression(builder: NftScriptBuilder, name: str, ports: Ports) -> str:
    ranges = [_format_port_range(port_range) for port_range in merge_port_ranges(ports)]
    return ranges[0] if len(ranges) == 1 else builder.add_set(name, "type inet_service; flags interval", ranges)


def merge_port_ranges(ports: Ports) -> Ports:
    """Sort port ranges and merge those that overlap or are adjacent, as nftables sets require."""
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
