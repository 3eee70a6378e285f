"""A run of a suite, and its results through each interface.

A planned cell takes half a minute, so these are handwritten. Most slow down an idle proxy for a moment. A few are
watched by a probe and fail, so that the reports have weaknesses and charts.
"""

import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.console import Console, open_console, rows_of
from benchmarks.suite.inputs import EVENTS, as_cells, experiment, latency_step, suite
from benchmarks.suite.meter import Measurement, Meter, measure_repeatedly
from benchmarks.suite.registry import Figure, case
from benchmarks.suite.workbench import Workbench, http_service, wait_until
from benchmarks.suite.workloads import measure_scrape

CELLS = (30, 43, 300)
"""A tenth of the most handwritten cells that a suite may have, the suite of a small real system, and that limit."""
UNIT = "cells"
FAILING_CELLS = 3
POLL_SECONDS = 2.0
MAX_CELL_SECONDS = 15


def cell_documents(bench: Workbench, count: int, proxy_port: int) -> list[dict[str, Any]]:
    random = bench.random("cells")
    probe = {"name": "cart", "type": "http", "parameters": {"url": f"http://127.0.0.1:{proxy_port}/cart"}}
    errors = {"name": "errors", "scenario": "http_error", "durationSeconds": 20, "parameters": {"proxy": "proxy-0"}}
    documents = [experiment(random, [errors], steadyState=[probe]) for _ in range(FAILING_CELLS)]
    documents += [experiment(random, [latency_step(random, proxy=1)]) for _ in range(count - FAILING_CELLS)]
    return as_cells(random, documents)


class FinishedRun(NamedTuple):
    peers: Peers
    cost: Measurement


@contextlib.contextmanager
def finished_run(bench: Workbench, cells: int) -> Iterator[FinishedRun]:
    with Peers(bench) as peers:
        port, _ = peers.add_proxies(2, bench.shared(http_service))
        api = peers.api
        api.post("/api/v1/suites", {"document": suite("chaos", experiments=cell_documents(bench, cells, port))})
        with Meter(peers.processes, is_long=True) as meter:
            api.post("/api/v1/suites/chaos/start", {"id": "first"})
            wait_until(
                lambda: api.get("/api/v1/suite-runs")["runs"][0]["endedMs"],
                "the run has ended",
                POLL_SECONDS,
                timeout_seconds=MAX_CELL_SECONDS * cells,
            )
        run = api.get("/api/v1/suite-runs/first")
        expect(sum(cell["task"] is not None for cell in run["cells"]), cells, "the number of results")
        expect_at_least(run["counts"]["failed"], FAILING_CELLS, "the number of failures")
        peers.settle()
        yield FinishedRun(peers, meter.result())


@case("suite-run.api", sizes=CELLS, unit=UNIT, figure=Figure.SERVER_CPU, is_simultaneous=True)
def run_suite(bench: Workbench, cells: int) -> Measurement:
    return bench.shared(finished_run, cells).cost


@case("suite-show.cli", sizes=CELLS, unit=UNIT)
def show(bench: Workbench, cells: int) -> Measurement:
    finished = bench.shared(finished_run, cells).peers.command("suite", "show", "chaos")
    expect_at_least(len(finished.output.splitlines()), cells // len(EVENTS), "the number of lines")
    return finished.cost


@case("suite-report.cli", sizes=CELLS, unit=UNIT, figure=Figure.WALL, title="`suite show --report`")
def write_report(bench: Workbench, cells: int) -> Measurement:
    file = bench.new_folder() / "report.html"
    finished = bench.shared(finished_run, cells).peers.command("suite", "show", "chaos", f"--report={file}")
    expect_at_least(file.read_text().count("test-"), FAILING_CELLS, "the number of named experiments")
    return finished.cost


@case("suite-results.api", sizes=CELLS, unit=UNIT)
def read_results(bench: Workbench, cells: int) -> Measurement:
    peers = bench.shared(finished_run, cells).peers
    cost, response = measure_repeatedly(partial(peers.api.get, "/api/v1/suite-runs/first"), peers.processes)
    expect(len(response["cells"]), cells, "the number of cells")
    return cost


@case("suite-results.scrape", sizes=CELLS, unit=UNIT, figure=Figure.SERVER_CPU)
def scrape(bench: Workbench, cells: int) -> Measurement:
    peers = bench.shared(finished_run, cells).peers
    return measure_scrape(peers.api, peers.processes, min_series=cells)


def console_of(bench: Workbench, cells: int) -> contextlib.AbstractContextManager[Console]:
    return open_console(bench, bench.shared(finished_run, cells).peers)


def load_page(route: str, bench: Workbench, cells: int) -> Measurement:
    console = bench.shared(console_of, cells)
    bench.shared(finished_run, cells).peers.settle()
    return console.load(route, rows_of("Cells"), FAILING_CELLS)


for name, route in (("suite", "services/suites/chaos"), ("suite-run", "services/runs/first")):
    case(f"{name}.console", sizes=CELLS, unit=UNIT, figure=Figure.WALL)(partial(load_page, route))
