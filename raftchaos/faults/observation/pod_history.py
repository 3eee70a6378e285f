"""Derives the incidents of a pod from two readings of its status, and from its events. Nothing here performs I/O.

The status shows that a container has ended or turned unready, and names an OOM kill. Only the events show that a probe
has failed, or that a pod whose containers exit with 0 was evicted. The kubelet drops most events of a pod after a burst
of 25, so the lack of one proves nothing.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import Final

from raftchaos.common.network.kubernetes import Json, long_running_containers
from raftchaos.probes.results.pod_incidents import FailedProbe, IncidentKind, PodIncident, ProbeHandler, ProbeOutcome

_DEFAULT_PERIOD_SECONDS: Final = 10
_DEFAULT_TIMEOUT_SECONDS: Final = 1
_DEFAULT_FAILURE_THRESHOLD: Final = 3
_DEFAULT_GRACE_SECONDS: Final = 30
_TIME_SLACK: Final = timedelta(seconds=2)
"""Kubernetes rounds times down to seconds, and the kubelet needs a moment to act."""
_ISTIO_PROBE_PREFIX: Final = "/app-health/"
"""Istio rewrites each probe to such a path on a port of its sidecar, which the user's manifest does not have."""
_HTTP_STATUS: Final = re.compile(r"statuscode: ([0-9]{3})\b")
_OUTCOMES: Final = (
    (ProbeOutcome.NOT_SERVING, re.compile(r"NOT_SERVING")),
    (ProbeOutcome.REFUSED, re.compile(r"connection refused")),
    (ProbeOutcome.TIMEOUT, re.compile(r"deadline exceeded|i/o timeout|Client\.Timeout|timed out|failed: timeout")),
)
_QUANTITY: Final = r"(?P<limit>[0-9]+(?:\.[0-9]+)?[A-Za-z]*)"
_EXCEEDED_LIMITS: Final = (
    ("emptyDir", re.compile(rf'EmptyDir volume "[^"]*" exceeds the limit "{_QUANTITY}')),
    ("ephemeral-storage", re.compile(rf'ephemeral (?:local )?storage .*limit (?:of containers |"){_QUANTITY}')),
)
_NODE_SHORTAGE: Final = re.compile(r"low on resource: ([a-z-]+)")
"""The patterns for evictions follow the messages in the kubelet's pkg/kubelet/eviction/helpers.go."""


def find_incidents(before: Json, pod: Json, read_events: Callable[[], Sequence[Json]]) -> list[PodIncident]:
    """Return what has happened to a pod between two readings. `read_events` is called only if that is needed."""
    if _is_evicted(pod):
        return [] if _is_evicted(before) else [_eviction(pod, pod["status"].get("message", ""))]
    if "deletionTimestamp" in pod["metadata"]:
        return []  # Its containers end because they were asked to.
    earlier_statuses = _container_statuses(before)
    statuses = _container_statuses(pod)
    incidents = []
    for container in long_running_containers(pod["spec"]).values():
        earlier = earlier_statuses.get(container["name"], {})
        status = statuses.get(container["name"], {})
        end = _latest_end(status)
        if end is not None and end.get("containerID") != (_latest_end(earlier) or {}).get("containerID"):
            incidents.append(_explain_end(pod, container, end, read_events))
        elif _has_turned_unready(earlier, status) and "readinessProbe" in container:
            incidents.append(_explain_unreadiness(pod, container, read_events()))
    return incidents


def _container_statuses(pod: Json) -> dict[str, Json]:
    statuses = [*pod["status"].get("containerStatuses", ()), *pod["status"].get("initContainerStatuses", ())]
    return {status["name"]: status for status in statuses}


def _latest_end(status: Json) -> Json | None:
    end: Json | None = status.get("state", {}).get("terminated") or status.get("lastState", {}).get("terminated")
    return end


def _has_turned_unready(earlier: Json, status: Json) -> bool:
    is_same_process = "running" in status.get("state", {}) and earlier.get("containerID") == status.get("containerID")
    return is_same_process and bool(earlier.get("ready")) and not status.get("ready")


def _is_evicted(pod: Json) -> bool:
    return bool(pod["status"].get("reason") == "Evicted")


def _eviction(pod: Json, message: str) -> PodIncident:
    name = pod["metadata"]["name"]
    for resource, pattern in _EXCEEDED_LIMITS:
        if exceeded := pattern.search(message):
            return PodIncident(IncidentKind.EVICTED, name, resource=resource, limit=exceeded["limit"])
    shortage = _NODE_SHORTAGE.search(message)
    return PodIncident(IncidentKind.EVICTED, name, resource=shortage[1] if shortage else None)


