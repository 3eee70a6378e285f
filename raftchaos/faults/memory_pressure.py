"""The `memory_pressure` fault, which allocates memory and holds it.

Its parameters are defined in `raftchaos.model.faults.memory_pressure`.
"""

from __future__ import annotations

from typing import Any

from raftchaos.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.resources import host_memory
from raftchaos.faults.resources.helper_fault import HelperFault, named
from raftchaos.faults.resources.loads.memory import LEAST
from raftchaos.faults.resources.sizes import words
from raftchaos.model.faults.memory_pressure import FAULT, MemoryPressureParameters
from raftchaos.model.resolved import Pod


class MemoryPressure(HelperFault[MemoryPressureParameters]):
    """A fault that consumes memory. Its target is `memory` or `memory:pod=<pod>`."""

    def resolve(self, parameters: MemoryPressureParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target for the machine or one per pod. A target without memory headroom is refused."""

        def check_target(pod: Pod | None) -> str:
            if host_memory.room() < 2 * LEAST:
                location = f"on {node.name}" if pod is None else f"to the pod {pod}"
                free = words(host_memory.available())
                total = words(host_memory.total())
                raise Refused(
                    f"{free} of {total} of memory are available {location}, "
                    f"of which {words(host_memory.floor())} must stay available: nothing can be allocated",
                    hint="choose a node with more free memory, or give its container more",
                )
            return named("memory", pod)

        return self.targets(node, check_target)

    def foretell(self, parameters: MemoryPressureParameters, target: str) -> str:
        """Describe how much memory the fault would hold, and how much there is."""
        with self.room_of(target):
            size = min(self._wanted(parameters), max(host_memory.room(), 0))
            total = host_memory.total()
            free = host_memory.available()
        return f"holds {words(size)} of {words(total)} of memory, of which {words(free)} are available"

    def order(self, parameters: MemoryPressureParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return how much to allocate, how much is promised, and how much to leave available.

        A percentage is promised only to the extent that other processes leave the memory free.
        """
        size = self._wanted(parameters)
        promised = size if parameters.percent is None else min(size, host_memory.room())
        return {"bytes": size, "asked": promised, "floor": host_memory.floor()}

    def _wanted(self, parameters: MemoryPressureParameters) -> int:
        if parameters.bytes is not None:
            return parameters.bytes
        assert parameters.percent is not None
        return max(int(host_memory.total() * parameters.percent / 100), 1)


def make(host: Host) -> MemoryPressure:
    """Create the fault."""
    return MemoryPressure(FAULT, MemoryPressureParameters, host)
