"""Tests of `HookRunner`: one node calls the hooks of a task until they succeed or have failed too often."""

import asyncio
from collections.abc import Mapping

from raftchaos.cluster.state_machine.commands import CallHooks, SubmitTask, encode
from raftchaos.experiments.resolved import HookAt, ResolvedHook
from raftchaos.node.agent.hooks import HookRunner
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import orchestration, probe
from tests.support.probe_results import STATUS_503
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


def test_a_successful_hook_is_not_called_again_while_its_result_cannot_be_committed() -> None:
    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        probe_updates: list[Mapping[str, ResolvedProbe]] = [{}]
        hooks = HookRunner(peers["b"].this, probe_updates.append)
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in peers.values() for task in peer.start(group)]
            tasks.append(group.create_task(hooks.run()))
            cluster.elect("a")
            await until(lambda: all(peer.registration.registered for peer in peers.values()))
            experiment = orchestration(hooks=(ResolvedHook((HookAt.START,), probe("mark")),))
            await peers["a"].log.propose("t", encode(SubmitTask("t", experiment)))
            await peers["a"].log.propose("h", encode(CallHooks(peers["a"].state().term, "t", HookAt.START)))
            await until(lambda: "t/start/0" in probe_updates[-1], 1.0)
            first = probe_updates[-1]["t/start/0"]
            assert first.interval_seconds > 1000, "a slow hook would be called again before its result is known"
            hooks.on_result("t/start/0", STATUS_503)
            assert probe_updates[-1]["t/start/0"] == first
            await until(lambda: probe_updates[-1]["t/start/0"] != first, 10.0)
            cluster.separate()
            hooks.on_result("t/start/0", None)
            assert not probe_updates[-1]
            cluster.elect("c")
            await until(lambda: peers["a"].state().tasks["t"].hook_calls, 30.0)
            for task in tasks:
                task.cancel()

    run_virtually(main)
