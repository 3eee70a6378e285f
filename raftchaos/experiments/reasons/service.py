"""The findings of a `service` probe: what happened to the observed service, and why.

`raftchaos.verdicts.evaluation.service.judge` derives the finding, and `service_sentences` words it.
"""

from enum import StrEnum
from typing import Final

from raftchaos.common.schema.reason import BaseReason
from raftchaos.probes.results.pod_incidents import PodIncident

MAX_NAME_BYTES: Final = 64
"""The limit on each name in a finding, which keeps it below `limits.MAX_SERVICE_REASON_BYTES`."""
MAX_WATCHER_NAME_BYTES: Final = 48
"""The same limit in a `WatcherFinding`, which has one more name. It does not apply to that of the probe."""


class ServiceResult(StrEnum):
    """The outcome for a service under the faults of a task. Whether that fails the task is a separate matter."""

    SURVIVED = "survived"
    """Requests met the faults, and the statuses, times and sizes of their responses were no worse than before."""
    DEGRADED = "degraded"
    """Answers failed or were late, or the service was restarted, or it does without the dependency."""
    RESUMED = "resumed"
    """No request met the faults, and the service's own work went on afterward. Lost jobs would not show."""
    NOT_RECOVERED = "notRecovered"
    UNKNOWN = "unknown"


class ServiceCause(StrEnum):
    """The evidence for a result. The comments name the meaning of a finding's `subject`, `count` and `total`."""

    REQUESTS_WELL = "requestsWell"
    """`count` requests called the dependency under the faults, most of them for the route `subject`."""
    WORK_RESUMED = "workResumed"
    NO_REQUEST_LOST = "noRequestLost"
    """While pods were replaced, the caller or the check `subject` made `total` requests, and nobody lost one."""

    REQUESTS_LOST = "requestsLost"
    """While pods were replaced, `count` of `total` requests to the service `subject` failed, within `duration_ms`."""
    CHECKS_LOST = "checksLost"
    """The same for the requests of the check `subject`."""
    CALLS_LOST = "callsLost"
    """The same for the calls that the caller `subject` made to the service. Its own clients, if any, cannot be read."""
    ANSWERS_FAILED = "answersFailed"
    """`count` of `total` requests for the route `subject` failed."""
    ANSWERS_LATE = "answersLate"
    """`count` of `total` requests for the route `subject` were late, by up to `duration_ms`."""
    CONTENT_LOST = "contentLost"
    """`count` of `total` successful responses for the route or check `subject` were far smaller than any before."""
    REQUESTS_HUNG = "requestsHung"
    """A request for the route `subject` waited for `duration_ms` while the dependency was silent."""
    UNRELATED_ROUTE_SUFFERED = "unrelatedRouteSuffered"
    """`count` of `total` requests for the route `subject` failed or were late, although it calls no faulty server."""
    DEPENDENCY_AVOIDED = "dependencyAvoided"
    """The answers are good, but the requests no longer call the dependency, as after the failure of a cache."""
    RESTARTED = "restarted"
    """The process `subject` exited and was replaced, and no client was cut off."""
    CRASHED = "crashed"
    """The process `subject` exited, and `count` clients were cut off or refused. Without a `step`, a switch did it.

    If `count` is 0, a server's own liveness probe or limit has killed its container.
    """
    RECOVERED_LATE = "recoveredLate"
    """The service recovered only after `duration_ms`."""
    LEAKED_CONNECTIONS = "leakedConnections"
    """The service held `count` connections, and more after each outage. `subject` lists those numbers, with commas.

    `total` is the port of their server, or 0 for the dependency.
    """
    LEAKED_THREADS = "leakedThreads"
    """The service had `count` threads, and after the outages the numbers in `subject`."""
    LEAKED_DESCRIPTORS = "leakedDescriptors"
    """The service had `count` descriptors, and after the outages the numbers in `subject`.

    Its connections to clients and to other servers than the dependency are left out.
    """

    EXITED = "exited"
    """The process `subject` exited, and was not replaced by one that lasted."""
    STILL_FAILING = "stillFailing"
    """`count` of the last `total` requests for the route `subject` failed or were late."""
    CONTENT_STILL_LOST = "contentStillLost"
    """`count` of the last `total` responses for the route or check `subject` were far smaller than any before."""
    WORK_STOPPED = "workStopped"
    """A steady kind of message was silent for `duration_ms` of a lasting fault, and came back after its revert."""
    NOT_RECONNECTED = "notReconnected"
    """A service that listens to the dependency has no connection to it, and does not try to open one."""
    KEPT_DEAD_CONNECTIONS = "keptDeadConnections"
    """After `duration_ms` of a fault that a client can get away from, the service still used its old connections.

    If a call hung on one of them while the latest requests all succeeded, `total` is the number of those.
    """
    KEPT_READ_ONLY_CONNECTIONS = "keptReadOnlyConnections"
    """After `duration_ms`, the service had not given up the connections on which its writes were refused.

    If it is known, `count` is the number of those writes.
    """

    NO_WITNESS = "noWitness"
    """While pods were replaced, no caller or check was seen to send enough requests to the service."""
    LOSSES_MAY_BE_USUAL = "lossesMayBeUsual"
    """While pods were replaced, `count` of `total` requests at `subject` failed, but some had failed before too."""
    NO_TRAFFIC = "noTraffic"
    """The service had no requests and no work that involves the dependency."""
    FAULT_NOT_MET = "faultNotMet"
    """`total` requests were well, most of them for the route `subject`, but none was seen to call the dependency."""
    ANSWERS_UNREADABLE = "answersUnreadable"
    """The answers to the clients of the port `count` cannot be read, and no check or caller speaks for them."""
    TOO_FEW_REQUESTS = "tooFewRequests"
    """Too few requests for the route `subject` came before, under or after the faults to judge it."""
    WORK_NOT_SEEN = "workNotSeen"
    """A kind of message has not come back. That is a suspicion, since there may be no work to do."""
    PRODUCER_MAY_HAVE_PAUSED = "producerMayHavePaused"
    """The same suspicion after a long fault, in the results of releases before 0.6.0."""
    START_MISSED_FAULT = "startMissedFault"
    """The step has restarted the service, but the new process was not seen to meet the step's other faults."""
    PROCESS_MISSING = "processMissing"
    """The process `subject` has ended and was not replaced, but it may have been meant to end."""
    SERVER_SLOW = "serverSlow"
    """The route `subject` is still bad, but a server that the service calls takes up to `duration_ms` to reply."""
    WRITES_MAY_BE_LOST = "writesMayBeLost"
    """`count` writes were refused on old connections, but they were few, or may have been repeated on new ones."""
    NOT_OBSERVED = "notObserved"
    """Records are missing or incomplete."""
    STILL_OBSERVING = "stillObserving"
    """The observation ended before the baseline was complete, or before the time to recover was over."""
    NOT_RUNNING = "notRunning"
    """The service had no process before the first fault."""
    FAILING_BEFORE = "failingBefore"
    """Most requests of every route failed before the first fault: `count` of `total`."""
    WELL_AFTER_RESTART = "wellAfterRestart"
    """A suite run has restarted the service or another one, and no harm was seen afterwards."""
    STILL_BROKEN = "stillBroken"
    """An earlier task has left the service without `subject`, and that was not back before the first fault."""


