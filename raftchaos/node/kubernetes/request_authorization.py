"""Checks that a Kubernetes user may access whatever the probes, hooks and loads of their experiment contact.

`raftchaos.faults.kubernetes.authorization` checks the faults. As there, the namespace "" stands for the node itself.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any
from urllib.parse import urlencode

from raftchaos.common.identity.impersonation import restricting
from raftchaos.common.identity.service_accounts import NAMESPACE
from raftchaos.common.network.kubernetes import Json, Kubernetes, list_pods
from raftchaos.common.schema.base import SpecModel
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.kubernetes.authorization import check_user
from raftchaos.faults.selection import host_resolver
from raftchaos.probes.catalog.base import find_hosts

Address = IPv4Address | IPv6Address


def authorize_requests(server: Kubernetes, experiment: ResolvedOrchestration) -> None:
    """Check that the user may access everything that an experiment's loads, hooks and probes contact.

    If a request names neither a host nor a namespace, the user needs access to the node. A probe that contacts
    no workload needs no permission here. A `service` probe is checked on the node, for each instance that it finds
    (`raftchaos.faults.observation.instances`).

    Raises:
        Refused: If the user lacks access.
        NotFound: If a host cannot be resolved.
        ApiServerFailed: If the Kubernetes API cannot be queried.
    """
    # There are two possible restrictions: the rights of a known `user`, or confinement to the namespace
    # `allowed_namespace` if the user is unknown. If neither applies, there is nothing to check.
    user = restricting(experiment.impersonation)
    if user is None or not (user.user or user.allowed_namespace):
        return
    probes = (*experiment.steady_state, *(hook.action for hook in experiment.hooks))
    requests: list[tuple[type[SpecModel], Mapping[str, Any]]] = [
        (probe.traits.parameters, probe.parameters) for probe in probes if probe.traits.contacts_workloads
    ]
    requests += [(type(load.parameters), load.parameters.to_document()) for load in experiment.load]
    hosts = set[str]()
    namespaces = set[str]()
    for parameter_class, parameters in requests:
        named_hosts = set(find_hosts(parameter_class, parameters))
        hosts |= named_hosts
        if not named_hosts:
            namespaces.add(str(parameters.get("namespace", "")))
    check_user(server, user, namespaces | set(_namespaces_of_hosts(server, hosts)))


def _namespaces_of_hosts(server: Kubernetes, hosts: Collection[str]) -> Iterator[str]:
    """Yield the namespaces of the pods and services at the given hosts.

    An address of a node yields "", and an address outside the cluster yields nothing because it needs no permission.

    Raises:
        NotFound: If a host name cannot be resolved. Such a name is not allowed, because the experiment's author could
            later point it at any address.
    """
    resolved_addresses = [network.network_address for network in host_resolver.resolve_names_blocking(hosts)]
    addresses = {getattr(address, "ipv4_mapped", None) or address for address in resolved_addresses}
    if any(address.is_loopback or address.is_unspecified for address in addresses):
        yield ""
    for pod in _candidate_pods(server, addresses):
        if addresses.intersection(_pod_addresses(pod)):
            yield "" if pod["spec"].get("hostNetwork") else pod["metadata"]["namespace"]
    services = server.get("/api/v1/services")["items"] if addresses else ()
    for service in services:
        if addresses & _parse_addresses(service["spec"].get("clusterIPs") or ()):
            yield service["metadata"]["namespace"]


def _candidate_pods(server: Kubernetes, addresses: Collection[Address]) -> Iterator[Json]:
    """Yield the pods that may have one of the addresses.

    Kubernetes selects pods only by their first address. So all pods are candidates for an address of the second family
    of a dual-stack cluster, which the peers' own pods reveal.
    """
    own_pods = list_pods(server, NAMESPACE, {}) if addresses else []
    second_versions = {address.version for pod in own_pods for address in _pod_addresses(pod)[1:]}
    if any(address.version in second_versions for address in addresses):
        yield from server.get("/api/v1/pods")["items"]
        return
    for address in addresses:
        yield from server.get(f"/api/v1/pods?{urlencode({'fieldSelector': f'status.podIP={address}'})}")["items"]


def _pod_addresses(pod: Json) -> list[Address]:
    return [ip_address(entry["ip"]) for entry in pod["status"].get("podIPs") or ()]


def _parse_addresses(texts: Iterable[str]) -> set[Address]:
    # A headless service has the address "None".
    return {ip_address(text) for text in texts if text != "None"}
