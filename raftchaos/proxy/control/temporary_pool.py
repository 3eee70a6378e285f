"""Creates the temporary proxies of a proxy process: their names, sockets and certificates.

A proxy for a TCP upstream listens on the IPv4 and IPv6 loopback addresses. A proxy for a Unix socket listens only in a
directory that is private to this OS user: the server sees that user's credentials, so no other user may connect.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import os
import re
import secrets
import socket
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, Refused, UsageError
from raftchaos.common.network.address import UNIX_PREFIX, is_host, parse_address, parse_service, unix_socket_name
from raftchaos.common.network.forward_proxy import ForwardProxy
from raftchaos.common.network.own_addresses import on_all_addresses, reaches_listener
from raftchaos.common.system import portability
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.listening import bound_address, listen_on
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.proxy.spec.temporary import ProxyEndpoint, ProxyRequest
from raftchaos.proxy.tls.database_tls import can_terminate_tls
from raftchaos.proxy.tls.mitm_ca import ensure_host_certificates

MAX_TEMPORARY_PROXIES: Final = 128
"""The part of MAX_PROXIES that captured programs may use, so that configured proxies can always be added."""
_MAX_NAME_STEM_LENGTH: Final = limits.MAX_PROXY_NAME_LENGTH - len(f"-{limits.MAX_PROXIES}")
_DATABASE_CERTIFICATE_HOST: Final = "database.invalid"
"""The name in the certificate for database clients. They do not verify it, and no program is made to trust it."""


class ProxyProcess(Protocol):
    """The operations of a proxy process that the pool needs."""

    async def add_proxy(self, proxy: ProxySpec, /, *sockets: HasFileno) -> object:
        """Start a proxy on copies of the sockets. If it exists, it gets the new upstream."""
        ...

    async def remove_proxy(self, name: str, /) -> None:
        """Stop a proxy and its connections."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolResources:
    """The resources that temporary proxies share with the program that runs them."""

    process: ProxyProcess
    data_dir: Path
    """The folder of the program's own Unix sockets, to which no proxy may connect."""
    certificates: Path
    """The folder of the certificates that the pool issues."""
    socket_prefix: Callable[[], Path]
    """Returns the beginning of the paths of the proxies' Unix sockets. No other pool may use it."""
    own_ports: Collection[int]
    """The program's own TCP ports, to which no proxy may connect."""
    configured_names: Callable[[], Collection[str]]
    """Returns the names of the proxies that are not temporary."""
    configured_addresses: Callable[[], Iterable[str]]
    """Returns the listen addresses of the proxies that are not temporary."""


class PreparedProxy(NamedTuple):
    """A request that has been checked, and whose certificates exist."""

    request: ProxyRequest
    spec: ProxySpec
    """The proxy, with a provisional name and address."""
    trusted_certificates: str = ""
    """The certificates (PEM) that the clients of an `https://` upstream must trust."""


@dataclass(slots=True)
class TemporaryProxy:
    """A temporary proxy with its listening sockets."""

    request: ProxyRequest
    """The request that the proxy serves, with its current upstream."""
    spec: ProxySpec
    trusted_certificates: str
    sockets: Sequence[socket.socket]

    @property
    def addresses(self) -> list[str]:
        """The addresses at which the proxy listens."""
        return [_listen_address(sock) for sock in self.sockets]

    @property
    def endpoint(self) -> ProxyEndpoint:
        """The proxy as its clients know it."""
        listen, *other_addresses = self.addresses
        return ProxyEndpoint(
            name=self.spec.name,
            listen=listen,
            upstream=self.spec.upstream,
            is_temporary=True,
            listen_ipv6="".join(other_addresses),
            terminates_tls=bool(self.trusted_certificates),
            generated_certificate=self.trusted_certificates,
        )


