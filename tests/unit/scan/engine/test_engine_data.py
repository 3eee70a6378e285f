"""Scans of the simulated shop, which must have a finding if and only if they have really damaged its data.

These tests of planning and procedures look only at the result, the data and counts, and not at the order of trials.
Each takes up to a second, so `make test` leaves out those with the marker `simulation`.
"""

import contextlib

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.probes.http.send_gate import SendGate
from raftchaos.scan.checks import recovery
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.history.requests import Blocked
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.procedures import repetition
from raftchaos.scan.results.scan_result import Finding, LearnedWrite, ScanResult
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.simulated_shop.scans import SimulatedShop


def passed_requests(result: ScanResult, check: str) -> set[str]:
    return {case.site.request for case in result.passed if case.check == check}


async def found_weakness(shop: SimulatedShop, flow: str, fingerprint: str) -> Finding:
    """Scan the weak shop with one check, and return its only finding, whose damage the data must show."""
    (finding,) = (await shop.scan(flow, [fingerprint.partition(":")[0]])).findings
    assert finding.fingerprint == fingerprint
    assert shop.damaged_names(flow)
    return finding


def assert_sound(shop: SimulatedShop, flow: str, result: ScanResult) -> None:
    assert not shop.damaged_names(flow)
    assert not result.findings
    assert build_scan_report(result).verdict is Verdict.PASSED
    assert f"POST /{flow.split()[-1]}" in {case.site.request for case in result.passed}


@pytest.mark.parametrize(
    ("flow", "fingerprint"),
    [
        pytest.param("join", "race_condition:POST /join:duplicate members", marks=pytest.mark.simulation),
        ("open_order dispatch", "race_condition:POST /dispatch:duplicate shipments"),
        pytest.param("open_order pay", "unsafe_retry:POST /pay:resent", marks=pytest.mark.simulation),
        ("reconnect", "partial_write:database:POST /reconnect"),
        pytest.param("donate", "duplicate_write:payments:POST /charges", marks=pytest.mark.simulation),
        ("comment", "late_write:database:POST /comment"),
        ("buy", "effect_without_commit:database:POST /buy"),
        pytest.param("reserve", "swallowed_error:database:POST /reserve", marks=pytest.mark.simulation),
        pytest.param("newsletter", "swallowed_error:database:POST /newsletter", marks=pytest.mark.simulation),
    ],
)
async def test_a_weakness_does_damage_and_is_found_until_it_is_repaired(
    shop: SimulatedShop, flow: str, fingerprint: str
) -> None:
    finding = await found_weakness(shop, flow, fingerprint)

    await shop.repair()

    assert_sound(shop, flow, await shop.scan(flow, [finding.check]))


@pytest.mark.parametrize(
    ("flow", "fingerprint"),
    [
        pytest.param("register", "race_condition:POST /register:server_error", marks=pytest.mark.simulation),
        pytest.param("deposit", "race_condition:POST /deposit:lost_update accounts", marks=pytest.mark.simulation),
        pytest.param(
            "open_order check_out", "race_condition:POST /check_out:duplicate shipments", marks=pytest.mark.simulation
        ),
        ("order", "unsafe_retry:POST /order:unfinished"),
        ("export", "unsafe_retry:POST /export:unfinished:crash"),
        pytest.param("webhook", "redelivery:POST /webhook", marks=pytest.mark.simulation),
        ("reward", "transaction_conflict:POST /reward"),
        pytest.param("invoice", "duplicate_write:payments:POST /charges:resent", marks=pytest.mark.simulation),
        pytest.param("subscribe", "swallowed_error:database:POST /subscribe", marks=pytest.mark.simulation),
        pytest.param("hurry", "leak:database:transaction", marks=pytest.mark.simulation),
    ],
)
async def test_the_replay_of_a_finding_does_damage_and_fails_until_it_is_repaired(
    shop: SimulatedShop, flow: str, fingerprint: str
) -> None:
    finding = await found_weakness(shop, flow, fingerprint)
    damaged_names = shop.damaged_names(flow)

    assert (await shop.scan(flow, replay=finding)).has_replayed_finding
    assert shop.damaged_names(flow) > damaged_names

    await shop.repair()

    assert_sound(shop, flow, await shop.scan(flow, replay=finding))


