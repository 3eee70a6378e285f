"""Whatever the fault and whatever the words: what it touches is asked for permission, each time."""

from __future__ import annotations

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

from raftchaos.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults import build_fault
from raftchaos.faults.base import CURRENT_PERMISSION_CHECK, Host, NodeContext
from raftchaos.faults.kubernetes import authorization
from raftchaos.faults.process import pods
from raftchaos.faults.runtime import blast_radius, targets
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.kubernetes import ACCESS_REVIEWS_PATH, CONSENT_ANNOTATION, Json, Kubernetes
from raftchaos.model.faults.base import Parameters
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.faults.host.cpu_load import CpuLoadParameters
from raftchaos.model.faults.host.dns_failure import DnsFailureParameters
from raftchaos.model.faults.network_base import NetworkParameters
from raftchaos.model.faults.process_selector import ProcessSelection
from raftchaos.model.faults.proxy import INTERNAL_FAULTS
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.probes import PROBES, probe_type
from raftchaos.model.probes.base import CONNECTS_TO_URL
from raftchaos.model.schema.base import SpecModel, document_fields
from raftchaos.model.schema.secrets import SECRET_URL
from raftchaos.model.spec.write_audit import WriteAuditSpec
from raftchaos.model.state.impersonation import Impersonation
from raftchaos.model.state.resolved import (
    HookAt,
    Pod,
    ResolvedFault,
    ResolvedHook,
    ResolvedLoad,
    ResolvedProbe,
    ResolvedStep,
)
from tests.support.core.state_machine_driver import orchestration
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import SettableReaper

BANK, SHOP = "1c8a7f0e-2d4b-4f6a-9b3c-5e7d9f1a2b3c", "2c8a7f0e-2d4b-4f6a-9b3c-5e7d9f1a2b3c"
CHOSEN = Pod("shop", "web-0", SHOP, "app", "here")
NODE = NodeContext("here", ())


class Watched:
    """A fault of the catalogue that does nothing but note it."""

    def __init__(self, fault: Any, did: list[str]) -> None:
        self._fault, self._did = fault, did

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fault, name)

    def decode(self, *_: object) -> Parameters:
        return Parameters()

    def resolve(self, *_: object) -> tuple[str, ...]:
        return ("process:1",)

    def dry_run(self, *_: object) -> str | None:
        self._did.append("foretold")
        return None

    def undo_steps(self, *_: object) -> list[Any]:
        return []

    async def inject(self, *_: object) -> None:
        self._did.append("injected")

    async def revert(self, *_: object) -> dict[str, int]:
        return {}


async def test_no_fault_of_the_catalogue_does_without(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def no(target: str, *_: object) -> NoReturn:
        raise Refused(f"{target} is not yours")

    clock, did = FakeClock(), list[str]()
    host = Host(FakeDataPlane(clock), tmp_path, kubernetes_node="worker")
    faults: dict[str, Any] = {name: Watched(build_fault(host, name), did) for name in (*FAULTS, *INTERNAL_FAULTS)}
    monkeypatch.setattr(Watched, "unsupported_reason", lambda _: None, raising=False)
    monkeypatch.setattr("raftchaos.faults.runtime.executor.build_authorizer", lambda _: no)
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=lambda: (), faults=faults)
    assert set(executor.types) == {*FAULTS, *INTERNAL_FAULTS}
    for name in executor.types:
        step = ResolvedStep("a", name, (ResolvedFault(name, {}),), 30.0)
        for look in (executor.resolve, executor.dry_run):
            with pytest.raises(Refused, match="is not yours"):
                await look(step)
        with pytest.raises(InjectionFailed, match="is not yours"):
            await executor.start("run", step, ("process:1",), 7, lambda: 1003.0)
    assert did == []
    executor.close()


async def test_what_a_fault_finds_after_the_check_is_asked_about(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def one_by_one(target: str, *_: object) -> None:
        if target in others:
            raise Refused("the other is not yours")

    clock, others = FakeClock(), set[str]()
    host = Host(FakeDataPlane(clock), tmp_path, kubernetes_node="worker")
    monkeypatch.setattr("raftchaos.faults.runtime.executor.build_authorizer", lambda _: one_by_one)
    faults = {"process_kill": build_fault(host, "process_kill")}
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=lambda: (), faults=faults)
    words = ["sleep", f"60.{os.getpid()}"]
    begin = partial(subprocess.Popen, words)
    step = ResolvedStep("a", "a", (ResolvedFault("process_kill", {"commandLine": " ".join(words), "count": 2}),), 30.0)
    with begin() as mine:
        targets = await executor.resolve(step)
        with begin() as other:
            others.add(f"process:{other.pid}")
            with pytest.raises(InjectionFailed, match="the other is not yours"):
                await executor.start("run", step, targets, 7, lambda: 1003.0)
            assert (mine.poll(), other.poll()) == (None, None)
            other.kill()
        mine.kill()
    executor.close()


