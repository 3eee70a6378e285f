"""Tests of `PodReplacementFinder`, which waits until there are as many pods as before."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from msgspec.structs import replace

from raftchaos.cluster.state_machine.commands import ReplacePods, RunFinished, StartRun, SubmitTask
from raftchaos.common.errors import Refused
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.early_end_reasons import TARGET_REPLACED
from raftchaos.faults.spec.resolved import Pod
from raftchaos.leader.planning.planner import plan
from raftchaos.leader.pod_replacements import PodReplacementFinder
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import orchestration
from tests.support.core_tasks import pod_step
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


class FakeKubernetes:
    """A fake pod resolver that returns the pods in `running` after a delay."""

    running: tuple[Pod, ...] = ()

    def __init__(self, delay: float = 0.1) -> None:
        self.delay = delay

    async def __call__(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        running = self.running
        await asyncio.sleep(self.delay)
        if not running:
            raise Refused("no pod of shop/app=web is running")
        return replace(experiment, steps=tuple(replace(step, pods=running) for step in experiment.steps))


async def end_runs(leader: LeasePeer, status: str, reason: str = "") -> None:
    """Start all planned runs and finish them with this status."""
    await until(lambda: any(run.status is RunStatus.PLANNED for run in leader.state().runs.values()))
    for run in [run for run in leader.state().runs.values() if run.status is RunStatus.PLANNED]:
        node = leader.state().nodes[run.node]
        await leader.this.write(
            StartRun(str(run.id), run.node, node.incarnation, node.data_directory_id, ["network:x"])
        )
        await leader.this.write(RunFinished(str(run.id), run.node, node.incarnation, status, reason))


@asynccontextmanager
async def both_pods_ended(
    kubernetes: FakeKubernetes, status: str = "interrupted"
) -> AsyncIterator[tuple[LeaseCluster, LeasePeer]]:
    """Yield a cluster and its leader `a`, with a task of three steps whose two pods have just ended."""
    cluster = LeaseCluster("a", "b", "c")
    peers = {name: LeasePeer(cluster, name, plan) for name in cluster.names}
    async with asyncio.TaskGroup() as group:
        tasks = [task for peer in peers.values() for task in peer.start(group)]
        for peer in peers.values():
            finder = PodReplacementFinder(
                peer.this, acting=lambda peer=peer: peer.leader.acting, resolve_pods=kubernetes
            )  # type: ignore[misc]
            tasks.append(group.create_task(finder.run()))
        cluster.elect("a")
        await until(lambda: all(peer.registration.registered for peer in peers.values()))
        leader = peers["a"]
        step_template = replace(pod_step("one", "a", "b"), retarget=True)
        steps = [replace(step_template, name=name) for name in ("one", "two", "three")]
        await leader.this.write(SubmitTask("t", orchestration("parallel", *steps)))
        await end_runs(leader, status, TARGET_REPLACED if status == "interrupted" else "")
        yield cluster, leader
        for task in tasks:
            task.cancel()


async def replace_pods(pod_count: int) -> tuple[float, tuple[Pod, ...]]:
    """Start `pod_count` pods, 5 s apart. Return the seconds until the task has new pods, and those pods."""
    kubernetes = FakeKubernetes()
    async with both_pods_ended(kubernetes) as (_, leader):
        started_at = leader.clock.boot()
        for number in range(pod_count):
            await asyncio.sleep(5)
            assert not leader.state().tasks["t"].pods_refreshed_after_ms
            kubernetes.running = (*kubernetes.running, Pod("shop", f"new-{number}", f"uid-{number}", "web", "b"))
        await until(lambda: leader.state().tasks["t"].pods_refreshed_after_ms > 0, seconds=90)
        return leader.clock.boot() - started_at, leader.state().tasks["t"].orchestration.steps[0].pods


def test_the_leader_waits_for_as_many_pods_as_there_were() -> None:
    async def main() -> None:
        seconds, pods = await replace_pods(2)
        assert 10 <= seconds < 13
        assert [pod.name for pod in pods] == ["new-0", "new-1"]

    run_virtually(main)


def test_after_a_minute_the_leader_continues_with_the_available_pods() -> None:
    async def main() -> None:
        seconds, pods = await replace_pods(1)
        assert 59 <= seconds < 63
        assert [pod.name for pod in pods] == ["new-0"]

    run_virtually(main)


def test_the_leader_waits_only_once_for_pods_that_never_start() -> None:
    async def main() -> None:
        kubernetes = FakeKubernetes()
        kubernetes.running = pod_step("new", "b").pods
        async with both_pods_ended(kubernetes, "succeeded") as (_, leader):
            started_at = leader.clock.boot()
            await until(lambda: leader.state().tasks["t"].pods_refreshed_after_ms > 0, seconds=90)
            assert 59 <= leader.clock.boot() - started_at < 63
            await end_runs(leader, "succeeded")
            await until(lambda: any(run.id.step == 2 for run in leader.state().runs.values()), seconds=90)
            assert leader.clock.boot() - started_at < 66

    run_virtually(main)


def test_pods_found_by_a_deposed_leader_are_ignored() -> None:
    async def main() -> None:
        kubernetes = FakeKubernetes(delay=5)
        kubernetes.running = pod_step("new", "a", "b").pods
        async with both_pods_ended(kubernetes) as (cluster, _):
            await asyncio.sleep(2)
            cluster.elect("b")
            await until(lambda: len(cluster.commands(ReplacePods)) == 2, seconds=20)
            assert [command.term for command in cluster.commands(ReplacePods)] == [1, 2]

    run_virtually(main)
