"""The layout of the result matrix in a terminal."""

import pytest

from raftchaos.cli.views.matrix import MAX_WIDTH, suite_run_parts, table_lines
from raftchaos.cli.views.output import render
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellPosition, FaultKind, MatrixCell
from raftchaos.suites.report.matrix_text import build_table
from tests.support.report.suite_runs import WEEKLY_RUN, view_of


def failed_row(dependency: str, outcome: CellOutcome, restarts: int = 0) -> list[MatrixCell]:
    """Return a cell for each event."""
    return [
        MatrixCell(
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
    lines = table_lines(build_table(failed_row(dependency, outcome, restarts=1)[:7]), MAX_WIDTH)
    assert lines is not None
    assert max(map(len, lines)) <= MAX_WIDTH
    assert lines[0].plain.startswith(" dependency  ")
    assert any(f"worker → {dependency}" in line for line in lines)


def test_all_events_are_split_into_two_tables(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", str(MAX_WIDTH))
    render(*suite_run_parts(view_of(failed_row("db", CellOutcome.DEGRADED))))
    first, second = (line for line in capsys.readouterr().out.splitlines() if line.startswith(" dependency  "))
    assert "slow" in first
    assert "DNS fails" in second


def test_labels_are_wrapped_only_if_necessary() -> None:
    lines = table_lines(build_table(failed_row("db", CellOutcome.NOT_RECOVERED)[:2]), MAX_WIDTH)
    assert lines is not None
    assert [line.plain for line in lines[2:]] == [" worker → db  ✗ did not recover  ✗ did not recover"]


def test_a_narrow_terminal_gets_no_columns() -> None:
    assert table_lines(build_table(failed_row("db", CellOutcome.DEGRADED)), 60) is None


def test_a_failure_shares_a_line_with_its_dependency(capsys: pytest.CaptureFixture[str]) -> None:
    render(*suite_run_parts(view_of(failed_row("[red]store", CellOutcome.NOT_RECOVERED))))
    assert "worker → [red]store, errors: did not recover" in capsys.readouterr().out


def test_each_line_of_a_label_has_the_color_of_its_cell() -> None:
    lines = table_lines(build_table(WEEKLY_RUN.cells), 80)
    assert lines is not None
    styles = {line.plain[span.start : span.end].strip(): span.style for line in lines for span in line.spans}
    assert (styles["survived"], styles["gone"], styles["inconclusive*"]) == ("green", "dim", "yellow")
    assert styles["✗ crashed"] == styles["203 errors"] == "bold red"


def test_a_log_has_the_order_of_the_page_and_each_fix_on_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    render(*suite_run_parts(WEEKLY_RUN))
    output = capsys.readouterr().out
    top = WEEKLY_RUN.summary.headline
    expected = (top, "17 of 24", " dependency  ", "of postgres (new).", "74\xa0% → 70\xa0%", "Untested: api → minio")
    positions = [output.index(text) for text in expected]
    assert positions == sorted(positions)
    assert all(f"  {failure.fix}\n" in output for failure in WEEKLY_RUN.summary.failures)


def test_columns_that_do_not_fit_go_into_a_second_table(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.cli.views.matrix.output_width", lambda: 80)
    render(*suite_run_parts(view_of(failed_row("db", CellOutcome.NOT_RECOVERED))))
    lines = capsys.readouterr().out.splitlines()
    rows = [line for line in lines if line.startswith(" worker → db  ")]
    assert (len(rows), "".join(rows).count("✗")) == (2, len(FaultKind))
    assert max(map(len, rows)) <= 80
