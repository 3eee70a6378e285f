"""Tests of the result that a cell shows between runs, and of the space that it takes."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cells import MAX_CELLS_BYTES
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import Aftermath, CellFinding, CellOutcome, CellStatus, Harm, RestartEffect
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.suites.judging.judged_cell import JudgedCell, decode_cell, encode_cell, without_grounds
from raftchaos.suites.judging.standing import grounds_of_task, past_figures, standing_cell, standing_result
from raftchaos.suites.report.cell_text import worded_cell
from tests.support.core.cell_histories import GROUNDS, TrackedCell, figures

_UNKNOWN = {"verdict": Verdict.INCONCLUSIVE, "outcome": CellOutcome.UNKNOWN, "finding": CellFinding.INCONCLUSIVE}
RESULTS = {
    "pass": {},
    "failure": {"verdict": Verdict.FAILED, "finding": CellFinding.REQUESTS_FAILED, "observed_harm": Harm.HUNG},
    "inconclusive": _UNKNOWN,
    "inapplicable": {"verdict": Verdict.INCONCLUSIVE, "outcome": CellOutcome.NOT_APPLICABLE},
    "cancelled": {**_UNKNOWN, "status": TaskStatus.CANCELLED},
    "halted": {**_UNKNOWN, "status": TaskStatus.HALTED},
    "cancelled-and-broken": {**_UNKNOWN, "status": TaskStatus.CANCELLED, "finding": CellFinding.MAY_HAVE_STOPPED},
}


@pytest.mark.parametrize(
    ("series", "index"),
    [
        ("failure cancelled halted inconclusive inapplicable", 0),
        ("failure inconclusive pass", 2),
        ("pass cancelled halted", 0),
        ("pass inconclusive", 1),
        ("pass inconclusive cancelled", 1),
        ("pass cancelled-and-broken", 1),
        ("pass cancelled failure", 2),
        ("inapplicable cancelled", 0),
        ("cancelled", 0),
    ],
)
def test_which_result_stands(series: str, index: int) -> None:
    cell = TrackedCell()
    judgments = [cell.add(**RESULTS[name]) for name in series.split()]
    assert standing_cell(ClusterState(), cell.stored).judgment == judgments[index]
    assert standing_result(cell.stored).task == judgments[index].task


def test_a_failure_keeps_its_grounds_when_its_task_is_long_gone() -> None:
    cell = TrackedCell()
    cell.edit(release="v1")
    failure = cell.add(**RESULTS["failure"])
    cell.edit(release="v2")
    later = cell.add(**RESULTS["inconclusive"])
    state = ClusterState(cells={cell.stored.key: cell.stored})
    assert standing_cell(state, cell.stored) == JudgedCell(failure, GROUNDS)
    assert [grounds_of_task(state, cell.stored.key, each.task) for each in (failure, later)] == [GROUNDS, None]
    assert (standing_result(cell.stored).release, cell.stored.history.duration_ms) == ("v1", 9_000)
    cell.add()
    assert cell.stored.history.grounds is None


@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("pass", CellStatus.PASSED),
        ("failure", CellStatus.FAILED),
        ("inconclusive", CellStatus.COULD_NOT_TELL),
        ("inapplicable", CellStatus.DOES_NOT_APPLY),
    ],
)
def test_a_result_of_an_earlier_release_has_its_status(name: str, status: CellStatus) -> None:
    cell = TrackedCell()
    assert standing_cell(ClusterState(), cell.stored) is None
    cell.add(**RESULTS[name])
    old_cell = replace(cell.stored, history=replace(cell.stored.history, judgment=None, grounds=None))
    assert worded_cell(standing_cell(ClusterState(), old_cell)).status is status


def test_the_compact_form_loses_only_the_grounds() -> None:
    cell = TrackedCell()
    cell.add(figures=figures(), **RESULTS["failure"])
    judgment = cell.add(
        **RESULTS["failure"],
        figures=figures(wait_ms=30_000),
        nodes=("a", "b", "c", "d"),
        has_redirect_errors=True,
        restarts=2,
        requests=RequestCounts(200, 37, 5),
        are_own_requests=True,
        counted_at="front",
        has_unchecked_work=True,
        outage_seconds=65.0,
        blamed_instead="front",
        restart_effect=RestartEffect.CURED,
        aftermath=Aftermath(
            fault_seconds=3, seconds=90, requests=RequestCounts(9, 2, 1), accepted_jobs=8, finished_jobs=1
        ),
    )
    assert all(getattr(judgment, name) for name in judgment.__struct_fields__)
    encoded = encode_cell(JudgedCell(judgment, GROUNDS))
    compact = without_grounds(encoded)
    assert decode_cell(compact) == JudgedCell(judgment, None)
    assert len(compact) < len(encoded) / 4
    assert (without_grounds(compact), without_grounds(b"")) == (compact, b"")


def test_ten_full_suites_fit_with_the_grounds_of_a_failure_in_every_fifth_cell() -> None:
    sizes = {}
    for name in ("pass", "failure"):
        cell = TrackedCell(experiment="e" * 63, service="s" * 50, dependency="d" * 50, environment="staging")
        cell.edit(release="r" * 16, run_started_ms=2**41)
        for _ in range(7):
            counts = RequestCounts(90_000, 3_000, 300)
            many = figures(3_000, 90_000, seconds=120, wait_ms=30_000, recovery_ms=20_000)
            cell.add(figures=many, requests=counts, nodes=("n" * 30,) * 2, **RESULTS[name])
        assert len(past_figures(cell.stored)) == 5
        sizes[name] = cell.stored.with_size().size_bytes
    assert 16_000 * sizes["pass"] + 4_000 * sizes["failure"] <= MAX_CELLS_BYTES, sizes
