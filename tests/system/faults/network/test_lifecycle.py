"""Tests that kernel network faults compose, can be reverted in every way, and are refused where they cannot work."""

import os
import socket
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import NotFound, Refused
from raftchaos.faults.base import NodeContext
from raftchaos.faults.machine import pods
from raftchaos.faults.netstack import netns
from raftchaos.faults.spec.resolved import Pod
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.host.network_observations import SERVER_IPV4, SERVER_IPV6, FaultFactory, connects, measure_network
from tests.support.requirements import require

pytestmark = pytest.mark.root

# ---- reverting


async def test_faults_compose_and_are_reverted_independently(hosts: TwoHosts, make: FaultFactory) -> None:
    partition = make("partition", hosts=SERVER_IPV4, ports=PORT)
    reject = make("packet_reject", hosts=SERVER_IPV6, ports=PORT)
    for fault in (partition, reject):
        await fault.inject()
    await partition.revert()
    assert await connects(hosts)
    assert (await measure_network(hosts, "connect", host=SERVER_IPV6, port=PORT))["outcome"] == "ConnectionRefusedError"
    assert (await reject.revert())["affected"] == 1


async def test_a_pulse_counts_each_time(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("partition", hosts=SERVER_IPV4)
    await fault.inject()
    await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=3)
    assert (await fault.revert())["affected"] == 3
    await fault.again()
    await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=2)
    assert (await fault.revert())["affected"] == 2
    assert (await fault.revert())["affected"] == 2, "idempotent"


@pytest.mark.parametrize("name", ["partition", "network_bandwidth"])
async def test_the_reaper_reverts_a_fault_from_its_undo_plan(hosts: TwoHosts, make: FaultFactory, name: str) -> None:
    before = hosts.look()
    fault = make(name, hosts=SERVER_IPV4, interface="wire")
    await fault.inject()
    await measure_network(hosts, "connect", host=SERVER_IPV4, port=PORT)
    assert fault.reap()["affected"] > 0
    assert hosts.look() == before
    assert fault.reap()["affected"] == 0, "idempotent"


@pytest.mark.parametrize("name", ["partition", "network_bandwidth"])
async def test_a_namespace_is_found_for_the_revert_after_its_process_has_exited(
    hosts: TwoHosts, make: FaultFactory, name: str
) -> None:
    before = hosts.look()
    process = hosts.inside()
    fault = make(name, namespace={"pid": process.pid}, hosts=SERVER_IPV4, interface="wire")
    await fault.inject()
    assert hosts.look() != before
    process.kill()
    process.wait()
    fault.reap()
    assert hosts.look() == before


@pytest.mark.parametrize("name", ["partition", "network_bandwidth"])
async def test_a_fault_whose_target_is_gone_can_be_reverted(tmp_path: Path, hosts: TwoHosts, name: str) -> None:
    namespace = {"namespace": {"name": hosts.there}}
    fault = FaultDriver(name, {**namespace, "hosts": TwoHosts.HERE[0], "interface": "wire"}, tmp_path)
    await fault.inject()
    hosts.run("ip", "link", "del", "wire")
    assert "affected" in await fault.revert()
    assert hosts.nft(hosts.there) == ""
    partition = FaultDriver("partition", {**namespace, "hosts": SERVER_IPV4}, tmp_path)
    await partition.inject()
    hosts.close()
    assert partition.reap() == {"affected": 0}
    assert (await partition.revert())["affected"] == 0


async def test_an_interface_that_was_renamed_meanwhile_loses_its_queue(hosts: TwoHosts, make: FaultFactory) -> None:
    before = hosts.look()
    fault = make("network_bandwidth", hosts=SERVER_IPV4, interface="wire")
    await fault.inject()
    hosts.run("ip", "link", "set", "wire", "down")
    hosts.run("ip", "link", "set", "wire", "name", "thread")
    hosts.run("ip", "link", "set", "thread", "up")
    assert "htb" in hosts.look()
    await fault.revert()
    assert hosts.look() == before.replace("wire", "thread")
    hosts.run("ip", "link", "set", "thread", "down")
    hosts.run("ip", "link", "set", "thread", "name", "wire")


