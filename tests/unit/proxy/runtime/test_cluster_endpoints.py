"""Tests of the addresses that a proxy gives to the clients of a Redis or Kafka cluster."""

import socket
from pathlib import Path

import pytest

from raftchaos.proxy.runtime.cluster_endpoints import ClusterPortMap
from raftchaos.proxy.spec.proxy_spec import ClusterSpec
from tests.support.network_guard import LINK_LOCAL_HOST


async def test_a_client_is_given_the_proxy_address_that_it_can_reach(tmp_path: Path) -> None:
    """A wildcard listener announces the address that the client used. Proxies and invalid servers get no proxy."""
    cluster = ClusterPortMap(ClusterSpec("db", "0.0.0.0:100", "0.0.0.0:101-103", str(tmp_path / "servers")))
    assert cluster.proxy_address(("db", 100), "10.0.0.1") == ("10.0.0.1", 101)
    assert cluster.proxy_address(("db", 100), "127.0.0.1") == ("127.0.0.1", 101)
    for server in (("10.0.0.1", 100), ("localhost", 103), ("?", 7000), ("db", 0), ("db", 99_999)):
        assert cluster.proxy_address(server, "10.0.0.1") == server
    assert (cluster.server_at(1), cluster.server_at(2)) == (("db", 100), None)
    await cluster.wait_until_saved()


@pytest.mark.parametrize(
    "local_host", ["localhost", "127.9.9.9", "0.0.0.0", "0x7f.1", "::ffff:127.0.0.1", LINK_LOCAL_HOST]
)
async def test_a_remote_server_cannot_announce_a_local_address(tmp_path: Path, local_host: str) -> None:
    cluster = ClusterPortMap(ClusterSpec("db", "0.0.0.0:7000", "0.0.0.0:7001-7002", str(tmp_path / "servers")))
    addresses = socket.getaddrinfo(local_host, 6379)
    await cluster.check_addresses("192.0.2.1", socket.getaddrinfo("192.0.2.2", 6379))
    await cluster.check_addresses(local_host, addresses)
    with pytest.raises(PermissionError, match=r"but the upstream 192\.0\.2\.1 does not"):
        await cluster.check_addresses("192.0.2.1", addresses)
    await cluster.wait_until_saved()