async def test_a_name_that_leads_elsewhere_after_the_check_is_asked_about(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check(_: str, parameters: NetworkParameters) -> None:
        raise Refused(f"{parameters.hosts} is not yours")

    answers = iter(["192.0.2.1", "10.9.9.9"])
    found = lambda *_, **__: [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (next(answers), 0))]  # noqa: E731
    monkeypatch.setattr(socket, "getaddrinfo", found)
    fault = build_fault(Host(FakeDataPlane(FakeClock()), tmp_path), "partition")
    wanted = fault.decode({"hosts": "db.test", "ports": 53})
    (target,) = fault.resolve(wanted, NODE)
    fault.undo_steps("key", target)
    CURRENT_PERMISSION_CHECK.set(check)
    with pytest.raises(Refused, match=r"10\.9\.9\.9/32"):
        await fault.inject("key", target, wanted, 7, 1003.0)


# ---- what is touched


@pytest.fixture
def family() -> Iterator[tuple[int, int]]:
    """A process of no pod, and its child, which is in a pod of the bank."""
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
    """The process above the one of the pod."""
    groups = {family[1]: f"0::/kubepods.slice/kubepods-pod{BANK.replace('-', '_')}.slice/cri-containerd-1.scope"}
    monkeypatch.setattr(blast_radius, "read_cgroup_file", lambda pid: groups.get(pid, "0::/system.slice/a.service"))
    return family[0]


def found(
    target: str, node: NodeContext = NODE, parameters: Parameters | None = None
) -> blast_radius.TargetBlastRadius:
    return blast_radius.find_blast_radius(target, parameters or Parameters(), node)


def test_who_ends_a_process_touches_those_below_it(family: tuple[int, int], in_bank: int, tmp_path: Path) -> None:
    both = blast_radius.TargetBlastRadius(affects_node=True, pod_uids=frozenset({BANK}))
    assert found(f"process:{family[1]}") == blast_radius.TargetBlastRadius(pod_uids=frozenset({BANK}))
    assert found(f"process:{in_bank}") == both
    file = tmp_path / "pid"
    file.write_text(str(in_bank))
    assert found("processes:all", parameters=ProcessSelection(pid_file=str(file))) == both
    assert found("command:a", parameters=ProcessSelection(pid_file=str(file))) == both._replace(affects_all_pods=True)


def test_what_nobody_knows_more_about_is_the_whole_node() -> None:
    whole = blast_radius.TargetBlastRadius(affects_node=True, affects_all_pods=True)
    on_pod = NodeContext("here", (), pods=(CHOSEN,))
    assert found("anything:new") == found("node:worker", on_pod) == whole
    assert found("anything:new", on_pod) == blast_radius.TargetBlastRadius(pod_uids=frozenset({SHOP}))
    assert found("process:4194305") == blast_radius.TargetBlastRadius()


def test_the_network_of_the_node_leads_to_pods() -> None:
    there = found("network:node", parameters=NetworkParameters(hosts=["10.1.0.0/16"]))
    assert (there.affects_all_pods, [str(one) for one in there.addresses]) == (True, ["10.1.0.0/16"])


def test_the_hosts_of_a_plug_in_may_be_pods() -> None:
    class PluginParameters(Parameters):
        """Parameters that do not derive from those of a built-in fault."""

        hosts: tuple[str, ...] = ("10.1.0.7/32",)

    addresses = found("network:node", parameters=PluginParameters()).addresses
    assert [str(address) for address in addresses] == ["10.1.0.7/32"]


def test_the_name_servers_of_a_dns_fault_may_be_pods() -> None:
    parameters = DnsFailureParameters(servers=["dns.test"]).with_remote_hosts(["10.1.0.53/32"])
    addresses = found("network:node", parameters=parameters).addresses
    assert [str(address) for address in addresses] == ["10.1.0.53/32"]


