"""Running experiments, and injecting and reverting faults."""

import contextlib
import json
import sys
from collections.abc import Callable, Iterator
from functools import partial

from benchmarks.suite.checks import expect, expect_at_least
from benchmarks.suite.clusters import Connection, Peers
from benchmarks.suite.inputs import (
    brief_experiments,
    experiment,
    latency_step,
    long_experiment,
    save_documents,
)
from benchmarks.suite.meter import Measurement, Meter, measure_repeatedly
from benchmarks.suite.registry import Figure, case, tenfold
from benchmarks.suite.workbench import PROGRAMS, Finished, Workbench, http_service, wait_until
from benchmarks.suite.workloads import PROXIES, expect_completed, run_tasks, submit, warm_peer
from tests.support.requirements import MissingProgram

LOAD_SECONDS = 2
LASTING_FAULT_SECONDS = 600
MAX_HALTED_FAULTS = 100
NO_VERDICT = 4
"""The exit code of experiments whose faults have met no traffic."""
_PYTEST_FILE = """
from urllib.request import urlopen

def test_faults(raftchaos):
    with raftchaos.proxy("web", "127.0.0.1:{port}") as web:
        for _ in range({count}):
            with web.latency(latency_ms=1):
                urlopen(f"http://{{web.address}}/cart").close()
"""


@case(
    "tasks.api",
    sizes=tenfold(50),
    unit="tasks",
    figure=Figure.SERVER_CPU,
    rounds=3,
    title="short tasks, the peer's CPU time",
)
def tasks_by_api(bench: Workbench, count: int) -> Measurement:
    documents = brief_experiments(bench, count, PROXIES)
    with warm_peer(bench) as peers:  # A new one, since the length of the history may matter.
        with Meter(peers.processes) as meter:
            ids = run_tasks(peers.api, documents)
        expect_completed(peers, ids)
    return meter.result()


def measure_tasks(bench: Workbench, count: int, work: Callable[[Peers], Finished]) -> Measurement:
    """Measure a program at the shared peer, and check that it has run this many tasks to their end."""
    peers = bench.shared(warm_peer)
    finished_before = peers.status()["tasksFinished"]
    finished = work(peers)
    expect(peers.status()["tasksFinished"] - finished_before, count, "the number of finished tasks")
    expect_completed(peers, [task["id"] for task in peers.api.get(f"/api/v1/tasks?limit={count}")["tasks"]])
    return finished.cost


@case("tasks.cli", sizes=tenfold(3), unit="files")
def tasks_by_command(bench: Workbench, count: int) -> Measurement:
    files = save_documents(bench, brief_experiments(bench, count, PROXIES))
    return measure_tasks(
        bench, count, lambda peers: peers.command("run", *files, "--parallel", "--wait", exit_code=NO_VERDICT)
    )


@case("tasks.python", sizes=tenfold(3), unit="tasks")
def tasks_by_client(bench: Workbench, count: int) -> Measurement:
    file = bench.write("experiments.json", json.dumps(brief_experiments(bench, count, PROXIES)))
    return measure_tasks(bench, count, lambda peers: peers.python("run_tasks", file))


@case("coordinator.python", sizes=tenfold(3), unit="steps")
def coordinator(bench: Workbench, steps: int) -> Measurement:
    return measure_tasks(bench, 1, lambda peers: peers.python("run_scenario", steps))


@case("inject.cli", figure=Figure.WALL)
def inject(bench: Workbench, _size: int) -> Measurement:
    fault = ("latency", "--set=proxy=proxy-0", "--set=latencyMs=5", "--duration=0.1s", "--wait")
    return measure_tasks(bench, 1, lambda peers: peers.command("fault", "inject", *fault, exit_code=NO_VERDICT))


@case("suite.cli", sizes=tenfold(2), unit="experiments")
def suite(bench: Workbench, count: int) -> Measurement:
    folder = save_documents(bench, brief_experiments(bench, count, PROXIES))[0].parent
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": {}}
    (folder / "suite.yaml").write_text(json.dumps(document))
    return measure_tasks(bench, count, lambda peers: peers.command("run", folder, "--wait", exit_code=NO_VERDICT))


@case("preview.api", sizes=tenfold(20), unit="steps")
def preview_by_api(bench: Workbench, steps: int) -> Measurement:
    peers = bench.shared(warm_peer)
    preview = partial(peers.api.post, "/api/v1/tasks/preview", {"document": long_experiment(bench, steps)})
    cost, response = measure_repeatedly(preview, peers.processes)
    expect(len(response["steps"]), steps, "the number of steps")
    return cost


@case("preview.cli", sizes=tenfold(20), unit="steps")
def preview_by_command(bench: Workbench, steps: int) -> Measurement:
    document = long_experiment(bench, steps)
    finished = bench.shared(warm_peer).command("run", *save_documents(bench, [document]), "--dry-run", "--output=json")
    expect(sum(step["name"] in finished.output for step in document["spec"]["steps"]), steps, "the number of steps")
    return finished.cost


