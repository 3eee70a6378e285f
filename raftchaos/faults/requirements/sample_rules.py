"""Samples of every kind of nftables script that faults install, for trying a machine. The module performs no I/O.

The samples come from the functions that generate the real scripts, so they cannot fall behind. Their addresses are
reserved for documentation.

Rules must load in nftables 1.0.2 and later, also as `nft list ruleset` prints them. A new kind of rule therefore gets a
sample here, which the release tier loads and lists with several releases of `nft`.
"""

from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from raftchaos.common.network.moved_addresses import MOVED_NETWORKS
from raftchaos.faults.netstack import tc
from raftchaos.faults.netstack.netlink import NetlinkMessage
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Connection, Endpoint
from raftchaos.faults.rules import (
    address_rules,
    kubelet_rules,
    observation_rules,
    payload_match,
    redirect_rules,
    ruleset,
)
from raftchaos.faults.rules.exemptions import Exemptions, Scrapes
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, RuleSpec
from raftchaos.faults.traffic import Cgroup, Client, Sidecar, SocketOwner, Traffic

TABLE: Final = f"{ruleset.TABLE_PREFIX}trial"
_TIMEOUT_SECONDS: Final = 60.0
_SERVERS: Final = (Endpoint(ip_address("192.0.2.1"), 80), Endpoint(ip_address("2001:db8::1"), 80))
_NETWORKS: Final = (ip_network("192.0.2.0/24"), ip_network("2001:db8::/32"))
_PORTS: Final = ((80, 80), (8000, 8080))
_PROXY_PORTS: Final = {4: 10_004, 6: 10_006}
_USER: Final = SocketOwner(uids=(1000,))
_CGROUP: Final = SocketOwner(cgroups=(Cgroup("/sys/fs/cgroup", level=1, inode=1),))


class Sample(NamedTuple):
    """A script for `nft -f`, and the encoded rules that are added after it."""

    script: str
    encoded_rules: tuple[NetlinkMessage, ...] = ()
    is_owned: bool = False
    """Whether the tables end with their process. `nft` cannot install those, so they are copied over netlink."""


def packet_faults() -> Sample:
    """Return each action of the packet faults, and each condition that does not depend on a socket."""
    exemptions = Exemptions(
        hosts=_NETWORKS,
        ports=_PORTS,
        local_ports=(22,),
        servers=_SERVERS,
        dns_names=("example.com",),
        scrapes=Scrapes("/metrics", scrapers=tuple(server.address for server in _SERVERS), closed_ports=(80,)),
        kubelet_probes=_SERVERS,
        keeps_link=True,
    )
    to_servers = PacketMatch(ports=_PORTS, hosts=_NETWORKS)
    lookups = payload_match.dns_question("example.com")
    connections = tuple(Connection(server, server) for server in _SERVERS)
    bandwidth_limit = PacketAction(
        incoming=ruleset.policing_statements(1000, burst=1000),
        outgoing=ruleset.classifying_statements(tc.class_transitions("8000:", tc.LIMIT)),
    )
    return _render_faults(
        (replace(to_servers, exemptions=exemptions, probed_servers=_SERVERS), ruleset.drop_action(50)),
        (to_servers, replace(ruleset.reject_action("tcpReset"), passes_stray_syns=True, records_connections=True)),
        (replace(to_servers, payloads=(*lookups["udp"], *lookups["tcp"])), ruleset.reject_action("closed")),
        (PacketMatch(protocol="icmp", hosts=_NETWORKS), ruleset.reject_action("hostUnreachable")),
        (PacketMatch(connections=connections), ruleset.dead_connection_action()),
        (PacketMatch(interface="lo", protocol="tcp", local_ports=_PORTS), bandwidth_limit),
        (PacketMatch(interface="lo"), ruleset.delay_action(tc.class_transitions("8000:", tc.DELAY))),
    )


def selection_by_user() -> Sample:
    """Return the rules for a service that has a user of its own."""
    return _selection(_USER)


def selection_by_cgroup() -> Sample:
    """Return the rules for a service that has a cgroup of its own."""
    return _selection(_CGROUP)


def address_change() -> Sample:
    """Return the rules that move an address of each IP version."""
    moves = {server.address: MOVED_NETWORKS[server.address.version][1] for server in _SERVERS}
    partition = _render_faults((PacketMatch(), ruleset.drop_action(100)))
    return Sample(partition.script + address_rules.render_moves(TABLE, _injection_name(0), None, moves, _SERVERS))


def redirect() -> Sample:
    """Return the tables that redirect calls by their address, and by the name in their TLS handshake."""
    nat_table = redirect_rules.render_nat_table(TABLE, _PROXY_PORTS, tls_port=443)
    by_address = redirect_rules.render_outbound(f"{TABLE}_address", "trial", _calls_of(_USER), _PROXY_PORTS, None)
    by_name = redirect_rules.render_outbound(f"{TABLE}_name", "trial", _calls_of(None), _PROXY_PORTS, tls_port=443)
    # A sidecar needs NAT too.
    behind_sidecar = PacketMatch(exemptions=Exemptions(sidecar_ports=frozenset({15_001})))
    partition = _render_faults((behind_sidecar, ruleset.drop_action(100))).script
    return Sample(nat_table.script + by_address + by_name + partition, tuple(nat_table.recording_rules), is_owned=True)


def inbound_redirect() -> Sample:
    """Return the rules that put a proxy in front of a pod's port."""
    return Sample(redirect_rules.render_inbound(TABLE, "pod", "trial", _TIMEOUT_SECONDS, port=80, proxy_port=10_000))


def observation() -> Sample:
    """Return the tables that copy the packets of a user, and those of a whole namespace, and tag the kubelet's."""
    scripts = []
    sidecar = Sidecar(ports=frozenset({15_001}), uids=(1337,), intercepted=frozenset(_SERVERS))
    for name, owner in (("user", _USER), ("namespace", None)):
        sockets = observation_rules.WatchedSockets(owner, frozenset(_SERVERS), None if owner else sidecar)
        scripts.append(observation_rules.render_rules(f"{TABLE}_{name}", sockets, log_group=1, http2_ports={80}))
    scripts.append(kubelet_rules.render_tagging(f"{TABLE}_kubelet", _USER, _NETWORKS, _SERVERS))
    return Sample("".join(scripts), is_owned=True)


def _selection(owner: SocketOwner) -> Sample:
    calls = _calls_of(owner)
    all_traffic = Traffic(replace(calls.client, listeners=frozenset(_SERVERS)), destinations=None)
    calls_of_others = replace(calls, client=replace(calls.client, owner=None, spared=owner))
    return _render_faults(
        (PacketMatch(traffic=calls, ports=_PORTS, includes_relayed=True), ruleset.drop_action(100)),
        (PacketMatch(traffic=all_traffic), ruleset.drop_action(100)),
        (PacketMatch(traffic=calls_of_others), ruleset.reject_action("tcpReset")),
    )


def _calls_of(owner: SocketOwner | None) -> Traffic:
    return Traffic(Client(NetNamespace(inode=0, path=""), owner), frozenset(_SERVERS))


def _render_faults(*faults: tuple[PacketMatch, PacketAction]) -> Sample:
    scripts = []
    for number, (packet_match, action) in enumerate(faults):
        spec = RuleSpec(TABLE, _injection_name(number), "trial", packet_match, action)
        scripts.append(ruleset.render_rules(spec, _TIMEOUT_SECONDS))
    return Sample("".join(scripts))


def _injection_name(number: int) -> str:
    return f"fault{number}"
