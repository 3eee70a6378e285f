"""Pods that are replaced at any moment, on any node: each experiment ends, and no step is repeated because of that."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import ReplacePods, RunFinished
from raftchaos.core.fsm.progress import Progress
from raftchaos.model.state.resolved import Pod, ResolvedOrchestration
from raftchaos.model.state.runs import RunStatus
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration
from tests.support.core_tasks import pod_step

NODES = ("n1", "n2", "n3", "n4")


def experiment(chance: random.Random) -> ResolvedOrchestration:
    """Up to three steps, each on pods of up to three nodes."""
    steps = [
        replace(
            pod_step(name, *chance.sample(NODES, chance.randint(1, 3))),
            retarget=True,
            duration_seconds=chance.choice((2.0, 6.0)),
        )
        for name in "abc"[: chance.randint(1, 3)]
    ]
    mode = chance.choice(("parallel", "sequential"))
    return orchestration(mode, *steps, iterations=chance.randint(1, 3), steps_in_parallel=chance.random() < 0.3)


def kubernetes_acts(world: StateMachineDriver, chance: random.Random) -> None:
    """Some pods end, and the leader finds others in their place, or in that of any others."""
    for run in [run for run in world.state.runs_of("t") if run.status is RunStatus.ACTIVE and chance.random() < 0.2]:
        world.must(RunFinished(str(run.id), run.node, 1, "interrupted", run_reasons.TARGET_REPLACED, [{"touched": 1}]))
    task = world.state.tasks["t"]
    progress = Progress(task, world.state.runs_of("t"))
    if progress.needs_pod_lookup and task.status == "running":
        name = f"web-{world.now_ms}"
        found = [
            tuple(
                pod if chance.random() < 0.6 else Pod("shop", name, f"{name}-{place}", "web", chance.choice(NODES))
                for place, pod in enumerate(step.pods)
            )
            for step in task.orchestration.steps
        ]
        world.must(ReplacePods(1, "t", found, progress.last_ended_ms))


@pytest.mark.parametrize("seed", range(40))
def test_no_step_is_repeated_for_what_takes_the_place_of_its_pods(seed: int) -> None:
    chance = random.Random(seed)
    world = StateMachineDriver(len(NODES))
    wanted = experiment(chance)
    world.accept("t", wanted)
    while "t" in world.state.tasks:
        world.pass_time(0.5)
        if "t" in world.state.tasks:
            kubernetes_acts(world, chance)
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "observed"), result.reason
    done = Counter(line.split()[1].rsplit("/", 2)[0] for line in world.timeline("succeeded"))
    assert len(done) == len(wanted.steps) * wanted.iterations
    for place, times in done.items():
        assert times <= len(wanted.steps[int(place.partition("/")[2])].pods), place
