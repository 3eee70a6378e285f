"""A finding, which the user may accept, explains only its own kind of damage at its own dependency."""

import asyncio

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks import recovery
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.procedures.known_damage import FailingRequest, KnownDamage, ServiceFailure
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scan_traces import bad
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint, fingerprints, obstacles

LATER_FAILURES = 4
FOR_GOOD = 1_000_000


class WeakService:
    """A service whose request at "a" has the weakness that is named like its finding. That at "b" is sound."""

    def __init__(self, dependencies: Dependencies, weakness: str) -> None:
        self._dependencies = dependencies
        self._weakness = weakness
        self._exit_code: int | None = None
        self._remaining_failures = 0
        self._is_b_broken = False
        self.sends_until_exit = FOR_GOOD
        self.breaks_after_fault_at_b = False
        self.b_broke_at: list[float] = []

    def exit_code(self) -> int | None:
        return self._exit_code

    async def restart(self) -> None:
        self._exit_code = None
        self._remaining_failures = 0
        self._is_b_broken = False

    async def scan(self, budget_seconds: float = SETTINGS.budget_seconds) -> ScanResult:
        await self.restart()
        endpoints = [Endpoint("GET /a", self._count_and_call_a), Endpoint("GET /b", self._call_b)]
        workload = RequestWorkload(self._dependencies, Service(endpoints, self), SETTINGS)
        return await Engine(workload, [recovery.CHECK], budget_seconds).run()

    async def _count_and_call_a(self) -> int:
        status = await self._call_a()
        self.sends_until_exit -= 1
        if not self.sends_until_exit:
            self._exit_code = 1
        return status

    async def _call_a(self) -> int:
        if self._exit_code is not None or self._remaining_failures:
            self._remaining_failures -= 1
            return 503
        if await self._dependencies.call("a"):
            return 200
        if self._weakness == "exited":
            self._exit_code = 1
        self._remaining_failures = LATER_FAILURES if self._weakness == "later_requests_failed" else FOR_GOOD
        return 503

    async def _call_b(self) -> int:
        if self._exit_code is not None or self._is_b_broken:
            return 503
        if await self._dependencies.call("b"):
            return 200
        if self.breaks_after_fault_at_b:
            self._is_b_broken = True
            self.b_broke_at.append(asyncio.get_running_loop().time())
        return 503


def verdict_with_accepted_findings(result: ScanResult) -> Verdict:
    return build_scan_report(result, accepted=with_findings([], result.findings), min_coverage=0).verdict


@pytest.mark.simulation
@pytest.mark.parametrize("weakness", ["later_requests_failed", "never_recovered", "exited"])
async def test_an_accepted_finding_explains_its_own_damage(dependencies: Dependencies, weakness: str) -> None:
    result = await WeakService(dependencies, weakness).scan()

    assert fingerprints(result) == {f"recovery:a:{weakness}"}
    assert verdict_with_accepted_findings(result) is Verdict.PASSED


@pytest.mark.simulation
@pytest.mark.parametrize("weakness", ["later_requests_failed", "never_recovered"])
async def test_an_accepted_finding_about_failures_never_explains_an_exit(
    dependencies: Dependencies, weakness: str
) -> None:
    """An exit during the confirmation of that finding belongs to no trial, so nothing else reports it."""
    all_obstacles = []
    for sends_until_exit in range(20, 44, 4):
        service = WeakService(dependencies, weakness)
        service.sends_until_exit = sends_until_exit

        result = await service.scan()

        assert fingerprints(result) == {f"recovery:a:{weakness}"}
        assert verdict_with_accepted_findings(result) is Verdict.INCONCLUSIVE
        all_obstacles.append(obstacles(result))
    assert {Gap.UNEXPLAINED_DAMAGE} in all_obstacles


async def test_an_accepted_finding_does_not_explain_another_request_that_fails_when_the_time_ends(
    dependencies: Dependencies,
) -> None:
    service = WeakService(dependencies, "later_requests_failed")
    service.breaks_after_fault_at_b = True
    started_at = asyncio.get_running_loop().time()
    await service.scan()

    result = await service.scan(service.b_broke_at[0] - started_at + SETTINGS.recovery_seconds / 2)

    assert fingerprints(result) == {"recovery:a:later_requests_failed"}
    assert [(suspicion.code, suspicion.subject) for suspicion in result.suspicions] == [(Gap.OUT_OF_TIME, "GET /b")]


def damage_at_a(later_state: Recovery) -> KnownDamage:
    known = KnownDamage()
    known.add(History(Trial("GET /a", "a", (), Impact.OUTAGE), bad(), 0.1, took_effect=True, recovery=later_state))
    return known


@pytest.mark.parametrize(
    ("later_state", "has_exited"), [(Recovery(exit_code=1), True), (Recovery(succeeds=False), False)]
)
def test_a_finding_explains_only_the_same_damage_after_a_fault_at_its_dependency(
    later_state: Recovery, has_exited: bool
) -> None:
    known = damage_at_a(later_state)

    assert known.explains(ServiceFailure(has_exited, frozenset("ab")))
    assert not known.explains(ServiceFailure(has_exited, frozenset("b")))
    assert not known.explains(ServiceFailure(not has_exited, frozenset("ab")))


def test_a_finding_about_a_few_failures_explains_no_more_than_those() -> None:
    known = damage_at_a(Recovery(failed_requests=LATER_FAILURES))

    assert known.explains_failures(FailingRequest("GET /a", LATER_FAILURES, frozenset("a")))
    assert not known.explains_failures(FailingRequest("GET /a", LATER_FAILURES + 1, frozenset("a")))
    assert damage_at_a(Recovery(succeeds=False)).explains_failures(FailingRequest("GET /a", 100, frozenset("a")))