@pytest.mark.parametrize(
    ("planner", "trial"),
    [
        ("timeout", "reply_late POST /enroll: blackhole at database (name=SELECT members, count=1)"),
        ("timeout", "send POST /enroll: blackhole at database (name=login)"),
        ("recovery", "keep_sending POST /enroll: half_open at database"),
    ],
    ids=["held call", "reconnect", "failover"],
)
@pytest.mark.simulation
async def test_the_effect_is_compared_in_the_trials_of_other_checks(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch, planner: str, trial: str
) -> None:
    # The shop closes a silent connection, which normally makes the failover needless.
    monkeypatch.setattr(recovery, "_first_to_keep_silent_connection", lambda *_: "POST /enroll")
    checks = [planner, "duplicate_write", "swallowed_error"]
    result = await shop.scan("enroll", checks)
    (finding,) = result.findings
    assert finding.fingerprint == "swallowed_error:database:POST /enroll"
    assert any(trial in case.trials for case in result.cases if case.fingerprints)
    assert shop.damaged_names("enroll")
    await shop.service.restart()  # The replay must see the login.
    assert (await shop.scan("enroll", checks, replay=finding)).has_replayed_finding

    await shop.repair()

    assert_sound(shop, "enroll", await shop.scan("enroll", checks, replay=finding))


@pytest.mark.simulation
async def test_each_writing_step_meets_the_timeout_of_its_client(shop: SimulatedShop) -> None:
    result = await shop.scan("note enroll members", ["timeout", "duplicate_write", "swallowed_error"])

    assert "swallowed_error:database:POST /enroll" in {finding.fingerprint for finding in result.findings}
    assert shop.damaged_names("enroll")


@pytest.mark.parametrize(
    ("flow", "check"),
    [("note", "race_condition"), ("note", "unsafe_retry"), ("join", "unsafe_retry"), ("order", "race_condition")],
)
@pytest.mark.simulation
async def test_trials_that_do_no_damage_pass(shop: SimulatedShop, flow: str, check: str) -> None:
    """The last two requests have a weakness that only other trials bring out."""
    assert_sound(shop, flow, await shop.scan(flow, [check]))


@pytest.mark.simulation
async def test_all_checks_find_nothing_in_a_repaired_flow_with_few_requests(shop: SimulatedShop) -> None:
    await shop.repair()
    checks = [check.name for check in select_checks(Check, skip=["failover"]).checks]

    result = await shop.scan("open_order pay", checks)

    assert_sound(shop, "open_order pay", result)
    for check in ("race_condition", "unsafe_retry", "swallowed_error", "recovery"):
        assert passed_requests(result, check) == {"POST /open_order", "POST /pay"}
    assert shop.response_count <= 230  # It is 207, and should only fall.


@pytest.mark.simulation
async def test_the_timeline_of_a_race_shows_the_order_of_both_copies(shop: SimulatedShop) -> None:
    (finding,) = (await shop.scan("join", ["race_condition"])).findings

    calls = [(event.copy, event.text) for event in finding.details.timeline if "members" in event.text]
    assert calls == [(1, "SELECT members"), (2, "SELECT members"), (2, "INSERT members"), (1, "INSERT members")]


@pytest.mark.simulation
async def test_independent_races_of_a_request_each_get_a_finding(shop: SimulatedShop) -> None:
    result = await shop.scan("deposit_and_join", ["race_condition"])

    assert sorted(finding.damage.tables for finding in result.findings) == [("accounts",), ("members",)]


@pytest.mark.simulation
async def test_requests_that_lose_updates_of_the_same_column_share_a_finding(shop: SimulatedShop) -> None:
    result = await shop.scan("deposit top_up", ["race_condition"])

    (finding,) = result.findings
    assert sorted(finding.requests) == ["POST /deposit", "POST /top_up"]
    assert {name for case in result.cases for name in case.fingerprints} == {finding.fingerprint}


@pytest.mark.simulation
async def test_steps_with_one_route_share_a_finding_only_for_the_same_write(shop: SimulatedShop) -> None:
    result = await shop.scan("save save save members", ["race_condition"])

    requests = sorted(sorted(finding.requests) for finding in result.findings if not finding.details.pair)
    assert requests == [["POST /save"], ["POST /save (2)", "POST /save (3)"]]


@pytest.mark.parametrize(
    ("flow", "fingerprint"),
    [
        ("join", "race_condition:POST /join:duplicate members"),
        pytest.param(
            "open_ticket approve pay_fee",
            "race_condition:POST /approve beside POST /pay_fee:tickets",
            marks=pytest.mark.simulation,
        ),
    ],
)
async def test_requests_are_sent_at_once_if_a_held_call_blocks_the_process(
    shop: SimulatedShop, flow: str, fingerprint: str
) -> None:
    shop.service.has_blocking_driver = True

    findings = {finding.fingerprint: finding for finding in (await shop.scan(flow, ["race_condition"])).findings}

    assert "arrived at once" in findings[fingerprint].description.text
    assert shop.damaged_names(flow)
    assert (await shop.scan(flow, replay=findings[fingerprint])).findings


