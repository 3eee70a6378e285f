"""Polls the status of the pods that an observer watches, and collects their incidents."""

import logging
import threading
from collections.abc import Mapping
from functools import cache, partial
from typing import Final, NamedTuple
from urllib.parse import urlencode

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Json, Kubernetes, kubelet_uid
from raftchaos.faults.observation.pod_history import find_incidents
from raftchaos.probes.results.pod_incidents import PodIncident

_FROM_WATCH_CACHE: Final = "resourceVersion=0"
"""The query that lets the API server answer from its memory instead of from etcd."""
_MAX_UNREPORTED_INCIDENTS: Final = 8

log = logging.getLogger(__name__)


class PodIdentity(NamedTuple):
    """A pod, as the processes of a node show it."""

    namespace: str
    uid: str


class PodStatusReader:
    """The incidents of the pods of one observer. One thread may call `poll` while another calls `take`."""

    def __init__(self, server: Kubernetes, kubernetes_node: str) -> None:
        self._server = server
        self._kubernetes_node = kubernetes_node
        self._latest: dict[PodIdentity, Json | None] = {}
        """The latest reading of each pod, or None once it is deleted."""
        self._lock = threading.Lock()
        self._unreported: dict[str, list[PodIncident]] = {}
        """The incidents by the label of their instance. An instance whose pod has never been read is missing."""

    def poll(self, pods: Mapping[str, PodIdentity]) -> None:
        """Read the pod of each instance, which is given by its label. The call blocks, and skips a failed request."""
        self._latest = {identity: pod for identity, pod in self._latest.items() if identity in pods.values()}
        for label, identity in pods.items():
            try:
                incidents = self._read_incidents(identity)
            except ApiServerFailed as error:
                log.debug("cannot read the status of a pod in %s: %s", identity.namespace, error)
                continue
            with self._lock:
                self._unreported[label] = [*self._unreported.get(label, ()), *incidents][:_MAX_UNREPORTED_INCIDENTS]

    def take(self, label: str) -> tuple[PodIncident, ...] | None:
        """Return the incidents of an instance since the previous call, or None if its pod has never been read."""
        with self._lock:
            if label not in self._unreported:
                return None
            incidents = tuple(self._unreported[label])
            self._unreported[label] = []
            return incidents

    def _read_incidents(self, identity: PodIdentity) -> list[PodIncident]:
        if identity not in self._latest:
            self._latest[identity] = self._find_pod(identity)
            return []
        before = self._latest[identity]
        if before is None:
            return []
        pod = self._read_again(before)
        self._latest[identity] = pod
        return [] if pod is None else find_incidents(before, pod, cache(partial(self._read_events, pod)))

    def _find_pod(self, identity: PodIdentity) -> Json | None:
        on_this_node = urlencode({"fieldSelector": f"spec.nodeName={self._kubernetes_node}"})
        path = f"/api/v1/namespaces/{identity.namespace}/pods?{on_this_node}&{_FROM_WATCH_CACHE}"
        return next((pod for pod in self._server.get(path)["items"] if kubelet_uid(pod) == identity.uid), None)

    def _read_again(self, before: Json) -> Json | None:
        metadata = before["metadata"]
        # With this version, no server answers with an older state, whose last exit would seem to be a new one.
        query = urlencode({"resourceVersion": metadata["resourceVersion"]})
        try:
            pod = self._server.get(f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}?{query}")
        except ApiServerFailed as error:
            if error.status == HTTP_NOT_FOUND and error.resource_name == metadata["name"]:
                return None
            raise
        return pod if pod["metadata"]["uid"] == metadata["uid"] else None

    def _read_events(self, pod: Json) -> list[Json]:
        """Return the events of a pod, or none if they cannot be read. Its status still tells a part of the cause."""
        query = urlencode({"fieldSelector": f"involvedObject.uid={kubelet_uid(pod)}"})
        namespace = pod["metadata"]["namespace"]
        try:
            events: list[Json] = self._server.get(f"/api/v1/namespaces/{namespace}/events?{query}")["items"]
        except ApiServerFailed as error:
            log.warning("cannot read the events of the pod %s/%s: %s", namespace, pod["metadata"]["name"], error)
            return []
        return events
