"""Real Redis servers and a Redis Cluster on loopback."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import running_server

LOOPBACK = "127.0.0.1"


def start_redis(stack: contextlib.ExitStack, folder: Path, *options: str) -> redis.Redis:
    """Start a server and return a direct client. `{}` in an option stands for the port."""
    port = free_port()
    own_options = ["--port", str(port), "--bind", LOOPBACK, "--dbfilename", f"{port}.rdb"]
    # By default, the cluster bus listens 10000 ports higher, where another test may listen.
    own_options += ["--cluster-port", str(free_port())]
    stack.enter_context(
        running_server(folder, port, "redis-server", *(option.format(port) for option in options), *own_options)
    )
    return stack.enter_context(redis.Redis(LOOPBACK, port, decode_responses=True, protocol=2))


def redis_port(server: redis.Redis) -> int:
    """Return the port that a client connects to."""
    return int(server.get_connection_kwargs()["port"])


def sees_complete_cluster(server: redis.Redis) -> bool:
    """Return whether the server reports the cluster as up, and announces a replica for each of the three masters.

    CLUSTER NODES lists a replica at once, but CLUSTER SLOTS omits it until it has replicated something, such as a ping.
    """
    if server.cluster("info")["cluster_state"] != "ok":
        return False
    server_counts = [len(servers) for _, _, *servers in server.execute_command("CLUSTER", "SLOTS")]
    return server_counts == [2, 2, 2]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[redis.Redis]]:
    """Provide clients of a cluster of three masters and their replicas, sorted by port."""
    options = ["--cluster-enabled", "yes", "--cluster-config-file", "{}.conf", "--save", ""]
    options += ["--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1"]
    with contextlib.ExitStack() as stack:
        servers = [start_redis(stack, tmp_path, *options) for _ in range(6)]
        servers.sort(key=redis_port)
        addresses = [f"{LOOPBACK}:{redis_port(server)}" for server in servers]
        create = ["redis-cli", "--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(create, check=True, capture_output=True, timeout=60)
        for server in servers:
            wait_until(lambda server=server: sees_complete_cluster(server), 60, "the cluster is up")
        yield servers
