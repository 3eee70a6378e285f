"""Tests of the dependency matrix: its cells, its wording and its reports."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.explanation import AnyReason
from raftchaos.experiments.reasons.observations import FailedChecks, OutageTooLong
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect, RedirectErrorsIgnored
from raftchaos.experiments.report.junit import MissingReport
from raftchaos.experiments.report.matrix import formats, text
from raftchaos.experiments.report.matrix.cells import build_matrix, judge_cell
from raftchaos.experiments.results.dependency_matrix import CellFinding, CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.results.report import ProbeState, TaskReport
from raftchaos.experiments.state.statuses import ReasonCategory
from raftchaos.peer.api.task_views import reason_view
from raftchaos.probes.results.probe_failures import ProbeFailure, ResponseTimeout, UnexpectedStatus
from raftchaos.probes.spec.resolved import SourcePolicy
from tests.support.report.dependency_reports import Check, database_report

DOWN = CellPosition("shop", "db", FaultKind.DOWN)
CUT_OFF = CellPosition("shop", None, FaultKind.DOWN)
UNAVAILABLE = UnexpectedStatus(503, ("2xx",))
BROKEN = database_report(Check(UNAVAILABLE), Check(UNAVAILABLE))


def recovered(verdict: Verdict, failure: ProbeFailure | None) -> TaskReport:
    report = database_report(Check(failure))
    assert report.task.service is not None
    service = replace(report.task.service, time_to_recovery_ms=0)
    return replace(report, task=replace(report.task, verdict=verdict, service=service))


@pytest.mark.parametrize(
    ("verdict", "failure", "outcome", "finding"),
    [
        (Verdict.PASSED, None, CellOutcome.SURVIVED, None),
        (Verdict.PASSED, UNAVAILABLE, CellOutcome.DEGRADED, None),
        (Verdict.FAILED, UNAVAILABLE, CellOutcome.DEGRADED, CellFinding.REQUESTS_FAILED),
        (Verdict.FAILED, ResponseTimeout(10), CellOutcome.DEGRADED, CellFinding.WAITED_TOO_LONG),
        (Verdict.INCONCLUSIVE, None, CellOutcome.NOT_TESTED, CellFinding.INCONCLUSIVE),
    ],
)
def test_a_cell_follows_from_the_verdict_and_the_checks(
    verdict: Verdict, failure: ProbeFailure | None, outcome: CellOutcome, finding: CellFinding | None
) -> None:
    cell = judge_cell(DOWN, recovered(verdict, failure))
    assert (cell.outcome, cell.finding, cell.is_service_broken) == (outcome, finding, False)
    assert (text.remark_on(cell) is None) == (verdict is Verdict.PASSED)


def test_a_service_is_broken_if_it_has_not_recovered_or_was_never_healthy() -> None:
    assert judge_cell(DOWN, BROKEN).is_service_broken
    task = replace(BROKEN.task, verdict=Verdict.INCONCLUSIVE, reason_category=ReasonCategory.UNHEALTHY_BASELINE)
    cell = judge_cell(DOWN, replace(BROKEN, task=task))
    assert (cell.outcome, cell.is_service_broken) == (CellOutcome.NOT_TESTED, True)


def test_neither_survival_nor_recovery_is_claimed_without_evidence() -> None:
    report = recovered(Verdict.PASSED, None)
    unwatched = replace(report, probes=(replace(report.probes[0], states=()),))
    assert judge_cell(DOWN, unwatched).outcome is CellOutcome.NOT_TESTED
    assert judge_cell(DOWN, database_report(Check(UNAVAILABLE))).outcome is CellOutcome.NOT_TESTED


def test_an_instance_that_degrades_counts_unless_it_was_cut_off() -> None:
    report = recovered(Verdict.PASSED, None)
    assert report.experiment is not None
    definition = replace(report.experiment.steady_state[0], name="instance", source_nodes=SourcePolicy.TARGETS)
    results = replace(recovered(Verdict.PASSED, UNAVAILABLE).probes[0], name="instance")
    experiment = replace(report.experiment, steady_state=(*report.experiment.steady_state, definition))
    report = replace(report, experiment=experiment, probes=(*report.probes, results))
    assert judge_cell(DOWN, report).finding is CellFinding.ONLY_INSTANCE_DEGRADED
    assert judge_cell(CUT_OFF, report).outcome is CellOutcome.SURVIVED
    unwatched = replace(report, probes=(report.probes[0], replace(results, states=())))
    assert judge_cell(DOWN, unwatched).outcome is CellOutcome.NOT_TESTED


def with_reason(report: TaskReport, reason: AnyReason) -> TaskReport:
    return replace(report, task=replace(report.task, reasons=(reason_view(reason),)))


@pytest.mark.parametrize("at_end", [False, True])
def test_a_service_is_broken_by_a_switch_unless_it_recovered_late(at_end: bool) -> None:
    report = recovered(Verdict.FAILED, None) if at_end else BROKEN
    outage = OutageTooLong(FailedChecks("issues", 6, 6, UNAVAILABLE), 6000)
    broken = judge_cell(DOWN, with_reason(report, NotRecoveredFromRedirect(at_end, 60, outage)))
    assert (broken.outcome, broken.is_service_broken) == (CellOutcome.NOT_RECOVERED, True)
    late = judge_cell(DOWN, with_reason(report, NotRecoveredFromRedirect(at_end, 60)))
    assert (late.outcome, late.is_service_broken) == (CellOutcome.DEGRADED, False)


@pytest.mark.parametrize(("failure", "outcome"), [(None, CellOutcome.SURVIVED), (UNAVAILABLE, CellOutcome.DEGRADED)])
def test_errors_at_the_end_of_a_redirect_do_not_count(failure: ProbeFailure | None, outcome: CellOutcome) -> None:
    report = with_reason(recovered(Verdict.PASSED, failure), RedirectErrorsIgnored(at_start=0, at_end=1))
    probe = replace(report.probes[0], states=(*report.probes[0].states, ProbeState.BAD, ProbeState.OK))
    assert judge_cell(DOWN, replace(report, probes=(probe,))).outcome is outcome


def test_the_table_mentions_the_errors_of_a_redirect() -> None:
    report = recovered(Verdict.PASSED, None)
    disturbed = with_reason(report, RedirectErrorsIgnored(at_start=4, at_end=5))
    cells = [judge_cell(DOWN, report), judge_cell(replace(DOWN, fault=FaultKind.ERRORS), disturbed)]
    assert "did not count: db errors." in " ".join(text.matrix_table(cells).notes)


def test_the_table_shows_what_was_not_tested() -> None:
    table = text.matrix_table(build_matrix({"later": CUT_OFF, BROKEN.task.name: DOWN}, [BROKEN]))
    assert table.rows == [
        ["shop → db", "✗ did not recover"],
        ["shop: one instance", "not tested"],
    ]
    assert "because shop was still broken" in " ".join(table.notes)


@pytest.mark.parametrize("form", ["html", "markdown", "junit"])
def test_each_report_has_the_cells_and_the_advice(form: str) -> None:
    cells = build_matrix({BROKEN.task.name: replace(DOWN, dependency="<db>"), "later": CUT_OFF}, [BROKEN])
    document = formats.render(cells, [BROKEN, MissingReport("later")], form)
    for expected in ("did not recover", "not tested", "Restart shop", "discard broken connections"):
        assert expected in document
    assert "<db>" not in document


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_the_report_has_the_details_of_each_experiment(form: str) -> None:
    document = formats.render(build_matrix({BROKEN.task.name: DOWN}, [BROKEN]), [BROKEN], form)
    for expected in (f"{BROKEN.task.name}: failed", "Why it failed", "Calls through the proxies", BROKEN.task.id):
        assert expected in document


def test_annotations_give_the_position() -> None:
    assert [CellPosition.from_annotations(position.to_annotations()) for position in (DOWN, CUT_OFF)] == [DOWN, CUT_OFF]
    assert CellPosition.from_annotations({"owner": "ann"}) is None
    with pytest.raises(UsageError, match="slow, errors, short-outage"):
        CellPosition.from_annotations({"raftchaos.io/service": "shop"})
