"""Builds pods and events as the API server shows them, for a container `web` that started at second 0."""

from typing import Any

from raftchaos.common.network.kubernetes import Json

HEALTH_CHECK = {"httpGet": {"path": "/healthz?key=secret", "port": "http"}, "periodSeconds": 2}


def at(second: int) -> str:
    return f"2027-01-01T10:{second // 60:02}:{second % 60:02}Z"


def pod(status: Json | None = None, pod_status: Json | None = None, **container: Any) -> Json:
    """Return a pod whose container is running and ready, unless `status` says otherwise."""
    running = {"name": "web", "containerID": "first", "ready": True, "state": {"running": {}}, "lastState": {}}
    metadata = {"name": "web-1", "namespace": "shop", "uid": "u1", "resourceVersion": "7", "creationTimestamp": at(0)}
    ports = [{"containerPort": 53, "protocol": "UDP"}, {"name": "http", "containerPort": 8000}]
    return {
        "metadata": metadata,
        "spec": {"terminationGracePeriodSeconds": 5, "containers": [{"name": "web", "ports": ports, **container}]},
        "status": {"containerStatuses": [{**running, **(status or {})}], **(pod_status or {})},
    }


def restarted(reason: str = "Completed") -> Json:
    """Return the status of a container that ended at second 100, and runs again."""
    end = {"containerID": "first", "reason": reason, "startedAt": at(0), "finishedAt": at(100)}
    return {"containerID": "second", "ready": False, "lastState": {"terminated": end}}


def event(reason: str, message: str, second: int = 99, container: str = "web") -> Json:
    involved = {"fieldPath": f"spec.containers{{{container}}}"}
    return {"involvedObject": involved, "reason": reason, "message": message, "lastTimestamp": at(second)}


KILLING = event("Killing", "Container web failed liveness probe, will be restarted")
