"""`POST /tasks/{id}/rerun`."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.core.fsm.task_history import TaskWithRuns, build_record
from raftchaos.errors import NotFound, Refused
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver

PROBE = {"name": "cart", "type": "http", "parameters": {"url": "http://shop/cart"}}


async def _ended(served: ServedPeers, document: dict[str, Any], **probe: Any) -> None:
    """A task `old` that has ended, of which the first node has a record."""
    steady = {**PROBE, "parameters": {**PROBE["parameters"], **probe}}  # type: ignore[dict-item]
    await served.client.submit({**document, "spec": {**document["spec"], "steadyState": [steady]}}, task_id="old")
    driver = TaskDriver(served.log, "old")
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    before = served.peers[0].machine.previous_state
    asked = TaskWithRuns(before.tasks["old"], tuple(before.runs_of("old")))
    for peer in served.peers:
        peer.kept["old"] = build_record("node-1", "0.1.0", asked, served.log.now_ms, (), ())


async def test_a_task_that_has_ended_is_done_again(served: ServedPeers, document: dict[str, Any]) -> None:
    await _ended(served, document)
    again = await served.client.rerun("old", task_id="again")
    other = await served.client.rerun("old", new_seed=True, task_id="other")
    tasks = served.peers[0].state.tasks
    kept = served.peers[0].kept["old"].task_with_runs
    assert kept is not None
    assert tasks[again.id].orchestration == kept.task.orchestration
    assert tasks[other.id].orchestration.seed != kept.task.orchestration.seed


async def test_secrets_are_not_made_up(served: ServedPeers, document: dict[str, Any]) -> None:
    await _ended(served, document, headers={"Authorization": "Bearer x"})
    with pytest.raises(Refused, match="had secrets"):
        await served.client.rerun("old")


async def test_what_nobody_knows_is_not_done(served: ServedPeers, document: dict[str, Any]) -> None:
    with pytest.raises(NotFound):
        await served.client.rerun("old")
    await _ended(served, document)
    for peer in served.peers:
        peer.kept.clear()
    with pytest.raises(Refused, match="no node has the experiment"):
        await served.client.rerun("old")
