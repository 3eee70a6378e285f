"""Verdicts from a real Prometheus, with scrape intervals of 15 and 60 s, and windows of up to five minutes.

The cases mostly wait, so a fixture runs all of them at once, against one Prometheus. Each has a peer of its own,
because the faults of another experiment in the same cluster would make a failure inconclusive.
"""

import contextlib
import json
import math
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration, outage, wait_until
from tests.support.requirements import require_programs
from tests.support.services.real_servers import running_server

TIMEOUT_SECONDS = 1000
REQUEST_INTERVAL_SECONDS = 0.2

pytestmark = [pytest.mark.release, pytest.mark.servers, pytest.mark.timeout(TIMEOUT_SECONDS + 300)]


def error_ratio(window: str) -> str:
    """Return a query in which JOB stands for the matcher of the case's target."""
    errors = f'sum(rate(requests_total{{JOB, result="error"}}[{window}]))'
    return f"({errors} or vector(0)) / sum(rate(requests_total{{JOB}}[{window}]))"


@dataclass(frozen=True)
class Case:
    """A service, how it is monitored, and the experiment that makes its dependency fail."""

    name: str
    verdicts: tuple[str, ...]
    reason: str = ""
    """The code of a reason that the verdict must contain."""
    scrape_seconds: int = 15
    query: str = error_ratio("1m")
    window_seconds: int = 60
    is_recorded: bool = False
    """Whether the probe reads the result of a recording rule with the query."""
    has_fallback: bool = False
    recovery_seconds: float = 0
    """For how long the service keeps failing after its dependency is back."""
    hides_metrics: bool = False
    """Whether the service cannot be scraped while it is failing."""
    creates_counter_late: bool = False
    """Whether the counter of errors exists only after the first error."""
    step_seconds: int = 20
    delay_seconds: int = 0
    during: tuple[str, ...] = ("before", "chaos", "after")
    is_too_coarse: bool = False


BEFORE_AND_AFTER = ("before", "after")
FIVE_MINUTES: dict[str, Any] = {"query": error_ratio("5m"), "window_seconds": 300}
CASES = [
    Case("sound", ("passed",), has_fallback=True),
    Case("outage", ("failed",), "windowOutOfRange"),
    Case("recorded_outage", ("failed",), "windowOutOfRange", is_recorded=True, delay_seconds=9),
    Case("never_recovers", ("failed",), "notRecovered", recovery_seconds=math.inf, during=BEFORE_AND_AFTER),
    Case("target_down", ("inconclusive",), "seriesNotScraped", hides_metrics=True, step_seconds=30),
    Case("slow_sound", ("passed",), scrape_seconds=60, has_fallback=True, step_seconds=30, **FIVE_MINUTES),
    Case("slow_outage", ("failed", "inconclusive"), scrape_seconds=60, is_too_coarse=True, **FIVE_MINUTES),
    Case("slow_recovers", ("passed",), during=BEFORE_AND_AFTER, **FIVE_MINUTES),
    Case(
        "slow_new_counter",
        ("inconclusive",),
        "newCounter",
        scrape_seconds=60,
        query=error_ratio("2m"),
        window_seconds=120,
        creates_counter_late=True,
    ),
    Case(
        "slow_gauge",
        ("inconclusive",),
        "metricsTooSparse",
        scrape_seconds=60,
        query="max(failing{JOB})",
        window_seconds=0,
        is_too_coarse=True,
    ),
]


