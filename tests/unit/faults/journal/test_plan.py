"""Tests of the execution of undo plans."""

import threading
from pathlib import Path

import pytest

from raftchaos.common.errors import RevertFailed
from raftchaos.faults.journal import plan as journal_plan
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.journal.store import UndoJournal
from tests.support.faults.executor_driver import undo_open_records

UNDONE: list[str] = []


def undo_step(step: dict[str, object]) -> dict[str, int]:
    UNDONE.append(str(step["what"]))
    return {"affected": 1}


def broken_step(step: dict[str, object]) -> dict[str, int]:
    raise ZeroDivisionError("a defect")


def test_steps_are_dispatched_by_name_and_a_broken_one_stops_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:undo_step")
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.broken", f"{__name__}:broken_step")
    plan = (
        {"do": "test.gone", "what": "a"},
        {"do": "test.broken", "fault": 1, "use": 1},
        {"do": "test.none", "fault": 1, "use": 1},
    )
    with UndoPass() as undo_pass:
        effects, problem = undo_pass.undo(UndoRecord("r", 0, "continuous", plan))
    assert UNDONE == ["a"]
    assert effects == ({"affected": 1}, {"affected": 0})
    assert "ZeroDivisionError: a defect" in problem
    assert "does not know the undo step 'test.none'" in problem


def undo_batch(steps: list[dict[str, object]]) -> list[dict[str, int] | RevertFailed]:
    UNDONE.append("+".join(str(step["what"]) for step in steps))
    return [RevertFailed("it stays") if step["what"] == "stays" else {"affected": 1} for step in steps]


def test_batchable_steps_are_undone_together_and_each_record_has_its_own_outcome(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:undo_step")
    monkeypatch.setitem(journal_plan._BATCH_HANDLERS, "test.many", f"{__name__}:undo_batch")
    UNDONE.clear()
    batchable = [{"do": "test.many", "what": label} for label in ("a", "stays", "twice")]
    single = {"do": "test.gone", "what": "between"}
    plans = {
        "a": [batchable[0]],
        "stays": [batchable[1], single],
        "twice": [batchable[2], single, batchable[2]],
        "other": [single],
    }
    with UndoPass() as undo_pass:
        outcomes = undo_pass.undo_all([UndoRecord(run, 0, "continuous", tuple(plan)) for run, plan in plans.items()])
        outcome_by_run = {record.run: (effects[0]["affected"], problem) for record, effects, problem in outcomes}
    assert outcome_by_run == {"a": (1, ""), "stays": (1, "it stays"), "twice": (3, ""), "other": (1, "")}
    assert UNDONE == ["a+stays+twice", "between", "between", "twice", "between"]


def test_a_failing_batch_does_not_block_other_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:undo_step")
    monkeypatch.setitem(journal_plan._BATCH_HANDLERS, "test.many", f"{__name__}:broken_step")
    plan = ({"do": "test.gone", "what": "a"}, {"do": "test.many", "fault": 1, "use": 1})
    with UndoPass() as undo_pass:
        effects, problem = undo_pass.undo(UndoRecord("r", 0, "continuous", plan))
    assert effects == ({"affected": 1}, {"affected": 0})
    assert "ZeroDivisionError: a defect" in problem


def test_plugins_are_reverted_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ("plugins.revert", "resources.end", "resources.restore_io", "network.queue", "processes.resume")
    for name in names:
        monkeypatch.setitem(journal_plan._STEP_HANDLERS, name, f"{__name__}:undo_step")
    UNDONE.clear()
    journal = UndoJournal(tmp_path)
    with journal.lock(1.0):
        journal.record_open(
            "mixed", "continuous", [{"do": names[1], "what": "mixed"}, {"do": names[0], "what": "last"}]
        )
        for name in names:
            journal.record_open(name, "continuous", [{"do": name, "what": name}])
        assert undo_open_records(journal) == {}
    journal.close()
    assert [*reversed(names[1:]), "last", "mixed", names[0]] == UNDONE


BARRIER = threading.Barrier(3)


def slow_step(step: dict[str, object]) -> dict[str, int]:
    BARRIER.wait(30)
    return {"affected": 1}


def test_slow_steps_of_a_run_are_reverted_concurrently(monkeypatch: pytest.MonkeyPatch) -> None:
    """In sequence they would outlast the lease, because each may take more than a second."""
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "plugins.revert", f"{__name__}:slow_step")
    plan = tuple({"do": "plugins.revert", "fault": number, "use": number} for number in range(3))
    with UndoPass() as undo_pass:
        assert undo_pass.undo(UndoRecord("r", 0, "continuous", plan)) == (({"affected": 1},) * 3, "")


def test_every_undo_step_handler_exists() -> None:
    with UndoPass() as undo_pass:
        assert all(
            callable(undo_pass._handler_for(name))
            for name in (*journal_plan._STEP_HANDLERS, *journal_plan._BATCH_HANDLERS)
        )
