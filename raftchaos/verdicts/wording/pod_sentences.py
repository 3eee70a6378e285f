"""The wording of a `PodIncident`, and the change to the manifest that prevents it."""

import re
from typing import Final, assert_never

from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, WatcherFinding, incident_of
from raftchaos.probes.results.pod_incidents import FailedProbe, IncidentKind, PodIncident, ProbeHandler, ProbeOutcome
from raftchaos.reports import fixes

_CONSEQUENCES_OF_AN_EXIT: Final = {
    ServiceCause.CRASHED: ", and clients were cut off or refused",
    ServiceCause.RESTARTED: ", without cutting off a client",
    ServiceCause.EXITED: ", and the service stayed down",
    ServiceCause.PROCESS_MISSING: "",
}
_CAUSES_OF_TURNING_CLIENTS_AWAY: Final = (
    ServiceCause.ANSWERS_FAILED,
    ServiceCause.UNRELATED_ROUTE_SUFFERED,
    ServiceCause.NO_TRAFFIC,
    ServiceCause.FAULT_NOT_MET,
    ServiceCause.TOO_FEW_REQUESTS,
    ServiceCause.NOT_OBSERVED,
)
"""The findings that a pod outside of its Service explains. After a hang, say, the incident is only a consequence."""
_WHOLE_QUANTITY: Final = re.compile(r"([0-9]+)([A-Za-z]*)")


def with_incident(clause: str, finding: ServiceFinding) -> str:
    """Return the clause for a finding with the cause that Kubernetes has recorded, which replaces that for an exit."""
    incident = incident_of(finding)
    if incident is None or incident.kind is IncidentKind.OWN_EXIT:
        return clause
    if finding.cause is ServiceCause.CRASHED and not finding.count:
        return describe_incident(incident)
    if finding.cause in _CONSEQUENCES_OF_AN_EXIT:
        return describe_incident(incident) + _CONSEQUENCES_OF_AN_EXIT[finding.cause]
    return f"{clause}; {describe_incident(incident)}"


def describe_incident(incident: PodIncident) -> str:
    """Return a clause without an initial capital or a final period."""
    container = f"the container {incident.container} of the pod {incident.pod}"
    match incident.kind:
        case IncidentKind.LIVENESS | IncidentKind.STARTUP:
            return f"the kubelet killed {container} because its {_probe_failure(incident)}"
        case IncidentKind.READINESS:
            return f"the pod {incident.pod} left its Services because its {_probe_failure(incident)}"
        case IncidentKind.OUT_OF_MEMORY:
            cause = "without a limit of its own" if incident.limit is None else f"at its limit of {incident.limit}"
            return f"{container} ran out of memory (OOMKilled) {cause}"
        case IncidentKind.EVICTED if incident.limit is not None:
            return f"the kubelet evicted the pod {incident.pod} at its {incident.resource} limit of {incident.limit}"
        case IncidentKind.EVICTED:
            shortage = "" if incident.resource is None else f" because its node was low on {incident.resource}"
            return f"the kubelet evicted the pod {incident.pod}{shortage}"
        case IncidentKind.OWN_EXIT | IncidentKind.UNEXPLAINED:
            return f"{container} ended"
        case _:
            assert_never(incident.kind)


def advise_on_incident(finding: ServiceFinding, dependency: str) -> str | None:
    """Return what to do about the incident behind a finding, or None if the finding's own advice applies."""
    incident = incident_of(finding)
    is_exit = finding.cause in _CONSEQUENCES_OF_AN_EXIT
    if incident is None or not (is_exit or finding.cause in _CAUSES_OF_TURNING_CLIENTS_AWAY):
        return None
    match incident.kind:
        case IncidentKind.LIVENESS:
            problem = f"A liveness probe must not need {dependency}, since a restart does not bring that back."
            return _advise_on_probe(incident, problem, dependency)
        case IncidentKind.READINESS if _has_waited_with_other_routes(incident, finding):
            return None
        case IncidentKind.READINESS:
            problem = f"If the readiness probe needs {dependency}, all pods leave the Service at once."
            return _advise_on_probe(incident, problem, dependency)
        case IncidentKind.OUT_OF_MEMORY | IncidentKind.EVICTED:
            return _advise_on_resource(incident, dependency)
        case IncidentKind.OWN_EXIT if finding.cause in (ServiceCause.CRASHED, ServiceCause.RESTARTED):
            return f"{fixes.keep_running(dependency)} `kubectl logs --previous` shows the log from before the restart."
        case IncidentKind.STARTUP | IncidentKind.OWN_EXIT | IncidentKind.UNEXPLAINED:
            return None
        case _:
            assert_never(incident.kind)


