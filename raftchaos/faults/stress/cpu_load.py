"""The `cpu_load` fault, which keeps CPUs busy.

The stressor is a group of busy processes that are separate from the peer. The fault's parameters are defined in
`raftchaos.faults.catalog.cpu_load`.
"""

import math
import os
from typing import Any

from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.cpu_load import FAULT, CpuLoadParameters
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.base import StressorFault, resource_target
from raftchaos.faults.stress.stressors.cpu import CpuStressor


class CpuLoad(StressorFault[CpuLoadParameters]):
    """A fault that consumes CPU time. Its target is `cpu` or `cpu:pod=<pod>`."""

    def resolve(self, parameters: CpuLoadParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target for all of the machine's CPUs, or one per pod."""

        def check_target(pod: Pod | None) -> str:
            worker_count, _ = _plan_workers(parameters)
            headroom.check_process_headroom(worker_count)
            return resource_target("cpu", pod)

        return self.resolve_targets(node, check_target)

    def dry_run(self, parameters: CpuLoadParameters, target: str) -> str:
        """Describe how much CPU time the fault would consume."""
        with self.limits_of(target):
            worker_count, percent = _plan_workers(parameters)
        return f"keeps {worker_count} of {os.cpu_count()} CPUs busy for {percent:.3g} % of their time"

    def stressor_class(self, parameters: CpuLoadParameters, target: str) -> type[CpuStressor]:
        return CpuStressor

    def stressor_parameters(self, parameters: CpuLoadParameters, target: str, files: list[str]) -> dict[str, Any]:
        """Return the number of busy processes and the percentage of time for which each is busy."""
        worker_count, percent = _plan_workers(parameters)
        return {"workers": worker_count, "percent": percent}


def _plan_workers(parameters: CpuLoadParameters) -> tuple[int, float]:
    """Return the number of busy processes and the percentage of time for which each is busy.

    The default is one process per usable CPU. Under a cgroup quota, the CPU usage is capped so that raftchaos itself
    keeps a share.
    """
    usable_cpus, has_quota = headroom.cpu_headroom()
    worker_count = parameters.workers or math.ceil(usable_cpus)
    if has_quota:
        worker_count = min(worker_count, math.ceil(usable_cpus))
        return worker_count, min(parameters.percent, 100 * usable_cpus / worker_count)
    return worker_count, parameters.percent


def make(host: Host) -> CpuLoad:
    """Create the fault."""
    return CpuLoad(FAULT, CpuLoadParameters, host)
