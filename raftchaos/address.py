"""HOST:PORT, read and written in one way everywhere."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from ipaddress import IPv4Address, IPv6Address

_CLUSTER_PORTS: Final = 64  # for the servers of one cluster behind a proxy; each counts as a proxy
DEFAULT_API: Final = "127.0.0.1:7480"
"""Where a peer serves its API, and is asked, if nobody names another address."""
HTTPS: Final = "https://"
"""Before the address of a service that speaks TLS."""
INSECURE: Final = "http://"
"""Before an address: any listener there is trusted, without TLS."""
_HOST: Final = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?")
"""A name or an IPv4 address; with underscores, since docker compose names services so."""
_METADATA: Final = ("fd00:ec2::254", "fd20:ce::254", "fd00:c1::a9fe:a9fe", "100.100.100.200", "168.63.129.16")
"""Those of Amazon, Google, Oracle, Alibaba and Azure that are not link-local."""


def parse_address(text: str, *, what: str = "an address", any_port: bool = False) -> tuple[str, int]:
    """The host and port in `HOST:PORT`; an IPv6 address is in brackets, and is returned without them.

    With `any_port` the port may be 0: whichever is free. Raises UsageError, which says `what` the text is for.
    """
    host, colon, port = text.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    if bracketed:
        host = host[1:-1]
    if not colon or (":" in host) != bracketed or not is_host(host):
        raise _invalid_address(f"{text[:80]!r} for {what}", "HOST:PORT, for example 127.0.0.1:7480 or [::1]:7480")
    lowest = 0 if any_port else 1
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and lowest <= int(port) <= 65_535):
        raise _invalid_address(f"the port {port[:20]!r} for {what}", f"a number from {lowest} to 65535")
    return host, int(port)


def parse_service(text: str, *, what: str = "an address") -> tuple[str, int, bool]:
    """The host and port of a service, and whether it speaks TLS: `HOST:PORT`, or `https://HOST[:PORT]`, port 443 if
    none is named. Raises UsageError, which says `what` the text is for."""
    if not text.startswith(HTTPS):
        return *parse_address(text, what=what), False
    place = text.removeprefix(HTTPS).removesuffix("/")
    if "/" in place:
        raise _invalid_address(
            f"{text[:200]!r} for {what}",
            f"{HTTPS}HOST[:PORT] without a path",
            hint="leave the path in the client's settings, behind the address of the proxy",
        )
    named = re.search(r":[0-9]+$", place) and not place.endswith("]")
    return *parse_address(place if named else f"{place}:443", what=what), True


def parse_ports(text: str, *, what: str = "the ports of a cluster") -> tuple[str, range]:
    """The host and ports in `HOST:FIRST-LAST`. Raises UsageError, which says `what` the text is for."""
    found = re.fullmatch(r"(.*):([0-9]{1,5})-([0-9]{1,5})", text)
    if found is None or not 0 < int(found[2]) <= int(found[3]) <= min(int(found[2]) + _CLUSTER_PORTS - 1, 65_535):
        raise _invalid_address(
            f"{text[:80]!r} for {what}",
            f"HOST:FIRST-LAST with at most {_CLUSTER_PORTS} ports, for example 127.0.0.1:19093-19100",
        )
    host, first = parse_address(f"{found[1]}:{found[2]}", what=what)
    return host, range(first, int(found[3]) + 1)


def _invalid_address(actual: str, requirement: str, *, hint: str | None = None) -> UsageError:
    """Return the error for an invalid address, with the requirement in `details["expected"]`."""
    return UsageError(f"found {actual}, expected {requirement}", hint=hint, details={"expected": requirement})


def instead(listen: str, upstream: str) -> str:
    """What the address of a service is replaced by, to reach it through its proxy, in words."""
    return f"{INSECURE * upstream.startswith(HTTPS)}{listen} instead of {upstream}"


def parse_peers(text: str) -> list[str]:
    """The peers of `HOST:PORT[,HOST:PORT…]`. Raises UsageError for anything else."""
    peers = [re.sub(r"^https?://", "", part.strip()).rstrip("/") for part in text.split(",") if part.strip()]
    for peer in peers:
        parse_address(peer, what="a peer")
    return peers


def format_address(host: str, port: int) -> str:
    """`HOST:PORT`, an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_host(text: str) -> bool:
    """Whether it is the name of a host or an IP address, without brackets."""
    return _HOST.fullmatch(text) is not None or _ip(text) is not None


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches it."""
    found = _ip(host)
    return host == "localhost" or (found is not None and found.is_loopback)


def is_link_local(host: str) -> bool:
    """Whether it is an IP address that only the machine's own network has, or that of the metadata of a cloud."""
    found = _ip(host.partition("%")[0])
    return found is not None and (found.is_link_local or str(found) in _METADATA)


def is_address(host: str) -> bool:
    """Whether it is an IP address, and no name."""
    return _ip(host) is not None


def is_wildcard(host: str) -> bool:
    """Whether it stands for every address of the machine."""
    found = _ip(host)
    return found is not None and found.is_unspecified


def _ip(text: str) -> IPv4Address | IPv6Address | None:
    import ipaddress  # late: few addresses need it

    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(found, "ipv4_mapped", None) or found
