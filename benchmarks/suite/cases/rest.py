"""A resting cluster of three voters and an observer, which Prometheus scrapes, beside one of etcd."""

import contextlib
import time
from functools import partial

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import OBSERVER, Cluster, Etcd, Peers
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.registry import Figure, Rival, case
from benchmarks.suite.workbench import Workbench

SETTLE_SECONDS = 25.0
"""The time from the start of the clusters to the measurement, which thus begins at the same moment in all."""
MIN_QUIET_SECONDS = 10.0
"""The least time between the last join and the measurement, if a busy machine has made the start slow."""
SCRAPE_SECONDS = 15.0
SCRAPES = 8


def watch_rest(bench: Workbench, kind: type[Cluster]) -> dict[str, Measurement]:
    """Return the cost of two minutes of rest for each role."""
    settled_at = time.monotonic() + SETTLE_SECONDS
    with kind(bench, voters=3, has_observer=True) as cluster:
        members = {"leader": cluster.leader(), "follower": cluster.follower(), "observer": OBSERVER}
        connections = [cluster.connect(name) for name in cluster.names]
        meters = {role: Meter([cluster.servers[name].process], is_long=True) for role, name in members.items()}
        time.sleep(max(MIN_QUIET_SECONDS, settled_at - time.monotonic()))
        with contextlib.ExitStack() as running:
            for meter in meters.values():
                running.enter_context(meter)
            for _ in range(SCRAPES):
                next_scrape_at = time.monotonic() + SCRAPE_SECONDS
                for connection in connections:
                    expect_at_least(len(connection.scrape()), 1, "the number of series")
                time.sleep(max(0.0, next_scrape_at - time.monotonic()))
        expect(cluster.leader(), members["leader"], "the leader after the rest")
    return {role: meter.result() for role, meter in meters.items()}


def rest(kind: type[Cluster], role: str, bench: Workbench, _size: int) -> Measurement:
    return bench.shared(watch_rest, kind)[role]


for role in ("leader", "follower", "observer"):
    case(
        f"rest.{role}",
        figure=Figure.CORE_SHARE,
        rival=Rival("etcd", partial(rest, Etcd, role)),
        is_simultaneous=True,
        title=f"an idle {role}, share of a core",
    )(partial(rest, Peers, role))
