"""Tests of the pytest plug-in's `raftchaos.scan`, with HTTP servers and Redis."""

from __future__ import annotations

import asyncio
import itertools
import socket
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import grpc
import pytest

from raftchaos.subprocesses.ports import free_port
from raftchaos.testing.chaos import Chaos, NoEffectWarning, Proxy
from raftchaos.testing.function_scan import ProxyFaultFactory, ScanFailed
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.services import account_service
from tests.support.services.real_servers import redis
from tests.support.terminal import accepts_connections

DOWN: dict[str, ProxyFaultFactory] = {"down": lambda proxy: proxy.http_error(status_code=503)}
ProxyOpener = Callable[[str], Proxy]


@pytest.fixture
def web(raftchaos: Chaos) -> Iterator[ProxyOpener]:
    """Return a function that opens a proxy in front of an HTTP server."""
    with closing(Upstream()) as server, ExitStack() as stack:
        yield lambda name: stack.enter_context(raftchaos.proxy(name, f"127.0.0.1:{server.port}"))


def get(*proxies: Proxy) -> None:
    """Send a request through each proxy in turn until one succeeds."""
    for proxy in proxies:
        try:
            urllib.request.urlopen(f"http://{proxy.address}", timeout=30).close()
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError):
                error.close()
            if proxy is proxies[-1]:
                raise
        else:
            return


class Carts:
    """A client of Redis that notices a dead connection only when it uses it."""

    def __init__(self, proxy: Proxy) -> None:
        self._address = proxy.host, proxy.port
        self._connection: socket.socket | None = None

    def ping(self) -> None:
        try:
            self._connection = self._connection or socket.create_connection(self._address, 30)
            self._connection.sendall(b"PING\r\n")
            if self._connection.recv(100) != b"+PONG\r\n":
                raise ConnectionError("no answer")
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None


@pytest.mark.servers
def test_explore_finds_the_minimal_fault_sets_that_break_a_function(
    raftchaos: Chaos, web: ProxyOpener, tmp_path: Path
) -> None:
    prices = web("prices")
    catalog = web("catalog")
    _ = web("unused")
    with (
        redis(tmp_path) as port,
        raftchaos.proxy("redis", f"127.0.0.1:{port}") as cache,
        closing(Carts(cache)) as carts,
    ):

        def checkout() -> None:
            carts.ping()
            get(prices, catalog)

        known_spots = [["redis.slow"], ["catalog.slow"]]  # Each call under these faults would take three seconds.
        weak_spots = raftchaos.scan(checkout, accepted=known_spots)
    assert weak_spots == [("redis.down",), ("prices.down", "catalog.down")]
    assert weak_spots.passed == [("prices.down",), ("prices.slow",)], "the fallback is tried only where it is reached"
    assert isinstance(weak_spots.errors["redis.down",], ConnectionError)
    with pytest.raises(AssertionError) as failure:
        assert weak_spots == []
    assert "<2 weak spots: redis.down; prices.down + catalog.down> == []" in str(failure.value)
    assert "prices.down + catalog.down: HTTPError: HTTP Error 503" in str(failure.value)


@pytest.mark.servers
def test_a_dependency_behind_a_pooled_connection_is_explored(
    raftchaos: Chaos, web: ProxyOpener, tmp_path: Path
) -> None:
    banner = web("banner")
    with (
        redis(tmp_path) as port,
        raftchaos.proxy("redis", f"127.0.0.1:{port}") as cache,
        closing(Carts(cache)) as carts,
    ):
        carts.ping()  # The connection is open before the search begins.

        def page() -> None:
            with suppress(OSError):
                get(banner)
            carts.ping()

        weak_spots = raftchaos.scan(page, max_faults=1, accepted=[["redis.slow"], ["banner.slow"]])
    assert weak_spots == [("redis.down",)]


