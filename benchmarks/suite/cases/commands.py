"""Commands that need no running peer, and the start and the reload of one."""

import contextlib
import copy
import time
from functools import partial

from benchmarks.processes import cpu
from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.inputs import (
    brief_experiments,
    save_documents,
)
from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Figure, case, tenfold
from benchmarks.suite.workbench import Workbench, http_service


def print_text(arguments: str, expected_text: str, bench: Workbench, _size: int) -> Measurement:
    finished = bench.raftchaos(*arguments.split())
    expect_at_least(finished.output.count(expected_text), 1, f'the occurrences of "{expected_text}"')
    return finished.cost


for name, arguments, expected_text in (
    ("help", "--help", "Usage:"),
    ("template", "template steady-state", "ChaosOrchestration"),
    ("crds", "operator crds", "CustomResourceDefinition"),
    ("doctor", "doctor", "kubernetes"),
):
    case(f"{name}.cli", figure=Figure.WALL)(partial(print_text, arguments, expected_text))


@case("validate.cli", sizes=tenfold(20), unit="files")
def validate_files(bench: Workbench, count: int) -> Measurement:
    files = save_documents(bench, brief_experiments(bench, count))
    finished = bench.raftchaos("validate", *files)
    expect(sum(file.stem in finished.output for file in files), count, "the number of checked files")
    return finished.cost


@case("dashboards.cli")
def export_dashboards(bench: Workbench, _size: int) -> Measurement:
    folder = bench.new_folder()
    finished = bench.raftchaos("dashboards", "export", folder, "--no-job")
    expect_at_least(len(list(folder.rglob("*.json"))), 1, "the number of dashboards")
    return finished.cost


@case("peer.cli", figure=Figure.WALL, title="the start of a new peer")
def start_peer(bench: Workbench, _size: int) -> Measurement:
    """Measure from the start of the process until `status --wait` has returned."""
    with contextlib.closing(Peers(bench)) as peers:
        started_at = time.perf_counter()
        peers.start("node-1")
        cost = peers.command("status", "--wait").cost
        return copy.replace(
            cost, wall_seconds=time.perf_counter() - started_at, server_cpu_seconds=cpu(peers.processes)
        )


@case("reload.cli", sizes=tenfold(10), unit="proxies", figure=Figure.WALL)
def reload(bench: Workbench, proxies: int) -> Measurement:
    with Peers(bench) as peers:
        peers.add_proxies(proxies, bench.shared(http_service))
        incarnation = peers.api.get("/api/v1/nodes/node-1")["incarnation"]
        finished = peers.command("reload")
        expect_at_least(peers.api.get("/api/v1/nodes/node-1")["incarnation"], incarnation + 1, "the incarnation")
    return finished.cost