class TemporaryProxyPool:
    """The temporary proxies of one proxy process. The calls that change them must not overlap."""

    def __init__(self, resources: PoolResources) -> None:
        self.proxies: dict[str, TemporaryProxy] = {}
        """The proxies by name. One whose start has failed stays here until it is removed."""
        self._resources = resources

    async def prepare(self, request: ProxyRequest) -> PreparedProxy:
        """Check a request, and issue the certificate that it needs. This may connect to the upstream.

        Raises:
            UsageError: An address in the request is invalid.
            Refused: The upstream belongs to raftchaos itself.
        """
        spec = ProxySpec(
            request.name,
            "127.0.0.1:0",
            request.upstream,
            is_temporary=True,
            forbidden_ports=tuple(self._resources.own_ports),
        )
        if socket_name := unix_socket_name(request.upstream):
            await asyncio.to_thread(self._check_unix_socket, socket_name)
            return PreparedProxy(request, spec)
        host, port, is_https = parse_service(request.upstream)
        await self.check_port(host, port)
        if is_https:
            if request.forward_proxy:
                ForwardProxy.parse(request.forward_proxy)
            file, trusted_certificates = await self.issue_certificate(host)
            spec = replace(spec, forward_proxy=request.forward_proxy, extra_cas=request.ca_files)
            return PreparedProxy(request, replace(spec, certificate=str(file), key=str(file)), trusted_certificates)
        if request.smtp_host:
            if not is_host(request.smtp_host):
                raise UsageError(f"found the SMTP host {request.smtp_host!r}, expected a host name or an IP address")
            file, _ = await self.issue_certificate(request.smtp_host)
            spec = replace(spec, certificate=str(file), key=str(file), tls="starttls", extra_cas=request.ca_files)
        elif request.database and await can_terminate_tls(request.database, host, port):
            file, _ = await self.issue_certificate(_DATABASE_CERTIFICATE_HOST)
            spec = replace(spec, certificate=str(file), key=str(file), tls="starttls")
        return PreparedProxy(request, spec)

    async def issue_certificate(self, host: str) -> tuple[Path, str]:
        """Return the file with a host's certificate and key, and the certificates (PEM) that its clients must trust."""
        return await asyncio.to_thread(ensure_host_certificates, self._resources.certificates, host)

    async def start(self, prepared: PreparedProxy) -> TemporaryProxy:
        """Start a proxy under a name and at addresses that are free.

        Raises:
            Refused: There are too many proxies.
            RaftchaosError: The sockets cannot be created, or the proxy process does not accept them.
        """
        request = prepared.request
        names = {*self._resources.configured_names(), *self.proxies}
        if len(self.proxies) >= MAX_TEMPORARY_PROXIES or len(names) >= limits.MAX_PROXIES:
            raise Refused(f"there are already {len(names)} proxies, of which {len(self.proxies)} are temporary")
        sockets = [self._listen_privately()] if unix_socket_name(request.upstream) else _listen_on_loopback()
        spec = replace(prepared.spec, name=_unique_name(request.name, names), listen=_listen_address(sockets[0]))
        proxy = TemporaryProxy(request, spec, prepared.trusted_certificates, sockets)
        self.proxies[spec.name] = proxy
        await self._resources.process.add_proxy(spec, *sockets)
        return proxy

    async def prepare_upstream(self, proxy: TemporaryProxy, upstream: str) -> PreparedProxy:
        """Return the argument for `set_upstream`. Raises as `prepare`, and `Refused` for another kind of upstream."""
        prepared = await self.prepare(dataclasses.replace(proxy.request, upstream=upstream))
        if _kind_of(upstream) != _kind_of(proxy.spec.upstream):
            raise Refused(f"the proxy {proxy.spec.name} cannot change from {proxy.spec.upstream} to {upstream}")
        return prepared

    async def set_upstream(self, proxy: TemporaryProxy, prepared: PreparedProxy) -> None:
        """Send the new connections of a proxy to another upstream. Its name, addresses and faults stay."""
        spec = replace(prepared.spec, name=proxy.spec.name, listen=proxy.spec.listen)
        await self._resources.process.add_proxy(spec, *proxy.sockets)
        proxy.spec = spec
        proxy.request = prepared.request

    async def remove(self, name: str) -> None:
        """Stop a proxy. It stays in the pool if the proxy process does not confirm that."""
        await self._resources.process.remove_proxy(name)
        _close(self.proxies.pop(name).sockets)

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        while self.proxies:
            _, proxy = self.proxies.popitem()
            _close(proxy.sockets)

    async def check_port(self, host: str, port: int) -> None:
        """Raise `Refused` if the program or one of its proxies listens at this address."""
        temporary_addresses = (address for proxy in self.proxies.values() for address in proxy.addresses)
        listeners = on_all_addresses(self._resources.own_ports) + [
            parse_address(address, any_port=True)
            for address in itertools.chain(self._resources.configured_addresses(), temporary_addresses)
            if not address.startswith(UNIX_PREFIX)
        ]
        if all(port != listen_port for _, listen_port in listeners):
            return  # This saves the lookup of the host, which may be slow.
        try:
            addresses = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except OSError:
            return  # Only a forward proxy may know the host. The proxy checks each of its connections, too.
        if any(reaches_listener(str(address[0]), port, listeners) for *_, address in addresses):
            raise Refused(f"the port {port} belongs to raftchaos or to one of its proxies")

    def _check_unix_socket(self, socket_name: str) -> None:
        """Raise `Refused` if a socket is in one of the program's directories, like those of its API and its proxies."""
        if socket_name.startswith("\0"):
            return
        if "\0" in socket_name:
            raise UsageError("the path of a Unix socket cannot contain a NUL character")
        own_directories = (self._resources.data_dir.resolve(), runtime_directory().resolve())
        if Path(os.path.realpath(socket_name)).parent in own_directories:
            raise Refused(f"the socket {socket_name} belongs to raftchaos")

    def _listen_privately(self) -> socket.socket:
        """Return a listening Unix socket that only this OS user can reach. Raises `HostEnvironmentError`."""
        prefix = self._resources.socket_prefix()
        current_addresses = {proxy.spec.listen for proxy in self.proxies.values()}
        sock = portability.nonblocking_unix_socket()
        try:
            for file in prefix.parent.glob(f"{prefix.name}*"):  # A program that was killed has left its files behind.
                if f"{UNIX_PREFIX}{file}" not in current_addresses:
                    file.unlink()
            sock.bind(f"{prefix}{secrets.token_hex(4)}")
            sock.listen(limits.PROXY_BACKLOG)
        except OSError as error:
            sock.close()
            raise HostEnvironmentError(f"cannot create a socket in {prefix.parent}: {error.strerror}") from None
        return sock


