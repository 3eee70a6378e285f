"""The advice on refused cells, and the rows of cells that have not had their turn."""

import itertools

import pytest
import yaml
from msgspec import convert
from msgspec.structs import replace

from raftchaos.experiments.cells import CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.suite_plan import CellSelector, event_of
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Selectors
from raftchaos.suites.report import matrix_text, summary_text
from raftchaos.suites.report.formats import render_suite_run
from raftchaos.suites.report.refusal_text import advise_on_refusal
from tests.support.report.suite_runs import cell, recovered, view_of

POSITIONS = [
    CellPosition("shop", "db", FaultKind.SLOW),
    CellPosition("shop", "db", FaultKind.DOWN),
    CellPosition("shop", "[::1]:443", FaultKind.SLOW),
    CellPosition("shop", None, FaultKind.DOWN),
    CellPosition("no", "db", FaultKind.SLOW),
    CellPosition("no", "db", FaultKind.DOWN),
]


def test_the_advised_line_skips_exactly_the_refused_cells() -> None:
    for count in range(1, len(POSITIONS)):
        for refused in itertools.combinations(POSITIONS, count):
            line = advise_on_refusal(refused, POSITIONS).split("`")[1]
            selectors = Selectors(convert(yaml.safe_load(line)["skip"], list[CellSelector]), SeenSystem({}))
            skipped = [
                each
                for each in POSITIONS
                if selectors.selects(each.service, each.dependency, event_of(each.dependency, each.fault))
            ]
            assert skipped == list(refused), line


@pytest.mark.parametrize("form", ["html", "markdown", "junit"])
def test_the_report_of_a_planned_suite_has_the_cause_and_the_line(form: str) -> None:
    refused = cell("a-b-down", CellOutcome.NOT_TESTED, None, error="it has the same user")
    view = view_of([refused, recovered("a-b-slow")])
    assert not any("skip" in note for note in summary_text.run_notes(replace(view, covers_system=False)))
    report = render_suite_run(view, form)
    assert "a-b-down did not run: it has the same user." in report
    assert "skip: [{service: a, dependency: b, event: long outage}]" in report
    assert "refused" in report


@pytest.mark.parametrize(("waiting_count", "row_count"), [(12, 14), (13, 2)])
def test_many_rows_without_a_result_are_only_counted(waiting_count: int, row_count: int) -> None:
    waiting = [cell(f"c{number}-b-slow", CellOutcome.NOT_TESTED, None) for number in range(waiting_count)]
    refused = cell("d-b-slow", CellOutcome.NOT_TESTED, None, error="there is no /dev/net/tun")
    table = matrix_text.build_table([recovered("a-b-slow"), refused, *waiting])
    assert len(table.rows) == row_count
    assert ("Not shown: 13 rows in which no test has run yet." in table.notes) == (waiting_count == 13)
