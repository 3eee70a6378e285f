"""The suite of a running system, from `init --all` to the console's editor. Each service calls four others."""

import contextlib
import shlex
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.suite.checks import expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.console import Console, open_console, rows_of
from benchmarks.suite.inputs import DEPENDENCIES_PER_SERVICE, service_graph
from benchmarks.suite.meter import Measurement, measure_repeatedly
from benchmarks.suite.registry import case, tenfold
from benchmarks.suite.workbench import PROGRAMS, Workbench
from raftchaos.common.subprocesses.ports import free_port

SERVICES = tenfold(7)
"""The larger system nearly fills one suite."""
UNIT = "services"


@contextlib.contextmanager
def running_system(bench: Workbench, services: int) -> Iterator[None]:
    """Run the services only for one measurement, since every subject would see them."""
    graph = service_graph(bench.random("system"), services)
    ports = {name: free_port() for name in graph}
    source = (PROGRAMS / "linked_service.py").read_text()
    commands = []
    for name, dependencies in graph.items():
        script = bench.write(f"{name}.py", source)  # Discovery names a service after its script.
        arguments = (script, *(ports[each] for each in (name, *dependencies)))
        commands.append(shlex.join([sys.executable, "-S", *map(str, arguments)]))
    with bench.start("system", "sh", bench.write("system.sh", " & ".join([*commands, "wait"]))) as system:
        system.wait_until(lambda: system.log.read_text().count("connected") == services, "all are connected")
        yield


def write_suite(peers: Peers, folder: Path, services: int) -> Measurement:
    finished = peers.command("init", folder, "--all", "--output=json")
    links = DEPENDENCIES_PER_SERVICE * min(services, SERVICES[-1])
    expect_at_least(len(finished.json()["experiments"]), links, "the number of cells")
    return finished.cost


@case("init-all.cli", sizes=tenfold(50), unit=UNIT, title="`init --all`, CPU time")
def init_all(bench: Workbench, services: int) -> Measurement:
    with Peers(bench) as peers, running_system(bench, services):
        peers.settle()
        return write_suite(peers, bench.new_folder() / "chaos", services)


class SavedSuite(NamedTuple):
    peers: Peers
    folder: Path


@contextlib.contextmanager
def saved_suite(bench: Workbench, services: int) -> Iterator[SavedSuite]:
    folder = bench.new_folder() / "chaos"
    with Peers(bench) as peers:
        with running_system(bench, services):
            write_suite(peers, folder, services)
            peers.command("suite", "save", folder)
        yield SavedSuite(peers, folder)


@case("suite-save.cli", sizes=SERVICES, unit=UNIT)
def save(bench: Workbench, services: int) -> Measurement:
    peers, folder = bench.shared(saved_suite, services)
    with running_system(bench, services):
        return peers.command("suite", "save", folder, "--replace").cost


@case("suite-plan.cli", sizes=SERVICES, unit=UNIT)
def plan(bench: Workbench, services: int) -> Measurement:
    peers, folder = bench.shared(saved_suite, services)
    with running_system(bench, services):
        finished = peers.command("suite", "plan", folder)
    expect_at_least(finished.output.count("-service"), services, "the number of named services")
    return finished.cost


@case("suite.api", sizes=SERVICES, unit=UNIT)
def read_suite(bench: Workbench, services: int) -> Measurement:
    peers = bench.shared(saved_suite, services).peers
    cost, response = measure_repeatedly(partial(peers.api.get, "/api/v1/suites/chaos"), peers.processes)
    expect_at_least(len(response["services"]), services, "the number of services")
    return cost


def console_of(bench: Workbench, services: int) -> contextlib.AbstractContextManager[Console]:
    return open_console(bench, bench.shared(saved_suite, services).peers)


def load_page(route: str, selector: str, bench: Workbench, services: int) -> Measurement:
    console = bench.shared(console_of, services)
    with running_system(bench, services):
        bench.shared(saved_suite, services).peers.settle()
        return console.load(route, selector, SERVICES[0])


# These pages wait for a watch of the system, so their CPU time says more than their wall time.
for name, route, selector in (
    ("services", "services", rows_of("Calls between services")),
    ("suite-editor", "services/suites/chaos/edit", "ul.services > li"),
):
    case(f"{name}.console", sizes=SERVICES, unit=UNIT)(partial(load_page, route, selector))
