"""Reading the state of a peer that has been in use, through each interface.

The size is the number of finished tasks, proxies, schedules, freezes and tokens, and of the steps of one more task.
"""

import contextlib
import itertools
import operator
import time
from collections.abc import Iterator
from functools import partial, reduce
from typing import Any, NamedTuple

import psutil

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Connection, Peers
from benchmarks.suite.console import Console, open_console, rows_of
from benchmarks.suite.inputs import (
    DAY_SECONDS,
    NEVER_SOON,
    brief_experiments,
    experiment,
    latency_step,
    word,
)
from benchmarks.suite.meter import Measurement, measure_repeatedly
from benchmarks.suite.registry import Figure, Rival, case, tenfold
from benchmarks.suite.workbench import Workbench, http_service
from benchmarks.suite.workloads import PROXIES, expect_completed, measure_scrape, run_tasks
from raftchaos.common.subprocesses.ports import free_port
from tests.support.requirements import find_program

SIZES = tenfold(10)
UNIT = "tasks and proxies"
PAGE_SIZE = 50
"""The number of tasks that a list has by default."""
_YEAR_MS = 365 * DAY_SECONDS * 1000


class UsedPeer(NamedTuple):
    peers: Peers
    long_task: str


@contextlib.contextmanager
def used_peer(bench: Workbench, size: int) -> Iterator[UsedPeer]:
    random = bench.random("state")
    with Peers(bench) as peers:
        api = peers.api
        ports = peers.add_proxies(size, bench.shared(http_service))
        for port in ports:  # A proxy has most of its metrics only after a request.
            with contextlib.closing(Connection(port)) as client:
                client.get("/cart")
        steps = [latency_step(random, proxy) for proxy in range(size)]
        (long_task,) = run_tasks(api, [experiment(random, steps, stepsInParallel=True)])
        documents = brief_experiments(bench, size, proxies=size)
        for batch in itertools.batched(documents, PROXIES, strict=True):
            expect_completed(peers, run_tasks(api, list(batch)))
        for number, document in enumerate(brief_experiments(bench, size, schedule=NEVER_SOON)):
            api.post("/api/v1/schedules", {"document": document})
            api.post("/api/v1/tokens", {"name": word(random), "role": "viewer"})
            start_ms = int(time.time() * 1000) + _YEAR_MS + 2000 * number
            api.post("/api/v1/freezes", {"fromMs": start_ms, "toMs": start_ms + 1000})
        peers.settle()
        yield UsedPeer(peers, long_task)


class Read(NamedTuple):
    """One thing that a user can look up. TASK stands for the ID of the task with many steps."""

    name: str
    command: str
    path: str
    method: str
    """The method of the Python client, with its arguments."""
    field: str
    """The list in the JSON, which shows that the response is complete."""
    python_field: str = ""
    """That list in the method's result, unless it is the result itself."""
    max_items: int | None = None
    """The length of the list if that is limited, or does not depend on the size."""

    def expect_items(self, count: int, size: int) -> None:
        expect_at_least(count, min(size, self.max_items or size), f"the number of {self.field}")

    def items_of(self, document: Any) -> Any:
        return reduce(operator.getitem, self.field.split("."), document)


READS = (
    Read("status", "status", "/status", "status", "quorum.voters", "quorum.voters", max_items=1),
    Read("nodes", "node list", "/nodes", "nodes", "nodes", max_items=1),
    Read("task-list", "task list", "/tasks", "tasks", "tasks", "tasks", max_items=PAGE_SIZE),
    Read("task", "task show TASK", "/tasks/TASK", "task TASK", "targets", "targets", max_items=1),
    Read("report", "report TASK", "/tasks/TASK/report", "report TASK", "task.steps", "task.steps"),
    Read("proxies", "proxy list", "/proxies", "proxies", "proxies"),
    Read("schedules", "schedule list", "/schedules", "schedules", "schedules"),
    Read("freezes", "freeze list", "/freezes", "freezes", "freezes"),
    Read("tokens", "token list", "/tokens", "tokens", "tokens", "tokens"),
    Read("audit", "audit show", "/audit", "audit", "lines", "lines", max_items=PAGE_SIZE),
    Read("fault-types", "fault types", "/faults", "faults", "faults", max_items=1),
    Read(
        "peer-health",
        "analytics health",
        "/analytics/health",
        "health",
        "health.factors",
        "health.factors",
        max_items=1,
    ),
)


def read_by_command(read: Read, bench: Workbench, size: int) -> Measurement:
    """Measure the output for people. Another run counts the items in the JSON."""
    peers, task = bench.shared(used_peer, size)
    arguments = read.command.replace("TASK", task).split()
    as_json = "--format=json" if read.name == "report" else "--output=json"
    read.expect_items(len(read.items_of(peers.command(*arguments, as_json).json())), size)
    return peers.command(*arguments).cost


