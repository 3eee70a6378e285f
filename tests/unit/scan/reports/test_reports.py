"""Tests of the report of a scan, in every format."""

import json
from typing import Any

import pytest
from junitparser import JUnitXml
from msgspec.structs import replace

from raftchaos.capture.untouched import UntouchedDestination, UntouchedReason
from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import scan_parts
from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.cli.views.scan_text import TEXT_WIDTH
from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.background import TOO_RARE
from raftchaos.scan.checks.duplicate_write import WriteRepeated
from raftchaos.scan.checks.timeout import StillWaiting
from raftchaos.scan.checks.wrong_status import MisleadingStatus
from raftchaos.scan.history.jobs import ScannedWorker
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, GapKind, Site, kind_of_gap
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.results import scan_result as results
from raftchaos.scan.results.finding_details import FindingDetails, SourceLine, TimelineEvent
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.results.scan_result import Dependency, DocumentedOperation, ScanResult
from raftchaos.scan.results.sites import CountedSite, SiteGap, SiteKind
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.explanations import explain_gap
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.support.html import markdown_as_html
from tests.support.report.scan_results import DUPLICATE_WRITE, FINDINGS, RESULT, TIMEOUT, finding, flaky, untested

FAILED_CASES = [
    Case(each.check, each.site, CaseStatus.FINDING, fingerprints=(each.fingerprint,))
    for each in (TIMEOUT, DUPLICATE_WRITE)
]
TWO_FINDINGS = replace(RESULT, findings=(TIMEOUT, DUPLICATE_WRITE), cases=(*RESULT.cases, *FAILED_CASES))
HOSTILE = "<script>x</script>[red]|`\x1b[2J\n# y"


def terminal_lines(report: ScanReport) -> list[str]:
    return [render_markup(str(part), color=False) for part in scan_parts(report, FindingsView(verbose=True))]


def junit_results(report: ScanReport) -> dict[str, str]:
    (suite,) = JUnitXml.fromstring(render_scan_report(report, form="junit").encode())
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


def test_each_operation_that_is_left_out_is_listed_unless_the_user_has_excluded_it() -> None:
    gaps = {"GET /a": Gap.NO_RECORD, "GET /b": Gap.NO_RECORD, "GET /c": Gap.EXCLUDED, "GET /d": None}
    operations = tuple(DocumentedOperation(name, writes=False, gap=gap) for name, gap in gaps.items())
    report = build_scan_report(replace(RESULT, cases=(), operations=operations))
    (line,) = report.not_tested
    assert line.startswith("GET /a, GET /b, each because")
    assert "Scanned 1 of 4 operations; your options leave out 1." in report.notes


@pytest.mark.parametrize("reason", [reason for reason in Gap if kind_of_gap(reason) is not GapKind.SUSPICIOUS])
def test_every_reason_for_not_reaching_something_is_worded(reason: Gap) -> None:
    result = replace(RESULT, cases=tuple(untested(reason, "timeout", Site(name)) for name in ("GET /a", "GET /b")))
    report = build_scan_report(result)
    assert all(outcome.explanation for outcome in report.checks)
    assert len(report.not_tested) == 1 + len(result.missed_dependencies)
    has_own_line = kind_of_gap(reason) is not GapKind.OUT_OF_SCOPE
    assert ("GET /a, GET /b" in "".join(report.not_tested)) is has_own_line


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
    report = build_scan_report(result, accepted=with_findings([], accepted))
    assert report.verdict is verdict
    absent = [example.fingerprint for example in accepted if example not in result.findings]
    assert [entry.fingerprint for entry in report.untested_findings] == absent
    for form in ("html", "markdown", "junit"):
        assert report.summary in render_scan_report(report, form=form)


def test_junit_never_passes_what_was_accepted_or_only_partly_reached() -> None:
    assert junit_results(build_scan_report(TWO_FINDINGS, accepted=with_findings([], [TIMEOUT]))) == {
        "verdict": "Failure",
        "GET /cart at postgresql: timeout": "Passed",
        "GET /cart at redis: timeout": "Skipped",
        "POST /orders at payments: duplicate write": "Failure",
        "POST /orders at postgresql: timeout": "Skipped",
    }


