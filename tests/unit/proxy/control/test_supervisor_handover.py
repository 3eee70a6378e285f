"""Tests of an upgrade: a new proxy process takes over the ports, and the old one keeps its connections."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import ProxyUnavailable
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import decode_start_time, decode_totals
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.inherited import shut_down_inherited
from raftchaos.proxy.control.socket_paths import draining_socket_paths
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.proxy.process_driver import (
    ProxyProcessDriver,
    boot_time,
    close_writer,
)
from tests.support.proxy.upgrades import OldConnection, restart, upgrade
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("frequent_pings")


@pytest.fixture
async def world(socket_path: Path, forked_proxies: None) -> AsyncIterator[ProxyProcessDriver]:
    """A proxy process whose supervisor the test may replace."""
    first = ProxySupervisor(socket_path, SystemClock())
    await first.start()
    async with ProxyProcessDriver.open(first) as driver:
        yield driver
    await driver.process.stop()


@pytest.fixture
async def old(world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch) -> OldConnection:
    """A connection from before an upgrade."""
    connection = await OldConnection.open(world)
    await upgrade(world, monkeypatch)
    return connection


def listens(pid: int | None) -> bool:
    return any(connection.status == psutil.CONN_LISTEN for connection in psutil.Process(pid).net_connections("tcp"))


async def test_the_new_process_accepts_and_the_old_one_ends_with_its_last_connection(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch, socket_path: Path
) -> None:
    old = await OldConnection.open(world)
    await until(lambda: world.process.traffic.requests["2xx"] == 1)
    await upgrade(world, monkeypatch)
    assert (listens(old.pid), listens(world.process.pid)) == (False, True)
    assert (await old.status(), (await world.get())[0]) == (200, 200)
    await close_writer(old.writer)
    await until(lambda: not world.process.draining_pids)
    await until(lambda: not psutil.pid_exists(old.pid))
    assert draining_socket_paths(socket_path) == []
    stats = (await world.process.stats())["web"]
    assert (stats.requests, stats.active) == (3, 0)
    await until(lambda: world.process.traffic.requests["2xx"] == 2)  # The totals began anew with the upgrade.


@pytest.mark.parametrize("is_upgrade", [False, True])
async def test_the_totals_begin_at_zero_with_the_main_process(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch, is_upgrade: bool
) -> None:
    async def count_a_delayed_request() -> None:
        await world.inject("latency", latencyMs=1)
        await OldConnection.open(world)
        await until(lambda: world.process.traffic.requests["2xx"] == 1)
        assert world.process.traffic.injected_delays.count == 1

    await count_a_delayed_request()
    await (upgrade(world, monkeypatch) if is_upgrade else restart(world))
    assert (world.process.traffic.requests["2xx"], world.process.traffic.injected_delays.count) == (0, 0)
    await count_a_delayed_request()


@pytest.mark.parametrize("is_drained", [False, True])
@pytest.mark.parametrize("restarted", ["main process", "proxy process"])
async def test_a_restart_after_an_upgrade_leaves_no_part_of_the_totals(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch, restarted: str, is_drained: bool
) -> None:
    """Prometheus would take such a part for a spike of traffic."""
    old = await OldConnection.open(world)
    await until(lambda: world.process.traffic.requests["2xx"] == 1)
    await upgrade(world, monkeypatch)
    assert (await old.status(), (await world.get())[0]) == (200, 200)
    await until(lambda: world.process.traffic.requests["2xx"] == 2)
    if is_drained:
        await close_writer(old.writer)
        await until(lambda: not world.process.draining_pids)
    if restarted == "main process":
        await restart(world)
    else:
        spec = ProxySpec("web", f"127.0.0.1:{world.ports['web']}", world.upstreams["web"])
        await world.process.add_proxy(spec, world.sockets["web"])  # As a peer does, so that the proxy is restored.
        await world.lose_process(signal.SIGKILL)
    await until(lambda: world.process.traffic.requests["2xx"] == 0)
    await until(lambda: world.process.ready)
    await world.get()
    await until(lambda: world.process.traffic.requests["2xx"] > 0)
    assert world.process.traffic.requests["2xx"] == 1


async def test_no_new_connection_fails_during_an_upgrade(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    for sock in world.sockets.values():  # As after the exit of a main process.
        sock.close()
    upgrading = asyncio.create_task(upgrade(world, monkeypatch))
    statuses = set()
    while not upgrading.done():
        statuses.add((await world.get())[0])
    await upgrading
    assert statuses == {200}


async def test_a_fault_reaches_both_processes_and_counts_in_both(world: ProxyProcessDriver, old: OldConnection) -> None:
    run = await world.inject("http_error")
    assert (await old.status(), (await world.get())[0]) == (503, 503)
    assert (await world.process.effects())[run]["affected"] == 2
    assert (await world.process.revert(run))["affected"] == 2
    assert (await old.status(), (await world.get())[0]) == (200, 200)
    await world.process.forget(run)
    assert await world.process.effects() == {}


async def test_the_old_process_follows_the_lease(world: ProxyProcessDriver, old: OldConnection) -> None:
    await world.inject("http_error", lease=1.0)
    first_end = boot_time() + 1.0
    world.process.set_lease(first_end + 1.5)
    await until(lambda: boot_time() > first_end)
    assert await old.status() == 503
    await until(lambda: boot_time() > first_end + 1.5)
    assert await old.status() == 200


async def test_no_revert_is_confirmed_while_the_old_process_is_frozen(
    world: ProxyProcessDriver, old: OldConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = await world.inject("http_error")
    os.kill(old.pid, signal.SIGSTOP)
    monkeypatch.setitem(ProxyClient.call.__kwdefaults__ or {}, "timeout", 1.0)
    with pytest.raises(ProxyUnavailable):
        await world.process.revert(run)
    assert (await world.get())[0] == 200
    await until(lambda: not world.process.draining_pids)
    await world.process.revert(run)


async def test_the_traffic_of_both_processes_is_in_one_bucket_for_each_second(
    world: ProxyProcessDriver, old: OldConnection
) -> None:
    await old.status()
    await world.get()
    buckets: list[bytes] = []

    def request_count() -> int:
        buckets.extend(world.process.take_buckets())
        return sum(decode_totals(bucket, proxy="web").requests for bucket in buckets)

    await until(lambda: request_count() >= 2)
    starts = [decode_start_time(bucket) for bucket in buckets]
    assert starts == sorted(set(starts))


async def test_refusing_connections_closes_and_reopens_the_port_of_the_new_process(
    world: ProxyProcessDriver, old: OldConnection
) -> None:
    run = await world.inject("connection_refused")
    with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
        await world.get()
    await world.process.revert(run)
    assert ((await world.get())[0], await old.status(), listens(old.pid)) == (200, 200, False)


async def test_later_main_processes_find_every_old_process(
    world: ProxyProcessDriver, old: OldConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    newer = await OldConnection.open(world)
    await upgrade(world, monkeypatch)
    await world.inject("http_error")
    await restart(world)
    assert sorted(world.process.draining_pids) == sorted([old.pid, newer.pid])
    assert (await old.status(), await newer.status()) == (200, 200)
    await world.inject("http_error")
    assert (await old.status(), await newer.status()) == (503, 503)


async def test_an_interrupted_takeover_is_completed(world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    connection = await OldConnection.open(world)

    async def fail(*_: object) -> None:
        raise ProxyUnavailable("the main process dies here")

    with monkeypatch.context() as patch:
        patch.setattr(ProxyClient, "add_proxy", fail)
        with pytest.raises(ProxyUnavailable):
            await upgrade(world, monkeypatch)
    assert (await world.get())[0] == 200
    await restart(world)
    assert (listens(connection.pid), await connection.status(), (await world.get())[0]) == (False, 200, 200)


async def test_removing_a_proxy_closes_its_old_connections(world: ProxyProcessDriver, old: OldConnection) -> None:
    await world.process.remove_proxy("web")
    with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
        await old.status()


async def test_stopping_for_good_ends_the_old_process(world: ProxyProcessDriver, old: OldConnection) -> None:
    await world.process.stop()
    await until(lambda: not psutil.pid_exists(old.pid))
    world.sockets["web"].close()
    with socket.socket() as client:
        assert client.connect_ex(("127.0.0.1", world.ports["web"])) != 0


async def test_a_frozen_process_does_not_keep_a_main_process_from_starting(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    frozen = psutil.Process(world.process.pid)
    frozen.suspend()
    monkeypatch.setitem(ProxyClient.hello.__kwdefaults__ or {}, "timeout", 1.0)
    await restart(world)
    assert world.process.ready
    await until(lambda: not frozen.is_running())


async def test_processes_without_a_main_process_can_be_stopped(world: ProxyProcessDriver, old: OldConnection) -> None:
    processes = [psutil.Process(old.pid), psutil.Process(world.process.pid)]
    await world.process.stop(shutdown=False)
    await asyncio.to_thread(shut_down_inherited, Path(world.process.socket_path))
    await until(lambda: not any(process.is_running() for process in processes))