def alternatives_for_incident(incident: PodIncident, dependency: str) -> tuple[str, ...]:
    """Return what to try if the fix from `advise_on_incident` does not help."""
    if incident.kind in (IncidentKind.LIVENESS, IncidentKind.READINESS):
        if incident.failed_probe is None or incident.failed_probe.outcome is not ProbeOutcome.TIMEOUT:
            return ()
        return (f"If the probe only waited for a free worker, give calls to {dependency} a timeout or a deadline.",)
    if fragment := manifest_fragment(incident):
        container = "its container" if incident.container is None else f"the container {incident.container}"
        return (f"If that is limited already, give {container} more room, such as `{fragment}`.",)
    return ()


def manifest_fragment(incident: PodIncident) -> str | None:
    """Return the field of a container's manifest that prevents an incident, as one line of YAML, if there is one."""
    probe = incident.failed_probe
    if probe is not None and incident.kind in (IncidentKind.LIVENESS, IncidentKind.READINESS):
        if probe.port is None or probe.handler is ProbeHandler.TCP:
            return None
        return f"{incident.kind}Probe: {{tcpSocket: {{port: {probe.port}}}}}"
    quantity = _WHOLE_QUANTITY.fullmatch(incident.limit or "")
    if quantity is None or incident.resource not in ("memory", "ephemeral-storage"):
        return None
    return f"resources: {{limits: {{{incident.resource}: {2 * int(quantity[1])}{quantity[2]}}}}}"


def _has_waited_with_other_routes(incident: PodIncident, finding: ServiceFinding) -> bool:
    """Return whether a probe timed out in a pod that was itself seen to stall routes without the dependency."""
    has_timed_out = incident.failed_probe is not None and incident.failed_probe.outcome is ProbeOutcome.TIMEOUT
    is_seen_in_pod = not isinstance(finding, WatcherFinding)
    return has_timed_out and is_seen_in_pod and finding.cause is ServiceCause.UNRELATED_ROUTE_SUFFERED


def _advise_on_probe(incident: PodIncident, problem: str, dependency: str) -> str:
    fragment = manifest_fragment(incident)
    if fragment is None:
        return f"{problem} Let the container {incident.container} pass it while {dependency} is away."
    return f"{problem} In the container {incident.container}, replace it with `{fragment}`."


def _advise_on_resource(incident: PodIncident, dependency: str) -> str:
    if incident.limit is None and incident.kind is IncidentKind.EVICTED:
        return f"Check whether the service fills its node while {dependency} is away. If not, run the experiment again."
    stored = "buffers" if incident.kind is IncidentKind.OUT_OF_MEMORY else "logs or stores"
    return f"Limit what the service {stored} while {dependency} is away."


def _probe_failure(incident: PodIncident) -> str:
    probe = incident.failed_probe
    if probe is None:
        return f"{incident.kind} probe failed"
    return f"{incident.kind} probe {_probe_target(probe)} {_probe_outcome(probe)}"


def _probe_target(probe: FailedProbe) -> str:
    match probe.handler:
        case ProbeHandler.HTTP:
            return f"GET {probe.path}"
        case ProbeHandler.TCP:
            return f"of the port {probe.port}"
        case ProbeHandler.GRPC:
            return f"by gRPC on the port {probe.port}"
        case ProbeHandler.EXEC:
            return "by command"
        case _:
            assert_never(probe.handler)


def _probe_outcome(probe: FailedProbe) -> str:
    match probe.outcome:
        case ProbeOutcome.BAD_STATUS:
            return f"got status {probe.http_status}"
        case ProbeOutcome.NOT_SERVING:
            return "got NOT_SERVING"
        case ProbeOutcome.TIMEOUT:
            return "timed out"
        case ProbeOutcome.REFUSED:
            return "was refused"
        case ProbeOutcome.UNKNOWN:
            return "failed"
        case _:
            assert_never(probe.outcome)
