"""Generate the rules that recognize the kubelet's probes in a pod. The module performs no I/O.

Nothing in a probe sets it apart: clients on the node, and those of a NodePort, have the kubelet's address, and a TCP
probe has no content. Only the node knows whose socket has sent a packet. A table there therefore tags the kubelet's
packets, with a DSCP, since a firewall mark does not leave its network namespace. A fault records the connections that
bear the tag, and spares them in both directions.
"""

import ipaddress
from collections.abc import Iterable
from typing import Final

from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder, base_chain_spec
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.rules import selection_rules
from raftchaos.faults.traffic import SocketOwner

_PROBE_DSCP: Final = 0x3B
"""A code point of the pool that RFC 2474 reserves for local use."""
_TAGGING_PRIORITY: Final = -330
"""Before NAT, so that a call to a Service, which the kubelet never makes, does not look like one to a pod."""
_RECORDING_PRIORITY: Final = -320
"""Before any chain of a fault, and before a mesh's NAT."""
_PROBE_SET_OPTIONS: Final = "flags dynamic, timeout; timeout 2m; size 65536"
"""Each of the kubelet's packets renews its element, so the timeout only has to outlast one response."""


def render_tagging(
    table: str,
    kubelet: SocketOwner,
    pod_networks: Iterable[ipaddress.IPv4Network | ipaddress.IPv6Network],
    ignored: Iterable[Endpoint] = (),
) -> str:
    """Return the script for the node's table, which tags what the kubelet sends to some pods, except to `ignored`."""
    builder = NftScriptBuilder(table, "kubelet")
    rules = []
    for version, name in selection_rules.endpoint_sets(builder, "ignored", tuple(ignored)).items():
        rules.append(f"{selection_rules.destination_endpoint(version)} {name} accept")
    for network in pod_networks:
        family = KEYWORD_BY_IP_VERSION[network.version]
        is_to_pod = f"{family} daddr {network} meta l4proto tcp"
        tag = f"{family} dscp set {_PROBE_DSCP:#x}"
        rules += [f"{is_to_pod} {sender} {tag}" for sender in selection_rules.sender_conditions(builder, kubelet)]
    builder.add_chain("tag", rules, base_chain_spec("filter", "output", _TAGGING_PRIORITY))
    return builder.render()


def track_probes(builder: NftScriptBuilder, open_probes: Iterable[Endpoint]) -> list[str]:
    """Keep sets of the kubelet's ends of its connections, and return the conditions for their packets.

    Args:
        open_probes: The kubelet's ends of the connections that are older than the tags.
    """
    rules = []
    conditions = []
    for version, family in KEYWORD_BY_IP_VERSION.items():
        elements = [f"{address} . {port}" for address, port in open_probes if address.version == version]
        definition = f"type ipv{version}_addr . inet_service; {_PROBE_SET_OPTIONS}"
        probes = builder.add_set(f"probes{version}", definition, sorted(elements))
        source = selection_rules.source_endpoint(version)
        rules.append(f"{family} dscp {_PROBE_DSCP:#x} update {probes} {{ {source} }} accept")
        # A client may reuse the port of a probe that has ended.
        rules.append(f"meta nfproto ipv{version} tcp flags & (syn | ack) == syn delete {probes} {{ {source} }}")
        conditions += [f"{source} {probes}", f"{selection_rules.destination_endpoint(version)} {probes}"]
    track = [builder.lease_guard(), f"goto {builder.add_chain('track_probes', rules)}"]
    for hook in ("prerouting", "output"):
        builder.add_chain(f"probes_{hook}", track, base_chain_spec("filter", hook, _RECORDING_PRIORITY))
    return conditions
