"""Finds the rules of nftables and legacy iptables that match a socket by its cgroup, mark, user or groups.

The rules are read from the kernel, so no program is needed, and no table is created. A host can have tens of thousands
of rules. Only those that contain certain bytes are parsed.

All functions block, and use the network namespace of the calling thread.
"""

import enum
import errno
import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.network.netlink_codec import (
    decode_string,
    encode_attribute,
    find_attribute,
    parse_attribute_list,
    parse_attributes,
)
from raftchaos.common.system import syscalls
from raftchaos.faults.netstack import netlink
from raftchaos.faults.netstack.netns import CommandError
from raftchaos.faults.rules.ruleset import TABLE_PREFIX

_MAX_READ_ATTEMPTS: Final = 5
"""How often rules are read if they change meanwhile."""


class SocketProperty(enum.Enum):
    """A property of a client's socket that the proxy's socket may not share."""

    CGROUP = enum.auto()
    SUPPLEMENTARY_GROUPS = enum.auto()
    MARK = enum.auto()
    """The mark of the socket itself. That of its packets is removed."""
    USER = enum.auto()
    """The user or the primary group, which the proxy keeps only within its own user namespace."""


@dataclass(frozen=True, slots=True)
class SocketRule:
    """A rule that matches a property of the caller's socket."""

    firewall: str
    """The program that lists the rule: `nft`, `iptables-legacy` or `ip6tables-legacy`."""
    table: str
    """The name of the table. With `nft`, the family comes first, as in `inet filter`."""
    chain: str
    matches: SocketProperty


# ---- The matches of iptables, which both firewalls can hold (linux/netfilter/xt_owner.h)

_CGROUP_MATCH: Final = b"cgroup\0"
_OWNER_MATCH: Final = b"owner\0"
_OWNER_FLAGS_OFFSET: Final = 16
_XT_OWNER_SUPPL_GROUPS: Final = 1 << 3


def _property_of_match(name: bytes, options: bytes) -> SocketProperty | None:
    if name.startswith(_CGROUP_MATCH):
        return SocketProperty.CGROUP
    if name.startswith(_OWNER_MATCH):
        matches_groups = options[_OWNER_FLAGS_OFFSET] & _XT_OWNER_SUPPL_GROUPS
        return SocketProperty.SUPPLEMENTARY_GROUPS if matches_groups else SocketProperty.USER
    return None


# ---- nftables (linux/netfilter/nf_tables.h)

_FAMILIES: Final = {"inet": 1, "ip": 2, "arp": 3, "netdev": 5, "bridge": 7, "ip6": 10}
_NFT_MSG_GETRULE: Final = 7
_NFTA_RULE_TABLE: Final = 1
_NFTA_RULE_CHAIN: Final = 2
_NFTA_RULE_HANDLE: Final = 3
_NFTA_RULE_EXPRESSIONS: Final = 4
_NFTA_EXPR_NAME: Final = 1
_NFTA_EXPR_DATA: Final = 2
_NFTA_MATCH_NAME: Final = 1
_NFTA_MATCH_INFO: Final = 3
_NFTA_META_KEY: Final = 2
_NFTA_SOCKET_KEY: Final = 1
_PROPERTY_BY_META_KEY: Final = {
    (10).to_bytes(4): SocketProperty.USER,  # NFT_META_SKUID
    (11).to_bytes(4): SocketProperty.USER,  # NFT_META_SKGID
    (23).to_bytes(4): SocketProperty.CGROUP,  # NFT_META_CGROUP
}
_PROPERTY_BY_SOCKET_KEY: Final = {
    (1).to_bytes(4): SocketProperty.MARK,  # NFT_SOCKET_MARK
    (3).to_bytes(4): SocketProperty.CGROUP,  # NFT_SOCKET_CGROUPV2
}
_SEARCHED_BYTES: Final = (
    _CGROUP_MATCH,
    _OWNER_MATCH,
    b"socket\0",
    *(encode_attribute(_NFTA_META_KEY, key) for key in _PROPERTY_BY_META_KEY),
)
"""Every rule for which `_property_of_expression` finds a property contains one of these."""


def find_nftables_rules() -> list[SocketRule]:
    """Return the rules of all families, including those of iptables-nft, but not raftchaos' own.

    Raises:
        CommandError: The rules cannot be read.
    """
    socket_rules = []
    for family_name, family in _FAMILIES.items():
        for encoded_rule in filter(_may_match_socket, _dump_rules(family)):
            attributes = parse_attributes(encoded_rule)
            table = decode_string(attributes[_NFTA_RULE_TABLE])
            if table.startswith(TABLE_PREFIX):
                continue
            chain = decode_string(attributes[_NFTA_RULE_CHAIN])
            expressions = parse_attribute_list(attributes.get(_NFTA_RULE_EXPRESSIONS, b""))
            properties = filter(None, map(_property_of_expression, expressions))
            socket_rules += [SocketRule("nft", f"{family_name} {table}", chain, matches) for matches in properties]
    return socket_rules


def _dump_rules(family: int) -> list[bytes]:
    """Return all encoded rules of a family.

    A dump can skip rules if others are deleted meanwhile. The kernel flags it after any transaction, though, and each
    active fault is renewed by one every second. So a flagged dump also counts if it has the same rules as the last.
    """
    previous_handles = None
    for _ in range(_MAX_READ_ATTEMPTS):
        is_consistent, encoded_rules = netlink.dump_once(_NFT_MSG_GETRULE, family)
        if is_consistent:
            return encoded_rules
        handles = [find_attribute(encoded_rule, _NFTA_RULE_HANDLE) for encoded_rule in encoded_rules]
        if handles == previous_handles:
            return encoded_rules
        previous_handles = handles
    raise CommandError(f"the nftables rules changed during each of {_MAX_READ_ATTEMPTS} attempts to read them")


