"""Tests that every injection is authorized for all that it affects, whatever the fault and however it is selected."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, get_args

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.identity.access_review import ACCESS_REVIEWS_PATH
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import CONSENT_ANNOTATION, Json, Kubernetes
from raftchaos.common.schema.base import SpecModel, document_fields
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.common.schema.secrets import SECRET_URL
from raftchaos.experiments.resolved import HookAt, ResolvedHook
from raftchaos.faults.base import CURRENT_PERMISSION_CHECK, Host, NodeContext
from raftchaos.faults.catalog.cpu_load import CpuLoadParameters
from raftchaos.faults.catalog.dns_failure import DnsFailureParameters
from raftchaos.faults.kubernetes import authorization, blast_radius
from raftchaos.faults.machine import pods
from raftchaos.faults.parameters.network_parameters import NetworkParameters
from raftchaos.faults.parameters.process_selector import ProcessSelection
from raftchaos.faults.runtime import targets
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import Pod, ResolvedFault, ResolvedStep
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.node.kubernetes.request_authorization import authorize_requests
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.catalog.base import CONNECTS_TO_URL
from raftchaos.probes.catalog.http_requests import RequestPath
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.proxy.catalog import INTERNAL_FAULTS
from tests.support.core.state_machine_driver import orchestration
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import SettableReaper

BANK = "1c8a7f0e-2d4b-4f6a-9b3c-5e7d9f1a2b3c"
SHOP = "2c8a7f0e-2d4b-4f6a-9b3c-5e7d9f1a2b3c"
SELECTED_POD = Pod("shop", "web-0", SHOP, "app", "here")
NODE = NodeContext("here", ())


class RecordingFault:
    """A wrapper around a catalog fault that only records dry runs and injections."""

    def __init__(self, fault: Any, calls: list[str]) -> None:
        self._fault = fault
        self._calls = calls

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fault, name)

    def decode(self, *_: object) -> Parameters:
        return Parameters()

    def resolve(self, *_: object) -> tuple[str, ...]:
        return ("process:1",)

    def traffic_access(self, *_: object) -> TrafficAccess:
        return TrafficAccess()

    def dry_run(self, *_: object) -> str | None:
        self._calls.append("foretold")
        return None

    def undo_steps(self, *_: object) -> list[Any]:
        return []

    async def inject(self, *_: object) -> None:
        self._calls.append("injected")

    async def revert(self, *_: object) -> dict[str, int]:
        return {}


async def test_no_catalog_fault_bypasses_authorization(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def deny(target: str, *_: object) -> NoReturn:
        raise Refused(f"{target} is not yours")

    clock = FakeClock()
    calls = list[str]()
    host = Host(FakeDataPlane(clock), tmp_path, kubernetes_node="worker")
    faults: dict[str, Any] = {
        name: RecordingFault(build_fault(host, name), calls) for name in (*FAULTS, *INTERNAL_FAULTS)
    }
    monkeypatch.setattr(RecordingFault, "unsupported_reason", lambda _: None, raising=False)
    monkeypatch.setattr("raftchaos.faults.runtime.executor.build_authorizer", lambda _: deny)
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=lambda: (), faults=faults)
    assert set(executor.types) == {*FAULTS, *INTERNAL_FAULTS}
    for name in executor.types:
        step = ResolvedStep("a", name, (ResolvedFault(name, {}),), 30.0)
        for operation in (executor.resolve, executor.dry_run):
            with pytest.raises(Refused, match="is not yours"):
                await operation(step)
        with pytest.raises(InjectionFailed, match="is not yours"):
            await executor.start("run", step, ("process:1",), 7, lambda: 1003.0)
    assert calls == []
    executor.close()


async def test_targets_that_appear_after_the_check_are_authorized_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def authorize(target: str, *_: object) -> None:
        if target in forbidden:
            raise Refused("the other is not yours")

    clock = FakeClock()
    forbidden = set[str]()
    host = Host(FakeDataPlane(clock), tmp_path, kubernetes_node="worker")
    monkeypatch.setattr("raftchaos.faults.runtime.executor.build_authorizer", lambda _: authorize)
    faults = {"process_kill": build_fault(host, "process_kill")}
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=lambda: (), faults=faults)
    command = ["sleep", f"60.{os.getpid()}"]
    start_process = partial(subprocess.Popen, command)
    step = ResolvedStep(
        "a", "a", (ResolvedFault("process_kill", {"commandLine": " ".join(command), "count": 2}),), 30.0
    )
    with start_process() as allowed:
        targets = await executor.resolve(step)
        with start_process() as other:
            forbidden.add(f"process:{other.pid}")
            with pytest.raises(InjectionFailed, match="the other is not yours"):
                await executor.start("run", step, targets, 7, lambda: 1003.0)
            assert (allowed.poll(), other.poll()) == (None, None)
            other.kill()
        allowed.kill()
    executor.close()


async def test_a_name_that_resolves_differently_after_the_check_is_authorized_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check(_: str, parameters: NetworkParameters) -> None:
        raise Refused(f"{parameters.hosts} is not yours")

    addresses = iter(["192.0.2.1", "10.9.9.9"])
    getaddrinfo = lambda *_, **__: [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (next(addresses), 0))]  # noqa: E731
    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    fault = build_fault(Host(FakeDataPlane(FakeClock()), tmp_path), "partition")
    fault_parameters = fault.decode({"hosts": "db.test", "ports": 53})
    (target,) = fault.resolve(fault_parameters, NODE)
    fault.undo_steps("key", target)
    CURRENT_PERMISSION_CHECK.set(check)
    with pytest.raises(Refused, match=r"10\.9\.9\.9/32"):
        await fault.inject("key", target, fault_parameters, 7, 1003.0)


# ---- the blast radius


@pytest.fixture
def family() -> Iterator[tuple[int, int]]:
    """The PIDs of a process outside any pod and of its child, which `in_bank` places in a pod."""
    code = (
        "import subprocess, sys; child = subprocess.Popen(['sleep', '60']); print(child.pid, flush=True); child.wait()"
    )
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        yield parent.pid, child
        os.kill(child, 9)


@pytest.fixture
def in_bank(family: tuple[int, int], monkeypatch: pytest.MonkeyPatch) -> int:
    """Place the child in a pod of the namespace `bank`, and return the PID of its parent."""
    groups = {family[1]: f"0::/kubepods.slice/kubepods-pod{BANK.replace('-', '_')}.slice/cri-containerd-1.scope"}
    monkeypatch.setattr(blast_radius, "read_cgroup_file", lambda pid: groups.get(pid, "0::/system.slice/a.service"))
    return family[0]


def blast_radius_of(
    target: str, node: NodeContext = NODE, parameters: Parameters | None = None
) -> blast_radius.TargetBlastRadius:
    return blast_radius.find_blast_radius(target, parameters or Parameters(), node)


def test_the_blast_radius_of_a_process_includes_its_descendants(
    family: tuple[int, int], in_bank: int, tmp_path: Path
) -> None:
    both = blast_radius.TargetBlastRadius(affects_node=True, pod_uids=frozenset({BANK}))
    assert blast_radius_of(f"process:{family[1]}") == blast_radius.TargetBlastRadius(pod_uids=frozenset({BANK}))
    assert blast_radius_of(f"process:{in_bank}") == both
    file = tmp_path / "pid"
    file.write_text(str(in_bank))
    assert blast_radius_of("processes:all", parameters=ProcessSelection(pid_file=str(file))) == both
    assert blast_radius_of("command:a", parameters=ProcessSelection(pid_file=str(file))) == both._replace(
        affects_all_pods=True
    )


def test_an_unknown_kind_of_target_affects_the_whole_node() -> None:
    whole_node = blast_radius.TargetBlastRadius(affects_node=True, affects_all_pods=True)
    on_pod = NodeContext("here", (), pods=(SELECTED_POD,))
    assert blast_radius_of("anything:new") == blast_radius_of("node:worker", on_pod) == whole_node
    assert blast_radius_of("anything:new", on_pod) == blast_radius.TargetBlastRadius(pod_uids=frozenset({SHOP}))
    assert blast_radius_of("process:4194305") == blast_radius.TargetBlastRadius()


def test_a_fault_on_the_nodes_network_affects_pods() -> None:
    radius = blast_radius_of("network:node", parameters=NetworkParameters(hosts=["10.1.0.0/16"]))
    assert (radius.affects_all_pods, [str(address) for address in radius.addresses]) == (True, ["10.1.0.0/16"])


def test_the_hosts_of_a_plug_in_may_be_pods() -> None:
    class PluginParameters(Parameters):
        """Parameters that do not derive from those of a built-in fault."""

        hosts: tuple[str, ...] = ("10.1.0.7/32",)

    addresses = blast_radius_of("network:node", parameters=PluginParameters()).addresses
    assert [str(address) for address in addresses] == ["10.1.0.7/32"]


def test_the_name_servers_of_a_dns_fault_may_be_pods() -> None:
    parameters = DnsFailureParameters(servers=["dns.test"]).with_remote_hosts(["10.1.0.53/32"])
    addresses = blast_radius_of("network:node", parameters=parameters).addresses
    assert [str(address) for address in addresses] == ["10.1.0.53/32"]


# ---- authorization


class FakeApiServer:
    """A fake API server with one node and two namespaces, each with one pod."""

    def __init__(self) -> None:
        self.annotations: dict[str, str] = {"shop": "enabled", "worker": "enabled"}
        self.allowed_namespaces = {"shop"}

    def request(self, method: str, path: str, body: Any = None, content_type: str = "") -> Json:
        if path == ACCESS_REVIEWS_PATH:
            return {"status": {"allowed": body["spec"]["resourceAttributes"]["namespace"] in self.allowed_namespaces}}
        name = path.split("?")[0].rpartition("/")[2]
        pods = {
            pod_name: self._pod(pod_name, namespace, uid)
            for pod_name, namespace, uid in (("web-0", "shop", SHOP), ("db", "bank", BANK))
        }
        if name == "pods":
            return {"items": [pod for pod in pods.values() if "/namespaces/shop/" not in path or pod is pods["web-0"]]}
        if name == "services":
            return {"items": [{"metadata": {"namespace": "bank"}, "spec": {"clusterIPs": ["10.2.0.9"]}}]}
        if name == "scale":
            return {"status": {"selector": "app=web"}}
        return pods.get(name) or {"metadata": {"name": name, "annotations": self._annotations_of(name)}}

    def _annotations_of(self, name: str) -> dict[str, str]:
        return {CONSENT_ANNOTATION: self.annotations[name]} if name in self.annotations else {}

    def _pod(self, name: str, namespace: str, uid: str) -> Json:
        metadata = {"name": name, "namespace": namespace, "uid": uid, "annotations": self._annotations_of(name)}
        return {"metadata": metadata, "spec": {}, "status": {"podIPs": [{"ip": "10.1.0.7" if name == "db" else "::1"}]}}


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> FakeApiServer:
    api_server = FakeApiServer()
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *arguments: api_server.request(*arguments))
    return api_server


def refusal_message(radius: blast_radius.TargetBlastRadius, **impersonation: Any) -> str:
    """Return the reason why a fault with this blast radius is refused, or "" if it is allowed."""
    step = ResolvedStep(
        "a",
        "a",
        (),
        30.0,
        pods=(SELECTED_POD,),
        impersonation=Impersonation(**impersonation) if impersonation else None,
    )
    try:
        authorization.authorize_fault(radius, "worker", step)
    except Refused as error:
        return error.message
    return ""


def test_pods_that_do_not_allow_faults_are_refused_however_they_are_reached(server: FakeApiServer) -> None:
    bank, shop = (blast_radius.TargetBlastRadius(pod_uids=frozenset({uid})) for uid in (BANK, SHOP))
    (network,) = blast_radius.host_resolver.split_hosts(["10.1.0.0/16"])[0]
    assert refusal_message(shop) == ""
    for radius in (bank, blast_radius.TargetBlastRadius(addresses=(network,))):
        assert refusal_message(radius) == "the fault would affect the pod bank/db, which does not allow faults"
    assert "does not list on worker" in refusal_message(blast_radius.TargetBlastRadius(pod_uids=frozenset({"0" * 32})))
    assert (
        refusal_message(shop, protected_namespaces=("shop",))
        == "the fault would affect the pod shop/web-0, which is protected"
    )
    server.annotations["web-0"] = "disabled"
    for radius in (
        shop,
        blast_radius.TargetBlastRadius(controller_path="/apis/apps/v1/namespaces/shop/deployments/web"),
    ):
        assert "shop/web-0, which does not" in refusal_message(radius)


def test_the_nodes_consent_covers_pods_without_an_annotation(server: FakeApiServer) -> None:
    whole_node = blast_radius.TargetBlastRadius(affects_node=True, affects_all_pods=True)
    assert refusal_message(whole_node) == ""
    assert "bank/db, which is protected" in refusal_message(whole_node, protected_namespaces=("bank",))
    server.annotations["bank"] = "disabled"
    assert "bank/db, which does not allow faults" in refusal_message(whole_node)
    assert refusal_message(blast_radius.TargetBlastRadius(affects_node=True)) == ""
    del server.annotations["worker"]
    assert refusal_message(blast_radius.TargetBlastRadius(affects_node=True)) == "the node worker does not allow faults"


def test_the_submitting_user_needs_permission_for_everything_affected(server: FakeApiServer) -> None:
    server.annotations["bank"] = "enabled"
    assert refusal_message(blast_radius.TargetBlastRadius(pod_uids=frozenset({SHOP})), user="bob") == ""
    assert "bob may not create" in refusal_message(
        blast_radius.TargetBlastRadius(pod_uids=frozenset({BANK})), user="bob"
    )
    assert "in all namespaces" in refusal_message(blast_radius.TargetBlastRadius(affects_node=True), user="bob")


HTTP = {"url": "http://10.1.0.7:8080/orders"}
STORE = "http://bob:password@10.2.0.9/main"
OUTSIDE = "http://192.0.2.1"


@pytest.mark.parametrize(
    "asks",
    [
        {"load": (ResolvedLoad("l", LoadParameters(url="http://[::ffff:10.1.0.7]/", requests_per_second=1)),)},
        {"hooks": (ResolvedHook((HookAt.START,), ResolvedProbe("h", "http", HTTP, {})),)},
        {"steady_state": (ResolvedProbe("service", "tcp", {"address": "10.2.0.9:6379"}, {}),)},
        {"steady_state": (ResolvedProbe("pods", "kubernetes", {"namespace": "bank"}, {}),)},
        {"steady_state": (ResolvedProbe("by", "http", {"url": "http://192.0.2.1/", "proxyUrl": HTTP["url"]}, {}),)},
        {
            "load": (
                ResolvedLoad("l", LoadParameters(url=STORE, requests_per_second=1, audit=WriteAuditSpec(read=OUTSIDE))),
            )
        },
        {
            "load": (
                ResolvedLoad("l", LoadParameters(url=OUTSIDE, requests_per_second=1, audit=WriteAuditSpec(read=STORE))),
            )
        },
    ],
    ids=["load", "hook", "service", "pods", "proxy", "store", "audit"],
)
def test_the_user_needs_permission_for_the_destinations_of_loads_hooks_and_probes(
    server: FakeApiServer, asks: dict[str, Any]
) -> None:
    experiment = orchestration(**asks)
    # Without impersonation, the submitter is responsible.
    authorize_requests(Kubernetes(""), experiment)
    with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in the namespace bank"):
        authorize_requests(Kubernetes(""), replace(experiment, impersonation=Impersonation("bob")))
    with pytest.raises(Refused, match="confined to the namespace shop"):
        authorize_requests(Kubernetes(""), replace(experiment, impersonation=Impersonation(allowed_namespace="shop")))
    server.allowed_namespaces.add("bank")
    authorize_requests(Kubernetes(""), replace(experiment, impersonation=Impersonation("bob")))


def test_every_url_of_a_probe_or_a_load_is_marked_as_a_destination() -> None:
    def type_arguments(kind: Any) -> Iterator[tuple[Any, ...]]:
        is_model = isinstance(kind, type) and issubclass(kind, SpecModel)
        yield (inner_types := tuple(field.type for field in document_fields(kind)) if is_model else get_args(kind))
        yield from (arguments for inner_type in inner_types for arguments in type_arguments(inner_type))

    kinds = [LoadParameters, *(probe_type(name).parameters for name in PROBES)]
    urls = [arguments for kind in kinds for arguments in type_arguments(kind) if SECRET_URL in arguments]
    assert len(urls) > 3
    # The path of a request in a sequence is redacted like a URL, but it names no host.
    _, _, path_constraint, _ = get_args(RequestPath)
    assert all(CONNECTS_TO_URL in arguments or path_constraint in arguments for arguments in urls)


def test_a_probe_without_a_destination_needs_permission_for_the_node(server: FakeApiServer) -> None:
    def authorize_as_bob(name: str) -> None:
        experiment = orchestration(steady_state=(ResolvedProbe("a", name, {}, {}),))
        authorize_requests(Kubernetes(""), replace(experiment, impersonation=Impersonation("bob")))

    for name in ("command", "file", "process", "a new one"):
        with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in all namespaces"):
            authorize_as_bob(name)
    for name in ("health", "traffic"):  # These probes read only what the peers have already observed.
        authorize_as_bob(name)


def test_a_name_that_does_not_resolve_yet_is_refused_for_a_user(server: FakeApiServer) -> None:
    probe = ResolvedProbe("later", "http", {"url": "http://later.invalid/"}, {})
    with pytest.raises(NotFound, match=r"later\.invalid"):
        authorize_requests(
            Kubernetes(""), replace(orchestration(steady_state=(probe,)), impersonation=Impersonation("bob"))
        )


def test_a_fault_for_a_pod_that_has_just_ended_does_not_hit_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pods, "pod_pids", lambda _: frozenset({2**30}))  # No process has this PID.
    node = NodeContext("a", (), pods=(Pod("shop", "web", SHOP, "app", "a"),))
    with pytest.raises(NotFound, match="has just ended"):
        build_fault(Host(FakeDataPlane(FakeClock()), tmp_path), "cpu_load").resolve(CpuLoadParameters(), node)


def test_no_authorization_is_needed_outside_kubernetes() -> None:
    assert authorization.build_authorizer("") is None
    assert targets.TargetResolver("a", FakeDataPlane(FakeClock()), tuple, None, allows_link_local=False)
