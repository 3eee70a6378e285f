"""What faults need of a machine has a name, and a machine that lacks it does not offer the fault."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from raftchaos.clock import SystemClock
from raftchaos.core.stats.counters import Meter
from raftchaos.errors import NotFound, RevertFailed, UsageError
from raftchaos.faults import build_fault
from raftchaos.faults.base import Host
from raftchaos.faults.journal import plan as journal_plan
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.runtime import capabilities
from raftchaos.faults.runtime.capabilities import REQUIREMENTS, Requirement
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.state.resolved import ResolvedFault, ResolvedStep
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import undo_open_records


class NoReaper:
    running = False
    lease_end = 0.0


def host(folder: Path) -> Host:
    return Host(proxy=FakeDataPlane(SystemClock()), data_dir=folder, meter=Meter())


def test_every_need_of_the_catalogue_is_explained() -> None:
    assert {need for fault in FAULTS.values() for need in fault.needs} <= set(REQUIREMENTS)
    assert all(need.meaning and need.remedy for need in REQUIREMENTS.values())


def test_every_probe_answers_in_words() -> None:
    for name in REQUIREMENTS:
        answer = capabilities.check_requirement(name)
        assert answer is None or (answer and "\n" not in answer)


def test_a_lack_is_told_with_what_to_do_about_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(REQUIREMENTS, "gold", Requirement("gold", "gold", "dig", lambda: "there is no gold here"))
    assert capabilities.unsupported_reason(["proxy", "gold"]) == "there is no gold here (dig)"


async def test_what_the_machine_cannot_do_is_not_offered(tmp_path: Path) -> None:
    faults = {name: build_fault(host(tmp_path), name) for name in ("latency", "http_error")}
    faults["latency"].unsupported_reason = lambda: "no proxy was ever built for it"  # type: ignore[method-assign]
    executor = FaultExecutor(
        host(tmp_path), node="a", clock=SystemClock(), reaper=NoReaper(), proxies=tuple, faults=faults
    )
    assert executor.types == ("http_error",)
    assert executor.unsupported["latency"].startswith("no proxy was ever built for it; ")
    with pytest.raises(NotFound, match="no proxy was ever built"):
        await executor.resolve(ResolvedStep("s", "latency", (ResolvedFault("latency", {}),), 1.0))
    executor.close()


def test_every_fault_says_the_same_as_its_entry(tmp_path: Path) -> None:
    built = {name: build_fault(host(tmp_path), name) for name in FAULTS}
    for name, fault in built.items():
        entry = FAULTS[name]
        assert (fault.type, fault.kind, fault.revert_seconds) == (entry.type, entry.kind, entry.revert_seconds)


def test_parameters_of_another_release_are_refused_in_words(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="found 0 in workers of the fault cpu_load, expected a number of at least 1"):
        build_fault(host(tmp_path), "cpu_load").decode({"workers": 0})


# ---- undo steps

GONE: list[str] = []


def gone(step: dict[str, object]) -> dict[str, int]:
    GONE.append(str(step["what"]))
    return {"touched": 1}


def broken(step: dict[str, object]) -> dict[str, int]:
    raise ZeroDivisionError("a defect")


def test_a_step_is_found_by_its_place_and_a_broken_one_stops_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:gone")
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.broken", f"{__name__}:broken")
    plan = (
        {"do": "test.gone", "what": "a"},
        {"do": "test.broken", "fault": 1, "use": 1},
        {"do": "test.none", "fault": 1, "use": 1},
    )
    with UndoPass() as one_pass:
        effects, problem = one_pass.undo(UndoRecord("r", 0, "continuous", plan))
    assert GONE == ["a"]
    assert effects == ({"touched": 1}, {"touched": 0})
    assert "ZeroDivisionError: a defect" in problem
    assert "does not know the undo step 'test.none'" in problem


def gone_together(steps: list[dict[str, object]]) -> list[dict[str, int] | RevertFailed]:
    GONE.append("+".join(str(step["what"]) for step in steps))
    return [RevertFailed("it stays") if step["what"] == "stays" else {"touched": 1} for step in steps]


def test_what_can_be_undone_together_is_and_each_record_has_its_own_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:gone")
    monkeypatch.setitem(journal_plan._BATCH_HANDLERS, "test.many", f"{__name__}:gone_together")
    GONE.clear()
    many = [{"do": "test.many", "what": what} for what in ("a", "stays", "twice")]
    one = {"do": "test.gone", "what": "between"}
    plans = {"a": [many[0]], "stays": [many[1], one], "twice": [many[2], one, many[2]], "other": [one]}
    with UndoPass() as one_pass:
        outcomes = one_pass.undo_all([UndoRecord(run, 0, "continuous", tuple(plan)) for run, plan in plans.items()])
        found = {record.run: (effects[0]["touched"], problem) for record, effects, problem in outcomes}
    assert found == {"a": (1, ""), "stays": (1, "it stays"), "twice": (3, ""), "other": (1, "")}
    assert GONE == ["a+stays+twice", "between", "between", "twice", "between"]


def test_what_fails_together_holds_up_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "test.gone", f"{__name__}:gone")
    monkeypatch.setitem(journal_plan._BATCH_HANDLERS, "test.many", f"{__name__}:broken")
    plan = ({"do": "test.gone", "what": "a"}, {"do": "test.many", "fault": 1, "use": 1})
    with UndoPass() as one_pass:
        effects, problem = one_pass.undo(UndoRecord("r", 0, "continuous", plan))
    assert effects == ({"touched": 1}, {"touched": 0})
    assert "ZeroDivisionError: a defect" in problem


def test_plug_ins_are_taken_back_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ("plugins.revert", "resources.end", "resources.restore_io", "network.queue", "processes.resume")
    for name in names:
        monkeypatch.setitem(journal_plan._STEP_HANDLERS, name, f"{__name__}:gone")
    GONE.clear()
    journal = UndoJournal(tmp_path)
    with journal.lock(1.0):
        journal.record_open(
            "mixed", "continuous", [{"do": names[1], "what": "mixed"}, {"do": names[0], "what": "last"}]
        )
        for name in names:
            journal.record_open(name, "continuous", [{"do": name, "what": name}])
        assert undo_open_records(journal) == {}
    journal.close()
    assert [*reversed(names[1:]), "last", "mixed", names[0]] == GONE


MEETING = threading.Barrier(3)


def slow(step: dict[str, object]) -> dict[str, int]:
    MEETING.wait(30)
    return {"touched": 1}


def test_slow_steps_of_a_run_are_taken_back_at_the_same_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """One after the other they would outlast the lease: each may take more than a second."""
    monkeypatch.setitem(journal_plan._STEP_HANDLERS, "plugins.revert", f"{__name__}:slow")
    plan = tuple({"do": "plugins.revert", "fault": number, "use": number} for number in range(3))
    with UndoPass() as one_pass:
        assert one_pass.undo(UndoRecord("r", 0, "continuous", plan)) == (({"touched": 1},) * 3, "")


def test_every_place_of_an_undo_step_exists() -> None:
    with UndoPass() as one_pass:
        assert all(
            callable(one_pass._handler_for(name))
            for name in (*journal_plan._STEP_HANDLERS, *journal_plan._BATCH_HANDLERS)
        )


@pytest.mark.parametrize(
    ("folder", "found"), [("", True), ("x86_64-linux-gnu", True), ("python3/dist-packages", False)]
)
def test_libfaketime_is_looked_for_where_packages_put_it(folder: str, found: bool, tmp_path: Path) -> None:
    """Main's loop waits for it: a walk through all libraries of a busy machine took longer than a lease."""
    library = tmp_path / folder / "faketime" / "libfaketime.so.1"
    library.parent.mkdir(parents=True)
    library.touch()
    assert capabilities.faketime_library([str(tmp_path)]) == (str(library) if found else None)