def _may_match_socket(encoded_rule: bytes) -> bool:
    return any(map(encoded_rule.__contains__, _SEARCHED_BYTES))


def _property_of_expression(expression: bytes) -> SocketProperty | None:
    name = decode_string(find_attribute(expression, _NFTA_EXPR_NAME))
    arguments = parse_attributes(find_attribute(expression, _NFTA_EXPR_DATA))
    if name == "match":
        return _property_of_match(arguments[_NFTA_MATCH_NAME], arguments[_NFTA_MATCH_INFO])
    if name == "meta":
        return _PROPERTY_BY_META_KEY.get(arguments[_NFTA_META_KEY])
    if name == "socket":
        return _PROPERTY_BY_SOCKET_KEY.get(arguments[_NFTA_SOCKET_KEY])
    return None


# ---- Legacy iptables (linux/netfilter_ipv4/ip_tables.h and linux/netfilter_ipv6/ip6_tables.h)


class _LegacyFirewall(NamedTuple):
    """The properties of legacy iptables that differ between the two IP versions."""

    program: str
    names_file: str
    """The file in /proc/net that lists the existing tables."""
    address_family: int
    option_level: int
    entry_header: struct.Struct
    """The start of a rule (`struct ipt_entry`), with the size of the whole rule in bytes."""


_LEGACY_FIREWALLS: Final = (
    _LegacyFirewall("iptables-legacy", "ip_tables_names", socket.AF_INET, socket.IPPROTO_IP, struct.Struct("=90xH20x")),
    _LegacyFirewall(
        "ip6tables-legacy", "ip6_tables_names", socket.AF_INET6, socket.IPPROTO_IPV6, struct.Struct("=142xH24x")
    ),
)
_SO_GET_INFO: Final = 64
_SO_GET_ENTRIES: Final = 65
_BUILT_IN_CHAINS: Final = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")
_TABLE_INFO: Final = struct.Struct("=32sI5I24xI")  # name, bit mask of the built-in chains, their offsets, size in bytes
_ENTRIES_HEADER: Final = struct.Struct("@32sI0Q")  # name, size in bytes
_EXTENSION_HEADER: Final = struct.Struct("=H29sx")  # size in bytes and name of a match or a target
_CHAIN_START_TARGET: Final = b"ERROR\0"
"""The target of the entry that begins a user's chain. Its options are the name of the chain."""


def find_legacy_rules() -> list[SocketRule]:
    """Return the rules of iptables-legacy and ip6tables-legacy.

    Raises:
        OSError: The rules cannot be read.
    """
    socket_rules: list[SocketRule] = []
    for firewall in _LEGACY_FIREWALLS:
        # Asking for a table that is not listed would load its module and create it.
        try:
            tables = Path("/proc/thread-self/net", firewall.names_file).read_text().split()
        except FileNotFoundError:  # The firewall's module is not loaded.
            continue
        for table in tables:
            entries, chains_by_offset = _read_table(firewall, table)
            if _CGROUP_MATCH in entries or _OWNER_MATCH in entries:
                socket_rules += _parse_table(firewall, table, entries, chains_by_offset)
    return socket_rules


def _read_table(firewall: _LegacyFirewall, table: str) -> tuple[bytes, dict[int, str]]:
    """Return the encoded rules of a table, and its built-in chains by the offset at which they begin."""
    name = table.encode()
    with socket.socket(firewall.address_family, socket.SOCK_DGRAM) as sock:
        for _ in range(_MAX_READ_ATTEMPTS):
            request = name.ljust(_TABLE_INFO.size, b"\0")
            info = syscalls.getsockopt(sock.fileno(), firewall.option_level, _SO_GET_INFO, request)
            _, chain_mask, *offsets, size_bytes = _TABLE_INFO.unpack(info)
            request = _ENTRIES_HEADER.pack(name, size_bytes) + bytes(size_bytes)
            try:
                reply = syscalls.getsockopt(sock.fileno(), firewall.option_level, _SO_GET_ENTRIES, request)
            except BlockingIOError:  # The table has another size by now.
                continue
            chains = {offsets[hook]: chain for hook, chain in enumerate(_BUILT_IN_CHAINS) if chain_mask & (1 << hook)}
            return reply[_ENTRIES_HEADER.size :], chains
    raise OSError(errno.EAGAIN, f"the table {table} changed during each of {_MAX_READ_ATTEMPTS} attempts to read it")


def _parse_table(
    firewall: _LegacyFirewall, table: str, entries: bytes, chains_by_offset: dict[int, str]
) -> Iterator[SocketRule]:
    chain = chains_by_offset[0]
    offset = 0
    while offset < len(entries):
        chain = chains_by_offset.get(offset, chain)
        (entry_bytes,) = firewall.entry_header.unpack_from(entries, offset)
        extensions = entries[offset + firewall.entry_header.size : offset + entry_bytes]
        *matches, (target_name, target_options) = _parse_extensions(extensions)
        if target_name.startswith(_CHAIN_START_TARGET):
            chain = decode_string(target_options.partition(b"\0")[0])
        for name, options in matches:
            if socket_property := _property_of_match(name, options):
                yield SocketRule(firewall.program, table, chain, socket_property)
        offset += entry_bytes


def _parse_extensions(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the name and the options of each match of a rule, and then those of its target."""
    offset = 0
    while offset < len(data):
        size_bytes, name = _EXTENSION_HEADER.unpack_from(data, offset)
        yield name, data[offset + _EXTENSION_HEADER.size : offset + size_bytes]
        offset += size_bytes
