"""Tests of the comparison with which `benchmarks/scan.py` passes or fails."""

from msgspec.structs import replace

from benchmarks.scan import ROWS
from benchmarks.scan_parts.figures import Figures, load_figures, regressions

STORED = Figures(trials=100, requests=1000, restarts=0, findings=("timeout:a",), cpu_seconds=10, load_per_core=1)


def test_the_stored_figures_belong_to_rows() -> None:
    stored = load_figures()
    assert stored
    assert stored.keys() <= ROWS.keys()


def test_only_growth_beyond_the_tolerance_is_a_regression() -> None:
    assert regressions(replace(STORED, trials=105, requests=10), STORED) == []
    assert len(regressions(replace(STORED, trials=200, requests=2000, restarts=1, cpu_seconds=20), STORED)) == 4


def test_another_finding_in_place_of_a_stored_one_is_reported() -> None:
    lost, new = regressions(replace(STORED, findings=("timeout:b",)), STORED)
    assert "timeout:a" in lost
    assert "timeout:b" in new
