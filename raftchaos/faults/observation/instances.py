"""Finds the instances of a service that may be watched on this node, and follows them through restarts.

An *instance* is what a fault treats as one target: the processes of a service in one network namespace. It keeps its
label when it stops, and passes it on to the next instance that appears. All calls block.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from msgspec import structs

from raftchaos.common.errors import NotFound, RaftchaosError, Refused
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.base import NodeContext
from raftchaos.faults.discovery.sidecars import find_sidecar
from raftchaos.faults.kubernetes.authorization import authorize_fault
from raftchaos.faults.kubernetes.blast_radius import TargetBlastRadius, find_blast_radius
from raftchaos.faults.machine.procfs import read_process
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.observation.pod_status import PodIdentity
from raftchaos.faults.results.inventory import LocalService, NodeInventory, ServiceKind
from raftchaos.faults.rules.observation_rules import WatchedSockets
from raftchaos.faults.selection import resolver
from raftchaos.faults.selection.destinations import listening_endpoints
from raftchaos.faults.selection.lookup import find_instances, unknown_name
from raftchaos.faults.spec.resolved import Pod, ResolvedStep
from raftchaos.faults.traffic import Client, Selection, SocketOwner

MAX_INSTANCES: Final = 16
"""The most instances that one probe watches on a node. Each has a process of its own."""
_MAX_INTERCEPTED_ADDRESSES: Final = 1_000
_PAUSE_PROGRAM: Final = "pause"
"""The program that holds the namespaces of a pod, and outlives the service's own processes."""


@dataclass(frozen=True, slots=True)
class Watcher:
    """Marks the observation of a service that gets no fault. It passes over the instances that it cannot watch."""

    taken_services: frozenset[str] = frozenset()
    """The names whose instances another probe watches on this node."""
    taken_pods: frozenset[str] = frozenset()
    """The UIDs of the pods that get a fault."""

    def leaves_out(self, service: LocalService) -> bool:
        """Return whether an instance belongs to the probe of the tested service."""
        return service.pod_uid in self.taken_pods or any(map(service.has_name, self.taken_services))


@dataclass(frozen=True, slots=True)
class Observation:
    """The service that a `service` probe asks a node to watch."""

    selection: Selection
    step: ResolvedStep
    """A step of the experiment, which says on whose behalf it runs."""
    pods: tuple[Pod, ...] = ()
    """The pods of the service that get a fault, on all nodes. If there are any, no others are watched."""
    kubernetes_namespace: str = ""
    """The namespace in which a workload's bare name is looked up, or "" for all."""
    watcher: Watcher | None = None
    """None if the service is the one that is tested."""


Authorizer = Callable[[LocalService, Observation], None]
"""Raises `RaftchaosError` unless an instance may be watched."""


