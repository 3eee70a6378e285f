"""Tests that the cause which Kubernetes has recorded reaches the verdict, although it comes after the crash."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.experiments.reasons.service import (
    MAX_NAME_BYTES,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    WatcherFinding,
    incident_of,
)
from raftchaos.probes.results.pod_incidents import FailedProbe, IncidentKind, PodIncident, ProbeHandler, ProbeOutcome
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.verdicts.evaluation.service.pod_causes import with_incident_behind
from tests.support.core.observed_driver import ObservedDriver, fault_seconds, outcome
from tests.support.core.state_machine_driver import step
from tests.support.service_records import FAILING_SHOP, SHOP, activity, exited, page

KILL = PodIncident(IncidentKind.LIVENESS, "web-1", "web", FailedProbe(ProbeHandler.HTTP, 8000, "/healthz"))
UNREADY = replace(KILL, kind=IncidentKind.READINESS)
UNEXPLAINED = PodIncident(IncidentKind.UNEXPLAINED, "web-1", "web")
CRASHING = activity(page(good=0, cut_off=2), ended=exited(0))


def run(*under_fault: tuple[ServiceActivity, PodIncident | None]) -> tuple[FinishedTask, int]:
    """Return a task whose pod has these records first under the fault, and the number of seconds under it."""
    seconds = 0

    def behavior(driver: ObservedDriver) -> ServiceActivity:
        nonlocal seconds
        record, incident = SHOP, None
        if fault_seconds(driver):
            record, incident = under_fault[seconds] if seconds < len(under_fault) else (FAILING_SHOP, None)
            seconds += 1
        return replace(record, pod_incidents=() if incident is None else (incident,))

    return ObservedDriver(behavior, step("down", 20)).finish("t"), seconds


def stored_incident(task: FinishedTask) -> PodIncident | None:
    assert task.evaluation.service_finding is not None
    return incident_of(task.evaluation.service_finding)


def test_a_crash_waits_for_its_cause_and_no_longer() -> None:
    task, seconds = run((FAILING_SHOP, UNREADY), (CRASHING, None), (FAILING_SHOP, None), (FAILING_SHOP, KILL))
    assert outcome(task) == ("failed", ServiceCause.CRASHED)
    findings = [reason for reason in task.explanation.reasons if isinstance(reason, ServiceFinding)]
    assert ([incident_of(finding) for finding in findings], stored_incident(task)) == ([KILL], KILL)
    assert seconds <= 5


@pytest.mark.parametrize("incident", [None, UNEXPLAINED])
def test_a_crash_without_a_recorded_cause_still_ends_the_fault(incident: PodIncident | None) -> None:
    task, seconds = run((CRASHING, None), (FAILING_SHOP, incident))
    assert (outcome(task), stored_incident(task)) == (("failed", ServiceCause.CRASHED), None)
    assert seconds <= 10


def test_a_crash_just_before_the_end_of_the_fault_fails() -> None:
    task, _ = run(*[(FAILING_SHOP, None)] * 17, (CRASHING, None))
    assert outcome(task) == ("failed", ServiceCause.CRASHED)


@pytest.mark.parametrize(
    ("incident", "expected"),
    [
        (KILL, ("failed", ServiceCause.CRASHED)),
        (replace(UNEXPLAINED, kind=IncidentKind.OUT_OF_MEMORY, limit="64Mi"), ("failed", ServiceCause.CRASHED)),
        (replace(UNEXPLAINED, kind=IncidentKind.OUT_OF_MEMORY), ("passed", ServiceCause.RESTARTED)),
        (replace(UNEXPLAINED, kind=IncidentKind.OWN_EXIT), ("passed", ServiceCause.RESTARTED)),
    ],
)
def test_a_kill_by_the_pod_s_own_probe_or_limit_fails_even_if_it_meets_no_client(
    incident: PodIncident, expected: tuple[str, ServiceCause]
) -> None:
    task, _ = run((replace(FAILING_SHOP, ended=exited(0)), None), (FAILING_SHOP, incident))
    assert (outcome(task), stored_incident(task)) == (expected, incident)


def test_unreadiness_is_told_but_fails_nothing() -> None:
    task, _ = run((FAILING_SHOP, UNREADY))
    assert (outcome(task), stored_incident(task)) == (("passed", ServiceCause.ANSWERS_FAILED), UNREADY)


def test_a_caller_that_was_turned_away_gets_the_incident_of_the_service_but_not_one_that_crashed() -> None:
    refused = WatcherFinding("caller", ServiceResult.DEGRADED, ServiceCause.ANSWERS_FAILED, service="front")
    assert incident_of(with_incident_behind(refused, UNREADY)) == UNREADY
    assert incident_of(with_incident_behind(replace(refused, cause=ServiceCause.CRASHED), KILL)) is None


def test_a_finding_with_the_longest_names_fits_into_the_log() -> None:
    name = "n" * 253
    probe = FailedProbe(ProbeHandler.TCP, 65_535, name, ProbeOutcome.NOT_SERVING, 503)
    incident = PodIncident(IncidentKind.OUT_OF_MEMORY, name, name, probe, "ephemeral-storage", "123456789Ki")
    names = dict.fromkeys(("probe", "step", "subject", "dependency", "service"), name[:MAX_NAME_BYTES])
    numbers = dict.fromkeys(("count", "total", "duration_ms", "restarts"), MAX_INT64)
    cause = ServiceCause.KEPT_READ_ONLY_CONNECTIONS
    finding = WatcherFinding(result=ServiceResult.NOT_RECOVERED, cause=cause, **names, **numbers)
    explained = with_incident_behind(finding, incident)
    assert incident_of(explained) is not None
    assert len(pack(explained)) <= limits.MAX_SERVICE_REASON_BYTES
