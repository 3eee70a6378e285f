"""Tests of the comparison of a result's figures with its cell's history."""

import random

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFigures, CellFinding, CellOutcome, Figure
from raftchaos.suites.judging.standing import past_figures
from tests.support.core.cell_histories import DAY_MS, TrackedCell, figures

USUAL = figures()
WEAK = figures(failed=293, requests=450, seconds=45)
FAILURE = {"verdict": Verdict.FAILED, "finding": CellFinding.REQUESTS_FAILED}


def states(cell: TrackedCell, *series: CellFigures, **changes: object) -> str:
    """Add results, and return a mark for each: . usual, ? suspected, ! reported, w still weaker."""
    marks = ""
    for result in series:
        weakening = cell.add(figures=result, **changes).weakening
        assert (cell.stored.history.weaker_since_ms is not None) == bool(weakening and weakening.is_confirmed)
        marks += "." if weakening is None else "!" if weakening.is_new else "w" if weakening.is_confirmed else "?"
    return marks


@pytest.mark.parametrize(
    ("result", "worse"),
    [
        (WEAK, (Figure.FAILED_REQUESTS,)),
        (figures(failed=293, requests=1_600, seconds=160), (Figure.FAILED_REQUESTS,)),  # The share is the same.
        (figures(wait_ms=30_000), (Figure.LONGEST_WAIT,)),
        (figures(wait_ms=8_000, recovery_ms=25_000), (Figure.LONGEST_WAIT, Figure.RECOVERY)),
        (figures(failed=370, requests=2_000), None),  # There is ten times as much traffic.
        (figures(failed=4, requests=6), None),  # There is too little to tell.
        (figures(failed=60, wait_ms=3_000, recovery_ms=5_000), None),
        (CellFigures(recovery_ms=400), None),
    ],
)
def test_which_figures_are_worse(result: CellFigures, worse: tuple[Figure, ...] | None) -> None:
    cell = TrackedCell()
    cell.add(figures=USUAL)
    weakening = cell.add(figures=result).weakening
    assert (weakening and weakening.worse) == worse
    assert weakening is None or weakening.usual == USUAL


def test_a_weakening_is_reported_once_and_ends_with_its_repair() -> None:
    assert states(TrackedCell(), USUAL, WEAK, WEAK, WEAK, USUAL, WEAK, WEAK) == ".?!w.?!"


def test_a_suspicion_does_not_enter_the_baseline() -> None:
    cell = TrackedCell()
    assert states(cell, USUAL, WEAK, USUAL, WEAK, USUAL) == ".?.?."
    assert past_figures(cell.stored) == (USUAL,) * 3


def test_only_the_same_figure_confirms_a_suspicion() -> None:
    assert states(TrackedCell(), USUAL, WEAK, figures(wait_ms=9_000), figures(wait_ms=9_000)) == ".??!"


def test_an_inconclusive_repetition_decides_nothing() -> None:
    cell = TrackedCell()
    states(cell, USUAL, WEAK)
    assert states(cell, USUAL, verdict=Verdict.INCONCLUSIVE, outcome=CellOutcome.UNKNOWN) == "."
    assert states(cell, WEAK) == "!"


@pytest.mark.parametrize(("days", "expected"), [(1, ".?!wwwwww..."), (7, ".?!ww......."), (0.01, ".?!wwwwwwwww")])
def test_the_new_level_becomes_usual_after_five_results_and_a_week(days: float, expected: str) -> None:
    assert states(TrackedCell(int(days * DAY_MS)), USUAL, *[WEAK] * 11) == expected


def test_a_weaker_cell_that_gets_worse_again_is_reported_again() -> None:
    worst = figures(failed=2_000, requests=2_200, seconds=220)
    assert states(TrackedCell(), USUAL, WEAK, WEAK, worst, WEAK, WEAK) == ".?!www"
    assert states(TrackedCell(), USUAL, WEAK, WEAK, worst, worst, worst) == ".?!w!w"


def test_an_edited_experiment_starts_a_new_history() -> None:
    cell = TrackedCell()
    states(cell, USUAL)
    cell.use_version(None)
    assert states(cell, WEAK, WEAK) == "?!"
    cell.use_version("2")
    assert states(cell, WEAK, WEAK) == ".."


def test_a_new_failure_is_no_weakening_and_keeps_the_baseline() -> None:
    cell = TrackedCell()
    assert states(cell, USUAL) + states(cell, WEAK, **FAILURE) + states(cell, WEAK, WEAK) == "..?!"


def test_a_lasting_failure_can_become_weaker() -> None:
    cell = TrackedCell()
    assert states(cell, USUAL, WEAK, WEAK, **FAILURE) + states(cell, WEAK) == ".?!."
    assert states(TrackedCell(), USUAL, WEAK, WEAK, **FAILURE, outcome=CellOutcome.NOT_RECOVERED) == "..."


@pytest.mark.parametrize("rate", [0.5, 10, 500])
def test_a_sound_service_on_a_noisy_host_is_rarely_repeated_and_not_reported(rate: float) -> None:
    generator = random.Random(1)
    series = []
    for _ in range(1_000):
        seconds = generator.uniform(15, 60)
        present_rate = rate * generator.uniform(0.3, 3)
        series.append(
            figures(
                failed=round(present_rate * generator.uniform(2.5, 5)),
                requests=round(present_rate * seconds),
                seconds=seconds,
                wait_ms=generator.choice((50, 1_050, 3_050)) + 10_000 * (generator.random() < 0.01),
                recovery_ms=int(generator.uniform(0, 5_000)),
            )
        )
    marks = states(TrackedCell(), *series)
    assert marks.count("?") < 25
    assert "!" not in marks
