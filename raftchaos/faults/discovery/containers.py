"""Ask Kubernetes, or else the container engine, for the names of this node's containers and the addresses to them.

The addresses come from EndpointSlices and the engine's published ports. Connection tracking would remember pods that
are gone, and knows nothing of docker-proxy.
"""

import functools
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.network.container_engine import COMPOSE_PROJECT_LABEL, RunningContainer
from raftchaos.common.network.kubernetes import Json, Kubernetes, in_cluster_url, kubelet_uid
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.network.watched_list import WatchedList
from raftchaos.faults.discovery import workloads
from raftchaos.faults.discovery.naming import NO_CONTAINERS, ContainerCatalog, ServiceName
from raftchaos.faults.machine.containers import engine_sockets, read_image_ids, running_containers
from raftchaos.faults.results.inventory import AddressTranslation, DiscoveryGap, DiscoveryGapKind, ServiceKind

_KUBERNETES_CACHE_SECONDS: Final = 2.0
"""Limits the load on the API server, which every node asks for as long as a fault follows a service."""
_FROM_WATCH_CACHE: Final = "resourceVersion=0"
"""The query that lets the API server answer from its memory. It then ignores pages, so only small lists use it."""


class ContainerReader:
    """Reads the catalog of this node's containers. Several threads may use it."""

    def __init__(self, kubernetes_node: str | None = None) -> None:
        """Create a reader that asks Kubernetes about the node of this name or, without one, Docker and Podman."""
        self._kubernetes_node = kubernetes_node
        self._lock = threading.Lock()
        self._catalog = NO_CONTAINERS
        self._expires_at = 0.0

    def read(self) -> ContainerCatalog:
        """Return the current catalog. The call blocks.

        If the source fails, the result is the previous catalog with a gap, so that running containers keep their names.
        """
        with self._lock:
            if time.monotonic() < self._expires_at:
                return self._catalog
            try:
                self._catalog = self._fetch()
            except RaftchaosError as error:
                gap = DiscoveryGap(DiscoveryGapKind.UNNAMED_CONTAINERS, (error.message,))
                self._catalog = replace(self._catalog, gaps=(gap,))
            if self._kubernetes_node:
                self._expires_at = time.monotonic() + _KUBERNETES_CACHE_SECONDS
            return self._catalog

    def read_images(self) -> Mapping[str, tuple[str, ...]]:
        """Return the IDs of the images of each pod or container, by its UID or ID. The call blocks."""
        if self._kubernetes_node:
            return self.read().pod_images
        return {container_id: (image_id,) for container_id, image_id in read_image_ids().items()}

    def _fetch(self) -> ContainerCatalog:
        if not self._kubernetes_node:
            return engine_catalog(running_containers()) if engine_sockets() else NO_CONTAINERS
        server = Kubernetes(in_cluster_url())
        on_this_node = f"fieldSelector=spec.nodeName%3D{self._kubernetes_node}"
        return kubernetes_catalog(
            node=server.get(f"/api/v1/nodes/{self._kubernetes_node}?{_FROM_WATCH_CACHE}"),
            pods=server.get(f"/api/v1/pods?{on_this_node}&{_FROM_WATCH_CACHE}")["items"],
            services=self._services.read(),
            endpoint_slices=self._endpoint_slices.read(),
        )

    @functools.cached_property
    def _services(self) -> WatchedList:
        return WatchedList(Kubernetes(in_cluster_url()), "/api/v1/services")

    @functools.cached_property
    def _endpoint_slices(self) -> WatchedList:
        return WatchedList(Kubernetes(in_cluster_url()), "/apis/discovery.k8s.io/v1/endpointslices")


def kubernetes_catalog(
    *, node: Json, pods: Iterable[Json], services: Sequence[Json], endpoint_slices: Iterable[Json]
) -> ContainerCatalog:
    """Return the catalog for a node and its pods, given the Services and EndpointSlices of the whole cluster."""
    names = {}
    images = {}
    translations = list(workloads.service_translations(services, endpoint_slices))
    networks = list(node["spec"].get("podCIDRs", ()))
    for pod in pods:
        names[kubelet_uid(pod)] = workloads.name_pod(pod, services)
        images[kubelet_uid(pod)] = workloads.pod_images(pod)
        translations += workloads.host_port_translations(pod)
        networks += workloads.pod_addresses(pod)  # Some network plug-ins ignore the node's range.
    return ContainerCatalog(names=names, translations=tuple(translations), networks=tuple(networks), pod_images=images)


def engine_catalog(containers: Iterable[RunningContainer]) -> ContainerCatalog:
    """Return the catalog for the containers of Docker or Podman."""
    names = {}
    translations = []
    networks = []
    for container in containers:
        names[container.id] = _name_container(container)
        hosts = [str(interface.ip) for interface in container.interfaces]
        networks += hosts
        for (published_host, published_port), port in container.published_ports.items():
            address = TcpAddress(published_host or "::", published_port)  # Podman leaves a wildcard empty.
            targets = tuple(TcpAddress(host, port) for host in hosts)
            translations.append(AddressTranslation(address=address, targets=targets))
    return ContainerCatalog(names=names, translations=tuple(translations), networks=tuple(networks))


def _name_container(container: RunningContainer) -> ServiceName:
    """Return PROJECT/SERVICE for a container of Compose, and the container's own name for any other."""
    # A name with a slash is that of a link from another container.
    own_name = next((name for name in container.names if "/" not in name), container.id)
    project = container.labels.get(COMPOSE_PROJECT_LABEL)
    if project is None or container.service is None:
        return ServiceName(own_name, ServiceKind.CONTAINER)
    return ServiceName(f"{project}/{container.service}", ServiceKind.COMPOSE, (container.service, own_name), own_name)
