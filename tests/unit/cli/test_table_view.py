"""The layout of the dependency table in a terminal."""

from __future__ import annotations

import pytest

from raftchaos.cli.views.output import render
from raftchaos.cli.views.table import MAX_WIDTH, table_lines, table_parts
from raftchaos.common.verdict import Verdict
from raftchaos.dependency_table.text import build_table
from raftchaos.experiments.table_cells import CellFinding, CellOutcome, CellPosition, FaultKind, TableCell


def failed_row(dependency: str, outcome: CellOutcome, restarts: int = 0) -> list[TableCell]:
    """Return a cell for each event."""
    return [
        TableCell(
            position=CellPosition("worker", dependency, fault),
            experiment=fault,
            outcome=outcome,
            finding=CellFinding.STAYED_BROKEN,
            verdict=Verdict.FAILED,
            restarts=restarts,
            outage_seconds=65 if fault is FaultKind.DOWN else None,
        )
        for fault in FaultKind
    ]


@pytest.mark.parametrize("dependency", ["db", "a-database-with-a-long-name.eu-west-1.example:5432"])
@pytest.mark.parametrize("outcome", CellOutcome)
def test_seven_columns_fit_and_no_name_is_split(dependency: str, outcome: CellOutcome) -> None:
    lines = table_lines(build_table(failed_row(dependency, outcome, restarts=1)), MAX_WIDTH)
    assert lines is not None
    assert max(map(len, lines)) <= MAX_WIDTH
    assert lines[0].startswith(" dependency  ")
    assert any(f"worker → {dependency}" in line for line in lines)


def test_labels_are_wrapped_only_if_necessary() -> None:
    lines = table_lines(build_table(failed_row("db", CellOutcome.NOT_RECOVERED)[:2]), MAX_WIDTH)
    assert lines is not None
    assert lines[2:] == [" worker → db  ✗ did not recover  ✗ did not recover"]


def test_a_narrow_terminal_gets_no_columns() -> None:
    assert table_lines(build_table(failed_row("db", CellOutcome.DEGRADED)), 60) is None


def test_a_failure_shares_a_line_with_its_dependency(capsys: pytest.CaptureFixture[str]) -> None:
    render(*table_parts(failed_row("[red]store", CellOutcome.NOT_RECOVERED)))
    assert "worker → [red]store, errors: ✗ did not recover" in capsys.readouterr().out
