"""The history of a torture test: operations and outside observations, as plain data for the checkers."""

import dataclasses
import json
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

OK = "ok"
FAIL = "fail"
UNKNOWN = "unknown"
"""The outcomes of an operation: it happened, it certainly did not happen, or either is possible."""
FINAL = ("completed", "failed", "aborted", "cancelled", "halted", "revertFailed")
ABSENT = "absent"
"""The status of a task that does not exist."""
DEADLINE = 90.0
"""The seconds that a task may take."""
RULES = "rules"
PROCESSES = "processes"
"""Pseudo proxy names for samples of the kernel's rules and of the processes that faults may pause."""


def now() -> float:
    """Return the time in seconds on the clock that all times in a history use."""
    return time.monotonic()


@dataclass(slots=True)
class Operation:
    """A request of a client."""

    client: str
    peer: str
    kind: str
    """`submit`, `cancel`, `read` (from the peer's local state) or `strong` (a read with consistency=strong)."""
    task: str
    invoked: float
    completed: float = 0.0
    outcome: str = UNKNOWN
    index: int = 0
    """The log index that the response reflects, or 0 if it has none."""
    least: int = 0
    """For a `read`, the highest index that the client had seen and therefore requested."""
    stale: bool = False
    status: str = ""
    """The task's status in the response."""
    problem: str = ""


@dataclass(slots=True)
class Sample:
    """A request through a proxy."""

    node: str
    proxy: str
    start: float
    end: float
    result: str
    """`ok`, `fault TASK/STEP`, or a description of the error."""

    @property
    def task(self) -> str:
        """The task whose fault produced the response, or ""."""
        return self.fault.partition("/")[0]

    @property
    def fault(self) -> str:
        """The `TASK/STEP` whose fault produced the response, or ""."""
        return self.result.partition(" ")[2] if self.result.startswith("fault ") else ""


@dataclass(slots=True)
class Sighting:
    """An observation of a peer's status."""

    peer: str
    at: float
    index: int
    state_hash: str
    role: str
    term: int


@dataclass(slots=True)
class Span:
    """A period, including both ends, during which a node was in the state that `what` names."""

    node: str
    begin: float
    end: float
    what: str


@dataclass(slots=True)
class HaltOrder:
    """A halt, from its request until it is lifted."""

    id: str
    peer: str
    invoked: float
    answered: float = 0.0
    logged: bool = False
    """Whether the response said that the halt is in the log."""
    resumed: float = 0.0
    """The time of the first request to lift the halt."""


@dataclass(slots=True)
class History:
    """Everything that one test records. Threads append to the lists."""

    operations: list[Operation] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    halts: list[HaltOrder] = field(default_factory=list)
    cut: list[Span] = field(default_factory=list)
    """The periods in which a node certainly had no quorum, or its main process could not act."""
    sequential: set[str] = field(default_factory=set)
    """The tasks whose mode is sequential."""
    durations: dict[str, float] = field(default_factory=dict)
    """The planned duration of each fault in seconds, by `TASK/STEP`."""
    hangs: list[Span] = field(default_factory=list)
    """The periods in which a node's disk hung while the network was intact."""
    lived: dict[str, float] = field(default_factory=dict)
    """The duration of each task in seconds, according to the log's time."""
    injections: dict[str, int] = field(default_factory=dict)
    """How often each run was injected, over all nodes and restarts."""

    def save(self, path: Path) -> None:
        """Write the history as JSON lines, one for each item."""
        with path.open("w") as file:
            for kind in dataclasses.fields(self):
                for item in _items(getattr(self, kind.name)):
                    file.write(json.dumps({"list": kind.name, **item}) + "\n")


def _items(value: Any) -> list[dict[str, Any]]:
    if isinstance(value, dict):
        return [{"name": key, "value": number} for key, number in sorted(value.items())]
    if isinstance(value, set):
        return [{"task": key} for key in sorted(value)]
    return [dataclasses.asdict(item) for item in value]
