"""Tests of the analytics commands on ten days of history in a real Prometheus."""

import json
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest

from raftchaos.analytics.inputs.prometheus import read_series
from raftchaos.cli.series.prometheus_server import prometheus_client
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

DAY = 86_400
END = int(time.time()) // 3600 * 3600 - 4 * 3600
OUTAGE = END - 3 * DAY
LATENCY = 'latency_ms{zone="a"}'


def true_latency(times: Any) -> Any:
    """Return a latency with a daily season, which rises by 2.4 ms a day."""
    return 100 + 0.1 * (times - END) / 3600 + 30 * np.sin(2 * np.pi * times / DAY)


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield the URL of a server that has the history."""
    require_programs("prometheus", "promtool")
    folder = tmp_path_factory.mktemp("prometheus")
    times = np.arange(END - 10 * DAY, END, 120)
    latency = true_latency(times) + np.random.default_rng(1).normal(0, 2, len(times))
    latency[(times >= OUTAGE) & (times < OUTAGE + 1800)] = 5000
    series = {LATENCY: latency, 'latency_ms{zone="b"}': latency, "orders_total": times - times[0]}
    lines = [f"{name} {value} {at}" for name in series for at, value in zip(times, series[name], strict=True)]
    lines += [f'many{{number="{number}"}} 1 {END}' for number in range(101)]
    lines += [f"hourly {value} {at}" for at, value in zip(times[::30], latency[::30], strict=True)]
    lines += [f"just_started {at % 7} {at}" for at in range(END - 100, END + 1, 5)]
    (folder / "history").write_text("\n".join([*lines, "# EOF", ""]))
    (folder / "prometheus.yml").touch()
    backfill = ["promtool", "tsdb", "create-blocks-from", "--max-block-duration=500h", "openmetrics", "history"]
    subprocess.run(backfill, cwd=folder, check=True, timeout=120)
    address = f"127.0.0.1:{free_port()}"

    def is_ready() -> bool:
        with urllib.request.urlopen(f"http://{address}/-/ready", timeout=5):
            return True

    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen(["prometheus", *options], cwd=folder) as server:
        try:
            wait_until(is_ready, 60, "Prometheus is ready")
            yield f"http://{address}"
        finally:
            server.kill()


def analytics(url: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "raftchaos.cli.main", "analytics", *arguments, "--prometheus", url]
    return subprocess.run(command, capture_output=True, text=True, timeout=240)


def result_of(url: str, *arguments: str) -> Any:
    process = analytics(url, *arguments, "-o", "json")
    assert process.returncode == 0, process.stderr
    return json.loads(process.stdout)


def test_all_four_analyses_accept_a_query(prometheus: str) -> None:
    decomposition = result_of(prometheus, "decompose", LATENCY)["decomposition"]
    assert [season["periodSeconds"] for season in decomposition["seasons"]] == [DAY]
    trend = result_of(prometheus, "trend", "max(latency_ms)")["trend"]
    assert (trend["direction"], trend["ratePerHour"]) == ("increasing", pytest.approx(0.1, rel=0.1))
    (anomaly,) = result_of(prometheus, "anomalies", LATENCY)["anomalies"]
    assert (anomaly["start"], anomaly["value"]) == (pytest.approx(OUTAGE, abs=300), 5000)
    points = result_of(prometheus, "forecast", LATENCY, "--step", "1h", "--horizon", "1d")["forecast"]["points"]
    assert len(points) == 24
    assert np.mean([abs(point["value"] - true_latency(point["at"])) for point in points]) < 4


def test_several_series_are_ranked_together_and_said_to_have_ended(prometheus: str) -> None:
    result = result_of(prometheus, "anomalies", "latency_ms", 'many{number="1"}', "--since", "7d")
    names = [LATENCY, 'latency_ms{zone="b"}']
    assert [anomaly["metric"] for anomaly in result["anomalies"]] == names
    assert result["ended"] == dict.fromkeys(names, pytest.approx(END, abs=300))
    assert list(result["skipped"]) == ['many{number="1"}']


@pytest.mark.parametrize(
    ("arguments", "step"),
    [
        ([LATENCY, "--since", "10h"], "2m"),
        (["sum(rate(orders_total[10m]))", "--since", "10h", "--step", "15s"], "2m"),
        (["hourly"], "1h"),
    ],
)
def test_the_step_is_never_finer_than_the_samples(prometheus: str, arguments: list[str], step: str) -> None:
    process = analytics(prometheus, "anomalies", *arguments)
    assert f"steps of {step}:" in process.stdout, process.stderr


async def test_a_new_series_is_read_at_the_interval_of_its_samples(prometheus: str) -> None:
    with prometheus_client(prometheus, {}) as client:
        step, readings = await read_series(client, "just_started", start=None, end=END, step=5, span=3600)
    assert (step, len(readings["just_started"])) == (5, 21)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["many"], "returned 101 series"),
        (["unknown_metric"], "returned no numbers"),
        (["sum(latency_ms"], "parse error"),
        (["sum(orders_total)"], "only accumulates"),
        (["orders_total"], "only accumulates"),
        ([f"{LATENCY} * NaN"], "too short"),
        (["vector(1)", "--step", "1m", "--since", "10d"], "allows 11,000"),
    ],
)
def test_an_unusable_query_is_explained(prometheus: str, arguments: list[str], message: str) -> None:
    process = analytics(prometheus, "trend", *arguments)
    assert (process.returncode, message in process.stderr) == (2, True), process.stderr


def test_a_wrong_address_is_explained_without_its_password(prometheus: str) -> None:
    process = analytics(prometheus.replace("//", "//user:planted-password@") + "/wrong", "trend", LATENCY)
    assert "(status 404)" in process.stderr
    assert "planted-password" not in process.stderr
