"""A crowd: many small faults that are active at once, injected through ordinary tasks.

The faults disturb nothing else. They cut off unused addresses, add a few milliseconds at spare proxies, and pause idle
processes.
"""

from collections.abc import Iterator
from typing import Any

from raftchaos.common import limits
from tests.support.processes.cluster_driver import orchestration
from tests.system.torture.history import DEADLINE
from tests.system.torture.machines import Machine


def crowd(machine: Machine, name: str, count: int, seconds: float) -> Iterator[dict[str, Any]]:
    """Yield the tasks that inject `count` faults, at most 100, on one node. Their IDs begin with `name`."""
    for first in range(0, count, limits.MAX_SCENARIO_FAULTS):
        faults = [_fault(machine, number) for number in range(first, min(count, first + limits.MAX_SCENARIO_FAULTS))]
        step = {"name": "crowd", "scenario": "crowd", "durationSeconds": seconds}
        scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "crowd"}}
        document = orchestration("parallel", [step], {"names": [machine.name]}, safety={"deadlineSeconds": DEADLINE})
        yield {
            "id": f"{name}-{machine.number}-{first}",
            "document": document,
            "scenarios": [{**scenario, "spec": {"faults": faults}}],
        }


def _fault(machine: Machine, number: int) -> dict[str, Any]:
    if number % 8 == 7:
        command_line = " ".join(map(str, machine.victims[number // 8].args))  # type: ignore[arg-type]
        return {"type": "process_pause", "parameters": {"commandLine": command_line}}
    if number % 4 == 1:
        return {"type": "latency", "parameters": {"proxy": f"spare-{number // 4}", "latencyMs": 5}}
    return {"type": "partition", "parameters": {"hosts": f"10.9.0.{number + 1}"}}