@case("load.api", sizes=tenfold(50), unit="requests/s", figure=Figure.SERVER_CPU)
def load(bench: Workbench, rate: int) -> Measurement:
    """Let the peer send requests through a proxy with a fault, and judge them."""
    peers = bench.shared(warm_peer)
    api = peers.api
    random = bench.random("load")
    listen = next(proxy["listen"] for proxy in api.get("/api/v1/proxies")["proxies"] if proxy["name"] == "proxy-0")
    sender = {"name": "users", "url": f"http://{listen}/cart", "requestsPerSecond": rate}
    document = experiment(random, [latency_step(random, seconds=LOAD_SECONDS)], load=[sender])
    with Meter(peers.processes) as meter:
        (task,) = run_tasks(api, [document])
    expect_completed(peers, [task])
    affected = api.get(f"/api/v1/tasks/{task}")["steps"][0]["effects"][0]["affected"]
    expect_at_least(affected, rate * LOAD_SECONDS / 2, "the number of slowed responses")
    return meter.result()


@case("toxiproxy.api", sizes=tenfold(3), unit="toxics", figure=Figure.WALL)
def toxics(bench: Workbench, count: int) -> Measurement:
    """Add toxics to a proxy through toxiproxy's API, and remove them."""
    peers = bench.shared(warm_peer)
    upstream = f"127.0.0.1:{bench.shared(http_service)}"
    with contextlib.closing(Connection(peers.toxiproxy_port)) as api:
        api.post("/proxies", {"name": "toxic", "listen": "127.0.0.1:0", "upstream": upstream})
        with Meter(peers.processes) as meter:
            for number in range(count):
                toxic = {"name": f"slow-{number}", "type": "latency", "attributes": {"latency": 5}}
                api.post("/proxies/toxic/toxics", toxic)
            expect(len(api.get("/proxies/toxic/toxics")), count, "the number of toxics")
            for number in range(count):
                api.request("DELETE", f"/proxies/toxic/toxics/slow-{number}")
        api.request("DELETE", "/proxies/toxic")
    return meter.result()


@case("exec.cli", sizes=tenfold(100), unit="connections", figure=Figure.WALL)
def captured_connections(bench: Workbench, count: int) -> Measurement:
    client = (sys.executable, PROGRAMS / "connections.py", "request", bench.shared(http_service), count)
    finished = bench.shared(warm_peer).command("exec", "--", *client)
    expect(finished.json(), count, "the number of responses")
    return finished.cost


@case("fixture.python", sizes=tenfold(3), unit="faults", figure=Figure.WALL)
def pytest_fixture(bench: Workbench, count: int) -> Measurement:
    """Run a test that injects faults in turn. Only the wall time includes the peer that the fixture starts."""
    if not bench.installation.python.with_name("pytest").exists():
        raise MissingProgram(f"pytest is missing. Install it with: {bench.installation.python} -m pip install pytest")
    test = bench.write("test_faults.py", _PYTEST_FILE.format(port=bench.shared(http_service), count=count))
    finished = bench.run(bench.installation.python, "-m", "pytest", "--quiet", folder=test.parent)
    expect(finished.output.count("1 passed"), 1, "the number of passed tests")
    return finished.cost


@contextlib.contextmanager
def active_faults(bench: Workbench, count: int) -> Iterator[Peers]:
    """Yield a peer with this many faults, and check that the block has reverted them."""
    peers = bench.shared(warm_peer, MAX_HALTED_FAULTS)
    api = peers.api
    random = bench.random("faults")
    steps = [latency_step(random, proxy, LASTING_FAULT_SECONDS) for proxy in range(count)]
    submit(api, [experiment(random, steps, stepsInParallel=True)])
    wait_until(lambda: len(api.get("/api/v1/faults/active")["faults"]) == count, "all faults are active")
    peers.settle()
    yield peers
    expect(api.get("/api/v1/faults/active")["faults"], [], "the active faults")
    api.post("/api/v1/resume", {})


@case("halt.cli", sizes=tenfold(10), unit="faults", figure=Figure.WALL, title="`halt`, until all is reverted")
def halt_by_command(bench: Workbench, count: int) -> Measurement:
    with active_faults(bench, count) as peers:
        return peers.command("halt").cost


@case("halt.api", sizes=tenfold(10), unit="faults", figure=Figure.WALL)
def halt_by_api(bench: Workbench, count: int) -> Measurement:
    with active_faults(bench, count) as peers:
        api = peers.api
        with Meter(peers.processes) as meter:
            expect(api.post("/api/v1/halt", {"confirm": True})["reverts"]["reverted"], True, "the confirmation")
    return meter.result()


@case("halt.python", sizes=tenfold(10), unit="faults", figure=Figure.WALL)
def halt_by_client(bench: Workbench, count: int) -> Measurement:
    with active_faults(bench, count) as peers:
        return peers.python("halt").cost
