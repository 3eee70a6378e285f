"""Parsing, formatting and classification of `HOST:PORT` addresses."""

import re
from typing import Final
lazy import ipaddress
lazy from ipaddress import IPv4Address, IPv6Address

from raftchaos.common.errors import UsageError

_MAX_PORT: Final = 65_535
_MAX_CLUSTER_PORTS: Final = 64
"""The maximum size of the port range for proxying a clustered service, such as Kafka. Each port needs one proxy."""
DEFAULT_API: Final = "127.0.0.1:7480"
"""The default API address of a peer. The peer listens there, and clients connect there."""
HTTPS_PREFIX: Final = "https://"
"""The prefix of the address of a service that uses TLS."""
HTTP_PREFIX: Final = "http://"
"""The prefix that explicitly selects plain HTTP, without TLS, for an address."""
UNIX_PREFIX: Final = "unix:"
"""The prefix of the address of a Unix socket: `unix:/PATH`, or `unix:@NAME` in the abstract namespace."""
_HOST_PATTERN: Final = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?")
"""A host name or an IPv4 address. Underscores are allowed because Docker Compose uses them in service names."""
WILDCARD_LABEL: Final = "*."
"""The start of a wildcard domain, such as `*.s3.amazonaws.com`. As in a certificate, `*` stands for one label."""
_WILDCARD_DOMAIN: Final = re.compile(r"\*(?:\.[A-Za-z0-9-]+)+\.[A-Za-z][A-Za-z0-9-]*")
"""Clients reject a wildcard certificate unless at least two labels follow the `*`."""
_CLOUD_METADATA_ADDRESSES: Final = (
    "fd00:ec2::254",
    "fd20:ce::254",
    "fd00:c1::a9fe:a9fe",
    "100.100.100.200",
    "168.63.129.16",
)
"""The cloud metadata addresses that lie outside the link-local ranges.

In order, they belong to Amazon, Google, Oracle, Alibaba and Azure.
"""
AUTO_PEER: Final = "auto"
"""The value of `--peer` if the user has named none. `raftchaos.client.contexts` turns it into addresses."""
PEER_VARIABLE: Final = "RAFTCHAOS_PEER"
"""The environment variable that provides the default of `--peer`."""


def is_peer_named(peer_option: str) -> bool:
    """Return whether a value of `--peer` has addresses. `--insecure` puts a prefix even before the default."""
    return peer_option.removeprefix(HTTP_PREFIX) != AUTO_PEER


def parse_address(text: str, *, what: str = "an address", any_port: bool = False) -> tuple[str, int]:
    """Parse `HOST:PORT`. An IPv6 address must be in brackets, and is returned without them.

    Args:
        what: The purpose of the address, for the error message.
        any_port: Whether to accept port 0, which stands for any free port.

    Raises:
        UsageError: The address is invalid.
    """
    host, colon, port = text.rpartition(":")
    has_brackets = host.startswith("[") and host.endswith("]")
    if has_brackets:
        host = host[1:-1]
    if not colon or (":" in host) != has_brackets or not is_host(host):
        raise _invalid_address(f"{text[:80]!r} for {what}", "HOST:PORT, for example 127.0.0.1:7480 or [::1]:7480")
    min_port = 0 if any_port else 1
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and min_port <= int(port) <= _MAX_PORT):
        raise _invalid_address(f"the port {port[:20]!r} for {what}", f"a number from {min_port} to 65535")
    return host, int(port)


def parse_service(text: str, *, what: str = "an address") -> tuple[str, int, bool]:
    """Parse `HOST:PORT` or `https://HOST[:PORT]` into the host, the port, and whether the service uses TLS.

    The port of an HTTPS address defaults to 443, and its host may be a wildcard domain. An invalid address raises
    UsageError; `what` describes the address in the error message.
    """
    if "*" in text:
        return *_parse_wildcard_service(text, what), True
    if not text.startswith(HTTPS_PREFIX):
        return *parse_address(text, what=what), False
    address = text.removeprefix(HTTPS_PREFIX).removesuffix("/")
    if "/" in address:
        raise _invalid_address(
            f"{text[:200]!r} for {what}",
            f"{HTTPS_PREFIX}HOST[:PORT] without a path",
            hint="keep the path in the client's settings, and append it to the proxy's address there",
        )
    has_port = re.search(r":[0-9]+$", address) and not address.endswith("]")
    return *parse_address(address if has_port else f"{address}:443", what=what), True


def _parse_wildcard_service(text: str, what: str) -> tuple[str, int]:
    prefix = HTTPS_PREFIX + WILDCARD_LABEL
    if text.startswith(prefix) and text.count("*") == 1:
        domain, port, _ = parse_service(HTTPS_PREFIX + text.removeprefix(prefix), what=what)
        if is_wildcard_domain(WILDCARD_LABEL + domain):
            return WILDCARD_LABEL + domain, port
    raise _invalid_address(
        f"{text[:200]!r} for {what}",
        "a wildcard only as the first of three or more labels of an HTTPS host, as in https://*.s3.amazonaws.com",
    )