def test_a_finding_has_the_number_of_its_announcement_in_every_format() -> None:
    result = replace(TWO_FINDINGS, announced=(TIMEOUT.fingerprint, "isolation:db", DUPLICATE_WRITE.fingerprint))
    report = with_result(build_scan_report(result), result)
    assert [reported.number for reported in report.findings] == [1, 3]
    texts = {form: render_scan_report(report, form=form) for form in ("html", "markdown", "junit", "sarif")}
    for form, text in {**texts, "terminal": "\n".join(terminal_lines(report))}.items():
        label = "Finding {}: {}" if form in ("junit", "sarif") else "{}. {}"
        first = label.format(1, TIMEOUT.description.title)
        last = label.format(3, DUPLICATE_WRITE.description.title)
        assert first in text
        assert last in text[text.index(first) :]
        assert "Finding 2 is withdrawn" in text


def test_the_html_report_begins_with_links_to_the_findings_and_folds_their_code() -> None:
    result = replace(RESULT, findings=(replace(TIMEOUT, details=FindingDetails(fix_code="set_timeout()")),))
    page = render_scan_report(with_result(build_scan_report(result), result), form="html")
    first_section, second_section = page.split("<section")[1:3]
    assert '<li>1. <a href="#finding-1">' in first_section
    assert 'id="finding-1"' in second_section
    assert "set_timeout()" in second_section.partition("<details>")[2].partition("</details>")[0]


def test_markdown_has_a_timeline_as_text_where_the_page_has_a_diagram() -> None:
    details = FindingDetails(timeline=(TimelineEvent(3, "redis", "GET cart", fault="connection reset"),))
    result = replace(RESULT, findings=(replace(TIMEOUT, details=details),))
    report = with_result(build_scan_report(result), result)
    assert "<figcaption>With the fault</figcaption><svg" in render_scan_report(report, form="html")
    assert "3 ms  redis  GET cart  <- connection reset\n" in render_scan_report(report, form="markdown")


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_the_title_names_what_was_scanned(form: str) -> None:
    report = replace(build_scan_report(RESULT), facts=(("Address", "localhost"), ("Command", "gunicorn shop")))
    assert "Scan of gunicorn shop at localhost: failed" in render_scan_report(report, form=form)


def test_a_page_without_findings_begins_with_the_coverage_and_folds_a_long_list() -> None:
    gaps = tuple(f"Gap {number}." for number in range(100))
    page = render_scan_report(replace(build_scan_report(result_with(REQUIRED)), not_tested=gaps), form="html")
    assert "6 commit points: 6 tested fully." in page.split("<section")[2]
    visible, _, folded = page.partition("Not fully tested")[2].partition("<details>")
    assert (visible.count("<li>"), folded.count("<li>")) == (8, 92)


def test_an_unconfirmed_weakness_is_named_by_its_title_and_is_to_be_replayed_before_it_is_accepted() -> None:
    suspicion = replace(flaky("timeout:db"), title="No timeout for db")
    report = build_scan_report(result_with(REQUIRED, suspicions=(suspicion,)))
    (reason,) = report.reasons
    assert reason.name == "flaky:timeout:db"
    for text in (report.summary, reason.text):
        assert '"No timeout for db"' in text
        assert "timeout:db" not in text
    assert f"--replay={suspicion.replay}" in report.summary
    assert "--update-accepted" not in report.summary


def test_the_advice_on_background_calls_allows_for_those_of_a_job_queue() -> None:
    for text in (explain_gap(Gap.UNATTRIBUTED_CALL).text, TOO_RARE.text):
        assert "normal for a job queue's own calls" in text
        assert "a poller of yours" in text


def test_only_a_newly_accepted_finding_is_shown_with_its_evidence() -> None:
    located = [
        replace(each, details=FindingDetails(location=(SourceLine(file, 7),)))
        for each, file in ((TIMEOUT, "old.py"), (DUPLICATE_WRITE, "new.py"))
    ]
    result = replace(TWO_FINDINGS, findings=tuple(located))
    report = build_scan_report(result, accepted=with_findings([], [TIMEOUT]), accepts_all=True)
    report = with_result(report, result)
    assert report.verdict is Verdict.PASSED
    assert "Failure" not in junit_results(report).values()
    files = (render_scan_report(report, form=form) for form in ("html", "markdown", "junit"))
    for text in ("\n".join(terminal_lines(report)), *files):
        assert "new.py:7" in text
        assert "old.py:7" not in text


