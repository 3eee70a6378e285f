"""Tests that the log entries of 0.5.0 keep their effect on the cells, and that its cells are then upgraded."""

from msgspec.structs import replace

from raftchaos.cluster.state.cells import CellHistory, CellResult, cell_key
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state_machine import commands, snapshot
from raftchaos.cluster.state_machine.apply.cells import note_finished_task, record_cell_result
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.common.records.record import pack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

CART = CellDefinition("shop/cart", "shop/db", "down")


class Replica:
    """A state to which the entries of either release are applied."""

    def __init__(self) -> None:
        driver = StateMachineDriver(1)
        driver.accept("template", orchestration())
        self._template = driver.state.tasks["template"]
        self.state = ClusterState()

    def run(self, task: str, history: CellHistory | None = None, *, is_old: bool = True, **changes: object) -> None:
        """End a task, and record its history if one is given."""
        transaction = Transaction(self.state, EntryContext(1, 1, 1, is_before_0_6=is_old))
        experiment = orchestration(**{"name": "cart", "cell": CART, **changes})
        note_finished_task(transaction, replace(self._template, id=task, orchestration=experiment))
        if history is not None:
            assert record_cell_result(transaction, commands.RecordCellResult(1, task, history))["ok"]
        self.state = transaction.commit()

    def restart(self) -> None:
        """Continue from a snapshot."""
        self.state = snapshot.unpack(snapshot.pack(snapshot.Snapshot(1, self.state, ResultCache()))).state


def after(task: str, ended_ms: int, verdict: Verdict) -> CellHistory:
    return CellHistory().after(CellResult(task, ended_ms, verdict, "survived"), is_conclusive=True)


def test_twins_stay_apart_until_a_new_entry_merges_them_whatever_the_snapshots() -> None:
    states = []
    for restarts in (False, True):
        replica = Replica()
        replica.run("resource", after("resource", 1, Verdict.PASSED), namespace="shop")
        replica.run("file", after("file", 2, Verdict.FAILED))
        replica.run("stranger", after("stranger", 3, Verdict.PASSED), namespace="mail")
        if restarts:
            replica.restart()
        replica.run("unjudged", namespace="shop")
        assert len(replica.state.cells) == 3
        replica.run("other", is_old=False, name="other")
        states.append(replica.state)
    assert snapshot.hash_state(states[0]) == snapshot.hash_state(states[1])
    assert [cell.task for cell in states[0].cells.values()] == ["stranger", "unjudged", "other"]
    merged = states[0].cells[cell_key("cart", "", "shop", CART)]
    assert merged.awaits_result
    history = merged.history
    assert (history.standing.task, history.previous.task, history.failing_since_ms) == ("file", "resource", 2)


def test_an_old_entry_drops_the_cells_for_which_its_release_had_no_room() -> None:
    long_cell = CellDefinition("\N{GRINNING FACE}" * 320, "\N{GRINNING FACE}" * 320, "down")
    result = ("t100", 1, "passed", "survived")
    definition = (long_cell.service, long_cell.dependency, "down", None, None, None)
    size_in_0_5 = len(pack(("e100", "", "", definition, "t100", (result, result, None, None))))
    replica = Replica()
    for number in range(100, 400):
        replica.run(f"t{number}", after(f"t{number}", 1, Verdict.PASSED), name=f"e{number}", cell=long_cell)
    kept_count = 512 * 1024 // size_in_0_5
    assert len(replica.state.cells) == kept_count

    # Once the cells are upgraded, a late entry of a peer that is yet to be upgraded must not empty the matrix.
    replica.run("new", is_old=False, name="new", cell=long_cell)
    replica.run("late", name="late", cell=long_cell)
    assert len(replica.state.cells) == kept_count + 2
