"""Tests that real clients of Redis Cluster and Redis Sentinel stay behind the proxies when the topology changes."""

import contextlib
import itertools
import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.testing.chaos import Chaos
from tests.support.processes.cluster_driver import wait_until
from tests.support.proxy.process_driver import spare_ports
from tests.support.requirements import require_programs
from tests.support.services.redis_cluster import LOOPBACK, nodes, redis_port, start_redis

pytestmark = pytest.mark.servers

__all__ = ["nodes"]  # a fixture

NODE_CLIENTS = ("ioredis@6.2.0", "redis@6.4.0")
NODE_SCRIPT = """
const net = require("net"), ports = [], connect = net.Socket.prototype.connect;
net.Socket.prototype.connect = function (...all) {
  this.once("connect", () => ports.push(this.remotePort));
  return connect.apply(this, all);
};
const IoRedis = require("ioredis"), redis = require("redis"), at = {host: "127.0.0.1", port: +process.argv[2]};
const clients = process.argv[1] === "cluster"
  ? [new IoRedis.Cluster([at]), redis.createCluster({rootNodes: [{socket: at}]})]
  : [new IoRedis({sentinels: [at], name: "shop"}), redis.createSentinel({sentinelRootNodes: [at], name: "shop"})];
(async () => {
  await clients[1].connect();
  for (const client of clients) for (const key of "abc") await client.incr(`{${key}}node`);
  process.stdout.write(JSON.stringify(ports), () => process.exit());
})();
"""


@pytest.fixture(scope="module")
def node_clients(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., list[int]]:
    """A function that writes through a proxy with ioredis and node-redis, and returns the ports they connected to."""
    folder = tmp_path_factory.mktemp("node")
    require_programs("npm")
    install = ["npm", "install", "--no-audit", "--prefer-offline", "--ignore-scripts", *NODE_CLIENTS]
    (folder / "package.json").write_text('{"private": true}')
    subprocess.run(install, cwd=folder, check=True, capture_output=True, timeout=100)

    def run(*arguments: object) -> list[int]:
        command = ["node", "-e", NODE_SCRIPT, *map(str, arguments)]
        return list(json.loads(subprocess.check_output(command, cwd=folder, timeout=60)))

    return run


def test_no_client_bypasses_the_proxies_of_a_cluster(
    raftchaos: Chaos, nodes: list[redis.Redis], node_clients: Callable[..., list[int]]
) -> None:
    """A slot migrates and masters fail over. Responses differ from the server's only in their addresses."""
    cluster, ports = spare_ports(7)
    proxy_ports = dict(zip(map(redis_port, nodes), ports, strict=False))
    with (
        raftchaos.proxy("redis", f"{LOOPBACK}:{redis_port(nodes[0])}", cluster=cluster) as proxy,
        redis.RedisCluster(proxy.host, proxy.port) as client,
    ):
        for protocol, subcommand in itertools.product((2, 3), ("SLOTS", "SHARDS", "NODES")):
            proxied, direct = (
                redis_cli(port, protocol, "CLUSTER", subcommand) for port in (proxy.port, redis_port(nodes[0]))
            )
            assert [count_port(proxied, port) for port in proxy_ports.values()] == [
                count_port(direct, port) for port in proxy_ports
            ]
            assert not any(count_port(proxied, port) for port in proxy_ports)
        upstreams = {
            entry.name: entry.upstream for entry in raftchaos.call_api(lambda peer: peer.proxies()) if entry.part_of
        }
        assert list(upstreams.values()) == [*(f"{LOOPBACK}:{port}" for port in proxy_ports), ""]

        slot = client.keyslot("b")  # of the first master
        nodes[1].execute_command("CLUSTER SETSLOT", slot, "IMPORTING", nodes[0].execute_command("CLUSTER MYID"))
        nodes[0].execute_command("CLUSTER SETSLOT", slot, "MIGRATING", nodes[1].execute_command("CLUSTER MYID"))
        assert f"ASK {slot} {LOOPBACK}:{ports[1]}" in redis_cli(proxy.port, 2, "GET", "b")
        assert client.get("b") is None
        for node in nodes[:2]:
            node.execute_command("CLUSTER SETSLOT", slot, "STABLE")

        for replica in nodes[3:]:
            wait_until(lambda node=replica: node.info()["master_link_status"] == "up", 60, "the replica has its data")
            replica.execute_command("CLUSTER FAILOVER")
            wait_until(lambda node=replica: node.info()["role"] == "master", 60, "the replica takes over")
        assert [client.incr(key) for key in "abc"] == [1, 1, 1]
        assert {client.get_node_from_key(key).port for key in "abc"} == set(ports[3:6])
        assert {node.port for node in client.get_nodes()} <= set(ports)
        assert set(ports[3:6]) <= set(node_clients("cluster", proxy.port)) <= {proxy.port, *ports}

        single_proxy = f"{proxy.name}-{ports.index(client.get_node_from_key('a').port) + 1}"
        with raftchaos.fault("redis_error", {"proxy": single_proxy, "error": "oom"}):
            assert client.incr("b") == 2
            with pytest.raises(redis.OutOfMemoryError):
                client.incr("a")
        with proxy.redis_error(error="oom"):
            for key in "abc":
                with pytest.raises(redis.OutOfMemoryError):
                    client.incr(key)


