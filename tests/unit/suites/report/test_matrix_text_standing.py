"""The wording of results from before a run, and of cells that have become weaker."""

import time
from typing import Any
from xml.etree import ElementTree as XML

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import ChangeKind
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellStatus, Figure, Harm, MatrixCell, Weakening
from raftchaos.reports.formats import FORMATS
from raftchaos.suites.report import labels, matrix_text, summary_text
from raftchaos.suites.report.formats import render_suite_run
from tests.support.core.cell_histories import DAY_MS, figures
from tests.support.report.suite_runs import CELLS, HAD_FAILED, HAD_PASSED, WEEKLY_RUN, cell, failed, recovered, view_of

CARRIED_OVER: dict[str, Any] = {"is_carried_over": True, "age_ms": 3 * DAY_MS + 5}
WEAKENING = Weakening(worse=tuple(Figure), usual=figures(wait_ms=8_000), is_confirmed=True, is_new=True)
WEAKER = recovered(
    "shop-db-errors", 293, figures=figures(293, 450, wait_ms=30_000, recovery_ms=25_000), weakening=WEAKENING
)


@pytest.mark.parametrize(
    ("shown", "label"),
    [
        (recovered("a-b-slow", 14, **CARRIED_OVER), "recovered, 14 errors, 3 d ago"),
        (recovered("a-b-slow", is_carried_over=True, age_ms=7_300_000), "recovered, 2 h ago"),
        (recovered("a-b-slow", is_of_earlier_release=True, **CARRIED_OVER), "recovered, 3 d ago, old release"),
        (recovered("a-b-slow", 14, is_outdated=True, **CARRIED_OVER), "outdated, 3 d ago"),
        (failed("a-b-slow", 0, is_outdated=True, earlier=HAD_PASSED, **CARRIED_OVER), "✗ failed, 3 d ago"),
        (WEAKER, "recovered, 293 errors, weaker*"),
        (replace(WEAKER, **CARRIED_OVER), "recovered, 293 errors, weaker, 3 d ago"),
        (replace(WEAKER, weakening=replace(WEAKENING, is_confirmed=False, is_new=False)), "recovered, 293 errors"),
    ],
)
def test_labels(shown: MatrixCell, label: str) -> None:
    assert labels.cell_label(shown) == label


def test_an_earlier_result_is_no_change_and_in_junit_no_pass() -> None:
    broken = failed("a-b-down", 1, earlier=HAD_PASSED, finding=CellFinding.STAYED_BROKEN)
    view = view_of(
        [replace(old, **CARRIED_OVER) for old in (recovered("a-b-slow", earlier=HAD_FAILED), broken, WEAKER)]
    )
    (failure,) = view.summary.failures
    assert (view.summary.changes, failure.is_new) == ((), False)
    assert failure.text.startswith("a stays broken after a long outage of b (3 d ago). ")
    assert failure.fix.startswith("Restart a if nobody has since.")
    results = [case[0] for case in XML.fromstring(render_suite_run(view, "junit")).iter("testcase")]
    assert [result.tag for result in results] == ["failure", "skipped", "skipped"]
    assert all("3 d ago" in result.attrib["message"] for result in results)
    assert "shop-db-errors is still weaker: 293 of 450" in render_suite_run(view, "markdown")


def test_a_weaker_cell_is_a_change_with_both_figures_after_the_new_failures() -> None:
    changes = view_of([WEAKER, *CELLS]).summary.changes
    assert [change.kind for change in changes[:2]] == [ChangeKind.NEWLY_FAILED, ChangeKind.WEAKER]
    assert changes[1].text.replace("\xa0", " ") == (
        "weaker: 293 of 450 requests failed, usually 37 of 200; the longest wait was 30 s, usually 8 s; "
        "the recovery took 25 s, usually 0.5 s"
    )


@pytest.mark.parametrize(
    ("earlier", "present", "text"),
    [
        (CellOutcome.DEGRADED, CellOutcome.UNKNOWN, None),
        (CellOutcome.UNKNOWN, CellOutcome.NOT_RECOVERED, None),
        (CellOutcome.DEGRADED, CellOutcome.NOT_RECOVERED, "failed again, and no longer recovers"),
        (CellOutcome.NOT_RECOVERED, CellOutcome.DEGRADED, "failed again, but now recovers"),
    ],
)
def test_a_second_failure_is_a_change_only_in_its_recovery(
    earlier: CellOutcome, present: CellOutcome, text: str | None
) -> None:
    view = view_of([failed("a-b-slow", 1, outcome=present, earlier=replace(HAD_FAILED, outcome=earlier))])
    assert [change.text.partition(";")[0] for change in view.summary.changes] == ([text] if text else [])


@pytest.mark.parametrize("harm", Harm)
def test_a_failure_without_grounds_has_a_sentence_and_advice(harm: Harm) -> None:
    bare = replace(failed("a-b-slow", 1, observed_harm=harm), explanation=None)
    (weakness,) = view_of([bare]).summary.weaknesses
    assert bare.status is CellStatus.FAILED
    assert all((weakness.title, weakness.action, weakness.impact, weakness.evidence, weakness.fix))


@pytest.mark.parametrize("finding", CellFinding)
def test_the_advice_for_a_planned_cell_names_no_file_of_its_own(finding: CellFinding) -> None:
    unclear = cell("a-b-failover", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE, finding=finding)
    remark = matrix_text.remark_on(replace(unclear, task="t"), is_planned=True)
    assert remark is None or not any(word in remark.advice for word in ("a-b-failover", "--force", "raise `"))


def test_gaps_are_closed_in_the_file_of_a_planned_suite() -> None:
    assert all("suite's file" in gap for gap in summary_text.describe_gaps(WEEKLY_RUN))
    assert "suite's file" not in " ".join(summary_text.describe_gaps(replace(WEEKLY_RUN, covers_system=False)))


def test_a_line_break_in_a_name_stays_on_its_line() -> None:
    table = matrix_text.build_table([recovered("a\nb-c\u2028-slow", has_unchecked_work=True)])
    assert table.rows[0][0] == r"a\nb → c\u2028"
    assert all(len(note.splitlines()) == 1 for note in table.notes)


@pytest.mark.parametrize("form", FORMATS)
def test_a_matrix_of_two_thousand_cells_renders_quickly(form: str) -> None:
    cells = [
        replace(
            each,
            experiment=f"{each.experiment}{copy}",
            position=replace(each.position, service=f"s{copy}-{each.position.service}"),
        )
        for copy in range(72)
        for each in CELLS
    ]
    started = time.process_time()
    assert "s71" in render_suite_run(view_of(cells), form)
    assert time.process_time() - started < 2
