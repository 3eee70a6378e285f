"""Many small faults at once, as a user puts them on: by tasks.

None of them is in the way of the others: addresses that nobody uses are cut off, a proxy adds a few milliseconds, and
processes stand still that do nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from raftchaos import limits
from tests.support.processes.cluster_driver import orchestration
from tests.system.torture.history import DEADLINE
from tests.system.torture.machines import Machine


def crowd(machine: Machine, name: str, count: int, seconds: float) -> Iterator[dict[str, Any]]:
    """The tasks that put so many faults, at most 100, on one node for so long. Their ids begin with the name."""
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
        words = " ".join(map(str, machine.victims[number // 8].args))  # type: ignore[arg-type]
        return {"type": "process_pause", "parameters": {"commandLine": words}}
    if number % 4 == 1:
        return {"type": "latency", "parameters": {"proxy": f"spare-{number // 4}", "latencyMs": 5}}
    return {"type": "partition", "parameters": {"hosts": f"10.9.0.{number + 1}"}}
