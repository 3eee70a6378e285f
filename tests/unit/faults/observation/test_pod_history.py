"""Tests that the status and the events of a pod give the cause of a container's end, and no more than they show."""

import pytest

from raftchaos.common.network.kubernetes import Json
from raftchaos.faults.observation.pod_history import find_incidents
from raftchaos.probes.results.pod_incidents import FailedProbe, IncidentKind, PodIncident, ProbeHandler, ProbeOutcome
from tests.support.pod_statuses import HEALTH_CHECK, KILLING, at, event, pod, restarted

TCP = {"tcpSocket": {"port": 8000}}
GRPC = {"grpc": {"port": 8000}}
COMMAND = {"exec": {"command": ["check"]}}


def incidents(after: Json, *events: Json, before: Json | None = None) -> list[PodIncident]:
    return find_incidents(before or pod(), after, lambda: events)


def test_a_kill_by_the_liveness_probe_has_the_path_and_the_latest_status() -> None:
    failures = [
        event("Unhealthy", f"Liveness probe failed: HTTP probe failed with statuscode: {status}", second)
        for status, second in ((503, 99), (500, 20))
    ]
    readiness = event("Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 404", 100)
    probe = FailedProbe(ProbeHandler.HTTP, 8000, "/healthz", ProbeOutcome.BAD_STATUS, 503)
    assert incidents(pod(restarted(), livenessProbe=HEALTH_CHECK), *failures, readiness, KILLING) == [
        PodIncident(IncidentKind.LIVENESS, "web-1", "web", probe)
    ]


@pytest.mark.parametrize(
    ("probe", "failure", "outcome"),
    [
        (HEALTH_CHECK, 'Get "http://[fd00::5]:8000/healthz": context deadline exceeded', ProbeOutcome.TIMEOUT),
        (TCP, "dial tcp 10.1.0.5:8000: i/o timeout", ProbeOutcome.TIMEOUT),
        (TCP, "dial tcp 10.1.0.5:8000: connect: connection refused", ProbeOutcome.REFUSED),
        (GRPC, 'service unhealthy (responded with "NOT_SERVING")', ProbeOutcome.NOT_SERVING),
        (GRPC, "timeout: health rpc did not complete within 1s", ProbeOutcome.TIMEOUT),
        ({"httpGet": {"path": "/app-health/web/livez", "port": 15_020}}, "statuscode: 500", ProbeOutcome.BAD_STATUS),
        (COMMAND, "the upstream gave statuscode: 500", ProbeOutcome.UNKNOWN),
    ],
)
def test_each_handler_has_a_port_and_an_outcome(probe: Json, failure: str, outcome: ProbeOutcome) -> None:
    unhealthy = event("Unhealthy", f"Liveness probe failed: {failure}")
    (incident,) = incidents(pod(restarted(), livenessProbe=probe), unhealthy, KILLING)
    assert incident.failed_probe is not None
    assert (incident.failed_probe.handler in probe, incident.failed_probe.port) == (True, 8000)
    assert incident.failed_probe.outcome is outcome


@pytest.mark.parametrize(
    "events",
    [
        [],
        [{**KILLING, "lastTimestamp": at(60)}],
        [event("Killing", KILLING["message"], container="old-web")],
        [event("Unhealthy", "Liveness probe failed: HTTP probe failed with statuscode: 503")],
    ],
    ids=["dropped", "of an earlier time", "of another container", "without a kill"],
)
def test_a_probe_is_neither_blamed_nor_cleared_without_the_event_of_its_kill(events: list[Json]) -> None:
    (incident,) = incidents(pod(restarted(), livenessProbe=HEALTH_CHECK), *events)
    assert incident.kind is IncidentKind.UNEXPLAINED


def test_a_container_without_a_probe_that_kills_has_ended_by_itself() -> None:
    assert incidents(pod(restarted(), readinessProbe=TCP)) == [PodIncident(IncidentKind.OWN_EXIT, "web-1", "web")]


def test_an_oom_kill_has_the_limit() -> None:
    killed = pod(restarted("OOMKilled"), resources={"limits": {"memory": "64Mi"}}, livenessProbe=TCP)
    assert incidents(killed, KILLING) == [
        PodIncident(IncidentKind.OUT_OF_MEMORY, "web-1", "web", None, "memory", "64Mi")
    ]


def test_an_end_counts_once_as_it_moves_to_the_last_state() -> None:
    stopped = pod({"ready": False, "state": restarted()["lastState"]})
    assert len(incidents(stopped)) == 1
    assert incidents(pod(restarted()), before=stopped) == []


def test_a_pod_that_is_deleted_has_no_incident() -> None:
    deleted = pod(restarted())
    deleted["metadata"]["deletionTimestamp"] = at(105)
    assert incidents(deleted) == []


@pytest.mark.parametrize(("second", "outcome"), [(99, ProbeOutcome.BAD_STATUS), (30, ProbeOutcome.UNKNOWN)])
def test_unreadiness_has_only_the_failure_that_caused_it(second: int, outcome: ProbeOutcome) -> None:
    conditions = {"conditions": [{"type": "ContainersReady", "lastTransitionTime": at(100)}]}
    unready = pod({"ready": False}, conditions, readinessProbe=HEALTH_CHECK)
    failure = event("Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 503", second)
    (incident,) = incidents(unready, failure)
    assert incident.failed_probe is not None
    assert (incident.kind, incident.failed_probe.outcome) == (IncidentKind.READINESS, outcome)
    assert incidents(unready, failure, before=unready) == []


@pytest.mark.parametrize(
    ("message", "resource", "limit"),
    [
        ("The node was low on resource: memory. Threshold quantity: 100Mi, available: 9Mi. ", "memory", None),
        ('Usage of EmptyDir volume "spool" exceeds the limit "1Mi". ', "emptyDir", "1Mi"),
        ("Pod ephemeral local storage usage exceeds the total limit of containers 8Mi. ", "ephemeral-storage", "8Mi"),
        ('Container web exceeded its local ephemeral storage limit "8Mi". ', "ephemeral-storage", "8Mi"),
        ("The node had condition: [DiskPressure]. ", None, None),
    ],
)
def test_an_eviction_has_its_resource(message: str, resource: str | None, limit: str | None) -> None:
    evicted = pod(restarted(), {"reason": "Evicted", "message": message})
    assert incidents(evicted) == [PodIncident(IncidentKind.EVICTED, "web-1", resource=resource, limit=limit)]
    assert incidents(evicted, before=evicted) == []


def test_only_an_event_shows_the_eviction_of_a_pod_that_exits_with_0() -> None:
    completed = pod({"ready": False, "state": restarted()["lastState"]}, {"phase": "Succeeded"})
    evicted = event("Evicted", "Pod ephemeral local storage usage exceeds the total limit of containers 8Mi. ")
    assert incidents(completed, evicted) == [
        PodIncident(IncidentKind.EVICTED, "web-1", resource="ephemeral-storage", limit="8Mi")
    ]
    assert [incident.kind for incident in incidents(completed)] == [IncidentKind.UNEXPLAINED]
