"""The templates for PostgreSQL, Redis and Kafka, against services with the real client libraries.

The brokers are those of librdkafka's mock cluster. The other servers are real.
"""

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import confluent_kafka
import psycopg
import psycopg_pool
import pytest
import redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterDownError, RedisClusterException
from redis.retry import Retry

from tests.support.proxy.process_driver import spare_ports
from tests.support.services import real_servers
from tests.support.services.function_service import serving
from tests.support.services.kafka_cluster import MockKafkaCluster, brokers
from tests.support.services.redis_cluster import LOOPBACK, nodes, redis_port
from tests.support.template_runner import TemplateRunner

__all__ = ["brokers", "nodes"]  # fixtures

pytestmark = [pytest.mark.release, pytest.mark.servers]

ANSWER = "Thank you for your visit."
FALLBACK = "Your visit was not counted."
TIMEOUT_SECONDS = 0.5
"""Shorter than the second by which the templates allow a response to be slower than usual."""
INSERT_VISIT = "INSERT INTO visits DEFAULT VALUES"

Errors = tuple[type[Exception], ...]


@pytest.fixture
def database_url(template: TemplateRunner) -> Iterator[str]:
    """Provide the URL of the proxy `postgresql`, whose server has the table `visits`."""
    with real_servers.postgres() as port:
        url = f"postgresql://shop@{LOOPBACK}:{template.start_peer('postgresql', port)}/postgres?sslmode=disable"
        with psycopg.connect(url) as connection:
            connection.execute("CREATE TABLE visits ()")
        yield url
        template.cluster.end()  # PostgreSQL does not stop while a session is open.


def open_pool(database_url: str, *, size: int = 4, timeout: float = 30) -> psycopg_pool.ConnectionPool:
    """Return a pool that keeps `size` connections open. The defaults are those of the library."""
    pool = psycopg_pool.ConnectionPool(
        database_url, min_size=size, timeout=timeout, kwargs={"autocommit": True}, open=True
    )
    pool.wait()
    return pool


@pytest.mark.parametrize(
    ("size", "timeout"),
    [
        pytest.param(4, 30, marks=pytest.mark.template("connection-pool-exhaustion", "failed"), id="failed-small"),
        pytest.param(20, 30, marks=pytest.mark.template("connection-pool-exhaustion", "failed"), id="failed-large"),
        pytest.param(4, 1, marks=pytest.mark.template("connection-pool-exhaustion", "passed"), id="passed"),
    ],
)
def test_connection_pool_exhaustion_fails_a_service_only_if_requests_queue_up_for_its_pool(
    template: TemplateRunner, database_url: str, size: int, timeout: float
) -> None:
    def count_visit() -> str:
        try:
            with pool.connection() as connection:
                connection.execute(INSERT_VISIT)
        except psycopg.OperationalError:
            return FALLBACK
        return ANSWER

    with open_pool(database_url, size=size, timeout=timeout) as pool, serving(template.service_port, count_visit):
        template.run()


@pytest.mark.template("postgresql-failover", "failed")
def test_postgresql_failover_fails_a_service_that_never_reconnects(template: TemplateRunner, database_url: str) -> None:
    def count_visit() -> str:
        connection.execute(INSERT_VISIT)
        return ANSWER

    with psycopg.connect(database_url, autocommit=True) as connection, serving(template.service_port, count_visit):
        template.run()


@pytest.mark.template("postgresql-failover", "passed")
def test_postgresql_failover_passes_a_service_whose_pool_reconnects(
    template: TemplateRunner, database_url: str
) -> None:
    def count_visit() -> str:
        with pool.connection() as connection:
            connection.execute(INSERT_VISIT)
        return ANSWER

    with open_pool(database_url, timeout=TIMEOUT_SECONDS) as pool, serving(template.service_port, count_visit):
        template.run()


@pytest.mark.template("postgresql-failover", "passed")
def test_postgresql_failover_passes_a_service_that_connects_for_each_request(
    template: TemplateRunner, database_url: str
) -> None:
    def count_visit() -> str:
        with psycopg.connect(database_url) as connection:
            connection.execute(INSERT_VISIT)
        return ANSWER

    with serving(template.service_port, count_visit):
        template.run()


