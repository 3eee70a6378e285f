"""Tests that every format reports the findings of a search, and that each weak spot becomes an experiment."""

from __future__ import annotations

import json

import pytest
from junitparser import JUnitXml
from msgspec.structs import replace

from raftchaos.cli.views.output import as_yaml
from raftchaos.cli.views.progress import LineDisplay
from raftchaos.errors import NotFound, UsageError
from raftchaos.mcp.answers import Task
from raftchaos.model.api.report import TaskReport
from raftchaos.model.explore.findings import (
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    LoadAmplification,
    ProxyReach,
    UndecidedReason,
)
from raftchaos.model.loader import load_documents, resolve
from raftchaos.model.state.resolved import ProbePhase, ResolvedOrchestration
from raftchaos.model.state.statuses import TaskStatus
from raftchaos.report import render_reports
from raftchaos.report.regression import regression_experiment
from raftchaos.report.weak_spots import summary_lines
from tests.support.html import HOSTILE_TEXT, ParsedHtml
from tests.support.report import experiment_reports
from tests.support.report.exploration_reports import (
    CATALOGUE_DOWN,
    EXPLORATION_DOCUMENT,
    FINDINGS,
    PRICES_DOWN,
    STOCK_DOWN,
    exploration_report,
)


def summary_text(report: TaskReport) -> str:
    assert report.search is not None
    return "\n".join(summary_lines(report.search)).replace("\N{NO-BREAK SPACE}", " ")


@pytest.mark.parametrize(
    "expected",
    [
        "4 new weak spots in 11 min; 16 500 of 330 000 requests took part, and 143 failed or took too long with",
        "1: stock down breaks GET /checkout (with it: 18 of 19 failed | without it: 0 of 19)",
        "(both: 18 of 19 failed | only prices down: 0 of 19 | only catalogue down: 0 of 19)",
        "too slow (both: 18 of 19 late or failed, median 1.4 s | only prices slow: 0 of 19, 700 ms",
        "(all three: 18 of 19 failed | without prices down: 0 of 19 | without stock slow: 0 of 19",
        "1 failed request to stock becomes 9;",
        "stock slow: waits pile up: 14 times as many",
        "mail: not searched, as the header is dropped",
        "held: 1 single fault and 1 pair: less than 10 %",
        "too few requests used them: prices slow + stock slow (31 requests); send more",
        "looks like an error: catalogue down + stock slow (500 requests)",
        # Without mail there are 8 faults, of which 2 are settled. The 7 that break nothing form 21 pairs, of which 3
        # share a proxy and 6 are settled.
        "not settled: 6 single faults and 12 pairs: catalogue slow + stock slow, ",
        "never used by one request: 1 pair: prices down + catalogue slow",
        "known, and not tried: mail slow",
        "at most 5 %",
    ],
)
def test_the_summary_contains_each_finding(expected: str) -> None:
    assert expected in summary_text(exploration_report())


@pytest.mark.parametrize("propagation", HeaderPropagation)
def test_a_proxy_is_named_unless_its_faults_reach_requests(propagation: HeaderPropagation) -> None:
    text = summary_text(
        exploration_report(
            Findings(reach=(ProxyReach("mail", propagation, 9, 0), ProxyReach("redis", propagation, 9, 0)))
        )
    )
    assert ("\nmail" in text) == (propagation is not HeaderPropagation.ARRIVES)
    assert ("redis: " in text) == (propagation is HeaderPropagation.UNUSED), "its faults are global"
    assert "at most 5 %" not in text, "nothing was proved"


@pytest.mark.parametrize("reason", UndecidedReason)
def test_an_undecided_set_comes_with_advice(reason: UndecidedReason) -> None:
    search = exploration_report(
        Findings(cells=(FaultSetResult((PRICES_DOWN,), FaultSetState.UNDECIDED, 500, 30, reason),))
    ).search
    assert search is not None
    assert "prices down (30 of 500 failed)" in search.others[0].text
    assert search.others[0].advice