def is_wildcard_domain(host: str) -> bool:
    """Return whether the host stands for all names that are one label below a domain, as `*.example.com` does."""
    return _WILDCARD_DOMAIN.fullmatch(host) is not None


def matches_host(pattern: str, host: str) -> bool:
    """Return whether `host` is the name in `pattern` or, if that is a wildcard domain, a valid name within it."""
    if not pattern.startswith(WILDCARD_LABEL):
        return pattern.lower() == host.lower()
    _, _, domain = host.partition(".")
    return _HOST_PATTERN.fullmatch(host) is not None and pattern.lower() == WILDCARD_LABEL + domain.lower()


def unix_socket_name(address: str) -> str | None:
    """Return the name that `socket.connect` takes for `unix:/PATH` or `unix:@NAME`, or None for any other address."""
    name = address.removeprefix(UNIX_PREFIX)
    if not address.startswith(UNIX_PREFIX) or not name.startswith(("/", "@")):
        return None
    return f"\0{name[1:]}" if name.startswith("@") else name


def parse_port_range(text: str, *, what: str = "the ports of a cluster") -> tuple[str, range]:
    """Parse `HOST:FIRST-LAST`. Raises UsageError if it is invalid; `what` describes the ports in the message."""
    match = re.fullmatch(r"(?P<host>.*):(?P<first>[0-9]{1,5})-(?P<last>[0-9]{1,5})", text)
    if match is None or not _is_valid_port_range(int(match["first"]), int(match["last"])):
        raise _invalid_address(
            f"{text[:80]!r} for {what}",
            f"HOST:FIRST-LAST with at most {_MAX_CLUSTER_PORTS} ports, for example 127.0.0.1:19093-19100",
        )
    host, first_port = parse_address(f"{match['host']}:{match['first']}", what=what)
    return host, range(first_port, int(match["last"]) + 1)


def _is_valid_port_range(first: int, last: int) -> bool:
    return 0 < first <= last <= _MAX_PORT and last - first < _MAX_CLUSTER_PORTS


def _invalid_address(actual: str, requirement: str, *, hint: str | None = None) -> UsageError:
    """Return the error for an invalid address, with the requirement in `details["expected"]`."""
    return UsageError(f"found {actual}, expected {requirement}", hint=hint, details={"expected": requirement})


def describe_address_change(listen: str, upstream: str) -> str:
    """Return a phrase that tells the user to connect to the proxy's `listen` address instead of to `upstream`."""
    scheme = HTTP_PREFIX if upstream.startswith(HTTPS_PREFIX) else ""
    return f"{scheme}{listen} instead of {upstream}"


def parse_peers(text: str) -> list[str]:
    """Split `HOST:PORT[,HOST:PORT…]` into addresses. Raises UsageError if any is invalid."""
    peers = [re.sub(r"^https?://", "", part.strip()).rstrip("/") for part in text.split(",") if part.strip()]
    for peer in peers:
        parse_address(peer, what="a peer")
    return peers


def format_address(host: str, port: int) -> str:
    """Return `HOST:PORT`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_host(text: str) -> bool:
    """Return whether the text is a host name or an IP address without brackets."""
    # `ipaddress` accepts any text as the zone of an IPv6 address, including the delimiters of protocols.
    _, has_zone, zone = text.partition("%")
    if has_zone and _HOST_PATTERN.fullmatch(zone) is None:
        return False
    return _HOST_PATTERN.fullmatch(text) is not None or _parse_ip(text) is not None


def is_loopback(host: str) -> bool:
    """Return whether the host is `localhost` or a loopback address."""
    ip = _parse_ip(host)
    return host == "localhost" or (ip is not None and ip.is_loopback)


def is_link_local(host: str) -> bool:
    """Return whether the host is a link-local address or the address of a cloud metadata service."""
    ip = _parse_ip(host.partition("%")[0])
    return ip is not None and (ip.is_link_local or str(ip) in _CLOUD_METADATA_ADDRESSES)


def is_ip_address(host: str) -> bool:
    """Return whether the host is an IP address rather than a name."""
    return _parse_ip(host) is not None


def is_wildcard(host: str) -> bool:
    """Return whether the host is `0.0.0.0` or `::`, which stand for all addresses of the machine."""
    ip = _parse_ip(host)
    return ip is not None and ip.is_unspecified


def _parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, or return None if it is invalid. An IPv4-mapped IPv6 address is returned as IPv4."""
    try:
        ip = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(ip, "ipv4_mapped", None) or ip
