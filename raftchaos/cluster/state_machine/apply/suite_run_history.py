"""Keeps the finished suite runs within their number and their space.

The *details* of a run are its entries, its comparison and its plan. Without them it still has its outcome, which gives
the trend, and its cells keep their standing results.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import suite_space
from raftchaos.cluster.state.suite_runs import (
    MAX_FINISHED_SUITE_RUNS,
    MAX_FINISHED_SUITE_RUNS_BYTES,
    MAX_KEPT_RUNS_OF_SUITE,
    SuiteRun,
)
from raftchaos.cluster.state_machine.apply.transaction import Transaction

_RESERVATION_BYTES: Final = 24
"""The size of the field `reserved_bytes`, which the size that it holds must include."""


def add(transaction: Transaction, run: SuiteRun) -> None:
    """Add a run, and drop the oldest runs beyond their number, and the details of the oldest beyond their size."""
    history = transaction.finished_suite_runs
    _put(transaction, run)
    for earlier in [other for other in history.values() if other.name == run.name][:-MAX_KEPT_RUNS_OF_SUITE]:
        history.drop(earlier.id)
    for earlier in [other for other in history.values() if other.name == run.name][:-1]:
        if earlier.plan is not None:
            _put(transaction, replace(earlier, plan=None))
    while len(history) > MAX_FINISHED_SUITE_RUNS:
        history.drop(_least_needed_run(transaction))
    excess_bytes = sum(kept.reserved_bytes for kept in history.values()) - MAX_FINISHED_SUITE_RUNS_BYTES
    drop_details(transaction, excess_bytes, spared_run=run.id)


def _least_needed_run(transaction: Transaction) -> str:
    """Return the ID of the oldest run, apart from the latest of each saved suite, whose problem would end with it."""
    history = transaction.finished_suite_runs
    latest_ids = {run.name: run.id for run in history.values() if run.name in transaction.suites}
    spared_ids = set() if transaction.context.is_before_0_6 else set(latest_ids.values())
    return next(run_id for run_id in history if run_id not in spared_ids)


def drop_details(transaction: Transaction, wanted_bytes: int, spared_run: str | None = None) -> int:
    """Drop the details of the oldest runs until some space is freed or none are left, and return the freed bytes.

    The latest run of each suite is the last to lose them, since its report shows them.
    """
    history = transaction.finished_suite_runs
    latest_ids = set({run.name: run.id for run in history.values()}.values())
    freed_bytes = 0
    for run in sorted(history.values(), key=lambda run: run.id in latest_ids):
        if freed_bytes >= wanted_bytes:
            break
        if run.id != spared_run and (run.entries or run.plan is not None):
            _put(transaction, replace(run, entries=(), comparison=None, plan=None))
            freed_bytes += run.reserved_bytes - history[run.id].reserved_bytes
    return freed_bytes


def _put(transaction: Transaction, run: SuiteRun) -> None:
    size = suite_space.run_bytes(replace(run, reserved_bytes=0)) + _RESERVATION_BYTES
    transaction.finished_suite_runs.put(run.id, replace(run, reserved_bytes=size))
