"""Look up a name as another process would: with its hosts(5) and resolv.conf(5), and from its network namespace.

All functions block. A container chooses the contents of its files, so they are read with limits.
"""

import contextlib
import os
import re
import secrets
import socket
import stat
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import PurePosixPath
from typing import Final, NamedTuple, Self

from raftchaos.common.errors import Refused
from raftchaos.faults.machine.procfs import read_process
from raftchaos.faults.netstack import dns_messages, netns
from raftchaos.faults.netstack.dns_messages import DNS_PORT, AddressRecord
from raftchaos.faults.netstack.rule_names import OWN_LOOKUP_MARK
from raftchaos.faults.parameters.network_parameters import is_dns_name

_MAX_FILE_BYTES: Final = 1024 * 1024
_MAX_MESSAGE_BYTES: Final = 4096
_MAX_SERVERS: Final = 3
_MAX_SEARCH_DOMAINS: Final = 6
"""This and `_MAX_SERVERS` are the traditional limits of the C library."""
_SERVER_TIMEOUT_SECONDS: Final = 0.5
_NSCD_SOCKET: Final = "/run/nscd/socket"
_RESOLVED_SOCKET: Final = "/run/systemd/resolve/io.systemd.Resolve"
_PAUSE_PROGRAM: Final = "pause"
"""The program that holds the namespaces of a pod. It lacks the pod's /etc/hosts."""
_MAX_CACHED_HOSTS_FILES: Final = 4


class ResolverSettings(NamedTuple):
    """The settings in /etc/resolv.conf."""

    servers: tuple[IPv4Address | IPv6Address, ...]
    search_domains: tuple[str, ...]
    uses_tcp: bool
    min_dots: int = 1
    """The option `ndots`. A name with fewer dots is first tried with the search domains."""


class Answer(NamedTuple):
    """The addresses for a name, and the server that gave them."""

    server: IPv4Address | IPv6Address
    records: tuple[AddressRecord, ...]


class Resolution(NamedTuple):
    """All addresses of a name, of both IP versions."""

    name: str
    """The name as `normalize` returns it, with the search domain under which it was found."""
    addresses: frozenset[IPv4Address | IPv6Address]


@dataclass(frozen=True, slots=True)
class ProcessResolver:
    """The sources in which one process looks names up."""

    namespace: netns.NetNamespace
    settings: ResolverSettings
    static_addresses: Mapping[str, frozenset[IPv4Address | IPv6Address]]
    """The addresses of each name in its /etc/hosts, in the order of that file."""

    @classmethod
    def of(cls, pid: int, namespace: netns.NetNamespace) -> Self:
        """Read the files of a process that runs in a network namespace."""
        settings = parse_resolver_settings(_read_file(pid, "/etc/resolv.conf"))
        return cls(namespace, settings, parse_hosts_file(_read_file(pid, "/etc/hosts")))

    def static_names(self, host: str) -> list[str]:
        """Return the names that /etc/hosts gives to an IP address."""
        address = ip_address(host)
        return [name for name, addresses in self.static_addresses.items() if address in addresses and is_dns_name(name)]

    def look_up_in_hosts_file(self, name: str) -> Resolution | None:
        """Return the addresses of a name in /etc/hosts, or None if it has none."""
        addresses = self.static_addresses.get(normalize(name))
        return Resolution(normalize(name), addresses) if addresses else None

    def look_up_in_dns(self, name: str) -> Resolution | None:
        """Return the addresses of a name in DNS, or None if it has none, or no server can be reached."""
        full_names = search_order(name, self.settings)
        try:
            answers = netns.call_in(self.namespace, partial(_ask_servers, self.settings.servers, full_names))
        except netns.CommandError, netns.NamespaceGoneError:
            return None
        for full_name in full_names:
            if addresses := {record.address for answer in answers.get(full_name, ()) for record in answer.records}:
                return Resolution(full_name, frozenset(addresses))
        return None


def choose_process(pids: Iterable[int]) -> int | None:
    """Return the process whose files say how a service or a pod looks names up, or None if all have exited."""
    processes = [process for process in filter(None, map(read_process, pids)) if not process.has_exited]
    first = min(processes, key=lambda process: (process.name == _PAUSE_PROGRAM, process.start_ticks), default=None)
    return None if first is None else first.pid


def normalize(name: str) -> str:
    """Return a host name in lower case, and without a final dot."""
    return name.lower().removesuffix(".")