# ---- whether it may be


class Server:
    """Knows two namespaces with a pod each, on one node."""

    def __init__(self) -> None:
        self.annotations: dict[str, str] = {"shop": "enabled", "worker": "enabled"}
        self.may = {"shop"}

    def ask(self, method: str, path: str, body: Any = None, content_type: str = "") -> Json:
        if path == ACCESS_REVIEWS_PATH:
            return {"status": {"allowed": body["spec"]["resourceAttributes"]["namespace"] in self.may}}
        name = path.split("?")[0].rpartition("/")[2]
        pods = {one: self._pod(one, space, uid) for one, space, uid in (("web-0", "shop", SHOP), ("db", "bank", BANK))}
        if name == "pods":
            return {"items": [one for one in pods.values() if "/namespaces/shop/" not in path or one is pods["web-0"]]}
        if name == "services":
            return {"items": [{"metadata": {"namespace": "bank"}, "spec": {"clusterIPs": ["10.2.0.9"]}}]}
        if name == "scale":
            return {"status": {"selector": "app=web"}}
        return pods.get(name) or {"metadata": {"name": name, "annotations": self._said(name)}}

    def _said(self, name: str) -> dict[str, str]:
        return {CONSENT_ANNOTATION: self.annotations[name]} if name in self.annotations else {}

    def _pod(self, name: str, namespace: str, uid: str) -> Json:
        metadata = {"name": name, "namespace": namespace, "uid": uid, "annotations": self._said(name)}
        return {"metadata": metadata, "spec": {}, "status": {"podIPs": [{"ip": "10.1.0.7" if name == "db" else "::1"}]}}


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Server:
    made = Server()
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *said: made.ask(*said))
    return made


def asked(what: blast_radius.TargetBlastRadius, **mandate: Any) -> str:
    """Why it may not be touched; "" if it may."""
    step = ResolvedStep("a", "a", (), 30.0, pods=(CHOSEN,), impersonation=Impersonation(**mandate) if mandate else None)
    try:
        authorization.authorize_fault(what, "worker", step)
    except Refused as error:
        return error.message
    return ""


def test_pods_that_do_not_allow_faults_are_left_alone_by_any_name(server: Server) -> None:
    bank, shop = (blast_radius.TargetBlastRadius(pod_uids=frozenset({uid})) for uid in (BANK, SHOP))
    (network,) = blast_radius.host_resolver.split_hosts(["10.1.0.0/16"])[0]
    assert asked(shop) == ""
    for reached in (bank, blast_radius.TargetBlastRadius(addresses=(network,))):
        assert asked(reached) == "the fault would affect the pod bank/db, which does not allow faults"
    assert "does not list on worker" in asked(blast_radius.TargetBlastRadius(pod_uids=frozenset({"0" * 32})))
    assert asked(shop, spared=("shop",)) == "the fault would affect the pod shop/web-0, which is protected"
    server.annotations["web-0"] = "disabled"
    for reached in (
        shop,
        blast_radius.TargetBlastRadius(controller_path="/apis/apps/v1/namespaces/shop/deployments/web"),
    ):
        assert "shop/web-0, which does not" in asked(reached)


def test_a_node_speaks_for_pods_that_say_nothing(server: Server) -> None:
    whole = blast_radius.TargetBlastRadius(affects_node=True, affects_all_pods=True)
    assert asked(whole) == ""
    assert "bank/db, which is protected" in asked(whole, spared=("bank",))
    server.annotations["bank"] = "disabled"
    assert "bank/db, which does not allow faults" in asked(whole)
    assert asked(blast_radius.TargetBlastRadius(affects_node=True)) == ""
    del server.annotations["worker"]
    assert asked(blast_radius.TargetBlastRadius(affects_node=True)) == "the node worker does not allow faults"


def test_who_has_applied_it_must_be_allowed_to_reach_there(server: Server) -> None:
    server.annotations["bank"] = "enabled"
    assert asked(blast_radius.TargetBlastRadius(pod_uids=frozenset({SHOP})), user="bob") == ""
    assert "bob may not create" in asked(blast_radius.TargetBlastRadius(pod_uids=frozenset({BANK})), user="bob")
    assert "in all namespaces" in asked(blast_radius.TargetBlastRadius(affects_node=True), user="bob")


HTTP = {"url": "http://10.1.0.7:8080/orders"}
STORE, OUTSIDE = "redis+sentinel://:password@10.2.0.9/main", "redis://192.0.2.1"


