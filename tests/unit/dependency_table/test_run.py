"""Tests of a run of the whole system: its order, what a broken service blocks, acceptances, and changes."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cli.commands.run import run_exit_code
from raftchaos.common.errors import InvalidDocument, Refused
from raftchaos.common.verdict import Verdict
from raftchaos.dependency_table import formats, labels, text
from raftchaos.dependency_table.cells import with_cell
from raftchaos.dependency_table.history_text import history_notes
from raftchaos.dependency_table.run import TableRun, with_repaired
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.reasons.execution import DependencyStayedDown, NoOpenConnection
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.table_cells import CellOutcome, CellPosition, CellStatus, FaultKind, PastResult
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from raftchaos.experiments.validation.loader import Document, load_files, parse_submission, resolve
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.verdicts.assembly.task_views import reason_view
from raftchaos.verdicts.report.junit import MissingReport
from raftchaos.verdicts.results.report import TaskReport
from tests.support.report.dependency_reports import Check, database_report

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


def table_run(*experiments: Document) -> TableRun:
    return TableRun(experiments, experiments)


def broken_report(name: str) -> TaskReport:
    report = database_report(UNAVAILABLE, UNAVAILABLE)
    return changed_report(report, name=name)


def changed_report(report: TaskReport, **task_fields: Any) -> TaskReport:
    """Return a report with other fields in its task, and with the cell that a peer would then judge."""
    task = replace(report.task, **task_fields)
    return with_cell(replace(report, task=task), CellDefinition(*task.name.split("-")))


def test_a_run_shows_the_cell_of_the_report_and_judges_nothing() -> None:
    report = broken_report("api-db-down")
    report = replace(report, cell=replace(report.cell, outcome=CellOutcome.RESUMED, finding=None))
    run = table_run(experiment("api-db-down"), experiment("api-db-slow"))
    run.note_report(report)
    assert run.cells([report])[0] == replace(report.cell, ended_ms=report.task.ended_ms)
    assert not run.is_blocked("api-db-slow")


def test_a_report_without_a_cell_stops_the_run() -> None:
    report = replace(broken_report("api-db-down"), cell=None)
    run = table_run(experiment("api-db-down"), experiment("api-db-slow"))
    with pytest.raises(Refused, match="has no cell"):
        run.note_report(report)
    assert run.cells([report])[0].error == "the peer's report has no cell of the table"


def test_repaired_services_reach_the_cluster() -> None:
    marked = with_repaired(experiment("api-db-slow"), ["api", "shop/web"])
    assert parse_submission(marked.source_data, "test").repaired_services == ("api", "shop/web")


def test_callers_run_first_and_restarts_last() -> None:
    names = ["api-db-slow", "api-db-restart", "api-db-failover", "web-api-down", "web-api-slow"]
    experiments = [experiment(name) for name in names]
    ordered = [document.name for document in table_run(*experiments).ordered(experiments)]
    assert ordered == ["web-api-down", "web-api-slow", "api-db-slow", "api-db-failover", "api-db-restart"]
    assert table_run(*experiments[:3]).ordered(experiments[:3]) == experiments[:3]


def test_a_broken_service_blocks_itself_and_its_callers_but_no_other() -> None:
    names = [
        "api-db-down",
        "api-db-slow",
        "web-api-down",
        "edge-web-down",
        "api-web-down",
        "mail-db-down",
        "db-s3-down",
    ]
    run = table_run(*map(experiment, names))
    report = broken_report("api-db-down")
    run.note_report(report)
    assert [name for name in names if not run.is_blocked(name)] == ["mail-db-down", "db-s3-down"]
    assert [cell.blocked_by for cell in run.cells([report])] == [None, "api", "api", "api", "api", None, None]
    assert "api may still be broken, so 4 of" in " ".join(text.build_table(run.cells([report])).notes)


@pytest.mark.parametrize(
    ("edited", "repaired", "is_blocked"), [((), (), True), (["api-db-down"], (), True), ((), ["api"], False)]
)
def test_a_resumed_run_skips_a_broken_service_until_it_is_repaired(
    edited: list[str], repaired: list[str], is_blocked: bool
) -> None:
    run = table_run(*map(experiment, ["api-db-down", "api-db-slow", "mail-db-slow"]))
    report = broken_report("api-db-down")
    assert run.adopt([report], edited, repaired) == ([] if edited else [report])
    assert (run.is_blocked("api-db-slow"), run.is_blocked("mail-db-slow")) == (is_blocked, False)


def test_a_repair_need_not_be_stated_twice() -> None:
    run = table_run(*map(experiment, ["api-db-down", "api-db-slow", "api-db-errors"]))
    broken = broken_report("api-db-down")
    later = changed_report(broken, name="api-db-slow", ended_ms=broken.task.ended_ms + 1, verdict=Verdict.PASSED)
    run.adopt([broken, later], (), ())
    assert not run.is_blocked("api-db-errors")


def test_a_dependency_that_stays_down_blocks_all_its_callers() -> None:
    names = ["api-db-restart", "api-mq-restart", "mail-db-restart", "db-s3-restart", "cron-mq-restart"]
    run = table_run(*map(experiment, names))
    report = broken_report("api-db-restart")
    reasons = (reason_view(DependencyStayedDown("db", "restarts")),)
    report = changed_report(report, verdict=Verdict.INCONCLUSIVE, reasons=reasons)
    run.note_report(report)
    cells = run.cells([report])
    assert [cell.blocked_by for cell in cells] == [None, "db", "db", "db", None]
    assert text.remarks(cells)[0].advice.startswith("Check now that db is running")


def test_an_accepted_failure_is_shown_and_does_not_fail_the_run() -> None:
    report = broken_report("api-db-down")
    assert run_exit_code([report.task], table_run(experiment("api-db-down")).cells([report])) == 1
    accepted = experiment("api-db-down", **{ACCEPTED_ANNOTATION: "see\nticket 7"})
    cells = table_run(accepted).cells([report])
    assert run_exit_code([report.task], cells) == 0
    assert labels.cell_label(cells[0]).startswith("~ ")
    assert "is accepted: see ticket 7" in " ".join(text.build_table(cells).notes)
    assert "<failure" not in formats.render(cells, [report], "junit")


def test_an_acceptance_covers_neither_a_failed_revert_nor_what_did_not_run() -> None:
    accepted = experiment("api-db-down", **{ACCEPTED_ANNOTATION: "known"})
    report = broken_report("api-db-down")
    cells = table_run(accepted, experiment("api-db-slow")).cells([report, MissingReport("api-db-slow")])
    assert run_exit_code([report.task], cells) == 4
    report = changed_report(report, status=TaskStatus.REVERT_FAILED)
    assert run_exit_code([report.task], table_run(accepted).cells([report])) != 0


@pytest.mark.parametrize(("status", "exit_code"), [(TaskStatus.COMPLETED, 0), (TaskStatus.CANCELLED, 4)])
def test_an_event_that_does_not_apply_neither_passes_nor_fails_the_run(status: TaskStatus, exit_code: int) -> None:
    report = broken_report("api-db-failover")
    reasons = (reason_view(NoOpenConnection("dead_connections", "silent")),)
    report = changed_report(report, status=status, verdict=Verdict.INCONCLUSIVE, reasons=reasons)
    cells = table_run(experiment("api-db-failover")).cells([report])
    assert run_exit_code([report.task], cells) == exit_code
    assert (cells[0].status is CellStatus.DOES_NOT_APPLY) == (exit_code == 0)
    assert bool(re.search("<failure|<error", formats.render(cells, [report], "junit"))) == (exit_code != 0)


@pytest.mark.parametrize(("other", "has_gaps"), [("api-cache-down", False), ("api-cache-slow", True)])
def test_an_event_without_an_experiment_is_said_to_be_untested(other: str, has_gaps: bool) -> None:
    cells = table_run(experiment("api-db-down"), experiment(other)).cells([])
    assert ("has no experiment" in " ".join(text.build_table(cells).notes)) == has_gaps


def test_a_change_is_marked_and_an_untested_failure_is_recalled() -> None:
    run = table_run(experiment("api-db-down"), experiment("api-db-slow"))
    failing, untested = run.cells([broken_report("api-db-down")])
    failure = PastResult("t", 0, Verdict.FAILED, CellOutcome.NOT_RECOVERED)
    assert not replace(failing, earlier=failure).has_changed
    changed = replace(failing, earlier=PastResult("t", 0, Verdict.PASSED, CellOutcome.SURVIVED))
    assert labels.cell_label(changed).endswith("*")
    notes = history_notes([changed, replace(untested, earlier=failure)])
    assert (
        "* api-db-down has changed: now failed (did not recover); on 1970-01-01 at 00:00 UTC, it passed (survived)."
        in notes
    )
    assert any(note.startswith("api-db-slow was not tested again") for note in notes)


def test_the_stamp_reaches_the_cluster_and_changes_with_the_file() -> None:
    digests = set()
    for document in (experiment("api-db-down"), experiment("api-db-down", **{ACCEPTED_ANNOTATION: "known"})):
        run = table_run(document, experiment("api-db-slow"))
        (resolved,) = resolve(load_files([("stamped.json", json.dumps(run.stamped(document).source_data))]))
        assert resolved.cell is not None
        assert resolved.cell.run_started_ms == run.started_ms
        digests.add(resolved.cell.source_digest)
    assert len(digests) == 2


@pytest.mark.parametrize("reason", [" ", "x" * 1000, True, False, "no"])
def test_an_acceptance_needs_a_reason(reason: object) -> None:
    with pytest.raises(InvalidDocument, match="accepted"):
        experiment("api-db-down", **{ACCEPTED_ANNOTATION: reason})
