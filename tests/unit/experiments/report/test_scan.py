"""Tests of the report of a scan, in every format."""

from __future__ import annotations

import json
from typing import Any

import pytest
from junitparser import JUnitXml
from msgspec.structs import replace

from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import scan_parts
from raftchaos.cli.views.scan_text import TEXT_WIDTH
from raftchaos.experiments.report import render_reports
from raftchaos.experiments.results.scan_report import AcceptedFinding, CaseStatus, ScanReport
from raftchaos.experiments.state.statuses import Verdict
from raftchaos.scan.checks.duplicate_write import WriteRepeated
from raftchaos.scan.checks.timeout import StillWaiting
from raftchaos.scan.checks.wrong_status import MisleadingStatus
from raftchaos.scan.model.cases import Case, Gap, Site
from raftchaos.scan.model.untouched import UntouchedDestination
from raftchaos.scan.results import scan_result as results
from raftchaos.scan.results.scan_result import Dependency, ScanResult
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.support.report.scan_results import DUPLICATE_WRITE, FINDINGS, RESULT, TIMEOUT, finding, untested

FAILED_CASES = [
    Case(each.check, each.site, CaseStatus.FINDING, fingerprints=(each.fingerprint,))
    for each in (TIMEOUT, DUPLICATE_WRITE)
]
TWO_FINDINGS = replace(RESULT, findings=(TIMEOUT, DUPLICATE_WRITE), cases=(*RESULT.cases, *FAILED_CASES))
HOSTILE = "<script>x</script>[red]|`\x1b[2J\n# y"


def terminal_lines(report: ScanReport) -> list[str]:
    return [render_markup(str(part), color=False) for part in scan_parts(report)]


def junit_results(report: ScanReport) -> dict[str, str]:
    (suite,) = JUnitXml.fromstring(render_reports(report, form="junit").encode())
    return {case.name: type(case.result[0]).__name__ if case.result else "Passed" for case in suite}


def test_every_kind_of_evidence_is_worded() -> None:
    texts = {
        reported.fingerprint: reported.text.replace("\xa0", " ") for reported in build_scan_report(RESULT).findings
    }
    assert texts["timeout:redis"] == "GET /cart was still waiting for redis (GET) after 10 s."
    assert len(set(texts.values())) == len(FINDINGS)


def test_a_request_that_is_not_a_method_and_a_path_is_quoted() -> None:
    (reported,) = build_scan_report(
        replace(RESULT, findings=(finding("timeout", "redis", StillWaiting(10), request="notes"),))
    ).findings
    assert reported.text.startswith('"notes" was')


@pytest.mark.parametrize("reason", Gap)
def test_every_reason_for_not_reaching_something_is_worded(reason: Gap) -> None:
    result = replace(RESULT, cases=tuple(untested(reason, "timeout", Site(name)) for name in ("GET /a", "GET /b")))
    (sentence,) = build_scan_report(result).not_tested
    assert "GET /a, GET /b" in sentence


@pytest.mark.parametrize(
    ("result", "accepted", "verdict"),
    [
        (TWO_FINDINGS, [TIMEOUT], Verdict.FAILED),
        (TWO_FINDINGS, [TIMEOUT, DUPLICATE_WRITE], Verdict.PASSED),
        (replace(RESULT, findings=()), [TIMEOUT], Verdict.PASSED),
        (replace(RESULT, findings=(), stopped_by=Gap.OUT_OF_TIME), [], Verdict.INCONCLUSIVE),
        (ScanResult(), [], Verdict.INCONCLUSIVE),
    ],
)
def test_only_new_findings_fail_a_scan(result: ScanResult, accepted: list[results.Finding], verdict: Verdict) -> None:
    report = build_scan_report(result, accepted=[AcceptedFinding(example.fingerprint) for example in accepted])
    assert report.verdict is verdict
    absent = [example.fingerprint for example in accepted if example not in result.findings]
    assert [entry.fingerprint for entry in report.absent_findings] == absent
    for form in ("html", "markdown", "junit"):
        assert report.summary in render_reports(report, form=form)


