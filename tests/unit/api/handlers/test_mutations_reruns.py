"""Tests of `POST /tasks/{id}/rerun`."""

from typing import Any

import pytest

from raftchaos.common.errors import NotFound, Refused
from raftchaos.verdicts.task_records.task_history import TaskWithRuns, build_record
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

PROBE = {"name": "cart", "type": "http", "parameters": {"url": "http://shop/cart"}}


async def _run_to_end(served: ServedPeers, document: dict[str, Any], **probe: Any) -> None:
    """Run the task `old` to its end, and give every peer the first node's record of it."""
    steady_state_probe = {**PROBE, "parameters": {**PROBE["parameters"], **probe}}  # type: ignore[dict-item]
    await served.client.submit(
        {**document, "spec": {**document["spec"], "steadyState": [steady_state_probe]}}, task_id="old"
    )
    driver = TaskDriver(served.log, "old")
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    previous_state = served.peers[0].machine.previous_state
    task_with_runs = TaskWithRuns(previous_state.tasks["old"], tuple(previous_state.runs_of("old")))
    for peer in served.peers:
        peer.kept["old"] = build_record("node-1", "0.1.0", task_with_runs, served.log.now_ms, (), {})


async def test_an_ended_task_can_be_rerun(served: ServedPeers, document: dict[str, Any]) -> None:
    await _run_to_end(served, document)
    same_seed = await served.client.rerun("old", task_id="again")
    new_seed = await served.client.rerun("old", new_seed=True, task_id="other")
    tasks = served.peers[0].state.tasks
    original = served.peers[0].kept["old"].task_with_runs
    assert original is not None
    assert tasks[same_seed.id].orchestration == original.task.orchestration
    assert tasks[new_seed.id].orchestration.seed != original.task.orchestration.seed


async def test_a_task_with_redacted_secrets_cannot_be_rerun(served: ServedPeers, document: dict[str, Any]) -> None:
    await _run_to_end(served, document, headers={"Authorization": "Bearer x"})
    with pytest.raises(Refused, match="had secrets"):
        await served.client.rerun("old")


async def test_an_unknown_or_unrecorded_task_cannot_be_rerun(served: ServedPeers, document: dict[str, Any]) -> None:
    with pytest.raises(NotFound):
        await served.client.rerun("old")
    await _run_to_end(served, document)
    for peer in served.peers:
        peer.kept.clear()
    with pytest.raises(Refused, match="no node has the experiment"):
        await served.client.rerun("old")
