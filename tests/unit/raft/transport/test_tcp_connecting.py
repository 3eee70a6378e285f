"""Tests of connection attempts that are cancelled, or that compete with unknown clients for the port."""

import asyncio
import contextlib
import itertools
import random
import socket
from collections.abc import Callable
from pathlib import Path

import pytest
import uvloop

from raftchaos.common import limits
from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.tls import PeerTlsContexts
from raftchaos.common.records import wire
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.transport import handshake
from raftchaos.raft.transport.connection import Connection
from raftchaos.raft.transport.handshake import Hello, PeerIdentity
from raftchaos.raft.transport.tcp import TcpNetwork
from tests.support.idle_time import new_idle_time_loop
from tests.support.tls.cluster_certificates import CLUSTER, peer_files
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


class LeaderlessReplica:
    """A `NetworkListener` that knows no leader, and so admits every peer of its cluster."""

    leader = None
    configuration_index = 0
    committed_configuration_index = 0
    timeout_factor = 1

    def is_observer(self, name: str) -> bool:
        return False

    def is_revoked(self, directory_id: str) -> bool:
        return False

    def registered_directory(self, name: str) -> str | None:
        return None

    def registered_process(self, name: str) -> None: ...
    def on_hello(self, peer: str, committed_configuration_index: int) -> None: ...
    def on_connected(self, peer: str) -> None: ...
    def on_disconnected(self, peer: str) -> None: ...


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep connections from timing out, because the clock of uvloop cannot be controlled."""
    for name in ("CONNECT_TIMEOUT", "HANDSHAKE_TIMEOUT"):
        monkeypatch.setattr(f"raftchaos.raft.transport.tcp.{name}", 600.0)


def network_of(name: str, tls: PeerTlsContexts | None = None) -> TcpNetwork:
    address = f"127.0.0.1:{free_port()}"
    config = ReplicaConfig(name, CLUSTER, f"directory-of-{name}", 1, Path(), address, address, tls=tls)
    return TcpNetwork(config, LeaderlessReplica(), random.Random(1))


async def cancel_while_connecting(greeted: bool) -> None:
    """Cancel an attempt in the loop iteration in which its connection opens, then close everything.

    A busy loop also reads the other side's hello in that same iteration, which `greeted` simulates.
    """
    # The kernel completes the connection without an accept call.
    listening = socket.create_server(("127.0.0.1", 0))
    port = listening.getsockname()[1]
    transport = network_of("b")
    other = PeerIdentity(CLUSTER, "a", "directory-of-a", 1, f"127.0.0.1:{port}")
    transport.add_peer("a", other.address)
    attempt = asyncio.create_task(transport._connect("a"))
    original_on_opened = transport.on_opened
    has_opened = asyncio.Event()

    def cancel_on_open(connection: Connection) -> None:
        original_on_opened(connection)
        if greeted:
            connection.data_received(handshake.encode(Hello(other)))
            assert connection.is_identified
        has_opened.set()
        attempt.cancel()

    transport.on_opened = cancel_on_open  # type: ignore[method-assign]
    try:
        with contextlib.suppress(asyncio.CancelledError):
            await attempt
        assert has_opened.is_set()
        assert not transport.connections, "only peers without a connection are retried"
        async with asyncio.timeout(5):
            await transport.close()
    finally:
        listening.close()


@pytest.mark.parametrize("greeted", [False, True])
@pytest.mark.parametrize("loop", [new_idle_time_loop, uvloop.new_event_loop])
def test_an_attempt_cancelled_while_it_connects_leaves_no_connection(loop: object, greeted: bool) -> None:
    with asyncio.Runner(loop_factory=loop) as runner:  # type: ignore[arg-type]
        runner.run(cancel_while_connecting(greeted))


async def _intrude(port: int, data: bytes) -> None:
    """Send `data` as an unknown client, and reconnect whenever the connection is closed."""
    loop = asyncio.get_running_loop()
    while True:
        with socket.socket() as sock, contextlib.suppress(ConnectionError):
            sock.setblocking(False)
            await loop.sock_connect(sock, ("127.0.0.1", port))
            await loop.sock_sendall(sock, data)
            await loop.sock_recv(sock, 1000)


async def _connect_among_intruders(contexts: dict[str, PeerTlsContexts] | None) -> None:
    a, b = (network_of(name, contexts[name] if contexts else None) for name in ("a", "b"))
    await a.start()
    port = int(a.identity.address.rpartition(":")[2])
    # The clients send nothing, half a TLS handshake, or half a frame.
    pieces = (b"", b"\x16\x03\x01\x02", wire.LENGTH_PREFIX.pack(1000))
    intruders = [
        asyncio.create_task(_intrude(port, data)) for data in pieces for _ in range(limits.MAX_OPEN_HANDSHAKES)
    ]
    try:
        b.add_peer("a", a.identity.address)
        await b.start()
        await until(lambda: "b" in a.connections and "a" in b.connections)
    finally:
        for intruder in intruders:
            intruder.cancel()
        await asyncio.gather(*intruders, return_exceptions=True)
        await a.close()
        await b.close()


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("loop", [new_idle_time_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_a_peer_connects_while_unknown_clients_flood_the_port(loop: object, secure: bool, tmp_path: Path) -> None:
    authority = CertificateAuthority.create(CLUSTER)
    contexts = {
        name: PeerTlsContexts(*peer_files(tmp_path / name, authority, name, directory=f"directory-of-{name}"))
        for name in "ab"
    }
    with asyncio.Runner(loop_factory=loop) as runner:  # type: ignore[arg-type]
        runner.run(_connect_among_intruders(contexts if secure else None))


def dial_a_dead_host(*, is_observer: bool, seconds: float, then: Callable[[TcpNetwork], None]) -> list[float]:
    """Return the times of the attempts to connect, during `seconds` and for one second after a call of `then`."""
    times: list[float] = []

    async def main() -> None:
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        network = network_of("b")

        async def fail(name: str) -> None:
            times.append(loop.time() - started_at)

        network._connect = fail  # type: ignore[method-assign]
        network._listener.is_observer = lambda name: is_observer and name == "a"  # type: ignore[method-assign]
        network.add_peer("a", "127.0.0.1:9")
        dialing = asyncio.create_task(network._stay_connected("a"))
        await asyncio.sleep(seconds)
        then(network)
        await asyncio.sleep(1.0)
        dialing.cancel()

    run_virtually(main)
    return times


@pytest.mark.parametrize(("is_observer", "max_attempts"), [(True, 40), (False, 850)])
def test_a_dead_host_is_dialed_ever_more_rarely(is_observer: bool, max_attempts: int) -> None:
    times = dial_a_dead_host(is_observer=is_observer, seconds=3600, then=lambda network: None)
    assert len(times) <= max_attempts
    assert times[-1] > 3000


def test_a_voter_is_dialed_often_during_a_short_outage() -> None:
    times = dial_a_dead_host(is_observer=False, seconds=7, then=lambda network: None)
    assert max(later - earlier for earlier, later in itertools.pairwise(times)) <= 0.61


def test_a_new_address_is_dialed_at_once() -> None:
    times = dial_a_dead_host(is_observer=True, seconds=3600, then=lambda network: network.add_peer("a", "127.0.0.2:9"))
    assert times[-1] >= 3600
