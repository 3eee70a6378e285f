"""The nftables rules of one use of a fault. Pure: it only builds text, which tests can read.

A peer has one table in a network namespace, in the family inet, and each use has parts of its own there (`parts`):

- the set `live` has the elements ipv4 and ipv6, with a timeout that ends with the lease; every rule checks it first, so
  that the kernel itself ends the fault;
- base chains in the hooks output and forward (outgoing) and input and forward (incoming) find the packets and do it, or
  send them to the chains that do it, by `goto`, so that each packet meets them once in a hook;
- the sets `hosts4` and `hosts6` are the other end, where it is more than an address or has a name.

Every call of `nft` on the machine reads all of this, so it is kept small.

Addresses are those that a local process sees: output comes before its destination is rewritten (priority raw), input
after its source is (after srcnat).
"""

from __future__ import annotations

import hashlib
import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.faults.network.parts import Parts, base

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Ports = tuple[tuple[int, int], ...]

TABLE: Final = "raftchaos_"
"""What the names of the tables of all peers begin with."""
INCOMING: Final = "incoming"
OUTGOING: Final = "outgoing"
PASSED: Final = "passed"
"""Packets that were looked at and let through, of a fault that touches a part of them."""
BEFORE: Final = -300
"""Priority of output and forward: raw, before connection tracking and the host's own rules."""
AFTER: Final = 300
"""Priority of input: after everything that the host's own rules do."""
LOST: Final = 0x72616674
"""Mark of a packet of ours that is about to vanish."""
_FAMILIES: Final = (("ip", 4, "127.0.0.1"), ("ip6", 6, "::1"))
COUNTERS: Final = (INCOMING, OUTGOING, PASSED, "dropped")
_COMMENT: Final = 120
"""Bytes of a comment that nft takes, a few less."""


@dataclass(frozen=True, slots=True)
class Traffic:
    """Which packets: those that meet every condition here."""

    interface: str = ""
    protocol: str = ""
    """tcp, udp, icmp, or "" for any."""
    ports: Ports = ()
    """Of the other end."""
    local_ports: Ports = ()
    """Of this node."""
    hosts: tuple[Network, ...] | None = None
    """The other end; None for every host."""
    named: bool = False
    """Hosts were found by names, which may lead elsewhere tomorrow."""
    incoming: bool = True
    outgoing: bool = True
    loopback: bool = False
    """Loopback too, though neither an interface nor a host is said."""

    @property
    def broad(self) -> bool:
        """It names neither a host nor a port."""
        every = self.hosts is None or any(network.prefixlen == 0 for network in self.hosts)
        return every and not self.ports and not self.local_ports


@dataclass(frozen=True, slots=True)
class Deed:
    """What happens to the packets, as nftables statements."""

    incoming: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    vanish: bool = False
    """Outgoing packets that `outgoing` drops vanish without an error to who sends them."""


@dataclass(frozen=True, slots=True)
class Use:
    """One use of a fault."""

    table: str
    name: str
    comment: str
    traffic: Traffic
    deed: Deed


def table_of(owner: str) -> str:
    """The name of the table of one owner: a machine may run several peers."""
    return f"{TABLE}{hashlib.sha256(owner.encode()).hexdigest()[:8]}"


def name_of(fault: str, key: str, target: str) -> str:
    """The prefix of the names of all parts of one use."""
    return f"{fault}_{hashlib.sha256(f'{key} {target}'.encode()).hexdigest()[:16]}"


def to_renew(until: float, lease_end: float) -> bool:
    """Whether to extend rules that end at `until`: only once a second, and all faults at the same moment, since `nft`
    starts again when something changes while it reads."""
    return int(lease_end) > int(until)


def comment_of(key: str, fault: str) -> str:
    """The comment of a use: its fault and its key, which `described` reads."""
    return f"{fault} {key}".replace('"', "'").encode()[:_COMMENT].decode(errors="ignore")


def described(comment: str) -> tuple[str, str]:
    """Fault and key, from a comment."""
    fault, _, key = comment.partition(" ")
    return fault, key


# ---- what is done to packets


