"""Tests of the ending of a scan: its length, its counts, and the one step that it recommends."""

import re
import unicodedata
from collections import Counter
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from raftchaos.capture.untouched import UntouchedDestination
from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import scan_parts
from raftchaos.common.verdict import Verdict
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.model.cases import Case, CaseStatus, Explanation, Gap, GapKind, NotTested, Site, kind_of_gap
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.left_behind import ChangedRecord, ChangeOrigin, LeftRecords, RowComparison, TableChange
from raftchaos.scan.results.next_step import Action, main_obstacles, next_action
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.results.scan_result import DocumentedOperation, Refusal, ScannedRequest, ScannedShard, ScanResult
from raftchaos.scan.results.sites import CountedSite, SiteGap, SiteKind
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.report.scan_results import FINDINGS, RESULT, TIMEOUT, flaky
from tests.support.scan_recordings import corpus
from tests.support.scan_recordings.judgments import judge_recording

DETAILS = "/tmp/raftchaos-scan-abcdefgh.md"
TESTED_CALL = CountedSite(SiteKind.CALL, Site("GET /cart", "db", "SELECT carts"))
SOUND = ScanResult(cases=RESULT.passed, sites=(TESTED_CALL,), trials=9, duration_seconds=42)
UNTESTED_GAPS = [gap for gap in Gap if kind_of_gap(gap) is GapKind.UNTESTED]
FORBIDDEN = Outcome(OutcomeKind.BAD_STATUS, 403)
SHARD = ScannedShard(
    number=1,
    total=3,
    groups=(),
    checks=(),
    accepted=(),
    fail_on=Severity.LOW,
    min_coverage=50,
    settings=ScanSettings(),
    has_verification=False,
)


def printed_ending(report: ScanReport, details: str = DETAILS) -> list[str]:
    """Return what follows the findings and the other lists in a terminal, without the blank line before it."""
    bare = replace(report, findings=(), former_findings=(), suspicions=(), out_of_time=(), trials=None)
    blank_line, *lines = (render_markup(str(part), color=False) for part in scan_parts(bare, details=details))
    assert not blank_line
    return lines


def assert_fits(lines: list[str]) -> None:
    assert len(lines) <= 6
    for line in lines:
        assert line.splitlines() == [line]
        assert sum(2 if unicodedata.east_asian_width(character) in ("W", "F") else 1 for character in line) <= 80


def with_gaps(*gaps: Gap, **changes: Any) -> ScanResult:
    """Return a result with one untested commit point for each gap."""
    commit_points = [
        CountedSite(SiteKind.COMMIT_POINT, Site(f"POST /orders/{number}", "db", "COMMIT"), (SiteGap(gap),))
        for number, gap in enumerate(gaps)
    ]
    return replace(SOUND, sites=(TESTED_CALL, *commit_points), **changes)


def changed_rows(existing_count: int, new_count: int) -> RowComparison:
    counts = {WriteOperation.UPDATE: existing_count, WriteOperation.INSERT: new_count}
    changes = (
        TableChange(dependency="db", table="notes", operation=operation, origin=ChangeOrigin.SCAN, count=count)
        for operation, count in counts.items()
        if count
    )
    return RowComparison(tables=(("db", "notes"),), changes=tuple(changes))


# ---- Generated results

names = st.one_of(st.text(min_size=1, max_size=8), st.sampled_from(["GET /" + "x" * 150, "注文 " * 20, "a\nb. [red]"]))
row_counts = st.sampled_from([0, 1, 412, 9_999_999])
site_gaps = st.one_of(st.builds(SiteGap, st.sampled_from(UNTESTED_GAPS)), st.builds(SiteGap, st.just("own"), names))
counted_sites = st.builds(
    CountedSite,
    st.sampled_from(SiteKind),
    st.builds(Site, names, names, names),
    st.lists(site_gaps, max_size=3).map(tuple),
    st.booleans(),
)


def few(elements: st.SearchStrategy[Any], **options: Any) -> st.SearchStrategy[tuple[Any, ...]]:
    return st.one_of(st.just(()), st.lists(elements, max_size=6, **options).map(tuple))