def test_an_undecided_fault_is_named_before_the_pairs_that_it_leaves_undecided() -> None:
    pairs = [
        FaultSetResult((other, STOCK_DOWN), FaultSetState.UNDECIDED, 0, 0, UndecidedReason.ERROR_TEXT)
        for other in range(STOCK_DOWN)
    ]
    cells = (*pairs, FaultSetResult((STOCK_DOWN,), FaultSetState.UNDECIDED, 40, 0, UndecidedReason.ERROR_TEXT))
    assert "looks like an error: stock down (40 requests), " in summary_text(exploration_report(Findings(cells=cells)))


def test_only_the_worst_load_amplifications_are_detailed() -> None:
    text = summary_text(
        exploration_report(
            Findings(strains=tuple(LoadAmplification(index, 1.0, 1.0, 3.0 + index) for index in range(6)))
        )
    )
    assert text.count("waits pile up") == 4
    assert text.splitlines()[1].startswith("stock slow: waits pile up: 8 times")
    assert "catalogue down, prices slow, prices down: waits pile up, too, up to 5 times" in text


def test_a_fallback_is_not_reported_as_never_used() -> None:
    sets = (CATALOGUE_DOWN,), (CATALOGUE_DOWN, STOCK_DOWN), (PRICES_DOWN, STOCK_DOWN)
    text = summary_text(
        exploration_report(
            Findings(cells=tuple(FaultSetResult(fault_set, FaultSetState.NEVER_TOGETHER, 0, 0) for fault_set in sets))
        )
    )
    assert "not reached without another fault: catalogue down; also 1 pair with it\n" in text
    assert "never used by one request: 1 pair: prices down + stock down\n" in text


def test_a_search_says_at_once_that_it_no_longer_waits_for_requests() -> None:
    lines: list[str] = []
    display = LineDisplay(lines.append)
    for findings in (Findings(), Findings(seconds=1.0, requests=30)):
        display.update(replace(exploration_report(findings).task, status=TaskStatus.RUNNING))
    assert lines[-2].startswith("waiting for requests")
    assert "settled" in lines[-1]


def test_a_look_only_report_previews_the_search() -> None:
    apart = (FaultSetResult((CATALOGUE_DOWN, STOCK_DOWN), FaultSetState.NEVER_TOGETHER, 0, 0),)
    together = (
        FaultSetResult((PRICES_DOWN, other), FaultSetState.OPEN, 40, 0) for other in (CATALOGUE_DOWN, STOCK_DOWN)
    )
    look_only_document = EXPLORATION_DOCUMENT + "    lookOnly: true\n"
    assert summary_text(
        exploration_report(replace(FINDINGS, weak_spots=(), cells=(*apart, *together)), look_only_document)
    ).splitlines()[2:] == [
        "the header `baggage` arrives at: prices, catalogue, stock",
        "faults for all requests, one at a time, at: redis",
        "one request uses prices together with: catalogue, stock",
        "not used together while nothing fails: catalogue + stock",
        "the search will take: about 3 min",
    ]
    assert "no request reached the entry proxy" in summary_text(
        exploration_report(Findings(seconds=60.0), look_only_document)
    )


def test_a_search_without_requests_says_so() -> None:
    assert summary_text(exploration_report(Findings(seconds=5.0))).startswith(
        "no new weak spot in 5 s; no request took part\n"
    )


def test_dropped_results_are_not_reported_as_unsettled() -> None:
    task = exploration_report(replace(FINDINGS, cells=())).task
    assert "not settled" in str(Task.from_view(task).findings)
    assert "not settled" not in str(Task.from_view(replace(task, shed=("cells",))).findings)


def test_every_format_shows_the_findings_as_escaped_text() -> None:
    report = exploration_report(
        replace(FINDINGS, weak_spots=(replace(FINDINGS.weak_spots[1], endpoints=(HOSTILE_TEXT,)),))
    )
    page = ParsedHtml(render_reports(report, form="html"))
    assert f"prices down + catalogue down breaks {HOSTILE_TEXT}" in page.text
    assert "--experiment 1" in page.text
    assert "1. **prices down + catalogue down** breaks \\</script\\>" in render_reports(report, form="markdown")
    assert json.loads(render_reports(report, form="json"))["search"]["weakSpots"][0]["number"] == 1
    assert "weak spot 1: prices down + catalogue down" in Task.from_view(report.task).findings[1]


