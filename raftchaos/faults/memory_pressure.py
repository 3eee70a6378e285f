"""The fault memory_pressure: holds memory. Its parameters are in `model.faults.memory_pressure`."""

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
    """The target is `memory`, or `memory:pod=<pod>`."""

    def resolve(self, parameters: MemoryPressureParameters, node: NodeContext) -> tuple[str, ...]:
        """The memory of the machine, or of each pod. Refused where nothing could be held."""

        def look(pod: Pod | None) -> str:
            if host_memory.room() < 2 * LEAST:
                where = f"on {node.name}" if pod is None else f"to the pod {pod}"
                free, total = words(host_memory.available()), words(host_memory.total())
                raise Refused(
                    f"{free} of {total} of memory are available {where}, of which {words(host_memory.floor())} are to "
                    "stay so: nothing can be held",
                    hint="choose a node with more free memory, or give its container more",
                )
            return named("memory", pod)

        return self.targets(node, look)

    def foretell(self, parameters: MemoryPressureParameters, target: str) -> str:
        """How much of how much."""
        with self.room_of(target):
            size = min(self._wanted(parameters), max(host_memory.room(), 0))
            total, free = host_memory.total(), host_memory.available()
        return f"holds {words(size)} of {words(total)} of memory, of which {words(free)} are available"

    def order(self, wanted: MemoryPressureParameters, target: str, files: list[str]) -> dict[str, Any]:
        """How much, and what stays available. A part of the memory is promised only as far as others do not use it."""
        size = self._wanted(wanted)
        asked = size if wanted.percent is None else min(size, host_memory.room())
        return {"bytes": size, "asked": asked, "floor": host_memory.floor()}

    def _wanted(self, wanted: MemoryPressureParameters) -> int:
        if wanted.bytes is not None:
            return wanted.bytes
        assert wanted.percent is not None
        return max(int(host_memory.total() * wanted.percent / 100), 1)


def make(host: Host) -> MemoryPressure:
    """The fault."""
    return MemoryPressure(FAULT, MemoryPressureParameters, host)