def test_a_service_with_grpc_can_be_down(raftchaos: Chaos) -> None:
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads)
        methods = {"Get": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Stock", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            with raftchaos.proxy("stock", f"127.0.0.1:{port}") as stock:

                def call() -> None:
                    with grpc.insecure_channel(stock.address, [("grpc.enable_http_proxy", 0)]) as channel:
                        channel.unary_unary("/Stock/Get")(b"tea", timeout=30)

                assert raftchaos.scan(call, accepted=[["stock.slow"]]) == [("stock.down",)]
        finally:
            server.stop(None).wait()


def test_explore_follows_fallbacks_up_to_the_allowed_depth(raftchaos: Chaos, web: ProxyOpener) -> None:
    chain = [web(name) for name in "abc"]
    assert raftchaos.scan(lambda: get(*chain), faults=DOWN) == []
    assert (
        raftchaos.scan(lambda: get(*chain), faults=DOWN, max_faults=3, accepted=[["c.down", "a.down", "b.down"]]) == []
    )
    only_a: dict[str, ProxyFaultFactory] = {"gone": lambda proxy: proxy.reset_peer() if proxy is chain[0] else None}
    assert raftchaos.scan(lambda: get(*chain), faults=only_a, proxies=chain[:2]).passed == [("a.gone",)]
    with pytest.raises(ValueError, match=r"found 'a\.dwon' in accepted, expected PROXY\.FAULT: one of a\.down"):
        raftchaos.scan(lambda: get(*chain), accepted=[["a.dwon"]])


@pytest.mark.parametrize(
    ("failing", "words"),
    [
        ({1}, "fails without any fault: AssertionError: it returned False"),
        ({3}, "is flaky: call 3 failed without any fault"),
        ({4}, r"is flaky: it failed under a\.down .*, then passed under the same"),
        ({4, 6, 8}, "then failed under no fault, where it had passed before"),
        (range(5, 1000), r"has not recovered 0 s after a\.down was reverted: it still fails"),
    ],
)
def test_a_failure_without_a_fault_is_not_a_finding(
    raftchaos: Chaos, web: ProxyOpener, failing: set[int], words: str
) -> None:
    first = web("a")
    second = web("b")
    calls = itertools.count(1)

    def call() -> bool:
        get(first, second)
        return next(calls) not in failing

    with pytest.raises(ScanFailed, match=words):
        raftchaos.scan(call, faults=DOWN, recovery_timeout_seconds=0)


def test_an_open_circuit_breaker_does_not_count_against_the_next_fault(raftchaos: Chaos, web: ProxyOpener) -> None:
    first = web("a")
    second = web("b")
    skipped = [0]

    def call() -> None:
        skipped[0] -= 1
        if skipped[0] < 0:
            try:
                return get(first)
            except OSError:
                skipped[0] = 2
        return get(second)

    assert raftchaos.scan(call, faults=DOWN, recovery_timeout_seconds=60) == [("a.down", "b.down")]


def test_a_function_that_meets_no_fault_does_not_pass_silently(raftchaos: Chaos, web: ProxyOpener) -> None:
    proxy = web("a")
    calls = itertools.count()
    with pytest.raises(ScanFailed, match=r"reached no proxy .* a \(127"):
        raftchaos.scan(lambda: None)
    with pytest.warns(NoEffectWarning, match=r"a\.down affected nothing"):
        assert raftchaos.scan(lambda: next(calls) or get(proxy), faults=DOWN).passed == []

    async def never_awaited() -> None:
        get(proxy)

    with pytest.raises(TypeError, match="async"):
        raftchaos.scan(never_awaited)


def test_faults_end_with_ctrl_c(raftchaos: Chaos, web: ProxyOpener) -> None:
    first = web("a")
    second = web("b")

    def call() -> None:
        try:
            get(first, second)
        except OSError:
            raise KeyboardInterrupt from None

    with pytest.raises(KeyboardInterrupt):
        raftchaos.scan(call, faults=DOWN)
    get(first)
    get(second)


@pytest.mark.servers
def test_resetting_an_idle_connection_counts_as_an_effect(raftchaos: Chaos, tmp_path: Path) -> None:
    with (
        redis(tmp_path) as port,
        raftchaos.proxy("redis", f"127.0.0.1:{port}") as cache,
        closing(Carts(cache)) as carts,
    ):

        def page() -> None:
            with suppress(OSError):
                carts.ping()

        assert raftchaos.scan(page, accepted=[["redis.slow"]]).passed == [("redis.down",)]


def test_an_exploration_is_one_task(raftchaos: Chaos, web: ProxyOpener) -> None:
    first = web("a")
    second = web("b")
    earlier_ids = {task.id for task in raftchaos.call_api(lambda client: client.tasks()).tasks}
    faults: dict[str, ProxyFaultFactory] = {**DOWN, "slow": lambda proxy: proxy.latency(latency_ms=5)}
    weak_spots = raftchaos.scan(lambda: get(first, second), faults=faults)
    assert weak_spots == [("a.down", "b.down")]
    assert weak_spots.passed == [("a.down",), ("a.slow",), ("a.down", "b.slow")]
    tasks = raftchaos.call_api(lambda client: client.tasks()).tasks
    own_prefix = raftchaos._member.task_id_prefix
    assert [task.verdict for task in tasks if task.id.startswith(own_prefix) and task.id not in earlier_ids] == [
        "passed"
    ]


async def test_an_async_function_runs_in_the_task_of_the_test(raftchaos: Chaos) -> None:
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            writer.write(await reader.readline())

    test_task = asyncio.current_task()
    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        with raftchaos.proxy("echo", f"127.0.0.1:{server.sockets[0].getsockname()[1]}") as echo:

            async def call() -> bool:
                assert asyncio.current_task() is test_task
                reader, writer = await asyncio.open_connection(echo.host, echo.port)
                with closing(writer):
                    writer.write(b"hello\n")
                    return await reader.readline() == b"hello\n"

            assert await raftchaos.scan(call, accepted=[["echo.slow"]]) == [("echo.down",)]

            async def hang_under_a_fault() -> None:
                with suppress(OSError):
                    if await call():
                        return
                timeout.reschedule(0)
                await asyncio.Event().wait()

            with pytest.raises(TimeoutError):
                async with asyncio.timeout(None) as timeout:
                    await raftchaos.scan(hang_under_a_fault)
            assert await call(), "cancelling the search has reverted its fault"


def test_the_proxies_that_a_program_gets_during_the_search_are_explored(raftchaos: Chaos) -> None:
    port = free_port()
    with (
        closing(Upstream()) as users,
        raftchaos.exec([sys.executable, account_service.__file__, str(port), str(users.port)]) as service,
    ):
        wait_until(lambda: accepts_connections(str(port)), 30, "the service listens")
        assert not service.proxies

        def account() -> bool:
            return probe(port, "/account")[2] == 200

        weak_spots = raftchaos.scan(account, faults=DOWN)
        (proxy,) = service.proxies
        assert weak_spots == [(f"{proxy.label}.down",)]
        assert raftchaos.scan(account, faults=DOWN) == weak_spots
        assert raftchaos.scan(account, faults=DOWN, proxies=[proxy]) == weak_spots