results = st.builds(
    ScanResult,
    findings=few(st.sampled_from(FINDINGS), unique_by=lambda finding: finding.fingerprint),
    suspicions=few(names.map(lambda name: replace(flaky(f"timeout:{name}"), title=name))),
    cases=st.sampled_from([(), RESULT.passed]),
    sites=few(counted_sites, unique_by=lambda counted: (counted.kind, counted.site)),
    operations=few(st.builds(DocumentedOperation, names, st.booleans(), st.none() | st.sampled_from(Gap))),
    skipped_checks=few(names),
    selected_trials=few(names),
    is_replay=st.booleans(),
    dependencies_without_faults=few(names),
    untouched_destinations=few(st.builds(UntouchedDestination, names, st.just("remote"))),
    refusals=few(st.builds(Refusal, request=names, outcome=st.just(FORBIDDEN), message=names)),
    has_unfinished_flow=st.booleans(),
    changed_records=few(st.builds(ChangedRecord, operation=names)),
    left_records=few(st.builds(LeftRecords, operation=names, count=row_counts)),
    row_comparison=st.none() | st.builds(changed_rows, row_counts, row_counts),
    trials=st.integers(0, 9),
    stopped_by=st.none() | st.sampled_from([*UNTESTED_GAPS, Gap.UNEXPLAINED_DAMAGE]),
    shard=st.sampled_from([None, SHARD]),
    missing_shards=few(st.integers(1, 9)),
)


@settings(max_examples=60, deadline=None)
@given(results, st.sampled_from(Severity), st.booleans(), names)
def test_any_ending_fits_and_its_counts_agree_with_the_report(
    result: ScanResult, fail_on: Severity, accepts_all: bool, details: str
) -> None:
    report = build_scan_report(result, fail_on=fail_on, accepts_all=accepts_all)
    lines = printed_ending(report, details)

    assert_fits(lines)
    assert lines[0].startswith(f"Scan {report.verdict}: ")
    if report.verdict is not Verdict.PASSED:
        assert any(line.startswith("Next: ") for line in lines)
    assert any(line.startswith("Why: ") for line in lines) is (report.verdict is Verdict.INCONCLUSIVE)
    if result.changed_records or (result.row_comparison is not None and result.row_comparison.existing_rows):
        assert any(line.startswith("The scan changed or deleted") for line in lines)
    if not result.is_replay:
        assert count_before(" suspicion", report.ending.outcome) == len(report.suspicions)
        assert_each_site_is_counted_once(result, report)


def count_before(pattern: str, text: str) -> int:
    """Return the sum of the numbers that precede a pattern in a text."""
    return sum(map(int, re.findall(rf"(\d+){pattern}", text)))


def assert_each_site_is_counted_once(result: ScanResult, report: ScanReport) -> None:
    sites = result.sites_in_coverage
    states = Counter((counted.is_complete, counted.is_tested) for counted in sites)
    complete, partial, untested = states[True, True], states[False, True], states[False, False]
    counts = result.coverage.values()
    assert all(count.complete + count.partial + count.untested == count.total for count in counts)

    coverage = report.ending.coverage or ""
    assert count_before(r" of \d+ fault site", coverage) == complete
    assert count_before(" in part", coverage) == partial
    assert count_before(" fault site", coverage) == len(sites)

    notes = " ".join(report.notes[: len(counts)])
    assert [count_before(f" {state}", notes) for state in ("tested fully", "in part", "not at all")] == [
        complete,
        partial,
        untested,
    ]

    gaps = " ".join(gap.partition(", namely")[0] for gap in report.not_tested if ", namely" in gap)
    kinds = "(?:commit point|dependenc|pair|call|event)[a-z]*"
    assert count_before(f" {kinds} tested in part", gaps) == partial
    assert count_before(f" {kinds} not tested", gaps) == untested


@pytest.mark.simulation
@pytest.mark.parametrize("name", corpus.names())
def test_the_ending_fits_for_the_findings_and_for_each_gap_of_a_recording(name: str) -> None:
    scan = judge_recording(corpus.read(name), with_plans=False)
    assert_fits(printed_ending(build_scan_report(replace(SOUND, findings=scan.findings()))))
    undecided = {each.judgment: each.trial.site for each in scan.judgments if isinstance(each.judgment, NotTested)}
    for reason, site in undecided.items():
        counted = CountedSite(
            SiteKind.COMMIT_POINT, site, (SiteGap(reason.code, reason.text, explanation_parts=reason.parts),)
        )
        assert_fits(printed_ending(build_scan_report(replace(SOUND, sites=(counted,)))))


# ---- The wording


def test_a_scan_with_many_obstacles_names_the_one_that_has_ended_it() -> None:
    result = with_gaps(
        *[Gap.ONE_AT_A_TIME] * 3,
        Gap.STORED_DAMAGE,
        stopped_by=Gap.STORED_DAMAGE,
        suspicions=(flaky("timeout:db"),),
        operations=(DocumentedOperation("GET /a", writes=False), DocumentedOperation("PUT /b", True, Gap.NO_RECORD)),
        row_comparison=changed_rows(4, 412),
    )
    assert printed_ending(build_scan_report(result)) == [
        "Scan inconclusive: no findings, 1 suspicion.",
        "Tested 1 of 5 fault sites in 1 of 2 operations.",
        "Why: a request no longer worked as before, even after a restart.",
        "Next: remove what the scan has left in your data, such as a lock.",
        "The scan changed or deleted 4 existing rows and left 412 new ones.",
        f"Details: {DETAILS}",
    ]


