"""Tests that the reader reports each incident once, and outlasts the errors of the API server."""

from typing import Any, cast

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.faults.observation.pod_status import PodIdentity, PodStatusReader
from raftchaos.probes.results.pod_incidents import IncidentKind
from tests.support.pod_statuses import HEALTH_CHECK, KILLING, pod, restarted

PODS = {"web": PodIdentity("shop", "u1")}
KILLED = pod(restarted(), livenessProbe=HEALTH_CHECK)


class ScriptedServer:
    """An API server that gives the responses of a list in turn."""

    def __init__(self, *responses: Json | ApiServerFailed) -> None:
        self.responses = list(responses)

    def get(self, path: str) -> Json:
        response = self.responses.pop(0)
        if isinstance(response, ApiServerFailed):
            raise response
        return response


def kinds_after_each_poll(count: int, *responses: Json | ApiServerFailed) -> list[Any]:
    server = ScriptedServer(*responses)
    reader = PodStatusReader(cast("Kubernetes", server), "node")
    results = []
    for _ in range(count):
        reader.poll(PODS)
        incidents = reader.take("web")
        results.append(None if incidents is None else [incident.kind for incident in incidents])
    assert not server.responses
    return results


def test_an_incident_is_reported_once_and_after_a_failed_request() -> None:
    down = ApiServerFailed("no response")
    kinds = kinds_after_each_poll(5, down, {"items": [pod()]}, down, KILLED, {"items": [KILLING]}, KILLED)
    assert kinds == [None, [], [], [IncidentKind.LIVENESS], []]


def test_an_end_from_before_the_watch_is_no_incident() -> None:
    assert kinds_after_each_poll(2, {"items": [KILLED]}, KILLED) == [[], []]


def test_without_the_right_to_read_events_an_end_is_still_reported() -> None:
    kinds = kinds_after_each_poll(2, {"items": [pod()]}, KILLED, ApiServerFailed("forbidden", 403))
    assert kinds == [[], [IncidentKind.UNEXPLAINED]]


def test_a_deleted_pod_is_not_asked_for_again() -> None:
    gone = ApiServerFailed("not found", 404, resource_name="web-1")
    assert kinds_after_each_poll(3, {"items": [pod()]}, gone) == [[], [], []]
