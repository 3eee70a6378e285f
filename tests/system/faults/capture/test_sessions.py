"""Tests of capture with a real peer: through `Capture`, the pytest fixture and `raftchaos exec`."""

import asyncio
import contextlib
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from subprocess import PIPE

import pytest

from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.session import Capture
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.client.api_client import Client
from raftchaos.common.errors import NotFound
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.peer.local.local_peer import PeerProcess
from raftchaos.testing.chaos import Chaos
from tests.support.processes.capture_driver import PROGRAM, GreetingServer, ProgramDriver, has_exited
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("closing_connections")

WITHOUT_PIDFD_GETFD = """
import ctypes, os, struct, sys
from raftchaos.common.subprocesses import seccomp

instructions = ((0x20, 0, 0, 0), (0x15, 0, 1, 438), (0x06, 0, 0, 0x0005_0001), (0x06, 0, 0, 0x7FFF_0000))
ctypes.CDLL(None).prctl(38, 1, 0, 0, 0)
seccomp.load_program(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions), 0)
os.execv(sys.argv[1], sys.argv[1:])
"""
"""A wrapper under which `pidfd_getfd` fails with EPERM, as it does in a container."""


@contextlib.asynccontextmanager
async def captured(
    peer: str, program: ProgramDriver, *hosts: str, directory: Path | None = None
) -> AsyncIterator[tuple[Capture, SupervisedProcess]]:
    options = ProcessOptions(directory=directory, stdin=program.stream, stdout=program.stream)
    async with (
        Client([peer]) as client,
        client.temporary_proxies() as proxies,
        Capture(proxies, hosts=hosts) as capture,
    ):
        yield capture, await capture.start(PROGRAM, options)


def exec_command(chaos: Chaos) -> list[str]:
    return [sys.executable, "-m", "raftchaos.cli.main", "exec", "--peer", chaos.peer, "--"]


