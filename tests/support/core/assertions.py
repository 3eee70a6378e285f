"""Assertions and setup that the tests of several commands share."""

from typing import Any

from raftchaos.common.errors import error_classes_by_code
from raftchaos.common.runs import RunStatus
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step


def assert_refused(result: dict[str, Any], code: str, *words: str) -> dict[str, Any]:
    """Assert that a command was refused with a known error code and a message that contains `words`."""
    assert not result["ok"], result
    assert result["code"] == code, result
    assert code == "stale-term" or code in error_classes_by_code()
    for word in words:
        assert word in result["error"], result
    return result


def active_run(driver: StateMachineDriver, task: str = "t", **changes: Any) -> str:
    """Submit a task with one long step, wait until it is active, and return the ID of its first run."""
    driver.accept(task, orchestration("parallel", step("one", 100), **changes))
    driver.pass_time(1)
    first_run = driver.state.runs_of(task)[0]
    assert first_run.status is RunStatus.ACTIVE
    return str(first_run.id)


def new_node_fields() -> dict[str, Any]:
    return {"name": "n9", "incarnation": 1, "directory": "d", "raft_address": "a:1", "api_address": "a:2"}