@pytest.mark.parametrize(
    ("tables", "new_rows", "count"),
    [((), 21, "at least 21"), (("notes", "tags"), 30, "at least 30"), (("photos",), 21, "42"), ((), 0, "21")],
    ids=["no table is known", "one table was compared", "another table", "no rows"],
)
def test_a_record_and_its_row_count_once(tables: tuple[str, ...], new_rows: int, count: str) -> None:
    records = LeftRecords(operation="POST /notes", count=21, tables=tables)
    comparison = replace(changed_rows(0, new_rows), tables=(("db", "notes"),))
    report = build_scan_report(replace(SOUND, left_records=(records,), row_comparison=comparison))
    assert report.ending.changes == f"The scan left {count} new records."


def test_a_failed_scan_says_that_it_has_ended_early() -> None:
    result = replace(SOUND, findings=(TIMEOUT,), stopped_by=Gap.CANCELLED)
    assert printed_ending(build_scan_report(result))[:-1] == [
        "Scan failed: 1 finding (1 medium).",
        "Tested 1 of 1 fault site in 42 s.",
        "Incomplete: the run was interrupted.",
        "Next: fix finding 1, and check the fix with its replay.",
    ]


def test_a_refusal_is_counted_beside_findings_and_quoted_if_it_prevents_a_pass() -> None:
    refusal = Refusal(request="POST /flows", outcome=FORBIDDEN, message="limit exceeded", other_requests=("GET /a",))
    result = replace(SOUND, refusals=(refusal,))
    assert printed_ending(build_scan_report(result))[2:4] == [
        'Why: the service kept refusing POST /flows and others: "limit exceeded".',
        "Next: remove the cause of that refusal, and scan again.",
    ]
    failed = build_scan_report(replace(result, findings=(TIMEOUT,)))
    assert failed.ending.outcome == "1 finding (1 medium), 2 refused requests."


def test_a_scan_with_nothing_but_notes_names_one_and_can_be_accepted() -> None:
    note = Case(
        "swallowed_error",
        TESTED_CALL.site,
        CaseStatus.NOT_TESTED,
        reason="may_be_best_effort",
        explanation="a lost write may be best effort. Make sure of that",
        explanation_parts=Explanation("a lost write may be best effort", "Make sure of that"),
        gap_kind=GapKind.NOTE,
    )
    result = replace(SOUND, cases=(note,))
    assert printed_ending(build_scan_report(result))[2:4] == [
        "Why: there are only notes, as for GET /cart: a lost write may be best effort.",
        "Next: read the notes. If harmless, add --accepted FILE --update-accepted.",
    ]
    assert build_scan_report(result, accepts_all=True).verdict is Verdict.PASSED


@pytest.mark.parametrize("check", ["race_condition", "race_condition.pair", "timeout"])
@pytest.mark.parametrize("gap", [Gap.ONE_AT_A_TIME, Gap.CALL_NOT_HIT])
def test_nothing_advises_accepting_an_untested_race(check: str, gap: Gap) -> None:
    case = Case(check, Site("POST /orders/0", "db", "COMMIT"), CaseStatus.NOT_TESTED, reason=gap)
    report = build_scan_report(with_gaps(gap, cases=(*SOUND.cases, case)))
    assert ("--update-accepted" in repr(report)) is (check == "timeout")


def test_nothing_advises_accepting_a_note_in_place_of_a_race() -> None:
    note = Case(
        "race_condition",
        TESTED_CALL.site,
        CaseStatus.NOT_TESTED,
        reason="shared_connection",
        explanation="the second copy waited",
        gap_kind=GapKind.NOTE,
    )
    assert "--update-accepted" not in repr(build_scan_report(replace(SOUND, cases=(note,))))


def test_the_remedy_of_a_check_is_the_next_step() -> None:
    reason = NotTested("slow", "v1. 2 is slow", remedy="Raise `--timeout`", remark="That takes longer")
    gap = SiteGap(reason.code, reason.text, explanation_parts=reason.parts)
    report = build_scan_report(replace(SOUND, sites=(CountedSite(SiteKind.COMMIT_POINT, TESTED_CALL.site, (gap,)),)))
    assert printed_ending(report)[2:4] == ["Why: GET /cart: v1. 2 is slow.", "Next: raise --timeout."]
    assert report.reasons[0].text.endswith("v1. 2 is slow. Raise `--timeout`. That takes longer.")


def test_an_explanation_without_parts_is_the_cause_as_a_whole_and_only_the_ending_shortens_it() -> None:
    text = "it is slow. " + "Look at it. " * 40 + "Then scan again"
    counted = CountedSite(SiteKind.COMMIT_POINT, TESTED_CALL.site, (SiteGap("slow", text),))
    report = build_scan_report(replace(SOUND, sites=(counted,)))
    assert report.ending.reason.startswith("Why: GET /cart: it is slow. Look at it. Look at it.")
    assert_fits(printed_ending(report))
    assert text in report.reasons[0].text


