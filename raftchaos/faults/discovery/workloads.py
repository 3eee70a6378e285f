"""Derive the names of pods, and the addresses that lead to them, from Kubernetes resources.

A *workload* is the controller whose name outlasts its pods, such as a Deployment. It is not a Kubernetes Service:
several Services can lead to one workload, and one Service to several. Nothing here performs I/O.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from raftchaos.common.network.kubernetes import Json, controller_of, long_running_containers
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.naming import ServiceName
from raftchaos.faults.results.inventory import AddressTranslation, PodController, ServiceKind

_SERVICE_NAME_LABEL: Final = "kubernetes.io/service-name"
_SCHEDULED_MINUTE: Final = re.compile(r"-\d{8}$")
"""The suffix that a CronJob gives to each of its Jobs: the minutes since 1970."""
_ALL_ADDRESSES: Final = "::"
_HASH_LABELS: Final = {
    "pod-template-hash": PodController.DEPLOYMENT,
    "rollouts-pod-template-hash": PodController.ARGO_ROLLOUT,
}
"""The labels with the suffix that a controller gives to the ReplicaSet of each release."""
_VOLUMES_OF_ONE_POD: Final = frozenset(
    {"configMap", "downwardAPI", "emptyDir", "ephemeral", "image", "projected", "secret"}
)
_API_SERVICE: Final = "default/kubernetes"
"""The clients of the API server take its address from their environment, and look up no name."""


def name_pod(pod: Json, services: Iterable[Json]) -> ServiceName:
    """Return the name NAMESPACE/WORKLOAD of a pod. Its aliases are the bare workload and its Services."""
    namespace = pod["metadata"]["namespace"]
    labels = pod["metadata"].get("labels") or {}
    workload, controller = workload_of(pod)
    aliases = {workload}
    for service in services:
        selector = service["spec"].get("selector")
        if service["metadata"]["namespace"] == namespace and selector and selector.items() <= labels.items():
            service_name = service["metadata"]["name"]
            aliases |= {service_name, f"{namespace}/{service_name}", f"{service_name}.{namespace}"}
    name = f"{namespace}/{workload}"
    return ServiceName(
        name,
        ServiceKind.WORKLOAD,
        tuple(sorted(aliases - {name})),
        controller=controller,
        has_volumes=has_lasting_volumes(pod),
    )


def pods_named(name: str, pods: Sequence[Json], services: Sequence[Json]) -> list[Json]:
    """Return those pods of one namespace that have a name, or else have it as an alias."""
    named_pods = [(name_pod(pod, services), pod) for pod in pods]
    of_workload = [pod for names, pod in named_pods if name == names.name]
    return of_workload or [pod for names, pod in named_pods if name in names.aliases]


def workload_of(pod: Json) -> tuple[str, PodController | None]:
    """Return a pod's workload, and what replaces the pod. Its metadata reveals both, so no controller is read."""
    metadata = pod["metadata"]
    pod_name: str = metadata["name"]
    labels = metadata.get("labels") or {}
    match controller_of(metadata):
        case ("ReplicaSet", owner):
            for label, controller in _HASH_LABELS.items():
                if label in labels and owner.endswith(suffix := f"-{labels[label]}"):
                    return owner.removesuffix(suffix), controller
            return owner, PodController.OTHER
        case ("StatefulSet", owner):
            return owner, PodController.STATEFUL_SET
        case ("DaemonSet", owner):
            return owner, PodController.DAEMON_SET
        case ("Job", owner):
            return _SCHEDULED_MINUTE.sub("", owner), None
        case ("Node", node):  # A static pod.
            return pod_name.removesuffix(f"-{node}"), None
        case (_, owner):
            return owner, PodController.OTHER
        case _:
            return pod_name, None


def has_lasting_volumes(pod: Json) -> bool:
    """Return whether a pod can write to a volume that outlasts it, such as a claim or a directory of its node."""
    spec = pod.get("spec") or {}
    lasting = {volume["name"] for volume in spec.get("volumes") or () if _VOLUMES_OF_ONE_POD.isdisjoint(volume)}
    for container in (*spec.get("containers", ()), *spec.get("initContainers", ())):
        uses = (*container.get("volumeMounts", ()), *container.get("volumeDevices", ()))
        if any(use["name"] in lasting and not use.get("readOnly") for use in uses):
            return True
    return False


