"""Generate nftables conditions on the first bytes of a packet's payload. The module performs no I/O."""

from typing import Final

_UDP_HEADER_BYTES: Final = 8
_TCP_HEADER_WORDS: Final = (5, 8)
"""The usual lengths of a TCP header in words of four bytes: without options, and with timestamps."""
_DNS_HEADER_BYTES: Final = 12
_DNS_LENGTH_PREFIX_BYTES: Final = 2
_MAX_COMPARED_BYTES: Final = 16
"""The size of an nftables register."""
_IGNORE_CASE_MASK: Final = 0xDF


def tcp_payload_starts_with(prefix: bytes, offset: int = 0) -> list[str]:
    """Return alternative conditions for a TCP segment whose payload has `prefix` at `offset`, in any letter case."""
    return [f"tcp doff {words} {_bytes_at(4 * words + offset, prefix)}" for words in _TCP_HEADER_WORDS]


def tcp_has_payload() -> list[str]:
    """Return alternative conditions for a TCP segment with data. A condition on a missing byte is false."""
    return [f"tcp doff {words} @th,{32 * words},8 >= 0" for words in _TCP_HEADER_WORDS]


def dns_question(name: str, *, with_search_domains: bool = False) -> dict[str, list[str]]:
    """Return alternative conditions for a DNS query or response about a name (RFC 1035, 4.1.2), for "udp" and "tcp".

    Args:
        with_search_domains: Whether further labels may follow the name.
    """
    labels = name.removesuffix(".").encode().split(b".")
    question = b"".join(bytes([len(label)]) + label for label in labels)
    if not with_search_domains:
        question += b"\0"
    return {
        "udp": [f"meta l4proto udp {_bytes_at(_UDP_HEADER_BYTES + _DNS_HEADER_BYTES, question)}"],
        "tcp": tcp_payload_starts_with(question, _DNS_LENGTH_PREFIX_BYTES + _DNS_HEADER_BYTES),
    }


def _bytes_at(offset: int, expected: bytes) -> str:
    """Compare bytes at an offset from the transport header. Case is ignored, since some resolvers randomize it."""
    conditions = []
    for start in range(0, len(expected), _MAX_COMPARED_BYTES):
        chunk = expected[start : start + _MAX_COMPARED_BYTES].upper()
        mask = bytes(_IGNORE_CASE_MASK if bytes([byte]).isalpha() else 0xFF for byte in chunk)
        conditions.append(f"@th,{8 * (offset + start)},{8 * len(chunk)} & 0x{mask.hex()} == 0x{chunk.hex()}")
    return " ".join(conditions)
