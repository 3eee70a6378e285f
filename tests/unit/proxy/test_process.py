"""The proxy process and its main: start, loss, adoption, and everything that is said between them."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.clock import SystemClock
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.errors import ProxyUnavailable
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.supervisor import ProxyProcessHandle, ProxySupervisor
from tests.support.proxy.process_driver import ProxyProcessDriver, boot_time, connected, read_response, request, revert
from tests.support.waiting import until


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_lost_process_is_replaced_with_its_ports_and_faults(
    world: ProxyProcessDriver, number: signal.Signals
) -> None:
    run = await world.inject("http_error")
    assert (await world.get())[0] == 503
    before = (await world.process.effects())[run]["touched"]
    old = world.process.pid
    os.kill(old, number)
    await until(lambda: not world.process.ready)
    reader, writer = await world.connect()  # the port is still there: the connection waits for the next process
    await until(lambda: world.process.ready)
    assert world.process.pid != old
    writer.write(request("GET", "/"))
    assert (await read_response(reader))[0] == 503
    assert world.process.restarts == 1
    assert (await world.process.revert(run))["touched"] == before + 1
    assert (await world.get())[0] == 200


async def test_faults_of_a_lost_process_count_as_reverted(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error")
    os.kill(world.process.pid, signal.SIGKILL)
    await until(lambda: not world.process.ready)
    await world.process.revert(run)
    await until(lambda: world.process.ready)
    assert (await world.get())[0] == 200


async def test_a_stop_amid_a_call_ends_the_process_at_once(process: ProxySupervisor) -> None:
    assert process.pid is not None
    os.kill(process.pid, signal.SIGSTOP)
    process.set_lease(boot_time() + 60)
    await asyncio.sleep(0.05)  # the call that tells it waits for its answer
    stopping = asyncio.create_task(process.stop())
    await asyncio.sleep(0.05)
    os.kill(process.pid, signal.SIGCONT)
    async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT / 2):
        await stopping


BUSY = """
import sys, time
from raftchaos.proxy import __main__
from raftchaos.proxy.control import server

def cells(self, what: None, fds):
    began = time.process_time()
    while time.process_time() - began < 0.7:
        pass
    return answer(self, what, fds)

