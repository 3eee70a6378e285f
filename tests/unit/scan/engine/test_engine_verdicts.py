"""A scan does not pass once a trial has shown a weakness, unless evidence clears it or the user accepts it."""

import dataclasses
import itertools
import random
from collections.abc import Awaitable, Callable, Iterator

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.report import ReasonKind, ReasonStatus
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.wording.accepted import updated_entries
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload
from tests.support.scanned_services import fingerprints, obstacles
from tests.support.simulated_shop.clients import Connection
from tests.support.simulated_shop.handlers import HANDLERS, Request
from tests.support.simulated_shop.scans import SimulatedShop

WEAK_FLOWS = {
    "reserve": "swallowed_error",
    "newsletter": "swallowed_error",
    "join": "race_condition",
    "deposit": "race_condition",
    "order": "unsafe_retry",
    "reward": "transaction_conflict",
    "donate": "duplicate_write",
    "comment": "late_write",
    "hurry": "leak",
    "open_ticket approve pay_fee": "race_condition",
    "open_ticket tag_red tag_blue": "race_condition",
}
"""Flows whose weakness is in the handlers alone, each with the check that finds it."""


def run_weak_version_when(shop: SimulatedShop, choices: Iterator[bool]) -> None:
    """Let each request choose between the weak and the repaired shop, as if only some replicas had the weakness."""

    def choose() -> None:
        shop.service.is_repaired = not next(choices)

    shop.service.refuse = choose


@pytest.mark.parametrize(
    ("flow", "seed"),
    [
        pytest.param(flow, seed, marks=() if (flow, seed) == ("reserve", 0) else pytest.mark.simulation)
        for flow in WEAK_FLOWS
        for seed in range(4)
    ],
)
async def test_no_scan_passes_after_any_run_has_shown_a_weakness(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch, flow: str, seed: int
) -> None:
    generator = random.Random(f"{flow} {seed}")
    weak_share = generator.choice([0.2, 0.5, 0.8])
    run_weak_version_when(shop, (generator.random() < weak_share for _ in itertools.count()))
    weaknesses = []
    judge = RequestWorkload.judge

    def note_weakness(workload: RequestWorkload, check: Check, history: History) -> object:
        judgment = judge(workload, check, history)
        if isinstance(judgment, Weakness):
            weaknesses.append(judgment)
        return judgment

    monkeypatch.setattr(RequestWorkload, "judge", note_weakness)

    result = await shop.scan(flow, [WEAK_FLOWS[flow]])

    policy = Policy(min_coverage=0)
    if weaknesses:
        assert result.findings or result.suspicions
    if weaknesses or shop.damaged_names(flow):
        assert decide(result, policy).verdict is not Verdict.PASSED
    assert decide(result, Policy(updated_entries(result, policy), min_coverage=0)).verdict is Verdict.PASSED


@pytest.mark.parametrize(
    ("flow", "check", "fingerprint"),
    [
        ("reserve", "swallowed_error", "swallowed_error:database:POST /reserve"),
        ("open_order reserve_seat", "swallowed_error", "swallowed_error:database:POST /reserve_seat"),
        pytest.param("order", "unsafe_retry", "unsafe_retry:POST /order:unfinished", marks=pytest.mark.simulation),
    ],
)
async def test_a_weakness_that_does_not_recur_is_flaky(
    shop: SimulatedShop, flow: str, check: str, fingerprint: str
) -> None:
    run_weak_version_when(shop, (not shop.damaged_names(flow) for _ in itertools.count()))

    result = await shop.scan(flow, [check])

    assert not result.findings
    report = build_scan_report(result)
    assert report.verdict is Verdict.INCONCLUSIVE
    (reason,) = (reason for reason in report.reasons if reason.status is ReasonStatus.PREVENTS_PASS)
    assert (reason.kind, reason.code, reason.name) == (
        ReasonKind.SUSPICIOUS,
        Gap.NOT_REPRODUCED,
        f"flaky:{fingerprint}",
    )


async def test_an_accepted_flaky_weakness_fails_a_scan_that_confirms_it(shop: SimulatedShop) -> None:
    run_weak_version_when(shop, (not shop.damaged_names("reserve") for _ in itertools.count()))
    accepted = updated_entries(await shop.scan("reserve", ["swallowed_error"]), Policy())
    run_weak_version_when(shop, itertools.repeat(True))

    assert decide(await shop.scan("reserve", ["swallowed_error"]), Policy(accepted)).verdict is Verdict.FAILED


@pytest.mark.parametrize("check", ["swallowed_error", "unsafe_retry"])
async def test_a_write_that_arrives_late_clears_the_weakness(shop: SimulatedShop, check: str) -> None:
    result = await shop.scan("save_later", [check])

    assert not shop.damaged_names("save_later")
    assert not result.findings
    assert not result.suspicions


