"""Tests that type the how-to guides verbatim, against services that behave like a reader's."""

import re
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer
from redis import RedisCluster, RedisError
from redis.backoff import NoBackoff
from redis.exceptions import RedisClusterException
from redis.retry import Retry

from tests.support.doc_pages import example, fenced_block, introduction, page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.proxy.process_driver import spare_ports
from tests.support.services.containerd import Containerd, container
from tests.support.services.kafka_cluster import KAFKA_CLIENT_OPTIONS, MockKafkaCluster, brokers
from tests.support.services.real_servers import PostgresClient, RedisClient, nginx, postgres, redis
from tests.support.services.redis_cluster import nodes, redis_port
from tests.support.terminal import LONG_RUNNING_COMMANDS, UserTerminal, start_and_wait

__all__ = ["brokers", "container", "nodes"]  # fixtures

pytestmark = pytest.mark.timeout(600)  # The faults last for minutes, as they would for a reader.

RECIPES = read_page("guides/recipes")
EXAMPLES = REPOSITORY_ROOT / "examples"


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[UserTerminal]:
    user_terminal = UserTerminal(tmp_path)
    copy_examples(user_terminal)
    yield user_terminal
    user_terminal.close()


def copy_examples(terminal: UserTerminal) -> None:
    """Give the terminal the examples that the recipes use, with its own ports."""
    (terminal.folder / "examples" / "recipes").mkdir(parents=True)
    for file in (EXAMPLES / "orders.py", *EXAMPLES.glob("recipes/*.yaml")):
        (terminal.folder / file.relative_to(REPOSITORY_ROOT)).write_text(terminal.here(file.read_text()))


def follow_page(terminal: UserTerminal, text: str, run_exit_code: int = 0) -> dict[str, str]:
    """Type the commands of a page, and return each experiment's output by the name of its file."""
    outputs = {}
    for line in shell_commands(text):
        if line.startswith(LONG_RUNNING_COMMANDS):
            start_and_wait(terminal, line)
            continue
        output = terminal.type(line, seconds=400, code=run_exit_code if line.startswith("raftchaos run ") else 0)
        if started := re.match(r"raftchaos run (?:\S+/)?(\S+)\.yaml", line):
            outputs[started[1]] = output
    return outputs


