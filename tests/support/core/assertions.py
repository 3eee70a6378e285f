"""What the tests of several commands have in common: refusals, and a run that is active."""

from __future__ import annotations

from typing import Any

from raftchaos.errors import all_errors
from raftchaos.model.runs import RunStatus
from tests.support.core.state_machine_driver import World, orchestration, step


def refused(result: dict[str, Any], code: str, *words: str) -> dict[str, Any]:
    """Checks a refusal: its code is one of the tree of errors, and its text says these words."""
    assert not result["ok"], result
    assert result["code"] == code, result
    assert code == "stale-term" or code in all_errors()
    for word in words:
        assert word in result["error"], result
    return result


def active_run(world: World, task: str = "t", **changes: Any) -> str:
    """Submits a task with one long step and waits until it is active; the id of its first run."""
    world.accept(task, orchestration("parallel", step("one", 100), **changes))
    world.pass_time(1)
    first = world.state.runs_of(task)[0]
    assert first.status is RunStatus.ACTIVE
    return str(first.id)


def new_node() -> dict[str, Any]:
    return {"name": "n9", "incarnation": 1, "directory": "d", "raft_address": "a:1", "api_address": "a:2"}