@contextlib.asynccontextmanager
async def running(command: Sequence[str], program: ProgramDriver) -> AsyncIterator[asyncio.subprocess.Process]:
    process = await asyncio.create_subprocess_exec(
        *command, *PROGRAM, stdin=program.stream, stdout=program.stream, stderr=PIPE, start_new_session=True
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()


async def test_all_addresses_of_a_server_share_one_proxy_and_refuse_when_it_stops(
    chaos: Chaos, program: ProgramDriver, server: GreetingServer
) -> None:
    port = await server.listen()
    attempts = [(host, port, blocks) for host in ("127.0.0.1", "::ffff:127.0.0.1", "::1") for blocks in (True, False)]
    async with captured(chaos.peer, program) as (capture, _):
        assert await program.call("connect", "::1", port) == "ECONNREFUSED"
        await server.listen("::1", port)
        for attempt in attempts:
            assert await program.call("connect", *attempt) == "proxied"
        assert await program.call("connect_datagram", port) == port
        assert server.connection_count == len(attempts)
        server.close()
        for attempt in attempts:
            assert await program.call("connect", *attempt) == "ECONNREFUSED"
        await server.listen("127.0.0.1", port)
        assert await program.call("connect", "127.0.0.1", port) == "proxied"
    assert [dependency.proxy for dependency in capture.dependencies] == [f"localhost:{port}"]
    assert capture.untouched_destinations == ()


async def test_a_unix_socket_is_captured_under_any_path(
    chaos: Chaos, program: ProgramDriver, server: GreetingServer, public: Path
) -> None:
    path = public / "prices.sock"
    async with captured(chaos.peer, program, directory=public) as (capture, _):
        assert await program.call("connect", str(path)) == "ENOENT"
        await server.listen_at_path(path)
        assert await program.call("connect", str(path)) == "proxied"
        assert await program.call("connect", path.name, 0, False) == "proxied"
        assert server.connection_count == 2
    assert [(dependency.proxy, dependency.address) for dependency in capture.dependencies] == [
        ("prices", f"unix:{path}")
    ]


async def test_an_abstract_socket_is_captured(chaos: Chaos, program: ProgramDriver, server: GreetingServer) -> None:
    name = f"\0prices-{os.getpid()}"
    async with captured(chaos.peer, program):
        assert await program.call("connect", name) == "ECONNREFUSED"
        await server.listen_at_path(Path(name))
        assert await program.call("connect", name) == "proxied"


async def test_the_program_itself_and_tunnels_are_untouched(chaos: Chaos, program: ProgramDriver) -> None:
    async with captured(chaos.peer, program) as (capture, _):
        own_port = await program.call("listen")
        tunnel_port = await program.call("start_server_named", "ssh")
        for port in (own_port, own_port, tunnel_port):
            assert await program.call("connect", "127.0.0.1", port) == "direct"
    assert capture.dependencies == ()
    assert [(entry.address, entry.reason, entry.connections) for entry in capture.untouched_destinations] == [
        (f"127.0.0.1:{own_port}", UntouchedReason.OWN_PROCESS, 2),
        (f"127.0.0.1:{tunnel_port}", UntouchedReason.TUNNEL, 1),
    ]


async def test_a_named_tunnel_gets_a_proxy(chaos: Chaos, program: ProgramDriver) -> None:
    async with captured(chaos.peer, program, "localhost"):
        assert await program.call("connect", "127.0.0.1", await program.call("start_server_named", "ssh")) == "proxied"


async def test_a_database_that_the_program_starts_keeps_its_name(chaos: Chaos, program: ProgramDriver) -> None:
    async with captured(chaos.peer, program) as (capture, process):
        for server_count in (1, 2):
            for _ in range(server_count):
                port = await program.call("start_server_named", "redis-server")
                assert await program.call("connect", "127.0.0.1", port) == "proxied"
            await process.restart()
    assert [dependency.proxy for dependency in capture.dependencies] == ["redis", "redis-2"]


async def test_a_configured_proxy_is_used_even_while_a_fault_closes_its_port(
    chaos: Chaos, program: ProgramDriver, server: GreetingServer
) -> None:
    port = await server.listen()
    with chaos.proxy("prices", f"localhost:{port}") as proxy:
        async with captured(chaos.peer, program) as (capture, _):
            assert await program.call("connect", "127.0.0.1", port) == "proxied"
            assert await program.call("connect", proxy.host, proxy.port) == "direct"
            with proxy.connection_refused():
                # The fault resets the first connections, and then closes the port.
                while (result := await program.call("connect", "127.0.0.1", port)) != "ECONNREFUSED":
                    assert result == "ECONNRESET"
            assert await program.call("connect", "127.0.0.1", port) == "proxied"
    assert [dependency.proxy for dependency in capture.dependencies] == [proxy.name]


async def test_connections_go_direct_after_the_peer_has_died(
    program: ProgramDriver, server: GreetingServer, tmp_path: Path
) -> None:
    port = await server.listen()
    peer = PeerProcess("doomed", tmp_path)
    await peer.start()
    try:
        await peer.wait_ready()
        async with captured(peer.listen, program) as (capture, _):
            assert await program.call("connect", "127.0.0.1", port) == "proxied"
            await peer.kill()
            await peer.stop(grace=0)
            assert await program.call("connect", "127.0.0.1", port) == "direct"
            assert await program.call("connect", "127.0.0.1", await server.listen()) == "direct"
        assert {entry.reason for entry in capture.untouched_destinations} == {UntouchedReason.NO_PROXY}
    finally:
        await peer.stop()


def test_the_fixture_injects_faults_at_the_proxies_of_a_command(chaos: Chaos) -> None:
    port = free_port()
    script = f"import socket; socket.create_connection(('127.0.0.1', {port})).recv(1)"
    with socket.create_server(("127.0.0.1", port)), chaos.exec([sys.executable, "-I", "-c", script]) as command:
        with command.proxy(f"localhost:{port}").reset_peer():
            assert command.wait() == 1
        with pytest.raises(NotFound):
            command.proxy("redis", timeout=0.01)


async def test_exec_passes_on_each_signal_once_and_the_exit_code(chaos: Chaos, program: ProgramDriver) -> None:
    async with running(exec_command(chaos), program) as process:
        await program.call("record_signals")
        os.killpg(process.pid, signal.SIGINT)  # A terminal does this.
        await program.call("recorded_signals")
        process.send_signal(signal.SIGUSR1)
        while signal.SIGUSR1 not in (signals := await program.call("recorded_signals")):
            continue
        assert signals == [signal.SIGINT, signal.SIGUSR1]
        process.terminate()
        assert await process.wait() == -signal.SIGTERM


@pytest.mark.parametrize("victim", ["exec", "supervisor"])
async def test_the_program_survives_a_killed_process_of_raftchaos(
    chaos: Chaos, program: ProgramDriver, server: GreetingServer, victim: str
) -> None:
    port = await server.listen()
    async with running(exec_command(chaos), program) as process:
        assert await program.call("connect", "127.0.0.1", port) == "proxied"
        _, supervisor = await program.call("process_ids")
        os.kill(process.pid if victim == "exec" else supervisor, signal.SIGKILL)
        await until(lambda: process.returncode is not None or has_exited(supervisor))
        assert await program.call("connect", "127.0.0.1", port) == "direct"
        program.send("exit_with", 7)
        assert await process.wait() == (-signal.SIGKILL if victim == "exec" else 7)
        await until(lambda: has_exited(supervisor))


async def test_capture_works_without_access_to_the_sockets_of_the_program(
    chaos: Chaos, program: ProgramDriver, server: GreetingServer
) -> None:
    port = await server.listen()
    await server.listen("::1", port)
    async with running([sys.executable, "-c", WITHOUT_PIDFD_GETFD, *exec_command(chaos)], program):
        for host in ("127.0.0.1", "::ffff:127.0.0.1", "::1"):
            assert await program.call("connect", host, port) == "proxied"


async def test_exec_runs_its_program_where_capture_is_unavailable(chaos: Chaos, program: ProgramDriver) -> None:
    async with running([*exec_command(chaos), *exec_command(chaos)], program) as process:
        program.send("exit_with", 7)
        assert await process.wait() == 7
        assert process.stderr is not None
        assert b"cannot capture connections" in await process.stderr.read()