@pytest.mark.parametrize("file", ["package.json", None])
def test_sarif_attaches_a_finding_without_a_line_only_to_a_file_of_the_project(file: str | None) -> None:
    report = replace(build_scan_report(TWO_FINDINGS), project_file=file)
    locations = json.loads(render_scan_report(report, form="sarif"))["runs"][0]["results"][0]["locations"]
    assert [each["physicalLocation"]["artifactLocation"]["uri"] for each in locations] == ([file] if file else [])


def test_the_json_form_keeps_its_documented_fields() -> None:
    document = json.loads(render_scan_report(with_result(build_scan_report(TWO_FINDINGS), TWO_FINDINGS), form="json"))
    assert (document["formatVersion"], document["verdict"]) == (4, "failed")
    assert [reported["severity"] for reported in document["findings"]] == ["high", "medium"]
    assert document["findings"][0].keys() == {
        "requests",
        "variants",
        "details",
        "number",
        "fingerprint",
        "check",
        "severity",
        "title",
        "text",
        "fix",
        "replay",
        "accepted",
        "isNewlyAccepted",
        "subjects",
        "textParts",
        "fixParts",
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
    assert "<script>x" not in render_scan_report(report, form="html")
    markdown = render_scan_report(report, form="markdown")
    assert "<script>" not in markdown_as_html(markdown)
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
        ("not_capturable", Gap.NOT_CONCURRENT, Verdict.INCONCLUSIVE),
        ("remote", Gap.FAULT_REFUSED, Verdict.INCONCLUSIVE),
    ],
)
def test_a_dependency_that_missed_its_faults_prevents_a_pass(untouched: str, gap: Gap, verdict: Verdict) -> None:
    result = ScanResult(
        untouched_destinations=(UntouchedDestination("db:5432", untouched),),
        cases=(*RESULT.passed, untested(gap, "isolation", TIMEOUT.site)),
    )
    assert build_scan_report(result).verdict is verdict


def test_findings_with_different_causes_have_different_titles() -> None:
    statuses = [finding("wrong_status", "redis", MisleadingStatus(status, 200)) for status in (302, 403)]
    writes = [finding("duplicate_write", "payments", WriteRepeated(2), cause=f"POST /{path}") for path in "ab"]
    report = build_scan_report(replace(RESULT, findings=(*statuses, *writes)))
    assert len({reported.title for reported in report.findings}) == 4


def sites(kind: SiteKind, tested: int, untested_count: int = 0, reason: str = Gap.CALL_NOT_HIT) -> list[CountedSite]:
    reasons = [None] * tested + [reason] * untested_count
    return [
        CountedSite(kind, Site(f"POST /{number}", "db", "INSERT"), (SiteGap(each),) if each else ())
        for number, each in enumerate(reasons)
    ]


def result_with(*groups: list[CountedSite], **changes: Any) -> ScanResult:
    all_sites = tuple(counted for group in groups for counted in group)
    gaps = [untested(Gap(counted.reason), "timeout", counted.site) for counted in all_sites if counted.reason]
    return ScanResult(cases=(*RESULT.passed, *gaps), sites=all_sites, **changes)


REQUIRED = [*sites(SiteKind.COMMIT_POINT, 6), *sites(SiteKind.DEPENDENCY, 3)]
WORKER = ScannedWorker(jobs_per_second=1.0, baseline_jobs=1, forbids_duplicates=False, trials=())
ONE_OF_THREE = result_with(REQUIRED, sites(SiteKind.CALL, 1, 2))


def test_every_format_counts_the_sites() -> None:
    result = result_with(REQUIRED, sites(SiteKind.CALL, 144), sites(SiteKind.EVENT, 4), trials=400)
    report = with_result(build_scan_report(result), result)
    texts = [render_scan_report(report, form=form) for form in ("html", "markdown", "junit", "json", "sarif")]
    for text in (" ".join(terminal_lines(report)), *texts):
        assert "Tested 157 of 157 fault sites" in text
        assert "144 calls: 144 tested fully." in text


