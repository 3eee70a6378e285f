"""Start one application with its dependencies and its peer, and run its experiments one after another."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import yaml

from raftchaos.common.subprocesses.ports import free_port
from tests.applications import dependencies
from tests.applications.application import SECRETS_FOLDER, Application, Deployment, application_document
from tests.applications.client import PASSWORD, Client, Observation
from tests.applications.experiments import LEDGER_PREFIX, RECOVERY_SECONDS, Check, Experiment, Json, experiment_document
from tests.applications.processes import ProcessGroup, SuiteError, is_listening, wait_until
from tests.applications.truth import (
    FaultPeriod,
    Grade,
    PageEvidence,
    Usage,
    Verdict,
    acceptable_verdicts,
    grade,
    page_evidence,
    recovery_time,
)

_RAFTCHAOS = Path(sys.executable).with_name("raftchaos")
_VERDICT_EXIT_CODES = (0, 1, 4)
_EXPERIMENT_TIMEOUT_SECONDS = 240.0
_HEALTH_TIMEOUT_SECONDS = 90.0
_RECOVERY_WATCH_SECONDS = RECOVERY_SECONDS + 10
"""Long enough to see a recovery that comes slightly too late."""
_USAGE_TRIALS = 3
_MIN_PAUSE_SECONDS = 0.5
_PAUSE_FACTOR = 5
"""A pause lasts this many times as long as a normal response, so that a busy machine cannot be mistaken for waiting."""


@dataclass(frozen=True)
class Result:
    """A verdict with its grade, and the evidence on both sides."""

    verdict: Verdict
    reason: str
    truth: Sequence[Verdict]
    grade: Grade
    pages: Mapping[str, PageEvidence]
    problems: Mapping[str, int]
    """How often the client saw each kind of wrong response."""
    duplicate_rows: int


@contextlib.contextmanager
def running(application: Application, output_folder: Path) -> Iterator[Runner]:
    """Run an application during the block. Afterwards, its logs and documents are in `output_folder`."""
    output_folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f"raftchaos-{application.name}-") as folder_name:
        folder = Path(folder_name)
        folder.chmod(0o711)  # PostgreSQL may run as another user.
        try:
            with ProcessGroup(folder) as processes:
                runner = Runner(application, processes, output_folder)
                runner.start()
                yield runner
        finally:
            for file in [*folder.glob("*.log"), *folder.glob("*.yaml")]:
                (output_folder / file.name).write_bytes(file.read_bytes())


class Runner:
    """A running application, which raftchaos and the independent client use at the same time."""

    def __init__(self, application: Application, processes: ProcessGroup, output_folder: Path) -> None:
        self._application = application
        self._processes = processes
        self._output_folder = output_folder
        proxy_ports = {dependency: free_port() for dependency in application.dependencies}
        self._deployment = Deployment(processes, application.install(), free_port(), proxy_ports)
        self._client = Client(self._deployment.port)
        self._server_ports: dict[str, int] = {}
        self._peer_address = f"127.0.0.1:{free_port()}"
        # The home folder is private, so that the user's own logins and settings have no effect.
        folder_variables = ("HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR")
        self._raftchaos_environment = dict.fromkeys(folder_variables, str(processes.folder))

    def start(self) -> None:
        """Start all servers, and prepare the application's user and data."""
        for dependency in self._application.dependencies:
            self._server_ports[dependency] = dependencies.STARTERS[dependency](self._processes)
        self._deployment.add_secret("password", PASSWORD)
        self._start_peer()
        self._application.start(self._deployment)
        self._processes.wait_until(lambda: is_listening(self._deployment.port), f"{self._application.name} listens")
        self._application.prepare(self._client)
        self._write("application.yaml", application_document(self._application, self._deployment.base_url))
        self._wait_until_healthy()

    def run(self, experiment: Experiment) -> Result:
        """Run an experiment with the command line, and grade its verdict."""
        usages = {page: self._measure_usage(page, experiment.dependency) for page in experiment.pages}
        earlier_duplicates = self._count_duplicate_rows(experiment)
        with contextlib.ExitStack() as stack:
            requests = {
                page: stack.enter_context(self._client.watching(self._application.pages[page]))
                for page in experiment.pages
            }
            task = self._run_command_line(experiment)
            fault_period = _fault_period(task)
            for page_requests in requests.values():
                _wait_for_recovery(page_requests, fault_period)
        self._wait_until_healthy()
        observations = {page: [request.result() for request in requests[page]] for page in experiment.pages}
        evidence = {page: page_evidence(observations[page], fault_period, usages[page]) for page in experiment.pages}
        duplicate_rows = self._count_duplicate_rows(experiment) - earlier_duplicates
        truth = acceptable_verdicts(
            list(evidence.values()),
            must_work_during_fault=experiment.check not in (Check.RECOVERY, Check.LEDGER),
            duplicate_rows=duplicate_rows,
        )
        verdict = Verdict(task["verdict"] or Verdict.INCONCLUSIVE)
        problems = [request.problem for page in observations.values() for request in page if request.problem]
        return Result(
            verdict=verdict,
            reason=task["reason"],
            truth=sorted(truth),
            grade=grade(verdict, truth),
            pages=evidence,
            problems=dict(collections.Counter(problems)),
            duplicate_rows=duplicate_rows,
        )

    def _start_peer(self) -> None:
        proxies = [
            {"name": name, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{self._server_ports[name]}"}
            for name, port in self._deployment.proxy_ports.items()
        ]
        settings = {
            "name": self._application.name,
            "listen": self._peer_address,
            "raft-listen": f"127.0.0.1:{free_port()}",
            "data-dir": str(self._processes.folder / "peer"),
            "secrets": str(self._processes.folder / SECRETS_FOLDER),
            "proxies": proxies,
        }
        self._write("peer.yaml", settings)
        self._processes.start("peer", [_RAFTCHAOS, "peer", "--config", "peer.yaml"], self._raftchaos_environment)
        proxy_ports = self._deployment.proxy_ports.values()
        self._processes.wait_until(lambda: all(map(is_listening, proxy_ports)), "the proxies listen")

    def _run_command_line(self, experiment: Experiment) -> Json:
        """Run the experiment as a user would, and return its finished task."""
        file_name = f"{experiment.name}.yaml"
        self._write(file_name, experiment_document(experiment, self._deployment.base_url, self._application.ledger))
        output = self._processes.run(
            [_RAFTCHAOS, "run", file_name, "--wait", "--peer", self._peer_address, "--output", "json"],
            self._raftchaos_environment,
            timeout=_EXPERIMENT_TIMEOUT_SECONDS,
            exit_codes=_VERDICT_EXIT_CODES,
        )
        (self._output_folder / f"{experiment.name}.json").write_text(output)
        return json.loads(output)["tasks"][0]

    def _measure_usage(self, page_name: str, dependency: str) -> Usage:
        """Find out without raftchaos whether a page uses a dependency: pause its server, and see if the page waits."""
        page = self._application.pages[page_name]
        waits = []
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            for _ in range(_USAGE_TRIALS):
                pause_seconds = max(_MIN_PAUSE_SECONDS, _PAUSE_FACTOR * self._client.observe(page).seconds)
                with self._processes.paused(dependency):
                    request = pool.submit(self._client.observe, page)
                    concurrent.futures.wait([request], pause_seconds)
                    waits.append(not request.done() or request.result().problem is not None)
                request.result()
        if all(waits):
            return Usage.ALWAYS
        return Usage.SOMETIMES if any(waits) else Usage.NEVER

    def _count_duplicate_rows(self, experiment: Experiment) -> int:
        """Ask the database itself how many of the ledger's rows are copies of another row."""
        ledger = self._application.ledger
        if ledger is None or experiment.check is not Check.LEDGER:
            return 0
        rows = dependencies.query(self._processes, self._server_ports[dependencies.POSTGRESQL], ledger.rows_query)
        records = [row for row in rows if row.startswith(LEDGER_PREFIX)]
        return len(records) - len(set(records))

    def _wait_until_healthy(self) -> None:
        """Wait until every page works, so that no experiment inherits the damage of another."""
        for name in self._application.pages:
            self._wait_until_page_works(name)

    def _wait_until_page_works(self, name: str) -> None:
        problem = None

        def works() -> bool:
            nonlocal problem
            self._processes.check_servers()
            problem = self._client.observe(self._application.pages[name]).problem
            return problem is None

        try:
            wait_until(works, _HEALTH_TIMEOUT_SECONDS, f'the page "{name}" works')
        except SuiteError as error:
            raise SuiteError(f"{error} The latest problem was: {problem}.") from error

    def _write(self, file_name: str, content: Json) -> None:
        # The round trip through JSON removes shared objects, which YAML would write as aliases.
        (self._processes.folder / file_name).write_text(
            yaml.safe_dump(json.loads(json.dumps(content)), sort_keys=False)
        )


def _fault_period(task: Json) -> FaultPeriod:
    """Return when the fault was active. These two times are all that the truth takes from raftchaos.

    If no fault was injected, the period is empty and lies at the end of the task.
    """
    runs = [run for step in task["steps"] for run in step["runs"] if run["activeMs"]]
    if not runs:
        return FaultPeriod(task["endedMs"] / 1000, task["endedMs"] / 1000)
    return FaultPeriod(runs[0]["activeMs"] / 1000, runs[-1]["endedMs"] / 1000)


def _wait_for_recovery(requests: Sequence[concurrent.futures.Future[Observation]], fault: FaultPeriod) -> None:
    """Keep watching a page until it has recovered, or has clearly missed the time limit for that."""

    def is_decided() -> bool:
        observations = [request.result() for request in itertools.takewhile(lambda future: future.done(), requests)]
        return recovery_time(observations, fault) is not None or time.time() > fault.end + _RECOVERY_WATCH_SECONDS

    wait_until(is_decided, _HEALTH_TIMEOUT_SECONDS, "the recovery is decided")
