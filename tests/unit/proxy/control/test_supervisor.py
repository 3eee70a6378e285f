"""Tests of how the main process starts, replaces and adopts the proxy process."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.inherited import recall_orphan
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.proxy.process_driver import (
    ProxyProcessDriver,
    boot_time,
    is_listening,
    read_response,
    request,
)
from tests.support.waiting import until


@pytest.fixture
def forked_proxies() -> None:
    """Override the fixture of this name, because these tests are about how the supervisor starts its processes."""


@pytest.mark.usefixtures("frequent_pings")
@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_lost_process_is_replaced_with_its_ports_and_faults(
    world: ProxyProcessDriver, signal_number: signal.Signals
) -> None:
    run = await world.inject("http_error")
    assert (await world.get())[0] == 503
    before = (await world.process.effects())[run]["affected"]
    old_pid = world.process.pid
    await world.lose_process(signal_number)
    # The port is still open, so the connection waits for the next process.
    reader, writer = await world.connect()
    await until(lambda: world.process.ready)
    assert world.process.pid != old_pid
    writer.write(request("GET", "/"))
    assert (await read_response(reader))[0] == 503
    assert world.process.restarts == 1
    assert (await world.process.revert(run))["affected"] == before + 1
    assert (await world.get())[0] == 200


async def test_faults_of_a_lost_process_count_as_reverted(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error")
    await world.lose_process(signal.SIGKILL)
    await world.process.revert(run)
    await until(lambda: world.process.ready)
    assert (await world.get())[0] == 200


async def test_stopping_during_a_call_ends_the_process_at_once(process: ProxySupervisor) -> None:
    assert process.pid is not None
    os.kill(process.pid, signal.SIGSTOP)
    process.set_lease(boot_time() + 60)
    await asyncio.sleep(0.05)  # The call that sets the lease is now waiting for its response.
    stopping = asyncio.create_task(process.stop())
    await asyncio.sleep(0.05)
    os.kill(process.pid, signal.SIGCONT)
    async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT / 2):
        await stopping


BUSY_PROXY_SCRIPT = """
import sys, time
from raftchaos.proxy import __main__
from raftchaos.proxy.control import server

def cells(self, argument: None, fds):
    began = time.process_time()
    while time.process_time() - began < 0.7:
        pass
    return answer(self, argument, fds)

answer, server.ControlServer._do_cells = server.ControlServer._do_cells, cells
sys.exit(__main__.main())
"""


@pytest.mark.usefixtures("frequent_pings")
async def test_a_process_that_is_busy_is_not_replaced(socket_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    child = subprocess.Popen([sys.executable, "-c", BUSY_PROXY_SCRIPT, "--socket", str(socket_path)])  # noqa: ASYNC220
    process = ProxySupervisor(socket_path, SystemClock())
    try:
        await until(lambda: is_listening(socket_path))
        await process.start()
        assert process.pid == child.pid
        assert ProxyClient.call.__kwdefaults__ is not None
        monkeypatch.setitem(ProxyClient.call.__kwdefaults__, "timeout", 0.2)
        checks = []
        is_hung = ProxyProcessHandle.is_hung
        monkeypatch.setattr(
            ProxyProcessHandle, "is_hung", lambda child, cpu_used: checks.append(cpu_used) or is_hung(child, cpu_used)
        )
        await until(lambda: len(checks) >= 2)
        assert (process.pid, process.restarts) == (child.pid, 0)
    finally:
        await process.stop(shutdown=False)  # The busy process would not get the request in time.
        child.kill()
        child.wait()


async def test_a_process_whose_socket_was_deleted_is_recalled_and_adopted(socket_path: Path, tmp_path: Path) -> None:
    first = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
    await first.start()
    async with ProxyProcessDriver.open(first) as driver:
        reader, writer = await driver.connect()
        pid = first.pid
        await first.stop(shutdown=False)
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 200
        await asyncio.to_thread(socket_path.unlink)
        assert await asyncio.to_thread(recall_orphan, socket_path) == []
        driver.process = second = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
        await second.start()
        assert second.pid == pid
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 200
        await second.stop()


async def test_a_new_main_process_adopts_the_running_proxy(socket_path: Path, tmp_path: Path) -> None:
    """The proxy keeps relaying and keeps its ports. The next main process reverts its predecessor's faults."""
    first = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
    await first.start()
    async with ProxyProcessDriver.open(first) as driver:
        run = await driver.inject("http_error")
        reader, writer = await driver.connect()
        pid = first.pid
        await first.stop(shutdown=False)
        for sock in driver.sockets.values():
            sock.close()
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 503, "the proxy keeps working without a main process"
        driver.process = second = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "log")
        await second.start()
        assert second.pid == pid
        assert set(await second.proxies()) == {"web", "echo"}
        sockets = await second.take_sockets()
        assert sockets["web"].getsockname()[1] == driver.ports["web"]
        for name, spec in (await second.proxies()).items():
            await second.add_proxy(ProxySpec(name, spec.listen, spec.upstream), sockets[name])
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 200
        assert (await second.effects())[run]["affected"] == 1
        os.kill(pid, signal.SIGKILL)
        await until(lambda: not second.ready)
        await until(lambda: second.ready)
        assert (await driver.get())[0] == 200, "the sockets that were taken over serve the next process"
        for sock in sockets.values():
            sock.close()
        await second.stop()


@pytest.mark.usefixtures("frequent_pings")
async def test_log_records_of_the_proxy_are_forwarded_to_the_main_process(
    world: ProxyProcessDriver, caplog: pytest.LogCaptureFixture
) -> None:
    """The proxy outlives the main process, so it must never block on a reader of its log."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client:
        client.connect(world.process.socket_path)
        client.sendall(b"\xff" * 64)
        await until(
            lambda: any("closing a control connection after an error" in record.message for record in caplog.records)
        )
    (warning,) = (
        record for record in caplog.records if "closing a control connection after an error" in record.message
    )
    assert (warning.levelname, getattr(warning, "component", "")) == ("WARNING", "proxy")


async def test_the_first_proxies_start_one_process_and_lose_no_early_client(socket_path: Path) -> None:
    process = ProxySupervisor(socket_path, SystemClock())
    upstream = await asyncio.start_server(lambda reader, writer: (writer.write(b"hi"), writer.close())[1], "127.0.0.1")
    upstream_address = f"127.0.0.1:{upstream.sockets[0].getsockname()[1]}"
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        await process.start(on_first_use=True)
        try:
            assert (await process.proxies(), await process.types_and_proxies(), await process.stats()) == ({}, {}, {})
            await until(process.take_buckets)  # Health probes and assertions take their samples with each bucket.
            assert (process.ready, process.pid) == (True, None)
            reader, writer = await asyncio.open_connection(*first.getsockname())
            await asyncio.gather(
                *(
                    process.add_proxy(ProxySpec(name, f"127.0.0.1:{sock.getsockname()[1]}", upstream_address), sock)
                    for name, sock in (("first", first), ("second", second))
                )
            )
            assert await reader.read() == b"hi"
            writer.close()
            assert (set(await process.proxies()), process.restarts) == ({"first", "second"}, 0)
        finally:
            await process.stop()
            upstream.close()


async def test_a_stop_ends_a_first_process_that_is_still_starting(socket_path: Path) -> None:
    process = ProxySupervisor(socket_path, SystemClock())
    await process.start(on_first_use=True)
    starting = asyncio.create_task(process.ensure_started())
    await until(lambda: process.pid)
    child = psutil.Process(process.pid)
    await process.stop()
    await starting
    assert not child.is_running()
