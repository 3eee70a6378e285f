"""Differential tests of `redis_error`: clients see the same through the fault as at a server in the real state."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import NamedTuple

import psutil
import pytest
import redis

from raftchaos.subprocesses.local_peer import free_port
from raftchaos.testing.chaos import Chaos
from tests.applications.installation import find_program, install_server
from tests.support.processes.cluster_driver import wait_until
from tests.support.protocols.redis_wire import redis_command
from tests.support.services.real_servers import running_server

LOOPBACK = "127.0.0.1"
PRODUCTS = ("debian", "redis", "valkey")


class Server(NamedTuple):
    port: int
    admin: redis.Redis
    """A client that bypasses the proxy."""

    @property
    def address(self) -> str:
        return f"{LOOPBACK}:{self.port}"

    @contextlib.contextmanager
    def demoted(self) -> Iterator[None]:
        self.admin.replicaof(LOOPBACK, free_port())
        try:
            yield
        finally:
            self.admin.replicaof("NO", "ONE")


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Server]]:
    """Debian's Redis, the current Redis and the current Valkey."""
    with contextlib.ExitStack() as stack:
        running = {}
        for name in PRODUCTS:
            program = find_program("redis-server") if name == "debian" else install_server(name) / f"{name}-server"
            port = free_port()
            options = ["--port", str(port), "--bind", LOOPBACK, "--save", ""]
            stack.enter_context(running_server(tmp_path_factory.mktemp(name), port, str(program), *options))
            running[name] = Server(port, stack.enter_context(redis.Redis(LOOPBACK, port, protocol=2)))
        yield running


@pytest.fixture(params=PRODUCTS)
def server(servers: dict[str, Server], request: pytest.FixtureRequest) -> Server:
    """Each of the servers, with no data but an empty stream."""
    chosen = servers[request.param]
    chosen.admin.flushall()
    chosen.admin.xgroup_create("events", "workers", mkstream=True)
    return chosen


def send(port: int, *commands: str) -> socket.socket:
    """Open a connection, and send the commands as one pipeline."""
    connection = socket.create_connection((LOOPBACK, port), 30)
    connection.sendall(b"".join(redis_command(*command.split()) for command in commands))
    return connection


def read_until_closed(connection: socket.socket) -> bytes:
    with connection, connection.makefile("rb") as stream:
        return stream.read()


BLOCKING_PIPELINES = (
    ["BLPOP jobs 0"],
    ["BRPOP jobs 0", "PING"],
    ["BLMOVE jobs active LEFT RIGHT 0"],
    ["BRPOPLPUSH jobs active 0"],
    ["BLMPOP 0 1 jobs LEFT"],
    ["BZPOPMIN delayed 0"],
    ["BZPOPMAX delayed 0"],
    ["BZMPOP 0 1 delayed MIN"],
    ["XREAD BLOCK 0 STREAMS events $"],
    ["XREADGROUP GROUP workers one BLOCK 0 STREAMS events >"],
    ["SET a 1", "WAIT 1 0"],
)


def test_blocked_clients_are_unblocked_and_disconnected(raftchaos: Chaos, server: Server) -> None:
    def observe(port: int, demoted: Callable[[], AbstractContextManager[object]]) -> list[bytes]:
        connections = [send(port, *pipeline) for pipeline in BLOCKING_PIPELINES]
        wait_until(lambda: server.admin.info()["blocked_clients"] == len(connections), 30, "all clients are blocked")
        with demoted():
            received = [read_until_closed(connection) for connection in connections]
            assert server.admin.info()["blocked_clients"] == 0, "a client that is gone could still take a job"
        return received

    with raftchaos.proxy("queue", server.address) as proxy:
        injected = observe(proxy.port, lambda: proxy.redis_error(error="readonly"))
    assert injected == observe(server.port, server.demoted)
    assert all(b"-UNBLOCKED" in received for received in injected)


def test_a_job_that_is_pushed_during_the_demotion_is_not_lost(raftchaos: Chaos, server: Server) -> None:
    """The server is paused, so that it finds the job and the end of the consumer's connection at the same time."""
    process = psutil.Process(server.admin.info()["process_id"])
    with raftchaos.proxy("queue", server.address) as proxy, send(server.port, "PING") as producer:
        assert producer.recv(100) == b"+PONG\r\n"
        consumer = send(proxy.port, "BLPOP jobs 0")
        wait_until(lambda: server.admin.info()["blocked_clients"] == 1, 30, "the consumer is blocked")
        with contextlib.ExitStack() as fault:
            process.suspend()
            try:
                wait_until(lambda: process.status() == psutil.STATUS_STOPPED, 30, "the server is paused")
                producer.sendall(redis_command("RPUSH", "jobs", "job-1"))
                fault.enter_context(proxy.redis_error(error="readonly"))
                wait_until(
                    lambda: any(end.status == psutil.CONN_CLOSE_WAIT for end in process.net_connections()),
                    30,
                    "the proxy has half-closed the connection",
                )
            finally:
                process.resume()
            assert read_until_closed(consumer) == redis_command("jobs", "job-1")
