"""A proxy with its listener, its open connections, and the faults that apply to them.

Most faults act through the engine of each connection. The proxy itself implements the faults that act before a
connection is established: `connection_refused` closes the port, and `tls_handshake` delays handshakes or presents a bad
certificate. Faults are reverted when their lease expires.

A proxy that terminates TLS may read the ClientHello before the handshake, for two purposes:

- If several proxies share a port for a pod's outbound calls, the server name selects one of them.
- Clients that pin the service's certificate are recognized and *passed through*: relayed without decryption.

If the upstream is a wildcard domain, each connection goes to the host that its client names in the handshake.

A *transparent* proxy receives traffic that is redirected to it, and connects to each client's original destination. A
*spare port* is a proxy held in reserve for a Redis or Kafka cluster. When the cluster announces a new server, that
server becomes the upstream of a spare port.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, cast

from aiohappyeyeballs import AddrInfoType

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    format_address,
    is_link_local,
    is_wildcard_domain,
    matches_host,
    parse_service,
)
from raftchaos.common.network.forward_proxy import ForwardProxy, forward_proxy_url
from raftchaos.common.network.own_addresses import Listener, on_all_addresses, reaches_listener
from raftchaos.common.network.tcp_reset import LINGER_RESET
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.portability import open_socket_of
from raftchaos.proxy.commands import UPSTREAM, Command
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.faults.blackhole import Blackhole
from raftchaos.proxy.faults.connection_refused import ConnectionRefused
from raftchaos.proxy.faults.tls_handshake import TlsHandshake
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.first_bytes import FirstBytes
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.runtime.announcements import bypasses_proxies
from raftchaos.proxy.runtime.callers import CallerTable
from raftchaos.proxy.runtime.cluster_endpoints import AddressRewritingLayer, ClusterPortMap
from raftchaos.proxy.runtime.connection import ProxyConnection
from raftchaos.proxy.runtime.endpoints import SocketEndpoint, reset_on_close
from raftchaos.proxy.runtime.fast_path import ExchangeBatch
from raftchaos.proxy.runtime.fault_table import FaultTable
from raftchaos.proxy.runtime.host_header import HostHeaderRewriter
from raftchaos.proxy.runtime.http_guard import HttpGuard
from raftchaos.proxy.runtime.listener import HandshakeOverride, ProxyListener, RefusalEstimator, TcpResetCounter
from raftchaos.proxy.runtime.splice import SplicePoller
from raftchaos.proxy.runtime.timers import TimerHeap
from raftchaos.proxy.runtime.upstream import (
    connect_by_name,
    connect_through,
    connect_transparently,
    connect_unix,
    open_original_destination,
    open_socket,
)
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.proxy.tls.alpn import connect_with_alpn
from raftchaos.proxy.tls.pinning import PinningDetector, TlsClientKey
from raftchaos.proxy.tls.plain_login import TlsRequirementGuard
from raftchaos.proxy.tls.sni import PassthroughRelay, peek_client_hello
from raftchaos.proxy.tls.starttls import POSTGRESQL_ALPN, StartTlsProtocol, StartTlsSession
from raftchaos.proxy.tls.starttls_upstream import UpstreamStartTls
from raftchaos.proxy.tls.termination import TlsTermination, defective_certificate_path
from raftchaos.proxy.tls.upstream import UpstreamTls
from raftchaos.proxy.toxics.delay_queue import BufferBudget
from raftchaos.proxy.toxics.toxic import TrafficFault

_HTTPS_PORT: Final = 443

log = logging.getLogger("raftchaos.proxy")


class SharedResources(Protocol):
    """The resources that all proxies of the process share."""

    clock: Clock
    budget: BufferBudget
    timers: TimerHeap
    splices: SplicePoller | None
    exchange_batch: ExchangeBatch
    reset_counter: TcpResetCounter
    passthrough: PassthroughRelay
    aggregator: TrafficAggregator
    fault_table: FaultTable
    proxies: dict[str, ProxyServer]

    def on_other_protocol(self, proxy: ProxyServer) -> None:
        """End the redirect of a proxy, because one of its connections had to be HTTP but is not."""
        ...

    def on_tls_required(self, proxy: ProxyServer) -> None:
        """End the redirect of a proxy, if it has one, because its clients cannot do without the TLS that it refuses."""
        ...


class ProxyServer:
    """Accepts clients on one port and relays their connections to the upstream service."""

    def __init__(
        self,
        spec: ProxySpec,
        sockets: Sequence[socket.socket],
        shared: SharedResources,
        cluster: ClusterPortMap | None,
        callers: CallerTable | None = None,
    ) -> None:
        self.cluster = cluster
        self._callers = callers
        self.must_be_http = False
        """Whether a new connection that does not begin as HTTP ends the proxy's redirect."""
        self._http_guard = HttpGuard(spec, callers, partial(shared.on_other_protocol, self))
        self._tls_guard = TlsRequirementGuard(partial(shared.on_tls_required, self))
        self.forbids_link_local = False
        """Whether the proxy has a fault that must not reach the traffic of a link-local address."""
        self.sockets = sockets
        """The listening sockets. Only a temporary or outbound proxy has several, and a draining one has none."""
        self.address = spec.listen if spec.unix_upstream else format_address(*sockets[0].getsockname()[:2])
        """The address of the first socket."""
        self._own_addresses: list[Listener] = [
            sock.getsockname()[:2] for sock in sockets if sock.family != socket.AF_UNIX
        ]
        self.stats = ProxyCounters(shared.aggregator.counters_for(spec.name))
        self.stats.on_servers_announced = self._on_servers_announced
        self._has_unproxied_servers = False  # Whether a client was told to use a server that has no proxy.
        self.set_upstream(spec)
        host = self._service_host
        port = self._service_port
        https = spec.upstream.startswith(HTTPS_PREFIX)
        self.tls = UpstreamTls(spec.ca, spec.client_certificate, spec.extra_cas) if https else None
        rewrites_host = https and not spec.certificate  # Clients that speak TLS already use the service's name.
        self._builtin_faults = (
            [HostHeaderRewriter(host if port == _HTTPS_PORT else format_address(host, port))] if rewrites_host else []
        )
        self.faults: list[TrafficFault] = [*self._builtin_faults]
        self.now = shared.clock.boot
        self.timers = shared.timers
        self.splices = shared.splices
        self.exchange_batch = shared.exchange_batch
        self._shared = shared
        # The keys are the connections, oldest first. A value is True if its connection was already open at the last
        # `poll_second`.
        self._connections: dict[ProxyConnection, bool] = {}
        self.long_lived_connections = 0
        """The number of connections that were open for the entire last second. Most belong to connection pools."""
        self._last_connect_error: str | None = None
        self._is_port_closed = False  # While the port is closed, the kernel refuses all clients.
        self._previous_connection_total = 0
        self._refusal_estimator = RefusalEstimator()
        self._previous_arrival_totals = (0, 0, 0)  # The totals are requests, connections and bytes from clients.
        tls = None if spec.tls else self._load_certificate()
        self._pinning_detector = PinningDetector() if spec.detects_pinning else None
        self._passthrough_tasks: set[asyncio.Task[None]] = set()  # These relay the clients that reject the certificate.
        self.passthrough_clients: dict[asyncio.Task[None], socket.socket] = {}
        """The socket of each client that is passed through for any reason, by the task that relays it."""
        self._reads_client_hello = bool(spec.pod_port_group or self._pinning_detector)
        on_pending = self._accept_manually if self._reads_client_hello else None
        self._listeners = [ProxyListener(sock, self._create_protocol, tls, on_pending) for sock in sockets]
        self._handshake_overrides: dict[TlsHandshake, HandshakeOverride] = {}

    def set_upstream(self, spec: ProxySpec) -> None:
        """Use the upstream of `spec` for new connections."""
        self.spec = spec
        host, port, https = ("", 0, False) if spec.unix_upstream else parse_service(spec.upstream)
        self._service_host = host
        self._service_port = port
        self.upstream = None if spec.is_transparent or spec.unix_upstream else (host, port)
        """The TCP address to connect to. A transparent proxy and a spare port without a server have none."""
        forward_proxy = spec.forward_proxy or None
        if (https or port == _HTTPS_PORT) and not (spec.is_temporary or spec.is_transparent or spec.cluster):
            forward_proxy = forward_proxy_url(host, port)
        self._forward_proxy = ForwardProxy.parse(forward_proxy) if forward_proxy else None
        self._handles_starttls = bool(spec.tls)
        self._starttls_trust = UpstreamTls("", "", spec.extra_cas)
        self._starttls_termination = self._load_certificate() if spec.tls else None
        if self._starttls_termination is not None:
            self._starttls_termination.context.set_alpn_protocols([POSTGRESQL_ALPN])

    def _load_certificate(self) -> TlsTermination | None:
        if not self.spec.certificate:
            return None
        return TlsTermination(self.spec.certificate, self.spec.key, self._on_certificate_rejected)

    @property
    def connections(self) -> list[ProxyConnection]:
        """The open connections, except those that are passed through."""
        return list(self._connections)

    @property
    def client_count(self) -> int:
        """The number of connected clients of all kinds."""
        handshakes = sum(listener.handshake_count for listener in self._listeners)
        return len(self._connections) + len(self.passthrough_clients) + handshakes

    async def start(self) -> None:
        """Start accepting connections."""
        for listener in self._listeners:
            await listener.start()

    async def drain(self) -> None:
        """Close this process's copies of the listening sockets, and keep the connections. Idempotent."""
        sockets = self.sockets
        self.sockets = ()
        self._is_port_closed = False
        for listener in self._listeners:
            await listener.stop_accepting()
        for sock in sockets:
            sock.close()
        if self.cluster is not None:
            await self.cluster.freeze()

    async def stop(self, *, resets_connections: bool = False) -> None:
        """Stop accepting, and close or reset the open connections."""
        self._http_guard.close()
        self._tls_guard.close()
        for listener in self._listeners:
            await listener.stop()
        for connection in list(self._connections):
            if resets_connections:
                connection.reset()
            else:
                connection.abort()
        for task, client in self.passthrough_clients.items():
            if resets_connections and client.fileno() >= 0:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
            task.cancel()
        for sock in self.sockets:
            sock.close()
        if self.cluster is not None:
            await self.cluster.wait_until_saved()

    def _create_protocol(self, fingerprint: TlsClientKey | None = None) -> asyncio.Protocol:
        """Return the asyncio protocol for a newly accepted client."""
        if self.cluster is not None and self.spec.server_number:
            self.upstream = self.cluster.server_at(self.spec.server_number)
            if self.upstream is None:
                return _ResetOnConnect()
        if self.stats.active >= limits.MAX_PROXY_CONNECTIONS:
            self.stats.refused += 1
            self.exchange_batch.flush()
            self.stats.current_second.record_unserved(http=self.stats.requests > 0)
            return _ResetOnConnect()
        http_guard = self._http_guard if self.must_be_http else None
        connection = ProxyConnection(self, Engine(self.stats, self._shared.budget), http_guard)
        connection.client_fingerprint = fingerprint
        if not self._handles_starttls:
            return connection.client
        if self._starttls_termination is not None:
            self._starttls_termination.refresh()
        context = None if self._starttls_termination is None else self._starttls_termination.context
        session = StartTlsSession(
            context,
            connection.engine.add_protocol_note,
            encrypts_upstream=self.cluster is None,
            on_plain_connection=self._tls_guard.on_plain_connection,
        )
        return StartTlsProtocol(connection.client, session, self._on_starttls_rejected, self._on_tls_missed)

    def _on_tls_missed(self) -> None:
        if not self.injected_faults:  # A fault may have imitated the server's rejection.
            self._tls_guard.on_login_failed()

    def _on_starttls_rejected(self) -> None:
        """Relay TLS unchanged from now on, unless the user has asked for it to be terminated."""
        if self.spec.is_temporary and self._handles_starttls:
            log.warning(
                "a client rejected the certificate of the proxy %s, which now relays TLS unchanged", self.spec.name
            )
            self._handles_starttls = False

    @property
    def injected_faults(self) -> list[TrafficFault]:
        """The faults that were last passed to `set_faults`."""
        return self.faults[len(self._builtin_faults) :]

    def set_faults(self, faults: list[TrafficFault]) -> None:
        """Replace the active faults, also on the connections that are already open."""
        new_faults = [fault for fault in faults if fault not in self.faults]
        self._count_passthrough(new_faults, len(self._passthrough_tasks))
        for fault in faults:
            fault.effect.on_call_affected = self._record_affected_call
        self.faults = faults = [*self._builtin_faults, *faults]
        self._count_unproxied_servers()
        now = self.now()
        if any(isinstance(fault, Blackhole) for fault in faults):
            for refusing_fault in self._refusing_faults():
                refusing_fault.misses_open_connections = False
        terminates_tls = bool(self.spec.certificate) and not self.spec.tls
        handshake_faults = [
            fault
            for fault in faults
            if isinstance(fault, TlsHandshake) and (terminates_tls or fault.certificate_problem is None)
        ]
        if any(fault not in handshake_faults for fault in self._handshake_overrides):
            for listener in self._listeners:
                listener.end_handshake_delays()
        self._handshake_overrides = {
            fault: self._handshake_overrides.get(fault) or self._handshake_override(fault) for fault in handshake_faults
        }
        self._update_listener()
        for connection in list(self._connections):
            try:
                connection.set_faults(faults, now)
            except Exception:  # A bug on one connection must not prevent the update of the others.
                log.exception("closing a connection after an error while changing its faults")
                connection.abort()

    def _update_listener(self) -> None:
        """Set the mode of the listener according to the active faults.

        Under `connection_refused` faults, the port closes once all of them allow it. A fault allows it after it has
        reset its first client, or at once if `close_immediately` is set. A Unix socket cannot listen again once it is
        closed, so all its clients are reset. Outside Linux, this also applies to a TCP socket.
        """
        if not self.sockets:  # The port belongs to the process that has replaced this one.
            return
        refusing_faults = self._refusing_faults()
        may_close = bool(refusing_faults) and not self.spec.unix_upstream and portability.IS_LINUX
        self._is_port_closed = may_close and all(fault.may_close_port for fault in refusing_faults)
        on_pending: Callable[[], None] | None
        if self._is_port_closed:
            on_pending = None
        elif refusing_faults:
            on_pending = self._refuse_waiting_clients
        elif self._handshake_overrides or self._reads_client_hello:
            on_pending = self._accept_manually
        else:
            on_pending = None
        for listener in self._listeners:
            listener.set_open(not self._is_port_closed, on_pending)

    def _on_certificate_rejected(self) -> None:
        """Count a client that has rejected the proxy's certificate."""
        self.stats.certificate_rejections += 1
        # Use a set, because the parts of a composite fault (one made of several faults) share a single effect.
        for effect in {fault.effect for fault in self.faults}:
            effect.add(MissCause.CERTIFICATE_REJECTED)

    def _handshake_override(self, fault: TlsHandshake) -> HandshakeOverride:
        """Return the delay or the bad certificate that a fault applies to the clients that it selects."""

        def on_rejected() -> None:
            fault.effect.add("refused")
            self._record_unserved(1)

        if fault.certificate_problem is None:
            return fault.delay_seconds, None
        certificate_path = str(defective_certificate_path(self.spec.certificate, fault.certificate_problem))
        return 0.0, TlsTermination(certificate_path, certificate_path, on_rejected)

    def _accept_manually(self) -> None:
        """Accept the waiting connections one by one, for a handshake fault or to read their ClientHello."""
        self.check_lease(self.now())
        for listener in self._listeners:
            listener.accept_pending(self._route_by_server_name if self._reads_client_hello else self._admit)

    async def _route_by_server_name(self, accepted_socket: socket.socket, address: str) -> None:
        """Read the ClientHello, and hand the connection to the proxy of the service that it names."""
        hello = await peek_client_hello(accepted_socket)
        candidates = [self]
        if self.spec.pod_port_group:
            candidates = [
                proxy
                for proxy in self._shared.proxies.values()
                if proxy.spec.pod_port_group == self.spec.pod_port_group
            ]
        target = next((proxy for proxy in candidates if matches_host(proxy._service_host, hello.host)), None)
        if target is not None:
            fingerprint = (address, hello.fingerprint) if target._pinning_detector else None
            await target._admit(accepted_socket, address, fingerprint, hello.host)
        elif self.spec.pod_port_group:
            for fault in self.faults:
                fault.count_unmatched()
            self._pass_through(accepted_socket, hello.host)
        else:  # The client did not name the service, so it cannot be pinning the service's certificate.
            await self._admit(accepted_socket, address)

    async def _admit(
        self,
        accepted_socket: socket.socket,
        address: str,
        fingerprint: TlsClientKey | None = None,
        server_name: str = "",
    ) -> None:
        """Serve an accepted connection: pass it through, apply a handshake fault, or do the normal handshake."""
        listener = self._listeners[0]  # All listeners handle an accepted connection in the same way.
        # A bad certificate is shown to all clients, including those that pin the service's certificate.
        shows_bad_certificate = any(tls for _, tls in self._handshake_overrides.values())
        if (
            fingerprint
            and self._pinning_detector
            and not shows_bad_certificate
            and self._pinning_detector.should_pass_through(fingerprint, self.now(), bool(self.faults))
        ):
            self.stats.passed_through += 1
            self._count_passthrough(self.faults, 1)
            if task := self._pass_through(accepted_socket, server_name):
                self._passthrough_tasks.add(task)
                task.add_done_callback(self._passthrough_tasks.discard)
        elif override := next(
            (override for fault, override in self._handshake_overrides.items() if fault.selects_client(address)), None
        ):
            # If the client disconnects now, the fault is the cause, so the result is not used to detect pinning.
            await listener.admit(accepted_socket, override)
        elif (
            not await listener.admit(accepted_socket, (0.0, None), partial(self._create_protocol, fingerprint))
            and fingerprint
        ):
            self._record_certificate_trust(fingerprint, trusts=False)

    def _pass_through(self, accepted_socket: socket.socket, server_name: str) -> asyncio.Task[None] | None:
        async def connect_upstream() -> socket.socket:
            upstream = self._upstream_for(server_name)
            if upstream is None:
                return await open_original_destination(accepted_socket, self.spec, self._callers)
            return await open_socket(*upstream, self._check_addresses, self._forward_proxy)

        first_bytes = FirstBytes()

        async def check_protocol(data: bytes) -> None:
            if first_bytes.protocol is None:
                first_bytes.feed(UPSTREAM, data)
                if not self._http_guard.admits(first_bytes, accepted_socket):
                    raise ConnectionAbortedError("the connection is not HTTP")

        inspect = check_protocol if self.must_be_http else None
        task = self._shared.passthrough.relay(accepted_socket, connect_upstream, inspect)
        if task is not None:
            self.passthrough_clients[task] = accepted_socket
            task.add_done_callback(self.passthrough_clients.pop)
        return task

    def _upstream_for(self, server_name: str) -> tuple[str, int] | None:
        """Return `upstream`, with a client's server name (SNI) in place of a wildcard domain.

        Raises:
            PermissionError: The name is outside of that domain.
        """
        if self.upstream is None or not is_wildcard_domain(self._service_host):
            return self.upstream
        if not matches_host(self._service_host, server_name):
            raise PermissionError(f"a client asked for {server_name!r}, expected a host in {self._service_host}")
        return server_name, self._service_port

    def _record_certificate_trust(self, fingerprint: TlsClientKey, *, trusts: bool) -> None:
        """Record whether a client that has disconnected trusted the proxy's certificate.

        `trusts` is False if the client closed its connection without using it, which suggests a rejection. However,
        connection pools also close unused connections. The client is therefore still considered to trust the
        certificate if it has sent data on another open connection.
        """
        if self._pinning_detector is None:
            return
        if trusts or any(
            connection.client_sent_data and connection.client_fingerprint == fingerprint
            for connection in self._connections
        ):
            self._pinning_detector.record_acceptance(fingerprint)
        elif self._pinning_detector.record_rejection(fingerprint, self.now()):
            self._count_passthrough(self.faults, 1)

    def _count_passthrough(self, faults: list[TrafficFault], connections: int) -> None:
        """Add passed-through connections, which no fault can affect, to each fault's counter `pinned_certificate`."""
        if connections:
            for fault in faults:
                fault.effect.add(MissCause.PINNED_CERTIFICATE, connections)

    def _on_servers_announced(self, servers: Sequence[str]) -> None:
        if not self._has_unproxied_servers and bypasses_proxies(servers, self.spec, self.address):
            self._has_unproxied_servers = True
            log.warning("clients may bypass the proxy %s: a MongoDB replica set announces other hosts", self.spec.name)
            self._count_unproxied_servers()

    def _count_unproxied_servers(self) -> None:
        """Give each fault one miss if clients may have left for an announced server, even long before the fault."""
        for fault in self.faults if self._has_unproxied_servers else ():
            if MissCause.UNPROXIED_MEMBERS not in fault.effect.report():
                fault.effect.add(MissCause.UNPROXIED_MEMBERS)

    def _record_affected_call(self) -> None:
        """Record that a fault has just affected a call through this proxy."""
        self.stats.calls.record_affected(self.now())

    def _refusing_faults(self) -> list[ConnectionRefused]:
        return [fault for fault in self.faults if isinstance(fault, ConnectionRefused) and fault.refuses_all]

    def _refuse_waiting_clients(self) -> None:
        """Reset and count the waiting clients. After the first reset, the port may be closed."""
        self.check_lease(self.now())
        refusing_faults = self._refusing_faults()
        count = 0
        refused_sockets = []
        for listener in self._listeners if refusing_faults else ():
            arrival_count, accepted_sockets = listener.accept_for_reset()
            count += arrival_count
            refused_sockets += accepted_sockets
        if count:
            self._shared.reset_counter.exclude(count)
            self.stats.connections += count
            self._record_unserved(count)
            for fault in refusing_faults:
                fault.record_resets(count)
            self._update_listener()
        for sock in refused_sockets:  # Close these last, so that a client that retries finds the port closed.
            sock.close()

    def _record_unserved(self, count: int) -> None:
        """Count `count` clients as failed because they were turned away before they could send anything."""
        for _ in range(count):
            self.stats.current_second.record_unserved(http=self.stats.requests > 0)

    def poll_second(self, now: float, resets: int) -> list[float]:
        """Do the bookkeeping at the end of a second in which the kernel sent `resets` TCP resets.

        Return the age in seconds of the oldest unanswered request of each connection that has one.
        """
        self._count_refused(resets)
        self.long_lived_connections = sum(self._connections.values())
        self._connections = dict.fromkeys(self._connections, True)
        return [age for connection in self._connections if (age := connection.poll_unanswered(now))]

    def _count_refused(self, resets: int) -> None:
        new_connections = self.stats.connections - self._previous_connection_total
        self._previous_connection_total = self.stats.connections
        if self._is_port_closed:
            self._record_unserved(self._refusal_estimator.estimate_closed_second(new_connections, resets))
        else:
            self._refusal_estimator.record_open_second(new_connections)

    def take_arrivals(self) -> tuple[int, int] | None:
        """Return the numbers of new requests and connections since the last call, or None while the port is closed.

        If clients sent data but opened no new connection, the number of connections is reported as 1, so that the proxy
        does not appear idle.
        """
        stats = self.stats
        previous_totals = self._previous_arrival_totals
        self._previous_arrival_totals = (stats.requests, stats.connections, stats.bytes_up)
        requests, connections, bytes_from_clients = (
            total - previous for total, previous in zip(self._previous_arrival_totals, previous_totals, strict=True)
        )
        if self._is_port_closed:
            return None
        if connections == 0 and bytes_from_clients > 0:
            connections = 1
        return requests, connections

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        for connection in self._connections:
            connection.catch_up()
        return self.stats.report()

    # ---- The ProxyConnectionOwner protocol

    def check_lease(self, now: float) -> None:
        if now >= self._shared.fault_table.next_expiry and self.faults:
            self._shared.fault_table.expire(now)

    def on_connection_opened(self, connection: ProxyConnection) -> list[Command]:
        now = self.now()
        self.check_lease(now)
        self._connections[connection] = False
        self.stats.connections += 1
        self.stats.active += 1
        return connection.engine.on_open(self.faults, now, connection.client.address, connection.client.server_name)

    def on_connection_closed(self, connection: ProxyConnection) -> None:
        if connection in self._connections:
            del self._connections[connection]
            self.stats.active -= 1
            if connection.client_fingerprint and connection.client_sent_data is not None:
                self._record_certificate_trust(connection.client_fingerprint, trusts=connection.client_sent_data)

    async def connect_upstream(self, endpoint: SocketEndpoint, protocol: str) -> bool:
        # The client may be gone by the time of a second attempt, so its server name is read now.
        open_upstream = partial(self._open_upstream, endpoint.opposite, endpoint.opposite.server_name or "")
        protocol_factory = partial(self._upstream_protocol, endpoint)
        try:
            if self.tls is None:
                await open_upstream(protocol_factory, None)
            else:
                await connect_with_alpn(open_upstream, self.tls, protocol, protocol_factory)
        except (OSError, TimeoutError, RaftchaosError) as error:
            self.stats.upstream_errors += 1
            uses_https = self.tls is not None or self._forward_proxy is not None
            needs_explanation = uses_https or isinstance(error, PermissionError)
            if needs_explanation and str(error) != self._last_connect_error:  # Log it once, not for every client.
                self._last_connect_error = str(error)
                log.warning(
                    "the proxy %s cannot reach %s: %s", self.spec.name, self.spec.upstream, str(error) or "no response"
                )
            return False
        return True

    async def _open_upstream(
        self,
        client: SocketEndpoint,
        server_name: str,
        protocol_factory: Callable[[], asyncio.Protocol],
        tls: ssl.SSLContext | None,
    ) -> None:
        upstream = self._upstream_for(server_name)
        if socket_name := self.spec.unix_upstream:
            await connect_unix(protocol_factory, socket_name)
        elif upstream is not None and self._forward_proxy is not None:
            await connect_through(self._forward_proxy, protocol_factory, *upstream, tls, self._check_addresses)
        elif upstream is not None:
            await connect_by_name(protocol_factory, *upstream, tls, self._check_addresses)
        # A transparent proxy connects to the client's original destination.
        elif (client_socket := open_socket_of(client.transport)) is not None:
            await connect_transparently(protocol_factory, client_socket, self.spec, self._callers, tls)

    async def _check_addresses(self, addresses: Sequence[AddrInfoType]) -> None:
        """Raise `PermissionError` if the proxy must not connect to one of the resolved addresses of its upstream."""
        listeners = [*on_all_addresses(self.spec.forbidden_ports), *self._own_addresses]
        # Only a spare port has a server number. Its upstream is announced by a server, and not chosen by a user.
        announcing_cluster = self.cluster if self.spec.server_number else None
        if announcing_cluster is not None:
            await announcing_cluster.check_addresses(self._service_host, addresses)
            cluster_proxies = (proxy for proxy in self._shared.proxies.values() if proxy.cluster is not None)
            listeners += [listener for proxy in cluster_proxies for listener in proxy._own_addresses]
        for *_, (host, port, *_) in addresses:
            # The name was checked when the fault began, but may have had other addresses then, or none.
            if self.forbids_link_local and is_link_local(str(host)):
                raise PermissionError(f"refusing to relay to the link-local address {host} during a fault")
            if reaches_listener(str(host), int(port), listeners):
                address = format_address(str(host), int(port))
                problem = f"refusing to relay to {address}: that is a port of this peer itself"
                if announcing_cluster is not None:
                    announcing_cluster.report_problem(problem)
                raise PermissionError(problem)

    def _upstream_protocol(self, endpoint: SocketEndpoint) -> asyncio.Protocol:
        client = endpoint.opposite.transport
        if self.cluster is None and client and (session := client.get_extra_info("starttls_session")):
            return UpstreamStartTls(endpoint, session, self._service_host, self._starttls_trust)
        if self.cluster is None or self.upstream is None:
            return endpoint
        return AddressRewritingLayer(endpoint, self.cluster, self.upstream[0])


class _ResetOnConnect(asyncio.Protocol):
    """Resets a connection that exceeds the limit, or that arrives at a spare cluster port without a server."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        accepted = cast(asyncio.Transport, transport)
        reset_on_close(accepted)
        accepted.abort()
