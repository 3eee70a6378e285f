"""Tests that each command which stops faults reports what the nodes have confirmed, and nothing more."""

import asyncio
import json
import re
from pathlib import Path

import pytest

from raftchaos.client.messages.reverts import UnrevertedFault
from raftchaos.cluster.state_machine import snapshot
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from raftchaos.peer.recovery.offline import read_backup
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver
from tests.support.processes.cluster_driver import run_raftchaos
from tests.support.waiting import until

STUCK = UnrevertedFault("t/1/0/node-1/1", "latency", "proxy:payments", "latency on proxy:payments: [no] way")


async def test_halt_exits_with_0_only_if_all_nodes_confirm(served: ServedPeers, ask: AsyncCliRunner) -> None:
    result = await ask("halt")
    assert (result.code, result.out.splitlines()[0]) == (0, "halted: every fault is reverted")
    served.peers[1].unreverted = [STUCK]
    result = await ask("halt")
    assert result.code == 6
    assert f"node-2: the revert failed: {STUCK.problem}" in result.out
    assert "is reverted" not in result.out
    result = await ask("halt", "-o", "json")
    reverts = json.loads(result.out)["reverts"]
    assert (result.code, reverts["reverted"], reverts["confirmedNodes"]) == (6, False, ["node-1", "node-3"])


async def test_the_status_does_not_blame_a_halt_on_the_peer_that_received_it(ask: AsyncCliRunner) -> None:
    await ask("halt", "--reason", "customers complain")
    assert re.search(r"\(received by node-\d\): customers complain", (await ask("status")).out)


async def test_halt_asks_a_peer_on_each_side_of_a_partition(served: ServedPeers, ask: AsyncCliRunner) -> None:
    served.peers[0].quorum = False
    assert (await ask("halt")).code == 0


@pytest.mark.parametrize("command", ["task cancel", "task pause", "fault revert"])
async def test_stopping_a_task_names_a_failed_revert(
    served: ServedPeers, ask: AsyncCliRunner, experiment: str, command: str
) -> None:
    await ask("run", experiment)
    (task,) = served.peers[0].state.tasks
    TaskDriver(served.log, task).plan("node-1")
    served.peers[0].unreverted = [STUCK]
    result = await ask(*command.split(), task)
    assert (result.code, "are reverted" in result.out) == (6, False)
    assert "node-1: the revert failed" in result.out
    served.peers[0].unreverted = []
    result = await ask(*command.split(), task)
    assert (result.code, "its faults are reverted" in result.out) == (0, True)


async def test_a_timeout_names_a_failed_revert(served: ServedPeers, ask: AsyncCliRunner, experiment: str) -> None:
    peer = served.peers[0]
    peer.unreverted = [STUCK]
    command = asyncio.create_task(ask("run", experiment, "--wait", "--timeout", "0.1", "-o", "json"))
    await until(lambda: any(task.status == "reverting" for task in peer.state.tasks.values()))
    TaskDriver(served.log, next(iter(peer.state.tasks))).finish()
    result = await command
    assert (result.code, json.loads(result.out)["code"]) == (6, "revert-failed")
    assert "node-1: the revert failed" in result.err
    assert "are reverted" not in result.err


async def test_a_backup_without_a_quorum_may_be_old(served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path) -> None:
    assert "may be old" not in (await ask("backup", str(tmp_path / "current"))).err
    for peer in served.peers:
        peer.quorum = False
    result = await ask("backup", str(tmp_path / "old"))
    assert (result.code, "may be old" in result.err) == (0, True)


async def test_a_restored_cluster_injects_nothing_by_schedule(ask: AsyncCliRunner, tmp_path: Path) -> None:
    file = tmp_path / "scheduled.yaml"
    file.write_text(LATENCY_EXPERIMENT + "  schedule: {cron: '* * * * *'}\n")
    assert (await ask("run", str(file))).code == 0
    assert (await ask("backup", str(tmp_path / "backup"))).code == 0
    restored = prepare_restored_state(read_backup(tmp_path / "backup").state, 0)
    assert snapshot.unpack(restored.state).state.schedules["slow-payments"].suspended
    arguments = ["restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new"), "--name", "new"]
    assert "raftchaos schedule resume slow-payments" in (await asyncio.to_thread(run_raftchaos, *arguments)).stdout
