"""Tests of injected Kafka errors, decoded by a third-party library.

Each request gets its own response, whenever a fault starts or ends.
"""

import random
from typing import Any, get_args

import pytest
from kafka import errors as known

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.proxy.catalog.kafka_error import KafkaErrorName
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.faults.kafka_error import KafkaError
from raftchaos.proxy.measurement.counters import STATUS_STRIDE
from tests.support.protocols.chunking import random_chunks
from tests.support.protocols.kafka_wire import (
    MESSAGE_CLASSES,
    answer,
    by_topic,
    decode_frame,
    error_codes,
    frames,
    request,
    versions,
)
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.sweeps import sweep

TOPIC_APIS = ("Produce", "Fetch", "ListOffsets", "OffsetCommit", "Metadata")
GROUP_APIS = ("FindCoordinator", "JoinGroup", "SyncGroup", "Heartbeat", "OffsetFetch")
API_NAMES = {kinds[0].API_KEY: name for name, kinds in MESSAGE_CLASSES.items()}


class Connection:
    """A connection to a broker that serves every request and has already announced its topic names."""

    def __init__(self) -> None:
        self.driver = EngineDriver()
        self.broker_requests: list[dict[str, Any]] = []
        self.call("ApiVersions", 3)
        self.call("Metadata", 12)

    def broker_responses(self) -> bytes:
        """Return the broker's responses to the complete requests that it has received since the last call."""
        responses = b""
        for frame in list(frames(self.driver.sent[UPSTREAM])):
            self.driver.sent[UPSTREAM] = self.driver.sent[UPSTREAM][len(frame) :]
            kind = API_NAMES[frame[5]]
            version = frame[7]
            self.broker_requests.append(decoded := decode_frame(MESSAGE_CLASSES[kind][0], version, frame))
            if decoded.get("acks") != 0:
                responses += answer(kind, version, decoded["number"], only=list(by_topic(decoded)))
        return responses

    def call(self, kind: str, version: int, **values: Any) -> dict[str, Any]:
        """Send a request and return the decoded response that the client gets."""
        self.broker_requests = []
        self.driver.sent[DOWNSTREAM] = b""
        self.driver.client(request(kind, version, **values))
        if responses := self.broker_responses():
            self.driver.service(responses)
        received = self.driver.sent[DOWNSTREAM]
        self.driver.sent[DOWNSTREAM] = b""
        return decode_frame(MESSAGE_CLASSES[kind][1], version, received)


@pytest.mark.parametrize("kind", TOPIC_APIS)
@pytest.mark.parametrize("topic", ["ord*", "*"])
def test_only_the_topics_that_match_are_refused(kind: str, topic: str) -> None:
    """This holds in all versions, including those with topic IDs. Only the other topics reach the broker."""
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", error="topic_authorization_failed", match={"topic": topic}))
    for version in versions(kind):
        codes = {name: error_codes(fields) for name, fields in by_topic(connection.call(kind, version)).items()}
        assert codes == {"orders": {29}, "clicks": {29} if topic == "*" else set()}, version
        if kind != "Metadata":
            assert [list(by_topic(decoded)) for decoded in connection.broker_requests] == [["clicks"]] * (topic != "*")


@pytest.mark.parametrize("kind", GROUP_APIS)
def test_only_the_groups_that_match_are_refused(kind: str) -> None:
    connection = Connection()
    for group, expected in (("sh*", {15}), ("other", set())):
        connection.driver.set_faults(fault("kafka_error", error="coordinator_not_available", match={"group": group}))
        for version in versions(kind):
            assert (error_codes(connection.call(kind, version)), bool(connection.broker_requests)) == (
                expected,
                not expected,
            ), version


@pytest.mark.parametrize("error", sorted(set(get_args(KafkaErrorName)) - {"throttle"}))
def test_each_error_has_the_number_that_kafka_gives_it(error: str) -> None:
    kafka_fault = fault("kafka_error", error=error.upper())
    assert isinstance(kafka_fault, KafkaError)
    legacy_names = {
        "not_leader_or_follower": "NOT_LEADER_FOR_PARTITION",
        "message_too_large": "MESSAGE_SIZE_TOO_LARGE",
        "unknown_server_error": "UNKNOWN",
    }
    assert known.for_code(kafka_fault.error_code).message in (error.upper(), legacy_names.get(error))


