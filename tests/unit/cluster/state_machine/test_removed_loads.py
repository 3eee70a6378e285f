"""Tests that a stored task with a load of a removed kind can be read, and cannot pass without its audit."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest

from raftchaos.cluster.state_machine import commands
from raftchaos.common.records.migrations import migrate
from raftchaos.common.records.record import pack, unpack
from raftchaos.experiments.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.experiments.reasons.observations import LoadRemoved
from raftchaos.experiments.validation.probes import recovery_checks
from raftchaos.probes.results.probe_failures import NothingToVerify, StoreRequestFailed
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, probe

TASKS = 7
FINISHED_TASKS = 10
"""Positions in a snapshot of version 12."""
AUDIT = {"read": None, "backlog": 0, "settleSeconds": None}
REMOVED_LOADS = [
    {"url": "redis+sentinel://cache/main"},
    {"url": "postgres://db/shop"},
    {"url": "kafka://broker/orders"},
    {"command": ["enqueue"], "audit": AUDIT | {"read": {"file": "done", "command": None}}},
]


def old_experiment(load: dict[str, Any]) -> dict[str, Any]:
    """Return an experiment with a passing probe and an audited load, as version 12 stored it."""
    probes = [probe()]
    assertions = [{"kind": "audit", "threshold": 0.0, "subject": "orders"}]
    if "command" in load:
        assertions.insert(0, {"kind": "maxDrainSeconds", "threshold": 5.0, "subject": "orders"})
    else:
        probes += recovery_checks(["orders"], ())
    parameters = {"url": None, "command": None, "requestsPerSecond": 5.0, "audit": AUDIT, **load}
    experiment = msgpack.unpackb(orchestration(steady_state=tuple(probes)).packed)
    return {**experiment, "load": [{"name": "orders", "parameters": parameters}], "assertions": assertions}


def old_submission(load: dict[str, Any]) -> commands.SubmitTask:
    command = commands.decode(pack([12, "submitTask", {"id": "t", "orchestration": old_experiment(load)}, None]))
    assert isinstance(command, commands.SubmitTask)
    return command


def old_snapshot(driver: StateMachineDriver) -> list[Any]:
    magic, _, *content = msgpack.unpackb(driver.machine.snapshot())
    return [magic, 12, *content]


@pytest.mark.parametrize("load", REMOVED_LOADS)
def test_a_pending_task_ends_without_a_fault(load: dict[str, Any]) -> None:
    driver = StateMachineDriver()
    driver.must(old_submission(load))
    result = driver.finish("t")
    assert (result.verdict, driver.activated_runs) == ("inconclusive", [])
    assert "no longer supported" in result.reason


@pytest.mark.parametrize("status", ["running", "recovering"])
@pytest.mark.parametrize("load", REMOVED_LOADS)
def test_a_task_whose_faults_have_begun_is_inconclusive(load: dict[str, Any], status: str) -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration(steady_state=(probe(),)))
    driver.until(lambda: driver.state.tasks["t"].status == status)
    snapshot = old_snapshot(driver)
    snapshot[TASKS][0]["orchestration"] = old_experiment(load)
    driver.machine.restore(pack(snapshot))
    driver.services = SteadyStateEvaluator()
    result = driver.finish("t")
    assert (result.verdict, result.evaluation.assertions[-1].reason) == ("inconclusive", LoadRemoved("orders"))


def test_an_audit_over_http_is_kept() -> None:
    url = "http://shop/{record}"
    (load,) = old_submission({"url": url, "audit": AUDIT | {"read": url}}).orchestration.load
    assert (load.parameters.url, load.parameters.audit) == (url, WriteAuditSpec(read=url))


def test_a_finished_task_with_a_removed_reason_can_be_read() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration())
    driver.finish("t")
    snapshot = old_snapshot(driver)
    summary = msgpack.unpackb(snapshot[FINISHED_TASKS][0])
    snapshot[FINISHED_TASKS] = [pack(summary | {"explanation": [None, [["jobsNotReady", "orders", None]]]})]
    driver.machine.restore(pack(snapshot))
    assert "no longer supported" in driver.result("t").reason


@pytest.mark.parametrize("error", [None, "expired"])
def test_a_removed_failure_is_replaced_by_one_that_is_no_larger(error: str | None) -> None:
    stored = pack({"code": "nothingToVerify", "cause": {"code": "storeTlsFailed", "verifyError": error}})
    migrated = migrate("task-report", 13, 14, stored)
    assert isinstance(unpack(migrated, NothingToVerify).cause, StoreRequestFailed)
    assert len(migrated) <= len(stored)
