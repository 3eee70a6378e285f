"""What the speed of the machine and the time limit change in a scan of the simulated shop, and what they do not."""

import asyncio
import re

import pytest

from raftchaos.scan.engine.engine import budget_for, deployment_seconds
from raftchaos.scan.model.cases import CaseStatus, Gap
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.ending import advise_on_time
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.simulated_shop.scans import SimulatedShop


def statuses(result: ScanResult) -> set[tuple[object, ...]]:
    return {(case.check, case.site, case.status, case.fingerprints) for case in result.cases}


@pytest.mark.simulation
async def test_a_busy_machine_gives_each_case_the_same_result(shop: SimulatedShop) -> None:
    async def start_slowly() -> None:
        await asyncio.sleep(15.0)
        await shop.service.start()

    idle = await shop.scan("note export ship withdraw")
    await shop.service.restart()
    shop.service.delay_seconds = 0.1
    shop.service.restart = start_slowly

    busy = await shop.scan("note export ship withdraw", start_seconds=15.0, budget_seconds=500.0)

    assert busy.duration_seconds > 3 * idle.duration_seconds
    assert not busy.missed_trials
    assert statuses(busy) == statuses(idle)


async def test_a_scan_that_runs_out_of_time_names_each_check_and_site_that_lacks_a_trial(shop: SimulatedShop) -> None:
    flow = "open_order deposit members"
    checks = ["wrong_status", "race_condition", "unsafe_retry", "timeout"]
    whole = await shop.scan(flow, checks)

    result = await shop.scan(flow, checks, budget_seconds=0.6 * whole.duration_seconds)

    assert not build_scan_report(whole).out_of_time
    assert result.stopped_by is Gap.OUT_OF_TIME
    untested = [
        case for case in result.cases if case.status is CaseStatus.NOT_TESTED and case.reason == Gap.OUT_OF_TIME
    ]
    assert untested
    missed_checks = {check for missed in result.missed_trials for check in missed.checks}
    assert {case.check for case in untested} <= missed_checks
    incomplete = {counted.site for counted in result.sites if counted.reason == Gap.OUT_OF_TIME}
    assert incomplete <= {missed.site for missed in result.missed_trials}
    assert "POST /deposit" in {work.subject for work in build_scan_report(result).out_of_time}


@pytest.mark.simulation
@pytest.mark.parametrize(
    "flow", ["register join redeem", "open_ticket accept retract members", "open_order bill reward"]
)
@pytest.mark.parametrize("delay_seconds", [0.0, 0.1])
async def test_the_advised_duration_is_right_within_a_quarter(
    shop: SimulatedShop, flow: str, delay_seconds: float
) -> None:
    shop.service.delay_seconds = delay_seconds
    whole_seconds = (await shop.scan(flow)).duration_seconds

    result = await shop.scan(flow, budget_seconds=0.6 * whole_seconds)

    advice = re.search(r"--max-duration=(\d+)s", advise_on_time(result))
    assert advice is not None
    assert int(advice[1]) == pytest.approx(whole_seconds, rel=0.25)


@pytest.mark.parametrize("learning_seconds", [1.0, 40.0, 400.0])
def test_the_budget_for_some_trials_leaves_the_deployment_its_time(learning_seconds: float) -> None:
    budget_seconds = budget_for(500.0, learning_seconds)

    assert budget_seconds - deployment_seconds(budget_seconds, learning_seconds) == pytest.approx(500.0)