def test_an_unknown_error_is_refused_with_the_nearest() -> None:
    with pytest.raises((InvalidDocument, ValueError), match="not_leader_or_follower"):
        fault("kafka_error", error="not_leader_for_follower")


def test_a_partition_without_a_leader_has_none_anywhere() -> None:
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", error="leader_not_available"))
    partitions = by_topic(connection.call("Metadata", 12))["orders"]["partitions"]
    assert {(partition["error_code"], partition["leader_id"]) for partition in partitions} == {(5, -1)}
    assert error_codes(connection.call("Produce", 9)) == error_codes(connection.call("Fetch", 16)) == {6}
    assert error_codes(connection.call("Heartbeat", 4)) == set()


def test_reading_pauses_before_queued_errors_exhaust_memory() -> None:
    """The errors queue behind the response to an earlier request, which the broker may never send."""
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", error="not_coordinator"))
    connection.driver.client(request("ApiVersions", 3))
    large = request("Heartbeat", 4, group_id="g" * 30_000)
    for _ in range(limits.PROXY_BUFFER_BYTES // len(large) + 1):
        assert not connection.driver.paused[UPSTREAM]
        connection.driver.client(large)
    assert connection.driver.paused[UPSTREAM]
    connection.driver.service(connection.broker_responses())
    assert not connection.driver.paused[UPSTREAM]


def test_records_that_time_out_are_written() -> None:
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", error="request_timed_out", match={"topic": "orders"}))
    for version in versions("Produce"):
        topics = by_topic(connection.call("Produce", version))
        assert (
            error_codes(topics["orders"]),
            error_codes(topics["clicks"]),
            len(by_topic(connection.broker_requests[0])),
        ) == ({7}, set(), 2)


def test_a_fetch_session_is_invalidated() -> None:
    """The requests of a fetch session do not name the partitions that should fail."""
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", match={"topic": "orders"}))
    assert error_codes(connection.call("Fetch", 16, session_id=5, session_epoch=9, only=[])) == {70}
    connection.call("Fetch", 16, session_epoch=0, only=["clicks"])
    assert connection.broker_requests[0]["session_epoch"] == -1


def test_requests_of_a_throttled_client_are_delayed_for_the_throttle_time() -> None:
    """The end of the fault also ends the throttling."""
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error", error="throttle", throttleMs=2000))
    assert connection.call("Produce", 9)["throttle_time_ms"] == 2000
    connection.driver.client(request("Fetch", 16))
    connection.driver.advance(1.9)
    assert not connection.broker_responses()
    connection.driver.advance(0.2)
    connection.driver.service(connection.broker_responses())
    assert decode_frame(MESSAGE_CLASSES["Fetch"][1], 16, connection.driver.sent[DOWNSTREAM])["throttle_time_ms"] == 2000
    connection.driver.client(request("Heartbeat", 4))
    assert not connection.broker_responses()
    connection.driver.set_faults()
    assert connection.broker_responses()


def test_a_producer_that_wants_no_answer_loses_its_connection() -> None:
    connection = Connection()
    connection.driver.set_faults(fault("kafka_error"))
    connection.driver.client(request("Produce", 9, acks=0))
    assert (connection.driver.sent, connection.driver.shut) == ([b"", b""], [True, True])


def test_unparsable_requests_pass_and_are_counted() -> None:
    connection = Connection()
    kafka_fault = fault("kafka_error")
    connection.driver.set_faults(kafka_fault)
    newer = bytearray(request("Produce", 13))
    newer[7] = 40
    requests = bytes(newer) + request("Produce", 9, records=bytes(2**20))
    for offset in range(0, len(requests), 2**18):
        connection.driver.client(requests[offset : offset + 2**18])
    assert connection.driver.sent[UPSTREAM] == requests
    assert kafka_fault.effect.report() == {"affected": 0, "unparsed_kafka": 2}


@pytest.mark.parametrize("kind", ["Produce", "Fetch"])
def test_requests_are_counted_by_name_with_their_errors(kind: str) -> None:
    """Errors of brokers and injected errors both count."""
    connection = Connection()
    for version in versions(kind):
        for error, only in ((0, ["orders"]), (7, ["orders"]), (0, ["orders", "clicks"])):
            connection.driver.client(request(kind, version))
            offsets = dict.fromkeys(("high_watermark", "last_stable_offset", "log_start_offset"), -1 if error else 9)
            connection.driver.service(answer(kind, version, error_code=error, only=only, **offsets))
    connection.driver.sent[UPSTREAM] = b""
    connection.driver.set_faults(fault("kafka_error"))
    connection.call(kind, 9)
    outcomes = connection.driver.stats.current_second.operations[kind]
    statuses = sorted({key // STATUS_STRIDE for key in outcomes})
    count = len(versions(kind))
    assert [sum(n for key, n in outcomes.items() if key // STATUS_STRIDE == status) for status in statuses] == [
        2 * count,
        count + 1,
    ]


@pytest.mark.parametrize("seed", sweep(range(15), quick=range(3)))
def test_each_request_gets_its_own_answer(seed: int) -> None:
    """This holds in any pipeline, whenever faults start and end. Refused requests do not reach the broker."""
    rng = random.Random(seed)
    connection = Connection()
    driver = connection.driver
    requests = []
    responses = b""
    connection.broker_requests.clear()

    def maybe_change_faults() -> None:
        if rng.random() < 0.04:
            candidates = [
                fault("kafka_error", seed, probability=0.6, match={"topic": rng.choice(("orders", "*"))}),
                fault("kafka_error", seed, error="leader_not_available", match={"topic": "clicks"}),
                fault("kafka_error", seed, error="not_coordinator", probability=0.5),
            ]
            driver.set_faults(*rng.sample(candidates, rng.randint(0, 3)))

    for number in range(25):
        kind = rng.choice(TOPIC_APIS + GROUP_APIS)
        requests.append((kind, rng.choice(versions(kind))))
        for piece in random_chunks(request(*requests[-1], number), rng):
            driver.client(piece)
            maybe_change_faults()
        responses += connection.broker_responses()
        size = len(responses) if number == 24 else rng.randint(0, len(responses))
        for piece in random_chunks(responses[:size], rng):
            driver.service(piece)
            maybe_change_faults()
        responses = responses[size:]
    response_frames = list(frames(driver.sent[DOWNSTREAM]))
    forwarded_topics = {decoded["number"]: set(by_topic(decoded)) for decoded in connection.broker_requests}
    for number, ((kind, version), frame) in enumerate(zip(requests, response_frames, strict=True)):
        response = decode_frame(MESSAGE_CLASSES[kind][1], version, frame)
        assert response["number"] == number
        if kind in GROUP_APIS:
            assert bool(error_codes(response)) == (number not in forwarded_topics)
        elif kind != "Metadata":
            assert set(by_topic(response)) == {"orders", "clicks"}
            assert {
                name for name, topic in by_topic(response).items() if not error_codes(topic)
            } == forwarded_topics.get(number, set())


@pytest.mark.parametrize("seed", range(11))
def test_damaged_bytes_break_nothing(seed: int) -> None:
    """Without a fault every byte arrives."""
    rng = random.Random(seed)
    kind = sorted(MESSAGE_CLASSES)[seed % len(MESSAGE_CLASSES)]
    version = rng.choice(versions(kind))
    hello = (request("ApiVersions", 3), answer("ApiVersions", 3))
    messages = request(kind, version), answer(kind, version)
    faults = [fault("kafka_error", error=error, probability=0.5) for error in get_args(KafkaErrorName)]
    for _ in range(40):
        driver = EngineDriver(rng.sample(faults, rng.choice((0, 3))))
        damaged = [bytearray(message * 2) for message in messages]
        for data in rng.choices(damaged, k=3):
            offset = rng.randrange(min(len(data), rng.choice((60, 4000))))
            data[offset : offset + 1] = rng.choice((b"", b"\0", b"\xff", b"\xff" * 9, b"\x7f\xff\xff\xff"))
        driver.client(hello[0])
        driver.service(hello[1])
        for direction in (UPSTREAM, DOWNSTREAM):
            for piece in random_chunks(bytes(damaged[direction]), rng):
                driver.data(direction, piece)
        assert driver.faults or driver.sent == [hello[0] + damaged[0], hello[1] + damaged[1]]
