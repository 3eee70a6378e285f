"""What the tests of a running Compose project and of a running Deployment share.

Both have two instances of `services/container_cart.py` named `cart`, and their Redis, named `cache`.
"""

import contextlib
import http.client
import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftchaos.faults.netstack import netns
from tests.support.processes.cluster_driver import wait_until

CART_PROGRAM: Final = (Path(__file__).parent / "services" / "container_cart.py").read_text()
_DELAY_SECONDS: Final = 0.5
"""The delay of `DELAY`. That of the experiments which `init` writes is longer."""
_REQUEST_INTERVAL_SECONDS: Final = 0.2
_REQUEST_TIMEOUT_SECONDS: Final = 8
_AGREEING_ANSWERS: Final = 12


class Answer(NamedTuple):
    """The result of a request. Without a response, the status and the instance are None."""

    started_at: float
    seconds: float
    status: int | None
    instance: str | None

    def is_healthy(self) -> bool:
        return self.status == 200 and self.seconds < _DELAY_SECONDS

    def is_delayed(self) -> bool:
        return self.status == 200 and self.seconds >= _DELAY_SECONDS

    def is_error(self) -> bool:
        return self.status == 503

    def is_missing(self) -> bool:
        return self.status is None


class CacheFault(NamedTuple):
    """The arguments of `raftchaos fault inject`, and the effect that a client of the cart sees."""

    arguments: str
    shows_in: Callable[[Answer], bool]


DELAY: Final = CacheFault("network_delay --set delayMs=500", Answer.is_delayed)
ERRORS: Final = CacheFault("redis_error --set error=loading --allow closeDatabaseConnections", Answer.is_error)


def request(network: netns.NetNamespace, address: str) -> Answer:
    """Send one request to a cart at HOST:PORT."""
    started_at = time.time()
    with contextlib.closing(http.client.HTTPConnection(address, timeout=_REQUEST_TIMEOUT_SECONDS)) as connection:
        try:
            netns.call_in(network, lambda: connection.request("GET", "/"))
            with connection.getresponse() as response:
                return Answer(started_at, time.time() - started_at, response.status, response.read().decode())
        except OSError, http.client.HTTPException:
            return Answer(started_at, time.time() - started_at, None, None)


@dataclass
class RunningCart:
    """The commands of a user, and the answers that a client gets without the help of raftchaos."""

    shell: Callable[[str], str]
    """Runs a script in a peer's container, asserts its success, and returns its output."""
    answers: list[Answer] = field(default_factory=list)

    @contextlib.contextmanager
    def client(self, network: netns.NetNamespace, addresses: Sequence[str]) -> Iterator[None]:
        """Send requests to each address at a constant rate."""
        stop = threading.Event()

        def record(address: str) -> None:
            self.answers.append(request(network, address))

        def send_all() -> None:
            while not stop.wait(_REQUEST_INTERVAL_SECONDS):
                for address in addresses:
                    threads.submit(record, address)

        with ThreadPoolExecutor(64) as threads:
            sender = threads.submit(send_all)
            try:
                yield
            finally:
                stop.set()
                sender.result()

    def read(self, command: str) -> Any:
        """Return the JSON of a `raftchaos` command, whose notes are shown only if it fails."""
        return json.loads(self.shell(f"raftchaos {command} -o json 2> notes || {{ cat notes; false; }}"))

    def links(self, prefix: str, seconds: int = 5) -> set[tuple[str, str]]:
        """Return the links of the services in a project or namespace, without that prefix."""
        links = self.read(f"discover --seconds {seconds}")["links"]
        return {
            (link["service"].removeprefix(prefix), link["dependency"].removeprefix(prefix))
            for link in links
            if (link["service"] or "").startswith(prefix)
        }

    def wait_for(
        self, condition: Callable[[Answer], bool], other_than: frozenset[str | None] = frozenset()
    ) -> frozenset[str | None]:
        """Wait until the latest answers meet a condition and come from two new instances, and return those."""
        since = time.time()

        def agreeing_instances() -> frozenset[str | None] | None:
            latest = [answer for answer in self.answers[-_AGREEING_ANSWERS:] if answer.started_at > since]
            instances = frozenset(answer.instance for answer in latest) - other_than
            do_agree = len(latest) == _AGREEING_ANSWERS and all(map(condition, latest))
            return instances if do_agree and len(instances) == 2 else None

        try:
            instances: frozenset[str | None] = wait_until(agreeing_instances, 60, condition.__name__, 0.2)
        except AssertionError as error:
            error.add_note(f"The latest answers: {self.answers[-_AGREEING_ANSWERS:]}")
            raise
        return instances

    @contextlib.contextmanager
    def injected(self, fault: CacheFault, service: str = "cart", dependency: str = "cache") -> Iterator[None]:
        """Keep a fault active, and wait for the service to recover afterwards."""
        selection = f"--set service={service} --set dependency={dependency}"
        task = self.read(f"fault inject {fault.arguments} {selection} --duration 5m")["id"]
        try:
            yield
        finally:
            print(self.shell(f"raftchaos task show {task}"))
            self.shell(f"raftchaos task cancel {task} || true")
        self.wait_for(Answer.is_healthy)

    def check_written_experiments(self, url: str) -> None:
        """Run `init` and its experiments, and check that the client saw each fault and no restart."""
        instances = self.wait_for(Answer.is_healthy)
        options = f"--url {url} --allow closeDatabaseConnections --outage-seconds 15"
        print(self.shell(f"raftchaos init --service cart {options}"))
        files = " ".join(f"chaos/experiments/*-{event}.yaml" for event in ("slow", "down", "errors", "cut-off"))
        print(self.shell(f"raftchaos run {files} --report report.json"))
        report = json.loads(self.shell("cat report.json"))
        tasks = {entry["task"]["id"]: entry["task"] for entry in report["reports"]}
        symptoms = [Answer.is_delayed, Answer.is_error, Answer.is_error, Answer.is_missing]
        assert [cell["position"]["fault"] for cell in report["matrix"]] == ["slow", "down", "errors", "down"]
        for cell, symptom in zip(report["matrix"], symptoms, strict=True):
            task = tasks[cell["task"]]
            start_ms = task["steps"][0]["runs"][0]["activeMs"]
            during = [answer for answer in self.answers if start_ms <= 1000 * answer.started_at <= task["endedMs"]]
            assert cell["verdict"] == "passed", cell
            assert any(map(symptom, during)), cell
            if symptom is Answer.is_delayed:
                assert {answer.status for answer in during} == {200}
            elif symptom is Answer.is_error:
                assert cell["outcome"] == "degradedAndRecovered", cell
        assert self.wait_for(Answer.is_healthy) == instances