LOSS_CAUSES: Final = (ServiceCause.REQUESTS_LOST, ServiceCause.CHECKS_LOST, ServiceCause.CALLS_LOST)
"""The causes with which an eviction or a rollout fails."""


class Suspect(StrEnum):
    """The likeliest reason for a failure, or for a lack of evidence. It never decides the result."""

    RETRY_STORM = "retryStorm"
    """For each request, the dependency gets clearly more messages than before."""
    UNACKNOWLEDGED_DATA = "unacknowledged"
    """A dead connection holds data that was sent. TCP sends no keep-alive probes on such a connection."""
    HTTP2_WITHOUT_PINGS = "http2WithoutPings"
    """The dead connection carries HTTP/2, on which the timeout of a call ends only that call."""
    FAILED_LOOKUP = "failedLookup"
    FAILED_START = "failedStart"
    """The service was started while it could not reach the dependency."""
    NEEDS_EVERY_INSTANCE = "needsEveryInstance"
    """The service did not turn to the dependency's other instances."""
    NEEDS_FIRST_NAME_SERVER = "needsFirstNameServer"
    """The service did not turn to its other name servers, or did so too late."""
    IDLE_LINK = "idleLink"
    """The service served its requests well, and made no call to the dependency in all of the observation."""
    OLD_CONNECTIONS_UNUSED = "oldConnectionsUnused"
    """The requests did well during a failover, but no call was seen to use a connection that had gone silent."""
    REQUESTS_STOPPED = "requestsStopped"
    """The steady requests for a route no longer reach the service."""
    ONE_REPLICA = "oneReplica"
    """The only pod stops before its replacement is ready. This and the following explain lost requests."""
    ONE_REPLICA_WITH_DATA = "oneReplicaWithData"
    """The same for a pod with a claim, whose data a second replica would not share."""
    STOPS_FIRST = "stopsFirst"
    """The strategy of a Deployment stops all old pods first."""
    NO_READINESS_PROBE = "noReadinessProbe"
    NO_PRE_STOP = "noPreStop"
    ABRUPT_END = "abruptEnd"
    """The pod has a preStop hook, and its program still ends while it has requests."""


class ServiceFinding(BaseReason, frozen=True):
    """The result of observing a service, with its evidence. `ServiceCause` says which of the other fields apply."""

    probe: str
    result: ServiceResult
    cause: ServiceCause
    is_failure: bool = False
    """Whether the finding fails the task."""
    step: str | None = None
    """The step that the finding concerns, if it concerns a single one."""
    subject: str | None = None
    """A route, the name of a process, or a kind of message."""
    count: int = 0
    total: int = 0
    duration_ms: int = 0
    exit_status: int | None = None
    """The exit status of the process, or the negated number of its signal, if it is known."""
    dependency: str | None = None
    """The dependency that the probe names."""
    restarts: int = 0
    """How often a process of the service exited and was replaced. It is counted whatever the cause is."""
    has_unchecked_work: bool = False
    """Whether the service also uses the dependency outside of requests. Jobs may have been lost there unseen."""
    only_listens: bool = False
    """Whether the service only received from the dependency before the faults, as a subscriber does."""


class WatcherFinding(ServiceFinding, frozen=True):
    """The finding of a probe whose service got no fault: a caller of the tested service, or its other instances."""

    service: str = ""
    is_caller: bool = True
    incident: PodIncident | None = None
    """What Kubernetes did meanwhile to a pod of this service, or else to one of the tested service."""


class PodFinding(ServiceFinding, frozen=True):
    """A finding with what Kubernetes did meanwhile to the pod."""

    incident: PodIncident | None = None


AnyServiceFinding = ServiceFinding | WatcherFinding | PodFinding


def incident_of(finding: ServiceFinding) -> PodIncident | None:
    """Return the cause that Kubernetes has recorded for a finding, if any."""
    return finding.incident if isinstance(finding, WatcherFinding | PodFinding) else None
