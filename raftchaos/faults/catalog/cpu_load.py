"""The `cpu_load` fault: worker processes keep the node's CPUs busy.

The workers are started by the peer on that node. If a control group limits the peer's CPU time, the workers count
toward the same limit. They leave part of it unused, so that the peer is not throttled.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.values import PositivePercent
from raftchaos.faults.parameters.host_fault_type import HostFaultType

_MAX_WORKERS: Final = 256


class CpuLoadParameters(FaultParameters):
    """Consumes CPU time in separate worker processes.

    If a control group limits the peer's CPU time, the workers leave a fifth of that limit unused. In a pod, the workers
    consume the time that the container's limits allow.
    """

    supports_pods = True

    workers: Annotated[
        Annotated[int, Meta(ge=1, le=_MAX_WORKERS)] | None,
        "Number of worker processes, each using at most one CPU; if omitted, one for each CPU available to the peer.",
    ] = None
    percent: Annotated[
        PositivePercent, "Percentage of the time that each worker is busy, above 0, at most 100; default 100."
    ] = 100.0


FAULT = HostFaultType(
    type="cpu_load",
    implementation="raftchaos.faults.stress.cpu_load",
    kind="continuous",
    parameters=CpuLoadParameters,
    summary="CPUs are kept busy, simulating a noisy neighbor",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="during the CPU load",
    affects_calls_unevenly=False,
    moved_storage=frozenset(),
    consumed_resource="cpuTime",
    competes_for_resource=True,
)