@pytest.mark.parametrize(
    ("handled_errors", "step"),
    [
        pytest.param(
            (redis.ReadOnlyError,),
            "the primary is gone",
            marks=pytest.mark.template("redis-failover", "failed"),
            id="failed-connection",
        ),
        pytest.param(
            (redis.ConnectionError, redis.TimeoutError),
            "it is a replica now",
            marks=pytest.mark.template("redis-failover", "failed"),
            id="failed-readonly",
        ),
        pytest.param((redis.RedisError,), None, marks=pytest.mark.template("redis-failover", "passed"), id="passed"),
    ],
)
def test_redis_failover_passes_a_service_only_if_it_handles_both_errors(
    template: TemplateRunner, tmp_path: Path, handled_errors: Errors, step: str | None
) -> None:
    def count_visit() -> str:
        try:
            client.incr("visits")
        except handled_errors:
            return FALLBACK
        return ANSWER

    with real_servers.redis(tmp_path) as port:
        proxy_port = template.start_peer("redis", port)
        client = redis.Redis(LOOPBACK, proxy_port, socket_timeout=TIMEOUT_SECONDS, retry=Retry(NoBackoff(), 0))
        with client, serving(template.service_port, count_visit):
            template.run(breaks_in=step)


def proxy_of_master(client: redis.RedisCluster, template: TemplateRunner, key: str) -> str:
    """Return the name of the proxy in front of the master that holds a key."""
    address = client.get_node_from_key(key).name
    proxies = template.cluster["node-1"].get("/api/v1/proxies")["proxies"]
    return next(proxy["name"] for proxy in proxies if proxy["listen"] == address)


@pytest.mark.parametrize(
    ("unhandled_error", "step"),
    [
        pytest.param(
            redis.ConnectionError,
            "one master is gone",
            marks=pytest.mark.template("redis-cluster-failover", "failed"),
            id="failed-connection",
        ),
        pytest.param(
            ClusterDownError,
            "the cluster is down",
            marks=pytest.mark.template("redis-cluster-failover", "failed"),
            id="failed-clusterdown",
        ),
        pytest.param((), None, marks=pytest.mark.template("redis-cluster-failover", "passed"), id="passed"),
    ],
)
def test_redis_cluster_failover_passes_a_service_only_if_it_handles_both_errors(
    template: TemplateRunner, nodes: list[redis.Redis], unhandled_error: type[Exception] | tuple[()], step: str | None
) -> None:
    def count_visit() -> str:
        # After an error, redis-py pauses and asks server after server for the slots, so the whole call gets a limit.
        try:
            executor.submit(client.incr, "visits").result(timeout=0.7)
        except unhandled_error:
            raise
        except redis.RedisError, RedisClusterException, TimeoutError:
            return FALLBACK
        return ANSWER

    proxy_port = template.start_peer("redis", redis_port(nodes[0]), cluster=spare_ports(8)[0])
    with (
        redis.RedisCluster(LOOPBACK, proxy_port, retry=Retry(NoBackoff(), 0), socket_timeout=5) as client,
        ThreadPoolExecutor(max_workers=8) as executor,  # An abandoned call must not hold up the next ones.
        serving(template.service_port, count_visit),
    ):
        template.run(breaks_in=step, master=proxy_of_master(client, template, "visits"))


@contextlib.contextmanager
def open_producer(template: TemplateRunner, brokers: MockKafkaCluster) -> Iterator[confluent_kafka.Producer]:
    """Start a peer with the proxy `kafka`, and yield a producer. At the end, wait until it has sent everything."""
    broker_port = int(brokers.addresses[0].rpartition(":")[2])
    proxy_port = template.start_peer("kafka", broker_port, cluster=spare_ports(8)[0])
    producer = confluent_kafka.Producer({"bootstrap.servers": f"{LOOPBACK}:{proxy_port}", "log_level": 0})
    yield producer
    assert producer.flush(30) == 0


@pytest.mark.template("kafka-leader-moves", "failed")
def test_kafka_leader_moves_fails_a_service_that_waits_for_each_confirmation(
    template: TemplateRunner, brokers: MockKafkaCluster
) -> None:
    def record_click() -> str:
        producer.produce("clicks", b"click")
        producer.flush(30)
        return ANSWER

    with open_producer(template, brokers) as producer, serving(template.service_port, record_click):
        template.run(breaks_in="there is no leader")


@pytest.mark.template("kafka-leader-moves", "passed")
def test_kafka_leader_moves_passes_a_service_whose_producer_retries_in_the_background(
    template: TemplateRunner, brokers: MockKafkaCluster
) -> None:
    delivery_errors = []

    def record_click() -> str:
        producer.produce("clicks", b"click", on_delivery=lambda error, _: delivery_errors.append(error))
        return ANSWER

    with open_producer(template, brokers) as producer, serving(template.service_port, record_click):
        template.run()
    assert set(delivery_errors) == {None}
