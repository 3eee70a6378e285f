"""Real clients of Kafka behind proxies. The brokers are the three that librdkafka has for tests: their leaders can be
moved, and they can be told to give errors themselves."""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import aiokafka
import confluent_kafka
import psutil
import pytest
from aiokafka.errors import KafkaError

from raftchaos.testing.chaos import Chaos, Proxy
from tests.system.harness import wait_until
from tests.unit.proxy.engine_driver import fault
from tests.unit.proxy.proxy_world import spare_ports

PRODUCE, FETCH, OFFSET_COMMIT = 0, 1, 8
QUIET = {"log_level": 0, "retry.backoff.ms": 10, "retry.backoff.max.ms": 50}


class Brokers:
    """Three, in threads of this process."""

    def __init__(self) -> None:
        (file,) = Path(confluent_kafka.__file__).parent.with_suffix(".libs").glob("librdkafka*")
        self._library = library = ctypes.CDLL(str(file))
        library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
        library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        self._owner = ctypes.c_void_p(library.rd_kafka_new(0, None, None, 0))
        self._cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(self._owner, 3))
        self.addresses: list[str] = self.do("cluster_bootstraps").decode().split(",")

    def do(self, what: str, *arguments: object) -> Any:
        """Call rd_kafka_mock_WHAT."""
        return getattr(self._library, f"rd_kafka_mock_{what}")(self._cluster, *arguments)

    @contextmanager
    def refusing(self, api: int, code: int) -> Iterator[None]:
        """They answer so themselves."""
        self.do("push_request_errors_array", api, ctypes.c_size_t(500), (ctypes.c_int * 500)(*[code] * 500))
        yield
        self.do("clear_request_errors", api)

    def direct_clients(self) -> list[Any]:
        """The connections of this process that lead straight to a broker."""
        found = psutil.Process().net_connections("tcp")
        return [one for one in found if one.raddr and f"127.0.0.1:{one.raddr.port}" in self.addresses]

    def close(self) -> None:
        self.do("cluster_destroy")
        self._library.rd_kafka_destroy(self._owner)


@pytest.fixture
def brokers() -> Iterator[Brokers]:
    made = Brokers()
    for topic in (b"orders", b"clicks"):
        made.do("topic_create", topic, 1, 3)
        made.do("partition_set_leader", topic, 0, 1)
    made.do("group_initial_rebalance_delay_ms", 0)
    yield made
    made.close()


@pytest.fixture
def proxy(raftchaos: Chaos, brokers: Brokers) -> Iterator[Proxy]:
    with raftchaos.proxy("kafka", brokers.addresses[0], cluster=spare_ports(4)[0]) as made:
        yield made


def sent(producer: confluent_kafka.Producer, value: bytes, topic: str = "orders", seconds: float = 30) -> str:
    """The name of the error with which a message ends within this time; "" if it is written."""
    ends: list[Any] = []
    producer.produce(topic, value, on_delivery=lambda error, _: ends.append(error))
    if producer.flush(seconds):
        producer.purge()
        producer.flush(0)
        return "it is tried again and again"
    return ends[0].name() if ends[0] else ""


@contextmanager
def consuming(proxy: Proxy, **options: object) -> Iterator[confluent_kafka.Consumer]:
    usual = {"group.id": "shop", "auto.offset.reset": "earliest", "fetch.error.backoff.ms": 10, **QUIET}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": proxy.address, **usual, **options})
    try:
        yield consumer
    finally:
        consumer.close()


def values(consumer: confluent_kafka.Consumer, count: int) -> list[bytes]:
    return [message.value() for message in consumer.consume(count, 30)]


async def test_no_client_leaves_the_proxies(raftchaos: Chaos, brokers: Brokers, proxy: Proxy) -> None:
    """While leaders and coordinators move: answers to Produce and Fetch then name the new leader's address."""
    producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, **QUIET})
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=proxy.address) as other:
        with consuming(proxy) as consumer:
            consumer.subscribe(["orders"])
            for broker in (1, 2, 3):
                brokers.do("partition_set_leader", b"orders", 0, broker)
                brokers.do("coordinator_set", b"group", b"shop", broker)
                assert sent(producer, b"one") == ""
                await other.send_and_wait("orders", b"other")
                assert values(consumer, 2) == [b"one", b"other"]
                assert brokers.direct_clients() == []
    listed = await asyncio.to_thread(raftchaos.ask, lambda peer: peer.proxies())
    assert [one.upstream for one in listed if one.part_of == proxy.name] == [*brokers.addresses, ""]
    assert not any(one.problems for one in listed)


def both_ways(brokers: Brokers, proxy: Proxy, api: int, error: str, **more: Any) -> list[AbstractContextManager[Any]]:
    """The true error, and the fault."""
    code = fault("kafka_error", error=error).code  # type: ignore[attr-defined]
    return [brokers.refusing(api, code), proxy.kafka_error(error=error, **more)]


