"""What Kubernetes records about a watched pod: why a container has ended, or why the pod has turned unready."""

from enum import StrEnum

from raftchaos.common.records.record import Count, Record


class IncidentKind(StrEnum):
    """The cause of an incident."""

    LIVENESS = "liveness"
    """The kubelet killed the container because its liveness probe failed."""
    STARTUP = "startup"
    """The kubelet killed the container because its startup probe failed."""
    READINESS = "readiness"
    """The container's readiness probe failed, which takes the pod out of its Services."""
    OUT_OF_MEMORY = "outOfMemory"
    EVICTED = "evicted"
    """The kubelet evicted the pod, for its use of a resource."""
    OWN_EXIT = "ownExit"
    """The container ended, and has no probe for which the kubelet would kill it."""
    UNEXPLAINED = "unexplained"
    """The container ended, and nothing shows why. The kubelet drops the events of a pod that has had many."""


class ProbeHandler(StrEnum):
    """The way in which the kubelet probes a container. The values are the keys in a manifest."""

    HTTP = "httpGet"
    TCP = "tcpSocket"
    GRPC = "grpc"
    EXEC = "exec"


class ProbeOutcome(StrEnum):
    """The way in which a probe of the kubelet has failed."""

    BAD_STATUS = "badStatus"
    NOT_SERVING = "notServing"
    TIMEOUT = "timeout"
    REFUSED = "refused"
    UNKNOWN = "unknown"


class FailedProbe(Record, frozen=True, array_like=True):
    """A probe in a container's manifest, and its latest failure."""

    handler: ProbeHandler
    port: Count | None = None
    """The probe's port. For a command, or a probe that a sidecar relays, it is the container's first one."""
    path: str | None = None
    """The path of an HTTP probe, without its query."""
    outcome: ProbeOutcome = ProbeOutcome.UNKNOWN
    http_status: Count | None = None


class PodIncident(Record, frozen=True, array_like=True):
    """The end of a container, or its loss of readiness."""

    kind: IncidentKind
    pod: str
    container: str | None = None
    """None for an eviction, which concerns all containers."""
    failed_probe: FailedProbe | None = None
    resource: str | None = None
    """The resource that has caused an OOM kill or an eviction: `memory`, `ephemeral-storage`, `pids` or `emptyDir`."""
    limit: str | None = None
    """The pod's own limit on that resource, such as `64Mi`. None if the node ran short."""

    @property
    def ends_container(self) -> bool:
        """Whether the incident has ended a container."""
        return self.kind is not IncidentKind.READINESS
