"""Tests of a judged cell with its acceptance and its earlier result, and of the exit code that it gives."""

import json
import re
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.matrix import CellView, Matrix
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellOutcome,
    CellPosition,
    CellStatus,
    FaultKind,
    MatrixCell,
    PastResult,
)
from raftchaos.experiments.files.submission import with_repaired
from raftchaos.experiments.reasons.execution import DependencyStayedDown, NoOpenConnection
from raftchaos.experiments.statuses import TaskStatus, exit_code
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION, acceptance_in
from raftchaos.experiments.validation.loader import Document, load_files, parse_submission
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.suites.report import formats, labels, matrix_text
from raftchaos.suites.report.history_text import history_notes
from raftchaos.suites.report.single_cell import single_cell, single_cell_notes
from raftchaos.suites.runs.outcome import cell_exit_code
from raftchaos.verdicts.assembly.task_views import reason_view
from raftchaos.verdicts.results.report import TaskReport
from tests.support.report.dependency_reports import Check, database_report
from tests.support.report.judged_cells import shown_cell
from tests.support.report.suite_runs import view_of

UNAVAILABLE = Check(UnexpectedStatus(503, ("2xx",)))


def experiment(name: str, **annotations: Any) -> Document:
    """Return an experiment whose name has the form SERVICE-DEPENDENCY-FAULT."""
    service, dependency, fault = name.split("-")
    position = CellPosition(service, dependency, FaultKind(fault))
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": name, "annotations": {**position.to_annotations(), **annotations}},
        "spec": {"steps": [{"name": "down", "scenario": "http_error", "durationSeconds": 1}]},
    }
    return load_files([(f"{name}.json", json.dumps(document))])[0]


def cell_of(report: TaskReport, acceptance: str | None = None) -> MatrixCell:
    cell = single_cell(report, acceptance, Matrix(cells=(), running=()))
    assert cell is not None
    return cell


def untested(name: str) -> MatrixCell:
    service, dependency, fault = name.split("-")
    position = CellPosition(service, dependency, FaultKind(fault))
    return MatrixCell(position=position, experiment=name, outcome=CellOutcome.NOT_TESTED)


def exit_code_of(report: TaskReport, acceptance: str | None = None) -> int:
    return cell_exit_code(cell_of(report, acceptance), exit_code(report.task.status, report.task.verdict))


def junit_of(cell: MatrixCell, report: TaskReport) -> str:
    return formats.render_suite_run(view_of([cell]), "junit", [report])


def broken_report(name: str) -> TaskReport:
    report = database_report(UNAVAILABLE, UNAVAILABLE)
    return changed_report(report, name=name)


def changed_report(report: TaskReport, **task_fields: Any) -> TaskReport:
    """Return a report with other fields in its task, and with the cell that a peer would then judge."""
    task = replace(report.task, **task_fields)
    service, dependency, fault = task.name.split("-")
    report = replace(report, task=task)
    return replace(report, cell=shown_cell(CellPosition(service, dependency, FaultKind(fault)), report))


def test_the_cell_is_that_of_the_report() -> None:
    report = broken_report("api-db-down")
    report = replace(report, cell=replace(report.cell, outcome=CellOutcome.RESUMED, finding=None))
    assert cell_of(report) == replace(report.cell, ended_ms=report.task.ended_ms)
    assert single_cell(replace(report, cell=None), None, Matrix(cells=(), running=())) is None


@pytest.mark.parametrize("is_recorded", [False, True])
def test_the_earlier_result_is_never_the_tasks_own(is_recorded: bool) -> None:
    report = broken_report("api-db-down")
    earlier = PastResult("t", 0, Verdict.PASSED, CellOutcome.SURVIVED)
    own = PastResult(report.task.id, report.task.ended_ms, Verdict.FAILED, CellOutcome.NOT_RECOVERED)
    stored = CellView(
        position=report.cell.position,
        experiment=report.task.name,
        environment=None,
        namespace=None,
        task=report.task.id,
        acceptance=None,
        latest=own if is_recorded else earlier,
        conclusive=own if is_recorded else earlier,
        previous=earlier if is_recorded else None,
        failing_since_ms=None,
        run_started_ms=None,
        source_digest=None,
    )
    assert single_cell(report, None, Matrix(cells=(stored,), running=())).earlier == earlier


def test_repaired_services_reach_the_cluster() -> None:
    marked = with_repaired(experiment("api-db-slow"), ["api", "shop/web"])
    assert parse_submission(marked.source_data, "test").repaired_services == ("api", "shop/web")


