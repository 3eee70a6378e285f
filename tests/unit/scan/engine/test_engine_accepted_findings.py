"""What later scans say of the findings that a scan has accepted, and how findings are numbered."""

import pytest
from msgspec.structs import replace

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks import recovery, timeout, wrong_status
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.model.accepted_entries import Acceptance, AcceptedEntry
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.acceptance import acceptance_of, new_requests
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent
from raftchaos.scan.results.same_cause import join_same_cause
from raftchaos.scan.results.scan_result import Damage, Flaw, FlawKind, ScanResult, Variant
from raftchaos.scan.wording.accepted import parse_accepted, with_findings
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.report.scan_results import DUPLICATE_WRITE, RESULT, TIMEOUT
from tests.support.scanned_services import BreakableService, Dependencies, Endpoint, engine_for
from tests.support.simulated_shop.scans import SimulatedShop


def endpoint(dependencies: Dependencies, name: str, error_status: int) -> Endpoint:
    async def respond() -> int:
        return 200 if await dependencies.call("a") else error_status

    return Endpoint(name, respond)


@pytest.mark.simulation
async def test_a_finding_did_not_occur_only_if_its_own_trial_has_run(dependencies: Dependencies) -> None:
    async def scan(request: str, error_status: int = 503, check: str = "wrong_status") -> ScanResult:
        checks = select_checks(Check, only=[check]).checks
        return await engine_for(dependencies, [endpoint(dependencies, request, error_status)], checks=checks).run()

    accepted = with_findings([], (await scan("GET /cart", 404)).findings)
    repaired = await scan("GET /cart")

    reported = [entry.as_reported() for entry in accepted]
    assert list(build_scan_report(repaired, accepted=accepted).absent_findings) == reported != []
    for narrowed in (await scan("GET /other"), await scan("GET /cart", check="retry_storm")):
        assert list(build_scan_report(narrowed, accepted=accepted).untested_findings) == reported
    for replay in ("", "edited by hand"):
        assert not build_scan_report(repaired, accepted=[replace(accepted[0], replay=replay)]).absent_findings


@pytest.mark.simulation
async def test_a_scan_that_stops_early_does_not_say_that_a_race_is_gone(shop: SimulatedShop) -> None:
    checks = ["race_condition"]
    accepted = with_findings([], (await shop.scan("deposit", checks)).findings)
    await shop.repair()

    stopped = await shop.scan("deposit", checks, on_trial=lambda history, run: True)

    reported = [entry.as_reported() for entry in accepted]
    assert list(build_scan_report(stopped, accepted=accepted).untested_findings) == reported != []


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
        accepted = [AcceptedEntry(f"race_condition:{name}") for name in ("POST /a:lost_update stock", *entries)]
        return build_scan_report(replace(RESULT, findings=(finding,)), accepted=accepted).verdict

    fingerprint = "race_condition:POST /a:lost_update stock"
    race = replace(TIMEOUT, check="race_condition", fingerprint=fingerprint, severity=Severity.HIGH)
    race = replace(race, sites=(Site("POST /a"),))

    assert verdict("POST /a:server_error") is Verdict.PASSED
    assert verdict("POST /b:lost_update stock") is Verdict.FAILED
    assert verdict("POST /b:lost_update stock", "POST /b:lost_update stock") is Verdict.PASSED


# ---- The requests that an entry covers


@pytest.mark.simulation
async def test_an_accepted_timeout_does_not_cover_a_request_that_loses_its_own(dependencies: Dependencies) -> None:
    async def scan(checkout_timeout: float | None, acceptance: Acceptance) -> ScanResult:
        async def report() -> int:
            return 200 if await dependencies.call("a", timeout=None) else 503

        async def checkout() -> int:
            return 200 if await dependencies.call("a", timeout=checkout_timeout) else 503

        endpoints = [Endpoint("GET /report", report), Endpoint("GET /checkout", checkout)]
        return await engine_for(dependencies, endpoints, checks=[timeout.CHECK], acceptance=acceptance).run()

    accepted = with_findings([], (await scan(0.2, Acceptance(accepts_all=True))).findings)
    unchanged = await scan(0.2, Acceptance(accepted))
    regressed = await scan(None, Acceptance(accepted))

    assert build_scan_report(unchanged, accepted=accepted).verdict is Verdict.PASSED
    report = build_scan_report(regressed, accepted=accepted)
    assert report.verdict is Verdict.FAILED
    assert report.findings[0].text.startswith("GET /checkout was still waiting")
    assert "not accepted for GET /checkout" in report.findings[0].text
    assert build_scan_report(regressed, accepted=accepted, accepts_all=True).verdict is Verdict.PASSED


