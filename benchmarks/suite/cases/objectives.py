"""Analytics of the series in a real Prometheus, which have a week of history."""

import contextlib
import time
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple
from urllib.parse import quote

from benchmarks.suite.checks import WorkNotDone, expect, expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.console import open_console
from benchmarks.suite.inputs import (
    DAY_SECONDS,
    STEP_SECONDS,
    seasonal_metric,
)
from benchmarks.suite.meter import Measurement, Meter, measure_repeatedly
from benchmarks.suite.registry import Figure, case, tenfold
from benchmarks.suite.workbench import Workbench, wait_until
from tests.support.requirements import find_program
from tests.support.services.prometheus_server import PrometheusServer

SERIES = tenfold(2)
HISTORY_SECONDS = 7 * DAY_SECONDS
OBJECTIVE = "load"
POLL_SECONDS = 0.25
FIRST_SERIES = f'{OBJECTIVE}{{host="0"}}'


def prometheus(bench: Workbench) -> PrometheusServer:
    find_program("prometheus")
    random = bench.random("prometheus")
    series = {f'load_{size}{{host="{host}"}}': seasonal_metric(random) for size in SERIES for host in range(size)}
    return PrometheusServer(bench.new_folder(), series, history_seconds=HISTORY_SECONDS, history_step=STEP_SECONDS)


class Forecasting(NamedTuple):
    """A peer that has a forecast of each series, and what that has cost."""

    peers: Peers
    cost: Measurement


@contextlib.contextmanager
def forecasting_peer(bench: Workbench, count: int) -> Iterator[Forecasting]:
    source = (f"--prometheus={bench.shared(prometheus).url}", f"--query=load_{count}")
    with Peers(bench) as peers:
        api = peers.api

        def has_all_forecasts() -> bool:
            with contextlib.suppress(WorkNotDone):  # The objective is unknown until the analyst has started.
                series = api.get(f"/api/v1/analytics/objectives/{OBJECTIVE}")["analysis"]["series"]
                return sum(bool(entry.get("fittedAt")) for entry in series) == count
            return False

        with Meter(peers.processes) as meter:
            peers.command("objective", "add", OBJECTIVE, *source, "--kind=traffic", "--below=5000")
            wait_until(has_all_forecasts, "each series has a forecast", POLL_SECONDS)
        yield Forecasting(peers, meter.result())


@case(
    "objective.cli",
    sizes=SERIES,
    unit="series",
    figure=Figure.SERVER_CPU,
    title="the first forecasts of an objective, the peer's CPU time",
)
def first_forecasts(bench: Workbench, count: int) -> Measurement:
    return bench.shared(forecasting_peer, count).cost


@case("insights.cli", sizes=SERIES, unit="series")
def insights_by_command(bench: Workbench, count: int) -> Measurement:
    finished = bench.shared(forecasting_peer, count).peers.command("analytics", "insights", OBJECTIVE)
    expect_at_least(finished.output.count("host="), count, "the number of listed series")
    return finished.cost


@case("insights.api", sizes=SERIES, unit="series")
def insights_by_api(bench: Workbench, count: int) -> Measurement:
    peers = bench.shared(forecasting_peer, count).peers
    request = partial(peers.api.get, f"/api/v1/analytics/objectives/{OBJECTIVE}")
    cost, response = measure_repeatedly(request, peers.processes)
    expect(len(response["analysis"]["series"]), count, "the number of series")
    return cost


@case("objective.console", sizes=SERIES, unit="series", figure=Figure.WALL)
def objective_page(bench: Workbench, count: int) -> Measurement:
    with open_console(bench, bench.shared(forecasting_peer, count).peers) as console:
        return console.load(f"objectives/{OBJECTIVE}", "canvas")


def analyze_by_api(route: str, field: str, bench: Workbench, hours: int) -> Measurement:
    """Analyze a range of one series. A single request is measured, because a repetition could meet a cache."""
    peers = bench.shared(forecasting_peer, SERIES[0]).peers
    api = peers.api
    path = f"/api/v1/analytics/{route}/{quote(FIRST_SERIES)}"
    now = int(time.time())
    api.get(f"{path}?start={now - DAY_SECONDS}")  # The first one loads code.
    with Meter(peers.processes) as meter:
        response = api.get(f"{path}?start={now - 3600 * hours}")
    expect_at_least(len(response[field]), 1, f"the size of the {field}")
    return meter.result()


for field in ("trend", "forecast", "decomposition"):
    name = "decompose" if field == "decomposition" else field
    case(f"{name}.api", sizes=tenfold(16), unit="hours")(partial(analyze_by_api, f"{field}s", field))


@case("promql.cli", sizes=SERIES, unit="series")
def anomalies_of_query(bench: Workbench, count: int) -> Measurement:
    source = (f"load_{count}", f"--prometheus={bench.shared(prometheus).url}", "--since=7d")
    finished = bench.raftchaos("analytics", "anomalies", *source, "--all", "--output=json")
    expect(finished.json()["skipped"], {}, "the skipped series")
    return finished.cost
