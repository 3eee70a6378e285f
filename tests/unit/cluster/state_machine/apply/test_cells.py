"""Tests that the replicated state keeps the latest results of each cell of the result matrix."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cells import (
    MAX_JUDGED_CELL_BYTES,
    CellHistory,
    CellResult,
    StoredCell,
    cell_key,
)
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply import cells
from raftchaos.cluster.state_machine.apply.cells import note_finished_task
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.common.records.record import pack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH, CellDefinition
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

DOWN = CellDefinition("shop", "db", "down")
SMALL_SPACE = 512 * 1024


def run_task(driver: StateMachineDriver, task: str, definition: CellDefinition = DOWN) -> StoredCell:
    driver.accept(task, orchestration(cell=definition))
    driver.finish(task)
    return list(driver.state.cells.values())[-1]


def history_of(*verdicts: Verdict) -> CellHistory:
    """Return the history after the tasks t1, t2 and so on, which ended at the times 1, 2 and so on."""
    history = CellHistory()
    for number, verdict in enumerate(verdicts, start=1):
        result = CellResult(f"t{number}", number, verdict, "survived")
        history = history.after(result, is_conclusive=verdict is not Verdict.INCONCLUSIVE)
    return history


def test_a_failure_lasts_from_its_first_result_until_the_cell_passes() -> None:
    verdicts = (Verdict.PASSED, Verdict.FAILED, Verdict.INCONCLUSIVE, Verdict.FAILED, Verdict.PASSED, Verdict.FAILED)
    histories = [history_of(*verdicts[:count]) for count in range(1, len(verdicts) + 1)]
    assert [history.failing_since_ms for history in histories] == [None, 2, 2, 2, None, 6]
    assert (histories[2].conclusive, histories[2].previous) == (histories[1].latest, histories[0].latest)


def test_a_cell_takes_one_result_and_only_that_of_its_latest_task() -> None:
    driver = StateMachineDriver(1)
    assert run_task(driver, "t1").awaits_result
    failed = history_of(Verdict.FAILED)
    assert_refused(driver.do(c.RecordCellResult(driver.state.term, "t1", CellHistory())), "usage")
    driver.must(c.RecordCellResult(driver.state.term, "t1", failed))
    assert_refused(driver.do(c.RecordCellResult(driver.state.term, "t1", history_of(Verdict.PASSED))), "conflict")
    cell = run_task(driver, "t2")
    assert (cell.awaits_result, cell.history, len(driver.state.cells)) == (True, failed, 1)
    assert_refused(driver.do(c.RecordCellResult(driver.state.term, "t1", failed)), "conflict")


def test_cells_with_a_common_service_or_dependency_never_run_at_once() -> None:
    driver = StateMachineDriver(1)
    driver.accept("running", orchestration(cell=DOWN))
    for service, dependency in (("mail", "db"), ("shop", None), ("web", "shop"), ("db", "disk")):
        experiment = orchestration(cell=CellDefinition(service, dependency, "slow"))
        assert_refused(driver.do(c.SubmitTask("overlapping", experiment)), "refused")
    driver.accept("unrelated", orchestration(cell=CellDefinition("mail", None, "down")))
    driver.accept("also-unrelated", orchestration(cell=CellDefinition("web", None, "down")))
    driver.accept("unapproved", orchestration(cell=DOWN, require_approval=True))
    assert_refused(driver.do(c.ApproveTask("unapproved"), by="ann"), "refused")
    driver.finish("running")
    assert driver.do(c.ApproveTask("unapproved"), by="ann")["ok"]


def test_a_task_outside_of_a_run_keeps_the_trace_of_that_run() -> None:
    driver = StateMachineDriver(1)
    run_task(driver, "t1", replace(DOWN, run_started_ms=7, source_digest="abc", acceptance="known"))
    assert run_task(driver, "t2").definition == replace(DOWN, run_started_ms=7)


def test_a_backup_keeps_the_cells_in_their_order() -> None:
    driver = StateMachineDriver(1)
    run_task(driver, "t1", replace(DOWN, fault="slow"))
    run_task(driver, "t2", replace(DOWN, dependency=None))
    driver.must(c.RecordCellResult(driver.state.term, "t1", history_of(Verdict.FAILED), b"judged"))
    restored = snapshot.unpack(prepare_restored_state(driver.machine.snapshot(), driver.now_ms).state)
    assert list(restored.state.cells.items()) == list(driver.state.cells.items())
    assert restored.state.judged_cells == {"t1": b"judged"}


def test_the_oldest_judged_cells_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cells, "MAX_JUDGED_CELLS_BYTES", SMALL_SPACE)
    driver = StateMachineDriver(1)
    largest = b"x" * MAX_JUDGED_CELL_BYTES
    tasks = [f"t{number}" for number in range(SMALL_SPACE // MAX_JUDGED_CELL_BYTES + 1)]
    for task in tasks:
        run_task(driver, task)
        history = CellHistory(CellResult(task, 1, Verdict.PASSED, "survived"))
        assert_refused(driver.do(c.RecordCellResult(driver.state.term, task, history, largest + b"x")), "usage")
        driver.must(c.RecordCellResult(driver.state.term, task, history, largest))
    assert list(driver.state.judged_cells) == tasks[1:]


def test_the_cells_that_ran_longest_ago_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cells, "MAX_CELLS_BYTES", SMALL_SPACE)
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    task = driver.state.tasks["t"]
    long_text = "\N{GRINNING FACE}" * MAX_CELL_TEXT_LENGTH
    transaction = Transaction(driver.state, EntryContext(1, 1, 1))
    for name in (*map(str, range(100)), "0", *map(str, range(100, 200))):
        experiment = orchestration(name=name, cell=CellDefinition(long_text, long_text, "down", long_text))
        note_finished_task(transaction, replace(task, orchestration=experiment))
    names = {cell.experiment for cell in transaction.cells.values()}
    assert {"0", "1", "199"} & names == {"0", "199"}
    assert sum(len(pack(cell)) for cell in transaction.cells.values()) <= SMALL_SPACE


def test_the_grounds_of_old_failures_go_before_any_cell(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cells, "MAX_CELLS_BYTES", 3_000)
    driver = StateMachineDriver(1)
    for task in ("t1", "t2", "t3", "t4"):
        run_task(driver, task, replace(DOWN, service=task))
        history = CellHistory(CellResult(task, 1, Verdict.FAILED, "didNotRecover"), grounds=b"x" * 1_000)
        driver.must(c.RecordCellResult(driver.state.term, task, history))
    assert [cell.history.grounds is not None for cell in driver.state.cells.values()] == [False, False, True, True]


def test_a_resource_shares_the_cell_of_a_file_only_for_a_service_in_its_namespace() -> None:
    driver = StateMachineDriver(1)
    cart = replace(DOWN, service="shop/cart")
    for task, namespace in (("file", ""), ("own", "shop"), ("neighbor", "sho"), ("stranger", "mail")):
        driver.accept(task, orchestration(name="cart", cell=cart, namespace=namespace))
        driver.finish(task)
    assert [cell.task for cell in driver.state.cells.values()] == ["own", "neighbor", "stranger"]
    for namespace in ("", "shop"):
        assert driver.state.cells[cell_key("cart", "", namespace, cart)].task == "own"
