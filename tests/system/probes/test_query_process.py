"""Tests of the sandboxed query process against a real Prometheus."""

import asyncio
import math
import os
import signal
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.measurements import probe_failures as failures
from raftchaos.probes.catalog.base import SecretReference
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.metrics.queries import MAX_RESPONSE_BYTES, CounterNames, DataTiming, RangeResult, TooManySeries
from raftchaos.probes.runtime.query_process import MAX_OPEN_QUERIES_PER_SERVER, QueryProcess
from tests.support.analytics.objective_peers import running_query_process
from tests.support.network_guard import LINK_LOCAL_ADDRESS
from tests.support.services.prometheus_server import DAY, PrometheusServer
from tests.support.waiting import until

pytestmark = [pytest.mark.servers, pytest.mark.loopback_only]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrometheusServer]:
    started_at = time.time()
    series = {f'depth{{queue="{number}"}}': lambda _, number=number: number for number in range(30)}
    series["faults"] = lambda at: at
    series["job:depth:sum"] = lambda at: 1 if at < started_at else None
    series["ended"] = lambda at: 1 if at < started_at - 900 else None
    series["hourly"] = lambda at: 1 if 1800 <= (started_at - at) % 3600 < 1860 else None
    folder = tmp_path_factory.mktemp("queries")
    with PrometheusServer(folder, series, history_seconds=DAY, history_step=60, counters=["faults"]) as prometheus:
        prometheus.wait_for_scrapes(5)
        yield prometheus


@pytest.fixture
async def queries(tmp_path: Path) -> AsyncIterator[QueryProcess]:
    async with running_query_process(tmp_path) as process:
        yield process


def at(url: str, query: str = "depth") -> PrometheusParameters:
    return PrometheusParameters(url=url, query=query)


async def test_series_are_packed_with_their_gaps(server: PrometheusServer, queries: QueryProcess) -> None:
    now = int(time.time())
    two_series = at(server.url, '1 / depth{queue=~"0|4"}')
    result = await queries.query_range(two_series, start=now - 2 * DAY, end=now, step=2 * DAY // 3, max_series=2)
    assert isinstance(result, RangeResult)
    readings = {series.labels["queue"]: list(series.readings()) for series in result.series}
    assert readings["4"] == pytest.approx([math.nan, math.nan, 0.25, 0.25], nan_ok=True)
    assert readings["0"] == pytest.approx([math.nan] * 4, nan_ok=True)
    for query, values in (("7", [7]), ('depth{queue="3"}', [3]), ("missing", [])):
        present = await queries.query_now(at(server.url, query), max_series=1)
        assert isinstance(present, RangeResult)
        assert [series.readings()[0] for series in present.series] == values
        assert now <= present.start <= time.time()
    assert await queries.counter_names(at(server.url)) == CounterNames(frozenset({"faults"}))


async def test_timing_tells_sparse_samples_from_stale_ones(server: PrometheusServer, queries: QueryProcess) -> None:
    async def timing(query: str) -> DataTiming:
        result = await queries.query_timing(at(server.url, query))
        assert isinstance(result, DataTiming)
        return result

    assert await timing("rate(faults[5m])") == DataTiming(1000, 300_000)
    assert await timing("last_over_time(hourly[1h])") == DataTiming(3_600_000, 3_600_000)
    assert (await timing("avg_over_time(ended[1h])")).is_stale
    assert not (await timing("job:depth:sum")).is_stale


async def test_failures_are_typed(server: PrometheusServer, queries: QueryProcess) -> None:
    now = int(time.time())
    assert await queries.query_now(at(server.url), max_series=29) == TooManySeries(30, 29)
    too_long = await queries.query_range(at(server.url), start=now - 9999, end=now, step=1, max_series=100)
    assert too_long == TooManySeries(30, 20)
    too_large = await queries.query_range(
        at(server.url, "depth + 1 / 3"), start=now - 9999, end=now, step=1, max_series=100
    )
    assert too_large == failures.MonitoringResponseTooLarge(MAX_RESPONSE_BYTES)
    for parameters, failure_type in (
        (at(server.url, "sum("), failures.QueryRejected),
        (at(server.url, "depth[5m]"), failures.UnsupportedResultType),
        (at(f"{server.url}/elsewhere"), failures.InvalidMonitoringResponse),
        (at(f"http://127.0.0.1:{free_port()}"), failures.MonitoringUnreachable),
        (at(f"http://{LINK_LOCAL_ADDRESS}"), failures.AddressForbidden),
    ):
        assert isinstance(await queries.query_now(parameters, max_series=100), failure_type)


async def test_a_secret_is_sent_and_never_quoted(queries: QueryProcess, tmp_path: Path) -> None:
    async def echo(request: web.BaseRequest) -> web.Response:
        return web.Response(status=401, text=f"refused {request.headers['Authorization']}")

    async with RawTestServer(echo) as gateway:
        address = f"127.0.0.1:{gateway.port}"
        headers = {"Authorization": SecretReference(value_from="token")}
        parameters = PrometheusParameters(url=f"http://{address}", query="up", headers=headers)
        assert isinstance(await queries.query_now(parameters, max_series=1), failures.SecretUnavailable)
        (tmp_path / address).mkdir()
        (tmp_path / address / "token").write_text("Bearer sesame")
        assert await queries.query_now(parameters, max_series=1) == failures.InvalidMonitoringResponse(
            401, "refused ***"
        )


async def test_a_slow_server_gets_few_queries_and_delays_no_other(
    server: PrometheusServer, queries: QueryProcess
) -> None:
    """The open queries also survive the loss of the process."""
    requests = []
    may_answer = asyncio.Event()

    async def answer_later(request: web.BaseRequest) -> web.Response:
        requests.append(request)
        await may_answer.wait()
        return web.json_response({"status": "error", "error": "busy"})

    async with RawTestServer(answer_later) as slow_server:
        slow = at(f"http://127.0.0.1:{slow_server.port}")
        calls = asyncio.gather(*(queries.query_now(slow, max_series=1) for _ in range(10)))
        await until(lambda: len(requests) >= MAX_OPEN_QUERIES_PER_SERVER, 60)
        assert isinstance(await queries.query_now(at(server.url), max_series=30), RangeResult)
        assert len(requests) == MAX_OPEN_QUERIES_PER_SERVER
        assert queries.pid is not None
        os.kill(queries.pid, signal.SIGKILL)
        may_answer.set()
        assert await calls == [failures.QueryRejected("busy")] * 10
