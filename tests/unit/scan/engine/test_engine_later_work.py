"""The time that a scan spends on the work that follows a response."""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from raftchaos.scan.history.requests import History
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.procedures.request import FlowRun
from raftchaos.scan.workloads.flows.sequence import SequenceFlow
from tests.support.scanned_services import fingerprints
from tests.support.simulated_shop import handlers, scans
from tests.support.simulated_shop.clients import CallFailed, Connection
from tests.support.simulated_shop.scans import SimulatedShop


@pytest.fixture
def refusals(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """For each step of a run that ends while its work is watched, whether a poll would have been refused."""
    answers = []
    next_request = SequenceFlow.next_request

    async def note_answer(flow: SequenceFlow, is_work_lost: Callable[[], bool] | None = None) -> object:
        if is_work_lost is not None:
            answers.append(is_work_lost())
        return await next_request(flow, is_work_lost)

    monkeypatch.setattr(SequenceFlow, "next_request", note_answer)
    return answers


@pytest.mark.simulation
@pytest.mark.parametrize(("recovery_seconds", "is_refused"), [(2.0, True), (30.0, False)])
async def test_polls_for_missing_work_are_refused_only_after_the_time_to_recover(
    shop: SimulatedShop,
    refusals: list[bool],
    monkeypatch: pytest.MonkeyPatch,
    recovery_seconds: float,
    is_refused: bool,
) -> None:
    monkeypatch.setattr(scans, "_SETTINGS", replace(scans._SETTINGS, recovery_seconds=recovery_seconds))

    await shop.scan("open_order newsletter members", ["recovery"])

    assert set(refusals) == {is_refused}


@pytest.mark.simulation
async def test_no_poll_is_refused_while_a_restarted_worker_may_still_be_starting(
    shop: SimulatedShop, refusals: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    restart = shop.service.restart
    counts_at_restart = []

    async def restart_without_worker() -> None:
        await restart()
        shop.service.stop_worker()
        counts_at_restart.append(len(refusals))

    monkeypatch.setattr(shop.service, "restart", restart_without_worker)

    await shop.scan("audit enqueue open_order", ["recovery"])

    assert 0 < counts_at_restart[0] == len(refusals)


async def _store_and_leave_work(request: handlers.Request) -> int:
    """Store a row, and leave three writes to a worker. An error reply to the last one stops that for good."""

    async def work(database: Connection) -> None:
        await asyncio.sleep(0.1)
        for table in ("notes", "addresses", "shipments"):
            try:
                await database.execute(f"INSERT INTO {table} (name) VALUES ('{request.name}')")
            except CallFailed as error:
                if table == "shipments" and error.code is not None:
                    request.flags.add("worker stopped")

    await request.sql("INSERT INTO attempts (name) VALUES (?)")
    if "worker stopped" not in request.flags:
        request.run_later(work)
    return 200


@pytest.mark.simulation
async def test_attempts_after_which_a_resend_has_worked_are_no_suspects_for_later_damage(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(handlers.HANDLERS, "store", _store_and_leave_work)
    run_counts: Counter[str] = Counter()

    result = await shop.scan(
        "open_order store members",
        ["recovery", "partial_write"],
        on_trial=lambda history, _: run_counts.update([history.trial.name]),
    )

    assert "recovery:database:work_stopped" in fingerprints(result)
    repeated = [name for name, count in run_counts.items() if count > 1]
    assert repeated == ["send POST /store: postgresql_error at database (name=INSERT shipments, count=1)"]


@pytest.mark.simulation
async def test_a_hold_reaches_the_call_of_a_worker_that_has_become_slower(
    shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    holds: list[History] = []

    def slow_down(history: History, run: FlowRun) -> None:
        monkeypatch.setattr(handlers, "_BATCH_SECONDS", 0.7)
        if history.trial.procedure is ProcedureName.HOLD and history.trial.dependency == "queue":
            holds.append(history)

    monkeypatch.setattr(handlers, "_BATCH_SECONDS", 0.4)

    await shop.scan("open_order remind members", ["recovery"], on_trial=slow_down)

    assert [history.took_effect for history in holds] == [True]


async def test_no_retry_is_awaited_if_no_reply_was_lost(shop: SimulatedShop, monkeypatch: pytest.MonkeyPatch) -> None:
    misses: list[History] = []

    async def skip_write(request: handlers.Request) -> int:
        await request.sql("SELECT name FROM attempts")
        return 201

    def note_trial(history: History, run: FlowRun) -> None:
        monkeypatch.setitem(handlers.HANDLERS, "audit", skip_write)
        if history.trial.has_fault("lose_reply") and not history.took_effect:
            misses.append(history)

    await shop.repair()

    await shop.scan("audit", ["duplicate_write", "wrong_status"], on_trial=note_trial)

    assert misses
    assert all(history.watched_until - history.responded_at < 1.0 for history in misses)  # In virtual time.