def search_order(name: str, settings: ResolverSettings) -> list[str]:
    """Return the full names that a resolver tries for a name, of which the first with an address counts."""
    if name.endswith("."):
        return [normalize(name)]
    searched = list(filter(is_dns_name, (f"{name}.{domain}" for domain in settings.search_domains)))
    full_names = [name, *searched] if name.count(".") >= settings.min_dots else [*searched, name]
    return list(map(normalize, full_names))


@lru_cache(_MAX_CACHED_HOSTS_FILES)
def parse_hosts_file(text: str) -> Mapping[str, frozenset[IPv4Address | IPv6Address]]:
    """Parse the contents of /etc/hosts. A name may have several lines."""
    addresses_by_name = defaultdict(set)
    for host, *names in _lines(text):
        with contextlib.suppress(ValueError):
            address = ip_address(host.partition("%")[0])
            for name in names:
                addresses_by_name[normalize(name)].add(address)
    return {name: frozenset(addresses) for name, addresses in addresses_by_name.items()}


def parse_resolver_settings(text: str) -> ResolverSettings:
    """Parse the contents of /etc/resolv.conf. Without a name server, clients ask their own host."""
    servers = []
    domains: list[str] = []
    uses_tcp = False
    min_dots = 1
    for words in _lines(text):
        match words:
            case ["nameserver", address, *_]:
                with contextlib.suppress(ValueError):
                    servers.append(ip_address(address))
            case ["search" | "domain", *names]:
                domains = list(filter(is_dns_name, names))
            case ["options", *options]:
                uses_tcp |= "use-vc" in options
                for option in options:
                    if ndots := re.fullmatch("ndots:([0-9]{1,2})", option):
                        min_dots = int(ndots[1])
    return ResolverSettings(
        servers=tuple(servers[:_MAX_SERVERS]) or (IPv4Address("127.0.0.1"),),
        search_domains=tuple(domains[:_MAX_SEARCH_DOMAINS]),
        uses_tcp=uses_tcp,
        min_dots=min_dots,
    )


def read_name_servers(pid: int) -> list[IPv4Address | IPv6Address]:
    """Return the distinct name servers of a process, in the order in which it asks them."""
    return list(dict.fromkeys(parse_resolver_settings(_read_file(pid, "/etc/resolv.conf")).servers))


def read_resolver_settings(pid: int, name: str) -> ResolverSettings:
    """Return how a process asks DNS. Raises `Refused` if its lookups of the name would not use DNS over UDP."""
    settings = parse_resolver_settings(_read_file(pid, "/etc/resolv.conf"))
    sources = next((words for words in _lines(_read_file(pid, "/etc/nsswitch.conf")) if words[0] == "hosts:"), [])
    sources_before_dns = sources[: sources.index("dns")] if "dns" in sources else sources
    if normalize(name) in parse_hosts_file(_read_file(pid, "/etc/hosts")):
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
    answers_by_name = _ask_servers(settings.servers, search_order(name, settings))
    return [answer for answers in answers_by_name.values() for answer in answers]


def _ask_servers(servers: Iterable[IPv4Address | IPv6Address], names: Sequence[str]) -> dict[str, list[Answer]]:
    for server in servers:
        if answers := _ask(server, names):
            return answers
    return {}


def _ask(server: IPv4Address | IPv6Address, names: Sequence[str]) -> dict[str, list[Answer]]:
    questions = [(name, version) for name in names for version in dns_messages.RECORD_TYPE_BY_IP_VERSION]
    first_id = secrets.randbelow(2**16 - len(questions))
    pending = dict(enumerate(questions, first_id))
    answers: dict[str, list[Answer]] = {}
    family = socket.AF_INET if server.version == 4 else socket.AF_INET6
    deadline = time.monotonic() + _SERVER_TIMEOUT_SECONDS
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
        with contextlib.suppress(PermissionError):  # Such a peer has no rules that would look for the mark.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, OWN_LOOKUP_MARK)
        sock.connect((str(server), DNS_PORT))
        for query_id, (name, version) in pending.items():
            sock.send(dns_messages.encode_query(query_id, name, version))
        while pending and (remaining_seconds := deadline - time.monotonic()) > 0:
            sock.settimeout(remaining_seconds)
            response = dns_messages.decode_response(sock.recv(_MAX_MESSAGE_BYTES))
            if response is None or response.id not in pending:
                continue
            name, _ = pending.pop(response.id)
            if response.records:
                answers.setdefault(name, []).append(Answer(server, response.records))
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
