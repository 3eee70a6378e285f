"""Look up a name as another process would: with its resolv.conf(5), and from its network namespace.

All functions block. A container chooses the contents of its files, so they are read with limits.
"""

import contextlib
import os
import re
import secrets
import socket
import stat
import time
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from raftchaos.common.errors import Refused
from raftchaos.faults.netstack import dns_messages
from raftchaos.faults.netstack.dns_messages import DNS_PORT, AddressRecord
from raftchaos.faults.parameters.network_parameters import is_dns_name

_MAX_FILE_BYTES: Final = 1024 * 1024
_MAX_MESSAGE_BYTES: Final = 4096
_MAX_SERVERS: Final = 3
_MAX_SEARCH_DOMAINS: Final = 6
"""This and `_MAX_SERVERS` are the traditional limits of the C library."""
_SERVER_TIMEOUT_SECONDS: Final = 0.5
_NSCD_SOCKET: Final = "/run/nscd/socket"
_RESOLVED_SOCKET: Final = "/run/systemd/resolve/io.systemd.Resolve"


class ResolverSettings(NamedTuple):
    """The settings in /etc/resolv.conf."""

    servers: tuple[IPv4Address | IPv6Address, ...]
    search_domains: tuple[str, ...]
    uses_tcp: bool


class Answer(NamedTuple):
    """The addresses for a name, and the server that gave them."""

    server: IPv4Address | IPv6Address
    records: tuple[AddressRecord, ...]


def parse_resolver_settings(text: str) -> ResolverSettings:
    """Parse the contents of /etc/resolv.conf. Without a name server, clients ask their own host."""
    servers = []
    domains: list[str] = []
    uses_tcp = False
    for words in _lines(text):
        match words:
            case ["nameserver", address, *_]:
                with contextlib.suppress(ValueError):
                    servers.append(ip_address(address))
            case ["search" | "domain", *names]:
                domains = list(filter(is_dns_name, names))
            case ["options", *options]:
                uses_tcp |= "use-vc" in options
    return ResolverSettings(
        tuple(servers[:_MAX_SERVERS]) or (IPv4Address("127.0.0.1"),), tuple(domains[:_MAX_SEARCH_DOMAINS]), uses_tcp
    )


def read_resolver_settings(pid: int, name: str) -> ResolverSettings:
    """Return how a process asks DNS. Raises `Refused` if its lookups of the name would not use DNS over UDP."""
    settings = parse_resolver_settings(_read_file(pid, "/etc/resolv.conf"))
    static_names = {alias.lower() for words in _lines(_read_file(pid, "/etc/hosts")) for alias in words[1:]}
    sources = next((words for words in _lines(_read_file(pid, "/etc/nsswitch.conf")) if words[0] == "hosts:"), [])
    sources_before_dns = sources[: sources.index("dns")] if "dns" in sources else sources
    if name.lower().removesuffix(".") in static_names:
        obstacle = "is in its /etc/hosts"
    elif "resolve" in sources_before_dns and os.path.exists(f"/proc/{pid}/root{_RESOLVED_SOCKET}"):
        obstacle = "is looked up through the Unix socket of systemd-resolved"
    elif os.path.exists(f"/proc/{pid}/root{_NSCD_SOCKET}"):
        obstacle = "is looked up through nscd"
    elif settings.uses_tcp:
        obstacle = "is looked up over TCP"
    else:
        return settings
    raise Refused(
        f"the service cannot be given another address for {name}, because the name {obstacle}",
        hint="only names that the service itself looks up with DNS over UDP can be moved",
    )


def look_up(name: str, settings: ResolverSettings) -> list[Answer]:
    """Return the addresses of a name, with and without each search domain, from the first server that has any.

    The queries are sent from the network namespace of the calling thread.
    """
    full_names = [name]
    if not name.endswith("."):
        full_names += filter(is_dns_name, (f"{name}.{domain}" for domain in settings.search_domains))
    for server in settings.servers:
        if answers := _ask(server, full_names):
            return answers
    return []


def _ask(server: IPv4Address | IPv6Address, names: list[str]) -> list[Answer]:
    questions = [(name, version) for name in names for version in dns_messages.RECORD_TYPE_BY_IP_VERSION]
    first_id = secrets.randbelow(2**16 - len(questions))
    pending = dict(enumerate(questions, first_id))
    answers = []
    family = socket.AF_INET if server.version == 4 else socket.AF_INET6
    deadline = time.monotonic() + _SERVER_TIMEOUT_SECONDS
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.connect((str(server), DNS_PORT))
        for query_id, (name, version) in pending.items():
            sock.send(dns_messages.encode_query(query_id, name, version))
        while pending and (remaining_seconds := deadline - time.monotonic()) > 0:
            sock.settimeout(remaining_seconds)
            response = dns_messages.decode_response(sock.recv(_MAX_MESSAGE_BYTES))
            if response is None or response.id not in pending:
                continue
            del pending[response.id]
            if response.records:
                answers.append(Answer(server, response.records))
    return answers


def _lines(text: str) -> list[list[str]]:
    """Return the words of each line of a configuration file that has more than a comment."""
    return list(filter(None, (re.split("[#;]", line)[0].split() for line in text.splitlines())))


def _read_file(pid: int, path: str) -> str:
    """Return the text of a regular file as a process sees it, or "" if there is none."""
    root = f"/proc/{pid}/root"
    with contextlib.suppress(OSError):
        # The kernel would resolve an absolute link, such as the usual one for resolv.conf, from the peer's own root.
        path = os.path.normpath(PurePosixPath(path).parent / os.readlink(root + path))
    try:
        handle = os.open(root + path, os.O_PATH | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            return ""
        with open(os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:
            return (file.read(_MAX_FILE_BYTES) or b"").decode(errors="replace")
    except OSError:
        return ""
    finally:
        os.close(handle)
