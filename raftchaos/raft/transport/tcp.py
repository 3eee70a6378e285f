"""The TCP or TLS connections over which a peer exchanges Raft messages with the other peers.

Each side of a new connection must identify itself as a peer of this cluster before a timeout expires. It does so in one
small frame, the hello. Nothing that is received before the hello has any effect.

Two connections to the same peer can briefly overlap, but at most one is the *current* connection. Frames are delivered
only from the current connection, and lost frames are not resent after a reconnect.

Each side closes a connection that stays silent although it has asked for a keepalive. That takes about a second between
voters, and on the side of an observer that has a task. Voters wait much longer for an observer, and so does any peer
that rests.

Each side asks for the keepalives that it needs, so the two need not agree on a timeout. A resting leader and its
followers still notice each other's loss by the heartbeats.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.identity.tls_listener import TlsListener, guard_protocol_factory, listening_hosts
from raftchaos.common.network.address import parse_address
from raftchaos.common.system.clock import Backoff
from raftchaos.common.text import shorten_message
from raftchaos.raft import codec
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.transport import handshake
from raftchaos.raft.transport.connection import KEEPALIVE_REQUEST, Connection
from raftchaos.raft.transport.duplicates import Incumbent, RegisteredProcess
from raftchaos.raft.transport.handshake import HandshakeRefused, Hello, PeerIdentity, Refusal, RejectionLog
from raftchaos.raft.transport.messages import validate
from raftchaos.raft.transport.other_cluster import OtherClusterDetector, tls_server_name

logger = logging.getLogger(__name__)

CONNECT_TIMEOUT: Final = 0.25
"""The timeout in seconds for establishing a plain TCP connection.

The timeout is short because a new attempt is faster than waiting a second for the kernel to retransmit the SYN.
"""
HANDSHAKE_TIMEOUT: Final = 1.0
"""The timeout in seconds for establishing an outgoing TLS connection.

After connecting, with or without TLS, a peer waits this long for the other side's hello. Incoming connections have
their own timeout, `limits.HANDSHAKE_TIMEOUT`.
"""
INITIAL_RETRY_DELAY: Final = 0.05
SHORT_OUTAGE_RETRY_DELAY: Final = 0.4
"""The delay between two attempts to connect doubles up to this many seconds, and then grows with the outage."""
_RETRY_DELAY_SHARE_OF_OUTAGE: Final = 0.05
"""The share by which waiting for the next attempt lengthens an outage, on average and at most."""
MAX_VOTER_RETRY_DELAY: Final = 5.0
"""The longest delay between two attempts to reach a voter, which bounds the recovery from a long partition."""
MAX_OBSERVER_RETRY_DELAY: Final = 300.0
"""The longest delay between two attempts to reach an observer. An observer that returns connects by itself."""
SECOND_DIALER_DELAY: Final = 1.0
"""The number of seconds that a peer waits for the other side to open their connection.

An observer opens its connections to the voters. Of two voters, the one whose name sorts last does. That fails if the
other peer has moved to a new address, so the other peer also tries to connect after this delay.
"""
RESTING_KEEPALIVE_SECONDS: Final = 10.0
"""The silence after which a voter asks an observer for a keepalive, or a resting peer asks any other."""
RESTING_IDLE_TIMEOUT: Final = limits.RESTING_FAILURE_TIMEOUT
"""The silence after which they close the connection."""
_RESTING_CHECK_INTERVAL: Final = 2.5
_ACCEPT_LOOP_TURNS: Final = 4
"""The maximum number of event loop iterations between accepting a socket and creating its protocol object."""


class NetworkListener(Protocol):
    """The interface through which the network reports to the Raft replica.

    If one of the `on_` methods raises an exception, the exception is passed to `on_failure`.
    """

    @property
    def leader(self) -> str | None:
        """The current leader, if it is known."""

    @property
    def configuration_index(self) -> int:
        """The index of the newest configuration."""

    @property
    def committed_configuration_index(self) -> int:
        """The index of the newest committed configuration."""

    @property
    def timeout_factor(self) -> int:
        """How many times longer than usual a connection may be silent. This follows the election timeout."""

    def is_observer(self, name: str) -> bool:
        """Return whether the named peer, which may be this one, is a member without a vote."""

    def is_revoked(self, directory_id: str) -> bool:
        """Return whether a data directory belonged to a member that must never connect again."""

    def registered_directory(self, name: str) -> str | None:
        """Return the data directory ID that the replicated state records for a member, if it records one."""

    def registered_process(self, name: str) -> RegisteredProcess | None:
        """Return the latest start of a member that the replicated state records, if it records one."""

    def on_hello(self, peer: str, committed_configuration_index: int) -> None:
        """Handle the hello of an authenticated peer of this cluster, before the peer is admitted or refused."""

    def on_connected(self, peer: str) -> None:
        """Handle a new current connection."""

    def on_disconnected(self, peer: str) -> None:
        """Handle the end of the current connection."""

    def on_received(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a validated message."""

    def on_status_change(self) -> None:
        """Handle a change of `TcpNetwork.refused_by`."""

    def on_failure(self, error: Exception) -> None:
        """Stop the replica."""


