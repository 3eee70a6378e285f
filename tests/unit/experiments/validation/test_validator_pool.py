"""Tests that callers' documents are validated in sandboxed, disposable worker processes."""

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import Callable
from typing import Any

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.errors import Busy, InvalidDocument, RaftchaosError, TooLarge
from raftchaos.experiments.validation import validator_pool
from raftchaos.experiments.validation.validator_pool import ValidatorPool, check_text
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.leader.planning import dry_run
from raftchaos.verdicts.results.tasks import PreviewResponse
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.processes.capture_driver import has_exited
from tests.support.waiting import until


def experiment(probes: int, pattern: str) -> dict[str, Any]:
    http_probe = {"type": "http", "parameters": {"url": "http://shop/"}}
    steady_state = [
        {**http_probe, "name": f"p{number}", "expect": {"body": {"matches": f"{pattern}{number}"}}}
        for number in range(probes)
    ]
    spec = {"steadyState": steady_state, "steps": [{"name": "s", "scenario": "latency"}]}
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}


ORDINARY = experiment(1, r"\d+")
ENDLESS = experiment(1_500, r"\pL{100}")
"""A document whose patterns each take milliseconds of CPU time to compile."""


async def test_a_worker_validates_a_document_and_returns_its_errors() -> None:
    pool = ValidatorPool()
    submission = await pool.validate_submission("bob", "request", ORDINARY)
    assert submission.orchestration.steady_state[0].expect["body"]["matches"] == r"\d+0"
    assert submission.schedule is None
    with pytest.raises(InvalidDocument, match="RE2") as caught:
        await pool.validate_submission("bob", "request", experiment(1, "(?=a)"))
    assert caught.value.details["problems"][0]["path"] == "spec.steadyState[0].expect.body.matches"


@pytest.mark.parametrize(
    ("operation", "arguments"),
    [
        (os.listdir, ["/"]),
        (os.open, ["/etc/passwd", 0]),
        (os.kill, [os.getpid(), 0]),
        (socket.socket, []),
        (os.fork, []),
    ],
)
async def test_a_worker_cannot_make_other_system_calls(
    operation: Callable[..., Any], arguments: list[Any], caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(RaftchaosError, match="its log has the details"):
        await ValidatorPool().run_in_worker("bob", object, operation, *arguments)
    assert "Function not implemented" in caplog.text


async def test_everything_that_validation_needs_is_loaded_before_the_sandbox() -> None:
    """A sandboxed worker cannot load what Python would otherwise import lazily."""
    schedule = {"cron": "0 3 * * *", "timeZone": "Europe/Berlin"}
    body = {"jsonPath": "$[?match(@.a, 'b+')]", "matches": r"\pL"}
    probe = {"name": "p", "type": "http", "parameters": {"url": "https://schön.example/"}, "expect": {"body": body}}
    steps = [{"name": fault, "scenario": fault, "parameters": {"x": "\n"}, "when": "'a' | upper"} for fault in FAULTS]
    document = {**ORDINARY, "spec": {"schedule": schedule, "steadyState": [probe], "steps": steps}}
    scenario = {"kind": "ChaosScenario", "metadata": {"name": "mine"}, "spec": {"faults": [{"type": "latency"}]}}
    scenario_text = json.dumps({**ORDINARY, **scenario})
    for step_list in (
        steps,
        ORDINARY["spec"]["steps"],
        [{"name": "s", "scenario": "mine"}],
        [{"name": "s", "scenario": "latency", "when": "1 +"}],
    ):
        text = json.dumps({**document, "spec": {**document["spec"], "steps": step_list}}) + f"\n---\n{scenario_text}"
        assert await ValidatorPool().validate_text("bob", text) == check_text(text)


async def test_an_expensive_document_delays_only_its_own_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.experiments.validation.validator_pool.VALIDATION_QUEUE_TIMEOUT", 0.5)
    pool = ValidatorPool()
    before = psutil.Process().cpu_times().user
    slow = asyncio.create_task(pool.validate_submission("bob", "request", ENDLESS))
    await asyncio.sleep(0)
    with pytest.raises(Busy):
        await pool.validate_submission("bob", "request", ORDINARY)
    await pool.validate_submission("eve", "request", ORDINARY)
    assert not slow.done(), "others do not wait"
    with pytest.raises(TooLarge, match="CPU time"):
        await slow
    assert psutil.Process().cpu_times().user - before < limits.VALIDATION_CPU_SECONDS / 2, (
        "it was not this process that worked"
    )
    await pool.validate_submission("bob", "request", ORDINARY)


async def test_a_document_that_expands_beyond_the_limit_is_refused() -> None:
    paths = [f"/{number}/{'x' * 200}" for number in range(64)]
    fault = {"type": "http_error", "parameters": {"statusCode": 503, "match": {"path": paths}}}
    spec = {"description": "d", "faults": [fault]}
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "big"}, "spec": spec}
    steps = [{"name": f"s{number}", "scenario": "big", "durationSeconds": 1} for number in range(200)]
    document = {**ORDINARY, "spec": {"steps": steps}}
    with pytest.raises(TooLarge, match="expands to"):
        await ValidatorPool().validate_submission("bob", "request", document, [scenario])


async def test_a_dry_run_is_computed_in_a_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    driver = StateMachineDriver(3)
    document = orchestration("sequential", *(step(f"s{number}", 1) for number in range(20)))
    expected = dry_run.dry_run(driver.state, document, driver.now_ms)
    monkeypatch.delattr(dry_run, "dry_run")  # The function no longer exists in this process.
    arguments = dry_run.pack_dry_run_state(driver.state), document, driver.now_ms
    assert (
        await ValidatorPool().run_in_worker("bob", PreviewResponse, dry_run.dry_run_from_plain, *arguments) == expected
    )
    assert sum(len(planned_step.runs) for planned_step in expected.steps) == 60


async def test_a_process_that_was_killed_is_replaced() -> None:
    pool = ValidatorPool()
    for _ in range(2):
        await pool.validate_submission("bob", "request", ORDINARY)
        assert validator_pool._fork_server is not None
        fork_server = psutil.Process(validator_pool._fork_server[0].pid)
        processes = [fork_server, *fork_server.children()]
        for process in processes:
            # The worker that validated the document exits by itself.
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        await until(lambda processes=processes: all(has_exited(process.pid) for process in processes))


async def test_idle_processes_exit_and_the_next_document_starts_new_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.experiments.validation.validator_pool.VALIDATION_IDLE_TIMEOUT", 0.01)
    for _ in range(2):
        await ValidatorPool().validate_submission("bob", "request", ORDINARY)
        assert validator_pool._fork_server is not None
        fork_server = psutil.Process(validator_pool._fork_server[0].pid)
        processes = [fork_server, *fork_server.children()]
        # A zombie counts as running.
        await until(lambda processes=processes: not any(process.is_running() for process in processes))


async def test_a_pool_can_keep_its_idle_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.experiments.validation.validator_pool.VALIDATION_IDLE_TIMEOUT", 0)
    await ValidatorPool(stop_when_idle=False).validate_submission("bob", "request", ORDINARY)
    await asyncio.sleep(0.01)  # An idle timer would fire before this one.
    assert validator_pool._idle_workers
