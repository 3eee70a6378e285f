"""The addresses to which the fault `address_change` moves a name.

They are reserved for benchmarks (RFC 2544, RFC 5180), so a client that keeps one after the fault reaches no other host.
"""

from collections.abc import Container
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Final

Address = IPv4Address | IPv6Address

MOVED_NETWORKS: Final[dict[int, IPv4Network | IPv6Network]] = {
    4: IPv4Network("198.18.0.0/15"),
    6: IPv6Network("2001:2::/48"),
}
"""The range of the new addresses, by IP version."""
_WORD_VALUES: Final = 2**16
_CHECKSUM_MODULUS: Final = _WORD_VALUES - 1
"""Two numbers have the same Internet checksum if they are congruent modulo this (RFC 1071)."""


def moved_address(old: Address, taken: Container[Address] = ()) -> Address | None:
    """Return a new address that is not taken, or None if there is none.

    It has the same Internet checksum as the old one, so it can replace that in a packet without another change.
    """
    network = MOVED_NETWORKS[old.version]
    for offset in range(0, network.num_addresses, _WORD_VALUES):
        base = network.network_address + offset
        candidate = base + (int(old) - int(base)) % _CHECKSUM_MODULUS
        if candidate != old and candidate not in taken:
            return candidate
    return None
