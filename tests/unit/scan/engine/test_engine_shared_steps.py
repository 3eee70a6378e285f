"""Steps that several flows share, and those that the user has marked as set-up, in the simulated shop."""

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.simulated_shop.scans import SimulatedShop


async def scan(
    shop: SimulatedShop, flows: str, *checks: str, set_up: tuple[str, ...] = ()
) -> tuple[ScanResult, list[Trial]]:
    trials: list[Trial] = []
    result = await shop.scan(
        flows, checks, on_trial=lambda history, _: trials.append(history.trial), set_up_steps=set_up
    )
    return result, trials


async def test_a_shared_step_gets_its_faults_in_the_first_flow_and_its_races_in_each(shop: SimulatedShop) -> None:
    flows = "open_ticket approve nudge, open_ticket approve pay_fee"

    result, trials = await scan(shop, flows, "race_condition", "wrong_status")

    shared = {request.name: request.same_as for request in result.requests if request.same_as}
    assert shared == {"POST /open_ticket (2)": "POST /open_ticket", "POST /approve (2)": "POST /approve"}
    assert {trial.request for trial in trials if trial.pair is None}.isdisjoint(shared)
    pairs = {trial.pair.steps for trial in trials if trial.pair is not None}
    assert ("POST /open_ticket", "POST /approve") in pairs
    assert ("POST /open_ticket (2)", "POST /approve (2)") not in pairs
    assert [finding.requests for finding in result.findings] == [("POST /approve (2)", "POST /pay_fee")]
    report = build_scan_report(result)
    assert "That leaves out 2 repeated steps." in report.summary
    assert any(
        note.startswith('Steps of "POST /pay_fee" that do the same in "POST /nudge"')
        and "POST /approve (2) as POST /approve" in note
        for note in report.notes
    )


async def test_a_set_up_step_gets_no_trial_and_its_dependency_is_tested_at_another(shop: SimulatedShop) -> None:
    await shop.repair()

    result, trials = await scan(
        shop, "open_ticket approve pay_fee", "race_condition", "timeout", "recovery", set_up=("POST /open_*",)
    )

    assert "POST /open_ticket" not in {name for trial in trials for name in trial.requests}
    assert any(trial.has_fault("blackhole") for trial in trials)
    report = build_scan_report(result)
    assert report.verdict is not Verdict.INCONCLUSIVE
    assert [reason.text for reason in report.reasons if reason.code == Gap.SET_UP_STEP] == [
        "POST /open_ticket: `--set-up` names it, so it gets no faults."
    ]
    assert 'POST /open_ticket of "POST /pay_fee": no faults and no races, because of `--set-up`.' in report.not_tested


@pytest.mark.simulation
async def test_a_scan_of_nothing_but_set_up_does_not_pass(shop: SimulatedShop) -> None:
    result, trials = await scan(shop, "open_ticket approve", set_up=("*",))

    assert not trials
    assert build_scan_report(result).verdict is Verdict.INCONCLUSIVE


@pytest.mark.simulation
async def test_two_flows_with_a_shared_step_have_the_findings_of_each_alone(shop: SimulatedShop) -> None:
    first, _ = await scan(shop, "join deposit members")
    second, _ = await scan(shop, "join register members")

    both, _ = await scan(shop, "join deposit members, join register members")

    assert {request.same_as for request in both.requests} == {None, "POST /join", "GET /members"}
    assert {finding.fingerprint for finding in both.findings} == {
        finding.fingerprint for finding in (*first.findings, *second.findings)
    }
    assert both.trials < first.trials + second.trials