def test_junit_never_passes_what_was_accepted_or_only_partly_reached() -> None:
    assert junit_results(build_scan_report(TWO_FINDINGS, accepted=[AcceptedFinding(TIMEOUT.fingerprint)])) == {
        "verdict": "Failure",
        "GET /cart at postgresql: timeout": "Passed",
        "GET /cart at redis: timeout": "Skipped",
        "POST /orders at payments: duplicate write": "Failure",
        "POST /orders at postgresql: timeout": "Skipped",
    }


def test_the_json_form_keeps_its_documented_fields() -> None:
    document = json.loads(
        render_reports(with_result(build_scan_report(TWO_FINDINGS, "scan-1"), TWO_FINDINGS), form="json")
    )
    assert (document["formatVersion"], document["taskId"], document["verdict"]) == (2, "scan-1", "failed")
    assert [reported["severity"] for reported in document["findings"]] == ["high", "medium"]
    assert document["findings"][0].keys() == {
        "details",
        "fingerprint",
        "check",
        "severity",
        "title",
        "text",
        "fix",
        "replay",
        "accepted",
    }
    assert [cell["criticality"] for cell in document["matrix"]["rows"][0]["cells"]] == [
        "optional",
        "required",
        "unused",
    ]
    assert document["result"]["findings"][0]["evidence"] == {
        "code": "still_waiting",
        "waitedSeconds": 10,
        "isConnecting": False,
        "gaveUpAfterSeconds": None,
    }


def test_the_terminal_output_fits_80_columns_however_many_dependencies_there_are() -> None:
    many = (*RESULT.dependencies, *(Dependency(f"service-{number}", "http") for number in range(9)))
    for result in (RESULT, replace(RESULT, dependencies=many)):
        lines = terminal_lines(build_scan_report(result))
        assert max(map(len, lines)) <= TEXT_WIDTH
        assert any("GET /cart" in line and "required (503)" in line for line in lines)


def test_text_from_the_service_is_escaped_in_every_format() -> None:
    result = ScanResult(
        dependencies=(Dependency(HOSTILE, "http", HOSTILE, (HOSTILE,)),),
        requests=(replace(RESULT.requests[0], name=HOSTILE),),
        findings=(finding("timeout", HOSTILE, StillWaiting(1), request=HOSTILE, call=HOSTILE),),
        cases=(
            untested(Gap.CALL_NOT_HIT, "recovery", Site(HOSTILE, HOSTILE, HOSTILE)),
            Case("timeout", Site(HOSTILE, HOSTILE), CaseStatus.FINDING, fingerprints=(f"timeout:{HOSTILE}",)),
        ),
        untouched_destinations=(UntouchedDestination(HOSTILE, "remote"),),
    )
    report = build_scan_report(result)
    assert "<script>x" not in render_reports(report, form="html")
    markdown = render_reports(report, form="markdown")
    assert "<script>" not in markdown
    assert "\n# y" not in markdown
    assert len(junit_results(report)) == 3
    lines = terminal_lines(report)
    assert not any("\x1b" in line or "\n" in line for line in lines)
    assert "".join(lines).count("[red]") == "".join(lines).count("<script>")


def test_the_random_ports_of_a_test_command_do_not_hide_a_remote_destination() -> None:
    own_ports = [UntouchedDestination(f"127.0.0.1:{port}", "own_process") for port in range(40_000, 40_020)]
    remote = UntouchedDestination("api.example.com:443", "remote")
    first, second = build_scan_report(
        replace(RESULT, untouched_destinations=(*own_ports, remote))
    ).untouched_destinations
    assert first.startswith(remote.address)
    assert second.startswith(own_ports[0].address)


@pytest.mark.parametrize(
    ("untouched", "gap", "verdict"),
    [
        ("remote", Gap.NOT_CONCURRENT, Verdict.PASSED),
        ("no_proxy", Gap.NOT_CONCURRENT, Verdict.INCONCLUSIVE),
        ("not_redirectable", Gap.NOT_CONCURRENT, Verdict.INCONCLUSIVE),
        ("remote", Gap.FAULT_REFUSED, Verdict.INCONCLUSIVE),
    ],
)
def test_a_dependency_that_missed_its_faults_prevents_a_pass(untouched: str, gap: Gap, verdict: Verdict) -> None:
    result = ScanResult(
        untouched_destinations=(UntouchedDestination("db:5432", untouched),),
        cases=(*RESULT.passed, untested(gap, "isolation", TIMEOUT.site)),
    )
    assert build_scan_report(result).verdict is verdict