class Service:
    """A service that calls its dependency through a proxy five times a second, and counts its own results."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self.proxy_port = free_port()
        self.counts = {"ok": 0} if case.creates_counter_late else {"ok": 0, "error": 0}
        self.scrapes = 0
        self.is_failing = False

    def run(self, stop: threading.Event) -> None:
        failing_until = 0.0
        while not stop.wait(REQUEST_INTERVAL_SECONDS):
            try:
                urlopen(f"http://127.0.0.1:{self.proxy_port}/dependency", timeout=10).close()
                self.is_failing = time.monotonic() < failing_until
            except OSError as error:
                if isinstance(error, HTTPError):
                    error.close()
                self.is_failing = not self.case.has_fallback
                failing_until = time.monotonic() + self.case.recovery_seconds
            result = "error" if self.is_failing else "ok"
            self.counts = {**self.counts, result: self.counts.get(result, 0) + 1}

    def scrape(self) -> str | None:
        """Return the metrics, or None if they are unavailable."""
        if not self.counts["ok"] or (self.is_failing and self.case.hides_metrics):
            return None
        self.scrapes += 1
        counters = "".join(f'requests_total{{result="{result}"}} {count}\n' for result, count in self.counts.items())
        return f"{counters}failing {int(self.is_failing)}\n"


@contextlib.contextmanager
def web_server(services: Sequence[Service]) -> Iterator[int]:
    """Serve the dependency, and the metrics of each service under its name. Yield the port."""
    by_path = {f"/{service.case.name}": service for service in services}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = by_path[self.path].scrape() if self.path in by_path else ""
            self.send_response(503 if body is None else 200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.send_header("Content-Length", str(len(body or "")))
            self.end_headers()
            with contextlib.suppress(BrokenPipeError):  # The service does not read the response.
                self.wfile.write((body or "").encode())

        def log_message(self, *_arguments: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def query_of(case: Case) -> str:
    return case.query.replace("JOB", f'job="{case.name}"')


def rule_name(case: Case) -> str:
    return f"{case.name}:errors:ratio"


def prometheus(folder: Path, cases: Sequence[Case], target_port: int) -> contextlib.AbstractContextManager[str]:
    jobs = [
        {
            "job_name": case.name,
            "scrape_interval": f"{case.scrape_seconds}s",
            "metrics_path": f"/{case.name}",
            "static_configs": [{"targets": [f"127.0.0.1:{target_port}"]}],
        }
        for case in cases
    ]
    rules = [{"record": rule_name(case), "expr": query_of(case)} for case in cases if case.is_recorded]
    (folder / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "all", "interval": "15s", "rules": rules}]}))
    (folder / "prometheus.yml").write_text(yaml.safe_dump({"rule_files": ["rules.yml"], "scrape_configs": jobs}))
    port = free_port()
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}")
    return running_server(folder, port, "prometheus", *options)


class Result(NamedTuple):
    preview: dict[str, Any]
    task: dict[str, Any]
    report: dict[str, Any]
    errors: int
    """The number of requests that the service has failed."""


def run_experiment(service: Service, cluster: Cluster, prometheus_address: str) -> Result:
    case = service.case
    # A rule needs another interval to see the second scrape.
    min_scrapes = 4 if case.is_recorded else 2
    wait_until(lambda: service.scrapes >= min_scrapes, 200, "Prometheus has scraped the service", 0.5)
    query = rule_name(case) if case.is_recorded else query_of(case)
    probe = {
        "name": "few errors",
        "type": "prometheus",
        "parameters": {"url": f"http://{prometheus_address}", "query": query},
        "expect": {"below": 0.01},
        "during": list(case.during),
        "timeoutSeconds": 5,
    }
    step = outage("down", case.step_seconds, delayBeforeSeconds=case.delay_seconds)
    document = orchestration("parallel", [step], steadyState=[probe])
    peer = cluster.running()[0]
    preview = peer.post("/api/v1/tasks/preview", {"document": document}, timeout=90)
    path = f"/api/v1/tasks/{cluster.submit(document)}"
    wait_until(lambda: peer.get(path, timeout=30).get("verdict"), TIMEOUT_SECONDS, "the task has a verdict", 3)
    report = peer.get(f"{path}/report?anomalies=false", timeout=30)
    result = Result(preview, peer.get(path, timeout=30), report, service.counts.get("error", 0))
    cluster.end()
    return result


@pytest.fixture(scope="module")
def results(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Future[Result]]]:
    """Start the experiments of all selected cases, and provide their future results by name."""
    require_programs("prometheus")
    cases = [case for case in CASES if any(item.name.endswith(f"[{case.name}]") for item in request.session.items)]
    services = [Service(case) for case in cases]
    stop = threading.Event()
    with ThreadPoolExecutor(2 * len(cases)) as threads, contextlib.ExitStack() as stack:
        port = stack.enter_context(web_server(services))
        address = stack.enter_context(prometheus(tmp_path_factory.mktemp("prometheus"), cases, port))
        futures = {}
        for service in services:
            cluster = Cluster(tmp_path_factory.mktemp(service.case.name))
            stack.callback(cluster.end)
            proxy = {"name": "web", "listen": f"127.0.0.1:{service.proxy_port}", "upstream": f"127.0.0.1:{port}"}
            cluster.start(1, lambda _, proxy=proxy: [proxy])  # type: ignore[misc]
            stack.callback(stop.set)
            threads.submit(service.run, stop)
            futures[service.case.name] = threads.submit(run_experiment, service, cluster, address)
        yield futures


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_the_verdict_allows_for_the_lag_of_metrics(case: Case, results: dict[str, Future[Result]]) -> None:
    preview, task, report, errors = results[case.name].result(TIMEOUT_SECONDS)
    print(preview["metricProbes"], f"{errors} errors; {task['verdict']}: {task['reason']}", sep="\n")
    assert (errors == 0) == case.has_fallback
    assert task["verdict"] in case.verdicts
    facts = json.dumps(task)
    assert case.reason in facts
    if not case.recovery_seconds:
        assert "notRecovered" not in facts
        assert "recoveredLate" not in facts
    # One sample may be older than the task, and each change of the result counts.
    max_samples = (task["endedMs"] - task["submittedMs"]) / 1000 / case.scrape_seconds + 4
    assert 0 < report["probes"][0]["total"] <= max_samples

    (probe,) = preview["metricProbes"]
    assert (probe["intervalSeconds"], probe["windowSeconds"]) == (case.scrape_seconds, case.window_seconds)
    assert bool(probe["tooCoarse"]) == case.is_too_coarse
    if "chaos" in case.during:
        assert probe["maxAbortDelaySeconds"] > case.scrape_seconds
