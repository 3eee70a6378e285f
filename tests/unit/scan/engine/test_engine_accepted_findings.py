"""What later scans say of the findings that a scan has accepted, and how findings are numbered."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.experiments.results.scan_report import AcceptedFinding, Severity
from raftchaos.experiments.state.statuses import Verdict
from raftchaos.scan.checks import wrong_status
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent
from raftchaos.scan.results.scan_result import ScanResult, Variant
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.report.scan_results import DUPLICATE_WRITE, RESULT, TIMEOUT
from tests.support.scanned_services import Dependencies, Endpoint, engine_for
from tests.support.simulated_shop.scans import SimulatedShop


def endpoint(dependencies: Dependencies, name: str, error_status: int) -> Endpoint:
    async def respond() -> int:
        return 200 if await dependencies.call("a") else error_status

    return Endpoint(name, respond)


async def test_a_finding_did_not_occur_only_if_its_own_trial_has_run(dependencies: Dependencies) -> None:
    async def scan(request: str, error_status: int = 503, check: str = "wrong_status") -> ScanResult:
        checks = select_checks(Check, only=[check]).checks
        return await engine_for(dependencies, [endpoint(dependencies, request, error_status)], checks=checks).run()

    accepted = with_findings([], (await scan("GET /cart", 404)).findings)
    repaired = await scan("GET /cart")

    assert list(build_scan_report(repaired, accepted=accepted).absent_findings) == accepted != []
    for narrowed in (await scan("GET /other"), await scan("GET /cart", check="retry_storm")):
        assert list(build_scan_report(narrowed, accepted=accepted).untested_findings) == accepted
    for replay in ("", "edited by hand"):
        assert not build_scan_report(repaired, accepted=[replace(accepted[0], replay=replay)]).absent_findings


async def test_a_scan_that_stops_early_does_not_say_that_a_race_is_gone(shop: SimulatedShop) -> None:
    checks = ["race_condition"]
    accepted = with_findings([], (await shop.scan("deposit", checks)).findings)
    await shop.repair()

    stopped = await shop.scan("deposit", checks, on_trial=lambda history, run: True)

    assert list(build_scan_report(stopped, accepted=accepted).untested_findings) == accepted != []


async def test_the_report_keeps_the_numbers_of_the_events(dependencies: Dependencies) -> None:
    events: list[ScanEvent] = []
    endpoints = [endpoint(dependencies, "GET /a", 404), endpoint(dependencies, "GET /b", 403)]
    options = {"checks": [wrong_status.CHECK], "on_event": events.append}

    result = await engine_for(dependencies, endpoints, **options).run()

    numbers = {event.finding.fingerprint: event.number for event in events if isinstance(event, FindingConfirmed)}
    assert list(numbers.values()) == [1, 2]
    assert {finding.fingerprint: finding.number for finding in build_scan_report(result).findings} == numbers


def test_an_accepted_symptom_passes_with_and_without_its_cause() -> None:
    joined = replace(RESULT, findings=(replace(DUPLICATE_WRITE, symptom_variants=(TIMEOUT.as_variant(),)),))
    accepted = with_findings([], joined.findings)

    assert build_scan_report(replace(RESULT, findings=(TIMEOUT,)), accepted=accepted).verdict is Verdict.PASSED
    assert not build_scan_report(joined, accepted=accepted).untested_findings


def test_an_accepted_race_does_not_hide_that_of_another_request_for_the_same_data() -> None:
    def verdict(variant: str, *entries: str) -> Verdict:
        finding = replace(race, variants=(Variant(f"race_condition:{variant}", variant, "A title"),))
        accepted = [AcceptedFinding(f"race_condition:{name}") for name in ("POST /a:lost_update stock", *entries)]
        return build_scan_report(replace(RESULT, findings=(finding,)), accepted=accepted).verdict

    fingerprint = "race_condition:POST /a:lost_update stock"
    race = replace(TIMEOUT, check="race_condition", fingerprint=fingerprint, severity=Severity.HIGH)

    assert verdict("POST /a:server_error") is Verdict.PASSED
    assert verdict("POST /b:lost_update stock") is Verdict.FAILED
    assert verdict("POST /b:lost_update stock", "POST /b:lost_update stock") is Verdict.PASSED
