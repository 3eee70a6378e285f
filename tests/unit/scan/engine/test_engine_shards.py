"""Shards divide the cases of a scan, and their merged report says what the whole scan would."""

import asyncio
from collections import Counter
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.deployments import DeploymentEvent
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.roles import TableOverrides
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning.shards import WHOLE_SCAN, Shard, ShardAssignment
from raftchaos.scan.results.merge import merge_results
from raftchaos.scan.results.scan_result import (
    CaseGroup,
    Damage,
    Flaw,
    FlawKind,
    ScannedShard,
    ScanResult,
    SkippedRequest,
    Subject,
)
from raftchaos.scan.results.sites import CountedSite, SiteGap, SiteKind
from raftchaos.scan.wording.summary import build_scan_report, merge_reports, with_result
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.report.scan_results import TIMEOUT, flaky
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint
from tests.support.simulated_shop.scans import SimulatedShop

SHARD = ScannedShard(
    number=1,
    total=2,
    groups=(),
    checks=(),
    accepted=(),
    fail_on=Severity.LOW,
    min_coverage=50,
    settings=ScanSettings(),
    has_verification=False,
)


def passing(number: int, **changes: object) -> ScanResult:
    case = Case("timeout", Site(f"GET /{number}", "a", "GET"), CaseStatus.PASSED)
    return ScanResult(
        cases=(case,), sites=(CountedSite(SiteKind.CALL, case.site),), shard=replace(SHARD, number=number, **changes)
    )


def verdict_of(results: Sequence[ScanResult]) -> Verdict:
    return merge_reports([with_result(build_scan_report(result), result) for result in results]).verdict


@pytest.mark.simulation
async def test_shards_find_what_the_whole_scan_finds_and_share_no_trial(dependencies: Dependencies) -> None:
    def endpoint(name: str, dependency: str, error_status: int) -> Endpoint:
        async def handle() -> int:
            return 200 if await dependencies.call(dependency) else error_status

        return Endpoint(name, handle)

    async def scan(shard: Shard) -> ScanResult:
        service = Service([endpoint("GET /a", "a", 404), endpoint("GET /b", "a", 404), endpoint("GET /c", "b", 503)])
        workload = RequestWorkload(dependencies, service, SETTINGS, shard=shard)
        checks = select_checks(Check, only=["wrong_status", "isolation", "timeout"]).checks
        result = await Engine(workload, checks, SETTINGS.budget_seconds).run()
        return replace(result, shard=replace(SHARD, number=shard.number, groups=workload.assignment.groups))

    whole = await scan(WHOLE_SCAN)
    shards = [await scan(Shard(number, 2)) for number in (1, 2)]

    merged = merge_results(shards)
    assert merged.is_complete
    assert set(merged.cases) == set(whole.cases)
    assert set(whole.sites) >= set(merged.sites)
    assert merged.coverage[SiteKind.DEPENDENCY] == whole.coverage[SiteKind.DEPENDENCY]
    (finding,) = merged.findings
    assert finding.requests == ("GET /a", "GET /b")
    first_trials, second_trials = ({name for case in shard.cases for name in case.trials} for shard in shards)
    assert first_trials.isdisjoint(second_trials)
    assert verdict_of(shards[:1]) is Verdict.FAILED
    accepted = (AcceptedEntry(finding.fingerprint, requests=finding.requests),)
    assert (
        verdict_of([replace(each, shard=replace(each.shard, accepted=accepted)) for each in shards]) is Verdict.PASSED
    )


@pytest.mark.simulation
async def test_each_pair_belongs_to_one_shard(shop: SimulatedShop) -> None:
    async def scan(shard: Shard) -> ScanResult:
        result = await shop.scan("open_ticket pay_fee bill", ["race_condition.pair"], shard=shard)
        return replace(result, shard=replace(SHARD, number=shard.number))

    whole = await scan(WHOLE_SCAN)
    shards = [await scan(Shard(number, 2)) for number in (1, 2)]

    merged = merge_results(shards)
    counts = [result.coverage[SiteKind.PAIR].total for result in shards]
    assert min(counts) > 0
    assert sum(counts) == whole.coverage[SiteKind.PAIR].total
    assert merged.coverage == whole.coverage
    assert {each.fingerprint for each in merged.findings} == {each.fingerprint for each in whole.findings} != set()


@pytest.mark.parametrize("total", [1, 2, 3, 4, 30])
def test_each_start_and_stop_and_each_test_of_a_dependency_has_exactly_one_shard(total: int) -> None:
    requests = ["GET /a", "GET /b", "GET /c"]
    shards = [ShardAssignment(Shard(number, total), requests, ["a", "b"], "GET /b") for number in range(1, total + 1)]
    events = [Site(dependency=name, event=DeploymentEvent.START) for name in ("a", "b", "rarely used")]
    events += [Site(event=DeploymentEvent.STOP), Site("GET /a", event=DeploymentEvent.RESTART)]
    assert Counter(site for shard in shards for site in events if shard.owns_event(site)) == Counter(events)
    sites = [Site(request, "a", "SET") for request in requests]
    assert len({shard for shard in shards for site in sites if shard.owns_case("failover", site, is_regular=True)}) == 1


@pytest.mark.parametrize("total", [2, 30])
def test_only_the_shards_of_a_start_and_of_the_stop_need_the_whole_matrix(total: int) -> None:
    events = [Site(dependency="a", event=DeploymentEvent.START), Site(event=DeploymentEvent.STOP)]
    shards = [
        ShardAssignment(Shard(number + 1, total), ["GET /a", "GET /b"], ["a"], "GET /b") for number in range(total)
    ]
    owners = {shard for shard in shards for event in events if shard.owns_event(event)}
    assert {shard for shard in shards if shard.needs_whole_matrix()} == owners


