"""Tests of the proxy in front of a pod's port while faults start and end. The pod shares this process's network."""

import asyncio
import socket
import threading
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.kubernetes import inbound_redirect
from raftchaos.faults.kubernetes.inbound_redirect import PodRedirector
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.netstack.netns import CommandError, NetNamespace
from raftchaos.faults.proxy_adapter.managed import build_proxy_fault
from raftchaos.faults.redirect.port_state import PodPort
from raftchaos.faults.redirect.unredirected import UnredirectedConnections
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD, KubeletProbe
from raftchaos.proxy.spec.proxy_spec import FaultSpec, to_proxy_name
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _without_requirements(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the trial of a TPROXY rule, which needs `nft`. None of these tests installs a rule."""
    monkeypatch.setattr(capabilities, "require", lambda *_: None)


def latency_on(target: str, key: str) -> FaultSpec:
    return FaultSpec(key, "latency", target.removeprefix("proxy:"), {}, 1, SystemClock().boot() + 600)


@pytest.mark.root
async def test_a_fault_that_begins_as_the_last_one_ends_has_a_proxy(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(target_resolver, "resolve_namespaces", lambda _parameters, _pods: [netns.own_namespace()])
    proxy = ProxySupervisor(data_dir / "proxy", SystemClock())
    host = Host(proxy=proxy, data_dir=data_dir)
    redirector = PodRedirector(host, "latency")
    (target,) = redirector.resolve([Pod("shop", "web", "uid-1", "app", "node-1", (80,))])
    await proxy.start()
    try:
        for number in range(5):
            first, second, cancelled = (latency_on(target, f"{number}-{name}") for name in "abc")
            await redirector.attach(target, first)
            await asyncio.gather(redirector.detach(target, first.key), redirector.attach(target, second))
            _, writer = await asyncio.open_connection("127.0.0.1", host.pod_ports[target].proxy_port)
            writer.close()
            closing = asyncio.create_task(redirector.detach(target, second.key))
            opening = asyncio.create_task(redirector.attach(target, cancelled))
            await asyncio.sleep(0)
            opening.cancel()
            await asyncio.wait([closing, opening])
            await redirector.detach(target, cancelled.key)
            assert opening.cancelled()
            assert not host.pod_ports
            assert not await proxy.proxies()
    finally:
        await proxy.stop()


@pytest.fixture
def reached(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The inodes of the pod network namespaces that have been entered. Entering inode 1 fails."""
    entered: list[int] = []

    def call_in(namespace: NetNamespace, _: object) -> dict[str, str]:
        if namespace.inode == 1:
            raise CommandError("no answer in time")
        entered.append(namespace.inode)
        return {}

    monkeypatch.setattr(
        target_resolver,
        "resolve_namespaces",
        lambda _, pods: [NetNamespace(int(pods[0].uid), "/proc/1/ns/net", str(pods[0]))],
    )
    monkeypatch.setattr(netns, "call_in", call_in)
    return entered


def pods_of(number: int) -> tuple[Pod, ...]:
    return (Pod("shop", f"web-{number}", str(number), "app", "node-1", (80,)),)


@pytest.mark.usefixtures("reached")
async def test_a_cancelled_fault_leaves_no_socket_open(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sockets = []
    begun = threading.Event()
    cancelled = threading.Event()

    def listener(_: NetNamespace) -> socket.socket:
        begun.set()
        assert cancelled.wait(30)
        sockets.append(socket.create_server(("127.0.0.1", 0)))
        return sockets[0]

    monkeypatch.setattr(inbound_redirect, "_listen_in_pod", listener)
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    redirector = PodRedirector(host, "latency")
    (target,) = redirector.resolve(pods_of(2))
    opening = asyncio.create_task(redirector.attach(target, latency_on(target, "a")))
    assert await asyncio.to_thread(begun.wait, 30)
    opening.cancel()
    cancelled.set()
    await asyncio.wait([opening])
    await redirector.detach(target, "a")
    assert (opening.cancelled(), sockets[0].fileno(), host.pod_ports) == (True, -1, {})


async def test_an_unreachable_pod_does_not_block_the_lease_renewal_of_others(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch, reached: list[int]
) -> None:
    monkeypatch.setattr(inbound_redirect, "install_rules", lambda _rules, _fds: [None])
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    redirector = PodRedirector(host, "latency")
    now = SystemClock().boot()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for number in (1, 2):
            (target,) = redirector.resolve(pods_of(number))
            redirector.undo_steps("run#0", target)
            host.pod_ports[target] = PodPort(netns.own_namespace(), 80, listener.getsockname()[1])
            await redirector.start_redirect("run#0", target, now + 10)
        with pytest.raises(InjectionFailed, match="no answer in time"):
            await redirector.renew(now + 20)
    assert reached == [2]


@pytest.mark.usefixtures("reached")
def test_kubelet_probes_are_exempt_unless_the_safeguard_is_disabled(data_dir: Path) -> None:
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    fault = build_proxy_fault("latency", host)
    plain = KubeletProbe(80, "/up")
    other_port = KubeletProbe(81, "/up")
    encrypted = KubeletProbe(80, "/up", tls=True)
    for disabled_safeguards, probes, exempt, warning in (
        ((), (plain, other_port), (plain,), None),
        ((), (plain, encrypted), (plain,), "also affects the kubelet's probes at web-2.shop:80, as they use TLS"),
        ((KUBELET_PROBES_SAFEGUARD,), (plain, encrypted), (), None),
    ):
        pods = tuple(replace(pod, probes=probes) for pod in pods_of(2))
        (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", (), disabled_safeguards, pods=pods))
        assert (fault._pod_redirector.exempt_probes(target), fault.dry_run(fault.decode({}), target)) == (
            exempt,
            warning,
        )


def test_pods_with_truncated_names_do_not_share_a_proxy() -> None:
    """This holds even for names chosen to collide: these two have the same CRC-32."""
    names = [f"{pod}.shop:{'a' * 60}.localhost" for pod in ("web-ff81d0f447", "web-69d19deb1c")]
    assert len(set(map(to_proxy_name, names))) == 2


async def test_a_connection_that_predates_the_redirect_is_a_miss_if_it_is_still_used() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as busy_client,
        server.accept()[0] as busy_connection,
        socket.create_connection(server.getsockname()),
        server.accept()[0],
    ):
        port = server.getsockname()[1]
        assert not (await UnredirectedConnections.find(netns.own_namespace(), port)).handles, "they are within the pod"
        handles = frozenset(tcp.handle for tcp in sock_diag.list_established() if tcp.local.port == port)
        unredirected = UnredirectedConnections(netns.own_namespace(), handles, time.monotonic())
        await until(lambda: time.monotonic() > unredirected.found_at + 2 * sock_diag._IN_FLIGHT_SECONDS)
        assert await unredirected.count_used() == {}
        busy_client.sendall(b"x")
        busy_connection.recv(1)
        assert await unredirected.count_used() == {MissCause.ALREADY_CONNECTED: 1}