async def test_requests_that_are_sent_at_once_to_a_database_server_neither_fail_nor_pass(shop: SimulatedShop) -> None:
    shop.service.has_blocking_driver = True
    await shop.repair()

    result = await shop.scan("join", ["race_condition"])

    assert not result.findings
    assert {case.reason for case in result.not_tested} == {Gap.ONE_AT_A_TIME}


async def test_a_service_with_one_thread_is_not_tested_for_races(shop: SimulatedShop) -> None:
    shop.service.has_one_thread = True

    result = await shop.scan("join", ["race_condition"])

    assert not shop.damaged_names("join")
    assert not result.tested
    assert result.coverage[SiteKind.COMMIT_POINT].untested == result.coverage[SiteKind.COMMIT_POINT].total
    assert {case.reason for case in result.not_tested} == {Gap.ONE_AT_A_TIME}
    assert {(counted.kind, counted.reason) for counted in result.sites} == {(SiteKind.COMMIT_POINT, Gap.ONE_AT_A_TIME)}


@pytest.mark.parametrize("has_gate", [True, False])
async def test_an_event_loop_is_tested_only_by_requests_that_leave_together(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch, has_gate: bool
) -> None:
    shop.service.has_one_thread = True
    blocked_by_hold = repetition.blocked_by_hold
    monkeypatch.setattr(repetition, "blocked_by_hold", lambda *facts: blocked_by_hold(*facts) and Blocked.EVENT_LOOP)
    if not has_gate:
        monkeypatch.setattr(SendGate, "for_new_tasks", lambda _: contextlib.nullcontext())

    result = await shop.scan("join", ["race_condition"])

    assert {case.reason for case in result.not_tested} == (set() if has_gate else {Gap.ONE_AT_A_TIME})


@pytest.mark.simulation
async def test_a_late_attempt_of_the_service_belongs_to_the_trial_that_has_caused_it(shop: SimulatedShop) -> None:
    result = await shop.scan("ship", ["unsafe_retry", "race_condition"])

    findings = {finding.check: finding for finding in result.findings}
    assert findings.keys() == {"unsafe_retry", "race_condition"}
    assert findings["unsafe_retry"].evidence.fault_type == "reset_peer"


@pytest.mark.simulation
async def test_work_after_the_response_belongs_to_its_request(shop: SimulatedShop) -> None:
    (request,) = (await shop.scan("newsletter", ["redelivery"])).requests

    assert request.effect == (LearnedWrite("database", "INSERT newsletters", count=3, rows=3, follows_response=True),)


@pytest.mark.simulation
async def test_each_step_of_a_flow_has_its_own_effect_and_only_a_reading_one_is_sent_many_times_at_once(
    shop: SimulatedShop,
) -> None:
    result = await shop.scan("open_order members note", ["leak"])

    effects = {request.name: [write.name for write in request.effect] for request in result.requests}
    assert effects == {
        "POST /open_order": ["INSERT orders"],
        "GET /members": [],
        "POST /note": ["INSERT attempts", "INSERT notes"],
    }
    not_concurrent = {case.site.request for case in result.not_tested if case.reason == Gap.NOT_CONCURRENT}
    assert not_concurrent == {"POST /open_order"}


async def test_no_fault_leaves_data_behind_that_stops_the_next_run_of_a_flow(shop: SimulatedShop) -> None:
    result = await shop.scan("start_shift end_shift", ["recovery", "duplicate_write", "partial_write"])

    assert result.is_complete
    assert not result.findings
    assert passed_requests(result, "recovery") == {"POST /start_shift", "POST /end_shift"}
    assert not shop.damaged_names("start_shift")


@pytest.mark.simulation
async def test_a_verification_decides_whether_separate_commits_belong_together(shop: SimulatedShop) -> None:
    flow = "withdraw"

    result = await shop.scan(flow, ["invariant"], verifies=True)

    assert shop.damaged_names(flow)
    assert [finding.site.request for finding in result.findings] == ["POST /withdraw"]
    await shop.repair()
    assert_sound(shop, flow, await shop.scan(flow, ["invariant"], verifies=True))