def test_junit_has_a_case_for_each_finding() -> None:
    (suite,) = JUnitXml.fromstring(render_reports(exploration_report(), form="junit").encode())
    failed = [case.name for case in suite if case.classname.endswith(".weak spots") and case.is_failure]
    assert (len(failed), failed[1]) == (4, "prices down + catalogue down")
    assert {"mail", "undecided", "not settled"} <= {case.name for case in suite if case.is_skipped}
    assert "held" in {case.name for case in suite if case.is_passed}


def test_each_weak_spot_is_printed_once_when_it_is_found() -> None:
    lines: list[str] = []
    display = LineDisplay(lines.append)
    for count in (0, 1, 1, 3):
        task = exploration_report(replace(FINDINGS, weak_spots=FINDINGS.weak_spots[:count])).task
        display.update(replace(task, status=TaskStatus.RUNNING))
    assert [line[:11] for line in lines if line.startswith("weak")] == ["weak spot 1", "weak spot 2", "weak spot 3"]
    assert len([line for line in lines if "settled" in line]) == 1


def resolve_regression(number: int, document: str = EXPLORATION_DOCUMENT) -> ResolvedOrchestration:
    regression = regression_experiment(exploration_report(document=document), number)
    (experiment,) = resolve(load_documents(as_yaml([regression.document]), "again.yaml"))
    return experiment


@pytest.mark.parametrize("number", [1, 2, 3, 4])
def test_the_experiment_of_a_weak_spot_has_its_faults_and_watches_customers(number: int) -> None:
    experiment = resolve_regression(number)
    exploration = exploration_report().task.exploration
    assert exploration is not None
    faults = [exploration.candidates[index] for index in FINDINGS.weak_spots[number - 1].faults]
    (step,) = experiment.steps
    (probe,) = (probe for probe in experiment.steady_state if not probe.is_recovery_check)
    for fault, candidate in zip(step.faults, faults, strict=True):
        assert (fault.type, fault.parameters["proxy"]) == (candidate.type, [candidate.proxy])
        assert candidate.parameters.items() <= fault.parameters.items()
    assert probe.during == tuple(ProbePhase)
    assert (probe.expect["errorShareBelow"], probe.expect["latency"]["belowMs"]) == (0.01, 1000)


def test_the_experiment_keeps_the_other_settings_of_the_search() -> None:
    document = EXPLORATION_DOCUMENT.replace(
        "  explore:",
        """\
    - {name: all, type: traffic, expect: {errorShareBelow: 0.1}}
    - {name: up, type: tcp, parameters: {address: "db:1"}, from: {selector: {a: b}}, timeoutSeconds: 3}
  environment: prod
  targetNodes: {names: [node-1], onNoTargets: skip}
  recoverWithinSeconds: 9
  hooks: [{name: note, at: [end], type: http, parameters: {url: "http://log/"}, timeoutSeconds: 1}]
  safety: {maxNodes: 1, requireApproval: true}
  explore:""",
    )
    (search,) = resolve(load_documents(document, "search.yaml"))
    experiment = resolve_regression(1, document)
    for name in ("load", "environment", "targets", "on_no_targets", "recover_within_seconds", "hooks", "limits"):
        assert getattr(experiment, name) == getattr(search, name), name
    assert experiment.require_approval
    *probes, load_check = experiment.steady_state
    assert load_check.is_recovery_check
    assert tuple(probes[1:]) == search.steady_state[1:]
    assert ProbePhase.CHAOS not in experiment.steady_state[1].during, (
        "it counts the injected errors, so it could never pass"
    )


def test_an_experiment_says_that_it_lacks_secrets() -> None:
    regression = regression_experiment(
        exploration_report(document=EXPLORATION_DOCUMENT.replace("/checkout", "/checkout?key=sesame")), 1
    )
    assert (regression.needs_secrets, "sesame" in str(regression)) == (True, False)
    assert not regression_experiment(exploration_report(), 1).needs_secrets


def test_only_a_found_weak_spot_has_an_experiment() -> None:
    with pytest.raises(NotFound, match="no weak spot 5: it has found 4"):
        regression_experiment(exploration_report(), 5)
    with pytest.raises(UsageError, match="not a search"):
        regression_experiment(experiment_reports.failed_report(), 1)
