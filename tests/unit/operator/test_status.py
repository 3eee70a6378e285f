"""Tests that the status of a resource mirrors its task."""

from raftchaos.common.records.record import from_plain, to_plain
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, TaskStatus
from raftchaos.operator.status import ResourcePhase, ResourceStatus


def test_each_status_of_a_task_has_a_phase() -> None:
    for status in TaskStatus:
        assert ResourcePhase(status[0].upper() + status[1:]).is_final is (status in FINAL_TASK_STATUSES)


def test_a_phase_of_a_later_release_is_looked_up_again() -> None:
    assert not from_plain({"phase": "Dreaming"}, ResourceStatus).phase.is_final  # type: ignore[union-attr]


def test_a_condition_keeps_its_time_while_it_holds() -> None:
    pending = ResourceStatus(task_id="a").updated(0.0, phase=ResourcePhase.PENDING)
    running = pending.updated(5.0, phase=ResourcePhase.RUNNING)
    ended = running.updated(9.0, phase=ResourcePhase.REVERT_FAILED)
    assert pending.conditions == running.conditions
    times = {condition.type: (condition.status, condition.last_transition_time) for condition in ended.conditions}
    assert times == {
        "Valid": ("True", "1970-01-01T00:00:00Z"),
        "Progressing": ("False", "1970-01-01T00:00:09Z"),
        "Reverted": ("False", "1970-01-01T00:00:00Z"),
        "Complete": ("True", "1970-01-01T00:00:09Z"),
    }


def test_a_lost_node_keeps_the_condition_reverted_false() -> None:
    status = ResourceStatus(task_id="a").updated(0.0, phase=ResourcePhase.CANCELLED, lost_nodes=["node-2"])
    assert {condition.type: condition.status for condition in status.conditions}["Reverted"] == "False"


def test_a_written_status_is_read_back() -> None:
    status = ResourceStatus(task_id="a", phase=ResourcePhase.RUNNING, progress=5).updated(0.0)
    assert from_plain(to_plain(status) | {"ofALaterRelease": 1}, ResourceStatus) == status
