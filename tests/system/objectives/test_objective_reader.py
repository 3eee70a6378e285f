"""Tests of what the reader of an objective delivers, and of the check of a query, against a real Prometheus."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Iterator

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.analytics.objectives.messages import HISTORY_STEP, RECENT_STEPS, ObjectiveReadings
from raftchaos.analytics.results.collection import CollectionStatus, LeftOutSeries, QueryProblemKind
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.common import limits
from raftchaos.common.network.http_client import http_session
from raftchaos.node.objectives import problems
from raftchaos.node.objectives.query_check import check_query
from raftchaos.node.objectives.reader import ObjectiveReader
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.runtime.query_process import QueryProcess
from tests.support.analytics.objective_peers import running_query_process
from tests.support.services.prometheus_server import DAY, PrometheusServer, SeriesFunction

pytestmark = pytest.mark.servers

HISTORY_READINGS = 14 * DAY // HISTORY_STEP


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrometheusServer]:
    now = time.time()
    series: dict[str, SeriesFunction] = {
        'depth{pod="a"}': lambda _: 1,
        'depth{pod="away"}': lambda at: 2 if at < now - DAY else None,
        'build{version="1"}': lambda at: 1 if at < now - 2 * DAY + 600 else None,
        'build{version="2"}': lambda at: 1 if at > now - 2 * DAY else None,
        "ended": lambda at: 1 if at < now - 900 else None,
        'volume{claim="stayed",node="w1"}': lambda _: 1,
        'volume{claim="moved",node="w1"}': lambda at: 1 if at < now - 3 * 3600 else None,
        'volume{claim="moved",node="w2"}': lambda at: 1 if at > now - 2 * 3600 else None,
        "faults": lambda _: 0,
        "requests_total": lambda at: at,
        "workers_total": lambda at: 10 + math.sin(at),
        "disk_used": lambda at: at,
        "disk_total": lambda _: 1e10,
    }
    with PrometheusServer(tmp_path_factory.mktemp("reader"), series, counters=["faults"]) as prometheus:
        prometheus.series |= {
            f'many{{id="{number}"}}': lambda _: 1 for number in range(limits.MAX_OBJECTIVE_SERIES + 1)
        }
        prometheus.wait_for_scrapes(6)
        yield prometheus


@pytest.fixture
async def queries() -> AsyncIterator[QueryProcess]:
    async with running_query_process() as process:
        yield process


class RecordingReader(ObjectiveReader):
    """A reader that keeps what it delivers."""

    def __init__(self, queries: QueryProcess, url: str, query: str, capacity: int = 1000) -> None:
        self.messages: list[ObjectiveReadings] = []
        parameters = PrometheusParameters(url=url, query=query)
        self.limits: dict[str, float] = {}
        super().__init__(
            "test",
            parameters,
            queries,
            deliver=self._record,
            free_capacity=lambda: capacity,
            current_limits=lambda: self.limits,
        )

    async def _record(self, readings: ObjectiveReadings) -> None:
        self.messages.append(readings)

    async def poll_until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(90):
            while not condition():
                await self.poll()
                await asyncio.sleep(0.5)

    def times(self, step: int, **labels: str) -> list[int]:
        """Return the times of the delivered readings that have this step and these labels."""
        times = []
        for message in self.messages:
            for series in message.series:
                if message.step == step and labels.items() <= series.labels.items():
                    values = enumerate(series.readings())
                    times += [message.start + index * step for index, value in values if not math.isnan(value)]
        return sorted(times)


async def test_the_history_comes_in_pieces_and_then_only_new_readings(
    server: PrometheusServer, queries: QueryProcess
) -> None:
    reader = RecordingReader(queries, server.url, "depth")
    await reader.poll()
    recent_times = reader.times(15)
    assert (len(recent_times), reader.state.status) == (RECENT_STEPS, CollectionStatus.LOADING)
    await reader.load_history()
    history_times = reader.times(HISTORY_STEP, pod="a")
    assert history_times == list(range(history_times[0], history_times[-1] + 1, HISTORY_STEP))
    assert len(history_times) >= HISTORY_READINGS
    assert [message.completes_history for message in reader.messages] == [False] * 6 + [True]
    assert not reader.times(HISTORY_STEP, pod="away")
    assert reader.state.status is CollectionStatus.OK

    reader.messages.clear()
    server.series['depth{pod="new"}'] = lambda _: 3
    await reader.poll_until(lambda: reader.times(15, pod="new"))
    assert reader.times(15)[0] == recent_times[-1] - 120
    assert not reader.needs_history.is_set()

    server.series['depth{pod="away"}'] = lambda _: 2
    await reader.poll_until(reader.needs_history.is_set)
    await reader.load_history()
    assert len(reader.times(HISTORY_STEP, pod="away")) > 0.9 * HISTORY_READINGS


async def test_a_query_that_failed_in_the_past_loses_only_those_hours(
    server: PrometheusServer, queries: QueryProcess
) -> None:
    reader = RecordingReader(queries, server.url, "disk_used * on () group_left build")
    await reader.poll()
    await reader.load_history()
    assert reader.state.status is CollectionStatus.OK
    assert HISTORY_READINGS - 24 <= len(reader.times(HISTORY_STEP)) < HISTORY_READINGS


@pytest.mark.parametrize(
    ("status", "fields", "message", "request_count"),
    [
        (429, {"status": "error", "error": "the queue is full"}, "is busy", 1),
        (200, {"status": "success", "warnings": ["a store is down"]}, "incomplete: a store is down", 2),
    ],
)
async def test_trouble_of_the_server_is_not_blamed_on_the_query(
    server: PrometheusServer,
    queries: QueryProcess,
    status: int,
    fields: dict[str, object],
    message: str,
    request_count: int,
) -> None:
    range_requests = []

    async def gateway(request: web.BaseRequest) -> web.Response:
        async with http_session() as session, session.get(server.url + request.raw_path) as response:
            body = await response.json()
        if not request.path.endswith("query_range"):
            return web.json_response(body)
        range_requests.append(request)
        return web.json_response(body | fields, status=status, headers={"Retry-After": "600"})

    async with RawTestServer(gateway) as front:
        reader = RecordingReader(queries, f"http://127.0.0.1:{front.port}", "disk_used")
        for _ in range(2):
            await reader.poll()
            assert reader.state.status is CollectionStatus.STALE
            assert message in str(reader.state.problem)
    assert (len(range_requests), reader.messages) == (request_count, [])


async def test_a_query_that_cannot_be_analyzed_is_unknown(server: PrometheusServer, queries: QueryProcess) -> None:
    for query, problem in (
        ("ended", problems.NO_SERIES),
        ("avg_over_time(ended[1h])", problems.NO_NEW_SAMPLES),
        ("faults / 0 * disk_used", problems.NO_NUMBERS),
        ("disk_used / 0", problems.INFINITE_VALUE),
        ("faults", problems.raw_counter("faults")),
        ('many{id=~"."}', problems.node_full(10, 9)),
    ):
        reader = RecordingReader(queries, server.url, query, capacity=9)
        for _ in range(2):
            await reader.poll()
            assert reader.state == problem.state
        assert not reader.times(15)


@pytest.mark.parametrize("infinite", ['volume{claim="stayed"} / 0', 'volume{claim="stayed"} * 1e200'])
async def test_an_infinite_series_is_left_out_and_named(
    server: PrometheusServer, queries: QueryProcess, infinite: str
) -> None:
    query = f'sum by (pod) (depth{{pod="a"}}) or sum by (claim) ({infinite})'
    check = await check_query(queries, "node-1", PrometheusSource(server.url, query), {"below": 9})
    assert (check.series_count, check.findings.left_out) == (1, LeftOutSeries(1, ('{claim="stayed"}',)))
    reader = RecordingReader(queries, server.url, query)
    await reader.poll()
    assert (reader.series_count, reader.state.problem) == (1, None)
    assert reader.messages[-1].infinite_series == ({"claim": "stayed"},)
    check = await check_query(queries, "node-1", PrometheusSource(server.url, infinite), {})
    assert check.problem == problems.INFINITE_VALUE


async def test_a_label_that_cuts_a_history_is_named(server: PrometheusServer, queries: QueryProcess) -> None:
    for query, labels in (
        ("sum by (claim, node) (volume)", ("node",)),
        ("sum by (version) (build)", ("version",)),
        ("sum by (claim) (volume)", ()),
    ):
        check = await check_query(queries, "node-1", PrometheusSource(server.url, query), {})
        assert check.findings.changed_labels == labels, query
    reader = RecordingReader(queries, server.url, "sum by (claim, node) (volume)")
    await reader.poll()
    await reader.load_history()
    (ended,) = reader.messages[-1].ended_series
    assert ended.seconds == pytest.approx(14 * DAY - 3 * 3600, abs=1800)


async def test_a_limit_out_of_reach_makes_its_objective_unknown_until_it_is_changed(
    server: PrometheusServer, queries: QueryProcess
) -> None:
    reader = RecordingReader(queries, server.url, "clamp_max(depth, 5)")
    statuses = []
    for limit in (5, 6, 4):
        reader.limits = {"below": limit}
        await reader.poll()
        statuses.append(reader.state.status)
    assert statuses == [CollectionStatus.LOADING, CollectionStatus.INVALID, CollectionStatus.LOADING]


async def test_series_may_outgrow_the_bound_and_return_to_it(server: PrometheusServer, queries: QueryProcess) -> None:
    reader = RecordingReader(queries, server.url, 'many{id!="0"}')
    await reader.poll()
    await reader.load_history()
    assert (reader.series_count, reader.state.status) == (limits.MAX_OBJECTIVE_SERIES, CollectionStatus.OK)
    server.series['many{id="extra"}'] = lambda _: 1
    await reader.poll_until(lambda: reader.state.status is CollectionStatus.INVALID)
    del server.series['many{id="extra"}']
    await reader.poll_until(lambda: reader.state.status is CollectionStatus.OK)


async def test_only_the_totals_of_counters_are_refused(server: PrometheusServer, queries: QueryProcess) -> None:
    for query, expected in (
        ("faults", problems.raw_counter("faults")),
        ("sum by (job) (requests_total) / 60", problems.raw_counter("requests_total")),
        ("faults / requests_total", problems.raw_counter("faults")),
        ("rate(requests_total[5m])", 1),
        ("requests_total - faults", 1),
        ("count(requests_total)", 1),
        ("workers_total", 1),
        ("disk_used", 1),
        ("disk_used / disk_total", 1),
    ):
        check = await check_query(queries, "node-1", PrometheusSource(server.url, query), {})
        assert (check.problem or check.series_count) == expected, query


async def test_a_wrong_query_is_told_from_a_lack_of_access(server: PrometheusServer, queries: QueryProcess) -> None:
    for source, kind in (
        (PrometheusSource(server.url, "sum("), QueryProblemKind.INVALID_QUERY),
        (PrometheusSource(server.url, "depth[5m]"), QueryProblemKind.INVALID_QUERY),
        (PrometheusSource(server.url, "many"), QueryProblemKind.INVALID_QUERY),
        (PrometheusSource(server.url, ""), QueryProblemKind.INVALID_QUERY),
        (PrometheusSource("http://[", "depth"), QueryProblemKind.INVALID_QUERY),
        (PrometheusSource(server.url, "dpeth"), QueryProblemKind.NO_SERIES),
        (PrometheusSource(f"{server.url}/elsewhere", "depth"), QueryProblemKind.NO_ACCESS),
        (PrometheusSource(server.url, "depth", {"Authorization": "token"}), QueryProblemKind.NO_ACCESS),
    ):
        problem = (await check_query(queries, "node-1", source, {})).problem
        assert problem is not None
        assert problem.kind is kind, source
