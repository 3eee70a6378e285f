"""The `disk_io_load` fault: worker processes keep a disk busy."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.faults.parameters.host_fault_type import HostFaultType
from raftchaos.faults.parameters.process_selector import AbsolutePath

_MAX_WORKERS: Final = 32


class DiskIoLoadParameters(FaultParameters):
    """Writes, syncs and reads temporary files in worker processes. The files are removed afterward."""

    supports_pods = True

    path: Annotated[
        AbsolutePath,
        "A folder on the disk to keep busy, in which the temporary files are created. In a pod, the path of a volume.",
    ]
    workers: Annotated[
        int,
        Meta(ge=1, le=_MAX_WORKERS),
        "Number of writing processes, each with a file of at most 64 MiB; default 1.",
    ] = 1


FAULT = HostFaultType(
    type="disk_io_load",
    implementation="raftchaos.faults.stress.disk_io_load",
    kind="continuous",
    parameters=DiskIoLoadParameters,
    summary="a disk is kept busy with writes, syncs and reads",
    symptom="overloaded",
    revert_seconds=1.5,
    activity_phrase="during the disk load",
    example={"path": "/var/lib/checkout"},
    affects_calls_unevenly=False,
    moved_storage=frozenset({"memory", "disk"}),
)
