"""Replays of single findings."""

import asyncio
import contextlib
import dataclasses
import itertools

import pytest
from msgspec.structs import replace

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks import leak
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.planning.faults import hang, outage
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.scan_traces import call, profile
from tests.support.scanned_services import (
    CLIENT_TIMEOUT_SECONDS,
    SETTINGS,
    BreakableService,
    Dependencies,
    Endpoint,
    engine_for,
    fingerprints,
)


async def test_a_replay_runs_its_trial_even_if_no_measurement_calls_for_it(dependencies: Dependencies) -> None:
    async def cart() -> int:
        for _ in range(8):
            with contextlib.suppress(TimeoutError):
                return 200 if await asyncio.wait_for(dependencies.call("a", timeout=None), 0.4) else 503
        return 503

    trial = hang(profile("GET /cart", []), "a")
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=Replay.of("timeout", trial)).run()
    assert (fingerprints(result), result.trials) == ({"timeout:a"}, 1)


async def test_a_replay_tries_again_if_one_repetition_misses_the_weakness(dependencies: Dependencies) -> None:
    failure_statuses = itertools.chain([401, 503], itertools.repeat(401))

    async def cart() -> int:
        return 200 if await dependencies.call("a") else next(failure_statuses)

    replay = Replay.of("wrong_status", outage(profile("GET /cart", []), ["a"]))
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=replay).run()
    assert [finding.check for finding in result.findings] == ["wrong_status"]


@pytest.mark.simulation
async def test_a_replay_does_not_pass_by_other_trials_than_its_own(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 503

    unknown_trial = dataclasses.replace(hang(profile("GET /cart", []), "a"), faults=())
    replay = Replay.of("timeout", unknown_trial)
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=replay).run()
    assert result.stopped_by is Gap.UNDECIDED_REPLAY


@pytest.mark.parametrize("can_restart", [True, False])
async def test_damage_to_another_request_is_found_and_replayed(dependencies: Dependencies, can_restart: bool) -> None:
    service = BreakableService()

    async def culprit() -> int:
        if await dependencies.call("a"):
            return 200
        service.is_broken = True
        return 503

    async def victim() -> int:
        return 200 if not service.is_broken and await dependencies.call("a", query="/other") else 503

    endpoints = [Endpoint("GET /culprit", culprit), Endpoint("GET /victim", victim)]
    target = service if can_restart else None
    checks = select_checks(Check, only=["recovery"]).checks
    (finding,) = (await engine_for(dependencies, endpoints, target, checks=checks).run()).findings
    assert (finding.site.request, finding.evidence.deviations.wrong_responses[0].request) == (
        "GET /culprit",
        "GET /victim",
    )

    await service.restart()
    replayed = await engine_for(dependencies, endpoints, target, replay=Replay.parse(finding.replay)).run()
    assert fingerprints(replayed) == {"recovery:a:never_recovered"}


@pytest.mark.simulation
async def test_a_replay_tells_a_different_weakness_from_its_own(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else status

    status = 401
    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    replay = Replay.parse(finding.replay)
    assert (await engine_for(dependencies, endpoints, replay=replay).run()).has_replayed_finding
    status = 404
    assert (
        "a different one" in build_scan_report(await engine_for(dependencies, endpoints, replay=replay).run()).summary
    )


@pytest.mark.simulation
async def test_a_call_that_only_a_fallback_makes_is_tested_and_replayed(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") or await dependencies.call("b", timeout=None) else 503

    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    replayed = await engine_for(dependencies, endpoints, replay=Replay.parse(finding.replay)).run()
    assert fingerprints(replayed) == {finding.fingerprint} == {"timeout:b"}


@pytest.mark.simulation
async def test_a_fallback_is_replayed_although_a_cold_cache_has_shown_its_call(dependencies: Dependencies) -> None:
    is_cached = True

    async def cart() -> int:
        nonlocal is_cached
        is_hit = await dependencies.call("a") and is_cached
        is_cached = True
        return 200 if is_hit or await dependencies.call("b", timeout=None) else 503

    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    is_cached = False
    assert (await engine_for(dependencies, endpoints, replay=Replay.parse(finding.replay)).run()).has_replayed_finding


@pytest.mark.parametrize(("timeout", "verdict"), [(None, Verdict.FAILED), (CLIENT_TIMEOUT_SECONDS, Verdict.PASSED)])
async def test_a_replay_follows_a_call_that_has_moved(
    dependencies: Dependencies, timeout: float | None, verdict: Verdict
) -> None:
    def cart(*timeouts: float | None) -> list[Endpoint]:
        async def handle() -> int:
            successes = [await dependencies.call("a", seconds) for seconds in timeouts]
            return 200 if all(successes) else 503

        return [Endpoint("GET /cart", handle)]

    checks = select_checks(Check, only=["timeout"]).checks
    (finding,) = (await engine_for(dependencies, cart(CLIENT_TIMEOUT_SECONDS, None), checks=checks).run()).findings
    changed = cart(CLIENT_TIMEOUT_SECONDS, CLIENT_TIMEOUT_SECONDS, timeout)
    result = await engine_for(dependencies, changed, replay=Replay.parse(finding.replay)).run()
    assert build_scan_report(result).verdict is verdict


@pytest.mark.parametrize(
    ("later_dependency", "later_timeout", "verdict"),
    [("a", None, Verdict.FAILED), ("a", CLIENT_TIMEOUT_SECONDS, Verdict.PASSED), ("b", None, Verdict.INCONCLUSIVE)],
)
async def test_a_replay_fails_until_the_finding_is_fixed(
    dependencies: Dependencies, later_dependency: str, later_timeout: float | None, verdict: Verdict
) -> None:
    def cart(dependency: str, timeout: float | None) -> Endpoint:
        async def handle() -> int:
            return 200 if await dependencies.call(dependency, timeout) else 503

        return Endpoint("GET /cart", handle)

    (finding,) = (await engine_for(dependencies, [cart("a", None)]).run()).findings
    replay = Replay.parse(finding.replay)
    result = await engine_for(dependencies, [cart(later_dependency, later_timeout)], replay=replay).run()
    assert (build_scan_report(result).verdict, result.trials) == (verdict, 1)


async def test_the_replay_of_a_leak_passes_even_if_the_repaired_request_is_slow(dependencies: Dependencies) -> None:
    async def report() -> int:
        await asyncio.sleep(0.5)
        return 200 if await dependencies.call("a") else 503

    request = profile("GET /report", [replace(call("payments", "POST /items"), proxy="a")])
    trial, *_ = leak.plan(request, request.calls[0], Knowledge(SETTINGS))
    result = await engine_for(dependencies, [Endpoint(request.name, report)], replay=Replay.of("leak", trial, "")).run()
    assert result.passed
    assert result.is_complete
