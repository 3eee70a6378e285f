"""Documents of callers are read in processes that are ended."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import Callable
from typing import Any

import psutil
import pytest

from raftchaos import limits
from raftchaos.core.planning import dry_run
from raftchaos.errors import Busy, InvalidDocument, RaftchaosError, TooLarge
from raftchaos.http_server.validator_pool import ValidatorPool, check_text
from raftchaos.model.api.tasks import PreviewAnswer
from raftchaos.model.faults.catalog import FAULTS
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step


def experiment(probes: int, pattern: str) -> dict[str, Any]:
    asked = {"type": "http", "parameters": {"url": "http://shop/"}}
    steady = [
        {**asked, "name": f"p{number}", "expect": {"body": {"matches": f"{pattern}{number}"}}}
        for number in range(probes)
    ]
    spec = {"steadyState": steady, "steps": [{"name": "s", "scenario": "latency"}]}
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}


ORDINARY = experiment(1, r"\d+")
ENDLESS = experiment(1_500, r"\pL{100}")
"""Each of its patterns takes a CPU milliseconds."""


async def test_a_document_is_read_by_another_process_or_refused_in_its_words() -> None:
    reader = ValidatorPool()
    read = await reader.validate_submission("bob", "request", ORDINARY)
    assert read.orchestration.steady_state[0].expect["body"]["matches"] == r"\d+0"
    assert read.schedule is None
    with pytest.raises(InvalidDocument, match="RE2") as caught:
        await reader.validate_submission("bob", "request", experiment(1, "(?=a)"))
    assert caught.value.details["problems"][0]["path"] == "spec.steadyState[0].expect.body.matches"


@pytest.mark.parametrize(
    ("deed", "to"),
    [
        (os.listdir, ["/"]),
        (os.open, ["/etc/passwd", 0]),
        (os.kill, [os.getpid(), 0]),
        (socket.socket, []),
        (os.fork, []),
    ],
)
async def test_who_reads_documents_can_do_nothing_else(
    deed: Callable[..., Any], to: list[Any], caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(RaftchaosError, match="its log has the details"):
        await ValidatorPool().run_in_worker("bob", object, deed, *to)
    assert "Function not implemented" in caplog.text


async def test_all_that_a_document_may_need_is_there_before() -> None:
    """What Python would load later, it cannot load any more."""
    schedule = {"cron": "0 3 * * *", "timeZone": "Europe/Berlin"}
    body = {"jsonPath": "$[?match(@.a, 'b+')]", "matches": r"\pL"}
    probe = {"name": "p", "type": "http", "parameters": {"url": "https://schön.example/"}, "expect": {"body": body}}
    steps = [{"name": fault, "scenario": fault, "parameters": {"x": "\n"}, "when": "'a' | upper"} for fault in FAULTS]
    document = {**ORDINARY, "spec": {"schedule": schedule, "steadyState": [probe], "steps": steps}}
    scenario = {"kind": "ChaosScenario", "metadata": {"name": "mine"}, "spec": {"faults": [{"type": "latency"}]}}
    scenario_text = json.dumps({**ORDINARY, **scenario})
    for some in (
        steps,
        ORDINARY["spec"]["steps"],
        [{"name": "s", "scenario": "mine"}],
        [{"name": "s", "scenario": "latency", "when": "1 +"}],
    ):
        text = json.dumps({**document, "spec": {**document["spec"], "steps": some}}) + f"\n---\n{scenario_text}"
        assert await ValidatorPool().validate_text("bob", text) == check_text(text)


async def test_who_sends_what_takes_too_long_waits_for_himself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "VALIDATION_QUEUE_TIMEOUT", 0.5)
    reader = ValidatorPool()
    before = psutil.Process().cpu_times().user
    slow = asyncio.create_task(reader.validate_submission("bob", "request", ENDLESS))
    await asyncio.sleep(0)
    with pytest.raises(Busy):
        await reader.validate_submission("bob", "request", ORDINARY)
    await reader.validate_submission("eve", "request", ORDINARY)
    assert not slow.done(), "others do not wait"
    with pytest.raises(TooLarge, match="CPU time"):
        await slow
    assert psutil.Process().cpu_times().user - before < limits.VALIDATION_CPU_SECONDS / 2, (
        "it was not this process that worked"
    )
    await reader.validate_submission("bob", "request", ORDINARY)


async def test_a_document_that_is_small_only_as_it_is_written_is_refused() -> None:
    paths = [f"/{number}/{'x' * 200}" for number in range(64)]
    fault = {"type": "http_error", "parameters": {"statusCode": 503, "match": {"path": paths}}}
    spec = {"description": "d", "faults": [fault]}
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "big"}, "spec": spec}
    steps = [{"name": f"s{number}", "scenario": "big", "durationSeconds": 1} for number in range(200)]
    document = {**ORDINARY, "spec": {"steps": steps}}
    with pytest.raises(TooLarge, match="expands to"):
        await ValidatorPool().validate_submission("bob", "request", document, [scenario])


async def test_another_process_foretells_what_a_document_would_do(monkeypatch: pytest.MonkeyPatch) -> None:
    world = StateMachineDriver(3)
    document = orchestration("sequential", *(step(f"s{number}", 1) for number in range(20)))
    expected = dry_run.dry_run(world.state, document, world.now_ms)
    monkeypatch.delattr(dry_run, "dry_run")  # this process has none
    told = dry_run.pack_dry_run_state(world.state), document, world.now_ms
    assert await ValidatorPool().run_in_worker("bob", PreviewAnswer, dry_run.dry_run_from_plain, *told) == expected
    assert sum(len(one.runs) for one in expected.steps) == 60


async def test_a_process_that_was_killed_is_replaced() -> None:
    reader = ValidatorPool()
    for _ in range(2):
        await reader.validate_submission("bob", "request", ORDINARY)
        for process in psutil.Process().children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):  # the one that has read the document ends by itself
                process.kill()
                process.wait()
