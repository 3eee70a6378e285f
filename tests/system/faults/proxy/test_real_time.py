"""Tests of the leases and delays of a real proxy process, measured by a client's clock."""

import asyncio
import contextlib
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.errors import FaultRefused, ProxyUnavailable
from raftchaos.measurements.traffic_bucket import RequestTotals, decode_totals
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.spec.proxy_spec import FaultSpec
from raftchaos.proxy.toxics.hash_random import draw
from tests.support.faults.proxy_reverts import revert
from tests.support.proxy.process_driver import (
    ProxyProcessDriver,
    boot_time,
    connected,
    is_listening,
    request,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.timing, pytest.mark.usefixtures("closing_connections")]


@pytest.mark.parametrize("proxy", ["web", "echo"])
@pytest.mark.gate
async def test_a_delay_on_a_kept_connection_ends_with_its_lease(world: ProxyProcessDriver, proxy: str) -> None:
    """On such a connection, the delayed message waits outside the engine."""
    reader, writer = await world.connect(proxy)
    message = request("GET", "/") if proxy == "web" else b"\x00hello"
    writer.write(message)
    first = await reader.read(1000)
    end = boot_time() + 0.5
    run = await world.inject("latency", proxy, latencyMs=30_000, lease=0.5)
    writer.write(message)
    assert await asyncio.wait_for(reader.read(1000), 10) == first
    assert boot_time() >= end
    assert (await world.process.revert(run))["affected"] == 1


@pytest.mark.gate
async def test_lease_expiry_ends_all_faults_without_a_message(world: ProxyProcessDriver) -> None:
    """Without any control message, a delayed request is released and new requests are unaffected."""
    slow = await world.inject("latency", latencyMs=30_000, lease=0.5)
    end = boot_time() + 0.5
    error = await world.inject("http_error", "echo", lease=0.5)
    status, _ = await asyncio.wait_for(world.get(), 5)
    assert status == 200
    assert end - 0.1 <= boot_time() < end + 1
    start = boot_time()
    assert (await world.get())[0] == 200
    assert boot_time() - start < 5
    effects = await world.process.effects()
    assert effects[slow]["affected"] == 1
    assert effects[error]["affected"] == 0