async def test_a_write_that_arrives_late_only_every_second_time_clears_nothing(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    save_later = HANDLERS["save_later"]
    failure_counts = itertools.count()

    async def drop_every_second_retry(request: Request) -> int:
        def run_later(work: Callable[[Connection], Awaitable[object]]) -> None:
            if next(failure_counts) % 2:
                request.run_later(work)

        return await save_later(dataclasses.replace(request, run_later=run_later))

    monkeypatch.setitem(HANDLERS, "save_later", drop_every_second_retry)

    result = await shop.scan("save_later", ["swallowed_error"])

    assert shop.damaged_names("save_later")
    assert decide(result, Policy()).verdict is not Verdict.PASSED


async def test_a_table_whose_number_of_new_rows_varies_is_untested(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    row_counts = itertools.cycle([1, 2, 3, 4, 5])

    async def add_shipments(request: Request) -> int:
        await request.sql("INSERT INTO notes (name) VALUES (?)")
        await request.sql("INSERT INTO shipments (name) VALUES " + ", ".join(["(?)"] * next(row_counts)))
        return 201

    monkeypatch.setitem(HANDLERS, "note", add_shipments)

    assert obstacles(await shop.scan("note", ["race_condition"])) == {"unreadable_write"}


@pytest.mark.parametrize("check", ["transaction_conflict", "unsafe_retry"])
async def test_a_lost_main_write_is_a_finding_whichever_trial_has_seen_it(shop: SimulatedShop, check: str) -> None:
    flow = "open_order reserve_seat"

    result = await shop.scan(flow, [check])

    assert shop.damaged_names(flow)
    assert fingerprints(result) == {"swallowed_error:database:POST /reserve_seat"}
    assert not result.suspicions
    assert (await shop.scan(flow, [check], replay=result.findings[0])).has_replayed_finding
    await shop.repair()
    assert build_scan_report(await shop.scan(flow, [check], replay=result.findings[0])).verdict is Verdict.PASSED


async def test_a_voucher_that_is_redeemed_twice_is_suspicious(shop: SimulatedShop) -> None:
    flow = "open_order use_voucher"

    result = await shop.scan(flow, ["race_condition"])

    assert shop.damaged_names(flow)
    assert obstacles(result) == {"both_succeeded"}
    assert [entry.fingerprint for entry in updated_entries(result, Policy())] == [
        "suspicious:both_succeeded:POST /use_voucher"
    ]
    await shop.repair()
    assert not obstacles(await shop.scan(flow, ["race_condition"]))


async def test_a_second_delivery_that_is_applied_in_only_one_run_is_suspicious(shop: SimulatedShop) -> None:
    run_weak_version_when(shop, (not shop.damaged_names("webhook") for _ in itertools.count()))

    result = await shop.scan("webhook", ["redelivery"])

    assert shop.damaged_names("webhook")
    assert obstacles(result) == {"sometimes_applied_twice"}


async def test_a_server_error_in_the_first_run_of_a_pair_is_suspicious_if_it_does_not_recur(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    await shop.repair()
    pay_fee = HANDLERS["pay_fee"]
    error_counts = itertools.count()

    async def fail_once_before_approval(request: Request) -> int:
        paths = shop.database.query("SELECT path FROM responses WHERE name = ?", request.name)
        is_early = paths == [("/open_ticket",)]
        return 500 if is_early and next(error_counts) == 0 else await pay_fee(request)

    monkeypatch.setitem(HANDLERS, "pay_fee", fail_once_before_approval)

    result = await shop.scan("open_ticket approve pay_fee", ["race_condition.pair"])

    assert obstacles(result) == {"error_did_not_recur"}


@pytest.mark.parametrize("verb", ["SELECT", "CALL"])
async def test_a_routine_beside_a_write_that_can_be_compared_is_untested(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch, verb: str
) -> None:
    async def ship_by_routine(request: Request) -> int:
        async with request.database.transaction():
            await request.sql("INSERT INTO notes (name) VALUES (?)")
            if not await request.sql("SELECT name FROM shipments WHERE name = ?"):
                await request.sql(f"{verb} add_shipment(?)")
        return 201

    shop.database.routines["add_shipment"] = "INSERT INTO shipments (name) VALUES (?)"
    monkeypatch.setitem(HANDLERS, "ship", ship_by_routine)

    result = await shop.scan("ship", ["race_condition"])

    assert shop.damaged_names("ship")
    assert obstacles(result) == {"unreadable_write"}
    assert decide(result, Policy(updated_entries(result, Policy()))).verdict is Verdict.PASSED
