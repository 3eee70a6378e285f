"""Which reasons prevent a pass, and which of them a user can accept."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.capture.untouched import UntouchedDestination, UntouchedReason
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.verdict import Verdict
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import BROKEN_SERVICE_ENDINGS, SCAN_FAILURES, Case, CaseStatus, Gap, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.report import ReasonKind, ScanCounts
from raftchaos.scan.results.scan_result import DocumentedOperation, ScanResult, Suspicion, main_ending
from raftchaos.scan.results.sites import CountedSite, SiteGap, SiteKind
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.wording.accepted import parse_accepted, updated_entries
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.report.scan_results import flaky

ORDER = Site("POST /orders", "db", "INSERT orders")
LOOKUP = Site("GET /cart", "db", "SELECT carts")
SOUND = ScanResult(
    cases=(Case("timeout", ORDER, CaseStatus.PASSED),),
    sites=(
        CountedSite(SiteKind.COMMIT_POINT, ORDER),
        *(CountedSite(SiteKind.CALL, Site(name, "db", "GET")) for name in "abc"),
    ),
    trials=4,
)
UPSERT = SiteGap("unreadable_write", "it is an upsert", needs_verification=True)
BOTH_SUCCEEDED = Suspicion(
    code="both_succeeded", check="race_condition", site=ORDER, subject=ORDER.request, explanation="both did"
)


def with_site(kind: SiteKind, site: Site, *gaps: Gap | SiteGap, **changes: Any) -> ScanResult:
    counted = CountedSite(kind, site, tuple(SiteGap(gap) if isinstance(gap, Gap) else gap for gap in gaps))
    return replace(SOUND, sites=(*SOUND.sites, counted), **changes)


def with_operations(**gaps: Gap) -> ScanResult:
    """Return a result with one scanned operation. A keyword that begins with "post" names one that writes."""
    left_out = (DocumentedOperation(name, name.startswith("post"), gap) for name, gap in gaps.items())
    return replace(SOUND, operations=(DocumentedOperation("GET /a", writes=False), *left_out))


@pytest.mark.parametrize(
    ("result", "name"),
    [
        (replace(SOUND, suspicions=(flaky("timeout:db"),)), "flaky:timeout:db"),
        (replace(SOUND, suspicions=(BOTH_SUCCEEDED,)), "suspicious:both_succeeded:POST /orders"),
        (replace(SOUND, stopped_by=Gap.FLOW_FAILS), "untested:flow_fails"),
        (replace(SOUND, sqlite_files=("app.db",)), "untested:sqlite_file:app.db"),
        (replace(SOUND, may_lack_sqlite_files=True), "untested:sqlite_unknown"),
        (replace(SOUND, dependencies_without_faults=("redis",)), "untested:no_fault:redis"),
        (replace(SOUND, cases=()), "untested:nothing_decided"),
        (with_site(SiteKind.CALL, LOOKUP, UPSERT), "untested:unreadable_write:GET /cart:db:SELECT carts"),
        (with_site(SiteKind.CALL, Site("GET /x"), Gap.REQUEST_FAILS), "untested:request_fails:GET /x"),
        (with_site(SiteKind.EVENT, Site(event="stop"), Gap.REQUEST_REJECTED), "untested:request_rejected:stop"),
        (with_site(SiteKind.PAIR, Site("a", event="b"), Gap.RACE_RATE_LIMITED), "untested:race_rate_limited:a:b"),
        (with_operations(post=Gap.NO_RECORD), "untested:no_record:post"),
        (with_operations(get=Gap.NEEDS_LOGIN), "untested:needs_login:get"),
    ],
)
def test_a_lasting_reason_prevents_a_pass_until_it_is_accepted_by_name(result: ScanResult, name: str) -> None:
    assert decide(result, Policy()).verdict is Verdict.INCONCLUSIVE
    assert "--update-accepted" in build_scan_report(result).notes[-1]

    entries = updated_entries(result, Policy())

    assert [entry.fingerprint for entry in entries] == [name]
    report = build_scan_report(result, accepted=entries)
    assert report.verdict is Verdict.PASSED
    assert f"accepted 1 {'gap' if name.startswith('untested') else 'suspicion'}" in report.summary
    assert not report.untested_findings


@pytest.mark.parametrize(
    "result",
    [
        ScanResult(),
        with_site(SiteKind.DEPENDENCY, Site(dependency="db"), Gap.OUT_OF_TIME, stopped_by=Gap.OUT_OF_TIME),
        with_site(SiteKind.PAIR, Site("a"), Gap.ONE_AT_A_TIME, Gap.OUT_OF_TIME, stopped_by=Gap.UNEXPLAINED_DAMAGE),
        with_site(SiteKind.CALL, Site("GET /x"), Gap.OUT_OF_TIME, stopped_by=Gap.OUT_OF_TIME),
        with_site(SiteKind.CALL, LOOKUP, Gap.CHECK_FAILED),
        with_operations(post=Gap.OUT_OF_TIME),
        replace(SOUND, suspicions=(flaky("timeout:db", code=Gap.OUT_OF_TIME),), stopped_by=Gap.OUT_OF_TIME),
        replace(SOUND, dependencies_without_faults=("redis",), stopped_by=Gap.OUT_OF_TIME),
        replace(SOUND, missing_shards=(2,)),
        replace(SOUND, stopped_by=Gap.REQUEST_FAILS),
        *(replace(SOUND, stopped_by=main_ending(Gap.SERVICE_DOWN, failure)) for failure in sorted(SCAN_FAILURES)),
    ],
)
def test_neither_a_lack_of_time_nor_a_failure_of_the_scan_can_be_accepted(result: ScanResult) -> None:
    assert build_scan_report(result, accepts_all=True).verdict is Verdict.INCONCLUSIVE
    report = build_scan_report(result)
    assert "--update-accepted" not in " ".join((report.summary, *report.notes))


@pytest.mark.parametrize("ending", sorted(BROKEN_SERVICE_ENDINGS))
def test_damage_that_belongs_to_no_request_cannot_be_accepted(ending: Gap) -> None:
    result = replace(SOUND, stopped_by=main_ending(Gap.FLOW_FAILS, ending))
    entries = [AcceptedEntry(name) for name in (f"suspicious:{ending}", f"untested:{ending}", "untested:flow_fails")]

    assert decide(result, Policy(entries)).verdict is Verdict.INCONCLUSIVE
    assert updated_entries(result, Policy()) == []


def test_a_replay_needs_no_coverage_but_a_comparison_of_its_writes() -> None:
    assert decide(with_site(SiteKind.PAIR, ORDER, Gap.CALL_NOT_HIT, is_replay=True), Policy()).verdict is Verdict.PASSED
    assert decide(with_site(SiteKind.CALL, ORDER, UPSERT, is_replay=True), Policy()).verdict is Verdict.INCONCLUSIVE


def test_an_accepted_gap_covers_neither_another_site_nor_another_reason() -> None:
    policy = Policy(updated_entries(with_site(SiteKind.COMMIT_POINT, LOOKUP, UPSERT), Policy()))

    for result in (
        with_site(SiteKind.COMMIT_POINT, replace(LOOKUP, request="POST /new"), UPSERT),
        with_site(SiteKind.COMMIT_POINT, LOOKUP, UPSERT, Gap.ONE_AT_A_TIME),
    ):
        assert decide(result, policy).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("gap", [Gap.EXCLUDED, Gap.WRITES_NOT_ALLOWED])
def test_what_the_user_leaves_out_is_out_of_scope(gap: Gap) -> None:
    decision = decide(with_operations(post_a=gap, post_b=gap, post_c=gap), Policy(min_coverage=100))

    assert decision.verdict is Verdict.PASSED
    assert {reason.kind for reason in decision.reasons} == {ReasonKind.OUT_OF_SCOPE}


def test_a_pass_needs_a_share_of_the_reading_operations_if_a_check_tests_reads() -> None:
    result = with_operations(a=Gap.NO_RECORD, b=Gap.NO_RECORD)

    assert decide(with_operations(a=Gap.NO_RECORD), Policy()).verdict is Verdict.PASSED
    assert decide(result, Policy()).verdict is Verdict.INCONCLUSIVE
    assert decide(result, Policy(min_coverage=33)).verdict is Verdict.PASSED
    assert decide(replace(result, sites=SOUND.sites[:1]), Policy()).verdict is Verdict.PASSED


@pytest.mark.parametrize("name", ["timeout:db", "flaky:timeout:db"])
def test_an_entry_does_not_cover_a_flaky_weakness_of_another_request(name: str) -> None:
    result = replace(SOUND, suspicions=(flaky("timeout:db"), replace(flaky("timeout:db"), site=ORDER)))
    policy = Policy([AcceptedEntry(name, requests=("GET /cart",))])

    assert [reason.site for reason in decide(result, policy).obstacles] == [ORDER]
    assert decide(result, Policy(updated_entries(result, policy))).verdict is Verdict.PASSED


def test_the_threshold_of_severity_applies_to_flaky_weaknesses_but_not_to_other_suspicions() -> None:
    policy = Policy([AcceptedEntry("wrong_status:db:404", requests=("GET /cart",))], fail_on=Severity.HIGH)
    weaknesses = (flaky("timeout:db"), flaky("wrong_status:db:404", Severity.HIGH))

    assert decide(replace(SOUND, suspicions=weaknesses), policy).verdict is Verdict.PASSED
    assert decide(replace(SOUND, suspicions=(BOTH_SUCCEEDED,)), policy).verdict is Verdict.INCONCLUSIVE


def test_the_proxy_of_a_peer_is_listed_as_out_of_scope() -> None:
    destination = UntouchedDestination("127.0.0.1:16379", UntouchedReason.RAFTCHAOS, connections=1)
    decision = decide(replace(SOUND, untouched_destinations=(destination,)), Policy())
    assert [(reason.kind, reason.subject) for reason in decision.reasons] == [
        (ReasonKind.OUT_OF_SCOPE, "127.0.0.1:16379")
    ]


CLEAN = ScanCounts(new_findings=0, accepted_findings=0, passed_cases=3, untested_cases=0, is_complete=True)


@pytest.mark.parametrize(
    ("counts", "verdict"),
    [
        (CLEAN, Verdict.PASSED),
        (replace(CLEAN, passed_cases=0, accepted_findings=1), Verdict.PASSED),
        (replace(CLEAN, new_findings=1), Verdict.FAILED),
        (replace(CLEAN, new_findings=1, is_complete=False), Verdict.FAILED),
        (replace(CLEAN, is_complete=False), Verdict.INCONCLUSIVE),
        (replace(CLEAN, passed_cases=0, untested_cases=4), Verdict.INCONCLUSIVE),
    ],
)
def test_the_counts_decide_the_verdict(counts: ScanCounts, verdict: Verdict) -> None:
    assert counts.verdict is verdict


@pytest.mark.parametrize("content", ["canary: x", "TOKEN=canary: x", "canary", "- canary", "a: *canary"])
def test_an_error_quotes_nothing_from_an_unrelated_file_of_accepted_findings(content: str) -> None:
    with pytest.raises(RaftchaosError) as raised:
        parse_accepted(content, "linked.yaml")
    assert "canary" not in f"{raised.value} {raised.value.details}"
