"""Tests of the report of a scan, in every format."""

from __future__ import annotations

import json
from typing import get_args

import pytest
from junitparser import JUnitXml
from msgspec.structs import replace

from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import TEXT_WIDTH, scan_display, scan_parts
from raftchaos.model.api.scan_report import AcceptedFinding, ScanReport
from raftchaos.model.scan import progress, results
from raftchaos.model.scan.results import CheckName, Dependency, NotReached, NotReachedReason, ScanResult
from raftchaos.model.state.statuses import Verdict
from raftchaos.report import render_reports
from raftchaos.report.scan.libraries import client_advice
from raftchaos.report.scan.summary import build_scan_report
from tests.support.report.scan_results import DUPLICATE_WRITE, FINDINGS, RESULT, TIMEOUT, finding

TWO_FINDINGS = replace(RESULT, findings=(TIMEOUT, DUPLICATE_WRITE))
HOSTILE = "<script>x</script>[red]|`\x1b[2J\n# y"


def terminal_lines(report: ScanReport) -> list[str]:
    return [render_markup(str(part), color=False) for part in scan_parts(report)]


def junit_results(report: ScanReport) -> dict[str, str]:
    (suite,) = JUnitXml.fromstring(render_reports(report, form="junit").encode())
    return {case.name: type(case.result[0]).__name__ if case.result else "Passed" for case in suite}


def test_every_kind_of_evidence_is_worded() -> None:
    assert {type(example.evidence) for example in FINDINGS} == set(get_args(results.Evidence)) - {results.FailedTrials}
    texts = {
        reported.fingerprint: reported.text.replace("\xa0", " ") for reported in build_scan_report(RESULT).findings
    }
    assert texts["timeout:redis"] == "GET /cart was still waiting for redis (GET) after 10 s."
    assert len(set(texts.values())) == len(FINDINGS)


def test_a_request_that_is_not_a_method_and_a_path_is_quoted() -> None:
    (reported,) = build_scan_report(replace(RESULT, findings=(replace(TIMEOUT, requests=("notes",)),))).findings
    assert reported.text.startswith('"notes" was')


@pytest.mark.parametrize("reason", NotReachedReason)
def test_every_reason_for_not_reaching_something_is_worded(reason: NotReachedReason) -> None:
    result = replace(RESULT, not_reached=(NotReached(reason, request="GET /a"), NotReached(reason, request="GET /b")))
    (sentence,) = build_scan_report(result).not_reached
    assert "GET /a, GET /b" in sentence