@pytest.mark.parametrize("name", ["partition", "network_bandwidth"])
async def test_a_namespace_has_one_name_in_targets_however_it_is_found(
    hosts: TwoHosts, make: FaultFactory, tmp_path: Path, name: str
) -> None:
    parameters = {"hosts": SERVER_IPV4, "interface": "wire"}
    by_process = make(name, namespace={"pid": hosts.inside().pid}, **parameters)
    assert make(name, **parameters).resolve() == by_process.resolve()
    parameters.pop("interface", None)
    own_namespace_selectors = [{}, {"namespace": {"pid": os.getpid()}}]
    if name != "network_bandwidth":
        assert (
            len(
                {
                    FaultDriver(name, {**parameters, **selector}, tmp_path).resolve()
                    for selector in own_namespace_selectors
                }
            )
            == 1
        )


async def test_the_network_of_each_pod_is_a_target(
    hosts: TwoHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pids = {"a": hosts.inside().pid, "b": hosts.inside(hosts.there).pid, "node": os.getpid()}
    monkeypatch.setattr(pods, "pod_pids", lambda pod: frozenset({pids[pod.name]}))
    two_pods = NodeContext(
        "here", (), pods=tuple(Pod("shop", name, f"uid-{name}", "web", "here") for name in ("a", "b"))
    )
    targets = FaultDriver("partition", {}, tmp_path, node=two_pods).resolve()
    assert [target.partition(",")[0] for target in targets] == ["network:pod=shop/a", "network:pod=shop/b"]
    host_network_pod = NodeContext("here", (), pods=(Pod("shop", "node", "uid", "web", "here"),))
    with pytest.raises(Refused, match="the pod shop/node uses the network of its node"):
        FaultDriver("partition", {}, tmp_path, node=host_network_pod).resolve()


# ---- bad input: nothing is changed


async def test_missing_interfaces_namespaces_and_hosts_are_refused(hosts: TwoHosts, make: FaultFactory) -> None:
    with pytest.raises(NotFound, match="no network interface eth9; available interfaces: lo, wire"):
        make("partition", hosts=SERVER_IPV4, interface="eth9").resolve()
    with pytest.raises(NotFound, match="found no network namespace /run/netns/nowhere"):
        make("partition", hosts=SERVER_IPV4, namespace={"name": "nowhere"}).resolve()
    with pytest.raises(NotFound, match="cannot be resolved"):
        make("partition", hosts="nowhere.invalid").resolve()


def test_the_peer_is_not_cut_off_from_its_own_cluster(tmp_path: Path) -> None:
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    cluster = ("192.0.2.7:7480", "192.0.2.7:7481", "[2001:db8::7]:7481")
    for parameters in ({"ports": [80, 7481]}, {"localPorts": "7000-7999"}):
        with pytest.raises(Refused, match="cut this peer off from its own cluster"):
            FaultDriver("partition", parameters, tmp_path, cluster=cluster).resolve()
    with pytest.raises(Refused, match="loopback"):
        FaultDriver("packet_loss", {"hosts": "127.0.0.1"}, tmp_path, cluster=cluster).resolve()
    FaultDriver("partition", {"hosts": "192.0.2.0/24", "ports": 5432}, tmp_path, cluster=cluster).resolve()


def test_a_dry_run_protects_peers_that_are_known_by_their_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    getaddrinfo = socket.getaddrinfo

    def resolve(host: str, port: None, **options: Any) -> Any:
        return getaddrinfo("192.0.2.7" if host == "node-2.test" else host, port, flags=socket.AI_NUMERICHOST, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    cluster = ("unknown.test:7481", "node-2.test:7481")
    with pytest.raises(Refused, match="cut this peer off from its own cluster"):
        FaultDriver("partition", {"hosts": "192.0.2.7", "ports": 7481}, tmp_path, cluster=cluster).resolve()
    FaultDriver("partition", {"hosts": "192.0.2.8", "ports": 7481}, tmp_path, cluster=cluster).resolve()


def test_a_tool_run_by_an_injection_inherits_the_journal_lock(hosts: TwoHosts, tmp_path: Path) -> None:
    """If the main process is killed during an injection, the lock makes the reaper wait until the tool has ended."""
    file = tmp_path / "lock"
    with file.open("w") as lock:
        for namespace in (netns.own_namespace(), netns.named_namespace(hosts.here)):
            output = netns.run(namespace, ["readlink", f"/proc/self/fd/{lock.fileno()}"], fds=[lock.fileno()])
            assert output.strip() == str(file)
