"""Randomized tests of pod replacement: every experiment ends, and no step is repeated."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state_machine.commands import ReplacePods, RunFinished
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.spec.resolved import Pod
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration
from tests.support.core_tasks import pod_step
from tests.support.sweeps import sweep

NODES = ("n1", "n2", "n3", "n4")


def random_experiment(rng: random.Random) -> ResolvedOrchestration:
    """Return up to three steps, each on the pods of up to three nodes."""
    steps = [
        replace(
            pod_step(name, *rng.sample(NODES, rng.randint(1, 3))),
            retarget=True,
            duration_seconds=rng.choice((2.0, 6.0)),
        )
        for name in "abc"[: rng.randint(1, 3)]
    ]
    mode = rng.choice(("parallel", "sequential"))
    return orchestration(mode, *steps, iterations=rng.randint(1, 3), steps_in_parallel=rng.random() < 0.3)


def replace_random_pods(driver: StateMachineDriver, rng: random.Random) -> None:
    """End some pods, and let the leader's lookup find replacements for an arbitrary subset of all pods."""
    for run in [run for run in driver.state.runs_of("t") if run.status is RunStatus.ACTIVE and rng.random() < 0.2]:
        driver.must(
            RunFinished(str(run.id), run.node, 1, "interrupted", early_end_reasons.TARGET_REPLACED, [{"affected": 1}])
        )
    task = driver.state.tasks["t"]
    progress = Progress(task, driver.state.runs_of("t"))
    if progress.needs_pod_lookup and task.status == "running":
        name = f"web-{driver.now_ms}"
        pods = [
            tuple(
                pod if rng.random() < 0.6 else Pod("shop", name, f"{name}-{index}", "web", rng.choice(NODES))
                for index, pod in enumerate(step.pods)
            )
            for step in task.orchestration.steps
        ]
        driver.must(ReplacePods(1, "t", pods, progress.last_ended_ms))


@pytest.mark.parametrize("seed", sweep(range(40), quick=range(3)))
def test_no_step_is_repeated_on_replacement_pods(seed: int) -> None:
    rng = random.Random(seed)
    driver = StateMachineDriver(len(NODES))
    experiment = random_experiment(rng)
    driver.accept("t", experiment)
    while "t" in driver.state.tasks:
        driver.pass_time(0.5)
        if "t" in driver.state.tasks:
            replace_random_pods(driver, rng)
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "observed"), result.reason
    successes = Counter(line.split()[1].rsplit("/", 2)[0] for line in driver.timeline("succeeded"))
    assert len(successes) == len(experiment.steps) * experiment.iterations
    for step_key, times in successes.items():
        assert times <= len(experiment.steps[int(step_key.partition("/")[2])].pods), step_key
