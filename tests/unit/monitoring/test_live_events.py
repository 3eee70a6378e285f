"""Tests of the log lines that a peer writes for cluster events."""

import io
import json
import logging
from collections.abc import Iterator

import pytest

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.counters.interface import Meter
from raftchaos.common.events import Event, EventType
from raftchaos.common.system import logs
from raftchaos.experiments.reasons.execution import HaltRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.monitoring.live_events import LiveEvents

BY = {"name": "ops", "role": "operator", "address": "10.0.0.7", "authMethod": "token:abc"}


@pytest.fixture
def log_output() -> Iterator[io.StringIO]:
    """The peer's log output, as JSON lines."""
    log = logging.getLogger("raftchaos")
    handler = logging.StreamHandler(io.StringIO())
    handler.setFormatter(logs.JsonLinesFormatter("n1", "main"))
    level = log.level
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    yield handler.stream
    log.setLevel(level)
    log.removeHandler(handler)


@pytest.mark.parametrize(
    ("event", "line"),
    [
        (
            Event(9, 0, EventType.LEADER_CHANGED, 5, node="n2", data={"leader": "n2", "term": 3}),
            "leaderChanged node=n2 leader=n2 term=3",
        ),
        (
            Event(
                9, 0, EventType.TASK_STATUS, 5, task="t-1", data={"from": "running", "to": "completed", "reason": ""}
            ),
            "taskStatus from=running to=completed",
        ),
        (
            Event(9, 0, EventType.HALTED, 5, node="n1", data={"id": "h", "reason": "all\n2026 INFO well", "by": BY}),
            "halted node=n1 id=h reason='all\\n2026 INFO well' by=ops",
        ),
        (
            Event(9, 0, EventType.RESUMED, 5, data={"halts": ["h", "i"], "remaining": 0}),
            "resumed halts=h,i remaining=0",
        ),
    ],
)
def test_an_event_is_a_line(log_output: io.StringIO, event: Event, line: str) -> None:
    LiveEvents(Meter()).on_event(event, ClusterState())
    (entry,) = map(json.loads, log_output.getvalue().splitlines())
    assert entry["message"] == line
    assert entry.get("task", "") == event.task


def test_the_reason_of_a_task_is_logged_as_text(log_output: io.StringIO) -> None:
    data = {"to": "reverting", "reason": Explanation.of(None, HaltRequested("smoke"))}
    LiveEvents(Meter()).on_event(Event(9, 0, EventType.TASK_STATUS, 5, "t", data=data), ClusterState())
    assert json.loads(log_output.getvalue())["message"] == "taskStatus to=reverting reason='halted: smoke'"


def test_run_status_events_are_not_logged_cluster_wide(log_output: io.StringIO) -> None:
    event = Event(9, 0, EventType.RUN_STATUS, 5, "t", "t/1/0/n1/1", "n1", {"from": "", "to": "planned"})
    LiveEvents(Meter()).on_event(event, ClusterState())
    assert not log_output.getvalue()