def test_sites_that_lack_some_trials_are_tested_in_part_and_do_not_count_toward_a_pass() -> None:
    begun = [replace(counted, is_partly_tested=True) for counted in sites(SiteKind.PAIR, 0, 25, Gap.OUT_OF_TIME)]
    result = result_with(begun, sites(SiteKind.PAIR, 2, 1, Gap.OUT_OF_TIME), trials=90, stopped_by=Gap.OUT_OF_TIME)
    report = with_result(build_scan_report(result), result)
    assert report.verdict is Verdict.INCONCLUSIVE
    assert "Tested 2 of 28 fault sites fully and 25 in part" in report.summary
    assert report.not_tested[0].startswith("25 pairs tested in part and 1 pair not tested, namely")
    assert "28 pairs: 2 tested fully, 25 in part and 1 not at all." in render_scan_report(report, form="html")
    (count,) = json.loads(render_scan_report(report, form="json"))["coverage"]
    assert count == {"kind": "pair", "complete": 2, "partial": 25, "untested": 1, "total": 28}


def test_a_note_accounts_for_a_dependency_that_the_coverage_does_not_count() -> None:
    dependencies = (Dependency("db", "postgres"), Dependency("broker", "redis"))
    notes = build_scan_report(result_with(sites(SiteKind.DEPENDENCY, 1), dependencies=dependencies)).notes
    assert "The count leaves out broker, which no request is known to call." in notes


@pytest.mark.parametrize(
    ("result", "options", "verdict"),
    [
        (ONE_OF_THREE, {}, Verdict.INCONCLUSIVE),
        (ONE_OF_THREE, {"min_coverage": 33}, Verdict.PASSED),
        (result_with(REQUIRED, sites(SiteKind.CALL, 1, 1)), {}, Verdict.PASSED),
        (replace(result_with(sites(SiteKind.EVENT, 1, 2)), worker=WORKER), {}, Verdict.INCONCLUSIVE),
        (replace(ONE_OF_THREE, is_replay=True), {}, Verdict.PASSED),
        (replace(ONE_OF_THREE, selected_trials=("restart",)), {}, Verdict.PASSED),
        (replace(ONE_OF_THREE, findings=(TIMEOUT,)), {}, Verdict.FAILED),
        (
            replace(ONE_OF_THREE, findings=(TIMEOUT,)),
            {"accepted": with_findings([], [TIMEOUT])},
            Verdict.INCONCLUSIVE,
        ),
    ],
)
def test_a_pass_needs_half_of_the_calls(result: ScanResult, options: dict[str, Any], verdict: Verdict) -> None:
    report = build_scan_report(result, **options)
    assert report.verdict is report.counts.verdict is verdict
    for form in ("html", "markdown", "junit", "json", "sarif"):
        assert ("--min-coverage=33" in render_scan_report(report, form=form)) is (verdict is Verdict.INCONCLUSIVE)


@pytest.mark.parametrize("kind", [SiteKind.COMMIT_POINT, SiteKind.DEPENDENCY, SiteKind.PAIR])
def test_no_option_excuses_a_commit_point_a_dependency_or_a_pair(kind: SiteKind) -> None:
    report = build_scan_report(result_with(sites(kind, 99, 1), sites(SiteKind.CALL, 9)), min_coverage=0)
    assert report.verdict is Verdict.INCONCLUSIVE
    assert f"A pass needs every {kind.replace('_', ' ')}." in report.notes


@pytest.mark.parametrize(
    ("options", "verdict"),
    [
        ({}, Verdict.INCONCLUSIVE),
        ({"fail_on": Severity.MEDIUM}, Verdict.INCONCLUSIVE),
        ({"fail_on": Severity.HIGH}, Verdict.PASSED),
        ({"accepted": [AcceptedEntry("timeout:db", requests=("GET /cart",))]}, Verdict.PASSED),
    ],
)
def test_an_unconfirmed_weakness_prevents_a_pass_if_it_would_fail_the_scan(
    options: dict[str, Any], verdict: Verdict
) -> None:
    result = result_with(REQUIRED, sites(SiteKind.CALL, 9), suspicions=(flaky("timeout:db"),))
    report = build_scan_report(result, **options)
    assert report.verdict is verdict
    assert ("--replay=timeout-" in report.summary) is (verdict is Verdict.INCONCLUSIVE)
    assert not report.untested_findings


