"""Requests that ignore the same failure have one finding, unless their source lines differ."""

import dataclasses
import html
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks import swallowed_error
from raftchaos.scan.engine.progress import FindingAnnouncer
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.planning import repetitions
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.results.finding_details import FindingDetails, SourceLine
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.same_cause import join_same_cause
from raftchaos.scan.results.scan_result import Finding, ScanResult, Suspicion
from raftchaos.scan.results.verdict import Policy
from raftchaos.scan.wording.accepted import updated_entries, with_findings
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.support.repeated_requests import Service, write
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import RESET, sql_transaction

TABLES = ("hosts", "items", "tags", "macros", "groups", "users", "roles", "maps")


def ignored(table: str, line: int | None = None, *, path: str = "", in_transaction: bool = True) -> Finding:
    """Return the finding of a request that succeeds although its COMMIT or its only write has failed."""
    insert = write(f"INSERT {table}")
    calls = sql_transaction(insert, "COMMIT") if in_transaction else [insert]
    service = Service(calls, name=f"POST /{path or table}")
    trial = repetitions.as_single_send(next(repetitions.retries(service.profile)))
    trial = dataclasses.replace(trial, call=calls[-1].name)
    history = service.history(trial, [*calls[:-1], replace(calls[-1], **RESET)], [], (200, 200))
    judgment = service.judge(swallowed_error.CHECK, dataclasses.replace(history, copies=()))
    (finding,) = confirmed_findings([(swallowed_error.CHECK, trial, judgment)])
    location = () if line is None else (SourceLine("app.py", line, "handle"),)
    return replace(finding, details=FindingDetails(location=location))


def requests_by_cause(findings: Sequence[Finding]) -> list[list[str]]:
    return [[name.removeprefix("POST /") for name in finding.requests] for finding in join_same_cause(findings)]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        pytest.param([7, 7, 7], [["hosts", "items", "tags"]], id="one line"),
        pytest.param([None, None, None], [["hosts", "items", "tags"]], id="no lines"),
        pytest.param([7, 9, 7], [["hosts", "tags"], ["items"]], id="two lines of one function"),
        pytest.param([None, 7, 9], [["hosts", "items"], ["tags"]], id="an unknown line connects no others"),
    ],
)
def test_an_ignored_commit_is_one_finding_for_each_line(lines: list[int | None], expected: list[list[str]]) -> None:
    assert requests_by_cause(list(map(ignored, TABLES, lines, strict=False))) == expected


def test_the_findings_of_shards_keep_their_lines_apart() -> None:
    first_shard = join_same_cause([ignored("hosts"), ignored("items", 7)])
    second_shard = join_same_cause([ignored("tags"), ignored("macros", 9)])
    third_shard = join_same_cause([ignored("groups", 7), ignored("users", 7)])

    causes = requests_by_cause([*first_shard, *second_shard, *third_shard])

    assert causes == [["hosts", "items", "groups", "users"], ["tags", "macros"]]


def test_the_ignored_failures_of_different_operations_are_different_findings() -> None:
    findings = [
        ignored("hosts"),
        ignored("hosts", path="import", in_transaction=False),
        ignored("items", in_transaction=False),
        ignored("hosts", path="clone", in_transaction=False),
    ]
    assert requests_by_cause(findings) == [["hosts"], ["import", "clone"], ["items"]]


def test_a_finding_with_eight_requests_is_announced_once_and_names_each_in_a_few_lines() -> None:
    findings = [ignored(table) for table in TABLES]
    events: list[ScanEvent] = []
    announcer = FindingAnnouncer(events.append)
    for count in range(1, len(findings) + 1):
        announcer.announce(join_same_cause(findings[:count]))

    (reported,) = build_scan_report(ScanResult(findings=tuple(join_same_cause(findings)))).findings

    assert len(events) == 1
    assert reported.title.endswith("POST /hosts and 7 other requests")
    assert all(reported.text.count(f"POST /{table}") == 1 for table in TABLES)
    assert len(FindingsView().lines(reported)) <= 8


@pytest.mark.parametrize("form", ["html", "markdown", "json", "sarif"])
def test_a_report_keeps_the_replay_of_each_request(form: str) -> None:
    findings = [ignored(table) for table in TABLES]
    result = ScanResult(findings=tuple(join_same_cause(findings)))

    text = html.unescape(render_scan_report(with_result(build_scan_report(result), result), form=form))

    for finding in findings:
        assert finding.replay in text
        assert Replay.parse(finding.replay).selects_finding(result.findings[0])
        assert form not in ("html", "json") or finding.description.text in text


def test_a_finding_that_joins_another_keeps_the_text_of_its_symptom() -> None:
    other = ignored("items")
    symptom = replace(other.description, text="The worker stopped afterward.")
    findings = join_same_cause([ignored("hosts"), replace(other, symptoms=(symptom,))])

    (reported,) = build_scan_report(ScanResult(findings=tuple(findings))).findings

    assert symptom.text in reported.variants[0].text


def test_an_accepted_finding_does_not_accept_the_same_flaw_in_a_new_request() -> None:
    known = [ignored("hosts"), ignored("items")]
    accepted = with_findings([], join_same_cause(known))

    for findings in ([*known, ignored("tags")], [ignored("tags"), *known]):
        report = build_scan_report(ScanResult(findings=tuple(join_same_cause(findings))), accepted)
        assert report.verdict is Verdict.FAILED
    assert build_scan_report(ScanResult(findings=(known[1],)), accepted).findings[0].accepted is not None


def suspicious(table: str, dependency: str = "mysql", code: str = "may_report_error") -> Suspicion:
    request = f"POST /{table}"
    site = Site(request, dependency)
    return Suspicion(code=code, check="swallowed_error", site=site, subject=request, explanation="look at it")


def test_the_same_suspicion_at_one_dependency_is_one_note_but_each_request_is_accepted_by_itself() -> None:
    others = (suspicious("carts", dependency="redis"), suspicious("orders", code="both_succeeded"))
    result = ScanResult(suspicions=(*map(suspicious, TABLES), *others))
    accepted = updated_entries(ScanResult(suspicions=result.suspicions[:7]), Policy())

    shared, *other_notes = build_scan_report(result).suspicions

    assert all(shared.count(f"POST /{table}") == 1 for table in TABLES)
    assert len(other_notes) == 2
    assert build_scan_report(result, accepted).suspicions[0] == "POST /maps: look at it."


def test_unconfirmed_weaknesses_with_one_flaw_are_one_note() -> None:
    suspicions = [
        Suspicion(
            code=Gap.NOT_REPRODUCED,
            check=finding.check,
            site=finding.site,
            subject=finding.fingerprint,
            explanation=finding.description.text,
            title=finding.description.title,
            severity=Severity.HIGH,
            replay=finding.replay,
            flaw=finding.damage.flaws[0],
        )
        for finding in (ignored("hosts"), ignored("items"), ignored("tags", in_transaction=False))
    ]

    shared, other = build_scan_report(ScanResult(suspicions=tuple(suspicions))).suspicions

    assert "POST /items" in shared
    assert "POST /tags" in other
