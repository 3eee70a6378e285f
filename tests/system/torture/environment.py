"""Set up the machines and services of a torture test, and tear them down whatever happens."""

import contextlib
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.common import limits
from raftchaos.common.identity.tls import client_context
from tests.system.torture.api_client import Answer, Login, ask
from tests.system.torture.history import ABSENT, FINAL, OK, History, now
from tests.system.torture.machines import PROXIES, Machine, build_wall_clock
from tests.system.torture.network import Network, inside
from tests.system.torture.traffic import Services, sample, sighting

PEERS = 5
START_SECONDS = 60.0
HEAL_SECONDS = 60.0
END_SECONDS = 150.0
"""This is longer than the deadline of a task."""
POLL_INTERVAL_SECONDS = 0.25
MAX_CLEAN_REQUEST_SECONDS = 0.5  # The longest time that a request through a clean proxy may take.
LOG_TAIL_CHARACTERS = 3_000
PROCESS_KINDS = {
    "proxy": "raftchaos.proxy",
    "reaper": "raftchaos.faults.reaper.main",
    "statistics": "raftchaos.analytics.analyst.statistics_process",
    "analyst": "raftchaos.analytics.analyst",
    "probes": "raftchaos.probes",
    "reading": "raftchaos.peer.validator_process",
    "main": "cli.main peer",
}
"""The processes of a peer, each with a fragment of its command line."""
REQUIRED_PROCESSES = {"main", "proxy", "reaper"}  # The others start only with traffic, a steady state or a document.
MAX_PROCESSES = Counter(
    [*PROCESS_KINDS, "reading", "reading"]
)  # One validator forks, and two wait for the next document.