@pytest.mark.simulation
async def test_an_accepted_timeout_of_a_client_saves_no_trial_of_another_step(shop: SimulatedShop) -> None:
    accepted = [AcceptedEntry("timeout:database", requests=("POST /tally",))]

    (unaccepted,) = (await shop.scan("recount tally", ["timeout"])).findings
    (to_accept,) = (await shop.scan("recount tally", ["timeout"], acceptance=Acceptance(accepts_all=True))).findings
    (regressed,) = (await shop.scan("recount tally", ["timeout"], acceptance=Acceptance(accepted))).findings

    assert unaccepted.requests == ("POST /tally",)
    assert to_accept.requests == ("POST /tally", "POST /recount")
    assert new_requests(regressed, accepted) == ["POST /recount"]
    assert regressed.site.request == "POST /recount"
    assert (await shop.scan("recount tally", replay=regressed)).has_replayed_finding
    await shop.repair()
    repaired = await shop.scan("recount tally", ["timeout"], acceptance=Acceptance(accepted))
    assert build_scan_report(repaired, accepted=accepted).verdict is Verdict.PASSED


async def test_an_accepted_lack_of_recovery_does_not_shorten_the_wait_for_another_request(
    dependencies: Dependencies,
) -> None:
    async def respond() -> int:
        service.is_broken = service.is_broken or not await dependencies.call("a")
        return 503 if service.is_broken else 200

    service = BreakableService()
    endpoints = [Endpoint("GET /a", respond), Endpoint("GET /b", respond)]
    accepted = [AcceptedEntry("recovery:a:never_recovered", requests=("GET /a",))]
    engine = engine_for(dependencies, endpoints, service, checks=[recovery.CHECK], acceptance=Acceptance(accepted))

    (finding,) = (await engine.run()).findings

    assert new_requests(finding, accepted) == ["GET /b"]


@pytest.mark.parametrize(
    ("fingerprint", "request_name", "is_accepted"),
    [
        ("timeout:redis", "GET /cart", False),
        ("timeout:redis", "", True),  # The trials of a worker have no request.
        ("swallowed_error:redis:POST /orders/*", "POST /orders/*", True),
        ("swallowed_error:redis:POST /orders/*", "POST /orders", False),
        ("race_condition:POST /pay beside POST /close:orders", "POST /close", True),
        ("duplicate_write:payments:POST /charges", "POST /charges", False),
    ],
)
def test_an_entry_without_requests_covers_only_those_in_its_fingerprint(
    fingerprint: str, request_name: str, is_accepted: bool
) -> None:
    accepted = parse_accepted(f"accepted: [{{fingerprint: '{fingerprint}'}}]", "accepted.yaml")
    finding = replace(TIMEOUT, fingerprint=fingerprint, sites=(Site(request_name, "redis"),))

    assert (acceptance_of(finding, accepted) is not None) is is_accepted
    assert acceptance_of(finding, with_findings(accepted, [finding])) is not None


def test_the_name_of_an_accepted_request_is_no_pattern() -> None:
    assert not AcceptedEntry("timeout:redis", requests=("GET /orders/*",)).covers("GET /orders/*/items")


def test_an_update_keeps_the_requests_that_a_scan_has_not_seen() -> None:
    earlier = [AcceptedEntry(TIMEOUT.fingerprint, requests=(name,)) for name in ("GET /a", "GET /z")]

    (entry,) = with_findings(earlier, [TIMEOUT])

    assert entry.requests == ("GET /a", "GET /cart", "GET /z")


def test_each_of_two_joined_findings_is_accepted_for_its_own_requests() -> None:
    damage = Damage(flaws=(Flaw(FlawKind.MISSING_LOCK, ("a common write",)),))
    first = replace(TIMEOUT, fingerprint="timeout:a", sites=(Site("GET /a"), Site("GET /both")), damage=damage)
    second = replace(TIMEOUT, fingerprint="timeout:b", sites=(Site("GET /b"), Site("GET /both")), damage=damage)

    accepted = with_findings([], join_same_cause([first, second]))

    assert [entry.requests for entry in accepted] == [("GET /a", "GET /both"), ("GET /b", "GET /both")]
    (spread,) = join_same_cause([first, replace(second, sites=first.sites)])
    assert new_requests(spread, accepted) == ["GET /a"]


def test_an_accepted_cause_covers_a_symptom_only_in_its_own_requests() -> None:
    symptom = replace(TIMEOUT, sites=(DUPLICATE_WRITE.site, Site("GET /other")))
    finding = replace(DUPLICATE_WRITE, symptom_variants=(symptom.as_variant(),))

    assert new_requests(finding, with_findings([], [DUPLICATE_WRITE])) == ["GET /other"]
