"""The experiment of the demonstration, and how its outcome is judged and shown."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.cli.commands.demo import outcome_parts
from raftchaos.cli.views.output import render
from raftchaos.demo.demonstration import STEPS, DemoOutcome, demo_experiment, is_kill_step_active
from raftchaos.demo.failover import Failover
from raftchaos.model.loader import parse_submission
from tests.support.api.task_views import run, step, task

NODES = ("node-1", "node-2", "node-3")


def outcome(**more: Any) -> DemoOutcome:
    fields: dict[str, Any] = {
        "problems": [],
        "first_task": task(verdict="failed"),
        "task": task(verdict="passed"),
        "failover": Failover("node-1", "node-2", 0.05, 0.03, 1.5),
        "faults_left": [],
        "processes_left": [],
        "seconds": 33.0,
    }
    return DemoOutcome(**{**fields, **more})


def test_the_experiment_is_a_valid_document() -> None:
    resolved = parse_submission(demo_experiment("http://127.0.0.1:9000/checkout"), "demo")
    assert [one.name for one in resolved.steps] == [name for name, *_ in STEPS]
    assert all(one.continue_on_failure for one in resolved.steps)


def test_all_active() -> None:
    def second(**more: Any) -> Any:
        return task(steps=[step(), step(*(run(node=node, **more) for node in NODES))])

    assert is_kill_step_active(second(), 3)
    assert not is_kill_step_active(second(status="succeeded"), 3)
    assert not is_kill_step_active(None, 3)


@pytest.mark.parametrize(
    ("found", "code", "told"),
    [
        (outcome(), 0, "No fault left behind."),
        (outcome(problems=["a process"], processes_left=["a process"]), 1, "not as expected: a process"),
        (outcome(faults_left=["a fault"]), 6, "A FAULT MAY BE LEFT BEHIND"),
        (outcome(failover=Failover("node-1", "node-2", 0.05, None, 1.5)), 6, "A FAULT MAY BE LEFT BEHIND"),
    ],
)
def test_what_is_not_as_promised_is_told(
    found: DemoOutcome, code: int, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    render(*outcome_parts(found))
    shown = capsys.readouterr().out
    assert (found.exit_code, told in shown, "was killed: 50 ms later node-2 took over" in shown) == (code, True, True)