class TortureEnvironment:
    """Five machines with their peers, and services behind their proxies. Use as a context manager."""

    def __init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="raftchaos-torture-"))
        self.machines: list[Machine] = []
        self.history = History()
        self.keep_files = False
        """Whether the files are kept for inspection."""
        self._closing = contextlib.ExitStack()

    def __enter__(self) -> TortureEnvironment:
        try:
            self.network = Network(PEERS)
            self._closing.callback(self.network.close)
            library = build_wall_clock(self.root)
            for number in self.network.numbers:
                machine = Machine(number, self.network, self.root, library)
                self._closing.callback(machine.close)
                self.machines.append(machine)
            self._closing.callback(Services(self.machines).close)
            self._start()
        except BaseException:
            self._closing.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._closing.close()
        if not self.keep_files:
            shutil.rmtree(self.root)

    def _start(self) -> None:
        first, *others = self.machines
        first.start()
        self.wait(lambda: self._log_in(first), START_SECONDS, f"{first.name} knows its CA")
        self.wait(lambda: self._ready(first), START_SECONDS, f"{first.name} is ready")
        join = str(self.ask(first, "POST", "/tokens/join", {}).body["token"])
        for machine in others:
            machine.start(first.address, join)
        self.wait(self.all_ready, START_SECONDS, "all peers are ready and active")

    def _log_in(self, first: Machine) -> str:
        """Create tokens as a user of the first machine would. One expires within the error of a stepped clock."""
        try:
            authority = first.command("ca", "show", "--pem")
            if "BEGIN" not in authority:
                return "there is no CA yet"
            arguments = ("token", "create", "--role", "admin")
            outputs = [first.command(*arguments, "torture"), first.command(*arguments, "short", "--ttl", "12h")]
        except (AssertionError, subprocess.TimeoutExpired) as error:
            return str(error)
        context = client_context(authority.encode())
        login, self._short_lived_login = (Login(text.split()[0].partition("@")[0], context) for text in outputs)
        for machine in self.machines:
            machine.login = login
        return ""

    # ---- requests that bypass all partitions

    def ask(self, machine: Machine, method: str, path: str, body: Any = None) -> Answer:
        """Send a request to the machine's peer from its own namespace."""
        with inside(machine.namespace):
            return machine.ask(method, path, body, timeout=5)

    def wait(self, condition: Callable[[], str], seconds: float, description: str) -> None:
        """Wait until the condition returns no complaint. On a timeout, fail with its last complaint."""
        deadline = now() + seconds
        complaint = "it was never looked at"
        while now() < deadline:
            complaint = condition()
            if not complaint:
                return
            time.sleep(POLL_INTERVAL_SECONDS)
        raise AssertionError(f"waited {seconds:g} s until {description}: {complaint}\n{self.logs()}")

    def _ready(self, machine: Machine) -> str:
        if not machine.running:
            return f"{machine.name} has ended"
        answer = self.ask(machine, "GET", "/status?otherNodes=false")
        if not answer.body.get("ready"):
            return f"{machine.name}: {answer.body.get('reasons', answer.problem)}"
        quorum = answer.body["quorum"]
        missing = set(quorum["voters"]) - set(quorum["reachable"])
        return f"{machine.name} is not connected to {sorted(missing)}" if missing else ""

    def all_ready(self) -> str:
        """Return a complaint, or "" if all peers are ready and all nodes are active."""
        for machine in self.machines:
            complaint = self._ready(machine)
            if complaint:
                return complaint
        answer = self.ask(self.machines[0], "GET", "/nodes?consistency=strong")
        nodes = {node["name"]: node["status"] for node in answer.body.get("nodes", [])}
        lacking = [machine.name for machine in self.machines if nodes.get(machine.name) != "active"]
        return f"{lacking} are not active: {nodes}" if lacking else ""

    # ---- the end of the test

    def heal(self) -> None:
        """Wait until all peers are back, and lift every halt."""
        self.wait(self.all_ready, HEAL_SECONDS, "all peers are ready and active after the healing")
        self.wait(self._resumed, HEAL_SECONDS, "no peer is halted")

    def _resumed(self) -> str:
        halted = []
        for machine in self.machines:
            answer = self.ask(machine, "GET", "/status?otherNodes=false")
            if answer.body.get("halted", True):
                halted.append(machine.name)
                self.ask(machine, "POST", "/resume", {})
        return f"halted: {halted}" if halted else ""

    def tasks(self) -> set[str]:
        """Return the IDs of all tasks whose submission was attempted."""
        return {operation.task for operation in self.history.operations}

    def settle(self) -> dict[str, str]:
        """Wait until every task has ended and every node is clean, and return the status of each task."""
        final: dict[str, str] = {}

        def open_tasks() -> str:
            for task in sorted(self.tasks() - final.keys()):
                status = self._status_of(task)
                if status in (*FINAL, ABSENT):
                    final[task] = status
                else:
                    return f"{task} is {status or 'not to be had'}"
            return ""

        self.wait(open_tasks, END_SECONDS, "every task has ended (G4)")
        self.wait(self._leftovers, 15, "nothing is left on any node")
        self.wait(
            self._token_problems, 15, "every peer knows a token that ended by a clock which was wrong for a while"
        )
        self.wait(self._index_mismatch, 15, "all peers show the same state at the same index (G8)")
        return final

    def _token_problems(self) -> str:
        answers = {}
        for machine in self.machines:
            with inside(machine.namespace):
                answers[machine.name] = ask(self._short_lived_login, machine.address, "GET", "/tokens")
        return "; ".join(f"{name}: {answer.problem}" for name, answer in answers.items() if answer.outcome != OK)

    def _status_of(self, task: str) -> str:
        answer = self.ask(self.machines[0], "GET", f"/tasks/{task}?consistency=strong")
        if answer.body.get("endedMs"):
            self.history.lived[task] = (answer.body["endedMs"] - answer.body["submittedMs"]) / 1000
        return ABSENT if answer.code == "not-found" else str(answer.body.get("status", ""))

    def _leftovers(self) -> str:
        problems: list[str] = []
        for machine in self.machines:
            status = self.ask(machine, "GET", "/status?otherNodes=false").body
            problems += [f"{machine.name} has {status['activeFaults']}"] if status.get("activeFaults") else []
            problems += [f"{machine.name}: {line}" for line in self.network.left_behind(machine.number)]
            kinds = sorted(kind_of(process.cmdline()) for process in machine.processes())
            if not (set(kinds) >= REQUIRED_PROCESSES and Counter(kinds) <= MAX_PROCESSES):
                problems.append(f"{machine.name} runs {kinds}")
            if machine.paused():
                problems.append(f"{machine.name}: the processes {machine.paused()} stand still")
            for proxy in PROXIES:
                with inside(machine.namespace):
                    proxy_sample = sample(machine.name, proxy)
                if proxy_sample.result != "ok" or proxy_sample.end - proxy_sample.start > MAX_CLEAN_REQUEST_SECONDS:
                    problems.append(
                        f"{proxy} of {machine.name}: {proxy_sample.result} "
                        f"after {proxy_sample.end - proxy_sample.start:.2f} s"
                    )
        return "; ".join(problems)

    def _index_mismatch(self) -> str:
        sightings = []
        for machine in self.machines:
            answer = self.ask(machine, "GET", "/status?otherNodes=false")
            if answer.status != 200:
                return answer.problem
            sightings.append(sighting(machine.name, answer.body))
        self.history.sightings += sightings
        return (
            ""
            if len({peer_sighting.index for peer_sighting in sightings}) == 1
            else f"indexes {[peer_sighting.index for peer_sighting in sightings]}"
        )

    def stop(self) -> list[str]:
        """Stop every peer as a user would, and return the problems and leftovers."""
        problems = []
        for machine in self.machines:
            start = now()
            code = machine.stop()
            if code:
                problems.append(f"{machine.name} ended with the exit code {code} after {now() - start:.1f} s")
        for machine in self.machines:
            deadline = now() + limits.SHUTDOWN_TIMEOUT
            while machine.processes() and now() < deadline:
                time.sleep(POLL_INTERVAL_SECONDS)
            problems += [f"{machine.name} left {process.cmdline()}" for process in machine.processes()]
            problems += [f"{machine.name} left {line}" for line in self.network.left_behind(machine.number)]
        return problems

    # ---- the logs of the peers

    def injections(self) -> dict[str, int]:
        """Return how often each run was injected, over all nodes and restarts."""
        counts: dict[str, int] = {}
        for machine in self.machines:
            for line in machine.output().splitlines():
                _, injected, rest = line.partition(" injected run=")
                if injected:
                    run = rest.split()[0]
                    counts[run] = counts.get(run, 0) + 1
        return counts

    def defects(self) -> list[str]:
        """Return the log lines that no peer may ever write."""
        return [
            f"{machine.name} says: {line}"
            for machine in self.machines
            for line in machine.output().splitlines()
            if "Traceback" in line or "a bug in raftchaos" in line or "is damaged" in line
        ]

    def logs(self) -> str:
        """Return the end of each peer's log."""
        return "\n".join(
            f"--- {machine.name}: {machine.log}\n{machine.output()[-LOG_TAIL_CHARACTERS:]}" for machine in self.machines
        )


def kind_of(arguments: list[str]) -> str:
    """Return which of a peer's processes has this command line."""
    line = " ".join(arguments)
    for kind, fragment in PROCESS_KINDS.items():
        if fragment in line:
            return kind
    return line
