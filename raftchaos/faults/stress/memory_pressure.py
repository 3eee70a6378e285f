"""The `memory_pressure` fault, which allocates memory and holds it.

The fault's parameters are defined in `raftchaos.faults.catalog.memory_pressure`.
"""

from typing import Any

from raftchaos.common.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.memory_pressure import FAULT, MemoryPressureParameters
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.base import StressorFault, resource_target
from raftchaos.faults.stress.sizes import format_bytes
from raftchaos.faults.stress.stressors.memory import MIN_CHUNK_BYTES, MemoryStressor


class MemoryPressure(StressorFault[MemoryPressureParameters]):
    """A fault that consumes memory. Its target is `memory` or `memory:pod=<pod>`."""

    def resolve(self, parameters: MemoryPressureParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target for the machine or one per pod. A target without memory headroom is refused."""

        def check_target(pod: Pod | None) -> str:
            if headroom.memory_headroom() < 2 * MIN_CHUNK_BYTES:
                location = f"on {node.name}" if pod is None else f"to the pod {pod}"
                free = format_bytes(headroom.available_memory())
                total = format_bytes(headroom.total_memory())
                raise Refused(
                    f"{free} of {total} of memory are available {location}, "
                    f"of which {format_bytes(headroom.memory_floor())} must stay available: "
                    "nothing can be allocated",
                    hint="choose a node with more free memory, or raise the container's memory limit",
                )
            return resource_target("memory", pod)

        return self.resolve_targets(node, check_target)

    def dry_run(self, parameters: MemoryPressureParameters, target: str) -> str:
        """Describe how much memory the fault would hold, and how much there is."""
        with self.limits_of(target):
            size = min(self._requested_bytes(parameters), max(headroom.memory_headroom(), 0))
            total = headroom.total_memory()
            free = headroom.available_memory()
        return (
            f"holds {format_bytes(size)} of {format_bytes(total)} of memory, "
            f"of which {format_bytes(free)} are available"
        )

    def stressor_class(self, parameters: MemoryPressureParameters, target: str) -> type[MemoryStressor]:
        return MemoryStressor

    def stressor_parameters(
        self, parameters: MemoryPressureParameters, target: str, files: list[str]
    ) -> dict[str, Any]:
        """Return the amount to allocate (`bytes`), the goal (`requested`), and the amount to leave available (`floor`).

        The goal appears only in reports, next to the amount that was actually allocated. It equals `bytes`, except that
        it is capped at the current headroom if the size was given as a percentage.
        """
        size = self._requested_bytes(parameters)
        goal_bytes = size if parameters.percent is None else min(size, headroom.memory_headroom())
        return {"bytes": size, "requested": goal_bytes, "floor": headroom.memory_floor()}

    def _requested_bytes(self, parameters: MemoryPressureParameters) -> int:
        if parameters.bytes is not None:
            return parameters.bytes
        assert parameters.percent is not None
        return max(int(headroom.total_memory() * parameters.percent / 100), 1)


def make(host: Host) -> MemoryPressure:
    """Create the fault."""
    return MemoryPressure(FAULT, MemoryPressureParameters, host)