@pytest.mark.parametrize(
    "asks",
    [
        {"load": (ResolvedLoad("l", LoadParameters(url="http://[::ffff:10.1.0.7]/", requests_per_second=1)),)},
        {"hooks": (ResolvedHook((HookAt.START,), ResolvedProbe("h", "http", HTTP, {})),)},
        {"steady_state": (ResolvedProbe("service", "tcp", {"address": "10.2.0.9:6379"}, {}),)},
        {"steady_state": (ResolvedProbe("pods", "kubernetes", {"namespace": "bank"}, {}),)},
        {"steady_state": (ResolvedProbe("by", "http", {"url": "http://192.0.2.1/", "proxyUrl": HTTP["url"]}, {}),)},
        {"load": (ResolvedLoad("l", LoadParameters(url=STORE, requests_per_second=1, ledger=WriteAuditSpec())),)},
        {
            "load": (
                ResolvedLoad(
                    "l", LoadParameters(url=OUTSIDE, requests_per_second=1, ledger=WriteAuditSpec(read=STORE))
                ),
            )
        },
    ],
    ids=["load", "hook", "service", "pods", "proxy", "store", "ledger"],
)
def test_so_must_they_for_what_loads_hooks_and_probes_reach(server: Server, asks: dict[str, Any]) -> None:
    wanted = orchestration(**asks)
    authorization.authorize_requests(Kubernetes(""), wanted)  # whoever submits it answers for it
    with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in the namespace bank"):
        authorization.authorize_requests(Kubernetes(""), replace(wanted, impersonation=Impersonation("bob")))
    with pytest.raises(Refused, match="confined to the namespace shop"):
        authorization.authorize_requests(Kubernetes(""), replace(wanted, impersonation=Impersonation(within="shop")))
    server.may.add("bank")
    authorization.authorize_requests(Kubernetes(""), replace(wanted, impersonation=Impersonation("bob")))


def test_every_url_of_a_probe_or_a_load_is_marked_as_a_place() -> None:
    def marks(kind: Any) -> Iterator[tuple[Any, ...]]:
        is_part = isinstance(kind, type) and issubclass(kind, SpecModel)
        yield (inner := tuple(one.type for one in document_fields(kind)) if is_part else get_args(kind))
        yield from (found for one in inner for found in marks(one))

    kinds = [LoadParameters, *(probe_type(name).parameters for name in PROBES)]
    urls = [found for kind in kinds for found in marks(kind) if SECRET_URL in found]
    assert len(urls) > 3
    assert all(CONNECTS_TO_URL in found for found in urls)


def test_a_probe_that_names_no_place_asks_the_node(server: Server) -> None:
    def asked_by_bob(name: str) -> None:
        wanted = orchestration(steady_state=(ResolvedProbe("a", name, {}, {}),))
        authorization.authorize_requests(Kubernetes(""), replace(wanted, impersonation=Impersonation("bob")))

    for name in ("command", "file", "process", "a new one"):
        with pytest.raises(Refused, match="bob may not create ChaosOrchestrations in all namespaces"):
            asked_by_bob(name)
    for name in ("health", "traffic"):  # peers have seen it anyway
        asked_by_bob(name)


def test_a_name_that_leads_nowhere_yet_is_not_asked_for_a_user(server: Server) -> None:
    probe = ResolvedProbe("later", "http", {"url": "http://later.invalid/"}, {})
    with pytest.raises(NotFound, match=r"later\.invalid"):
        authorization.authorize_requests(
            Kubernetes(""), replace(orchestration(steady_state=(probe,)), impersonation=Impersonation("bob"))
        )


def test_what_is_meant_for_a_pod_that_ends_meanwhile_is_not_done_to_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pods, "pod_pids", lambda _: frozenset({2**30}))  # no process has this number
    node = NodeContext("a", (), pods=(Pod("shop", "web", SHOP, "app", "a"),))
    with pytest.raises(NotFound, match="has just ended"):
        build_fault(Host(FakeDataPlane(FakeClock()), tmp_path), "cpu_load").resolve(CpuLoadParameters(), node)


def test_where_there_is_no_kubernetes_operators_may_touch_the_machine() -> None:
    assert authorization.build_authorizer("") is None
    assert targets.TargetResolver("a", FakeDataPlane(FakeClock()), tuple, None)
