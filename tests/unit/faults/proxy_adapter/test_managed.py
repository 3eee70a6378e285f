"""Tests of the executor and of undo plans against the real proxy process, measured from a client's side."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.network.address import parse_address
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host
from raftchaos.faults.journal.offline_revert import OfflineRevertResult, revert_all
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.netstack import sock_diag
from raftchaos.faults.proxy_adapter import bypass
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.faults.executor_driver import undo_open_records
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("forked_proxies")

CLOCK = SystemClock()
RUN = "t/1/0/a/1"


@dataclass
class RunningReaper:
    running: bool = True
    lease_end: float = float("inf")


class ProxiedService:
    """An HTTP service, a real proxy process in front of it, and an executor."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        self.proxy = ProxySupervisor(data_dir / "proxy", CLOCK)
        self.proxies = ProxyManager(data_dir, control=self.proxy)
        host = Host(proxy=self.proxy, data_dir=data_dir, proxy_route=self.proxies.route)
        faults = {
            name: build_fault(host, name)
            for name in ("http_error", "latency", "reset_peer", "bandwidth", "limit_data", "http_modify")
        }
        self.executor = FaultExecutor(
            host, node="a", clock=CLOCK, reaper=RunningReaper(), proxies=self.proxies.names, faults=faults
        )
        self.address = ("", 0)

    async def open(self) -> None:
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        port = self.server.sockets[0].getsockname()[1]
        await self.proxy.start()
        await self.proxies.open()
        self.address = parse_address((await self.proxies.add("web", "127.0.0.1:0", f"127.0.0.1:{port}")).listen)
        self.proxy.set_lease(CLOCK.boot() + 600)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")
            await writer.drain()
        writer.close()

    async def get(self, before: bytes = b"") -> str:
        """Return the status of a request ("reset" for a reset). `before` is sent ahead of it."""
        try:
            reader, writer = await asyncio.open_connection(*self.address)
            writer.write(before + b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            response = await reader.read()
            writer.close()
        except ConnectionResetError:
            return "reset"
        return response[9:12].decode()

    async def start(self, fault: str, **parameters: object) -> None:
        step = one_step(fault, parameters)
        await self.executor.start(RUN, step, await self.executor.resolve(step), 7, lambda: CLOCK.boot() + 600)

    async def close(self) -> None:
        await self.proxy.stop()
        self.proxies.close()
        self.server.close()
        self.executor.close()


def one_step(fault: str, parameters: dict[str, object]) -> ResolvedStep:
    complete = parse_model_or_raise(FAULTS[fault].parameters, parameters).to_document()
    return ResolvedStep("s", fault, (ResolvedFault(fault, complete),), 60.0)


@pytest.fixture
async def stage(data_dir: Path) -> AsyncIterator[ProxiedService]:
    service = ProxiedService(data_dir)
    await service.open()
    yield service
    await service.close()


async def revert_and_get_misses(stage: ProxiedService) -> tuple[Miss, ...]:
    (effect,) = (await stage.executor.revert(RUN)).effects
    return Coverage.from_effect(effect).could_not_be_affected


FAULT_CASES = [("latency", {"latencyMs": 300.0}), ("http_error", {"statusCode": 503}), ("reset_peer", {})]


async def is_affected(stage: ProxiedService, fault: str, clock: Callable[[], float]) -> bool:
    """Send a request. The real clock shows at least the proxy's delay, and the loop's clock none of the machine's."""
    began = clock()
    status = await stage.get()
    seconds = clock() - began
    return {
        "latency": status == "200" and seconds >= 0.3,
        "http_error": status == "503",
        "reset_peer": status == "reset",
    }[fault]


@pytest.mark.parametrize(("fault", "parameters"), FAULT_CASES)
async def test_a_fault_affects_clients_is_counted_and_is_reverted(
    stage: ProxiedService, fault: str, parameters: dict[str, object]
) -> None:
    assert await stage.get() == "200"
    await stage.start(fault, **parameters)
    assert await is_affected(stage, fault, CLOCK.boot)
    revert = await stage.executor.revert(RUN)
    assert revert.ok
    assert revert.effects[0]["affected"] >= 1
    assert not await is_affected(stage, fault, asyncio.get_running_loop().time)


@pytest.mark.parametrize(("fault", "parameters"), FAULT_CASES)
async def test_an_undo_plan_reverts_a_fault_without_the_main_process(
    stage: ProxiedService, fault: str, parameters: dict[str, object]
) -> None:
    await stage.start(fault, **parameters)
    assert await is_affected(stage, fault, CLOCK.boot)
    journal = UndoJournal(stage.data_dir)
    with journal.lock(5):
        assert await asyncio.to_thread(undo_open_records, journal) == {}
    journal.close()
    assert not await is_affected(stage, fault, asyncio.get_running_loop().time)
    await until(lambda: RUN in stage.executor.reverted_runs())
    assert stage.executor.reverted_runs()[RUN][0]["affected"] >= 1
    assert (await stage.executor.revert(RUN)).effects[0]["affected"] >= 1


async def test_an_active_fault_can_be_reverted_manually(stage: ProxiedService) -> None:
    await stage.start("http_error", statusCode=503)
    assert await stage.get() == "503"
    assert await asyncio.to_thread(revert_all, stage.data_dir) == OfflineRevertResult((RUN,), {})
    assert await stage.get() == "200"
    await until(lambda: RUN in stage.executor.reverted_runs())
    assert stage.executor.reverted_runs()[RUN][0]["affected"] >= 1
    assert await asyncio.to_thread(revert_all, stage.data_dir) == OfflineRevertResult((), {})


async def test_an_http_fault_reports_a_protocol_that_it_cannot_parse(stage: ProxiedService) -> None:
    await stage.start("http_error")
    await stage.get(before=b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
    assert await revert_and_get_misses(stage) == (Miss(MissCause.HTTP2, 1),)


@pytest.mark.parametrize(
    ("parameters", "why"),
    [
        ({"match": {"path": "/pay*"}}, "2 not matched"),
        ({"match": {"clientAddress": "192.0.2.1"}}, "2 not matched"),
        ({"sample": {"percent": 0}}, "2 not in the sample"),
        ({"probability": 0}, "2 let through"),
    ],
)
async def test_traffic_that_a_fault_left_alone_is_not_reported_as_missing(
    stage: ProxiedService, parameters: dict[str, Any], why: str
) -> None:
    await stage.start("http_error", **parameters)
    for _ in range(2):
        assert await stage.get() == "200"
    await stage.executor.revert(RUN)
    assert (
        stage.executor.describe_ineffective_faults(RUN) == f"the traffic that reached proxy web was left alone: {why}"
    )


@pytest.mark.parametrize(
    ("type_", "parameters", "why"),
    [
        (
            "bandwidth",
            {"kilobytesPerSecond": 1_000_000},
            "bandwidth changed none of the traffic through proxy web (connections: 1)",
        ),
        ("limit_data", {"limitBytes": 1_000_000}, "limit_data changed none of the traffic through proxy web (bytes: "),
        (
            "reset_peer",
            {"afterMs": 60_000},
            "reset_peer changed none of the traffic through proxy web (connections: 1)",
        ),
        (
            "http_modify",
            {"removeHeaders": ["X-Absent"]},
            "the traffic that reached proxy web was left alone: 1 let through",
        ),
        (
            "http_modify",
            {"statusCode": 500, "match": {"status": 404}},
            "the traffic that reached proxy web was left alone: 1 not matched",
        ),
    ],
)
async def test_traffic_that_a_fault_did_not_change_is_not_reported_as_missing(
    stage: ProxiedService, type_: str, parameters: dict[str, Any], why: str
) -> None:
    await stage.start(type_, **parameters)
    assert await stage.get() == "200"
    await stage.executor.revert(RUN)
    assert stage.executor.describe_ineffective_faults(RUN).startswith(why)


async def test_a_connection_without_a_request_is_not_reported_as_missing_traffic(stage: ProxiedService) -> None:
    await stage.start("http_error")
    reader, writer = await asyncio.open_connection(*stage.address)
    writer.write_eof()
    await asyncio.wait_for(reader.read(), 10)
    writer.close()
    await stage.executor.revert(RUN)
    expected = "no request on which http_error acts went through proxy web (connections: 1)"
    assert stage.executor.describe_ineffective_faults(RUN).startswith(expected)


async def test_unparsable_requests_are_reported_even_if_the_fault_affected_others(stage: ProxiedService) -> None:
    await stage.start("http_error")
    await stage.get(before=b"POST / HTTP/1.1\r\nContent-Length: 0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n")
    await stage.get()
    await stage.executor.revert(RUN)
    expected = "the fault could not affect 2 requests after a message with an ambiguous length"
    assert stage.executor.describe_ineffective_faults(RUN) == expected


async def test_an_http_fault_is_refused_where_tls_hides_the_requests(stage: ProxiedService) -> None:
    await stage.start("http_error")
    assert await stage.get(before=b"\x16\x03\x01") == "200"
    assert await revert_and_get_misses(stage) == (Miss(MissCause.TLS, 1),)
    http_error = one_step("http_error", {})
    slow_cart = one_step("latency", {"match": {"path": "/cart"}})
    for step in (http_error, slow_cart):
        with pytest.raises(Refused, match="proxy web relays TLS, in which"):
            await stage.executor.resolve(step)
    assert await stage.executor.resolve(one_step("latency", {})) == ("proxy:web",)
    await stage.get()
    assert await stage.executor.resolve(http_error) == ("proxy:web",), "some clients speak without TLS"


_CLIENT_SCRIPT = """
import socket, sys
connections = [socket.create_connection(("127.0.0.1", int(port))) for port in sys.argv[1:]]
print("connected", flush=True)
for _ in sys.stdin:
    connections[-1].sendall(b"x")
    print(connections[-1].recv(1), flush=True)
"""
"""A client that connects to all of the given ports, and uses the last connection for each line of its input."""


@pytest.mark.parametrize(
    ("uses_proxy", "uses_direct_connection", "is_bypass"),
    [(True, True, True), (False, True, False), (True, False, False)],
    ids=["a client of the proxy", "an unrelated program", "an idle connection"],
)
async def test_a_direct_connection_is_a_miss_if_a_client_of_the_proxy_uses_it(
    stage: ProxiedService,
    monkeypatch: pytest.MonkeyPatch,
    uses_proxy: bool,
    uses_direct_connection: bool,
    is_bypass: bool,
) -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1):
                writer.write(data)

    monkeypatch.setattr(bypass, "_INSPECTION_TIMEOUT_SECONDS", 10)
    async with await asyncio.start_server(echo, "127.0.0.1", 0) as server:
        upstream_port = server.sockets[0].getsockname()[1]
        _, proxy_port = parse_address(
            (await stage.proxies.add("db", "127.0.0.1:0", f"localhost:{upstream_port}")).listen
        )
        ports = [proxy_port, upstream_port] if uses_proxy else [upstream_port]
        client = await asyncio.create_subprocess_exec(
            sys.executable, "-c", _CLIENT_SCRIPT, *map(str, ports), stdin=PIPE, stdout=PIPE
        )
        try:
            await client.stdout.readline()
            await stage.start("reset_peer", proxy="db")
            # Data that arrives right after the injection is not held against the fault.
            deadline = CLOCK.boot() + 2 * sock_diag._IN_FLIGHT_SECONDS
            await until(lambda: CLOCK.boot() >= deadline)
            if uses_direct_connection:
                client.stdin.write(b"\n")
                await client.stdout.readline()
            misses = await revert_and_get_misses(stage)
        finally:
            client.stdin.close()
            await client.communicate()
    assert misses == ((Miss(MissCause.PROXY_BYPASSED, 1),) if is_bypass else ())
    assert (f"process {client.pid} " in (stage.executor.describe_ineffective_faults(RUN) or "")) is is_bypass