def _explain_end(pod: Json, container: Json, end: Json, read_events: Callable[[], Sequence[Json]]) -> PodIncident:
    names = pod["metadata"]["name"], container["name"]
    if end.get("reason") == "OOMKilled":
        limit = container.get("resources", {}).get("limits", {}).get("memory")
        return PodIncident(IncidentKind.OUT_OF_MEMORY, *names, resource="memory", limit=limit)
    events = read_events()
    if eviction := next((event for event in events if event.get("reason") == "Evicted"), None):
        return _eviction(pod, eviction.get("message", ""))
    killing_kinds = [kind for kind in (IncidentKind.LIVENESS, IncidentKind.STARTUP) if f"{kind}Probe" in container]
    # A pod that would restart its container ends only if it was made to.
    has_pod_ended = pod["status"].get("phase") in ("Succeeded", "Failed")
    if not (killing_kinds or has_pod_ended):
        return PodIncident(IncidentKind.OWN_EXIT, *names)
    if not (end.get("startedAt") and end.get("finishedAt")):  # The runtime has lost the container.
        return PodIncident(IncidentKind.UNEXPLAINED, *names)
    started_at = datetime.fromisoformat(end["startedAt"])
    finished_at = datetime.fromisoformat(end["finishedAt"])
    for kind in killing_kinds:
        pod_grace_seconds = pod["spec"].get("terminationGracePeriodSeconds", _DEFAULT_GRACE_SECONDS)
        grace_seconds = container[f"{kind}Probe"].get("terminationGracePeriodSeconds", pod_grace_seconds)
        killed_since = max(started_at, finished_at - timedelta(seconds=grace_seconds) - _TIME_SLACK)
        if any(f"failed {kind} probe" in message for message in _messages(events, container, "Killing", killed_since)):
            return PodIncident(kind, *names, _describe_probe(container, kind, events, started_at))
    return PodIncident(IncidentKind.UNEXPLAINED, *names)


def _explain_unreadiness(pod: Json, container: Json, events: Sequence[Json]) -> PodIncident:
    probe = container["readinessProbe"]
    attempt_seconds = max(
        probe.get("periodSeconds", _DEFAULT_PERIOD_SECONDS), probe.get("timeoutSeconds", _DEFAULT_TIMEOUT_SECONDS)
    )
    failing_time = timedelta(seconds=attempt_seconds * probe.get("failureThreshold", _DEFAULT_FAILURE_THRESHOLD))
    conditions = {condition["type"]: condition for condition in pod["status"].get("conditions", ())}
    changed_at = conditions.get("ContainersReady", {}).get("lastTransitionTime") or pod["metadata"]["creationTimestamp"]
    since = datetime.fromisoformat(changed_at) - failing_time - _TIME_SLACK
    failed_probe = _describe_probe(container, IncidentKind.READINESS, events, since)
    return PodIncident(IncidentKind.READINESS, pod["metadata"]["name"], container["name"], failed_probe)


def _describe_probe(container: Json, kind: IncidentKind, events: Sequence[Json], since: datetime) -> FailedProbe | None:
    """Return a probe of a container with its latest failure since a time, or None if its handler is unknown."""
    probe = container[f"{kind}Probe"]
    handler = next((handler for handler in ProbeHandler if handler in probe), None)
    if handler is None:
        return None
    path = None
    if handler is ProbeHandler.HTTP:
        # A query may hold a secret.
        path = "/" + probe[handler].get("path", "").partition("?")[0].removeprefix("/")
        path = "".join(character if character.isprintable() else "?" for character in path)
    is_relayed = path is not None and path.startswith(_ISTIO_PROBE_PREFIX)
    port = _port_number(container, None if is_relayed else probe[handler].get("port"))
    prefix = f"{kind.capitalize()} probe "
    failures = (message for message in _messages(events, container, "Unhealthy", since) if prefix in message)
    failure = next(failures, "")
    if handler is ProbeHandler.HTTP and (status := _HTTP_STATUS.search(failure)):
        return FailedProbe(handler, port, path, ProbeOutcome.BAD_STATUS, int(status[1]))
    outcome = next((outcome for outcome, pattern in _OUTCOMES if pattern.search(failure)), ProbeOutcome.UNKNOWN)
    return FailedProbe(handler, port, path, outcome)


def _port_number(container: Json, port: int | str | None) -> int | None:
    """Return the number of a port that may have a name, or that of the container's first TCP port for None."""
    if isinstance(port, int):
        return port
    tcp_ports = (declared for declared in container.get("ports", ()) if declared.get("protocol", "TCP") == "TCP")
    return next((declared["containerPort"] for declared in tcp_ports if port in (None, declared.get("name"))), None)


def _messages(events: Sequence[Json], container: Json, reason: str, since: datetime) -> Iterator[str]:
    """Yield the messages of a container's events that last occurred at or after a time, the latest first."""
    timed_messages = []
    for event in events:
        is_of_container = event["involvedObject"].get("fieldPath", "").endswith(f"{{{container['name']}}}")
        last_time = (event.get("series") or {}).get("lastObservedTime") or event.get("lastTimestamp")
        last_time = last_time or event.get("eventTime")
        if is_of_container and last_time and event.get("reason") == reason:
            timed_messages.append((datetime.fromisoformat(last_time), event.get("message", "")))
    return (message for at, message in sorted(timed_messages, reverse=True) if at >= since)
