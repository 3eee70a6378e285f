"""The `service` probe, which watches a running service from outside and sends nothing to it."""

from typing import Annotated, Literal

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.values import CalledHost, ServiceName
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog.base import EvidenceSource, ProbeType, SampleKind

WatchRole = Literal["caller", "otherInstances"]


class ServiceParameters(SpecModel):
    """The service to watch, and the dependency whose calls are told apart from its other traffic."""

    service: Annotated[ServiceName, "The service to watch on each target node, as `raftchaos discover` names it."]
    dependency: Annotated[
        ServiceName | None,
        "The dependency that gets the faults, written as in them. It shows which requests met a fault, so each "
        "dependency with a fault needs a probe.",
    ] = None
    external_host: Annotated[
        CalledHost | None, "Alternative to `dependency`: the called HOST or HOST:PORT (the port defaults to 443)."
    ] = None
    role: Annotated[
        WatchRole | None,
        "For a service that gets no fault: `caller` watches all instances of one that calls `dependency`, and "
        "`otherInstances` those that no other probe watches. They can fail the experiment, but need not meet a fault. "
        "Such a probe ignores `from`, and is left out if no node can watch an instance.",
    ] = None

    def validate(self) -> Violation | None:
        if self.dependency is not None and self.external_host is not None:
            return FieldConflict("dependency or externalHost, not both")
        return None


class ServiceExpected(SpecModel):
    """There is nothing to set, because the service is compared with its own behavior before the first fault."""


PROBE = ProbeType(
    type="service",
    source=EvidenceSource.OWN_MEASUREMENTS,
    parameters=ServiceParameters,
    expect=ServiceExpected,
    summary="a running service keeps responding to its clients, keeps its processes and goes on with its work",
    example={"parameters": {"service": "shop", "dependency": "redis"}},
    samples=SampleKind.SERVICE_ACTIVITY,
)
