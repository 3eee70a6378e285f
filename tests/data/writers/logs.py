"""Records the Raft logs of unit tests, and keeps a small set that has all their *traits*.

A trait is something that a later release could get wrong: a command with its result, a field or a code in a command,
an event, or a way in which a task or a suite run ends. The choice is a greedy weighted set cover.
`tests/unit/peer/conversion/test_replay_earlier_logs.py` applies the chosen logs.
"""

import lzma
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack
import msgspec

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import UsageError
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.paths import REPOSITORY_ROOT

_TESTS: Final = (
    "tests/unit/cluster/autopilot",
    "tests/unit/cluster/state",
    "tests/unit/cluster/state_machine",
    "tests/unit/leader",
    "tests/unit/suites/judging",
    "tests/unit/suites/runs",
    "tests/unit/suites/test_problems.py",
    "tests/unit/verdicts/assembly",
    "tests/unit/verdicts/evaluation",
)
_FUZZ_TEST: Final = "test_apply_never_raises"
"""No peer would propose the commands of this test, so a later release need not treat them in the same way."""
_MAX_LOG_BYTES: Final = 200_000
"""The logs that are larger fill the state up to one of its limits, and would take long to apply."""
_ACCEPTED: Final = "accepted"

type Trait = tuple[Any, ...]


class _Log(NamedTuple):
    name: str
    entries: list[CommittedEntry]
    traits: frozenset[Trait]
    size: int
    """The bytes of all commands."""


def write_logs(file: Path) -> None:
    """Run the tests, and write the chosen logs. Exit if a test fails, or if no log has some command."""
    logs = [log for name, entries in _record() if (log := _examine(name, entries))]
    chosen = _cover(logs)
    traits = {trait for log in chosen for trait in log.traits}
    if missing := [kind for kind in commands.KINDS if (kind, _ACCEPTED) not in traits]:
        sys.exit(f"No recorded test has an accepted {', '.join(missing)}. Write one, or name its file in {__file__}.")
    file.write_bytes(lzma.compress(msgpack.packb({log.name: _with_snapshots(log.entries) for log in chosen})))
    print(f"Kept {len(chosen)} of {len(logs)} logs, with {len(traits)} traits, in {file.stat().st_size} bytes.")


def _record() -> Iterator[tuple[str, list[CommittedEntry]]]:
    with tempfile.NamedTemporaryFile() as recording:
        plugin = ("-p", "tests.data.writers.log_recorder", f"--record-logs={recording.name}")
        selection = ("-m", "not simulation", "-k", f"not {_FUZZ_TEST}", *_TESTS)
        subprocess.run([sys.executable, "-m", "pytest", "-q", *plugin, *selection], cwd=REPOSITORY_ROOT, check=True)
        for name, entries in msgpack.Unpacker(recording):
            yield name, [CommittedEntry(*entry) for entry in entries]


def _examine(name: str, entries: list[CommittedEntry]) -> _Log | None:
    """Apply a log without what its test has patched. Return None if it is too large, or no cluster could have it."""
    size = sum(len(entry.command) for entry in entries)
    if size > _MAX_LOG_BYTES or [entry.index for entry in entries] != list(range(1, len(entries) + 1)):
        return None
    machine = ReplicatedState()
    traits: set[Trait] = set()
    event_types: list[str] = []
    machine.events.subscribe(lambda event: event_types.append(event.type))
    for entry in entries:
        try:
            command = commands.decode(entry.command)
        except UsageError, commands.UnknownCommandError:
            return None
        event_types.clear()
        result = machine.apply(entry)
        traits.add((command.kind, _ACCEPTED if result["ok"] else result["code"]))
        traits.add((command.kind, "result", *sorted(result)))
        traits.add((command.kind, "events", *sorted(set(event_types))))
        if result["ok"]:
            traits.update(_shape(command))
    if machine.internal_errors or check(machine.state):
        return None
    return _Log(name, entries, frozenset((*traits, *_endings(machine.state))), size)


def _shape(value: Any, place: Trait = ()) -> Iterator[Trait]:
    """Yield the fields that are set in the records of a value, and the types and enumerations in each field."""
    if isinstance(value, msgspec.Struct):
        yield (*place, type(value))
        for name in value.__struct_fields__:
            if item := getattr(value, name):
                yield (type(value), name)
                yield from _shape(item, (type(value), name))
    elif isinstance(value, Enum):
        yield (*place, value)
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _shape(item, place)


def _endings(state: ClusterState) -> Iterator[Trait]:
    """Yield the ways in which the tasks and the suite runs of a state have ended, and all that it still holds."""
    for summary in map(decode_summary, state.finished_tasks.values()):
        yield (summary.mode, summary.status, summary.verdict, *map(type, summary.explanation.reasons))
    for run in state.finished_suite_runs.values():
        yield (run.stop_reason, run.outcome.exit_code)
    for trait in _shape(state):
        yield ("state", *trait)


def _cover(logs: list[_Log]) -> list[_Log]:
    """Return logs that together have all traits. Each next one adds the most traits for its size."""
    uncovered = {trait for log in logs for trait in log.traits}
    chosen = []
    while uncovered:
        best = max(logs, key=lambda log: len(log.traits & uncovered) / log.size)
        chosen.append(best)
        uncovered -= best.traits
    return chosen


def _with_snapshots(entries: list[CommittedEntry]) -> dict[str, Any]:
    """Return a log with its snapshots after two thirds of the entries, and at the end."""
    machine = ReplicatedState()
    middle = len(entries) * 2 // 3
    snapshots = {}
    for name, part in (("middle", entries[:middle]), ("end", entries[middle:])):
        for entry in part:
            machine.apply(entry)
        snapshots[name] = machine.snapshot()
    return {"entries": entries, **snapshots}
