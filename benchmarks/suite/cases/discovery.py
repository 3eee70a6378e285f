"""Discovery of a service with many connections, beside `ss`, and the experiments that follow from it."""

import contextlib
import sys
from collections.abc import Iterator
from functools import partial
from typing import Any

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Peers
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.registry import Rival, case, tenfold
from benchmarks.suite.workbench import PROGRAMS, Workbench, http_service
from tests.support.requirements import find_program

CONNECTIONS = tenfold(200)
CLIENT = "connections"
"""The name that discovery gives to `programs/connections.py`."""


def one_peer(bench: Workbench) -> Peers:
    return Peers(bench)


@contextlib.contextmanager
def open_connections(bench: Workbench, count: int) -> Iterator[None]:
    """Hold the connections only for one measurement, since every subject would see them."""
    command = (sys.executable, PROGRAMS / f"{CLIENT}.py", "hold", bench.shared(http_service), count)
    with bench.start(CLIENT, *command) as client:
        expect(int(client.wait_until(client.log.read_text, "all are open")), count, "the number of connections")
        yield


def expect_connections(service_map: Any, count: int) -> None:
    found = sum(link["openConnections"] for link in service_map["links"] if link["service"] == CLIENT)
    expect(found, count, "the number of discovered connections")


def list_sockets(bench: Workbench, count: int) -> Measurement:
    with open_connections(bench, count):
        finished = bench.run(find_program("ss"), "--tcp", "--numeric", "--processes")
    expect_at_least(finished.output.count("pid="), 2 * count, "the number of sockets")
    return finished.cost


@case("discover.api", sizes=CONNECTIONS, unit="connections", rival=Rival("ss", list_sockets))
def discover_by_api(bench: Workbench, count: int) -> Measurement:
    peers = bench.shared(one_peer)
    request = partial(peers.api.get, "/api/v1/discovery?seconds=0")
    request()  # The first one loads code.
    with open_connections(bench, count), Meter(peers.processes) as meter:
        service_map = request()
    expect_connections(service_map, count)
    return meter.result()


@case("discover.cli", sizes=CONNECTIONS, unit="connections", title="`discover`, CPU time")
def discover_by_command(bench: Workbench, count: int) -> Measurement:
    peers = bench.shared(one_peer)
    with open_connections(bench, count):
        finished = peers.command("discover", "--seconds=0", "--output=json")
    expect_connections(finished.json(), count)
    return finished.cost


@case("init.cli", sizes=CONNECTIONS, unit="connections")
def write_experiments(bench: Workbench, count: int) -> Measurement:
    peers = bench.shared(one_peer)
    folder = bench.new_folder() / "chaos"
    with open_connections(bench, count):
        finished = peers.command("init", folder, f"--service={CLIENT}", "--seconds=1")
    expect_at_least(len(list(folder.glob("experiments/**/*.yaml"))), 1, "the number of experiments")
    return finished.cost