answer, server.ControlServer._do_cells = server.ControlServer._do_cells, cells
sys.exit(__main__.main())
"""


def listens(path: Path) -> bool:
    """The file of a socket is there a little earlier."""
    with socket.socket(socket.AF_UNIX) as asking:
        return asking.connect_ex(str(path)) == 0


async def test_a_process_that_is_busy_is_not_replaced(socket_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    child = subprocess.Popen([sys.executable, "-c", BUSY, "--socket", str(socket_path)])  # noqa: ASYNC220
    process = ProxySupervisor(socket_path, SystemClock())
    try:
        await until(lambda: listens(socket_path))
        await process.start()
        assert process.pid == child.pid
        assert ProxyClient.call.__kwdefaults__ is not None
        monkeypatch.setitem(ProxyClient.call.__kwdefaults__, "timeout", 0.2)
        monkeypatch.setattr(limits, "CONTROL_PING_INTERVAL", 0.05)
        looks = []
        hangs = ProxyProcessHandle.is_hung
        monkeypatch.setattr(ProxyProcessHandle, "is_hung", lambda child, used: looks.append(used) or hangs(child, used))
        await until(lambda: len(looks) >= 2)
        assert (process.pid, process.restarts) == (child.pid, 0)
    finally:
        await process.stop()
        child.kill()
        child.wait()


async def test_main_dies_and_the_next_one_adopts(socket_path: Path, tmp_path: Path) -> None:
    """The proxy goes on relaying, keeps its ports, and what the dead main wanted is off under the next."""
    first = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
    await first.start()
    async with ProxyProcessDriver.open(first) as world:
        run = await world.inject("http_error")
        reader, writer = await world.connect()
        pid = first.pid
        await first.stop(shutdown=False)
        for sock in world.sockets.values():
            sock.close()
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 503, "it goes on without main"
        world.process = second = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
        await second.start()
        assert second.pid == pid
        assert set(await second.proxies()) == {"web", "echo"}
        taken = await second.take_sockets()
        assert taken["web"].getsockname()[1] == world.ports["web"]
        for name, spec in (await second.proxies()).items():
            await second.add_proxy(ProxySpec(name, spec.listen, spec.upstream), taken[name])
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 200
        assert (await second.effects())[run]["touched"] == 1
        os.kill(pid, signal.SIGKILL)
        await until(lambda: not second.ready)
        await until(lambda: second.ready)
        assert (await world.get())[0] == 200, "the sockets that were taken over serve the next process"
        for sock in taken.values():
            sock.close()
        await second.stop()


async def test_a_process_of_another_release_makes_room(socket_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = ProxySupervisor(socket_path, SystemClock())
    await first.start()
    async with ProxyProcessDriver.open(first) as world:
        pid = first.pid
        await first.stop(shutdown=False)
        monkeypatch.setattr("raftchaos.proxy.control.supervisor.VERSION", "999")
        world.process = second = ProxySupervisor(socket_path, SystemClock())
        await second.start()
        assert second.pid != pid
        for name, sock in (await second.take_sockets()).items():
            server = world.upstreams[name]
            await second.add_proxy(ProxySpec(name, f"127.0.0.1:{world.ports[name]}", server), sock)
            world.sockets[name].close()
            world.sockets[name] = sock  # type: ignore[assignment]
        assert (await world.get())[0] == 200
        await second.stop()


async def test_a_frozen_main_does_not_matter(world: ProxyProcessDriver) -> None:
    """A controlling client that is stopped holds up neither traffic, nor other clients, nor the end of its lease."""
    code = (
        "import sys, time; from pathlib import Path; from raftchaos.proxy.control import protocol\n"
        "end = time.clock_gettime(time.CLOCK_BOOTTIME) + 1.0\n"
        "fault = dict(key='r', fault='http_error', proxy='web', parameters={}, seed=1, leaseEnd=end)\n"
        "protocol.call_all(Path(sys.argv[1]), [dict(operation='hello', argument='main'), dict(operation='inject', argument=fault)])\n"
        "print('ready', flush=True); time.sleep(60)\n"
    )
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, world.process.socket_path, stdout=subprocess.PIPE
    )
    assert child.stdout is not None
    assert await asyncio.wait_for(child.stdout.readline(), 10) == b"ready\n"
    child.send_signal(signal.SIGSTOP)
    try:
        assert (await world.get())[0] == 503
        begin = boot_time()
        while (await world.get())[0] == 503:
            assert boot_time() < begin + 3
            await asyncio.sleep(0.02)
        effect = await asyncio.to_thread(revert, world.process.socket_path, "r")
        assert isinstance(effect, dict)
        assert effect["touched"] >= 1
    finally:
        child.kill()
        await child.wait()


def is_listening(path: Path) -> bool:
    """Whether a Unix socket takes connections. Its file exists a moment earlier."""
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


async def test_a_process_without_main_ends_after_its_time(socket_path: Path) -> None:
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "raftchaos.proxy", "--socket", socket_path, "--orphan-seconds", "2"
    )
    await until(lambda: is_listening(socket_path))
    async with connected(socket_path) as main:
        await main.hello()
        with pytest.raises(TimeoutError):  # It stays for as long as a main is there.
            await asyncio.wait_for(child.wait(), 3)
    async with connected(socket_path) as reaper:
        await reaper.hello(role="reaper")
        await until(lambda: child.returncode is not None)
    assert child.returncode == 0
    with pytest.raises(ProxyUnavailable):
        await ProxyClient.connect(socket_path)


async def test_what_the_process_says_its_main_says(world: ProxyProcessDriver, caplog: pytest.LogCaptureFixture) -> None:
    """It outlives its main, so it must never wait for somebody who reads its lines."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as stranger:
        stranger.connect(world.process.socket_path)
        stranger.sendall(b"\xff" * 64)
        await until(
            lambda: any("closing a control connection after an error" in record.message for record in caplog.records)
        )
    (said,) = (record for record in caplog.records if "closing a control connection after an error" in record.message)
    assert (said.levelname, getattr(said, "component", "")) == ("WARNING", "proxy")