def dropping(percent: float) -> Deed:
    """Part of the packets vanish: all of them at 100."""
    by_chance = _by_chance(percent)
    rest = () if percent >= 100 else (f"counter name {PASSED}",)
    return Deed(
        (f"{by_chance}counter name {INCOMING} drop", *rest), (f"{by_chance}counter name {OUTGOING} drop", *rest), True
    )


_RESET: Final = "meta l4proto tcp tcp flags & rst == 0 {} reject with tcp reset"
"""Our own resets pass, too: those for this node come in by way of loopback."""
_ANSWERS: Final = {
    "tcpReset": (_RESET,),
    "portUnreachable": ("{} reject with icmpx type port-unreachable",),
    "hostUnreachable": ("{} reject with icmpx type host-unreachable",),
    "adminProhibited": ("{} reject with icmpx type admin-prohibited",),
    "closed": (_RESET, "meta l4proto udp {} reject with icmpx type port-unreachable"),
}


def rejecting(answer: str, percent: float = 100) -> Deed:
    """The sender gets an error: tcpReset, portUnreachable, hostUnreachable, adminProhibited, or closed (as a port on
    which nobody listens)."""
    by_chance = _by_chance(percent)
    into, out = (
        tuple(words.format(f"{by_chance}counter name {name}") for words in _ANSWERS[answer])
        for name in (INCOMING, OUTGOING)
    )
    return Deed(into, out)


def _by_chance(percent: float) -> str:
    return "" if percent >= 100 else f"numgen random mod 1000000 < {round(percent * 10_000)} "


def policing(bytes_per_second: int, burst: int) -> tuple[str, ...]:
    """Incoming packets beyond a rate are dropped. The kernel's bucket holds one second and the burst."""
    return (
        f"counter name {INCOMING}",
        f"limit rate over {bytes_per_second} bytes/second burst {burst} bytes counter name dropped drop",
    )


