"""A proxy with its listener, its open connections, and the faults that apply to them.

Most faults act through the engine of each connection. The proxy itself implements those that act earlier:
`connection_refused` closes the port, and `tls_handshake` delays handshakes or presents a bad certificate.

A proxy that terminates TLS may also read the ClientHello first. It uses the server name to choose among the proxies for
a pod's outbound calls, and it *passes through*, without decryption, the clients that pin the service's certificate.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, cast

from raftchaos import limits
from raftchaos.address import format_address, parse_service
from raftchaos.clock import Clock
from raftchaos.core.proxied import ProxySpec
from raftchaos.errors import RaftchaosError
from raftchaos.identity.tls_services import ServiceTls
from raftchaos.identity.tls_termination import Termination, wrong
from raftchaos.model.proxy_faults.http_modify import HttpModifyParameters
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.acceptor import Acceptor, Greeting
from raftchaos.proxy.cells import Folding
from raftchaos.proxy.cluster import Cluster
from raftchaos.proxy.commands import Command
from raftchaos.proxy.delayline import Budget
from raftchaos.proxy.engine import Engine
from raftchaos.proxy.faults.connection_refused import ConnectionRefused
from raftchaos.proxy.faults.http_modify import HttpModify
from raftchaos.proxy.faults.tls_handshake import TlsHandshake
from raftchaos.proxy.inner_tls import InnerTls, Layer
from raftchaos.proxy.negotiating import over_tls
from raftchaos.proxy.outgoing import Unread, greeting_of
from raftchaos.proxy.passing import Passed
from raftchaos.proxy.pinned import Caller, Pinned
from raftchaos.proxy.readdressed import Readdressed
from raftchaos.proxy.refused import Refused, Resets
from raftchaos.proxy.relay import Relay
from raftchaos.proxy.sides import Side, reset_on_close
from raftchaos.proxy.splice import Splices
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.table import FaultTable
from raftchaos.proxy.timers import Timers
from raftchaos.proxy.toxic import Fault
from raftchaos.proxy.upstream import Check, onward, pass_on, reach, socket_to

_HTTPS: Final = 443

log = logging.getLogger("raftchaos.proxy")


class Plane(Protocol):
    """The resources that all proxies of the process share."""

    clock: Clock
    budget: Budget
    timers: Timers
    splices: Splices
    passed: Passed
    resets: Resets
    unread: Unread
    folding: Folding
    table: FaultTable
    proxies: dict[str, Proxy]


class Proxy:
    """Accepts clients on one port and relays their connections to the upstream service."""

    def __init__(self, spec: ProxySpec, sock: socket.socket, shared: Plane, cluster: Cluster | None) -> None:
        self.spec = spec
        self.cluster = cluster
        self.sock = sock
        self.stats = Stats(shared.folding.proxy(spec.name))
        host, port, https = parse_service(spec.upstream)
        self._service = host, port
        self.upstream = None if spec.through else (host, port)
        self._check: Check | None = partial(cluster.check, host) if cluster and spec.number else None
        self.tls = ServiceTls(spec.ca, spec.client_certificate) if https else None
        rewrites_host = https and not spec.certificate  # Clients that speak TLS already use the service's name.
        self._named = [_called(host if port == _HTTPS else format_address(host, port))] if rewrites_host else []
        self.faults: list[Fault] = [*self._named]
        self.now = shared.clock.boot
        self.timers = shared.timers
        self.splices = shared.splices
        self.passed = shared.passed
        self._plane = shared
        # The connections are ordered oldest first. The value says whether one was open at the last `poll_second`.
        self._relays: dict[Relay, bool] = {}
        self.kept = 0
        """The number of connections that were open for the entire last second. Most belong to connection pools."""
        self._trouble = ""
        self._closed = False  # While the port is closed, the kernel refuses all clients.
        self._known = 0
        self._refused = Refused()
        self._begun = (0, 0, 0)  # The totals are requests, connections and bytes from clients.
        tls = Termination(spec.certificate, spec.key, self._distrusted) if spec.certificate else None
        self._inner = tls if spec.tls else None
        self._pinned = Pinned() if spec.learns_pinning else None
        self._unread: set[asyncio.Task[None]] = set()  # These relay the clients that reject the certificate.
        self._sorts = bool(spec.calls_of or self._pinned)
        on_pending = self._greet if self._sorts else None
        self._acceptor = Acceptor(sock, self._accept, None if spec.tls else tls, on_pending)
        self._greetings: dict[TlsHandshake, Greeting] = {}

    async def start(self) -> None:
        """Start accepting connections."""
        await self._acceptor.start()

    async def stop(self) -> None:
        """Stop accepting, and close the open connections.

        A transparent proxy leaves its connections open, because its clients do not know that there is a proxy.
        """
        await self._acceptor.stop()
        if not self.spec.through:
            for connection in list(self._relays):
                connection.abort()
            for task in self._unread:
                task.cancel()
        self.sock.close()
        if self.cluster is not None:
            await self.cluster.written()

    def _accept(self, fingerprint: Caller | None = None) -> asyncio.Protocol:
        """Return the asyncio protocol for a newly accepted client."""
        if self.cluster is not None and self.spec.number:
            self.upstream = self.cluster.server(self.spec.number)
            if self.upstream is None:
                return _Refused()
        if self.stats.active >= limits.PROXY_CONNECTIONS:
            self.stats.refused += 1
            self.passed.look()
            self.stats.counts.unserved(http=self.stats.requests > 0)
            return _Refused()
        connection = Relay(self, Engine(self.stats, self._plane.budget))
        connection.caller = fingerprint
        if not self.spec.tls:
            return connection.client
        if self._inner is not None:
            self._inner.refresh()
        context = None if self._inner is None else self._inner.context
        return Layer(connection.client, InnerTls(context, connection.engine.remark))

    @property
    def given(self) -> list[Fault]:
        """The faults that were last passed to `set_faults`."""
        return self.faults[len(self._named) :]

    def set_faults(self, faults: list[Fault]) -> None:
        """Replace the active faults, also on the connections that are already open."""
        new_faults = [fault for fault in faults if fault not in self.faults]
        self._count_unread(new_faults, len(self._unread))
        self.faults = faults = [*self._named, *faults]
        now = self.now()
        terminates_tls = bool(self.spec.certificate) and not self.spec.tls
        handshake_faults = [
            fault for fault in faults if isinstance(fault, TlsHandshake) and (terminates_tls or not fault.certificate)
        ]
        if any(fault not in handshake_faults for fault in self._greetings):
            self._acceptor.hurry()
        self._greetings = {fault: self._greetings.get(fault) or self._greeting(fault) for fault in handshake_faults}
        self._set_door()
        for connection in list(self._relays):
            try:
                connection.set_faults(faults, now)
            except Exception:  # A bug on one connection must not keep the change from the others.
                log.exception("the faults on a connection could not be changed, it is closed")
                connection.abort()

    def _set_door(self) -> None:
        """Set the mode of the listener. The port closes once each fault that refuses all clients has met one."""
        refusing = self._refusing()
        self._closed = bool(refusing) and all(fault.met for fault in refusing)
        on_pending: Callable[[], None] | None
        if self._closed:
            on_pending = None
        elif refusing:
            on_pending = self._refuse_first
        elif self._greetings or self._sorts:
            on_pending = self._greet
        else:
            on_pending = None
        self._acceptor.set_open(not self._closed, on_pending)

    def _distrusted(self) -> None:
        """Count a client that has rejected the proxy's certificate."""
        self.stats.distrusted += 1
        # The parts of a composite fault share their counters.
        for effect in {fault.effect for fault in self.faults}:
            effect.add("distrusted")

    def _greeting(self, fault: TlsHandshake) -> Greeting:
        """Return the delay or the bad certificate that a fault applies to the clients that it selects."""

        def on_rejected() -> None:
            fault.effect.add("refused")
            self._unserved(1)

        if not fault.certificate:
            return fault.delay, None
        certificate_path = str(wrong(self.spec.certificate, fault.certificate))
        return 0.0, Termination(certificate_path, certificate_path, on_rejected)

    def _greet(self) -> None:
        """Accept the waiting connections one by one, for a handshake fault or to read their ClientHello."""
        self.check_lease(self.now())
        self._acceptor.greet(self._sort if self._sorts else self._admit)

    async def _sort(self, accepted: socket.socket, address: str) -> None:
        """Read the ClientHello, and hand the connection to the proxy of the service that it names."""
        hello = await greeting_of(accepted)
        candidates = [self]
        if self.spec.calls_of:
            candidates = [proxy for proxy in self._plane.proxies.values() if proxy.spec.calls_of == self.spec.calls_of]
        if target := next((proxy for proxy in candidates if proxy._service[0].lower() == hello.host), None):
            await target._admit(accepted, address, (address, hello.shape) if target._pinned else None)
        elif self.spec.calls_of:
            for fault in self.faults:
                fault.effect.add("unmatched")
            self._pass_unread(accepted)
        else:  # The client uses a name for the proxy, so it cannot expect the service's certificate.
            await self._admit(accepted, address)

    async def _admit(self, accepted: socket.socket, address: str, fingerprint: Caller | None = None) -> None:
        """Serve an accepted connection: pass it through, apply a handshake fault, or do the normal handshake."""
        # A bad certificate is shown to all clients, including those that pin.
        shows_bad_certificate = any(tls for _, tls in self._greetings.values())
        if (
            fingerprint
            and self._pinned
            and not shows_bad_certificate
            and self._pinned.passes(fingerprint, self.now(), bool(self.faults))
        ):
            self.stats.unread += 1
            self._count_unread(self.faults, 1)
            if task := self._pass_unread(accepted):
                self._unread.add(task)
                task.add_done_callback(self._unread.discard)
        elif override := next((override for fault, override in self._greetings.items() if fault.greets(address)), None):
            # A client that leaves now does so because of the fault, which says nothing about pinning.
            await self._acceptor.admit(accepted, override)
        elif not await self._acceptor.admit(accepted, (0.0, None), partial(self._accept, fingerprint)) and fingerprint:
            self._learn(fingerprint, trusts=False)

    def _pass_unread(self, accepted: socket.socket) -> asyncio.Task[None] | None:
        to_original_destination = partial(onward, accepted, self._service[1], outgoing=True)
        return self._plane.unread.relay(
            accepted, partial(socket_to, *self.upstream) if self.upstream else to_original_destination
        )

    def _learn(self, fingerprint: Caller, *, trusts: bool) -> None:
        """Record whether a departed client trusted the proxy's certificate.

        Pools also close connections that they never used. That is not a rejection if the client has another in use.
        """
        if self._pinned is None:
            return
        if trusts or any(connection.spoke and connection.caller == fingerprint for connection in self._relays):
            self._pinned.trusted(fingerprint)
        elif self._pinned.refused(fingerprint, self.now()):
            self._count_unread(self.faults, 1)

    def _count_unread(self, faults: list[Fault], connections: int) -> None:
        if connections:
            for fault in faults:
                fault.effect.add("unread_pinned", connections)

    def _refusing(self) -> list[ConnectionRefused]:
        return [fault for fault in self.faults if isinstance(fault, ConnectionRefused) and fault.refuses]

    def _refuse_first(self) -> None:
        """Reset and count the clients that are waiting, which then allows the port to close."""
        self.check_lease(self.now())
        refusing = self._refusing()
        count, refused_sockets = self._acceptor.turn_away() if refusing else (0, [])
        if count:
            self._plane.resets.made(count)
            self.stats.connections += count
            self._unserved(count)
            for fault in refusing:
                fault.meet(count)
            self._set_door()
        for sock in refused_sockets:  # This comes last, so that a client that retries finds the port closed.
            sock.close()

    def _unserved(self, count: int) -> None:
        for _ in range(count):
            self.stats.counts.unserved(http=self.stats.requests > 0)

    def look(self, now: float, resets: int) -> list[float]:
        """Do the bookkeeping at the end of a second in which the kernel sent `resets` TCP resets.

        Return the age in seconds of the oldest unanswered request of each connection that has one.
        """
        self._count_refused(resets)
        self.kept = sum(self._relays.values())
        self._relays = dict.fromkeys(self._relays, True)
        return [waited for connection in self._relays if (waited := connection.look(now))]

    def _count_refused(self, resets: int) -> None:
        new_connections = self.stats.connections - self._known
        self._known = self.stats.connections
        if self._closed:
            self._unserved(self._refused.refused(new_connections, resets))
        else:
            self._refused.listened(new_connections)

    def arrived(self) -> tuple[int, int] | None:
        """Return the numbers of new requests and connections since the last call, or None while the port is closed.

        If there was no new connection, data from clients on existing ones counts as one.
        """
        stats = self.stats
        previous_totals = self._begun
        self._begun = (stats.requests, stats.connections, stats.bytes_up)
        requests, connections, bytes_from_clients = (
            total - previous for total, previous in zip(self._begun, previous_totals, strict=True)
        )
        return None if self._closed else (requests, connections or min(bytes_from_clients, 1))

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        for connection in self._relays:
            connection.catch_up()
        return self.stats.report()

    # ---- The ProxyConnectionOwner protocol

    def check_lease(self, now: float) -> None:
        if now >= self._plane.table.next_end and self.faults:
            self._plane.table.expire(now)

    def opened(self, connection: Relay) -> list[Command]:
        now = self.now()
        self.check_lease(now)
        self._relays[connection] = False
        self.stats.connections += 1
        self.stats.active += 1
        return connection.engine.open(self.faults, now, connection.client.address, connection.client.host)

    def closed(self, connection: Relay) -> None:
        if connection in self._relays:
            del self._relays[connection]
            self.stats.active -= 1
            if connection.caller and connection.spoke is not None:
                self._learn(connection.caller, trusts=connection.spoke)

    async def connect(self, endpoint: Side, protocol: str) -> bool:
        open_upstream = partial(self._open, endpoint.other)
        protocol_factory = partial(self._to_service, endpoint)
        try:
            await (
                open_upstream(protocol_factory, None)
                if self.tls is None
                else over_tls(open_upstream, self.tls, protocol, protocol_factory)
            )
        except (OSError, TimeoutError, RaftchaosError) as error:
            self.stats.upstream_errors += 1
            if self.tls is not None and str(error) != self._trouble:  # Log it once, not for every client.
                self._trouble = str(error)
                log.warning(
                    "the proxy %s cannot reach %s: %s", self.spec.name, self.spec.upstream, error or "no response"
                )
            return False
        return True

    async def _open(
        self, client: Side, protocol_factory: Callable[[], asyncio.Protocol], tls: ssl.SSLContext | None
    ) -> None:
        if self.upstream is not None:
            await reach(protocol_factory, *self.upstream, tls, self._check)
        # A transparent proxy connects to the client's original destination.
        elif client.transport is not None:
            await pass_on(protocol_factory, client.transport.get_extra_info("socket"), self.spec, tls)

    def _to_service(self, endpoint: Side) -> asyncio.Protocol:
        if self.cluster is None or self.upstream is None:
            return endpoint
        return Readdressed(endpoint, self.cluster, self.upstream[0])


def _called(host: str) -> Fault:
    """Return a fault that sets the `Host` header to the service's name, because clients send the proxy's name."""
    return HttpModify(HttpModifyParameters(direction="upstream", set_headers={"Host": host}), 0)


class _Refused(asyncio.Protocol):
    """Resets a connection that exceeds the limit, or that arrives at a spare cluster port without a server."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        accepted = cast(asyncio.Transport, transport)
        reset_on_close(accepted)
        accepted.abort()
