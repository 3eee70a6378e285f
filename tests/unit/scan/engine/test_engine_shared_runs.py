"""Many trials in one run of a flow: what that saves, and the services that could mislead it."""

import itertools
from collections import Counter

import pytest

from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import CaseStatus
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.procedures.request import FlowRun
from tests.support.scanned_services import fingerprints
from tests.support.simulated_shop.scans import SimulatedShop


class TrialLog:
    """The trials of a scan, by the run in which they ended."""

    def __init__(self) -> None:
        self.runs: dict[FlowRun, list[Trial]] = {}

    def __call__(self, history: History, run: FlowRun) -> None:
        self.runs.setdefault(run, []).append(history.trial)


@pytest.mark.simulation
async def test_the_first_run_with_faults_has_a_race_in_each_writing_step(shop: SimulatedShop) -> None:
    await shop.repair()
    log = TrialLog()

    await shop.scan("open_order deposit join", ["race_condition", "unsafe_retry", "wrong_status"], on_trial=log)

    first_run = next(iter(log.runs.values()))
    assert [(trial.procedure, trial.request) for trial in first_run] == [
        (ProcedureName.RACE, f"POST /{step}") for step in ("open_order", "deposit", "join")
    ]


@pytest.mark.simulation
async def test_one_run_serves_the_failures_of_all_reads_of_all_steps(shop: SimulatedShop) -> None:
    await shop.repair()
    log = TrialLog()

    result = await shop.scan("review deposit", ["wrong_status"], on_trial=log)

    assert not result.findings
    calls = max(({trial.call for trial in trials} for trials in log.runs.values()), key=len)
    assert calls >= {"SELECT members", "SELECT entries", "SELECT addresses", "SELECT accounts", "UPDATE accounts"}


@pytest.mark.parametrize(
    ("flow", "culprit"),
    [
        ("open_order review", "SELECT members"),
        pytest.param("browse review", "SELECT guests", marks=pytest.mark.simulation),
    ],
)
async def test_damage_that_shows_only_after_further_trials_is_charged_to_its_own(
    shop: SimulatedShop, flow: str, culprit: str
) -> None:
    shop.service.is_repaired = flow.startswith("browse")  # That leaves only the weakness of `browse`.

    result = await shop.scan(flow, ["recovery", "wrong_status"])

    (finding,) = result.findings
    assert finding.fingerprint == "recovery:database:never_recovered"
    assert finding.calls == (culprit,)


@pytest.mark.parametrize("step", ["redeem", pytest.param("quote", marks=pytest.mark.simulation)])
async def test_a_sound_step_that_cannot_be_sent_again_still_passes_at_each_call(shop: SimulatedShop, step: str) -> None:
    result = await shop.scan(f"open_order {step}", ["recovery", "wrong_status"])

    assert not result.findings
    assert result.is_complete
    cases = [case for case in result.cases if case.site.call.startswith(("SELECT", "INSERT"))]
    assert len(cases) == 2 * 5
    assert {case.status for case in cases} == {CaseStatus.PASSED}


async def test_a_step_that_the_data_of_earlier_trials_diverts_gets_runs_without_them(shop: SimulatedShop) -> None:
    result = await shop.scan("note join_with_note", ["race_condition"])

    assert fingerprints(result) == {"race_condition:POST /join_with_note:duplicate members"}


@pytest.mark.simulation
async def test_failed_attempts_do_not_hide_that_a_step_remembers_its_request_too_early(shop: SimulatedShop) -> None:
    result = await shop.scan("collect members", ["unsafe_retry", "wrong_status"])

    assert fingerprints(result) == {"unsafe_retry:POST /collect:unfinished"}
    assert shop.damaged_names("collect")


@pytest.mark.simulation
async def test_a_recovery_does_not_pass_before_the_request_has_worked_again(shop: SimulatedShop) -> None:
    def is_past_first_reads(history: History, run: FlowRun) -> bool:
        return history.trial.call == "SELECT addresses" and history.trial.has_fault("postgresql_error")

    await shop.repair()

    result = await shop.scan("open_order review", ["recovery", "wrong_status"], on_trial=is_past_first_reads)

    statuses = {case.check: case.status for case in result.cases if case.site.call == "SELECT entries"}
    assert statuses == {"wrong_status": CaseStatus.PASSED, "recovery": CaseStatus.NOT_TESTED}


@pytest.mark.simulation
async def test_a_reset_does_not_hide_that_an_error_reply_has_left_its_connection_unusable(shop: SimulatedShop) -> None:
    result = await shop.scan("draft", ["recovery", "wrong_status"])

    (finding,) = result.findings
    assert finding.fingerprint == "recovery:database:never_recovered"
    assert finding.calls == ("SELECT members",)


@pytest.mark.simulation
async def test_a_race_is_not_compared_with_runs_in_which_an_earlier_step_was_sent_twice(shop: SimulatedShop) -> None:
    result = await shop.scan("open_order note ship_notes", ["race_condition"])

    assert fingerprints(result) == {"race_condition:POST /ship_notes:duplicate shipments"}


@pytest.mark.simulation
async def test_a_flow_gets_to_clean_up_after_a_series_of_failures_has_opened_a_breaker(shop: SimulatedShop) -> None:
    result = await shop.scan("start_shift quote end_shift", ["recovery", "wrong_status"])

    assert not result.findings
    assert result.is_complete
    assert not shop.damaged_names("start_shift")


@pytest.mark.simulation
@pytest.mark.parametrize("flow", ["open_order endorse", "open_order endorse pay"], ids=["attempt", "plain send"])
async def test_no_later_work_is_awaited_after_a_resend_that_has_found_its_work_done(
    shop: SimulatedShop, flow: str
) -> None:
    histories: list[History] = []

    await shop.scan(flow, ["partial_write"], on_trial=lambda history, _: histories.append(history))

    name = "send POST /endorse: lose_reply at database (name=INSERT addresses, count=1)"
    failed, following = next(pair for pair in itertools.pairwise(histories) if pair[0].trial.name == name)
    assert following.sent_at - failed.watched_until < LaterWork(Counter(), 0.0).timeout_seconds  # In virtual time.
