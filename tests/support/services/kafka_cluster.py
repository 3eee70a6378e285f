"""A Kafka cluster for tests, provided by librdkafka's mock brokers, and helpers to consume from it."""

from __future__ import annotations

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import confluent_kafka
import psutil
import pytest

from raftchaos.testing.chaos import Proxy

KAFKA_CLIENT_OPTIONS = {"log_level": 0, "retry.backoff.ms": 10, "retry.backoff.max.ms": 50}
"""Client options that turn logging off and make retries fast."""


class MockKafkaCluster:
    """Three mock brokers that run in threads of this process."""

    def __init__(self) -> None:
        (file,) = Path(confluent_kafka.__file__).parent.with_suffix(".libs").glob("librdkafka*")
        self._library = library = ctypes.CDLL(str(file))
        library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
        library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        self._owner = ctypes.c_void_p(library.rd_kafka_new(0, None, None, 0))
        self._cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(self._owner, 3))
        self.addresses: list[str] = self.do("cluster_bootstraps").decode().split(",")

    def do(self, function: str, *arguments: object) -> Any:
        """Call the function `rd_kafka_mock_<function>` on this cluster."""
        return getattr(self._library, f"rd_kafka_mock_{function}")(self._cluster, *arguments)

    @contextmanager
    def refusing(self, api: int, code: int) -> Iterator[None]:
        """Make the brokers themselves answer requests of this API with this error code."""
        self.do("push_request_errors_array", api, ctypes.c_size_t(500), (ctypes.c_int * 500)(*[code] * 500))
        yield
        self.do("clear_request_errors", api)

    def direct_clients(self) -> list[Any]:
        """Return the connections of this process that bypass the proxy."""
        connections = psutil.Process().net_connections("tcp")
        return [
            connection
            for connection in connections
            if connection.raddr and f"127.0.0.1:{connection.raddr.port}" in self.addresses
        ]

    def close(self) -> None:
        self.do("cluster_destroy")
        self._library.rd_kafka_destroy(self._owner)


@pytest.fixture
def brokers() -> Iterator[MockKafkaCluster]:
    """Provide a cluster with the topics `orders` and `clicks`, of one partition each."""
    cluster = MockKafkaCluster()
    for topic in (b"orders", b"clicks"):
        cluster.do("topic_create", topic, 1, 3)
        cluster.do("partition_set_leader", topic, 0, 1)
    cluster.do("group_initial_rebalance_delay_ms", 0)
    yield cluster
    cluster.close()


@contextmanager
def kafka_consumer(proxy: Proxy, **options: object) -> Iterator[confluent_kafka.Consumer]:
    """Open a consumer that reads through the proxy, from the earliest offset."""
    defaults = {
        "group.id": "shop",
        "auto.offset.reset": "earliest",
        "fetch.error.backoff.ms": 10,
        **KAFKA_CLIENT_OPTIONS,
    }
    consumer = confluent_kafka.Consumer({"bootstrap.servers": proxy.address, **defaults, **options})
    try:
        yield consumer
    finally:
        consumer.close()


def consume_values(consumer: confluent_kafka.Consumer, count: int) -> list[bytes]:
    """Return the values of the next `count` messages, or of fewer after 30 seconds."""
    return [message.value() for message in consumer.consume(count, 30)]