@contextmanager
def service(port: str, query: Callable[[], object], fallback_status: int) -> Iterator[None]:
    """Run a service that queries its database for each request, and responds with `fallback_status` if that fails."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status = 200
            try:
                query()
            except OSError:
                status = fallback_status
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Suppress the request log."""

    server = HTTPServer(("127.0.0.1", int(port)), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()
        thread.join(5)


@pytest.mark.servers
@pytest.mark.release
def test_a_service_that_keeps_working_through_a_failover_of_redis(terminal: UserTerminal, tmp_path: Path) -> None:
    with redis(tmp_path) as port:
        terminal.ports["6379"] = str(port)
        with (
            closing(RedisClient(int(terminal.ports["16379"]), 0.3)) as client,
            service(terminal.ports["8080"], client.ask, fallback_status=200),
        ):
            assert "verdict passed" in follow_page(terminal, example(RECIPES, "Redis"))["failover"]


@pytest.mark.release
@pytest.mark.servers
def test_an_audit_finds_the_orders_that_a_service_loses(terminal: UserTerminal, tmp_path: Path) -> None:
    page = example(RECIPES, "Lost writes")
    with redis(tmp_path) as port:
        terminal.ports["6379"] = str(port)
        output = follow_page(terminal, page, run_exit_code=1)["lost-writes"]

    def without_numbers(text: str) -> str:
        return re.sub(r"[-+]?\d[\d.]*", "N", " ".join(text.split()))

    assert "verdict failed" in output
    assert without_numbers(fenced_block(page, "text")) in without_numbers(output), output


@pytest.mark.servers
def test_a_service_that_recovers_from_a_failover_of_postgresql(terminal: UserTerminal) -> None:
    with postgres() as port:
        terminal.ports["5432"] = str(port)
        with (
            closing(PostgresClient(int(terminal.ports["15432"]), 0.3)) as client,
            service(terminal.ports["8080"], client.ask, fallback_status=503),
        ):
            assert "verdict passed" in follow_page(terminal, example(RECIPES, "PostgreSQL and MySQL"))["failover"]


@pytest.mark.release
@pytest.mark.servers
def test_a_service_that_keeps_working_while_a_redis_cluster_master_dies(
    terminal: UserTerminal, nodes: list[Any]
) -> None:
    terminal.ports["7000"] = str(redis_port(nodes[0]))

    clients: list[RedisCluster] = []  # The service keeps one client, which it can create once the proxy exists.

    def query() -> None:
        with suppress(RedisError, RedisClusterException):
            if not clients:
                address = "127.0.0.1", int(terminal.ports["7100"])
                clients.append(RedisCluster(*address, retry=Retry(NoBackoff(), 0), socket_timeout=5))
            clients[0].incr("b")

    def query_with_deadline() -> None:
        """Limit the whole query. After an error, redis-py pauses and asks server after server for the slots."""
        executor.submit(query).result(timeout=0.4)

    page = example(RECIPES, "Redis Cluster and Sentinel")
    # The test moves all ports, which would hide a clash with the servers at 7000 and above, or with their cluster bus.
    ((listen, first, last),) = re.findall(r"proxy add cluster \S+:(\d+) \S+:7000 --cluster \S+:(\d+)-(\d+)", page)
    taken_ports = {port + offset for port in range(7000, 7000 + len(nodes)) for offset in (0, 10_000)}
    assert taken_ports.isdisjoint({int(listen), *range(int(first), int(last) + 1)})
    text = page.replace(f"127.0.0.1:{first}-{last}", spare_ports(8)[0])
    try:
        with (
            ThreadPoolExecutor(max_workers=8) as executor,  # An abandoned query must not hold up the next ones.
            service(terminal.ports["8080"], query_with_deadline, fallback_status=200),
        ):
            assert "verdict passed" in follow_page(terminal, text)["cluster"]
    finally:
        for client in clients:
            client.close()


@pytest.mark.release
def test_a_service_that_keeps_working_while_kafka_leaders_move(
    terminal: UserTerminal, brokers: MockKafkaCluster
) -> None:
    terminal.ports["9092"] = brokers.addresses[0].rpartition(":")[2]
    producer = Producer(
        {"bootstrap.servers": terminal.here("127.0.0.1:19092"), "reconnect.backoff.max.ms": 200, **KAFKA_CLIENT_OPTIONS}
    )
    text = example(RECIPES, "Kafka").replace("127.0.0.1:19093-19100", spare_ports(8)[0])
    with service(terminal.ports["8080"], lambda: producer.produce("orders", b"one"), fallback_status=503):
        outputs = follow_page(terminal, text)
    assert producer.flush(30) == 0
    assert all("verdict passed" in outputs[name] for name in ("leader", "kafka-duplicates")), outputs


@pytest.mark.release
def test_a_shop_that_keeps_working_without_its_payment_provider(terminal: UserTerminal) -> None:
    comments = re.findall(r"^# (.*\n)", (EXAMPLES / "recipes" / "provider.yaml").read_text(), re.MULTILINE)
    text = "".join([introduction(RECIPES), *comments, page_section(RECIPES, "A provider behind HTTPS")])
    assert "verdict passed" in follow_page(terminal, text)["provider"]


@pytest.mark.release
def test_a_chat_that_notices_a_truncated_response(terminal: UserTerminal) -> None:
    start_samples = """
    python3 -m raftchaos.cli.demo.llm_stub model --port 9001
    raftchaos proxy add provider 127.0.0.1:9101 127.0.0.1:9001
    python3 -m raftchaos.cli.demo.llm_stub chat --port 8080 --model http://127.0.0.1:9101/v1 --fall-back
    """
    text = introduction(RECIPES) + start_samples + page_section(RECIPES, "A language model")
    assert "verdict passed" in follow_page(terminal, text)["stream-cut"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("experiments", "upstream"),
    [(["few-errors", "all-errors"], "max_fails=0"), (["circuit-breaker"], "max_fails=5 fail_timeout=8s")],
    ids=["retries", "circuit-breaker"],
)
@pytest.mark.servers
def test_nginx_with_retries(terminal: UserTerminal, tmp_path: Path, experiments: list[str], upstream: str) -> None:
    """The nginx server retries once, with or without a circuit breaker."""
    shop, payments, proxy = (terminal.ports[port] for port in ("8080", "9001", "9101"))
    http = f"""
        proxy_next_upstream error timeout http_503;
        upstream payments {{ {2 * f"server 127.0.0.1:{proxy} {upstream}; "} }}
        server {{ listen 127.0.0.1:{shop}; location / {{ proxy_pass http://payments; }} }}
        server {{ listen 127.0.0.1:{payments}; location / {{ return 200 "paid"; }} }}"""
    lines = example(RECIPES, "Retries and circuit breakers").splitlines()
    text = "\n".join(
        line for line in lines if "raftchaos run " not in line or any(f"/{name}.yaml" in line for name in experiments)
    )
    with nginx(tmp_path, int(shop), http):
        outputs = follow_page(terminal, text)
    assert list(outputs) == experiments
    for output in outputs.values():
        assert "verdict passed" in output, output


@pytest.mark.release
@pytest.mark.root
@pytest.mark.servers
def test_a_service_that_keeps_working_without_a_container(terminal: UserTerminal, container: Containerd) -> None:
    link = f"rc{container.name[:8]}"
    host_address = "198.18.7.1"
    container_address = "198.18.7.2"
    inside = f"nsenter --target {container.pid} --net ip"
    for line in (
        f"ip link add {link} type veth peer name eth0 netns {container.pid}",
        f"ip address add {host_address}/30 dev {link}",
        f"ip link set {link} up",
        f"{inside} address add {container_address}/30 dev eth0",
        f"{inside} link set eth0 up",
    ):
        subprocess.run(line.split(), check=True)
    port = terminal.ports["5432"]
    web = ("/bin/busybox", "httpd", "-p", port, "-h", "/bin")
    container.ctr("task", "exec", "--detach", "--exec-id=web", container.name, *web)

    def query() -> None:
        with urllib.request.urlopen(f"http://{container_address}:{port}/busybox", timeout=0.3) as response:
            response.read(1000)

    wait_until(lambda: query() is None, 20, "the container answers")
    experiment = terminal.folder / "examples" / "recipes" / "container.yaml"
    # The name is quoted because it may look like a number.
    experiment.write_text(experiment.read_text().replace("shop-database", f'"{container.name[:12]}"'))
    text = example(RECIPES, "A container")
    with service(terminal.ports["8080"], query, fallback_status=200):
        assert "verdict passed" in follow_page(terminal, text)["container"]
