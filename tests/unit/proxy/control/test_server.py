"""Tests of the proxy's control socket: permissions, ordering of calls, and rejected requests."""

import asyncio
import os
import random
import signal
import socket
import stat
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused, HostEnvironmentError, ProxyUnavailable, Refused
from raftchaos.common.identity.unix_socket import is_listening
from raftchaos.common.records.record import to_plain
from raftchaos.common.records.wire import encode
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control import protocol as control_protocol
from raftchaos.proxy.control.server import open_control_socket
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.proxy.process_driver import ProxyProcessDriver, boot_time, connected, listener
from tests.support.waiting import until


async def test_a_cancelled_call_does_not_affect_other_calls(process: ProxySupervisor, socket_path: Path) -> None:
    assert process.pid is not None
    async with connected(socket_path) as client:
        await client.hello()
        os.kill(process.pid, signal.SIGSTOP)
        calls = [asyncio.create_task(client.effects()) for _ in range(3)]
        await asyncio.sleep(0.05)
        calls[1].cancel()  # This call is still queued.
        await asyncio.sleep(0.05)
        os.kill(process.pid, signal.SIGCONT)
        assert await calls[0] == await calls[2] == {}
        os.kill(process.pid, signal.SIGSTOP)
        calls = [asyncio.create_task(client.effects()) for _ in range(2)]
        await asyncio.sleep(0.05)
        calls[0].cancel()  # This call is waiting for its response.
        await asyncio.sleep(0.05)
        os.kill(process.pid, signal.SIGCONT)
        assert await calls[1] == {}
        assert not client.is_closed


async def test_time_in_the_queue_does_not_count_toward_a_call_timeout(
    process: ProxySupervisor, socket_path: Path
) -> None:
    assert process.pid is not None
    async with connected(socket_path) as client:
        os.kill(process.pid, signal.SIGSTOP)
        first = asyncio.create_task(client.call("effects"))
        await asyncio.sleep(0)
        second = asyncio.create_task(client.call("effects", timeout=0.2))
        await asyncio.wait([second], timeout=0.5)
        os.kill(process.pid, signal.SIGCONT)
        assert await first == await second == {}


async def test_the_control_socket_is_private_and_exclusive(process: ProxySupervisor, socket_path: Path) -> None:
    assert stat.S_IMODE(os.stat(socket_path).st_mode) == 0o600
    with pytest.raises(HostEnvironmentError, match="another proxy process is running"):
        open_control_socket(socket_path)
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "raftchaos.proxy", "--socket", socket_path, stderr=subprocess.DEVNULL
    )
    assert await asyncio.wait_for(child.wait(), 20) == HostEnvironmentError.spec.exit_code
    assert process.ready


def test_a_stale_socket_is_replaced_and_a_foreign_file_is_not(tmp_path: Path) -> None:
    path = tmp_path / "proxy.sock"
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))
    open_control_socket(path).close()
    path.unlink()
    path.write_text("mine")
    with pytest.raises(HostEnvironmentError, match="is not a socket"):
        open_control_socket(path)
    assert path.read_text() == "mine"


async def test_a_socket_may_have_a_path_that_is_too_long_for_the_kernel(tmp_path: Path) -> None:
    path = tmp_path / ("x" * 200) / "proxy"
    path.parent.mkdir()
    process = ProxySupervisor(path, SystemClock())
    await process.start()
    try:
        assert is_listening(path)
        assert control_protocol.call_all(path, [{"operation": "hello"}])[0]["pid"] == process.pid
    finally:
        await process.stop()
    assert not is_listening(path)


GARBAGE = {
    "a huge frame": struct.pack(">I", 1 << 31),
    "an empty frame": struct.pack(">I", 0),
    "no msgpack": struct.pack(">I", 4) + b"\xc1\xc1\xc1\xc1",
    "not a map": struct.pack(">I", 1) + b"\x01",
    "a pickle": b"\x80\x04\x95" + b"x" * 100,
    "half a frame": struct.pack(">I", 100) + b"x",
    "no number": encode({"operation": "hello"}),
    "depth": struct.pack(">I", 100_000) + b"\x91" * 100_000,
    "random": random.Random(1).randbytes(5000),
}


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
async def test_garbage_on_the_control_socket_closes_that_connection_only(
    process: ProxySupervisor, garbage: bytes
) -> None:
    reader, writer = await asyncio.open_unix_connection(process.socket_path)
    writer.write(garbage)
    writer.write_eof()
    assert await asyncio.wait_for(reader.read(), limits.CONTROL_CALL_TIMEOUT + 5) == b""
    writer.close()
    assert await process.effects() == {}
    assert process.restarts == 0


