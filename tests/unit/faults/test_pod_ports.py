"""The proxy before a port of a pod, while faults come and go. The pod's network is that of this process."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.clock import SystemClock
from raftchaos.errors import InjectionFailed
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.kubernetes import inbound_redirect
from raftchaos.faults.kubernetes.inbound_redirect import PodRedirector
from raftchaos.faults.kubernetes.port_state import PodPort
from raftchaos.faults.network import netns, target_resolver
from raftchaos.faults.network.netns import CommandError, NetNamespace
from raftchaos.faults.proxy.managed import build_proxy_fault
from raftchaos.model.kubelet_probes import KUBELET_PROBES_SAFETY_NET, KubeletProbe
from raftchaos.model.state.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor


async def test_a_fault_that_begins_as_the_last_one_ends_has_a_proxy(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch, require: Callable[[bool, str], None]
) -> None:
    require(os.geteuid() == 0, "the rights of root")
    monkeypatch.setattr(target_resolver, "resolve_namespaces", lambda _wanted, _pods: [netns.own_namespace()])
    proxy = ProxySupervisor(data_dir / "proxy", SystemClock())
    host = Host(proxy=proxy, data_dir=data_dir)
    ports = PodRedirector(host, "latency")
    (target,) = ports.resolve([Pod("shop", "web", "uid-1", "app", "node-1", (80,))])
    await proxy.start()
    try:
        for _ in range(20):
            await ports.acquire_proxy(target)
            await asyncio.gather(ports.release_proxy(target), ports.acquire_proxy(target))
            listener = host.pod_ports[target].listener
            assert listener is not None
            _, writer = await asyncio.open_connection("127.0.0.1", listener.getsockname()[1])
            writer.close()
            closing, opening = (
                asyncio.create_task(ports.release_proxy(target)),
                asyncio.create_task(ports.acquire_proxy(target)),
            )
            await asyncio.sleep(0)
            opening.cancel()
            await asyncio.wait([closing, opening])
            assert opening.cancelled()
            assert not host.pod_ports
            assert not await proxy.proxies()
    finally:
        await proxy.stop()


@pytest.fixture
def reached(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The networks of pods that are entered. Number 1 cannot be."""
    entered: list[int] = []

    def inside(place: NetNamespace, _: object) -> dict[str, str]:
        if place.inode == 1:
            raise CommandError("no answer in time")
        entered.append(place.inode)
        return {}

    monkeypatch.setattr(
        target_resolver,
        "resolve_namespaces",
        lambda _, pods: [NetNamespace(int(pods[0].uid), "/proc/1/ns/net", str(pods[0]))],
    )
    monkeypatch.setattr(netns, "call_in", inside)
    return entered


def pods_of(number: int) -> tuple[Pod, ...]:
    return (Pod("shop", f"web-{number}", str(number), "app", "node-1", (80,)),)


@pytest.mark.usefixtures("reached")
async def test_a_fault_that_is_given_up_leaves_no_socket(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made, begun, given_up = [], threading.Event(), threading.Event()

    def listener(_: NetNamespace) -> socket.socket:
        begun.set()
        assert given_up.wait(30)
        made.append(socket.create_server(("127.0.0.1", 0)))
        return made[0]

    monkeypatch.setattr(inbound_redirect, "_listen_in_pod", listener)
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    ports = PodRedirector(host, "latency")
    (target,) = ports.resolve(pods_of(2))
    opening = asyncio.create_task(ports.acquire_proxy(target))
    assert await asyncio.to_thread(begun.wait, 30)
    opening.cancel()
    given_up.set()
    await asyncio.wait([opening])
    assert (opening.cancelled(), made[0].fileno(), host.pod_ports) == (True, -1, {})


async def test_a_pod_that_cannot_be_reached_keeps_no_other_from_its_lease(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch, reached: list[int]
) -> None:
    monkeypatch.setattr(inbound_redirect, "install_rules", lambda _said, _fds: [None])
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    ports, now = PodRedirector(host, "latency"), SystemClock().boot()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for number in (1, 2):
            (target,) = ports.resolve(pods_of(number))
            ports.undo_steps("run#0", target)
            host.pod_ports[target] = PodPort(netns.own_namespace(), 80, listener)
            await ports.start_redirect("run#0", target, now + 10)
        with pytest.raises(InjectionFailed, match="no answer in time"):
            await ports.renew(now + 20)
    assert reached == [2]


@pytest.mark.usefixtures("reached")
def test_the_kubelets_probes_are_spared_unless_the_experiment_means_them(data_dir: Path) -> None:
    host = Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir)
    fault = build_proxy_fault("latency", host)
    known, elsewhere, sealed = KubeletProbe(80, "/up"), KubeletProbe(81, "/up"), KubeletProbe(80, "/up", tls=True)
    for disarmed, probes, spared, told in (
        ((), (known, elsewhere), (known,), None),
        ((), (known, sealed), (known,), "also affects the kubelet's probes at web-2.shop:80, as they use TLS"),
        ((KUBELET_PROBES_SAFETY_NET,), (known, sealed), (), None),
    ):
        pods = tuple(replace(pod, probes=probes) for pod in pods_of(2))
        (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", (), disarmed, pods=pods))
        assert (fault._pod_redirector.exempt_probes(target), fault.dry_run(fault.decode({}), target)) == (spared, told)


def test_pods_whose_names_are_cut_do_not_share_a_proxy(data_dir: Path, reached: list[int]) -> None:
    """Not even with names that were chosen for it: these have the same CRC-32."""
    ports = PodRedirector(Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir), "latency")
    pods = [Pod("shop", name, "2", "app", "node-1") for name in ("web-ff81d0f447", "web-69d19deb1c")]
    assert len(set(ports.resolve_calls(pods, f"{'a' * 60}.localhost", terminate_tls=False))) == 2
