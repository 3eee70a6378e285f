"""Measure the cost of tracking a Redis or Kafka exchange without faults, and of rewriting its addresses.

No sockets are involved, so these microseconds add to those of relaying the bytes.
"""

import time
from collections.abc import Callable

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.address_rewrite import AddressRewriter
from raftchaos.proxy.protocols.kafka import messages as kafka
from raftchaos.proxy.protocols.kafka.address_rewrite import KafkaAddressRewriter
from raftchaos.proxy.protocols.kafka.codec import FieldValues, encode_fields
from raftchaos.proxy.protocols.redis.address_rewrite import RedisAddressRewriter
from raftchaos.proxy.toxics.delay_queue import BufferBudget

_REPETITIONS = 5000
_OFFSETS = {"end": 9, "stable": 9, "start": 0}


def _kafka_exchange(
    api: kafka.Api, version: int, request_fields: FieldValues, response_fields: FieldValues
) -> tuple[bytes, bytes]:
    """Return an encoded Kafka request for one partition, and its response."""

    def topics(partition: FieldValues) -> FieldValues:
        return {"topics": [{"name": b"orders", "id": 7, "partitions": [partition]}], "acks": -1}

    head = api.key.to_bytes(2) + version.to_bytes(2) + b"\0\0\0\1\0\4shop\0"
    body = (
        head
        + encode_fields(api.request_schema, topics(request_fields), version, True)
        + b"\1\1" * (api is kafka.FETCH)
        + b"\0"
    )
    return len(body).to_bytes(4) + body, kafka.RequestHeader(api.key, version, 1, api, True).encode_response(
        topics(response_fields)
    )


EXCHANGES: dict[str, tuple[type[AddressRewriter], bytes, bytes]] = {
    "Redis, GET": (RedisAddressRewriter, b"*2\r\n$3\r\nGET\r\n$7\r\ncart:17\r\n", b"$100\r\n%s\r\n" % (b"x" * 100)),
    "Kafka, Produce of 1 kB": (
        KafkaAddressRewriter,
        *_kafka_exchange(kafka.PRODUCE, 10, {"records": b"x" * 1000}, {"offset": 7}),
    ),
    "Kafka, Fetch of 200 bytes": (
        KafkaAddressRewriter,
        *_kafka_exchange(kafka.FETCH, 16, {}, {**_OFFSETS, "records": bytes(200)}),
    ),
    "Kafka, Fetch of 10 kB": (
        KafkaAddressRewriter,
        *_kafka_exchange(kafka.FETCH, 16, {}, {**_OFFSETS, "records": bytes(10_000)}),
    ),
}


def microseconds(exchange: Callable[[], object]) -> float:
    """Return the CPU microseconds of one exchange."""
    started_at = time.process_time()
    for _ in range(_REPETITIONS):
        exchange()
    return round((time.process_time() - started_at) / _REPETITIONS * 1e6, 1)


def cost(rewriter_class: type[AddressRewriter], request: bytes, response: bytes) -> dict[str, float]:
    """Return the cost on any proxy, and the additional cost of the `cluster` option."""
    engine = Engine(ProxyCounters(), BufferBudget())
    rewriter = rewriter_class(lambda server: server, print)
    engine.on_open((), 1.0)
    return {
        "followed_us": microseconds(
            lambda: (engine.track(UPSTREAM, request, 1.0), engine.track(DOWNSTREAM, response, 1.01))
        ),
        "cluster_us": microseconds(lambda: (rewriter.on_client_data(request), rewriter.on_server_data(response))),
    }


def by_protocol(rounds: int) -> dict[str, list[dict[str, float]]]:
    """Return the figures of each round for each exchange."""
    return {name: [cost(*exchange) for _ in range(rounds)] for name, exchange in EXCHANGES.items()}