async def test_invalid_requests_are_refused(world: ProxyProcessDriver, socket_path: Path) -> None:
    async with connected(socket_path) as client:
        valid_spec = FaultSpec("r", "latency", "web", {}, 1, boot_time() + 60)
        spec = to_plain(valid_spec)
        proxy = {"name": "x", "listen": "127.0.0.1:1", "upstream": "127.0.0.1:2"}
        invalid_calls = [
            ("fly", None, "not an operation of the proxy process"),
            ("lease", {"end": "soon"}, r"Expected `float`, got `str` - at `\$.end`"),
            ("lease", {"end": float("nan")}, r"Expected `float` .* at `\$.end`"),
            ("lease", {"end": 1.0, "lease": "cat"}, r"node\|main.* at `\$.lease`"),
            ("revert", None, "Expected `array`, got `null`"),
            ("set_faults", 1, "Expected `array`, got `int`"),
            ("set_faults", [{}], "missing required field `key`"),
            ("inject", {**spec, "seed": "x"}, r"Expected `int`, got `str` - at `\$.seed`"),
            ("inject", {**spec, "fault": "meteor"}, "not a proxy fault"),
            ("inject", {**spec, "proxy": "nowhere"}, "no proxy 'nowhere'"),
            ("inject", {**spec, "parameters": {"latencyMs": -5}}, r"latency: Expected .* at `\$.latencyMs`"),
            ("inject", {**spec, "leaseEnd": 1.0}, "lease ended"),
            ("add_proxy", proxy, "0 file descriptors"),
            ("add_proxy", {**proxy, "upstream": "127.0.0.1"}, "expected HOST:PORT"),
        ]
        for operation, argument, message in invalid_calls:
            with pytest.raises(Refused, match=message):
                await client.call(operation, argument)
        with socket.socket() as unbound, pytest.raises(Refused, match="not a listening TCP socket"):
            await client.call_with_fds("add_proxy", proxy, str, [unbound.fileno()])
        with pytest.raises(Refused, match="different settings"), listener() as sock:
            await world.process.add_proxy(ProxySpec("web", "127.0.0.1:1", "127.0.0.1:2"), sock)
        await client.inject(valid_spec)
        await client.inject(valid_spec)
        with pytest.raises(FaultRefused, match=r"at `\$.latencyMs`"):
            await client.inject(FaultSpec("r", "latency", "web", {"latencyMs": -5}, 1, boot_time() + 60))
        assert (await client.hello()).faults == ["r"]
    assert (await world.get())[0] == 200


async def test_a_fault_reverted_during_injection_is_not_restored_after_a_restart(world: ProxyProcessDriver) -> None:
    injection = asyncio.create_task(
        world.process.inject(FaultSpec("amid", "http_error", "web", {}, 1, boot_time() + 60))
    )
    await asyncio.sleep(0)  # Let the task send its request.
    await world.process.revert("amid")
    await injection
    os.kill(world.process.pid, signal.SIGKILL)
    await until(lambda: world.process.restarts == 1)
    assert await world.process.types_and_proxies() == {}


async def test_the_whole_table_can_be_replaced(world: ProxyProcessDriver, socket_path: Path) -> None:
    def spec(run: str, **fields: object) -> FaultSpec:
        values = {"fault": "http_error", "proxy": "web", "parameters": {}, "seed": 1, "lease_end": boot_time() + 60}
        return FaultSpec(run, **{**values, **fields})  # type: ignore[arg-type]

    async with connected(socket_path) as client:
        retained = spec("a")
        refused = await client.set_faults([retained, spec("b", proxy="echo"), spec("c", fault="?")])
        assert refused == {"c": f"'?' is not a proxy fault, expected one of {', '.join(sorted(FAULTS))}"}
        assert (await world.get())[0] == 503
        assert await client.set_faults([retained]) == {}
        assert (await world.get())[0] == 503
        assert (await client.effects())["a"]["affected"] == 2, "a fault that stays keeps its counters"
        assert "lease ended" in (await client.set_faults([spec("d", lease_end=boot_time() - 1)]))["d"]
        assert (await client.hello()).faults == []
        assert await client.set_faults([spec("a")]) == {"a": "a has already ended and cannot be injected again"}
        await client.forget("a")
        assert "a" not in await client.effects()


def test_the_blocking_client_reports_a_missing_process(tmp_path: Path) -> None:
    with pytest.raises(ProxyUnavailable) as caught:
        control_protocol.call_all(tmp_path / "none.sock", [{"operation": "hello"}])
    assert caught.value.details["gone"] is True


def test_the_module_that_the_reaper_uses_imports_nothing_heavy() -> None:
    code = "import sys, raftchaos.proxy.control.protocol; print(*[m for m in sys.modules])"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"asyncio", "httptools", "uvloop", "pydantic", "ssl"} & set(loaded)