def classifying(rules: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Outgoing packets go to a class of our queueing discipline, chosen by their present class ("" for any)."""
    counted = f"counter name {OUTGOING}"
    return (
        counted,
        *(f"{f'meta priority {had} ' if had else ''}meta priority set {new} accept" for had, new in rules),
    )


# ---- the text


def rules_text(use: Use, timeout: float) -> str:
    """The input of `nft -f` that adds the rules, live for `timeout` seconds."""
    traffic, deed, parts = use.traffic, use.deed, Parts(use.table, use.name)
    parts.live(use.comment, timeout)
    said = " ".join((*deed.outgoing, *deed.incoming))
    for name in COUNTERS:
        if f"counter name {name} " in f"{said} ":
            parts.counter(name)
    if traffic.outgoing and deed.outgoing:
        _outgoing(parts, traffic, deed)
    if traffic.incoming and deed.incoming:
        do = _doing(parts, "do_incoming", deed.incoming)
        found = _finding(parts, traffic, INCOMING, do)
        parts.chain("input", found, base("filter", "input", AFTER))
        parts.chain("forward_in", found, base("filter", "forward", AFTER))
    return parts.text()


def hosts_text(table: str, name: str, hosts: Sequence[Network]) -> str:
    """The input of `nft -f` for just the host sets of a use."""
    parts = Parts(table, name)
    for _, version, _ in _FAMILIES:
        _hosts_set(parts, version, hosts)
    return parts.text()


def effect_of(found: Mapping[str, tuple[int, int]]) -> dict[str, int]:
    """What a use has done, from packets and bytes of its counters by name."""
    if not found:
        return {"touched": 0}
    into, out = found.get(INCOMING, (0, 0)), found.get(OUTGOING, (0, 0))
    effect = {"touched": into[0] + out[0], "packets_in": into[0], "packets_out": out[0], "bytes": into[1] + out[1]}
    for name in (PASSED, "dropped"):
        if found.get(name, (0, 0))[0]:
            effect[name] = found[name][0]
    return effect


def _outgoing(parts: Parts, traffic: Traffic, deed: Deed) -> None:
    forwarded = own = _doing(parts, "do_outgoing", deed.outgoing)
    if deed.vanish:
        own = _doing(parts, "do_own", _vanishing(parts, deed.outgoing))
    kind = "route" if deed.vanish else "filter"
    parts.chain("output", _finding(parts, traffic, OUTGOING, own), base(kind, "output", BEFORE))
    parts.chain("forward_out", _finding(parts, traffic, OUTGOING, forwarded), base("filter", "forward", BEFORE))


def _vanishing(parts: Parts, statements: Sequence[str]) -> list[str]:
    """A drop in the hook output is reported to the sender (EPERM), and TCP does not take it for a loss. So packets that
    this machine sends are rerouted to loopback and dropped on arrival: for the sender they have left."""
    turned = [f"{family} daddr set {address} accept" for family, _, address in _FAMILIES]
    away = parts.chain("away", turned, common=True)
    swallow = base("filter", "prerouting", BEFORE - 10)
    parts.chain("swallow", [f"iif lo meta mark {LOST} drop"], swallow, common=True)
    lost = f"meta mark set {LOST} notrack goto {away}"
    return [text.removesuffix("drop") + lost if text.endswith("drop") else text for text in statements]


def _doing(parts: Parts, name: str, statements: Sequence[str]) -> str:
    """How a rule handles a packet that it matched: by the statement, or by `goto` a chain of several."""
    own = [text.replace("counter name ", f"counter name {parts.name('')}") for text in statements]
    return own[0] if len(own) == 1 else f"goto {parts.chain(name, own)}"


def _finding(parts: Parts, traffic: Traffic, direction: str, do: str) -> list[str]:
    """The rules that match the packets of a direction: one for each address family of the hosts, one without hosts."""
    out = direction == OUTGOING
    words = [f"meta nfproto @{parts.name('live')}"]
    key = "oifname" if out else "iifname"
    if traffic.interface:
        words.append(f'{key} "{traffic.interface}"')
    elif traffic.hosts is None and not traffic.loopback:
        words.append(f'{key} != "lo"')
    words += _protocol(parts, traffic)
    here, there = ("sport", "dport") if out else ("dport", "sport")
    for side, name, ports in ((there, "ports", traffic.ports), (here, "local_ports", traffic.local_ports)):
        if ports:
            words.append(f"th {side} {_ports(parts, name, ports)}")
    if traffic.hosts is None:
        return [" ".join([*words, do])]
    end = "daddr" if out else "saddr"
    ends = [(family, _hosts(parts, version, traffic)) for family, version, _ in _FAMILIES]
    return [" ".join([*words, f"{family} {end} {hosts}", do]) for family, hosts in ends if hosts]


def _hosts(parts: Parts, version: int, traffic: Traffic) -> str | None:
    """The hosts of an address family, as written in a rule; None if there are none."""
    hosts = [network for network in traffic.hosts or () if network.version == version]
    if traffic.named or len(hosts) > 1 or any(network.num_addresses > 1 for network in hosts):
        return _hosts_set(parts, version, hosts)
    return str(hosts[0].network_address) if hosts else None


def _hosts_set(parts: Parts, version: int, hosts: Iterable[Network]) -> str:
    inside = [str(network) for network in hosts if network.version == version]
    return parts.set(f"hosts{version}", f"type ipv{version}_addr; flags interval; auto-merge", inside)


def _protocol(parts: Parts, traffic: Traffic) -> list[str]:
    if traffic.protocol == "icmp":
        return [f"meta l4proto {parts.set('icmp', 'type inet_proto', ['icmp', 'ipv6-icmp'], common=True)}"]
    if traffic.protocol:
        return [f"meta l4proto {traffic.protocol}"]
    if traffic.ports or traffic.local_ports:
        return [f"meta l4proto {parts.set('with_ports', 'type inet_proto', ['tcp', 'udp'], common=True)}"]
    return []


def _ports(parts: Parts, name: str, ports: Ports) -> str:
    ranges = [_range(each) for each in merged(ports)]
    return ranges[0] if len(ranges) == 1 else parts.set(name, "type inet_service; flags interval", ranges)


def merged(ports: Ports) -> Ports:
    """The same ports in order, without overlaps, as a set of nftables takes them."""
    found: list[tuple[int, int]] = []
    for first, last in sorted(ports):
        if found and first <= found[-1][1] + 1:
            found[-1] = (found[-1][0], max(found[-1][1], last))
        else:
            found.append((first, last))
    return tuple(found)


def _range(ports: tuple[int, int]) -> str:
    return str(ports[0]) if ports[0] == ports[1] else f"{ports[0]}-{ports[1]}"
