"""The operator with a real API server of Kubernetes. The figures count the operator and the peer."""

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

import psutil

from benchmarks.suite.checks import expect
from benchmarks.suite.clusters import Peers
from benchmarks.suite.inputs import NEVER_SOON, as_cells, brief_experiments, experiment, latency_step, suite, word
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.registry import Figure, case, tenfold
from benchmarks.suite.workbench import Workbench, http_service, wait_until
from tests.support.real_kubernetes.api_server import RESOURCES, SUITES, KubernetesApi
from tests.support.real_kubernetes.control_plane import program

CELLS_PER_SUITE = 10
"""They are handwritten, since no workload runs here."""
REST_SECONDS = 30
"""Three of the operator's polls."""
POLL_SECONDS = 0.5


class Kind(NamedTuple):
    """A kind of resource, and the phase in which the cluster has accepted one."""

    name: str
    path: str
    phase: str
    sizes: tuple[int, int]
    documents: Callable[[Workbench, int], list[dict[str, Any]]]


def suites(bench: Workbench, count: int) -> list[dict[str, Any]]:
    random = bench.random("suites")
    documents = []
    for _ in range(count):
        cells = as_cells(random, [experiment(random, [latency_step(random)]) for _ in range(CELLS_PER_SUITE)])
        documents.append(suite(word(random), experiments=cells, schedule=NEVER_SOON))
    return documents


KINDS = (
    Kind("suites", SUITES, "Saved", tenfold(5), suites),
    Kind("schedules", RESOURCES, "Scheduled", tenfold(10), partial(brief_experiments, schedule=NEVER_SOON)),
)


@contextlib.contextmanager
def running_operator(bench: Workbench) -> Iterator[tuple[KubernetesApi, list[psutil.Process]]]:
    """Run an API server, a peer and an operator, and yield the first with the processes of the others."""
    api = KubernetesApi(bench.new_folder())
    with Peers(bench) as peers:
        peers.callback(api.end)
        api.start()
        peers.add_proxies(1, bench.shared(http_service))
        options = (f"--kubernetes={api.url}", f"--service-account={api.account}", f"--listen=127.0.0.1:{api.webhook}")
        command = (bench.installation.raftchaos, "operator", "run", f"--peer={peers.address}", *options)
        with bench.start("operator", *command) as operator:
            operator.wait_for_port(api.webhook)
            peers.settle()
            yield api, [*peers.processes, operator.process]


def apply_and_rest(bench: Workbench, kind: Kind, count: int) -> dict[str, Measurement]:
    """Return the cost of creating resources one by one, as `kubectl apply` does, and that of keeping them."""
    with running_operator(bench) as (api, servers):

        def count_accepted() -> int:
            return sum(item.get("status", {}).get("phase") == kind.phase for item in api.get(kind.path)["items"])

        with Meter(servers) as applying:
            for document in kind.documents(bench, count):
                api.create(document)
            wait_until(lambda: count_accepted() == count, f"all are {kind.phase}", POLL_SECONDS)
        with Meter(servers, is_long=True) as resting:
            time.sleep(REST_SECONDS)
        expect(count_accepted(), count, "the number of accepted resources")
    return {"apply": applying.result(), "keep": resting.result()}


def measure(action: str, kind: Kind, bench: Workbench, count: int) -> Measurement:
    return bench.shared(apply_and_rest, kind, count)[action]


TITLES = {
    "apply-suites": "new ChaosSuites, CPU time of the operator and the peer",
    "keep-suites": "idle ChaosSuites, share of a core",
}
for kind in KINDS:
    for action, figure in {"apply": Figure.SERVER_CPU, "keep": Figure.CORE_SHARE}.items():
        feature = f"{action}-{kind.name}"
        case(
            f"{feature}.operator",
            sizes=kind.sizes,
            unit=kind.name,
            figure=figure,
            install=partial(program, "kube-apiserver"),
            title=TITLES.get(feature),
        )(partial(measure, action, kind))