def count_port(response: str, port: int) -> int:
    """Return how often a response names a port. The same digits within a node ID or a time do not count."""
    return len(re.findall(rf"\b{port}\b", response))


def redis_cli(port: int, protocol: int, *arguments: str) -> str:
    """Return the response to a command as redis-cli prints it."""
    command = ["redis-cli", f"-{protocol}", "--json", "-p", str(port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False).stdout


def test_no_client_bypasses_the_proxies_of_sentinels(
    raftchaos: Chaos, tmp_path: Path, node_clients: Callable[..., list[int]]
) -> None:
    """This holds for a client that asks for the primary, and for one that subscribes to failover events."""
    with contextlib.ExitStack() as stack:
        primary = start_redis(stack, tmp_path, "--save", "", "--repl-diskless-sync-delay", "0")
        replica = start_redis(stack, tmp_path, "--save", "", "--replicaof", LOOPBACK, str(redis_port(primary)))
        wait_until(lambda: replica.info()["master_link_status"] == "up", 60, "the replica has its data")
        (tmp_path / "sentinel.conf").write_text(f"sentinel monitor shop {LOOPBACK} {redis_port(primary)} 1\n")
        real_sentinel = start_redis(stack, tmp_path, str(tmp_path / "sentinel.conf"), "--sentinel")
        cluster, (first, second) = spare_ports(2)
        proxy = stack.enter_context(
            raftchaos.proxy("redis", f"{LOOPBACK}:{redis_port(real_sentinel)}", cluster=cluster)
        )
        sentinel = redis.Sentinel([(proxy.host, proxy.port)], retry=Retry(NoBackoff(), 0), socket_timeout=20)
        stack.enter_context(sentinel.sentinels[0])

        assert sentinel.discover_master("shop") == (LOOPBACK, first)
        assert first in (reached := node_clients("sentinel", proxy.port))
        assert set(reached) <= {proxy.port, first, second}
        wait_until(lambda: sentinel.discover_slaves("shop") == [(LOOPBACK, second)], 60, "the replica is known")
        assert json.loads(redis_cli(proxy.port, 3, "SENTINEL", "replicas", "shop"))[0]["name"] == f"{LOOPBACK}:{second}"
        events = stack.enter_context(sentinel.sentinels[0].pubsub(ignore_subscribe_messages=True))
        events.psubscribe("*")
        wait_until(lambda: "OK" in redis_cli(proxy.port, 2, "SENTINEL", "failover", "shop"), 60, "a failover begins")
        event_by_channel = {}
        for event in events.listen():
            event_by_channel[event["channel"]] = event["data"].decode()
            if b"+switch-master" in event_by_channel:
                break
        assert event_by_channel[b"+switch-master"] == f"shop {LOOPBACK} {first} {LOOPBACK} {second}"
        assert (
            event_by_channel[b"+promoted-slave"]
            == f"slave {LOOPBACK}:{second} {LOOPBACK} {second} @ shop {LOOPBACK} {first}"
        )
        assert json.loads(redis_cli(proxy.port, 2, "SENTINEL", "get-master-addr-by-name", "shop")) == [
            LOOPBACK,
            str(second),
        ]
        with sentinel.master_for("shop") as client:
            client.set("stock", 3)
        assert replica.get("stock") == "3"
