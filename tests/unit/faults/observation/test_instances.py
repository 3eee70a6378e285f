"""Which instances a `service` probe watches, and who may have them watched."""

import os
from dataclasses import replace
from typing import Any

import pytest

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.identity.access_review import ACCESS_REVIEWS_PATH
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import CONSENT_ANNOTATION, Json, Kubernetes
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.observation.instances import Authorizer, InstanceFinder, Observation, kubernetes_authorizer
from raftchaos.faults.observation.observer import InstanceObserver
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind, ServiceListener
from raftchaos.faults.selection import resolver
from raftchaos.faults.spec.resolved import Pod, ResolvedStep
from raftchaos.faults.traffic import Selection, SocketOwner

STEP = ResolvedStep("down", "packet_reject", (), 30.0)
WEB = Observation(Selection("web"), STEP)
LISTENERS = (ServiceListener(TcpAddress("127.0.0.1", 80)),)


class Node:
    """A node whose services a test changes."""

    def __init__(self, *services: LocalService, authorize: Authorizer | None = None) -> None:
        self.services = services
        self.finder = InstanceFinder(resolver.ServiceResolver(self._read), authorize)

    def _read(self) -> NodeInventory:
        inodes = {service.namespace for service in self.services}
        namespaces = tuple(LocalNamespace(inode=inode, is_host=False) for inode in inodes)
        return NodeInventory(boot_id="1", services=self.services, namespaces=namespaces)

    def namespaces(self, observation: Observation = WEB) -> dict[str, int | None]:
        instances = self.finder.find(observation)
        return {label: instance.namespace and instance.namespace.inode for label, instance in instances.items()}


@pytest.fixture(autouse=True)
def _invented_namespaces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver, "namespace_of", lambda service: NetNamespace(service.namespace, "none"))
    monkeypatch.setattr("raftchaos.faults.netstack.netns.namespace_of_process", lambda _: NetNamespace(1, "none"))


def pod(number: int, namespace: str = "shop") -> LocalService:
    fields: dict[str, Any] = {"aliases": ("web",), "namespace": number, "pod_uid": str(number), "pids": (os.getpid(),)}
    return LocalService(name=f"{namespace}/web", kind=ServiceKind.WORKLOAD, **fields)


def container(number: int, name: str) -> LocalService:
    return LocalService(name="shop/web", kind=ServiceKind.COMPOSE, aliases=("web",), namespace=number, container=name)


def program(name: str, uid: int, **fields: Any) -> LocalService:
    return LocalService(name=name, kind=ServiceKind.UNIT, namespace=5, user_ids=(uid,), **fields)


def allow_all(*_: object) -> None:
    """Authorize any instance."""


def test_a_service_that_has_never_run_here_is_not_reported_as_dead() -> None:
    with pytest.raises(NotFound, match="web does not run on this node"):
        Node().namespaces()


def test_containers_keep_their_labels_through_restarts() -> None:
    node = Node(container(11, "web-1"), container(12, "web-2"))
    assert node.namespaces() == {"web-1": 11, "web-2": 12}
    node.services = ()
    assert node.namespaces() == {"web-1": None, "web-2": None}
    node.services = (container(13, "web-2"),)
    assert node.namespaces() == {"web-1": None, "web-2": 13}


def test_a_stopped_service_keeps_its_port_until_another_program_takes_it() -> None:
    node = Node(program("web", 2001, listeners=LISTENERS), program("billing", 2002))
    running = node.finder.find(WEB)[""].sockets
    assert running.owner == SocketOwner(uids=(2001,))
    node.services = (program("billing", 2002),)
    assert node.finder.find(WEB)[""].sockets == replace(running, owner=SocketOwner())
    node.services = (program("billing", 2002, listeners=LISTENERS),)
    assert not node.finder.find(WEB)[""].sockets.listeners


def test_only_the_pod_that_gets_the_fault_and_its_replacement_are_watched() -> None:
    observation = replace(WEB, pods=(Pod("shop", "web-a", "11", "app", "here"),))
    node = Node(pod(11), pod(12), pod(13, "bank"), authorize=allow_all)
    assert node.namespaces(observation) == {"web-a": 11}
    node.services += (pod(14),)
    assert node.namespaces(observation) == {"web-a": 11}
    node.services = node.services[1:]
    assert node.namespaces(observation) == {"web-a": 14}


def test_a_peer_outside_of_kubernetes_watches_no_pod() -> None:
    with pytest.raises(Refused, match="opt-in was not checked"):
        Node(pod(11)).namespaces()


def test_a_pod_in_the_network_of_its_node_is_not_watched() -> None:
    with pytest.raises(Refused, match="hostNetwork"):
        Node(pod(1), authorize=allow_all).namespaces()


@pytest.mark.parametrize(
    ("consent", "has_access", "refusal"),
    [("enabled", True, None), ("disabled", True, "does not allow faults"), ("enabled", False, "alice")],
)
def test_watching_a_pod_needs_its_consent_and_access_to_its_namespace(
    monkeypatch: pytest.MonkeyPatch, consent: str, has_access: bool, refusal: str | None
) -> None:
    metadata = {"name": "web-a", "namespace": "shop", "uid": "11", "annotations": {CONSENT_ANNOTATION: consent}}

    def respond(_: Kubernetes, method: str, path: str, *arguments: object) -> Json:
        if path == ACCESS_REVIEWS_PATH:
            return {"status": {"allowed": has_access}}
        return {"metadata": {}, "items": [{"metadata": metadata, "spec": {}, "status": {}}]}

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", respond)
    step = ResolvedStep("down", "packet_reject", (), 30.0, impersonation=Impersonation(user="alice"))
    node = Node(pod(11), authorize=kubernetes_authorizer("worker"))
    if refusal is None:
        assert node.namespaces(replace(WEB, step=step)) == {"": 11}
    else:
        with pytest.raises(Refused, match=refusal):
            node.namespaces(replace(WEB, step=step))


@pytest.mark.parametrize(("service", "is_reported"), [(container(7, "web-1"), True), (pod(7), False)])
def test_a_deleted_pod_is_not_reported_as_dead(service: LocalService, is_reported: bool) -> None:
    node = Node(service, authorize=lambda *_: None)
    node.finder.find(WEB)
    node.services = ()
    (instance,) = node.finder.find(WEB).values()
    observer = InstanceObserver("web")
    results = [observer.report(instance) for _ in range(2)]
    assert (results[-1] is not None) == is_reported
