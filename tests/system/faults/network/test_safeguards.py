"""Every safeguard for traffic, against every way in which a fault can reach traffic.

Each case is a real document, whose step a node resolves for real programs and namespaces. Nothing is injected.
"""

import contextlib
import secrets
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from dataclasses import replace as replace_fields
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission.admission import check_environment
from raftchaos.cluster.state.registry import Node
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.base import Host
from raftchaos.faults.discovery.inventory import read_inventory
from raftchaos.faults.machine import cgroups
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind, ServiceListener
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.runtime.injection import report_targets
from raftchaos.faults.runtime.targets import DecodedFault, TargetResolver
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.selection.lookup import DependencyQuery, OtherNodes
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import Pod
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.host.network_namespaces import TwoHosts
from tests.support.network_guard import LINK_LOCAL_ADDRESS
from tests.support.requirements import require
from tests.support.services import real_servers

pytestmark = [pytest.mark.root, pytest.mark.servers, pytest.mark.loopback_only]

SERVER_HOST, _ = TwoHosts.THERE
SERVER: Final = f"{SERVER_HOST}:7000"
POD: Final = Pod("shop", "web", "uid-1", "app", "here", (8080,))
CLOSE: Final = "closeDatabaseConnections"

NAMED_PROXY: Final = frozenset({"named proxy"})
REDIRECTS: Final = frozenset({"redirect on a host", "redirect in a container", "redirect in a pod"})
INBOUND: Final = frozenset({"inbound in a pod"})
PACKETS: Final = frozenset({"packets on a host", "packets in a container", "packets in a pod"})
WAYS: Final = NAMED_PROXY | REDIRECTS | INBOUND | PACKETS


@dataclass(frozen=True, kw_only=True)
class Case:
    """An experiment, and the ways that must refuse it with a message. All other ways must accept it."""

    refused_by: frozenset[str] = frozenset()
    message: str = ""
    proxy_fault: str = "latency"
    proxy_parameters: Mapping[str, object] = field(default_factory=dict)
    server: str = SERVER
    """An address, the name of a dependency, or "postgres" for a real server that offers TLS."""
    consents: tuple[str, ...] = (CLOSE,)
    allows_link_local: bool = False
    environment: str = "prod"


def without_consent(**fields: Any) -> Case:
    return Case(refused_by=REDIRECTS | INBOUND, message="not known to be HTTP", consents=(), **fields)


CASES: Final = {
    "closing with consent": Case(),
    "closing without consent": without_consent(),
    "a port is no evidence of HTTP": without_consent(server=f"{SERVER_HOST}:80"),
    "a fault's type is no evidence of HTTP": without_consent(proxy_fault="http_error"),
    "stated HTTP needs no consent": Case(consents=(), proxy_parameters={"speaksHttp": True}),
    "a database's fault contradicts HTTP": without_consent(
        proxy_fault="redis_error", proxy_parameters={"speaksHttp": True}
    ),
    "turning off TLS with consent": Case(
        proxy_fault="postgresql_error", server="postgres", consents=(CLOSE, "disableTls")
    ),
    "turning off TLS without consent": Case(
        refused_by=REDIRECTS, message="offers TLS", proxy_fault="postgresql_error", server="postgres"
    ),
    "a link-local address": Case(refused_by=NAMED_PROXY | REDIRECTS, message="link-local", server=LINK_LOCAL_ADDRESS),
    "a link-local address that the peer allows": Case(server=LINK_LOCAL_ADDRESS, allows_link_local=True),
    "a node of another environment": Case(refused_by=WAYS, message="accepts only", environment="staging"),
    "a dependency in the environment": Case(server="prod-store"),
    "a dependency in another environment": Case(
        refused_by=REDIRECTS | PACKETS, message="staging-store", server="staging-store"
    ),
}


def read_other_nodes(query: DependencyQuery) -> OtherNodes:
    """Return one node, whose only service is named after the environment."""
    listeners = (ServiceListener(TcpAddress("0.0.0.0", 7000)),)
    store = LocalService(name=f"{query.environment}-store", kind=ServiceKind.UNIT, namespace=1, listeners=listeners)
    namespace = LocalNamespace(inode=1, is_host=True, addresses=(SERVER_HOST,))
    return OtherNodes([NodeInventory(boot_id="other", services=(store,), namespaces=(namespace,))])


