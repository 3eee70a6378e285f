"""Generate the nftables rules that give a service new addresses for a server. The module performs no I/O.

The kernel itself changes the DNS responses, so no process is in their path, and the change ends with the lease. A rule
cannot parse a message. There is therefore one for each position at which a record can begin.

The *return* precedes the revert. The name then leads to the old address again, and the new one is silent. Its rules are
there from the start and wait for a set to be filled, because that cannot bring back rules that the reaper has deleted.

A relay for DNS would take the service's lookups with it when it is killed, and would have to find the right name
server. The rules match the old address in a record, so search domains and aliases need no care. The new address has the
checksum of the old one. It is reserved for benchmarks, so a client that keeps it sends its password to nobody.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from raftchaos.common.network import nat
from raftchaos.common.network.moved_addresses import MOVED_NETWORKS, Address
from raftchaos.faults.netstack import dns_messages
from raftchaos.faults.netstack.dns_messages import DNS_PORT
from raftchaos.faults.netstack.rule_names import (
    KEYWORD_BY_IP_VERSION,
    OWN_LOOKUP_MARK,
    NftScriptBuilder,
    base_chain_spec,
)
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.rules import selection_rules
from raftchaos.faults.rules.ruleset import EARLY_PRIORITY, INCOMING, LATE_PRIORITY
from raftchaos.faults.traffic import SocketOwner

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
_RETURNING_SET: Final = "returning"
_RETURNING_SET_DEFINITION: Final = "typeof meta nfproto"
STALE_COUNTER: Final = "stale"
"""The counter of the attempts to connect to a new address during the return."""
RETURNED_COUNTER: Final = "returned"
"""The counter of the packets that the service has sent to the dependency's real addresses during the return."""


def render_moves(table: str, name: str, owner: SocketOwner | None, moves: Moves, servers: Iterable[Endpoint]) -> str:
    """Return the script that changes an owner's DNS responses, and leads the new addresses to the old ones.

    It must follow the script of `ruleset.render_rules` for the injection `name`, whose lease and counter it uses.
    `servers` are the dependency's ports at its old addresses.
    """
    builder = NftScriptBuilder(table, name)
    guard = builder.lease_guard()
    returning = builder.add_set(_RETURNING_SET, _RETURNING_SET_DEFINITION, ())

    # The kernel knows the owner only of outgoing packets, so a response is recognized by the port of its query.
    ports = builder.add_set("asking_ports", _ASKING_PORTS, ())
    is_query = f"udp dport {DNS_PORT}"
    own_senders = selection_rules.sender_conditions(builder, owner)
    recording = [f"{is_query} delete {ports} {{ udp sport }}"]  # Another program may have had the port.
    recording.append(f"meta mark {OWN_LOOKUP_MARK:#x} accept")  # A probe's lookup must not count as an effect.
    recording += [f"{is_query} {is_own} update {ports} {{ udp sport }}" for is_own in own_senders]
    builder.add_chain("queries", [guard, *recording], base_chain_spec("filter", "output", EARLY_PRIORITY))

    addresses_chain = builder.add_chain("addresses", list(_address_rules(moves, builder.qualified_name(INCOMING))))
    ttl_chain = builder.add_chain("ttls", list(_ttl_rules(moves)))
    is_response = f"udp sport {DNS_PORT} udp dport {ports}"
    # A new TTL changes the checksum, which only IPv4 can do without.
    rewriting = [f"{is_response} jump {addresses_chain}", f"{is_response} meta nfproto ipv4 jump {ttl_chain}"]
    unless_returning = f"meta nfproto {returning} accept"
    response_hook = base_chain_spec("filter", "input", LATE_PRIORITY)
    builder.add_chain("responses", [guard, unless_returning, *rewriting], response_hook)

    translations = []
    for old, new in moves.items():
        keyword = KEYWORD_BY_IP_VERSION[old.version]
        translations.append(f"{keyword} daddr {new} dnat {keyword} to {old}")
    builder.add_chain("translate", [guard, *translations], base_chain_spec("nat", "output", _NAT_PRIORITY))
    _add_return_chain(builder, own_senders, moves, servers)
    return builder.render()


def render_return(table: str, name: str) -> str:
    """Return the script with which `nftables.refill_sets` begins the return of the injection `name`."""
    builder = NftScriptBuilder(table, name)
    builder.add_set(_RETURNING_SET, _RETURNING_SET_DEFINITION, ("ipv4", "ipv6"))
    return builder.render()


def _add_return_chain(
    builder: NftScriptBuilder, own_senders: Sequence[str], moves: Moves, servers: Iterable[Endpoint]
) -> None:
    """Silence the new addresses during the return, and count the calls to them and to the old ones."""
    builder.add_counter(STALE_COUNTER)
    builder.add_counter(RETURNED_COUNTER)
    rules = [builder.lease_guard(), nat.accept_unless_in("nfproto", builder.qualified_name(_RETURNING_SET)).text]
    # Only a SYN is dropped, which `connect` does not report. The resets of the open connections must reach the server.
    drop = f"counter name {builder.qualified_name(STALE_COUNTER)} drop"
    rules += [
        f"{KEYWORD_BY_IP_VERSION[new.version]} daddr {new} tcp flags & syn == syn {drop}" for new in moves.values()
    ]
    count = f"counter name {builder.qualified_name(RETURNED_COUNTER)}"
    for version, server_set in selection_rules.endpoint_sets(builder, "servers", list(servers)).items():
        is_called = f"{selection_rules.destination_endpoint(version)} {server_set}"
        rules += [f"{is_called} {is_own} {count}" for is_own in own_senders]
    builder.add_chain("way_back", rules, base_chain_spec("filter", "output", EARLY_PRIORITY))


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
