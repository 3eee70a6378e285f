"""Renders the nftables rules that copy the TCP segments of one instance to a log group. The module performs no I/O.

The rules come before all others for what the instance sends, and after all others for what it receives. They therefore
see the addresses that it dials, what it sends into a fault, and only what a fault lets through. They change no packet.
"""

from collections.abc import Set
from dataclasses import dataclass
from typing import Final

from raftchaos.common.network.nat import PROXY_SOCKET_MARK
from raftchaos.faults.netstack import stray_syn
from raftchaos.faults.netstack.rule_names import NftScriptBuilder, base_chain_spec
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.rules import selection_rules
from raftchaos.faults.traffic import Sidecar, SocketOwner

_FIRST_PRIORITY: Final = -1_000
_LAST_PRIORITY: Final = 1_000
_CALL_BYTES: Final = {"ipv4": 64, "ipv6": 84}
"""All that is copied of the instance's own calls: the headers, and twelve bytes that show HTTP/2 or a status."""
_REQUEST_LINE_BYTES: Final = 240
"""Enough for the headers and the beginning of a path. No more is copied of a client's packet, except in HTTP/2."""
_RESPONSE_HEAD_BYTES: Final = 1_500
"""Enough for the header fields of most answers, which say where the answer ends."""
_WHOLE_PACKET_BYTES: Final = 65_535
"""A segment of HTTP/2 has the frames of many calls, and the status of a gRPC call comes after its messages."""
_MAX_EMPTY_SEGMENT_BYTES: Final = 100
"""A longer packet has data, even with IPv6 and all options of TCP."""
_IS_EVENT: Final = "tcp flags & (syn | fin | rst | psh) != 0"
"""This leaves out mere acknowledgements, and all but the last segment of a long message."""
_IS_FIRST_SEGMENT: Final = "tcp flags & (syn | ack) == syn"


@dataclass(frozen=True, slots=True)
class WatchedSockets:
    """The sockets of an instance, within its network namespace."""

    owner: SocketOwner | None
    """The owner of the sockets, which is empty while the instance has stopped. None means the whole namespace."""
    listeners: frozenset[Endpoint]
    sidecar: Sidecar | None = None
    """The sidecar of the whole namespace. Of the calls that it relays, only its own leg is copied."""


def render_rules(table: str, sockets: WatchedSockets, log_group: int, http2_ports: Set[int]) -> str:
    """Return the `nft -f` script for a table that copies the segments of these sockets."""
    builder = NftScriptBuilder(table, "observer")
    request_rules = _client_rules(log_group, _REQUEST_LINE_BYTES)
    response_rules = _client_rules(log_group, _RESPONSE_HEAD_BYTES)
    if http2_ports:
        whole = builder.add_chain("whole", _client_rules(log_group, _WHOLE_PACKET_BYTES))
        ports = ", ".join(map(str, sorted(http2_ports)))
        request_rules.insert(0, f"tcp dport {{ {ports} }} goto {whole}")
        response_rules.insert(0, f"tcp sport {{ {ports} }} goto {whole}")
    requested = builder.add_chain("requested", request_rules)
    served = builder.add_chain("served", response_rules)
    call_rules = [
        f"meta nfproto {family} {_IS_EVENT} log group {log_group} snaplen {copied_bytes}"
        for family, copied_bytes in _CALL_BYTES.items()
    ]
    called = builder.add_chain("called", call_rules)
    # As for a fault, what crosses the loopback of a container or a pod stays within the service.
    leaves, enters = ('oifname != "lo" ', 'iifname != "lo" ') if sockets.owner is None else ("", "")
    # The stray SYNs of a fault would look like the instance's own attempts to connect.
    ignored = [f"{condition} accept" for condition in ("meta l4proto != tcp", *stray_syn.CONDITIONS)]
    outgoing = list(ignored)
    incoming = list(ignored)
    for version, listeners in selection_rules.endpoint_sets(builder, "listeners", sockets.listeners).items():
        source = selection_rules.source_endpoint(version)
        destination = selection_rules.destination_endpoint(version)
        outgoing.append(f"{leaves}{source} {listeners} goto {served}")
        incoming.append(f"{enters}{destination} {listeners} goto {requested}")
        # An incoming packet has no user, so the instance's connections are recorded as it sends.
        connections = selection_rules.connection_set(builder, version)
        connection = f"{connections} {{ {source} . {destination} }}"
        outgoing.append(f"{_IS_FIRST_SEGMENT} delete {connection}")
        if sockets.sidecar is not None:
            intercepted = selection_rules.endpoint_sets(builder, "intercepted", sockets.sidecar.intercepted)[version]
            of_sidecar = selection_rules.own_socket_conditions(builder, SocketOwner(uids=sockets.sidecar.uids))
            outgoing += [f"{destination} {intercepted} {is_own} update {connection}" for is_own in of_sidecar]
            outgoing.append(f"{destination} {intercepted} {source} . {destination} != {connections} accept")
        own_conditions = _own_packet_conditions(builder, sockets.owner)
        outgoing += [f"meta mark != {PROXY_SOCKET_MARK} {is_own} update {connection}" for is_own in own_conditions]
        outgoing.append(f"{source} . {destination} {connections} goto {called}")
        incoming.append(f"{destination} . {source} {connections} goto {called}")
    builder.add_chain("output", outgoing, base_chain_spec("filter", "output", _FIRST_PRIORITY))
    builder.add_chain("input", incoming, base_chain_spec("filter", "input", _LAST_PRIORITY))
    return builder.render()


def _client_rules(log_group: int, copied_bytes: int) -> list[str]:
    copy_start = f"log group {log_group} snaplen {copied_bytes}"
    # The first segment of a long request or answer has the line that matters, but no flag.
    return [f"{_IS_EVENT} {copy_start} accept", f"meta length > {_MAX_EMPTY_SEGMENT_BYTES} {copy_start}"]


def _own_packet_conditions(builder: NftScriptBuilder, owner: SocketOwner | None) -> list[str]:
    if owner is None:
        return ['oifname != "lo"', _IS_FIRST_SEGMENT]  # A call to a sidecar counts, but only at the calling end.
    return selection_rules.own_socket_conditions(builder, owner)