def test_a_blocked_cell_names_the_broken_service() -> None:
    cells = [cell_of(broken_report("api-db-down")), replace(untested("api-db-slow"), blocked_by="api")]
    assert "api may still be broken, so 1 test" in " ".join(matrix_text.build_table(cells).notes)


def test_a_dependency_that_stays_down_is_the_broken_service() -> None:
    reasons = (reason_view(DependencyStayedDown("db", "restarts")),)
    cell = cell_of(changed_report(broken_report("api-db-restart"), verdict=Verdict.INCONCLUSIVE, reasons=reasons))
    assert cell.broken_service == "db"
    assert matrix_text.remarks([cell])[0].advice.startswith("Check now that db is running")


def test_an_accepted_failure_is_shown_and_fails_the_run_only_while_its_service_is_broken() -> None:
    report = broken_report("api-db-down")
    assert (exit_code_of(report), exit_code_of(report, "known")) == (1, 1)
    assert cell_exit_code(cell_of(report, "known"), 1, is_repaired=True) == 0
    cell = cell_of(report, acceptance_in({ACCEPTED_ANNOTATION: "see\nticket 7"}))
    assert labels.cell_label(cell).startswith("~ ")
    assert "is accepted: see ticket 7" in " ".join(matrix_text.build_table([cell]).notes)
    assert "<failure" not in junit_of(cell, report)


def test_an_acceptance_does_not_cover_a_failed_revert() -> None:
    assert exit_code_of(changed_report(broken_report("api-db-down"), status=TaskStatus.REVERT_FAILED), "known") != 0


@pytest.mark.parametrize(("status", "code"), [(TaskStatus.COMPLETED, 0), (TaskStatus.CANCELLED, 4)])
def test_an_event_that_does_not_apply_neither_passes_nor_fails_the_run(status: TaskStatus, code: int) -> None:
    report = broken_report("api-db-failover")
    reasons = (reason_view(NoOpenConnection("dead_connections", "silent")),)
    report = changed_report(report, status=status, verdict=Verdict.INCONCLUSIVE, reasons=reasons)
    assert exit_code_of(report) == code
    assert (cell_of(report).status is CellStatus.DOES_NOT_APPLY) == (code == 0)
    assert bool(re.search("<failure|<error", junit_of(cell_of(report), report))) == (code != 0)


@pytest.mark.parametrize(("other", "has_gaps"), [("api-cache-down", False), ("api-cache-slow", True)])
def test_an_event_without_an_experiment_is_said_to_be_untested(other: str, has_gaps: bool) -> None:
    cells = [untested("api-db-down"), untested(other)]
    assert ("has no experiment" in " ".join(matrix_text.build_table(cells).notes)) == has_gaps


def test_a_change_is_marked_and_an_untested_failure_is_recalled() -> None:
    failing = cell_of(broken_report("api-db-down"))
    failure = PastResult("t", 0, Verdict.FAILED, CellOutcome.NOT_RECOVERED)
    assert not replace(failing, earlier=failure).has_changed
    changed = replace(failing, earlier=PastResult("t", 0, Verdict.PASSED, CellOutcome.SURVIVED))
    assert labels.cell_label(changed).endswith("*")
    notes = history_notes([changed, replace(untested("api-db-slow"), earlier=failure)])
    assert (
        "* api-db-down has changed: now failed (did not recover); on 1970-01-01 at 00:00 UTC, it passed (survived)."
        in notes
    )
    assert any(note.startswith("api-db-slow was not tested again") for note in notes)


@pytest.mark.parametrize("reason", [" ", "x" * 1000, True, False, "no"])
def test_an_acceptance_needs_a_reason(reason: object) -> None:
    with pytest.raises(InvalidDocument, match="accepted"):
        experiment("api-db-down", **{ACCEPTED_ANNOTATION: reason})


def test_a_suspicion_in_a_single_cell_comes_with_the_way_to_settle_it() -> None:
    passed = MatrixCell(
        position=CellPosition("shop", "db", FaultKind.SHORT_OUTAGE),
        experiment="shop-db-short-outage",
        outcome=CellOutcome.SURVIVED,
        verdict=Verdict.PASSED,
    )
    assert single_cell_notes(passed) == []
    suspected = replace(
        passed, outcome=CellOutcome("couldNotTell"), finding=CellFinding.WORK_NOT_SEEN, verdict=Verdict.INCONCLUSIVE
    )
    remark, way = single_cell_notes(suspected)
    assert remark.endswith("Check that shop still does its work.")
    assert "never followed by a restart" in way