def pod_addresses(pod: Json) -> list[str]:
    """Return a pod's own IP addresses. A finished pod still lists its last ones, but another may have them by now."""
    if pod["spec"].get("hostNetwork") or pod["status"].get("phase") in ("Succeeded", "Failed"):
        return []
    return [entry["ip"] for entry in pod["status"].get("podIPs") or ()]


def pod_images(pod: Json) -> tuple[str, ...]:
    """Return the digests of the images that a pod runs, or none until all are known. A registry's name is left out."""
    statuses = [*pod["status"].get("containerStatuses", ()), *pod["status"].get("initContainerStatuses", ())]
    image_ids = {status["name"]: status.get("imageID", "") for status in statuses}
    running = [image_ids.get(container.get("name"), "") for container in long_running_containers(pod["spec"]).values()]
    return tuple(image_id.rpartition(":")[2] for image_id in running) if all(running) else ()


def host_port_translations(pod: Json) -> Iterator[AddressTranslation]:
    """Yield the ports that a pod publishes on its node."""
    for container in long_running_containers(pod["spec"]).values():
        for port in _tcp_ports(container):
            targets = tuple(TcpAddress(host, port["containerPort"]) for host in pod_addresses(pod))
            if targets and port.get("hostPort"):
                address = TcpAddress(port.get("hostIP") or _ALL_ADDRESSES, port["hostPort"])
                yield AddressTranslation(address=address, targets=targets)


def service_translations(services: Iterable[Json], endpoint_slices: Iterable[Json]) -> Iterator[AddressTranslation]:
    """Yield each address of each Service with its current endpoints.

    Endpoints that are not ready count too, because they keep their open connections. Connection tracking would be no
    substitute for the EndpointSlices, since it remembers pods that are gone.
    """
    endpoints_by_port = _index_endpoints(endpoint_slices)
    for service in services:
        name = f"{service['metadata']['namespace']}/{service['metadata']['name']}"
        for port in _tcp_ports(service["spec"]):
            endpoints = tuple(sorted(endpoints_by_port.get((name, port.get("name", "")), ())))
            if service["spec"].get("clusterIP") == "None":
                # The clients of a headless Service dial its endpoints, which may be on a node without a peer.
                for endpoint in endpoints:
                    yield AddressTranslation(address=endpoint, targets=(endpoint,), name=name)
            else:
                for address in _virtual_addresses(service, port):
                    host_name = _host_name(service, address) if name != _API_SERVICE else None
                    yield AddressTranslation(address=address, targets=endpoints, name=name, host_name=host_name)


def _host_name(service: Json, address: TcpAddress) -> str | None:
    """Return the name that leads to an address of a Service. A pod's search domains complete it in any cluster."""
    if address.host not in service["spec"].get("clusterIPs", ()):
        return None
    return f"{service['metadata']['name']}.{service['metadata']['namespace']}.svc"


def _index_endpoints(endpoint_slices: Iterable[Json]) -> dict[tuple[str, str], set[TcpAddress]]:
    """Return the endpoints by NAMESPACE/SERVICE and the name of the Service's port."""
    endpoints_by_port: dict[tuple[str, str], set[TcpAddress]] = defaultdict(set)
    for endpoint_slice in endpoint_slices:
        metadata = endpoint_slice["metadata"]
        service = (metadata.get("labels") or {}).get(_SERVICE_NAME_LABEL)
        if service is None or endpoint_slice["addressType"] == "FQDN":
            continue
        hosts = [host for endpoint in endpoint_slice.get("endpoints") or () for host in endpoint["addresses"]]
        for port in _tcp_ports(endpoint_slice):
            if port.get("port"):
                key = f"{metadata['namespace']}/{service}", port.get("name", "")
                endpoints_by_port[key].update(TcpAddress(host, port["port"]) for host in hosts)
    return endpoints_by_port


def _virtual_addresses(service: Json, port: Json) -> list[TcpAddress]:
    """Return the cluster, external and load balancer addresses of a Service's port, and its NodePort."""
    hosts = [*service["spec"].get("clusterIPs", ()), *service["spec"].get("externalIPs", ())]
    ingresses = service.get("status", {}).get("loadBalancer", {}).get("ingress", ())
    hosts += [ingress["ip"] for ingress in ingresses if "ip" in ingress]
    addresses = [TcpAddress(host, port["port"]) for host in hosts]
    if port.get("nodePort"):
        addresses.append(TcpAddress(_ALL_ADDRESSES, port["nodePort"]))
    return addresses


def _tcp_ports(resource: Json) -> list[Json]:
    return [port for port in resource.get("ports") or () if port.get("protocol", "TCP") == "TCP"]