@pytest.mark.parametrize(
    ("others", "verdict"),
    [
        pytest.param([passing(2)], Verdict.PASSED, id="all are there"),
        pytest.param([replace(passing(2), cases=())], Verdict.PASSED, id="one has no cases"),
        pytest.param([passing(2, settings=ScanSettings(budget_seconds=9))], Verdict.PASSED, id="one had less time"),
        pytest.param([], Verdict.INCONCLUSIVE, id="one is missing"),
        pytest.param([replace(passing(2), stopped_by=Gap.CANCELLED)], Verdict.INCONCLUSIVE, id="one ended early"),
        pytest.param([replace(passing(2), stopped_by=Gap.OUT_OF_TIME)], Verdict.PASSED, id="one lacked only time"),
        pytest.param(
            [replace(passing(2, groups=(CaseGroup(Subject.FAILOVER),)), stopped_by=Gap.OUT_OF_TIME)],
            Verdict.INCONCLUSIVE,
            id="one lacked time and disagrees",
        ),
        pytest.param(
            [replace(passing(2), unreached_requests=(SkippedRequest(Gap.OUT_OF_TIME, "POST /pay"),))],
            Verdict.INCONCLUSIVE,
            id="one did not get to a request",
        ),
        pytest.param(
            [replace(passing(2), suspicions=(flaky("timeout:a"),))],
            Verdict.INCONCLUSIVE,
            id="one could not confirm a weakness",
        ),
        pytest.param([passing(2, groups=(CaseGroup(Subject.FAILOVER),))], Verdict.INCONCLUSIVE, id="they disagree"),
        pytest.param(
            [replace(passing(2), dependencies_without_faults=("b",))], Verdict.INCONCLUSIVE, id="none reached b"
        ),
    ],
)
def test_a_merged_scan_passes_only_if_it_is_complete(others: list[ScanResult], verdict: Verdict) -> None:
    assert verdict_of([passing(1), *others]) is verdict


def test_shards_that_skip_different_checks_are_refused() -> None:
    with pytest.raises(UsageError, match="differ in their checks"):
        merge_results([passing(1), replace(passing(2), skipped_checks=("cache",))])


def test_a_fault_of_any_shard_counts_for_its_dependency() -> None:
    results = [
        replace(passing(1), dependencies_with_faults=("b",)),
        replace(passing(2), dependencies_without_faults=("b",)),
    ]
    assert verdict_of(results) is Verdict.PASSED


def test_a_dependency_needs_its_trials_in_all_shards() -> None:
    tested = CountedSite(SiteKind.DEPENDENCY, Site(dependency="a"))
    results = [
        replace(passing(1), sites=(tested,)),
        replace(passing(2), sites=(replace(tested, gaps=(SiteGap(Gap.NO_OUTCOME),), is_partly_tested=True),)),
    ]
    assert merge_results(results).sites == results[1].sites
    assert verdict_of(results) is Verdict.INCONCLUSIVE


def test_the_minimum_coverage_applies_to_all_shards_together() -> None:
    gaps = tuple(CountedSite(SiteKind.CALL, Site(name, "a", "GET"), (SiteGap(Gap.CALL_NOT_HIT),)) for name in "abc")
    first = replace(passing(1), sites=(*passing(1).sites, *gaps))
    assert build_scan_report(first).verdict is Verdict.PASSED
    assert verdict_of([first, passing(2)]) is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(
    "other",
    [
        passing(1),
        passing(2, total=3),
        passing(2, checks=("leak",)),
        passing(2, settings=ScanSettings(timeout_seconds=60)),
        passing(2, settings=ScanSettings(recovery_seconds=60)),
        passing(2, settings=ScanSettings(tables=TableOverrides(data=("visits",)))),
        passing(2, settings=ScanSettings(tables=TableOverrides(logs=("orders",)))),
        passing(2, has_verification=True),
    ],
)
def test_the_shards_of_different_scans_are_refused(other: ScanResult) -> None:
    with pytest.raises(UsageError):
        merge_results([passing(1), other])


@pytest.mark.parametrize(("column", "count"), [("carts.quantity", 1), ("carts.points", 2)])
def test_the_findings_of_different_shards_are_joined_if_they_have_one_cause(column: str, count: int) -> None:
    def result(number: int, lost_column: str) -> ScanResult:
        site = Site(f"POST /{number}", "a", "UPDATE carts")
        damage = Damage(tables=("carts",), flaws=(Flaw(FlawKind.MISSING_LOCK, ("column", lost_column)),))
        finding = replace(TIMEOUT, fingerprint=site.request, sites=(site,), damage=damage)
        case = Case(finding.check, site, CaseStatus.FINDING, fingerprints=(finding.fingerprint,))
        return replace(passing(number), findings=(finding,), cases=(case,))

    merged = merge_results([result(1, "carts.quantity"), result(2, column)])

    assert len(merged.findings) == count
    assert {case.fingerprints for case in merged.cases} == {(finding.fingerprint,) for finding in merged.findings}


async def test_a_shard_that_had_no_time_to_learn_its_requests_prevents_a_pass(dependencies: Dependencies) -> None:
    async def handle() -> int:
        await asyncio.sleep(0.1)
        return 200 if await dependencies.call("a") else 503

    service = Service([Endpoint("POST /a", handle, writes=True)])
    workload = RequestWorkload(dependencies, service, SETTINGS, shard=Shard(1, 2))
    unlearned = await Engine(workload, select_checks(Check, only=["wrong_status"]).checks, 0.05).run()

    assert verdict_of([replace(unlearned, shard=SHARD), passing(2)]) is Verdict.INCONCLUSIVE
