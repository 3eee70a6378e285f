"""A request that waits for a held call is judged by what it stores after the release."""

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.scanned_services import fingerprints
from tests.support.simulated_shop.scans import SimulatedShop

CHECKS = ["timeout", "partial_write", "late_write", "swallowed_error", "leak"]
MISSING_TIMEOUT = "timeout:database"


async def scan(shop: SimulatedShop, flow: str) -> tuple[ScanResult, list[str]]:
    """Return the result of a scan, and the requests that have waited for a late reply, each time alone."""
    histories: list[History] = []
    result = await shop.scan(flow, CHECKS, on_trial=lambda history, _: histories.append(history))
    return result, [each.trial.request for each in histories if each.trial.procedure is ProcedureName.REPLY_LATE]


@pytest.mark.parametrize(
    ("flow", "check"),
    [
        ("overrun", "partial_write"),
        pytest.param("ignore_timeout", "swallowed_error", marks=pytest.mark.simulation),
    ],
)
async def test_damage_after_the_release_is_found_until_it_is_repaired(
    shop: SimulatedShop, flow: str, check: str
) -> None:
    result, _ = await scan(shop, flow)

    assert fingerprints(result) == {MISSING_TIMEOUT, f"{check}:database:POST /{flow}"}
    assert shop.damaged_names(flow)
    (finding,) = (finding for finding in result.findings if finding.check == check)
    assert (await shop.scan(flow, replay=finding)).has_replayed_finding

    await shop.repair()

    assert build_scan_report(await shop.scan(flow, replay=finding)).verdict is Verdict.PASSED
    assert not shop.damaged_names(flow)


@pytest.mark.simulation
async def test_a_transaction_that_ends_at_its_timeout_costs_no_further_trial(shop: SimulatedShop) -> None:
    await shop.repair()

    result, late_replies = await scan(shop, "overrun")

    assert (fingerprints(result), late_replies) == ({MISSING_TIMEOUT}, [])


@pytest.mark.simulation
async def test_a_record_of_the_timeout_is_no_partial_write(shop: SimulatedShop) -> None:
    result, late_replies = await scan(shop, "record_timeout")

    assert (fingerprints(result), late_replies) == ({MISSING_TIMEOUT}, ["POST /record_timeout"])
    assert shop.database.query("SELECT name FROM tickets WHERE state = 'failed'")


@pytest.mark.simulation
async def test_the_timeout_of_one_step_gets_the_other_steps_their_trial(shop: SimulatedShop) -> None:
    result, _ = await scan(shop, "record_timeout members overrun")

    assert fingerprints(result) == {MISSING_TIMEOUT, "partial_write:database:POST /overrun"}