def read_by_api(read: Read, bench: Workbench, size: int) -> Measurement:
    peers, task = bench.shared(used_peer, size)
    request = partial(peers.api.get, "/api/v1" + read.path.replace("TASK", task))
    cost, response = measure_repeatedly(request, peers.processes)
    read.expect_items(len(read.items_of(response)), size)
    return cost


def read_by_client(read: Read, bench: Workbench, size: int) -> Measurement:
    peers, task = bench.shared(used_peer, size)
    method, *arguments = read.method.replace("TASK", task).split()
    finished = peers.python("read", method, read.python_field, *arguments)
    read.expect_items(finished.json(), size)
    return finished.cost


TITLES = {
    "status.cli": "`status`",
    "report.cli": "`report` of one task",
    "overview.console": "the console's first page",
}
for read in READS:
    for interface, function in {"cli": read_by_command, "api": read_by_api, "python": read_by_client}.items():
        name = f"{read.name}.{interface}"
        case(name, sizes=SIZES, unit=UNIT, figure=Figure.WALL, title=TITLES.get(name))(partial(function, read))


@contextlib.contextmanager
def node_exporter(bench: Workbench) -> Iterator[tuple[Connection, psutil.Process]]:
    port = free_port()
    command = (find_program("prometheus-node-exporter"), f"--web.listen-address=127.0.0.1:{port}")
    with bench.start("node_exporter", *command) as server, contextlib.closing(Connection(port)) as connection:
        server.wait_for_port(port)
        yield connection, server.process


def scrape_node_exporter(bench: Workbench, _size: int) -> Measurement:
    """Scrape the default collectors, whose number of series does not depend on the size."""
    connection, process = bench.shared(node_exporter)
    return measure_scrape(connection, [process], min_series=1)


@case(
    "metrics.scrape",
    sizes=SIZES,
    unit=UNIT,
    figure=Figure.SERVER_CPU,
    rival=Rival("node_exporter", scrape_node_exporter),
    rounds=3,
    title="a scrape, the peer's CPU time",
)
def scrape(bench: Workbench, size: int) -> Measurement:
    peers = bench.shared(used_peer, size).peers
    return measure_scrape(peers.api, peers.processes, min_series=size)


@case("backup.cli", sizes=SIZES, unit=UNIT)
def backup(bench: Workbench, size: int) -> Measurement:
    file = bench.new_folder() / "backup"
    finished = bench.shared(used_peer, size).peers.command("backup", file)
    expect_at_least(file.stat().st_size, 1, "the size of the backup")
    return finished.cost


@case("restore.cli", sizes=SIZES, unit=UNIT)
def restore(bench: Workbench, size: int) -> Measurement:
    folder = bench.new_folder()
    bench.shared(used_peer, size).peers.command("backup", folder / "backup")
    finished = bench.raftchaos("restore", folder / "backup", f"--data-dir={folder / 'data'}", "--name=node-1")
    expect((folder / "data" / "raft").is_dir(), True, "that the data directory has a log")
    return finished.cost


def console_of(bench: Workbench, size: int) -> contextlib.AbstractContextManager[Console]:
    return open_console(bench, bench.shared(used_peer, size).peers)


class Page(NamedTuple):
    """A page of the console, and the elements that show that it is complete."""

    name: str
    route: str
    selector: str
    max_items: int | None = 1


PAGES = (
    Page("overview", "", "a[href^='#/tasks/']"),
    Page("nodes", "nodes", rows_of("Nodes")),
    Page("task-list", "tasks", rows_of("Experiments"), PAGE_SIZE),
    Page("task", "tasks/TASK", rows_of("Faults by step"), max_items=None),
    Page("new-experiment", "new", "a[href^='#/faults/']"),
    Page("fault-types", "faults", "ul.faults li"),
    Page("proxies", "proxies", rows_of("Proxies on"), max_items=None),
    Page("schedules", "schedules", rows_of("Schedules"), max_items=None),
    Page("audit", "audit", rows_of("Audit trail")),
    Page("peer-health", "analytics", "table"),
)


def load_page(page: Page, bench: Workbench, size: int) -> Measurement:
    peers, task = bench.shared(used_peer, size)
    console = bench.shared(console_of, size)
    peers.settle()  # The analyst renews its insights from time to time, which is not the page's doing.
    return console.load(page.route.replace("TASK", task), page.selector, min(size, page.max_items or size))


for page in PAGES:
    name = f"{page.name}.console"
    case(name, sizes=SIZES, unit=UNIT, figure=Figure.WALL, title=TITLES.get(name))(partial(load_page, page))
