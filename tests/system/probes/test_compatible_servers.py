"""Probes, objectives and the command line get the same answers from Prometheus 2 and 3, and from VictoriaMetrics."""

import asyncio
import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from raftchaos.analytics.inputs.prometheus import read_series
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cli.series.prometheus_server import present_values, prometheus_client
from raftchaos.common.errors import UsageError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.measurements import probe_failures as failures
from raftchaos.node.objectives.query_check import check_query
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.metrics.queries import DataTiming, RangeResult
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.analytics.objective_peers import running_query_process
from tests.support.host.debian_releases import unpack_programs
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import find_program
from tests.support.services.prometheus_server import serving_metrics
from tests.support.services.real_servers import running_server

pytestmark = [pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(900)]

INTERVAL_SECONDS = 2
SERVER_NAMES = ["prometheus-2", "prometheus-3", "victoriametrics"]
RULES = [
    {"alert": "Quiet", "expr": "clock < 0", "labels": {"severity": "info"}},
    {"alert": "Loud", "expr": "clock > 0", "labels": {"severity": "page"}},
    {"record": "job:requests:rate10s", "expr": "sum(rate(requests_total[10s]))"},
]


class Server(NamedTuple):
    url: str
    rules_url: str
    lag_seconds: int = 0


def exposition(name: str) -> bytes:
    """Return the metrics of a service, with dotted names as far as a server can scrape them.

    `clock` is the time of the scrape.
    """
    count = int(10 * time.time())
    counters = ["requests_total"]
    for bound in ("1", "+Inf"):
        counters.append(f'seconds_bucket{{le="{bound}"}}')
        if name == "prometheus-3":
            counters.append(f'{{"http.seconds_bucket","k8s.pod"="a",le="{bound}"}}')
        elif name == "victoriametrics":
            counters.append(f'http.seconds_bucket{{k8s.pod="a",le="{bound}"}}')
    if name != "prometheus-2":
        counters.append('{"http.requests_total"}' if name == "prometheus-3" else "http.requests_total")
    return "".join([f"clock {time.time()}\n", *(f"{counter} {count}\n" for counter in counters)]).encode()


def write_settings(folder: Path, target: str, **settings: Any) -> None:
    job = {"job_name": "service", "static_configs": [{"targets": [target]}]}
    common = {"global": {"scrape_interval": f"{INTERVAL_SECONDS}s"}, "scrape_configs": [job]}
    (folder / "settings.yml").write_text(json.dumps({**common, **settings}))
    group = {"name": "service", "interval": f"{INTERVAL_SECONDS}s", "rules": RULES}
    (folder / "rules.yml").write_text(json.dumps({"groups": [group]}))


