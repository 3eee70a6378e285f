"""The clients' workload: documents and operations that are drawn from the seed."""

import random
import threading
from collections import deque
from collections.abc import Sequence
from typing import Any

from tests.support.processes.cluster_driver import orchestration
from tests.system.torture.api_client import Answer
from tests.system.torture.history import ABSENT, DEADLINE, FAIL, FINAL, OK, History, Operation, now
from tests.system.torture.machines import Machine
from tests.system.torture.traffic import FAULT_MARK, Worker

MODES = ("sequential", "sequential", "parallel", "leaderAssigned", "peerToPeer")
"""Sequential appears twice, so that there is always such a task whose node can be cut off."""
OPERATIONS = {"submit": 30, "read": 30, "strong": 30, "cancel": 6}
"""The relative frequency of each operation."""
OPEN_TASKS = 2
"""The number of tasks that a client has open at once. More would only wait for one another."""
LOCAL_SHARE = 0.7
"""The share of requests that go to the peer on the client's own machine."""
SUBMIT_TRIES = 4
SHORT = (1.0, 3.0)
LONG = (8.0, 14.0)
LONG_SHARE = 0.2
"""Fault durations in seconds. Most are short, so that much happens. Some outlast the lease and the revert budget."""


def document(rng: random.Random, mode: str, task: str, nodes: int) -> dict[str, Any]:
    """Return a document of this mode whose faults identify their task."""
    proxy = "queue" if mode == "sequential" else "web"
    steps = []
    for number in range(rng.choice((1, 1, 2))):
        step: dict[str, Any] = {
            "name": f"step-{number}",
            "scenario": "http_error",
            "durationSeconds": round(rng.uniform(*(LONG if rng.random() < LONG_SHARE else SHORT)), 1),
            "delayBeforeSeconds": rng.choice((0, 0, 0.5)),
            # A sequential task must move on to the next node.
            "continueOnFailure": mode == "sequential" or rng.random() < 0.6,
            "parameters": {"proxy": proxy, "statusCode": 503, "body": f"{FAULT_MARK}{task}/{number}"},
        }
        if proxy == "web" and rng.random() < 0.25:
            step |= {"scenario": "latency", "parameters": {"proxy": proxy, "latencyMs": rng.choice((80, 300))}}
        steps.append(step)
    count = {"sequential": rng.choice((2, 3)), "parallel": rng.choice((2, nodes)), "peerToPeer": 2}.get(mode, nodes)
    return orchestration(mode, steps, {"count": count}, safety={"deadlineSeconds": DEADLINE})


class RecentTasks:
    """The IDs of the newest tasks, shared by all clients."""

    def __init__(self) -> None:
        self._tasks: deque[str] = deque(maxlen=12)
        self._lock = threading.Lock()

    def add(self, task: str) -> None:
        """Add a task that may exist from now on."""
        with self._lock:
            self._tasks.append(task)

    def pick(self, rng: random.Random) -> str:
        """Return a random task ID, or "" if there is none."""
        with self._lock:
            return rng.choice(list(self._tasks)) if self._tasks else ""


class Client:
    """A client on one machine. It performs one operation at a time, and remembers the highest index that it saw."""

    def __init__(
        self, machine: Machine, machines: Sequence[Machine], seed: int, history: History, recent_tasks: RecentTasks
    ) -> None:
        self._name = f"client-{machine.number}"
        self._home = machine
        self._machines = machines
        self._rng = random.Random(f"torture/{seed}/{self._name}")
        self._history = history
        self._recent_tasks = recent_tasks
        self._highest_index = 0
        self._open: list[str] = []
        self._count = 0

    def worker(self) -> Worker:
        """Return the thread that runs this client."""
        return Worker(self._home, self.step, lambda: self._rng.uniform(0.2, 0.8), "client at")

    def step(self) -> None:
        """Perform one random operation."""
        kind = self._rng.choices(list(OPERATIONS), list(OPERATIONS.values()))[0]
        if kind == "submit":
            if len(self._open) < OPEN_TASKS:
                self._submit()
                return
            kind = "read"
        prefer_own_task = kind == "cancel" or self._rng.random() < 0.5
        task = self._rng.choice(self._open) if prefer_own_task and self._open else self._recent_tasks.pick(self._rng)
        if task:
            self._read_or_cancel(kind, task)

    def _peer(self) -> Machine:
        return self._home if self._rng.random() < LOCAL_SHARE else self._rng.choice(self._machines)

    def _submit(self) -> None:
        """Submit with the same ID until the outcome is known, as the documentation advises."""
        self._count += 1
        task = f"{self._name}-{self._count}"
        mode = self._rng.choice(MODES)
        if mode == "sequential":
            self._history.sequential.add(task)
        body: dict[str, Any] = {"id": task, "document": document(self._rng, mode, task, len(self._machines))}
        for number, step in enumerate(body["document"]["spec"]["steps"]):
            self._history.durations[f"{task}/{number}"] = step["durationSeconds"]
        self._recent_tasks.add(task)
        for _ in range(SUBMIT_TRIES):
            operation = self._operate("submit", task, "POST", "/tasks", body)
            if operation.outcome == OK:
                self._open.append(task)
                return
            if operation.outcome == FAIL:
                return

    def _read_or_cancel(self, kind: str, task: str) -> None:
        if kind == "cancel":
            self._operate(kind, task, "POST", f"/tasks/{task}/cancel", {"reason": "changed my mind"})
            return
        query = "consistency=strong" if kind == "strong" else f"atLeast={self._highest_index}"
        operation = self._operate(kind, task, "GET", f"/tasks/{task}?{query}")
        if operation.outcome == OK and (operation.status in FINAL or operation.status == ABSENT) and task in self._open:
            self._open.remove(task)

    def _operate(self, kind: str, task: str, method: str, path: str, body: Any = None) -> Operation:
        peer = self._peer()
        least = self._highest_index if kind == "read" else 0
        operation = operate(peer, Operation(self._name, peer.name, kind, task, now(), least=least), method, path, body)
        if operation.outcome == OK:
            self._highest_index = max(self._highest_index, operation.index)
        self._history.operations.append(operation)
        return operation


def operate(peer: Machine, operation: Operation, method: str, path: str, body: Any = None) -> Operation:
    """Send the request, and record its result in the operation."""
    answer = peer.ask(method, path, body)
    operation.completed = now()
    fill(operation, answer)
    return operation


def fill(operation: Operation, answer: Answer) -> None:
    """Copy the result of a request into the operation. For a read, "not found" is a successful result."""
    absent = answer.code == "not-found" and operation.kind in ("read", "strong")
    operation.outcome = OK if absent else answer.outcome
    operation.problem = answer.problem
    operation.status = ABSENT if absent else str(answer.body.get("status", "")) if answer.outcome == OK else ""
    operation.index = int(answer.body.get("index", 0)) if answer.outcome == OK else 0
    operation.stale = bool(answer.body.get("stale", False))


def clients(machines: Sequence[Machine], seed: int, history: History) -> list[Worker]:
    """Return one client for each machine."""
    recent_tasks = RecentTasks()
    return [Client(machine, machines, seed, history, recent_tasks).worker() for machine in machines]