def kubernetes_authorizer(kubernetes_node: str) -> Authorizer:
    """Return the check that a fault on an instance's traffic has to pass on this node."""

    def authorize(service: LocalService, observation: Observation) -> None:
        if service.pod_uid is not None:
            radius = TargetBlastRadius(pod_uids=frozenset({service.pod_uid}))
        else:
            radius = find_blast_radius(f"network:netns={service.namespace}", Parameters(), NodeContext("", ()))
        authorize_fault(radius, kubernetes_node, structs.replace(observation.step, pods=observation.pods))

    return authorize


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance, as the latest lookup has found it."""

    namespace: NetNamespace | None
    """Its network namespace, or None once nothing runs there."""
    sockets: WatchedSockets
    pids: frozenset[int]
    dependency: frozenset[Endpoint] = frozenset()
    """The addresses at which it reaches the dependency, including former ones."""
    pod: PodIdentity | None = None
    """The pod that the instance is, or last was."""

    @property
    def may_run_elsewhere(self) -> bool:
        """Whether it is a pod that is gone. A pod outlives a crash of its program, so this one was deleted."""
        return self.pod is not None and self.namespace is None


class InstanceFinder:
    """Looks up the instances of one observation, again and again."""

    def __init__(self, services: resolver.ServiceResolver, authorize: Authorizer | None) -> None:
        """Create the finder. `authorize` is None outside of Kubernetes, where running a peer is the consent."""
        self._services = services
        self._authorize = authorize
        self._instances: dict[str, Instance] = {}
        self._authorized: set[tuple[int, str | None]] = set()
        self._bystander_pods: set[str | None] | None = None

    def find(self, observation: Observation) -> dict[str, Instance]:
        """Return all instances that were ever found, by label. Those that have stopped have no processes.

        Raises:
            RaftchaosError: The service has never run here, cannot be told apart from others, or may not be watched.
        """
        inventory = self._services.read_local()
        running = {service.namespace: service for service in self._select(observation, inventory)}
        if not running and not self._instances:
            name = str(observation.selection.service)
            raise unknown_name(f"the service {name} does not run on this node", name, inventory.services)
        instances = {}
        for label, previous in self._instances.items():
            service = running.pop(previous.namespace.inode, None) if previous.namespace else None
            if service is not None:
                instances[label] = self._describe(observation, service, inventory, previous)
        vacant_labels = [label for label in self._instances if label not in instances]
        for service in running.values():
            label = _choose_label(service, observation, vacant_labels, number=len(self._instances | instances) + 1)
            instances[label] = self._describe(observation, service, inventory, None)
            vacant_labels = [vacant for vacant in vacant_labels if vacant != label]
        for label in vacant_labels:
            instances[label] = _stopped(self._instances[label], inventory)
        if len(instances) > MAX_INSTANCES:
            raise Refused(f"the service has more than {MAX_INSTANCES} instances on this node")
        self._instances = instances
        return instances

    def find_dependency(self, observation: Observation) -> dict[str, Instance]:
        """Return the instances of the last lookup with the current addresses of their dependency, and their sidecars.

        This may wait for other nodes and for DNS. Raises `RaftchaosError` if the dependency has never had an address.
        """
        instances = dict(self._instances)
        for label, instance in self._instances.items():
            if instance.namespace is None or observation.selection.called is None:
                continue
            try:
                client = Client(instance.namespace, pids=instance.pids)
                destinations = self._services.find_destinations(observation.selection, client, instance.dependency)
                if not destinations.endpoints:
                    raise destinations.absence or NotFound(f"{observation.selection.called} has no address")
                instances[label] = replace(instance, dependency=destinations.endpoints)
            except RaftchaosError:
                if not instance.dependency and observation.watcher is None:
                    raise
        self._instances = {label: _with_sidecar(instance) for label, instance in instances.items()}
        return self._instances

    def _select(self, observation: Observation, inventory: NodeInventory) -> list[LocalService]:
        """Return the running instances, except the pods that were already running beside those that get the fault."""
        namespaces = {pod.namespace for pod in observation.pods} or {observation.kubernetes_namespace} - {""}
        candidates = [
            service
            for service in inventory.services
            if not namespaces
            or service.kind is not ServiceKind.WORKLOAD
            or service.name.partition("/")[0] in namespaces
        ]
        if observation.pods:
            candidates = [service for service in candidates if service.pod_uid is not None]
        inventories = [structs.replace(inventory, services=tuple(candidates))]
        services = find_instances(str(observation.selection.service), inventories)
        if observation.watcher is not None:
            return self._select_for_watcher(observation, observation.watcher, services, inventory)
        if not observation.pods:
            return services
        if self._bystander_pods is None:
            self._bystander_pods = {service.pod_uid for service in services}
        self._bystander_pods -= {pod.uid for pod in observation.pods}
        watched = {instance.namespace.inode for instance in self._instances.values() if instance.namespace}
        targeted = {pod.uid for pod in observation.pods}
        selected = [service for service in services if service.pod_uid in targeted or service.namespace in watched]
        # A new pod is watched only in place of one that is gone.
        new = [
            service for service in services if service not in selected and service.pod_uid not in self._bystander_pods
        ]
        return selected + new[: max(0, len(self._instances) - len(selected))]

    def _select_for_watcher(
        self, observation: Observation, watcher: Watcher, services: Sequence[LocalService], inventory: NodeInventory
    ) -> list[LocalService]:
        """Return the instances that can be watched. One that appears later only takes the place of one that is gone."""
        watched = {instance.namespace.inode for instance in self._instances.values() if instance.namespace}
        others = [service for service in services if not watcher.leaves_out(service)]
        selected = [service for service in others if service.namespace in watched]
        for service in others:
            if len(selected) >= (len(self._instances) or MAX_INSTANCES):
                break
            if service not in selected and _is_within_confinement(service, observation.step):
                with suppress(Refused):
                    self._describe(observation, service, inventory, None)
                    selected.append(service)
        return selected

    def _describe(
        self, observation: Observation, service: LocalService, inventory: NodeInventory, previous: Instance | None
    ) -> Instance:
        if self._authorize is not None and (service.namespace, service.pod_uid) not in self._authorized:
            self._authorize(service, observation)
            self._authorized.add((service.namespace, service.pod_uid))
        if self._authorize is not None and service.kind is ServiceKind.WORKLOAD:
            client = _pod_client(service, observation)
        else:
            client = resolver.client_of(service, inventory)
        listeners = listening_endpoints(service, inventory)
        if previous is not None:
            listeners |= _unused(previous.sockets.listeners, service.namespace, inventory)
        # Another instance's addresses are the best guess until they have been looked up for this one.
        earlier_instances = [previous] if previous else self._instances.values()
        return Instance(
            namespace=previous.namespace if previous else client.namespace,
            sockets=WatchedSockets(client.owner, listeners, previous.sockets.sidecar if previous else None),
            pids=client.pids or frozenset(),
            dependency=frozenset().union(*(instance.dependency for instance in earlier_instances)),
            pod=_identify_pod(service),
        )


def _with_sidecar(instance: Instance) -> Instance:
    """Add the sidecar that a fault would act behind. The addresses that it has relayed are kept, so the rules stay."""
    if instance.namespace is None or instance.sockets.owner is not None:
        return instance
    sidecar = find_sidecar(instance.namespace, instance.dependency)
    if sidecar is None:
        return instance
    known = instance.sockets.sidecar
    if known is not None and len(known.intercepted) < _MAX_INTERCEPTED_ADDRESSES:
        sidecar = replace(sidecar, intercepted=sidecar.intercepted | known.intercepted)
    return replace(instance, sockets=replace(instance.sockets, sidecar=sidecar))


def _identify_pod(service: LocalService) -> PodIdentity | None:
    if service.kind is not ServiceKind.WORKLOAD or service.pod_uid is None:
        return None
    return PodIdentity(service.name.partition("/")[0], service.pod_uid)


def _is_within_confinement(service: LocalService, step: ResolvedStep) -> bool:
    """Return whether an instance is in a namespace to which the user of a suite is confined, if there are any."""
    confinement = None if step.impersonation is None else step.impersonation.confinement
    if confinement is None or "" in confinement.namespaces:
        return True
    return service.kind is ServiceKind.WORKLOAD and service.name.partition("/")[0] in confinement.namespaces


def _choose_label(service: LocalService, observation: Observation, vacant_labels: Sequence[str], number: int) -> str:
    own_name = next((pod.name for pod in observation.pods if pod.uid == service.pod_uid), service.container)
    if vacant_labels:
        return own_name if own_name is not None and own_name in vacant_labels else vacant_labels[0]
    return own_name or ("" if number == 1 else f"instance {number}")


def _pod_client(service: LocalService, observation: Observation) -> Client:
    namespace = resolver.namespace_of(service)
    if namespace.is_own or namespace.inode == netns.namespace_of_process(1).inode:
        raise Refused(f"the pod of {observation.selection.service} uses the network of its node (hostNetwork)")
    processes = filter(None, map(read_process, service.pids))
    pids = frozenset(process.pid for process in processes if process.name != _PAUSE_PROGRAM)
    return Client(replace(namespace, pod=service.name), pids=pids)


def _stopped(instance: Instance, inventory: NodeInventory) -> Instance:
    """Keep only the ports of a stopped instance, at which its clients are refused. Its user may run other programs."""
    namespace = instance.namespace
    if namespace is None or not any(local.inode == namespace.inode for local in inventory.namespaces):
        # A socket in the namespace of a container would keep it from ending.
        return replace(instance, namespace=None, sockets=WatchedSockets(SocketOwner(), frozenset()), pids=frozenset())
    listeners = _unused(instance.sockets.listeners, namespace.inode, inventory)
    return replace(instance, sockets=WatchedSockets(SocketOwner(), listeners), pids=frozenset())


def _unused(endpoints: frozenset[Endpoint], namespace: int, inventory: NodeInventory) -> frozenset[Endpoint]:
    """Return the endpoints at which no program listens now."""
    for service in inventory.services:
        if service.namespace == namespace and service.listeners:
            endpoints -= listening_endpoints(service, inventory)
    return endpoints
