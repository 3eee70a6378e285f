"""Generate the nftables rules that give a service new addresses for a server. The module performs no I/O.

The kernel itself changes the DNS responses, so no process is in their path, and the change ends with the lease. A rule
cannot parse a message. There is therefore one for each position at which a record can begin.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from raftchaos.common.network.moved_addresses import MOVED_NETWORKS, Address
from raftchaos.faults.network import dns_messages
from raftchaos.faults.network.dns_messages import DNS_PORT
from raftchaos.faults.network.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder, base_chain_spec
from raftchaos.faults.network.ruleset import EARLY_PRIORITY, INCOMING, LATE_PRIORITY
from raftchaos.faults.selection import rules as selection_rules
from raftchaos.faults.selection.model import SocketOwner

Moves = Mapping[Address, Address]
"""The new address for each old one."""

_UDP_HEADER_BYTES: Final = 8
_UDP_CHECKSUM_OFFSET: Final = 6
MAX_ADDRESS_OFFSET: Final = 255 - _UDP_HEADER_BYTES
"""The last position in a DNS message at which an address is replaced. Many kernels take no larger offset."""
_SHORTEST_NAME_BYTES: Final = 2
_MIN_ADDRESS_OFFSET: Final = (
    dns_messages.HEADER.size
    + dns_messages.QUESTION_FIELDS.size
    + dns_messages.RECORD_FIELDS.size
    + 2 * _SHORTEST_NAME_BYTES
)
# The distances from the fields of a record to its address.
_TYPE_DISTANCE: Final = 10
_TTL_DISTANCE: Final = 6
_NEW_TTL_SECONDS: Final = 1
"""A client that honors the TTL must not keep a new address for long after the revert."""
_NAT_PRIORITY: Final = -120
"""Before the host's own translations, since only the first applies.

A current `nft list` prints a priority from -110 to -90 relative to `dstnat`, which nft 1.0.6 refuses in this hook.
"""
_ASKING_PORTS: Final = "typeof udp sport; flags dynamic,timeout; timeout 30s; size 65536"


def render_moves(table: str, name: str, owner: SocketOwner | None, moves: Moves) -> str:
    """Return the script that changes an owner's DNS responses, and leads the new addresses to the old ones.

    It must follow the script of `ruleset.render_rules` for the injection `name`, whose lease and counter it uses.
    """
    builder = NftScriptBuilder(table, name)
    guard = builder.lease_guard()

    # The kernel knows the owner only of outgoing packets, so a response is recognized by the port of its query.
    ports = builder.add_set("asking_ports", _ASKING_PORTS, ())
    is_query = f"udp dport {DNS_PORT}"
    own_senders = selection_rules.sender_conditions(builder, owner)
    recording = [f"{is_query} delete {ports} {{ udp sport }}"]  # Another program may have had the port.
    recording += [f"{is_query} {is_own} update {ports} {{ udp sport }}" for is_own in own_senders]
    builder.add_chain("queries", [guard, *recording], base_chain_spec("filter", "output", EARLY_PRIORITY))

    addresses_chain = builder.add_chain("addresses", list(_address_rules(moves, builder.qualified_name(INCOMING))))
    ttl_chain = builder.add_chain("ttls", list(_ttl_rules(moves)))
    is_response = f"udp sport {DNS_PORT} udp dport {ports}"
    # A new TTL changes the checksum, which only IPv4 can do without.
    rewriting = [f"{is_response} jump {addresses_chain}", f"{is_response} meta nfproto ipv4 jump {ttl_chain}"]
    builder.add_chain("responses", [guard, *rewriting], base_chain_spec("filter", "input", LATE_PRIORITY))

    translations = []
    for old, new in moves.items():
        keyword = KEYWORD_BY_IP_VERSION[old.version]
        translations.append(f"{keyword} daddr {new} dnat {keyword} to {old}")
    builder.add_chain("translate", [guard, *translations], base_chain_spec("nat", "output", _NAT_PRIORITY))
    return builder.render()


def _address_rules(moves: Moves, counter: str) -> Iterator[str]:
    for offset in range(_MIN_ADDRESS_OFFSET, MAX_ADDRESS_OFFSET + 1):
        for old, new in moves.items():
            field = _field(offset, len(old.packed))
            is_old = f"{_is_record(offset, old.version)} {field} == 0x{old.packed.hex()}"
            yield f"{is_old} {field} set 0x{new.packed.hex()} counter name {counter}"


def _ttl_rules(moves: Moves) -> Iterator[str]:
    """Yield the rules that shorten the TTL of the records whose first four bytes are those of a new address."""
    for version in sorted({new.version for new in moves.values()}):
        network = MOVED_NETWORKS[version]
        mask = network.netmask.packed[:4].hex()
        prefix = network.network_address.packed[:4].hex()
        for offset in range(_MIN_ADDRESS_OFFSET, MAX_ADDRESS_OFFSET + 1):
            is_new = f"{_is_record(offset, version)} {_field(offset, 4)} & 0x{mask} == 0x{prefix}"
            shorten_ttl = f"{_field(offset - _TTL_DISTANCE, 4)} set {_NEW_TTL_SECONDS}"
            yield f"{is_new} {shorten_ttl} @th,{8 * _UDP_CHECKSUM_OFFSET},16 set 0"


def _is_record(address_offset: int, ip_version: int) -> str:
    type_and_class = dns_messages.QUESTION_FIELDS.pack(
        dns_messages.RECORD_TYPE_BY_IP_VERSION[ip_version], dns_messages.CLASS_INTERNET
    )
    return f"{_field(address_offset - _TYPE_DISTANCE, len(type_and_class))} == 0x{type_and_class.hex()}"


def _field(offset: int, length: int) -> str:
    """Return the expression for some bytes of the DNS message in a UDP packet."""
    return f"@th,{8 * (_UDP_HEADER_BYTES + offset)},{8 * length}"
