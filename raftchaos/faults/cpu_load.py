"""The fault cpu_load: keeps CPUs busy. Its parameters are in `model.faults.cpu_load`."""

from __future__ import annotations

import math
import os
from typing import Any

from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.resources import host_room
from raftchaos.faults.resources.helper_fault import HelperFault, named
from raftchaos.model.faults.cpu_load import FAULT, CpuLoadParameters
from raftchaos.model.resolved import Pod


class CpuLoad(HelperFault[CpuLoadParameters]):
    """The target is `cpu`, or `cpu:pod=<pod>`."""

    def resolve(self, parameters: CpuLoadParameters, node: NodeContext) -> tuple[str, ...]:
        """The CPUs of the machine as one, or those of each pod."""

        def look(pod: Pod | None) -> str:
            host_room.check_processes(_load(parameters)[0])
            return named("cpu", pod)

        return self.targets(node, look)

    def foretell(self, parameters: CpuLoadParameters, target: str) -> str:
        """How much CPU time."""
        with self.room_of(target):
            workers, percent = _load(parameters)
        return f"keeps {workers} of {os.cpu_count()} CPUs busy for {percent:.3g} % of their time"

    def order(self, wanted: CpuLoadParameters, target: str, files: list[str]) -> dict[str, Any]:
        """How many workers, and how busy."""
        workers, percent = _load(wanted)
        return {"workers": workers, "percent": percent}


def _load(wanted: CpuLoadParameters) -> tuple[int, float]:
    """How many workers, and their percent: one for each CPU that this peer may use, unless the parameters say another
    number. Where a control group limits the time, no more than the peer can spare."""
    most, limited = host_room.cpus()
    workers = wanted.workers or math.ceil(most)
    if limited:
        workers = min(workers, math.ceil(most))
        return workers, min(wanted.percent, 100 * most / workers)
    return workers, wanted.percent


def make(host: Host) -> CpuLoad:
    """The fault."""
    return CpuLoad(FAULT, CpuLoadParameters, host)