class TcpNetwork:
    """Implements `raft.state.Network` with asyncio. Call `start` before use and `close` after."""

    def __init__(self, config: ReplicaConfig, listener: NetworkListener, rng: random.Random) -> None:
        self.identity = PeerIdentity(
            config.cluster_id, config.name, config.directory_id, config.incarnation, config.advertise
        )
        self.rejections = RejectionLog()
        self.other_cluster = OtherClusterDetector(self.identity)
        self.refused_by: dict[str, Refusal] = {}
        """The peers that refused this peer's latest connection attempt, each with its reason."""
        self.addresses: dict[str, str] = {}
        """The address of each member to stay connected to, by name."""
        self.connections: dict[str, Connection] = {}
        """The current connection to each peer."""
        self.idle_timeout = config.timeouts.idle_connection
        self._listen_address = config.listen
        self._tls = config.tls
        self._listener = listener
        self._rng = rng
        self._directory_ids: dict[str, str] = {}
        # These two dicts serve as ordered sets. A connection is unidentified until its hello is accepted.
        self._unidentified: dict[Connection, None] = {}
        self._open_connections: dict[Connection, None] = {}
        self._connect_tasks: dict[str, asyncio.Task[None]] = {}
        self._cancelled_tasks: set[asyncio.Task[None]] = set()
        self._retry_now: dict[str, asyncio.Event] = {}
        self._is_resting = False
        self._check_now = asyncio.Event()
        self._keepalive_task: asyncio.Task[None] | None = None
        self._plain_server: asyncio.Server | None = None
        self._tls_server: TlsListener | None = None
        self._closed = False

    # Starting and closing

    async def start(self) -> None:
        """Bind the Raft port, and start connecting to the other peers.

        Raises:
            HostEnvironmentError: The address cannot be bound.
        """
        host, port = parse_address(self._listen_address, any_port=True)
        loop = asyncio.get_running_loop()
        factory: Callable[[], asyncio.Protocol] = partial(Connection, self, None)
        try:
            if self._tls is not None:
                self._tls.on_raft_server_name = self.other_cluster.on_server_name
                self._tls_server = TlsListener(self._tls.server, factory, on_handshake_error=self._on_tls_failure)
                await self._tls_server.start(host, port, backlog=limits.MAX_OPEN_HANDSHAKES)
            else:
                factory = guard_protocol_factory(factory)
                self._plain_server = await loop.create_server(
                    factory, listening_hosts(host), port, backlog=limits.MAX_OPEN_HANDSHAKES
                )
        except OSError as error:
            raise HostEnvironmentError(
                f"cannot listen for other peers on {self._listen_address}: {error.strerror or error}",
                hint="another process may use the port; choose a free one with --raft-listen HOST:PORT",
            ) from error
        self._keepalive_task = loop.create_task(self._check_connections())
        for name in self.addresses:
            self._start_connecting(name)

    async def close(self) -> None:
        """Close the port and all connections, and wait until they are closed."""
        self._abort_connections()
        if self._plain_server is not None:
            # If the server closes while asyncio is accepting a socket, that socket leaks. So stop accepting first, and
            # let the pending accepts finish.
            for listening_socket in self._plain_server.sockets:
                asyncio.get_running_loop().remove_reader(listening_socket)
            await _finish_accepting()
            self._plain_server.close()
            await self._plain_server.wait_closed()
            await _finish_accepting()
        await asyncio.gather(*self._tasks(), return_exceptions=True)
        self._connect_tasks.clear()
        if self._tls_server is not None:
            await self._tls_server.wait_closed()
        while self._open_connections:
            await next(iter(self._open_connections)).closed.wait()

    def abort(self) -> None:
        """Close the port and all connections without waiting."""
        self._abort_connections()
        if self._plain_server is not None:
            self._plain_server.close()

    def _tasks(self) -> list[asyncio.Task[None]]:
        tasks = [*self._connect_tasks.values(), *self._cancelled_tasks]
        if self._keepalive_task is not None:
            tasks.append(self._keepalive_task)
        return tasks

    def _abort_connections(self) -> None:
        self._closed = True
        for task in self._tasks():
            task.cancel()
        if self._tls_server is not None:
            self._tls_server.close()
        for connection in list(self._open_connections):
            connection.abort()

    # Methods that the replica calls

    def add_peer(self, name: str, address: str) -> None:
        """Stay connected to the named peer from now on. If the peer is already known, update its address."""
        if self.addresses.get(name) != address:
            self.retry_soon(name)
        self.addresses[name] = address
        if self._keepalive_task is not None:
            self._start_connecting(name)

    def remove_peer(self, name: str) -> None:
        """Close the connection to the named peer, and stop accepting it as a member."""
        self.addresses.pop(name, None)
        self._directory_ids.pop(name, None)
        self.refused_by.pop(name, None)
        self._retry_now.pop(name, None)
        task = self._connect_tasks.pop(name, None)
        if task is not None:
            task.cancel()
            self._cancelled_tasks.add(task)
            task.add_done_callback(self._cancelled_tasks.discard)
        if name in self.connections:
            self.connections[name].close()

    def send(self, name: str, *messages: dict[str, Any]) -> bool:
        """Send messages in one write, and return False if that was not possible."""
        connection = self.connections.get(name)
        return connection is not None and connection.send([codec.dumps(message) for message in messages])

    def set_resting(self, is_resting: bool) -> None:
        """Check all connections rarely, or as usual again."""
        if is_resting != self._is_resting:
            self._is_resting = is_resting
            self._check_now.set()

    def unsent_bytes(self, name: str) -> int:
        """Return the number of bytes that are waiting to be sent to a peer."""
        connection = self.connections.get(name)
        return 0 if connection is None else connection.unsent_bytes

    # Outgoing connections

    def _start_connecting(self, name: str) -> None:
        if name not in self._connect_tasks and not self._closed:
            self._connect_tasks[name] = asyncio.get_running_loop().create_task(self._stay_connected(name))

    async def _stay_connected(self, name: str) -> None:
        retry_now = self._retry_now[name] = asyncio.Event()
        while True:
            await asyncio.sleep(0.0 if self._dials_first(name) else SECOND_DIALER_DELAY)
            await self._dial_until_connected(name, retry_now)
            await self.connections[name].closed.wait()

    def _dials_first(self, name: str) -> bool:
        is_observer = self._listener.is_observer(self.identity.name)
        if is_observer != self._listener.is_observer(name):
            return is_observer
        return self.identity.name > name

    async def _dial_until_connected(self, name: str, retry_now: asyncio.Event) -> None:
        loop = asyncio.get_running_loop()
        outage_began_at = loop.time()
        backoff = Backoff(INITIAL_RETRY_DELAY, SHORT_OUTAGE_RETRY_DELAY)
        while name not in self.connections:
            retry_now.clear()
            await self._connect(name)
            # This pause also follows a success, so a peer that closes each connection is not dialed without end.
            short_delay = backoff.next() * (0.5 + self._rng.random())
            await asyncio.sleep(short_delay)
            long_delay = self._long_retry_delay(name, loop.time() - outage_began_at)
            if name not in self.connections and long_delay > SHORT_OUTAGE_RETRY_DELAY:
                await _wait(retry_now, long_delay * (0.5 + self._rng.random()) - short_delay)

    def _long_retry_delay(self, name: str, outage_seconds: float) -> float:
        if self._listener.is_observer(name):
            return min(outage_seconds, MAX_OBSERVER_RETRY_DELAY)
        return min(_RETRY_DELAY_SHARE_OF_OUTAGE * outage_seconds, MAX_VOTER_RETRY_DELAY)

    def retry_soon(self, *names: str) -> None:
        """End the long delay before the next attempt to connect to these peers."""
        for name in names:
            if name in self._retry_now:
                self._retry_now[name].set()

    async def _connect(self, name: str) -> None:
        context = None if self._tls is None else self._tls.client
        server_name = tls_server_name(name, self.identity.cluster_id) if context else None
        connection = Connection(self, name)
        connected_in_time = False
        try:
            host, port = parse_address(self.addresses[name])
            async with asyncio.timeout(HANDSHAKE_TIMEOUT if context else CONNECT_TIMEOUT):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection, host, port, ssl=context, server_hostname=server_name
                )
            connected_in_time = True
            async with asyncio.timeout(HANDSHAKE_TIMEOUT):
                await connection.handshake_ended.wait()
        except (OSError, TimeoutError, UsageError) as error:
            self._report_tls_problem(name, error)
        finally:
            # `is_identified` alone is not enough, because a hello can be processed in the same event loop iteration in
            # which the attempt times out.
            if not (connected_in_time and connection.is_identified):
                connection.abandon()

    def _report_tls_problem(self, name: str, error: BaseException | None) -> None:
        """Log a failed connection attempt if TLS caused it.

        Other failures are not logged. A peer that is down usually comes back, whereas a TLS problem persists.
        """
        if self._tls is None or self._closed or name in self.connections or name not in self.addresses:
            return
        if error is not None:
            reason = self._tls.explain(error)
        elif name in self.refused_by:
            return
        else:
            # In TLS 1.3, a server rejects the client's certificate only after the client has finished its handshake. An
            # asyncio server sends no TLS alert in that case, so the client sees only a closed connection.
            reason = (
                "the peer closed the connection after the TLS handshake; if it refused our certificate, see its log"
            )
        if reason and self.refused_by.get(name) != Refusal(reason):
            self.refused_by[name] = Refusal(reason)
            logger.warning("cannot connect to %s at %s: %s", name, self.addresses[name], reason)

    def _on_tls_failure(self, socket_address: object, error: BaseException) -> None:
        assert self._tls is not None
        self.rejections.record(socket_address, self._tls.explain(error) or "it did not finish its TLS handshake")

    # The handshake

    def on_opened(self, connection: Connection) -> None:
        """Send this peer's hello on an outgoing connection, or wait for the other side's hello on an incoming one."""
        self._open_connections[connection] = None
        if self._closed:
            connection.abort()
        elif connection.is_outgoing:
            self._send_hello(connection, to=connection.peer)
        else:
            if len(self._unidentified) >= limits.MAX_OPEN_HANDSHAKES:
                oldest = next(iter(self._unidentified))
                reason = "too many connections that have not identified themselves"
                self.rejections.record(oldest.socket_address, reason)
                oldest.abort()
            if not self._unidentified:
                self._check_now.set()
            self._unidentified[connection] = None

    def on_first_frame(self, connection: Connection, body: bytes) -> bool:
        """Check the other side's hello, and return whether `connection` becomes the current connection to that peer."""
        try:
            hello = self._authenticate(connection, body)
            if not self._notify(self._listener.on_hello, hello.identity.name, hello.committed_configuration):
                return False
            self._admit(connection, hello.identity)
        except ValueError as error:
            self.rejections.record(
                connection.socket_address,
                "it does not speak the raftchaos protocol",
                shorten_message(str(error), limits.MAX_REASON_LENGTH),
            )
            return False
        except HandshakeRefused as error:
            self._on_refusal(connection, error.refusal)
            return False
        if not connection.is_outgoing:
            connection.peer = hello.identity.name
            self._send_hello(connection, to=None)
        connection.peer_incarnation = hello.identity.incarnation
        connection.peer_directory_id = hello.identity.directory_id
        connection.incumbent = Incumbent(hello.identity, partial(self.send, hello.identity.name))
        self._unidentified.pop(connection, None)
        return self._make_current(connection, hello.identity.name)

    def _send_hello(self, connection: Connection, to: str | None) -> None:
        hello = Hello(self.identity, to=to, committed_configuration=self._listener.committed_configuration_index)
        connection.write(handshake.encode(hello))

    def _authenticate(self, connection: Connection, body: bytes) -> Hello:
        try:
            hello = handshake.parse_hello(body)
        except HandshakeRefused:
            # A refusal can make this peer believe that it was removed from the cluster. So verify that the refusal
            # comes from the peer that this side intended to reach.
            if connection.peer is not None:
                self._check_certificate(connection, connection.peer, directory_id=None)
            raise
        self.other_cluster.on_hello(hello)
        handshake.check_compatible(hello, self.identity)
        self._check_certificate(connection, hello.identity.name, hello.identity.directory_id)
        if self._listener.is_revoked(hello.identity.directory_id):
            raise HandshakeRefused(handshake.NOT_A_MEMBER)
        return hello

    def _check_certificate(self, connection: Connection, name: str, directory_id: str | None) -> None:
        if self._tls is None:
            return
        if problem := self._tls.identity_mismatch(connection.certificate, self.identity.cluster_id, name, directory_id):
            raise HandshakeRefused(problem)

    def _admit(self, connection: Connection, peer: PeerIdentity) -> None:
        """Admit the other peer, or raise `HandshakeRefused`.

        Normally only known members are admitted. While this peer has no leader, however, it may have missed any number
        of membership changes. It then also admits unknown peers, because a member that has joined in the meantime may
        be the leader, or may need this peer's vote.
        """
        membership_may_be_outdated = self._listener.leader is None
        if connection.peer not in (None, peer.name):
            raise HandshakeRefused(f"expected {connection.peer}, but {peer.name} responded")
        current = self.connections.get(peer.name)
        if current is not None and current.incumbent is not None and not current.is_closing:
            registered = self._listener.registered_process(peer.name)
            current.incumbent.check_rival(peer, registered, asyncio.get_running_loop().time())
        if peer.name not in self.addresses:
            unknown_peer_count = len(self.connections.keys() - self.addresses.keys())
            if not membership_may_be_outdated or unknown_peer_count >= limits.MAX_NODES:
                raise HandshakeRefused(handshake.NOT_A_MEMBER)
            return
        known_directory = self._listener.registered_directory(peer.name) or self._directory_ids.get(peer.name)
        if known_directory not in (None, peer.directory_id) and not membership_may_be_outdated:
            raise HandshakeRefused(f"the name {peer.name} belongs to another data directory; remove the old peer first")
        self._directory_ids[peer.name] = peer.directory_id
        if not connection.is_outgoing:
            self.addresses[peer.name] = peer.address

    def _on_refusal(self, connection: Connection, refusal: Refusal) -> None:
        """Handle a failed handshake. Send the refusal on an incoming connection, or record it for an outgoing one."""
        if connection.peer is None:
            self.rejections.record(connection.socket_address, refusal.reason, may_be_joining=refusal.denies_membership)
            reply = replace(refusal, configuration_index=self._listener.configuration_index)
            connection.write(handshake.encode(reply))
        elif connection.peer not in self.connections:
            self.refused_by[connection.peer] = refusal
            self._listener.on_status_change()

    def _make_current(self, connection: Connection, name: str) -> bool:
        """Make `connection` the current connection to the named peer, and return whether that succeeded."""
        old_connection = self.connections.get(name)
        if old_connection is not None:
            # If two peers connect to each other at the same time, both keep the connection that was opened by the peer
            # whose name sorts last. If the old one has been silent instead, the other side has given up on it.
            is_old_alive = asyncio.get_running_loop().time() - old_connection.received_at <= self._idle_limit
            prefers_outgoing = self.identity.name > name
            old_is_preferred = (
                old_connection.is_outgoing == prefers_outgoing and connection.is_outgoing != prefers_outgoing
            )
            if (
                old_is_preferred
                and is_old_alive
                and old_connection.peer_incarnation == connection.peer_incarnation
                and not old_connection.is_closing
            ):
                return False
            self._forget(old_connection)
            old_connection.abort()
        self.connections[name] = connection
        self.refused_by.pop(name, None)
        self.retry_soon(name)
        if not self._listener.is_observer(name):
            self.retry_soon(*self._retry_now)  # A partition may have ended.
        return self._notify(self._listener.on_connected, name)

    # Established connections

    def on_frame(self, connection: Connection, body: bytes) -> bool:
        """Pass a message to the listener. Return False if the message is invalid or the connection is not current."""
        if connection.peer is None or self.connections.get(connection.peer) is not connection:
            return False
        try:
            message = validate(codec.loads(body))
        except ValueError as error:
            reason = f"{connection.peer} sent an invalid message"
            self.rejections.record(
                connection.socket_address, reason, shorten_message(str(error), limits.MAX_REASON_LENGTH)
            )
            return False
        if message["type"] == "liveness_probe":
            self.send(connection.peer, {**message, "type": "liveness_reply"})
        elif message["type"] != "liveness_reply":
            return self._notify(self._listener.on_received, connection.peer, message)
        elif connection.incumbent is not None:
            connection.incumbent.on_reply(message["number"])
        return True

    def on_closed(self, connection: Connection, error: Exception | None) -> None:
        """Forget a connection that has ended."""
        if connection.peer is not None and connection.was_established and not connection.is_identified:
            self._report_tls_problem(connection.peer, error)
        self._open_connections.pop(connection, None)
        self._forget(connection)

    def _forget(self, connection: Connection) -> None:
        self._unidentified.pop(connection, None)
        if connection.peer is not None and self.connections.get(connection.peer) is connection:
            del self.connections[connection.peer]
            self._notify(self._listener.on_disconnected, connection.peer)

    def _notify(self, callback: Callable[..., None], *arguments: Any) -> bool:
        """Call a listener method unless the network is closed, and return whether the call succeeded."""
        if self._closed:
            return False
        try:
            callback(*arguments)
        except Exception as error:  # noqa: BLE001 - Any error must stop the replica, which then reports it.
            self._listener.on_failure(error)
            return False
        return True

    @property
    def _idle_limit(self) -> float:
        return self.idle_timeout * self._listener.timeout_factor

    async def _check_connections(self) -> None:
        """Periodically ask for keepalives, and close connections that are silent, unidentified, or from non-members."""
        interval = self.idle_timeout / 4
        while True:
            if self._is_resting and not self._unidentified:
                self._check_now.clear()
                await _wait(self._check_now, _RESTING_CHECK_INTERVAL)
            else:
                await asyncio.sleep(interval)
            current_time = asyncio.get_running_loop().time()
            for name, connection in list(self.connections.items()):
                if name not in self.addresses and self._listener.leader not in (None, name):
                    connection.close()  # When the peer reconnects, a refusal tells it that it is not a member.
                if self._is_resting or self._listener.is_observer(name):
                    _check_rarely_used(connection, current_time)
                else:
                    self._check_closely(connection, current_time, interval)
            for connection in list(self._unidentified):
                # Adding `interval` closes the connection now if its timeout would expire before the next check.
                if current_time + interval - connection.opened_at > limits.HANDSHAKE_TIMEOUT:
                    self.rejections.record(connection.socket_address, "it did not identify itself in time")
                    connection.abort()

    def _check_closely(self, connection: Connection, current_time: float, interval: float) -> None:
        if connection.watched_since is None:
            connection.watched_since = current_time  # The silence until now was allowed.
        if current_time - max(connection.received_at, connection.watched_since) > self._idle_limit:
            connection.abort()
        elif current_time - min(connection.received_at, connection.written_at) > interval:
            connection.write(KEEPALIVE_REQUEST)


def _check_rarely_used(connection: Connection, current_time: float) -> None:
    connection.watched_since = None
    silence = current_time - connection.received_at
    if silence > RESTING_IDLE_TIMEOUT:
        connection.abort()
    elif silence > RESTING_KEEPALIVE_SECONDS and current_time - connection.written_at > _RESTING_CHECK_INTERVAL:
        connection.write(KEEPALIVE_REQUEST)


async def _wait(event: asyncio.Event, seconds: float) -> None:
    """Wait until the event is set, for at most `seconds`."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


async def _finish_accepting() -> None:
    """Yield to the event loop until every socket that was already accepted has its protocol object."""
    for _ in range(_ACCEPT_LOOP_TURNS):
        await asyncio.sleep(0)