@pytest.mark.gate
async def test_a_lease_that_has_ended_is_not_extended(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error", lease=0.2)
    await asyncio.sleep(await lease_end(world) - boot_time() + 0.05)
    world.process.set_lease(boot_time() + 60)
    assert (await world.get())[0] == 200
    with pytest.raises(FaultRefused, match="has already ended"):
        await world.process.inject(FaultSpec(run, "http_error", "web", {}, 7, boot_time() + 60))
    with pytest.raises(FaultRefused, match="lease ended"):
        await world.inject("http_error", lease=-1)
    await world.inject("http_error")
    assert (await world.get())[0] == 503


async def lease_end(world: ProxyProcessDriver) -> float:
    client = world.process._client
    assert client is not None
    return (await client.hello()).lease_end


@pytest.mark.gate
async def test_a_renewed_lease_keeps_faults_active(world: ProxyProcessDriver) -> None:
    await world.inject("http_error", lease=0.3)
    end = boot_time() + 1
    while boot_time() < end:
        world.process.set_lease(boot_time() + 0.3)
        assert (await world.get())[0] == 503
    while (await world.get())[0] == 503:
        assert boot_time() < end + 1


@pytest.mark.gate
async def test_a_frozen_main_process_does_not_block_the_proxy(world: ProxyProcessDriver) -> None:
    """A stopped control client delays neither traffic, nor other clients, nor the expiry of its lease."""
    code = (
        "import sys, time; from pathlib import Path; from raftchaos.proxy.control import protocol\n"
        "end = time.clock_gettime(time.CLOCK_BOOTTIME) + 1.0\n"
        "fault = dict(key='r', fault='http_error', proxy='web', parameters={}, seed=1, leaseEnd=end)\n"
        "protocol.call_all(Path(sys.argv[1]), [dict(operation='hello', argument='main'), "
        "dict(operation='inject', argument=fault)])\n"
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
        start = boot_time()
        while (await world.get())[0] == 503:
            assert boot_time() < start + 3
            await asyncio.sleep(0.02)
        effect = await asyncio.to_thread(revert, world.process.socket_path, "r")
        assert isinstance(effect, dict)
        assert effect["affected"] >= 1
    finally:
        child.kill()
        await child.wait()


@pytest.mark.parametrize(("direction", "min_seconds"), [("downstream", 0.1), ("upstream", 0.1), ("both", 0.2)])
async def test_latency_adds_the_configured_delay(world: ProxyProcessDriver, direction: str, min_seconds: float) -> None:
    run = await world.inject("latency", latencyMs=100, direction=direction)
    start = boot_time()
    assert (await world.get())[0] == 200
    assert min_seconds <= boot_time() - start < 3 * min_seconds
    effect = await world.process.revert(run)
    assert effect["affected"] == effect["requests"] == effect["connections"] == 1
    assert effect["delayedMs"] == round(min_seconds * 1000)
    start = boot_time()
    await world.get()
    assert boot_time() - start < 0.1


async def test_latency_keeps_order_and_throughput(world: ProxyProcessDriver) -> None:
    """Eight megabytes are delayed by 100 ms in total, not per chunk, and arrive in order."""
    run = await world.inject("latency", "echo", latencyMs=100)
    data = random.Random(1).randbytes(8 * 1024 * 1024)
    reader, writer = await world.connect("echo")
    start = boot_time()
    writer.write(data)
    writer.write_eof()
    assert await reader.read(-1) == data
    assert 0.1 <= boot_time() - start < 3
    assert (await world.process.revert(run))["bytes"] == len(data)


async def test_reset_peer_waits_and_affects_its_share_of_connections(world: ProxyProcessDriver) -> None:
    run = await world.inject("reset_peer", "echo", probability=0.5, afterMs=200, seed=5)
    outcomes = []
    for _ in range(12):
        reader, writer = await world.connect("echo")
        writer.write(b"x")
        assert await reader.read(1) == b"x", "it lives until then"
        outcomes.append(asyncio.ensure_future(reader.read(1)))
    hit = [draw(5, number) < 0.5 for number in range(12)]
    done, _ = await asyncio.wait(outcomes, timeout=2)
    assert [outcome in done for outcome in outcomes] == hit
    assert all(isinstance(outcome.exception(), ConnectionResetError) for outcome in done)
    assert (await world.process.revert(run))["affected"] == sum(hit)
    for outcome in outcomes:
        outcome.cancel()


async def test_two_faults_compose_and_end_independently(world: ProxyProcessDriver) -> None:
    slow = await world.inject("latency", latencyMs=150)
    error = await world.inject("http_error")
    start = boot_time()
    assert (await world.get())[0] == 503
    assert boot_time() - start >= 0.15
    await world.process.revert(slow)
    start = boot_time()
    assert (await world.get())[0] == 503
    assert boot_time() - start < 0.15
    await world.process.revert(error)
    assert (await world.get())[0] == 200


async def test_a_refusing_port_reports_failures_while_clients_keep_trying(world: ProxyProcessDriver) -> None:
    """The kernel does not report refusals, so earlier arrivals serve as an estimate for the clients that still try."""
    history: list[RequestTotals] = []

    def poll() -> list[RequestTotals]:
        history.extend(decode_totals(bucket) for bucket in world.process.take_buckets())
        return history

    async def keep_connecting() -> None:
        while True:
            with contextlib.suppress(ConnectionError):
                reader, writer = await world.connect("echo")
                writer.write(b"\0binary")
                await reader.read(1)
                writer.close()
            await asyncio.sleep(0.02)

    clients = asyncio.create_task(keep_connecting())
    await until(lambda: sum(totals.requests > 10 for totals in poll()) >= 2)
    run = await world.inject("connection_refused", proxy="echo")
    history.clear()
    await until(lambda: sum(totals.errors > 10 for totals in poll()) >= 3)
    clients.cancel()
    await world.process.revert(run)
    history.clear()
    await until(lambda: [totals.requests for totals in poll()[1:]] == [0, 0])


async def test_an_orphaned_process_exits_after_its_timeout(tmp_path: Path) -> None:
    socket_path = tmp_path / "proxy.sock"
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "raftchaos.proxy", "--socket", socket_path, "--orphan-seconds", "2"
    )
    await until(lambda: is_listening(socket_path))
    async with connected(socket_path) as main:
        await main.hello()
        with pytest.raises(TimeoutError):  # The process stays as long as a main process is connected.
            await asyncio.wait_for(child.wait(), 3)
    async with connected(socket_path) as reaper:
        await reaper.hello(role="reaper")
        await until(lambda: child.returncode is not None)
    assert child.returncode == 0
    with pytest.raises(ProxyUnavailable):
        await ProxyClient.connect(socket_path)