@dataclass(frozen=True)
class Machine:
    """A service on the host and one in a container, whose namespace is also that of the pod."""

    services: Mapping[str, str]
    """The name of each service, by "host" and "container"."""
    container: NetNamespace
    postgres_ports: Mapping[str, int]
    """The port of a server on the loopback of each, by the same keys."""


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    folder = tmp_path_factory.mktemp("machine")
    pem = folder / "server.pem"
    pem.write_bytes(b"".join(create_server_certificate(["localhost"])))
    ancestry = cgroups.cgroup_ancestry(cgroups.UNIFIED)
    require(bool(ancestry), "a mount of cgroup v2")
    container_id = secrets.token_hex(32)
    services = {"host": f"shop-{secrets.token_hex(4)}", "container": container_id[:12]}
    container_cgroup = ancestry[0] / f"docker-{container_id}.scope"
    with contextlib.ExitStack() as stack:
        container_cgroup.mkdir()
        stack.callback(container_cgroup.rmdir)
        hosts = stack.enter_context(contextlib.closing(TwoHosts()))
        (container_cgroup / "cgroup.procs").write_text(str(hosts.inside().pid))
        # The service on the host has a user of its own, which may run a program in root's folder.
        program = str(shutil.copy("/bin/cat", folder / services["host"]))
        uid = 40_000 + secrets.randbelow(10_000)
        as_user = ("setpriv", f"--reuid={uid}", "--securebits=+no_setuid_fixup")
        assert hosts.line(hosts.start(*as_user, program, "/proc/version", "-"))
        container = netns.named_namespace(hosts.here)
        ports = {}
        for place, namespace in (("host", netns.own_namespace()), ("container", container)):
            ports[place] = netns.call_in(namespace, lambda: stack.enter_context(real_servers.postgres(tls=[pem, pem])))
        yield Machine(services, container, ports)


def server_of(way: str, case: Case, machine: Machine) -> str:
    if case.server == "postgres":
        return f"127.0.0.1:{machine.postgres_ports['host' if way.endswith('host') else 'container']}"
    return case.server


def document_for(way: str, case: Case, machine: Machine) -> dict[str, Any]:
    server = server_of(way, case, machine)
    place = way.split()[-1]
    parameters: dict[str, object] = {} if way in PACKETS else dict(case.proxy_parameters)
    if way in NAMED_PROXY:
        parameters["proxy"] = "store"
    elif way not in INBOUND:
        parameters["externalHost" if ":" in server else "dependency"] = server
    if place in machine.services:
        parameters["service"] = machine.services[place]
    step = {"name": "step", "scenario": "partition" if way in PACKETS else case.proxy_fault, "parameters": parameters}
    spec = {"environment": case.environment, "safety": {"allow": list(case.consents)}, "steps": [step]}
    if place == "pod":
        spec["targetPods"] = {"namespace": POD.namespace, "selector": {"app": POD.name}}
    return {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}


async def refusal_of(way: str, case: Case, machine: Machine, data_dir: Path) -> str | None:
    """Return why a node of the environment prod would not run the case, or None if it would."""
    orchestration = parse_submission(document_for(way, case, machine), "a")
    if orchestration.targets_pods:
        orchestration = replace(orchestration, steps=tuple(replace(step, pods=(POD,)) for step in orchestration.steps))
    node = Node("here", 1, "directory", "here:1", "here:2", environment="prod")
    if refusals := check_environment({node.name: node}, [node.name], orchestration):
        return str(refusals[0])
    server = server_of(way, case, machine)
    host = Host(
        proxy=FakeDataPlane(SystemClock()),
        data_dir=data_dir,
        proxy_upstreams=lambda: {"store": server if ":" in server else SERVER},
        services=ServiceResolver(read_inventory, read_other_nodes),
    )
    resolver = TargetResolver("here", host.proxy, host.proxy_upstreams, None, allows_link_local=case.allows_link_local)
    with contextlib.closing(resolver):
        for step in (*orchestration.steps_for_nodes, *orchestration.redirects):
            (written,) = step.faults
            fault = build_fault(host, written.type)
            try:
                await resolver.resolve(step, [DecodedFault(fault, fault.decode(written.parameters))], report_targets)
            except RaftchaosError as error:
                return error.message
    return None


@pytest.mark.parametrize("way", sorted(WAYS))
@pytest.mark.parametrize("name", CASES)
async def test_a_safeguard_holds_on_every_way(
    name: str, way: str, machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if way.endswith("pod"):  # Only Kubernetes could lead from a pod to its namespace.
        monkeypatch.setattr(
            target_resolver, "resolve_namespaces", lambda *_: [replace_fields(machine.container, pod=str(POD))]
        )
    case = CASES[name]
    refusal = await refusal_of(way, case, machine, tmp_path)
    if way in case.refused_by:
        assert case.message in (refusal or "accepted")
    else:
        assert refusal is None
