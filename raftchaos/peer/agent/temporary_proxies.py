"""Temporary proxies, which are created on demand for the destinations of a program whose connections are captured.

A temporary proxy is never stored. It belongs to an *owner*, an API client that holds a *lease* on it and must keep
renewing that lease. A proxy whose lease has ended is an *orphan*. An orphan is removed once no experiment uses it.
Until then, a new owner that asks for the same upstream adopts it, so that restarting a program does not end its faults.

A proxy for a TCP upstream listens on the IPv4 and IPv6 loopback addresses. A proxy for a Unix socket listens only in a
directory that is private to the peer's OS user: the server sees that user's credentials, so no other user may connect.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
import logging
import os
import re
import secrets
import socket
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, NotFound, RaftchaosError, Refused, UsageError
from raftchaos.common.network.address import UNIX_PREFIX, is_host, parse_address, parse_service, unix_socket_name
from raftchaos.common.network.forward_proxy import ForwardProxy
from raftchaos.common.network.own_addresses import on_all_addresses, reaches_listener
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.peer.agent.proxy_config import bound_address, listen_on
from raftchaos.peer.api.interface import ProxyRecord
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.proxy.spec.proxy_spec import AUTO_CERTIFICATE, ProxySpec
from raftchaos.proxy.tls.database_tls import can_terminate_tls
from raftchaos.proxy.tls.mitm_ca import ensure_host_certificates

MAX_TEMPORARY_PROXIES: Final = 128
"""The part of MAX_PROXIES that captured programs may use, so that configured proxies can always be added."""
_EXPIRY_CHECK_SECONDS: Final = 1.0
_MAX_NAME_STEM_LENGTH: Final = limits.MAX_PROXY_NAME_LENGTH - len(f"-{limits.MAX_PROXIES}")
_DATABASE_CERTIFICATE_HOST: Final = "database.invalid"
"""The name in the certificate for database clients. They do not verify it, and no program is made to trust it."""

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _TemporaryProxy:
    """A running temporary proxy."""

    spec: ProxySpec
    sockets: Sequence[socket.socket]
    request: TemporaryProxyBody
    """The request that the proxy serves, with its current upstream."""
    trusted_certificates: str | None
    """The certificates (PEM) that the clients of an `https://` upstream must trust."""
    owner: str | None = None
    """The client that may renew the lease. It is None until the proxy has started, and once its removal has begun."""
    lease_end: float = 0.0

    @property
    def addresses(self) -> list[str]:
        return [_listen_address(sock) for sock in self.sockets]

    def to_record(self) -> ProxyRecord:
        listen, *other_addresses = self.addresses
        return ProxyRecord(
            name=self.spec.name,
            listen=listen,
            upstream=self.spec.upstream,
            stats=None,
            certificate=AUTO_CERTIFICATE if self.trusted_certificates else "",
            generated_certificate=self.trusted_certificates or "",
            is_temporary=True,
            listen_ipv6="".join(other_addresses),
        )


@dataclass(frozen=True, slots=True)
class PeerResources:
    """The resources that temporary proxies share with the rest of the peer."""

    data_dir: Path
    certificates: Path
    """The folder of the certificates that the peer issues."""
    control: ProxyControl
    lock: asyncio.Lock
    """The lock that is held while any proxy is added or removed, which keeps the names unique."""
    own_ports: Collection[int]
    all_names: Callable[[], Collection[str]]
    """Returns the names of all proxies, temporary or not."""
    configured_addresses: Callable[[], Iterable[str]]
    """Returns the listen addresses of the proxies that are not temporary."""
    in_use: Callable[[str], bool]
    """Returns whether an experiment uses a target such as `proxy:payments`."""
    on_change: Callable[[], None]


class TemporaryProxyManager:
    """The temporary proxies of this node. It implements `TemporaryProxyServices`, which documents the errors."""

    def __init__(self, peer: PeerResources, clock: Clock) -> None:
        self._peer = peer
        self._clock = clock
        self._proxies: dict[str, _TemporaryProxy] = {}

    def names(self) -> Collection[str]:
        """Return the names of the proxies."""
        return self._proxies.keys()

    def records(self) -> list[ProxyRecord]:
        """Return the proxies, without statistics."""
        return [proxy.to_record() for proxy in self._proxies.values()]

    async def open(self, request: TemporaryProxyBody) -> ProxyRecord:
        """Return the owner's proxy for an upstream, which is created or adopted if necessary."""
        spec, trusted_certificates = await self._specify(request)
        async with self._peer.lock:
            proxy = self._find_reusable(request) or await self._start(request, spec, trusted_certificates)
            if proxy.spec.owner != request.owner:
                proxy.spec = replace(proxy.spec, owner=request.owner)
                await self._peer.control.add_proxy(proxy.spec, *proxy.sockets)
            proxy.request = request
            proxy.owner = request.owner
            self.renew(request.owner)
            return proxy.to_record()

    async def redirect(self, owner: str, name: str, upstream: str) -> ProxyRecord:
        """Send the new connections of a proxy to another upstream."""
        request = replace(self._require(owner, name).request, upstream=upstream)
        spec, _ = await self._specify(request)
        async with self._peer.lock:
            proxy = self._require(owner, name)
            if _kind_of(upstream) != _kind_of(proxy.spec.upstream):
                raise Refused(f"the proxy {name} cannot change from {proxy.spec.upstream} to {upstream}")
            spec = replace(spec, name=name, listen=proxy.spec.listen)
            await self._peer.control.add_proxy(spec, *proxy.sockets)
            proxy.spec = spec
            proxy.request = request
            return proxy.to_record()

    def renew(self, owner: str) -> tuple[str, ...]:
        """Extend the lease on an owner's proxies, and return their names."""
        proxies = self._owned_by(owner)
        for proxy in proxies:
            proxy.lease_end = self._clock.boot() + limits.TEMPORARY_PROXY_LEASE
        return tuple(proxy.spec.name for proxy in proxies)

    async def release(self, owner: str) -> None:
        """End the lease on an owner's proxies."""
        for proxy in self._owned_by(owner):
            proxy.lease_end = 0.0
        await self.remove_orphans()

    async def run(self) -> None:
        """Remove orphans until cancelled."""
        while True:
            await asyncio.sleep(_EXPIRY_CHECK_SECONDS)
            await self.remove_orphans()

    async def remove_orphans(self) -> None:
        """Remove the proxies whose lease has ended, unless an experiment uses them."""
        async with self._peer.lock:
            for name, proxy in list(self._proxies.items()):
                if not self._is_orphan(proxy) or self._peer.in_use(PROXY_TARGET_PREFIX + name):
                    continue
                proxy.owner = None  # It is too late for a renewal.
                try:
                    await self._peer.control.remove_proxy(name)
                except RaftchaosError as error:
                    log.warning("cannot remove the temporary proxy %s yet: %s", name, error)
                    return
                _close(self._proxies.pop(name).sockets)
                self._peer.on_change()

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        while self._proxies:
            _, proxy = self._proxies.popitem()
            _close(proxy.sockets)

    def _owned_by(self, owner: str) -> list[_TemporaryProxy]:
        return [proxy for proxy in self._proxies.values() if proxy.owner == owner]

    def _is_orphan(self, proxy: _TemporaryProxy) -> bool:
        return proxy.lease_end <= self._clock.boot()

    def _require(self, owner: str, name: str) -> _TemporaryProxy:
        proxy = self._proxies.get(name)
        if proxy is None or proxy.owner != owner:
            raise NotFound(f"{owner} has no temporary proxy {name[: limits.MAX_PROXY_NAME_LENGTH]}")
        return proxy

    def _find_reusable(self, request: TemporaryProxyBody) -> _TemporaryProxy | None:
        """Return the owner's proxy for the upstream, or else an orphan that was created by the same request."""
        own_proxies = (proxy for proxy in self._owned_by(request.owner) if proxy.spec.upstream == request.upstream)
        orphans = (
            proxy
            for proxy in self._proxies.values()
            if proxy.owner is not None
            and self._is_orphan(proxy)
            and replace(proxy.request, owner=request.owner) == request
        )
        return next(itertools.chain(own_proxies, orphans), None)

    async def _specify(self, request: TemporaryProxyBody) -> tuple[ProxySpec, str | None]:
        """Check a request. Return its proxy with a provisional name and address, and the certificates to trust."""
        if socket_name := unix_socket_name(request.upstream):
            await asyncio.to_thread(self._check_unix_socket, socket_name)
        spec = ProxySpec(
            request.name,
            "127.0.0.1:0",
            request.upstream,
            owner=request.owner,
            forbidden_ports=tuple(self._peer.own_ports),
        )
        if socket_name:
            return spec, None
        host, port, is_https = parse_service(request.upstream)
        await self._check_port(host, port)
        if is_https:
            if request.forward_proxy:
                ForwardProxy.parse(request.forward_proxy)
            file, trusted = await asyncio.to_thread(ensure_host_certificates, self._peer.certificates, host)
            spec = replace(spec, forward_proxy=request.forward_proxy, extra_cas=request.ca_files)
            return replace(spec, certificate=str(file), key=str(file)), trusted
        if request.smtp_host:
            if not is_host(request.smtp_host):
                raise UsageError(f"found the SMTP host {request.smtp_host!r}, expected a host name or an IP address")
            file, _ = await asyncio.to_thread(ensure_host_certificates, self._peer.certificates, request.smtp_host)
            return replace(spec, certificate=str(file), key=str(file), tls="starttls", extra_cas=request.ca_files), None
        if request.database and await can_terminate_tls(request.database, host, port):
            file, _ = await asyncio.to_thread(
                ensure_host_certificates, self._peer.certificates, _DATABASE_CERTIFICATE_HOST
            )
            return replace(spec, certificate=str(file), key=str(file), tls="starttls"), None
        return spec, None

    async def _check_port(self, host: str, port: int) -> None:
        """Raise Refused if the peer or one of its proxies listens at this address."""
        temporary_addresses = (address for proxy in self._proxies.values() for address in proxy.addresses)
        listeners = on_all_addresses(self._peer.own_ports) + [
            parse_address(address, any_port=True)
            for address in itertools.chain(self._peer.configured_addresses(), temporary_addresses)
            if not address.startswith(UNIX_PREFIX)
        ]
        if all(port != listen_port for _, listen_port in listeners):
            return  # This saves the lookup of the host, which may be slow.
        try:
            addresses = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except OSError:
            return  # Only a forward proxy may know the host. The proxy checks each of its connections, too.
        if any(reaches_listener(str(address[0]), port, listeners) for *_, address in addresses):
            raise Refused(f"the port {port} belongs to the peer or to one of its proxies")

    def _check_unix_socket(self, socket_name: str) -> None:
        """Raise Refused if a socket is in one of the peer's directories, like those of its API and its proxies."""
        if socket_name.startswith("\0"):
            return
        if "\0" in socket_name:
            raise UsageError("the path of a Unix socket cannot contain a NUL character")
        own_directories = (self._peer.data_dir.resolve(), runtime_directory().resolve())
        if Path(os.path.realpath(socket_name)).parent in own_directories:
            raise Refused(f"the socket {socket_name} belongs to the peer")

    async def _start(
        self, request: TemporaryProxyBody, spec: ProxySpec, trusted_certificates: str | None
    ) -> _TemporaryProxy:
        names = self._peer.all_names()
        if len(self._proxies) >= MAX_TEMPORARY_PROXIES or len(names) >= limits.MAX_PROXIES:
            raise Refused(f"this node already has {len(names)} proxies, of which {len(self._proxies)} are temporary")
        sockets = [self._listen_privately()] if unix_socket_name(request.upstream) else _listen_on_loopback()
        spec = replace(spec, name=_unique_name(request.name, names), listen=_listen_address(sockets[0]))
        # The proxy starts as an orphan without an owner, so that it is cleaned up if the next step fails.
        proxy = _TemporaryProxy(spec, sockets, request, trusted_certificates)
        self._proxies[spec.name] = proxy
        await self._peer.control.add_proxy(spec, *sockets)
        self._peer.on_change()
        return proxy

    def _listen_privately(self) -> socket.socket:
        """Return a listening Unix socket that only the peer's OS user can reach. Raises HostEnvironmentError."""
        directory = runtime_directory()
        prefix = f"proxy-{hashlib.sha256(os.fsencode(self._peer.data_dir.absolute())).hexdigest()[:16]}-"
        current_addresses = {proxy.spec.listen for proxy in self._proxies.values()}
        sock = portability.nonblocking_unix_socket()
        try:
            for file in directory.glob(f"{prefix}*"):  # A peer that was killed has left its files behind.
                if f"{UNIX_PREFIX}{file}" not in current_addresses:
                    file.unlink()
            sock.bind(str(directory / (prefix + secrets.token_hex(4))))
            sock.listen(limits.PROXY_BACKLOG)
        except OSError as error:
            sock.close()
            raise HostEnvironmentError(f"cannot create a socket in {directory}: {error.strerror}") from None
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
