"""Tests of the demo's experiment, and of how its outcome is evaluated and displayed."""

from typing import Any

import pytest

from raftchaos.analytics.results.views import Forecast, ForecastPoint
from raftchaos.cli.commands.demo import event_parts, outcome_parts
from raftchaos.cli.demo.demonstration import STEPS, DemoOutcome, demo_experiment, is_kill_step_active
from raftchaos.cli.demo.failover import Failover
from raftchaos.cli.views.output import render
from raftchaos.experiments.validation.loader import parse_submission
from tests.support.api.task_views import run, step, task

NODES = ("node-1", "node-2", "node-3")
FULL_DISK = ForecastPoint(at=0, value=95, low80=94, high80=96, low95=93, high95=97, naive=84)


def outcome(**overrides: Any) -> DemoOutcome:
    fields: dict[str, Any] = {
        "problems": [],
        "links": [],
        "generated_forecast": Forecast("disk_percent", 3600, (), "drift", (FULL_DISK,)),
        "scan": None,
        "first_task": task(verdict="failed"),
        "task": task(verdict="passed"),
        "failover": Failover("node-1", "node-2", 0.05, 0.03, 1.5),
        "faults_left": [],
        "processes_left": [],
        "seconds": 33.0,
    }
    return DemoOutcome(**{**fields, **overrides})


def test_the_experiment_is_a_valid_document() -> None:
    resolved = parse_submission(demo_experiment("http://127.0.0.1:9000/checkout"), "demo")
    assert [resolved_step.name for resolved_step in resolved.steps] == [name for name, *_ in STEPS]
    assert all(resolved_step.continue_on_failure for resolved_step in resolved.steps)


def test_the_kill_step_is_active_when_all_its_runs_are() -> None:
    def task_in_second_step(**overrides: Any) -> Any:
        return task(steps=[step(), step(*(run(node=node, **overrides) for node in NODES))])

    assert is_kill_step_active(task_in_second_step(), 3)
    assert not is_kill_step_active(task_in_second_step(status="succeeded"), 3)
    assert not is_kill_step_active(None, 3)


@pytest.mark.parametrize(
    ("demo_outcome", "code", "expected"),
    [
        (outcome(), 0, "No fault left behind."),
        (outcome(problems=["a process"], processes_left=["a process"]), 1, "not as expected: a process"),
        (outcome(faults_left=["a fault"]), 6, "A FAULT MAY BE LEFT BEHIND"),
        (outcome(failover=Failover("node-1", "node-2", 0.05, None, 1.5)), 6, "A FAULT MAY BE LEFT BEHIND"),
    ],
)
def test_the_outcome_determines_the_exit_code_and_the_summary(
    demo_outcome: DemoOutcome, code: int, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    render(*outcome_parts(demo_outcome))
    assert demo_outcome.exit_code == code
    assert expected in capsys.readouterr().out


def test_each_result_is_shown_once(capsys: pytest.CaptureFixture[str]) -> None:
    result = outcome()
    for event in (result.generated_forecast, result.first_task, result.task, result.failover):
        render(*event_parts(event))
    render(*outcome_parts(result))

    text = capsys.readouterr().out
    for expected in ("generated 14 days", "failed: ", "passed: ", "was killed: 50 ms later node-2 took over"):
        assert text.count(expected) == 1, text