@pytest.mark.parametrize(
    ("result", "accepted", "verdict"),
    [
        (TWO_FINDINGS, [TIMEOUT], Verdict.FAILED),
        (TWO_FINDINGS, [TIMEOUT, DUPLICATE_WRITE], Verdict.PASSED),
        (replace(RESULT, findings=()), [TIMEOUT], Verdict.PASSED),
        (replace(RESULT, findings=(), stopped_by=NotReachedReason.OUT_OF_TIME), [], Verdict.INCONCLUSIVE),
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


@pytest.mark.parametrize(
    ("protocol", "library", "setting"),
    [
        ("redis", "redis-py 6.1.0", "`socket_timeout`"),
        ("redis", "go-redis(,go1.22.1) 9.5.1", "`ReadTimeout`"),
        ("postgresql", "PostgreSQL JDBC Driver", "pgjdbc"),
        ("postgresql", "", "deadline"),
        ("mysql", "MySQL Connector/J 8.4.0", "Connector/J"),
        ("http", "Stripe/v1 PythonBindings/11.0.0", "RequestsClient"),
        ("http", "Python/3.11 aiohttp/3.12", "ClientTimeout"),
        ("http", "python-urllib3/2.2", "PoolManager"),
        ("http", "Python-urllib/3.11", "urlopen"),
        ("http", "node", "AbortSignal"),
    ],
)
def test_the_fix_names_the_setting_of_the_client_library(protocol: str, library: str, setting: str) -> None:
    assert setting in client_advice(Dependency("server", protocol, library)).timeout


def test_junit_never_passes_what_was_accepted_or_only_partly_reached() -> None:
    assert junit_results(build_scan_report(TWO_FINDINGS, accepted=[AcceptedFinding(TIMEOUT.fingerprint)])) == {
        "verdict": "Failure",
        "GET /cart at postgresql: timeout": "Passed",
        "GET /cart at redis: timeout": "Skipped",
        "POST /orders at payments: duplicate write": "Failure",
        "POST /orders at postgresql: timeout": "Skipped",
    }


def test_the_json_form_keeps_its_documented_fields() -> None:
    document = json.loads(render_reports(build_scan_report(TWO_FINDINGS, "scan-1"), form="json"))
    assert (document["formatVersion"], document["taskId"], document["verdict"]) == (1, "scan-1", "failed")
    assert [reported["severity"] for reported in document["findings"]] == ["high", "medium"]
    assert document["findings"][0].keys() == {"fingerprint", "check", "severity", "title", "text", "fix", "accepted"}
    assert [cell["need"] for cell in document["matrix"]["rows"][0]["cells"]] == ["optional", "required", "unused"]
    assert document["result"]["findings"][0]["evidence"] == {"code": "still_waiting", "waitedSeconds": 10}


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
        findings=(finding(CheckName.TIMEOUT, HOSTILE, results.StillWaiting(1), request=HOSTILE, call=HOSTILE),),
        not_reached=(NotReached(NotReachedReason.CALL_NOT_HIT, None, HOSTILE, HOSTILE, (HOSTILE,)),),
        untouched=(results.UntouchedDestination(HOSTILE, "remote"),),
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


def test_the_targets_are_shown_before_the_first_fault(capsys: pytest.CaptureFixture[str]) -> None:
    with scan_display(lambda: {"redis": "127.0.0.1:6379"}, lambda: RESULT.untouched) as display:
        display.update(progress.LearningFinished(RESULT.dependencies, RESULT.requests))
        target_text = capsys.readouterr().err
        display.update(progress.TrialStarted(CheckName.TIMEOUT, "GET /cart", "redis", "GET", 0, 9))
        display.update(progress.FindingConfirmed(TIMEOUT))
    assert all(text in target_text for text in ("127.0.0.1:6379", "payments", "api.example.com:443"))
    assert "redis" in capsys.readouterr().err


def test_the_random_ports_of_a_test_command_do_not_hide_a_remote_destination() -> None:
    own_ports = [results.UntouchedDestination(f"127.0.0.1:{port}", "ownProcess") for port in range(40_000, 40_020)]
    remote = results.UntouchedDestination("api.example.com:443", "remote")
    first, second = build_scan_report(replace(RESULT, untouched=(*own_ports, remote))).untouched
    assert first.startswith(remote.address)
    assert second.startswith(own_ports[0].address)


@pytest.mark.parametrize(
    ("untouched", "not_reached", "verdict"),
    [
        ("remote", NotReachedReason.NO_INDEPENDENT_REQUEST, Verdict.PASSED),
        ("noProxy", NotReachedReason.NO_INDEPENDENT_REQUEST, Verdict.INCONCLUSIVE),
        ("notRedirectable", NotReachedReason.NO_INDEPENDENT_REQUEST, Verdict.INCONCLUSIVE),
        ("remote", NotReachedReason.FAULT_REFUSED, Verdict.INCONCLUSIVE),
    ],
)
def test_a_dependency_that_missed_its_faults_prevents_a_pass(
    untouched: str, not_reached: NotReachedReason, verdict: Verdict
) -> None:
    result = ScanResult(
        passed=RESULT.passed,
        untouched=(results.UntouchedDestination("db:5432", untouched),),
        not_reached=(NotReached(not_reached, CheckName.ISOLATION, "GET /cart", "redis"),),
    )
    assert build_scan_report(result).verdict is verdict


def test_parts_that_were_not_reached_are_merged_only_into_true_combinations() -> None:
    parts = [
        (CheckName.TIMEOUT, "POST /a", "db"),
        (CheckName.ISOLATION, "GET /b", "redis"),
        (CheckName.ISOLATION, "GET /c", "redis"),
    ]
    result = ScanResult(not_reached=tuple(NotReached(NotReachedReason.SIMILAR_FINDING, *part) for part in parts))
    scopes = [sentence.partition(":")[0] for sentence in build_scan_report(result).not_reached]
    assert scopes == ["Timeout for POST /a at db", "Isolation for GET /b, GET /c at redis"]


def test_findings_with_different_causes_have_different_titles() -> None:
    statuses = [
        replace(TIMEOUT, check=CheckName.WRONG_STATUS, evidence=results.MisleadingStatus(status, 200))
        for status in (302, 403)
    ]
    writes = [replace(DUPLICATE_WRITE, fingerprint=f"duplicate_write:payments:POST /{path}") for path in "ab"]
    report = build_scan_report(replace(RESULT, findings=(*statuses, *writes)))
    assert len({reported.title for reported in report.findings}) == 4