def test_a_request_with_unknown_calls_counts_only_if_the_checks_need_calls() -> None:
    unknown = [CountedSite(SiteKind.CALL, Site(f"GET /{name}"), (SiteGap(Gap.CANNOT_BUILD),)) for name in "ab"]
    assert build_scan_report(result_with(REQUIRED, unknown)).verdict is Verdict.PASSED
    assert result_with(REQUIRED, sites(SiteKind.CALL, 1), unknown).coverage[SiteKind.CALL].untested == 2


@pytest.mark.parametrize(
    ("kind", "changes", "verdict"),
    [
        (SiteKind.CALL, {}, Verdict.PASSED),
        (SiteKind.CALL, {"is_replay": True}, Verdict.INCONCLUSIVE),
        (SiteKind.CALL, {"dependencies_without_faults": ("redis",)}, Verdict.INCONCLUSIVE),
        (SiteKind.COMMIT_POINT, {}, Verdict.INCONCLUSIVE),
        (SiteKind.EVENT, {}, Verdict.INCONCLUSIVE),
    ],
)
def test_only_calls_may_lack_time(kind: SiteKind, changes: dict[str, Any], verdict: Verdict) -> None:
    result = result_with(REQUIRED, sites(kind, 9, 1, Gap.OUT_OF_TIME), stopped_by=Gap.OUT_OF_TIME, **changes)
    report = build_scan_report(replace(result, duration_seconds=600, missing_seconds=290))
    assert report.verdict is verdict
    assert "scan again with --max-duration=17m." in report.summary


@pytest.mark.parametrize(("stopped_by", "text"), [(None, "No check had"), (Gap.OUT_OF_TIME, "Nothing was tested")])
def test_the_summary_says_why_nothing_was_tested(stopped_by: Gap | None, text: str) -> None:
    assert text in build_scan_report(ScanResult(stopped_by=stopped_by)).summary


def test_a_dependency_without_a_trial_is_not_said_to_have_refused_faults() -> None:
    refused = Case("timeout", Site(dependency="mysql"), CaseStatus.NOT_TESTED, reason=Gap.FAULT_REFUSED)
    notes = build_scan_report(ScanResult(cases=(refused,), dependencies_without_faults=("redis",))).notes
    assert "No fault has affected a call to redis. Faults could not be injected into mysql." in notes


def test_time_is_not_blamed_if_every_case_has_had_it() -> None:
    report = build_scan_report(result_with(REQUIRED, stopped_by=Gap.OUT_OF_TIME))
    assert report.verdict is Verdict.PASSED
    assert "time" not in report.summary


def test_no_cache_is_blamed_for_the_calls_that_only_some_sends_make() -> None:
    result = result_with(REQUIRED)
    report = build_scan_report(replace(result, cases=(untested(Gap.COLD_CALL, "leak", TIMEOUT.site), *result.cases)))
    limits = "Limits with this workload, which do not prevent a pass: calls that only some sends make."
    assert report.not_tested == (limits,)


def test_a_socket_of_another_user_is_listed_with_its_remedy() -> None:
    socket = UntouchedDestination("unix:/run/postgresql/.s.PGSQL.5432", UntouchedReason.OTHER_USER)
    (sentence,) = build_scan_report(result_with(REQUIRED, untouched_destinations=(socket,))).untouched_destinations
    assert "TCP" in sentence


def test_commit_points_lead_the_gaps_and_the_limits_share_the_last_line() -> None:
    result = result_with(
        sites(SiteKind.CALL, 0, 2),
        sites(SiteKind.CALL, 0, 1000, Gap.OUT_OF_TIME),
        sites(SiteKind.COMMIT_POINT, 0, 1, Gap.ONE_AT_A_TIME),
    )
    limits = [untested(reason, "leak", TIMEOUT.site) for reason in (Gap.NOT_CONCURRENT, Gap.COLD_CALL)]
    *gaps, last = build_scan_report(replace(result, cases=(*limits, *result.cases))).not_tested
    assert [gap.partition(" not tested")[0] for gap in gaps] == ["1 commit point", "1\xa0000 calls", "2 calls"]
    assert last.startswith("Limits")
    assert last.count(";") == 1
