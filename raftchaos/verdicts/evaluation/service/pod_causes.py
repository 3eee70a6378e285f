"""Adds to the findings for a pod the cause that Kubernetes has recorded.

One cause also decides the result: a server that is killed for a fault on its dependency has crashed. Whether a client
met the one pod that had the fault is chance, whereas a real outage would have all of them killed.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import structs

from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.text import clip
from raftchaos.experiments.reasons.service import (
    MAX_NAME_BYTES,
    PodFinding,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    WatcherFinding,
    incident_of,
)
from raftchaos.probes.results.pod_incidents import IncidentKind, PodIncident
from raftchaos.verdicts.evaluation.service import exposure
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.records import FaultPeriod, PeriodKind, Second, between

_STATUS_LAG_MS: Final = 8000
"""How long the report of a crash waits for the pod's status, which usually follows within two seconds."""
_EXITS: Final = (ServiceCause.CRASHED, ServiceCause.RESTARTED, ServiceCause.EXITED, ServiceCause.PROCESS_MISSING)
_KILLS: Final = (IncidentKind.LIVENESS, IncidentKind.STARTUP, IncidentKind.OUT_OF_MEMORY, IncidentKind.EVICTED)
_NAME_LIMITS_BYTES: Final = (MAX_NAME_BYTES, 32, 16, 8)
"""The lengths to which names are cut, one after the other, until a finding fits into the log."""
_SUSPECT_BYTES: Final = 24
"""The space that a stored finding leaves for its suspect."""


def explain(judgment: Judgment, seconds: Sequence[Second], faults: Sequence[FaultPeriod]) -> Judgment:
    """Return the judgment with the incident that explains each of its findings, if there is one."""
    since_fault = between(seconds, faults[0].onset_ms) if faults else ()
    incidents = [incident for second in since_fault for incident in second.activity.pod_incidents or ()]
    if any(fault.restarts_service for fault in faults):
        incidents = [incident for incident in incidents if incident.kind in _KILLS]  # The step has caused the others.
    if not incidents:
        return judgment
    judgment = _fail_if_killed(judgment, seconds, faults)
    return judgment._replace(
        finding=_explain_finding(judgment.finding, incidents),
        objection=judgment.objection and _explain_finding(judgment.objection, incidents),
        failure=judgment.failure and _explain_finding(judgment.failure, incidents),
    )


def _fail_if_killed(judgment: Judgment, seconds: Sequence[Second], faults: Sequence[FaultPeriod]) -> Judgment:
    steps = [fault for fault in faults if fault.kind is not PeriodKind.SWITCH]
    is_link_of_server = judgment.serves_requests and judgment.finding.dependency is not None
    if judgment.failure is not None or not is_link_of_server:
        return judgment
    for second in exposure.before_restart(seconds, steps):
        step = next((each for each in reversed(steps) if each.onset_ms <= second.end_ms), None)
        if step is None or second.end_ms - _STATUS_LAG_MS > step.end_ms:
            continue
        if any(map(_is_kill_by_own_manifest, second.activity.pod_incidents or ())):
            crash = structs.replace(
                judgment.finding,
                result=ServiceResult.DEGRADED,
                cause=ServiceCause.CRASHED,
                is_failure=True,
                step=step.step,
                subject=None,
                count=0,
                total=0,
                duration_ms=0,
            )
            finding = judgment.finding if judgment.finding.is_failure else crash
            return judgment._replace(finding=finding, failure=crash, failed_at_ms=second.end_ms)
    return judgment


def _is_kill_by_own_manifest(incident: PodIncident) -> bool:
    """Return whether the pod's own probe or limit has ended it. A shortage on its node may be another pod's doing."""
    return incident.kind is IncidentKind.LIVENESS or incident.limit is not None


def awaits_cause(judgment: Judgment, seconds: Sequence[Second], now_ms: int) -> bool:
    """Return whether a pod has crashed so recently that its status does not show that yet."""
    if judgment.failure is None or judgment.failure.cause is not ServiceCause.CRASHED:
        return False
    if seconds[-1].activity.pod_incidents is None or now_ms >= judgment.failed_at_ms + _STATUS_LAG_MS:
        return False
    since_exit = between(seconds, judgment.failed_at_ms - 1)
    return not any(incident.ends_container for second in since_exit for incident in second.activity.pod_incidents or ())


def with_incident_behind(finding: ServiceFinding, incident: PodIncident | None) -> ServiceFinding:
    """Return a watcher's finding with an incident of the tested service, unless it has a cause of its own."""
    if incident is None or incident_of(finding) is not None or finding.cause in _EXITS:
        return finding
    return _explain_finding(finding, [incident])


def _explain_finding(finding: ServiceFinding, incidents: Sequence[PodIncident]) -> ServiceFinding:
    """Choose the first end for an exit, and otherwise the first kill or loss of readiness. Later ones follow."""
    if finding.result in (ServiceResult.SURVIVED, ServiceResult.RESUMED):
        return finding
    if finding.cause in _EXITS:
        first_end = next((incident for incident in incidents if incident.ends_container), None)
        candidates = [first_end] if first_end is not None and first_end.kind is not IncidentKind.UNEXPLAINED else []
        if finding.cause is ServiceCause.CRASHED and not finding.count:  # Only a kill has made it a crash.
            candidates = list(filter(_is_kill_by_own_manifest, incidents))
    else:
        candidates = [incident for incident in incidents if incident.kind in _KILLS]
        candidates += [incident for incident in incidents if incident.kind is IncidentKind.READINESS]
    return _with_incident(finding, candidates[0]) if candidates else finding


def _with_incident(finding: ServiceFinding, incident: PodIncident) -> ServiceFinding:
    """Return a finding with an incident, and with names that are short enough for the log."""
    fields = structs.asdict(finding)
    finding_type = WatcherFinding if isinstance(finding, WatcherFinding) else PodFinding
    names = {field: fields[field] for field in ("step", "subject", "dependency", "service") if fields.get(field)}
    for max_bytes in _NAME_LIMITS_BYTES:
        fields |= {field: clip(name, max_bytes) for field, name in names.items()}
        fields["incident"] = _with_short_names(incident, max_bytes)
        finding = finding_type(**fields)
        if len(pack(finding)) <= limits.MAX_SERVICE_REASON_BYTES - _SUSPECT_BYTES:
            break
    return finding


def _with_short_names(incident: PodIncident, max_bytes: int) -> PodIncident:
    probe = incident.failed_probe
    return structs.replace(
        incident,
        pod=clip(incident.pod, max_bytes),
        container=incident.container and clip(incident.container, max_bytes),
        failed_probe=probe and structs.replace(probe, path=probe.path and clip(probe.path, max_bytes)),
    )