OF_PRODUCERS = (
    "not_leader_or_follower request_timed_out not_enough_replicas not_enough_replicas_after_append kafka_storage_error "
    "unknown_server_error corrupt_message invalid_record message_too_large record_list_too_large unknown_producer_id "
    "out_of_order_sequence_number invalid_producer_epoch topic_authorization_failed"
)


ENDLESS = ("not_leader_or_follower", "kafka_storage_error")


def test_producers_report_what_they_do_for_the_true_error(brokers: Brokers, proxy: Proxy) -> None:
    def confluent(refusing: AbstractContextManager[Any]) -> str:
        producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, "retries": 0, "linger.ms": 0, **QUIET})
        assert sent(producer, b"before") == ""
        with refusing:
            return sent(producer, b"refused", seconds=0.5 if error in ENDLESS else 30)

    for error in OF_PRODUCERS.split():
        true, injected = map(confluent, both_ways(brokers, proxy, PRODUCE, error, match={"api": "produce"}))
        assert injected == true != "", error


def test_aiokafka_reports_what_it_does_for_the_true_error(brokers: Brokers, proxy: Proxy) -> None:
    async def ended() -> type:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=proxy.address, request_timeout_ms=1500) as producer:
            with pytest.raises(KafkaError) as raised:
                await producer.send_and_wait("orders", b"refused")
        return raised.type

    for error in ("message_too_large", "not_enough_replicas", "invalid_record"):
        found = []
        for refusing in both_ways(brokers, proxy, PRODUCE, error):
            with refusing:
                found.append(asyncio.run(ended()))
        assert found[0] is found[1], error


def test_consumers_report_what_they_do_for_the_true_error(brokers: Brokers, proxy: Proxy) -> None:
    def commits(consumer: confluent_kafka.Consumer) -> str:
        with pytest.raises(confluent_kafka.KafkaException) as raised:
            consumer.commit(offsets=[confluent_kafka.TopicPartition("orders", 0, 1)], asynchronous=False)
        return str(raised.value.args[0].name())

    def fetches(consumer: confluent_kafka.Consumer) -> str:
        consumer.assign([confluent_kafka.TopicPartition("orders", 0, 0)])
        return str(consumer.poll(30).error().name())

    cases: list[tuple[int, str, Callable[[confluent_kafka.Consumer], str], str]] = [
        (FETCH, "fetch", fetches, "offset_out_of_range topic_authorization_failed unknown_server_error"),
        (OFFSET_COMMIT, "offset_commit", commits, "illegal_generation unknown_member_id rebalance_in_progress"),
        (OFFSET_COMMIT, "offset_commit", commits, "not_coordinator coordinator_not_available"),
        (OFFSET_COMMIT, "offset_commit", commits, "coordinator_load_in_progress group_authorization_failed"),
    ]
    for key, api, outcome, errors in cases:
        for error in errors.split():
            found = []
            for refusing in both_ways(brokers, proxy, key, error, match={"api": api}):
                with refusing, consuming(proxy, **{"auto.offset.reset": "error"}) as consumer:
                    found.append(outcome(consumer))
            assert found[0] == found[1], error


def test_a_timeout_writes_twice_and_a_missing_leader_loses_nothing(proxy: Proxy) -> None:
    """The faults begin on open connections, during a long poll. Other topics are served meanwhile."""
    producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, "retries": 1, **QUIET})
    patient = confluent_kafka.Producer({"bootstrap.servers": proxy.address, **QUIET})
    with consuming(proxy) as consumer:
        consumer.subscribe(["orders", "clicks"])
        assert sent(producer, b"first") == sent(patient, b"second") == ""
        assert values(consumer, 2) == [b"first", b"second"]
        with proxy.kafka_error(error="request_timed_out"):
            assert sent(producer, b"twice") == "REQUEST_TIMED_OUT"
        assert values(consumer, 2) == [b"twice"] * 2
        with proxy.kafka_error(error="leader_not_available", match={"topic": "orders"}) as active:
            patient.produce("orders", b"late")
            wait_until(lambda: active.touched >= 3, 30, "clients are refused")
            assert sent(producer, b"click", "clicks") == ""
            assert values(consumer, 1) == [b"click"]
            assert patient.flush(0) == 1
        assert patient.flush(30) == 0
        assert values(consumer, 1) == [b"late"]


def test_a_throttled_producer_is_told_and_slowed(proxy: Proxy) -> None:
    told: list[float] = []
    options = {"bootstrap.servers": proxy.address, "throttle_cb": lambda event: told.append(event.throttle_time)}
    producer, moments = confluent_kafka.Producer({**options, **QUIET}), []
    with proxy.kafka_error(error="throttle", throttle_ms=400):
        for _ in range(3):
            moments.append(time.monotonic())
            assert sent(producer, b"slow") == ""
    assert time.monotonic() - moments[0] >= 0.8
    assert set(told) == {0.4}