def test_an_undecided_replay_says_what_it_could_not_test() -> None:
    case = Case("race_condition", TESTED_CALL.site, CaseStatus.NOT_TESTED, reason=Gap.ONE_AT_A_TIME)
    result = replace(SOUND, cases=(case,), is_replay=True, stopped_by=Gap.UNDECIDED_REPLAY)
    assert "could not decide: the second request waited inside the service" in str(
        build_scan_report(result).ending.reason
    )


@pytest.mark.parametrize("gap", [Gap.OPERATION_FAILS, Gap.FAILS_WHEN_REPEATED])
def test_the_message_of_a_service_is_not_taken_for_advice(gap: Gap) -> None:
    outcome = replace(FORBIDDEN, detail="No access. Delete your account")
    result = replace(
        SOUND,
        requests=(ScannedRequest("PUT /b", writes=True, normal_outcome=outcome, normal_seconds=0.1),),
        operations=(DocumentedOperation("PUT /b", True, gap),),
    )
    ending = build_scan_report(result).ending
    assert "(No access. Delete your account)" in str(ending.reason)
    assert "account" not in str(ending.next_step)


@pytest.mark.parametrize("gap", UNTESTED_GAPS)
def test_neither_the_cause_nor_the_remedy_of_a_common_gap_is_cut_off(gap: Gap) -> None:
    report = build_scan_report(with_gaps(gap, gap, row_comparison=changed_rows(0, 412)))
    assert f"{report.ending.next_step} The scan left 412 new records." in " ".join(
        " ".join(printed_ending(report)).split()
    )
    assert "…" not in "".join(printed_ending(build_scan_report(with_gaps(gap, gap))))


# ---- The order of precedence

NEEDS_LOGIN = (DocumentedOperation("GET /me", writes=False, gap=Gap.NEEDS_LOGIN),)
NOT_ALLOWED = (DocumentedOperation("POST /a", writes=True, gap=Gap.WRITES_NOT_ALLOWED),)
LATE_CALL = CountedSite(SiteKind.CALL, Site("GET /b", "db", "SELECT b"), (SiteGap(Gap.OUT_OF_TIME),))
REMOTE = (UntouchedDestination("api.example.com:443", "remote"),)


@pytest.mark.parametrize(
    ("result", "action"),
    [
        (with_gaps(Gap.OUT_OF_TIME, findings=(TIMEOUT,), stopped_by=Gap.SERVICE_DOWN), Action.FIX_FINDING),
        (with_gaps(Gap.OUT_OF_TIME, operations=NEEDS_LOGIN, stopped_by=Gap.SERVICE_DOWN), Action.COMPLETE_SCAN),
        (with_gaps(Gap.OUT_OF_TIME, missing_shards=(2,)), Action.COMPLETE_SCAN),
        (with_gaps(Gap.OUT_OF_TIME, operations=NEEDS_LOGIN), Action.LOG_IN),
        (with_gaps(Gap.OUT_OF_TIME, suspicions=(flaky("timeout:db"),)), Action.ALLOW_MORE_TIME),
        (with_gaps(Gap.ONE_AT_A_TIME, suspicions=(flaky("timeout:db"),)), Action.EXAMINE_SUSPICION),
        (with_gaps(Gap.ONE_AT_A_TIME, shard=SHARD), Action.CLOSE_GAP),
        (replace(SOUND, shard=SHARD, skipped_checks=("leak",)), Action.MERGE_SHARDS),
        (replace(SOUND, skipped_checks=("leak",), operations=NOT_ALLOWED), Action.RUN_FULL_SCAN),
        (replace(SOUND, operations=NOT_ALLOWED, untouched_destinations=REMOTE), Action.ALLOW_WRITES),
        (replace(SOUND, untouched_destinations=REMOTE), Action.ALLOW_HOST),
        (replace(SOUND, sites=(TESTED_CALL, LATE_CALL), stopped_by=Gap.OUT_OF_TIME), Action.TEST_REMAINING_CALLS),
        (SOUND, None),
    ],
)
def test_the_next_step_is_the_first_that_applies(result: ScanResult, action: Action | None) -> None:
    assert next_action(result, decide(result, Policy())) is action


def test_the_most_frequent_gap_is_the_main_one() -> None:
    result = with_gaps(Gap.NO_OUTCOME, Gap.ONE_AT_A_TIME, Gap.ONE_AT_A_TIME)
    assert [reason.code for reason in main_obstacles(result, decide(result, Policy()))] == [Gap.ONE_AT_A_TIME] * 2
