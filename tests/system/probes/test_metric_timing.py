"""The inspector finds the timing of queries on a real Prometheus, whose samples were written beforehand."""

import asyncio
import subprocess
import time
from collections.abc import Iterator
from urllib.request import urlopen

import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.measurements.probe_failures import (
    MetricOutOfRange,
    ProbeFailure,
    QueryNotUnderstood,
    QueryTooComplex,
    RangeTooShort,
    RecordingRuleUnknown,
    ScrapeIntervalUnknown,
    SeriesNotScraped,
)
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.metrics.client import PrometheusClient, RequestLimits
from raftchaos.probes.metrics.inspector import Inspection, QueryInspector
from raftchaos.probes.results.metric_timing import QueryTiming, SeriesCounts
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services.real_servers import running_server
from tests.support.waiting import finish_closing_after

pytestmark = pytest.mark.servers

NOW = int(time.time()) - 86_400
"""The time at which the queries are evaluated. It is far from this machine's, as on a server with a wrong clock."""
AGES_BY_SERIES = {
    'requests_total{job="fast",instance="a"}': range(3, 1200, 15),
    'requests_total{job="fast",instance="b"}': range(9, 1200, 15),
    'requests_total{job="slow",instance="c"}': range(1, 1200, 60),
    'up{job="fast",instance="a"}': range(3, 1200, 15),
    'interrupted{job="fast"}': [3, 18, 183, 198, 213],
    'new{job="fast"}': [3],
    'gone_total{job="fast"}': range(310, 1200, 15),
    'build_info{job="slow"}': range(1, 1200, 60),
    "job:requests:rate1m": range(12, 1200, 30),
}
RULES = [
    {"record": "job:requests:rate1m", "expr": 'sum(rate(requests_total{job="fast"}[1m]))'},
    {"record": "job:loop:sum", "expr": "sum(job:loop:sum)"},
]
FAST = 'requests_total{job="fast"}'


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    require_programs("prometheus", "promtool")
    folder = tmp_path_factory.mktemp("prometheus")
    lines = []
    for series, ages in AGES_BY_SERIES.items():
        for age in sorted(ages, reverse=True):
            value = 1 if series.startswith("up") else 2000 - age
            lines.append(f"{series} {value} {NOW - age}\n")
    lines += [f"restarted_total {value} {NOW - age}\n" for age, value in ((48, 7), (33, 9), (18, 1), (3, 2))]
    (folder / "samples.txt").write_text("".join(lines) + "# EOF\n")
    command = ["promtool", "tsdb", "create-blocks-from", "openmetrics", "samples.txt", "data"]
    subprocess.run(command, cwd=folder, check=True, capture_output=True, timeout=100)
    (folder / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "all", "interval": "30s", "rules": RULES}]}))
    (folder / "prometheus.yml").write_text(yaml.safe_dump({"rule_files": ["rules.yml"]}))
    port = free_port()
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}")
    with running_server(folder, port, "prometheus", *options) as address:
        wait_until(lambda: urlopen(f"http://{address}/-/ready", timeout=10).read(), 60, "Prometheus is ready")
        yield f"http://{address}"


def inspect(url: str, query: str) -> Inspection:

    async def run() -> Inspection:
        server = PrometheusClient(WebParameters(url=url), DirectAccess(ProbePolicy()), RequestLimits(30))
        return await QueryInspector(query, server).inspect(1000 * NOW)

    return asyncio.run(finish_closing_after(run()))


@pytest.mark.parametrize(
    ("query", "timing_seconds", "ages"),
    [
        # The timing is the interval, window, covered time and delay. The ages are those of the beginning, of the
        # oldest of the latest samples, and of the newest one.
        ("vector(1)", (0, 0, 0, 0), (0, 0, 0)),
        (FAST, (15, 0, 0, 15), (9, 9, 3)),
        (f"sum(rate({FAST}[1m]))", (15, 60, 45, 15), (60, 9, 3)),
        (f"irate({FAST}[5m])", (15, 300, 15, 15), (300, 9, 3)),
        (f"max_over_time({FAST}[1m])", (15, 60, 0, 15), (60, 9, 3)),
        ("sum(rate(requests_total[5m]))", (60, 300, 240, 60), (300, 9, 1)),
        (f"rate({FAST}[1m] offset 30s)", (15, 60, 45, 45), (90, 39, 33)),
        (f"rate({FAST}[1m]) / rate({FAST}[1m] offset 1d)", (15, 60, 45, 15), (60, 9, 3)),
        (f"rate({FAST}[1m]) * on () group_left build_info", (15, 60, 45, 15), (60, 9, 3)),
        (f"max_over_time(rate({FAST}[1m])[2m:30s])", (30, 180, 45, 45), (180, 39, 3)),
        ("job:requests:rate1m", (30, 60, 45, 45), (73, 24, 18)),
        ("interrupted", (15, 0, 0, 15), (3, 3, 3)),
        ('sum(rate(errors_total{job="fast"}[1m])) or vector(0)', (15, 60, 45, 15), (60, 3, 3)),
    ],
)
def test_the_timing_of_a_query(url: str, query: str, timing_seconds: tuple[int, ...], ages: tuple[int, ...]) -> None:
    reading, problem = inspect(url, query)
    assert problem is None
    assert reading.timing == QueryTiming(*(1000 * seconds for seconds in timing_seconds))
    times_ms = (reading.begin_ms, reading.complete_until_ms, reading.newest_ms)
    assert tuple(NOW - at_ms / 1000 for at_ms in times_ms) == ages


def test_targets_counters_and_resets_are_counted(url: str) -> None:
    assert inspect(url, "rate(requests_total[5m])").reading.counts == SeriesCounts(targets=3, counters=3)
    assert inspect(url, "rate(restarted_total[1m])").reading.counts == SeriesCounts(targets=1, counters=1, resets=1)


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ('rate(requests_total{job="slow"}[1m]) or vector(0)', RangeTooShort(60, 60, 120)),
        ("rate(gone_total[10m])", SeriesNotScraped("gone_total")),
        ('absent{job="other"} or vector(0)', SeriesNotScraped('absent{job="other"}')),
        ("new", ScrapeIntervalUnknown("new")),
        ("job:federated:rate5m", RecordingRuleUnknown("job:federated:rate5m")),
        ("job:loop:sum", QueryTooComplex(32)),
        ("up @ 1700000000", QueryNotUnderstood("@")),
    ],
)
def test_a_query_that_proves_nothing(url: str, query: str, problem: ProbeFailure) -> None:
    try:
        assert inspect(url, query).problem == problem
    except ProbeUnavailableError as error:
        assert error.failure == problem  # noqa: PT017 - The problem is either returned or raised.


def test_a_value_of_unknown_age_can_fail_but_not_pass(url: str) -> None:
    def failure(limit: float) -> ProbeFailure | None:
        parameters = {"url": url, "query": "job:federated:rate5m or vector(2)"}
        probe = ResolvedProbe("query", "prometheus", parameters, {"below": limit}, timeout_seconds=30)
        return asyncio.run(finish_closing_after(run_probe_once("", probe, create_prober(probe, ProbePolicy())))).failure

    assert failure(limit=3) == RecordingRuleUnknown("job:federated:rate5m")
    assert failure(limit=1) == MetricOutOfRange(2, "below", 1)
