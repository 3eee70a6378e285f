"""Differential tests of `redis_error`: clients see the same through the fault as at a server in the real state."""

import contextlib
import json
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

import psutil
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.proxy.protocols.redis.codec import ReplyReader
from raftchaos.proxy.protocols.redis.command_table import BUILT_IN_TABLE, CommandFlag, parse_command_table
from raftchaos.testing.chaos import Chaos
from tests.applications.installation import install_from_npm, install_server
from tests.support.processes.cluster_driver import wait_until
from tests.support.protocols.redis_wire import redis_command
from tests.support.requirements import find_program
from tests.support.services.real_servers import running_server

pytestmark = pytest.mark.servers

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


def exchange(port: int, data: bytes, reply_count: int) -> list[bytes]:
    """Send bytes on a new connection, and return the given number of replies and pushes."""
    reader = ReplyReader()
    replies = [b""]
    with socket.create_connection((LOOPBACK, port), 30) as connection:
        connection.sendall(data)
        while len(replies) <= reply_count:
            received = connection.recv(1 << 16)
            assert received, replies
            for fragment in reader.feed(received):
                replies[-1] += fragment.data
                if fragment.is_last:
                    replies.append(b"")
    return replies[:reply_count]


LIBRARY = """#!lua name=shop
redis.register_function("store", function() return redis.call("set", "a", 1) end)
redis.register_function{function_name="load", callback=function() return 7 end, flags={"no-writes"}}"""
WRITING_SCRIPT = "return redis.call('set', 'a', 1)"
NODE_CLIENTS = """
const port = +process.argv[1], commands = JSON.parse(process.argv[2]);
const show = (promise) => promise.catch((error) => error.message).then((found) => console.log(JSON.stringify(found)));
(async () => {
  const io = new (require("ioredis"))({port, host: "127.0.0.1"});
  const node = await require("redis").createClient({socket: {port, host: "127.0.0.1"}, RESP: 3}).connect();
  await node.subscribe(["news", "sport"], () => {});
  for (const command of commands) {
    await show(io.call(...command));
    await show(node.sendCommand(command));
  }
  await show(io.multi().get("a").set("a", 1).exec());
  await show(node.multi().get("a").set("a", "1").exec());
  process.stdout.write("", () => process.exit());
})();
"""


def test_clients_get_the_answers_of_a_replica(raftchaos: Chaos, server: Server) -> None:
    """The clients are redis-py with RESP2 and RESP3, ioredis, and node-redis with RESP3 and subscriptions."""
    server.admin.function_load(LIBRARY, replace=True)
    commands = [
        *map(str.split, ("GET a", "SET a 1", "DEL a", "MSETEX 1 a 1", "DELEX a", "DELIFEQ a 1", "VREM v e", "PING")),
        *map(str.split, ("XGROUP DESTROY events workers", "FUNCTION FLUSH", "SCRIPT EXISTS 0", "BLPOP jobs 0")),
        *map(str.split, ("FCALL store 0", "FCALL load 0", "EVALSHA 0 0", "PUBLISH other 1")),
        ["EVALSHA", server.admin.script_load(WRITING_SCRIPT), "0"],
        ["EVAL", f"-- {'long ' * 15_000}\n{WRITING_SCRIPT}", "0"],
        ["EVAL", f"#!lua\n{WRITING_SCRIPT}", "0"],
        ["EVAL", "return redis.call('exists', 'events')", "0"],
    ]
    node_modules = install_from_npm("redis-clients")

    def outcome(client: redis.Redis, command: list[str]) -> Any:
        try:
            return client.execute_command(*command)
        except redis.ResponseError as error:
            return type(error), str(error)

    def observe(port: int) -> list[Any]:
        outcomes = []
        for protocol in (2, 3):
            with redis.Redis(LOOPBACK, port, protocol=protocol, retry=Retry(NoBackoff(), 0)) as client:
                outcomes += [outcome(client, command) for command in commands]
                transaction = client.pipeline().eval(WRITING_SCRIPT, 0).get("a")
                outcomes.append(repr(transaction.execute(raise_on_error=False)))
        node = [find_program("node"), "-e", NODE_CLIENTS, str(port), json.dumps(commands)]
        outcomes += subprocess.check_output(node, cwd=node_modules.parent, timeout=60).splitlines()
        inline = f'SET a 1\r\nEVAL "{WRITING_SCRIPT}" 0\r\nSUBSCRIBE a b\r\nUNSUBSCRIBE a b\r\nINCR a\r\n'
        return outcomes + exchange(port, inline.encode(), 7)

    with raftchaos.proxy("cache", server.address) as proxy, proxy.redis_error(error="readonly"):
        injected = observe(proxy.port)
    assert server.admin.keys() == [b"events"]
    with server.demoted():
        assert injected == observe(server.port)


def test_a_user_who_may_not_ask_for_commands_gets_the_fault(raftchaos: Chaos, server: Server) -> None:
    server.admin.execute_command("ACL SETUSER app on >secret ~* +@read +@write")
    commands = b"AUTH app secret\r\nSET a 1\r\nGET a\r\n"
    with raftchaos.proxy("cache", server.address) as proxy, proxy.redis_error(error="readonly"):
        injected = exchange(proxy.port, commands, 3)
    with server.demoted():
        assert injected == exchange(server.port, commands, 3)


def test_a_loading_server_names_its_product(raftchaos: Chaos, server: Server) -> None:
    product = "Valkey" if "valkey_version" in server.admin.info() else "Redis"
    with raftchaos.proxy("cache", server.address) as proxy, proxy.redis_error(error="loading"):
        replies = exchange(proxy.port, b"GET a\r\nECHO a\r\n", 2)
    assert replies == [f"-LOADING {product} is loading the dataset in memory\r\n".encode(), b"$1\r\na\r\n"]


def test_the_built_in_command_table_is_that_of_the_servers(servers: dict[str, Server]) -> None:
    combined: dict[str, CommandFlag] = {}
    for server in servers.values():
        table = parse_command_table(*exchange(server.port, b"COMMAND\r\n", 1))
        resp3_table = parse_command_table(exchange(server.port, b"HELLO 3\r\nCOMMAND\r\n", 2)[1])
        assert table is not None
        assert resp3_table is not None
        assert table.flags == resp3_table.flags
        for name, flags in table.flags.items():
            kept_flags = flags if CommandFlag.WRITE in flags else flags & ~CommandFlag.DENY_OOM
            combined[name] = combined.get(name, CommandFlag(0)) | kept_flags
    assert combined == BUILT_IN_TABLE.flags
