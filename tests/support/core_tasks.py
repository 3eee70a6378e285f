"""Builders of steps, tasks and runs for tests of the replicated state machine."""

from typing import Any

from raftchaos.cluster.state_machine import commands as c
from raftchaos.faults.spec.resolved import Pod, PodRule, ResolvedFault, ResolvedStep
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step


def plan_first_run(driver: StateMachineDriver, mode: str = "parallel", task: str = "t", **changes: Any) -> str:
    """Submit a task, plan its first runs, and return the id of the first."""
    driver.accept(task, orchestration(mode, **changes))
    driver.plan()
    return str(driver.state.runs_of(task)[0].id)


def start_run(driver: StateMachineDriver, run: str, **changes: Any) -> dict[str, Any]:
    """Apply the StartRun command that node n1 would send, with `changes` to its fields."""
    values: dict[str, Any] = {"node": "n1", "incarnation": 1, "directory": "dir-n1", "targets": ["proxy:web"]}
    return driver.do(c.StartRun(run, **{**values, **changes}))


WEB_POD_RULE = PodRule("shop", {"app": "web"})


def pod_step(name: str, *nodes: str, fault: str = "latency") -> ResolvedStep:
    """Return a step that targets one pod on each of the nodes."""
    selected_pods = tuple(Pod("shop", f"web-{node}", f"uid-{node}", "web", node) for node in nodes)
    return step(name, faults=(ResolvedFault(fault, {}),), pod_rules=(WEB_POD_RULE,), pods=selected_pods)
