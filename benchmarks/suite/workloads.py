"""Tasks for the cases that run them, and for those that need a history, and scrapes of what they have left."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from typing import Any

import psutil

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Connection, Peers
from benchmarks.suite.inputs import (
    brief_experiments,
)
from benchmarks.suite.meter import Measurement, measure_repeatedly
from benchmarks.suite.workbench import Workbench, http_service, wait_until

PROXIES = 10
"""Tasks at the same proxy wait for each other, so several proxies keep the waiting short."""
POLL_SECONDS = 0.2


@contextlib.contextmanager
def warm_peer(bench: Workbench, proxies: int = PROXIES) -> Iterator[Peers]:
    """Run a peer with proxies that has had one task, and has thus started all of its processes."""
    with Peers(bench) as peers:
        peers.add_proxies(proxies, bench.shared(http_service))
        run_tasks(peers.api, brief_experiments(bench, 1))
        peers.settle()
        yield peers


def submit(api: Connection, documents: list[dict[str, Any]]) -> list[str]:
    """Submit experiments, and return the IDs of their tasks."""
    return [api.post("/api/v1/tasks", {"document": document})["id"] for document in documents]


def run_tasks(api: Connection, documents: list[dict[str, Any]]) -> list[str]:
    """Submit all experiments at once, wait until they have ended, and return the IDs of their tasks."""
    ids = submit(api, documents)
    # The list begins with the unfinished tasks.
    wait_until(lambda: api.get("/api/v1/tasks?limit=1")["tasks"][0]["endedMs"], "all tasks have ended", POLL_SECONDS)
    return ids


def expect_completed(peers: Peers, ids: list[str]) -> None:
    """Check that each task has run to its end."""
    api = peers.api
    statuses = Counter(api.get(f"/api/v1/tasks/{task}")["status"] for task in ids)
    expect(dict(statuses), {"completed": len(ids)}, "the statuses of the tasks")


def measure_scrape(connection: Connection, servers: list[psutil.Process], min_series: int) -> Measurement:
    """Return the mean cost of a scrape that has at least `min_series`."""
    connection.scrape()  # The first one may load code.
    cost, series = measure_repeatedly(connection.scrape, servers)
    expect_at_least(len(series), min_series, "the number of series")
    return cost
