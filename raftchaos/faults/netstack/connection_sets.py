"""The nftables sets that hold single TCP connections, one set for each IP version.

The reaper reads the sets back, so an undo record need not list the connections. The module performs no I/O, and must
use no third-party libraries.
"""

import ipaddress
import struct
from collections.abc import Collection
from typing import Final

from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder
from raftchaos.faults.netstack.sock_diag import Connection, Endpoint

SET_NAME_BY_IP_VERSION: Final = {4: "open4", 6: "open6"}
_KEY_BY_IP_VERSION: Final = {4: struct.Struct("!4sH2x4sH2x"), 6: struct.Struct("!16sH2x16sH2x")}
"""The layout of an element in the kernel, which pads each part to four bytes."""
_MAX_RECORDED_CONNECTIONS: Final = 65_535


def matching_rules(
    builder: NftScriptBuilder, connections: Collection[Connection], statement: str, *, is_outgoing: bool
) -> list[str]:
    """Add the sets, and return the rules that apply `statement` to the packets of the connections in one direction."""
    forgetting_rules = []
    applying_rules = []
    for version, family in KEYWORD_BY_IP_VERSION.items():
        set_name = _add_set(builder, version, connections, room=1)
        source = f"{family} saddr . tcp sport"
        destination = f"{family} daddr . tcp dport"
        key = f"{source} . {destination}" if is_outgoing else f"{destination} . {source}"
        # A new connection may get the port of one that has ended. The reaper reads the sets after the lease.
        forgetting_rules.append(f"tcp flags & (syn | ack) == syn delete {set_name} {{ {key} }}")
        applying_rules.append(f"{key} {set_name} {statement}")
    return [*forgetting_rules, builder.lease_guard(), *applying_rules]


def recording_rules(builder: NftScriptBuilder) -> list[str]:
    """Add empty sets, and return the rules that put the connection of an outgoing packet into them.

    An attempt to connect is left out, because the other end knows nothing of it.
    """
    rules = []
    for version, family in KEYWORD_BY_IP_VERSION.items():
        set_name = _add_set(builder, version, (), room=_MAX_RECORDED_CONNECTIONS)
        key = f"{family} saddr . tcp sport . {family} daddr . tcp dport"
        rules.append(f"tcp flags & (syn | rst) == 0 add {set_name} {{ {key} }}")
    return rules


def decode_element(version: int, key: bytes) -> Connection:
    """Return the connection that the key of an element stands for."""
    local_address, local_port, remote_address, remote_port = _KEY_BY_IP_VERSION[version].unpack(key)
    return Connection(
        Endpoint(ipaddress.ip_address(local_address), local_port),
        Endpoint(ipaddress.ip_address(remote_address), remote_port),
    )


def _add_set(builder: NftScriptBuilder, version: int, connections: Collection[Connection], *, room: int) -> str:
    elements = [
        f"{local.address} . {local.port} . {remote.address} . {remote.port}"
        for local, remote in connections
        if local.address.version == version
    ]
    endpoint_type = f"ipv{version}_addr . inet_service"
    definition = f"type {endpoint_type} . {endpoint_type}; flags dynamic; size {len(elements) + room}"
    return builder.add_set(SET_NAME_BY_IP_VERSION[version], definition, elements)
