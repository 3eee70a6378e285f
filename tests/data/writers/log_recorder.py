"""A pytest plugin that saves the entries which each state machine of a test applies. `logs` runs it."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import msgpack
import pytest

from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.raft.replicated_log import CommittedEntry


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option."""
    parser.addoption("--record-logs", type=Path, help="append a MessagePack pair (name, entries) for each log")


@pytest.fixture(autouse=True)
def _record_logs(request: pytest.FixtureRequest) -> Iterator[None]:
    logs: dict[ReplicatedState, list[CommittedEntry]] = defaultdict(list)
    apply = ReplicatedState.apply

    def record_and_apply(machine: ReplicatedState, entry: CommittedEntry) -> CommandResult:
        logs[machine].append(entry)
        return apply(machine, entry)

    with mock.patch.object(ReplicatedState, "apply", record_and_apply):
        yield
    with request.config.getoption("record_logs").open("ab") as file:
        for number, entries in enumerate(logs.values()):
            file.write(msgpack.packb((f"{request.path.name}::{request.node.name}#{number}", entries)))