@contextlib.contextmanager
def running_prometheus(program: Path, folder: Path, target: str, **settings: Any) -> Iterator[Server]:
    write_settings(folder, target, rule_files=["rules.yml"], **settings)
    port = free_port()
    options = ["--config.file=settings.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]
    with running_server(folder, port, str(program), *options) as address:
        yield Server(f"http://{address}", f"http://{address}")


@contextlib.contextmanager
def running_victoriametrics(programs: Path, folder: Path, target: str) -> Iterator[Server]:
    """Run the database and vmalert, with their default delays."""
    write_settings(folder, target)
    port = free_port()
    rules_port = free_port()
    server = Server(f"http://127.0.0.1:{port}", f"http://127.0.0.1:{rules_port}", lag_seconds=30)
    database = [f"-httpListenAddr=127.0.0.1:{port}", "-promscrape.config=settings.yml"]
    database.append(f"-vmalert.proxyURL={server.rules_url}")
    vmalert = [f"-httpListenAddr=127.0.0.1:{rules_port}", "-rule=rules.yml", "-notifier.blackhole"]
    vmalert += [f"-datasource.url={server.url}", f"-remoteWrite.url={server.url}"]
    with (
        running_server(folder, port, str(programs / "victoria-metrics"), *database),
        running_server(folder, rules_port, str(programs / "vmalert"), *vmalert),
    ):
        yield server


def wait_for_result(server: Server, query: str) -> None:
    def has_result() -> bool:
        with urlopen(f"{server.url}/api/v1/query?{urlencode({'query': query})}", timeout=30) as response:
            return bool(json.load(response)["data"]["result"])

    wait_until(has_result, 240, f"{server.url} has a result for {query}", 1)


@pytest.fixture(scope="module")
def prometheus_programs(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    newest = unpack_programs("sid", "prometheus", tmp_path_factory.mktemp("sid")) / "prometheus"
    programs = {"prometheus-2": find_program("prometheus"), "prometheus-3": newest}
    for name, program in programs.items():
        version = subprocess.check_output([program, "--version"], text=True, stderr=subprocess.STDOUT, timeout=60)
        assert f"version {name[-1]}." in version
    return programs


@pytest.fixture(scope="module")
def targets() -> Iterator[dict[str, str]]:
    """Provide the address of a service for each server."""
    with contextlib.ExitStack() as stack:
        yield {
            name: stack.enter_context(serving_metrics(free_port(), partial(exposition, name))) for name in SERVER_NAMES
        }


@pytest.fixture(scope="module")
def servers(
    tmp_path_factory: pytest.TempPathFactory, prometheus_programs: dict[str, Path], targets: dict[str, str]
) -> Iterator[dict[str, Server]]:
    victoriametrics = unpack_programs("trixie", "victoria-metrics", tmp_path_factory.mktemp("trixie"))
    with contextlib.ExitStack() as stack:
        servers = {}
        for name, target in targets.items():
            folder = tmp_path_factory.mktemp(name)
            if name in prometheus_programs:
                servers[name] = stack.enter_context(running_prometheus(prometheus_programs[name], folder, target))
            else:
                servers[name] = stack.enter_context(running_victoriametrics(victoriametrics, folder, target))
        for server in servers.values():
            wait_for_result(server, "count_over_time(job:requests:rate10s[5m]) > 15")
        yield servers


@pytest.fixture(params=SERVER_NAMES)
def server(request: pytest.FixtureRequest, servers: dict[str, Server]) -> Server:
    return servers[request.param]


async def check(probe_type: str, parameters: dict[str, Any], **expect: float) -> ProbeResult:
    """Return the second result of a probe, for which an `alert` probe has measured its delay."""
    probe = ResolvedProbe("probe", probe_type, parameters, expect, timeout_seconds=30.0)
    prober = create_prober(probe, ProbePolicy())
    await run_probe_once("", probe, prober)
    return await run_probe_once("", probe, prober)


async def test_a_value_is_dated_by_its_scrape(server: Server) -> None:
    result = await check("prometheus", {"url": server.url, "query": "clock"}, below=0)
    reading = result.metric_reading
    assert isinstance(result.failure, failures.MetricOutOfRange)
    assert reading is not None
    assert reading.now_ms / 1000 == pytest.approx(time.time(), abs=5)
    assert reading.newest_ms / 1000 == pytest.approx(result.measured_value, abs=2 * INTERVAL_SECONDS)
    assert reading.now_ms - reading.newest_ms >= 1000 * server.lag_seconds
    assert reading.timing.delay_ms == 1000 * (INTERVAL_SECONDS + server.lag_seconds)


async def test_a_recording_rule_is_followed_to_its_window(server: Server) -> None:
    result = await check("prometheus", {"url": server.url, "query": "job:requests:rate10s"}, above=1)
    assert result.failure is None
    assert result.metric_reading is not None
    assert result.metric_reading.timing.window_ms == 10_000


async def test_alerts_are_read_from_the_rules(server: Server) -> None:
    for url in {server.url, server.rules_url}:
        loud = await check("alert", {"url": url, "labels": {"severity": "page"}})
        assert isinstance(loud.failure, failures.AlertFiring)
        unknown = await check("alert", {"url": url, "labels": {"severity": "pgae"}})
        assert unknown.failure == failures.NoMatchingAlertRule('{severity="pgae"}', 2)
        quiet = await check("alert", {"url": url, "names": ["Quiet"]})
        assert quiet.failure is None
        assert quiet.metric_reading is not None
        assert quiet.metric_reading.timing.delay_ms >= 1000 * (2 * INTERVAL_SECONDS + server.lag_seconds)


@pytest.mark.parametrize(
    ("name", "buckets", "counter"),
    [(name, "seconds_bucket", "requests_total") for name in SERVER_NAMES]
    + [(name, '{"http.seconds_bucket", "k8s.pod"="a"}', '{"http.requests_total"}') for name in SERVER_NAMES[1:]],
)
async def test_a_query_that_cannot_warn_is_refused(
    servers: dict[str, Server], name: str, buckets: str, counter: str
) -> None:
    url = servers[name].url
    quantile = f"histogram_quantile(0.99, sum by (le) (rate({buckets}[10s])))"
    assert (await check("prometheus", {"url": url, "query": quantile}, below=1)).failure is None
    result = await check("prometheus", {"url": url, "query": quantile}, below=2)
    assert result.failure == failures.LimitUnreachable("below", 2, 1, is_due_to_buckets=True)
    async with running_query_process() as queries:
        problem = (await check_query(queries, "node", PrometheusSource(url, counter), {})).problem
    assert problem is not None
    assert f"rate({counter}[5m])" in problem.hint
    with pytest.raises(UsageError, match="only accumulates"), prometheus_client(url, {}) as client:
        await read_series(client, counter, start=None, end=None, step=1, span=30)


async def test_whole_series_end_with_the_last_real_value(server: Server) -> None:
    parameters = PrometheusParameters(url=server.url, query="clock")
    async with running_query_process() as queries:
        assert await queries.query_timing(parameters) == DataTiming(1000 * INTERVAL_SECONDS, 0)
        present = await queries.query_now(parameters, max_series=1)
    assert isinstance(present, RangeResult)
    assert present.lag == server.lag_seconds
    assert present.series[0].readings()[0] == pytest.approx(present.start, abs=3 * INTERVAL_SECONDS)
    with prometheus_client(server.url, {}) as client:
        _, readings = await read_series(client, "clock", start=None, end=None, step=1, span=30)
    times, values = zip(*readings["clock"], strict=True)
    assert values == pytest.approx(times, abs=3 * INTERVAL_SECONDS)


@pytest.mark.parametrize("name", SERVER_NAMES[:2])
async def test_a_partial_answer_is_no_evidence(
    prometheus_programs: dict[str, Path], targets: dict[str, str], tmp_path: Path, name: str
) -> None:
    missing_store = {"url": f"http://127.0.0.1:{free_port()}/api/v1/read", "read_recent": True}
    with running_prometheus(prometheus_programs[name], tmp_path, targets[name], remote_read=[missing_store]) as server:
        await asyncio.to_thread(wait_for_result, server, "count_over_time(clock[5m]) > 2")
        result = await check("prometheus", {"url": server.url, "query": "clock"}, above=0)
        assert isinstance(result.failure, failures.PartialMonitoringResponse)
        with pytest.raises(UsageError, match="incomplete: remote_read"):
            await present_values(PrometheusSource(server.url, "clock"))
