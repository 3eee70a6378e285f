"""Tests that a network fault notices when its interface or its namespace disappears, and can still be reverted."""

import subprocess
from pathlib import Path

import pytest

from raftchaos.faults.base import TargetGone
from tests.support.host.fault_driver import FaultDriver, boot_time
from tests.support.host.network_namespaces import TwoHosts

pytestmark = pytest.mark.root

SERVER_IPV4 = TwoHosts.THERE[0]


@pytest.mark.parametrize(
    ("kind", "is_recreated"), [("partition", False), ("network_bandwidth", False), ("network_bandwidth", True)]
)
async def test_a_deleted_interface_is_a_lost_target(
    hosts: TwoHosts, tmp_path: Path, kind: str, is_recreated: bool
) -> None:
    fault = FaultDriver(kind, {"namespace": {"name": hosts.here}, "hosts": SERVER_IPV4, "interface": "wire"}, tmp_path)
    await fault.inject()
    assert not await fault.fault.ended_early()
    hosts.run("ip", "link", "delete", "wire")
    if is_recreated:
        hosts.run("ip", "link", "add", "wire", "type", "veth", "peer", "name", "other")
    ended = await fault.fault.ended_early()
    assert list(ended.values()) == [TargetGone("the interface wire was deleted or renamed")]
    await fault.revert()
    assert "raftchaos" not in hosts.nft()


@pytest.mark.parametrize("kind", ["partition", "network_bandwidth"])
async def test_a_namespace_is_lost_with_its_name_and_its_last_process(
    hosts: TwoHosts, tmp_path: Path, kind: str
) -> None:
    fault = FaultDriver(kind, {"namespace": {"name": hosts.here}, "hosts": SERVER_IPV4}, tmp_path)
    await fault.inject()
    hosts.inside()
    delete_name(hosts.here)
    assert not await fault.fault.ended_early(), "its processes still have the fault"
    hosts.close()
    await fault.fault.renew(boot_time() + 120)
    ended = await fault.fault.ended_early()
    assert list(ended.values()) == [TargetGone(f"the network namespace /run/netns/{hosts.here} is gone")]
    await fault.revert()


def delete_name(namespace: str) -> None:
    subprocess.run(["ip", "netns", "delete", namespace], check=True)
