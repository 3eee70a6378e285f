"""Tests of real Kafka clients behind proxies.

The brokers are three of librdkafka's mock brokers, whose leaders can be moved and which can return errors themselves.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any

import aiokafka
import confluent_kafka
import pytest
from aiokafka.errors import KafkaError

from raftchaos.testing.chaos import Chaos, Proxy
from tests.support.processes.cluster_driver import wait_until
from tests.support.proxy.engine_driver import fault
from tests.support.proxy.process_driver import spare_ports
from tests.support.services.kafka_cluster import (
    KAFKA_CLIENT_OPTIONS,
    MockKafkaCluster,
    brokers,
    consume_values,
    kafka_consumer,
)

__all__ = ["brokers"]  # a fixture

PRODUCE = 0
FETCH = 1
OFFSET_COMMIT = 8


@pytest.fixture
def proxy(raftchaos: Chaos, brokers: MockKafkaCluster) -> Iterator[Proxy]:
    with raftchaos.proxy("kafka", brokers.addresses[0], cluster=spare_ports(4)[0]) as kafka_proxy:
        yield kafka_proxy


def send(producer: confluent_kafka.Producer, value: bytes, topic: str = "orders", seconds: float = 30) -> str:
    """Send a message, and return the name of its error, or "" if it is written within `seconds`."""
    delivery_errors: list[Any] = []
    producer.produce(topic, value, on_delivery=lambda error, _: delivery_errors.append(error))
    if producer.flush(seconds):
        producer.purge()
        producer.flush(0)
        return "it is tried again and again"
    return delivery_errors[0].name() if delivery_errors[0] else ""


async def test_no_client_bypasses_the_proxies(raftchaos: Chaos, brokers: MockKafkaCluster, proxy: Proxy) -> None:
    """Leaders and coordinators move, so responses to Produce and Fetch contain the new leader's address."""
    producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, **KAFKA_CLIENT_OPTIONS})
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=proxy.address) as other:
        with kafka_consumer(proxy) as consumer:
            consumer.subscribe(["orders"])
            for broker in (1, 2, 3):
                brokers.do("partition_set_leader", b"orders", 0, broker)
                brokers.do("coordinator_set", b"group", b"shop", broker)
                assert send(producer, b"one") == ""
                await other.send_and_wait("orders", b"other")
                assert consume_values(consumer, 2) == [b"one", b"other"]
                assert brokers.direct_clients() == []
    proxies = await asyncio.to_thread(raftchaos.call_api, lambda peer: peer.proxies())
    assert [entry.upstream for entry in proxies if entry.part_of == proxy.name] == [*brokers.addresses, ""]
    assert not any(entry.problems for entry in proxies)


def real_and_injected(
    brokers: MockKafkaCluster, proxy: Proxy, api: int, error: str, **parameters: Any
) -> list[AbstractContextManager[Any]]:
    """Return two context managers: one makes the brokers return the error, and the other injects it."""
    code = fault("kafka_error", error=error).error_code  # type: ignore[attr-defined]
    return [brokers.refusing(api, code), proxy.kafka_error(error=error, **parameters)]


PRODUCER_ERRORS = (
    "not_leader_or_follower request_timed_out not_enough_replicas not_enough_replicas_after_append kafka_storage_error "
    "unknown_server_error corrupt_message invalid_record message_too_large record_list_too_large unknown_producer_id "
    "out_of_order_sequence_number invalid_producer_epoch topic_authorization_failed"
)


RETRIED_FOREVER = ("not_leader_or_follower", "kafka_storage_error")


def test_producers_report_an_injected_error_like_the_real_one(brokers: MockKafkaCluster, proxy: Proxy) -> None:
    def confluent(refusing: AbstractContextManager[Any]) -> str:
        producer = confluent_kafka.Producer(
            {"bootstrap.servers": proxy.address, "retries": 0, "linger.ms": 0, **KAFKA_CLIENT_OPTIONS}
        )
        assert send(producer, b"before") == ""
        with refusing:
            return send(producer, b"refused", seconds=0.5 if error in RETRIED_FOREVER else 30)

    for error in PRODUCER_ERRORS.split():
        real, injected = map(confluent, real_and_injected(brokers, proxy, PRODUCE, error, match={"api": "produce"}))
        assert injected == real != "", error


def test_aiokafka_reports_an_injected_error_like_the_real_one(brokers: MockKafkaCluster, proxy: Proxy) -> None:
    async def error_type() -> type:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=proxy.address, request_timeout_ms=1500) as producer:
            with pytest.raises(KafkaError) as raised:
                await producer.send_and_wait("orders", b"refused")
        return raised.type

    for error in ("message_too_large", "not_enough_replicas", "invalid_record"):
        outcomes = []
        for refusing in real_and_injected(brokers, proxy, PRODUCE, error):
            with refusing:
                outcomes.append(asyncio.run(error_type()))
        assert outcomes[0] is outcomes[1], error


def test_consumers_report_an_injected_error_like_the_real_one(brokers: MockKafkaCluster, proxy: Proxy) -> None:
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
            outcomes = []
            for refusing in real_and_injected(brokers, proxy, key, error, match={"api": api}):
                with refusing, kafka_consumer(proxy, **{"auto.offset.reset": "error"}) as consumer:
                    outcomes.append(outcome(consumer))
            assert outcomes[0] == outcomes[1], error


def test_a_timeout_writes_twice_and_a_missing_leader_loses_nothing(proxy: Proxy) -> None:
    """The faults begin on open connections, during a long poll. Other topics are served meanwhile."""
    producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, "retries": 1, **KAFKA_CLIENT_OPTIONS})
    retrying = confluent_kafka.Producer({"bootstrap.servers": proxy.address, **KAFKA_CLIENT_OPTIONS})
    with kafka_consumer(proxy) as consumer:
        consumer.subscribe(["orders", "clicks"])
        assert send(producer, b"first") == send(retrying, b"second") == ""
        assert consume_values(consumer, 2) == [b"first", b"second"]
        with proxy.kafka_error(error="request_timed_out"):
            assert send(producer, b"twice") == "REQUEST_TIMED_OUT"
        assert consume_values(consumer, 2) == [b"twice"] * 2
        with proxy.kafka_error(error="leader_not_available", match={"topic": "orders"}) as active:
            retrying.produce("orders", b"late")
            wait_until(lambda: active.affected >= 3, 30, "clients are refused")
            assert send(producer, b"click", "clicks") == ""
            assert consume_values(consumer, 1) == [b"click"]
            assert retrying.flush(0) == 1
        assert retrying.flush(30) == 0
        assert consume_values(consumer, 1) == [b"late"]


def test_a_throttled_producer_is_notified_and_slowed(proxy: Proxy) -> None:
    throttle_times: list[float] = []
    options = {
        "bootstrap.servers": proxy.address,
        "throttle_cb": lambda event: throttle_times.append(event.throttle_time),
    }
    producer = confluent_kafka.Producer({**options, **KAFKA_CLIENT_OPTIONS})
    send_times = []
    with proxy.kafka_error(error="throttle", throttle_ms=400):
        for _ in range(3):
            send_times.append(time.monotonic())
            assert send(producer, b"slow") == ""
    assert time.monotonic() - send_times[0] >= 0.8
    # librdkafka also reports a time of 0 if an unthrottled response, such as Metadata, follows a throttled one.
    assert set(throttle_times) - {0.0} == {0.4}