def _listen_on_loopback() -> list[socket.socket]:
    sockets = [listen_on("127.0.0.1:0")]
    with contextlib.suppress(HostEnvironmentError):  # Many containers have no IPv6.
        sockets.append(listen_on("[::1]:0"))
    return sockets


def _listen_address(sock: socket.socket) -> str:
    return f"{UNIX_PREFIX}{sock.getsockname()}" if sock.family == socket.AF_UNIX else bound_address(sock)


def _close(sockets: Iterable[socket.socket]) -> None:
    for sock in sockets:
        with sock:
            if sock.family == socket.AF_UNIX:
                Path(sock.getsockname()).unlink(missing_ok=True)


def _kind_of(upstream: str) -> str | None:
    """Return a value that is equal for the upstreams that one proxy can serve."""
    if unix_socket_name(upstream):
        return UNIX_PREFIX
    host, _, is_https = parse_service(upstream)
    return host if is_https else None  # A certificate is valid for one host.


def _unique_name(preferred_name: str, taken_names: Collection[str]) -> str:
    """Return a valid proxy name that resembles the preferred one, with a number if that is taken."""
    stem = re.sub(r"[^A-Za-z0-9_.:]+", "-", preferred_name)[:_MAX_NAME_STEM_LENGTH].strip("-.:") or "server"
    candidates = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
    return next(name for name in candidates if name not in taken_names)
