"""Scans of the simulated shop while a worker polls its database, in transactions and from the same pool."""

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.history.requests import History
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.simulated_shop.scans import SimulatedShop


@pytest.mark.parametrize(
    ("flow", "fingerprint"),
    [
        ("open_order dispatch", "race_condition:POST /dispatch:duplicate shipments"),
        pytest.param("buy", "effect_without_commit:database:POST /buy", marks=pytest.mark.simulation),
        pytest.param("reward", "transaction_conflict:POST /reward", marks=pytest.mark.simulation),
    ],
)
async def test_a_weakness_of_a_transaction_is_found_until_it_is_repaired(
    shop: SimulatedShop, flow: str, fingerprint: str
) -> None:
    checks = [fingerprint.partition(":")[0]]
    shop.service.start_poller()

    (finding,) = (await shop.scan(flow, checks)).findings

    assert finding.fingerprint == fingerprint
    assert not any(event.copy and "jobs" in event.text for event in finding.details.timeline)
    assert shop.damaged_names(flow)

    await shop.repair()
    result = await shop.scan(flow, checks)

    assert not result.findings
    assert not shop.damaged_names(flow)
    assert build_scan_report(result).verdict is Verdict.PASSED


async def test_each_fault_meets_the_request_at_once_and_begin_gets_none(shop: SimulatedShop) -> None:
    histories: list[History] = []
    shop.service.start_poller()
    await shop.repair()

    result = await shop.scan("open_order deposit", ["wrong_status"], on_trial=lambda each, _: histories.append(each))

    assert not result.findings
    at_commit = [history for history in histories if history.trial.call == "COMMIT"]
    assert {call.previous_name for each in at_commit for call in each.trace if call.fault_ids} == {"INSERT entries"}
    assert all(history.has_failed for history in at_commit)
    assert {case.site.call for case in result.passed} >= {"COMMIT", "UPDATE accounts"}
    assert "BEGIN" not in {history.trial.call for history in histories}
    assert [case.reason for case in result.cases if case.site.call == "BEGIN"] == ["like_background"]