def test_the_summary_gives_the_tested_share_and_a_gap_with_a_remedy_comes_first() -> None:
    hidden = [untested(Gap.ENCRYPTED, "duplicate_write", Site(f"POST /{path}", "db", "exchange")) for path in "ab"]
    report = build_scan_report(ScanResult(cases=(*RESULT.cases, *hidden)))
    assert "Tested 2 of 5 cases (40\xa0%)" in report.summary
    assert [sentence.partition(":")[0] for sentence in report.not_tested] == [
        "2 cases of duplicate write for POST /a, POST /b at db (exchange)",
        "1 case of timeout for POST /orders at postgresql (COMMIT)",
    ]


def test_findings_with_different_causes_have_different_titles() -> None:
    statuses = [finding("wrong_status", "redis", MisleadingStatus(status, 200)) for status in (302, 403)]
    writes = [finding("duplicate_write", "payments", WriteRepeated(2), cause=f"POST /{path}") for path in "ab"]
    report = build_scan_report(replace(RESULT, findings=(*statuses, *writes)))
    assert len({reported.title for reported in report.findings}) == 4


ONE_OF_THREE = ScanResult(
    cases=(
        Case("timeout", Site("GET /a"), CaseStatus.PASSED),
        Case("timeout", Site("GET /b"), CaseStatus.NOT_APPLICABLE),
        untested(Gap.ENCRYPTED, "timeout", Site("GET /c")),
        untested(Gap.ENCRYPTED, "timeout", Site("GET /d")),
    )
)


@pytest.mark.parametrize(
    ("result", "options", "verdict"),
    [
        (ONE_OF_THREE, {}, Verdict.INCONCLUSIVE),
        (ONE_OF_THREE, {"min_coverage": 33}, Verdict.PASSED),
        (replace(ONE_OF_THREE, cases=ONE_OF_THREE.cases[:-1]), {}, Verdict.PASSED),
        (replace(ONE_OF_THREE, is_replay=True), {}, Verdict.PASSED),
        (replace(ONE_OF_THREE, selected_trials=("restart",)), {}, Verdict.PASSED),
        (replace(ONE_OF_THREE, findings=(TIMEOUT,)), {}, Verdict.FAILED),
        (
            replace(ONE_OF_THREE, findings=(TIMEOUT,)),
            {"accepted": [AcceptedFinding(TIMEOUT.fingerprint)]},
            Verdict.INCONCLUSIVE,
        ),
    ],
)
def test_a_pass_needs_half_of_the_cases(result: ScanResult, options: dict[str, Any], verdict: Verdict) -> None:
    report = build_scan_report(result, **options)
    assert report.verdict is report.counts.verdict is verdict
    for form in ("html", "markdown", "junit", "json", "sarif"):
        assert ("--min-coverage=33" in render_reports(report, form=form)) is (verdict is Verdict.INCONCLUSIVE)


@pytest.mark.parametrize("reason", [Gap.SHARED_CALL, Gap.SIMILAR_FINDING])
@pytest.mark.parametrize(("min_coverage", "verdict"), [(33, Verdict.PASSED), (34, Verdict.INCONCLUSIVE)])
def test_cases_skipped_after_similar_trials_neither_help_nor_prevent_a_pass(
    reason: Gap, min_coverage: int, verdict: Verdict
) -> None:
    (tested,) = ONE_OF_THREE.tested
    skipped = [untested(reason, tested.check, replace(tested.site, request=f"GET /{number}")) for number in range(7)]
    report = build_scan_report(replace(ONE_OF_THREE, cases=(*ONE_OF_THREE.cases, *skipped)), min_coverage=min_coverage)
    assert report.verdict is verdict
    assert "Tested 1 of 10 cases" in report.summary
    assert "Apart from 7 cases" in report.summary
    assert ("--min-coverage=33" in report.summary) is (verdict is Verdict.INCONCLUSIVE)


def test_a_shared_call_that_no_request_has_tested_counts_against_a_pass() -> None:
    skipped = untested(Gap.SHARED_CALL, "timeout", Site("GET /e", "postgresql", "BEGIN"))
    result = replace(ONE_OF_THREE, cases=(*ONE_OF_THREE.cases, skipped))
    assert build_scan_report(result, min_coverage=33).verdict is Verdict.INCONCLUSIVE
