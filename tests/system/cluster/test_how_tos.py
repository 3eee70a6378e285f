"""The tutorial and the how-tos, typed as they stand there, with services that do what a reader's should."""

from __future__ import annotations

import os
import re
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml
from confluent_kafka import Producer
from redis import RedisCluster, RedisError
from redis.backoff import NoBackoff
from redis.exceptions import RedisClusterException
from redis.retry import Retry

from tests.support.doc_pages import fenced_block, read_page, shell_commands
from tests.support.processes.cluster_driver import wait_until
from tests.support.proxy.process_driver import spare_ports
from tests.support.services.containerd import Containerd, container
from tests.support.services.kafka_cluster import KAFKA_CLIENT_OPTIONS, MockKafkaCluster, brokers
from tests.support.services.real_servers import PostgresClient, RedisClient, nginx, postgres, redis
from tests.support.services.redis_cluster import nodes, redis_port
from tests.support.terminal import LONG_RUNNING_COMMANDS, UserTerminal, start_and_wait

__all__ = ["brokers", "container", "nodes"]  # fixtures

pytestmark = pytest.mark.timeout(600)  # some minutes of faults, as a person would see them


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[UserTerminal]:
    made = UserTerminal(tmp_path)
    yield made
    made.close()


def followed(terminal: UserTerminal, text: str) -> dict[str, str]:
    """Does what a page says: saves its experiments, and types its commands. What each experiment said, by name.

    One whose name is `failing` fails, as the tutorial tells.
    """
    for experiment in re.findall(r"^```yaml\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        name = yaml.safe_load(experiment)["metadata"]["name"]
        assert f"`{name}.yaml`" in text
        (terminal.folder / f"{name}.yaml").write_text(terminal.here(experiment))
    told = {}
    for line in shell_commands(text):
        if line.startswith(LONG_RUNNING_COMMANDS):
            start_and_wait(terminal, line)
            continue
        said = terminal.type(line, seconds=400, code="run failing" in line)
        if started := re.match(r"raftchaos run (\S+)\.yaml", line):
            told[started[1]] = said
    return told


@contextmanager
def service(port: str, ask: Callable[[], object], alone: int) -> Iterator[None]:
    """One that asks its database for each page, and answers with the status `alone` if it gets no answer."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status = 200
            try:
                ask()
            except OSError:
                status = alone
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Quiet."""

    server = HTTPServer(("127.0.0.1", int(port)), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()
        thread.join(5)


def test_the_tutorial(terminal: UserTerminal) -> None:
    text = read_page("tutorial")
    if not os.environ.get("RAFTCHAOS_SOAK"):
        text = text.partition("\n## How slow")[0]  # a search takes minutes
    told = followed(terminal, text)
    assert "verdict passed" in told["slow"]
    assert "verdict failed" in told["failing"]
    assert (terminal.folder / "failing.html").exists()
    if "limit" not in told:
        return
    survived, broke = map(int, re.findall(r"survives latencyMs (\d+), breaks at (\d+)", told["limit"])[0])
    assert survived < 1000 <= broke


def test_a_service_that_goes_on_without_redis(terminal: UserTerminal, tmp_path: Path) -> None:
    with redis(tmp_path) as port:
        terminal.ports["6379"] = str(port)
        with (
            closing(RedisClient(int(terminal.ports["16379"]), 0.3)) as kept,
            service(terminal.ports["8080"], kept.ask, alone=200),
        ):
            assert "verdict passed" in followed(terminal, read_page("how-to/redis"))["no-cache"]


def test_a_service_that_recovers_from_a_failover_of_postgresql(terminal: UserTerminal) -> None:
    with postgres() as port:
        terminal.ports["5432"] = str(port)
        with (
            closing(PostgresClient(int(terminal.ports["15432"]), 0.3)) as kept,
            service(terminal.ports["8080"], kept.ask, alone=503),
        ):
            assert "verdict passed" in followed(terminal, read_page("how-to/postgresql"))["failover"]


@pytest.mark.skipif(not os.environ.get("RAFTCHAOS_SOAK"), reason="set RAFTCHAOS_SOAK=1")
def test_a_service_that_goes_on_while_a_master_of_redis_cluster_dies(terminal: UserTerminal, nodes: list[Any]) -> None:
    terminal.ports["7000"] = str(redis_port(nodes[0]))

    def ask() -> None:
        with suppress(RedisError, RedisClusterException):
            place = "127.0.0.1", int(terminal.ports["17000"])
            with RedisCluster(*place, retry=Retry(NoBackoff(), 0), socket_timeout=0.3) as client:
                client.incr("b")

    text = read_page("how-to/redis-cluster").replace("127.0.0.1:17001-17008", spare_ports(8)[0])
    with service(terminal.ports["8080"], ask, alone=200):
        assert "verdict passed" in followed(terminal, text)["cluster"]


@pytest.mark.skipif(not os.environ.get("RAFTCHAOS_SOAK"), reason="set RAFTCHAOS_SOAK=1")
def test_a_service_that_goes_on_while_leaders_of_kafka_move(terminal: UserTerminal, brokers: MockKafkaCluster) -> None:
    terminal.ports["9092"] = brokers.addresses[0].rpartition(":")[2]
    producer = Producer(
        {"bootstrap.servers": terminal.here("127.0.0.1:19092"), "reconnect.backoff.max.ms": 200, **KAFKA_CLIENT_OPTIONS}
    )
    text = read_page("how-to/kafka").replace("127.0.0.1:19093-19100", spare_ports(8)[0])
    with service(terminal.ports["8080"], lambda: producer.produce("orders", b"one"), alone=503):
        told = followed(terminal, text)
    assert producer.flush(30) == 0
    assert all("verdict passed" in told[name] for name in ("leader", "twice")), told


def test_a_shop_that_goes_on_without_its_payment_provider(terminal: UserTerminal) -> None:
    text = read_page("how-to/payment-provider").partition("\n## In pods")[0]  # tests/system/kubernetes/pods has that
    assert "verdict passed" in followed(terminal, text)["provider"]


def test_a_chat_that_notices_half_an_answer(terminal: UserTerminal) -> None:
    assert "verdict passed" in followed(terminal, read_page("how-to/language-model"))["stream-cut"]


@pytest.mark.parametrize(
    ("name", "upstream"),
    [("retries", "max_fails=0"), ("circuit-breaker", "max_fails=5 fail_timeout=8s")],
)
def test_an_nginx_with(terminal: UserTerminal, tmp_path: Path, name: str, upstream: str) -> None:
    """It tries once more, with or without a circuit breaker."""
    shop, payments, proxy = (terminal.ports[port] for port in ("8080", "9001", "9101"))
    http = f"""
        proxy_next_upstream error timeout http_503;
        upstream payments {{ {2 * f"server 127.0.0.1:{proxy} {upstream}; "} }}
        server {{ listen 127.0.0.1:{shop}; location / {{ proxy_pass http://payments; }} }}
        server {{ listen 127.0.0.1:{payments}; location / {{ return 200 "paid"; }} }}"""
    text, _, breaker = read_page("how-to/retries").partition("\n## Does the circuit breaker")
    if name == "circuit-breaker":  # the second experiment alone, with the assertions of that section
        start, _, second = text.split("\n## ")
        text = start + re.sub(r"^  assertions:.*?(?=^```)", fenced_block(breaker, "yaml"), second, flags=re.M | re.S)
    with nginx(tmp_path, int(shop), http):
        told = followed(terminal, text)
    assert told
    for said in told.values():
        assert "verdict passed" in said, said


def test_a_service_that_goes_on_without_a_container(terminal: UserTerminal, container: Containerd) -> None:
    link, here, there = f"rc{container.name[:8]}", "198.18.7.1", "198.18.7.2"
    inside = f"nsenter --target {container.pid} --net ip"
    for line in (
        f"ip link add {link} type veth peer name eth0 netns {container.pid}",
        f"ip address add {here}/30 dev {link}",
        f"ip link set {link} up",
        f"{inside} address add {there}/30 dev eth0",
        f"{inside} link set eth0 up",
    ):
        subprocess.run(line.split(), check=True)
    port = terminal.ports["5432"]
    web = ("/bin/busybox", "httpd", "-p", port, "-h", "/bin")
    container.ctr("task", "exec", "--detach", "--exec-id=web", container.name, *web)

    def ask() -> None:
        with urllib.request.urlopen(f"http://{there}:{port}/busybox", timeout=0.3) as answer:
            answer.read(1000)

    wait_until(lambda: ask() is None, 20, "the container answers")
    text = read_page("how-to/container").replace(
        "shop-database", f'"{container.name[:12]}"'
    )  # it may look like a number
    with service(terminal.ports["8080"], ask, alone=200):
        assert "verdict passed" in followed(terminal, text)["container"]
