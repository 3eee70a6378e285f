"""Errors of Kafka by events: each request gets its own answer, as another library reads it, whenever a fault comes."""

from __future__ import annotations

import random
from typing import Any, get_args

import pytest
from kafka import errors as known

from raftchaos import limits
from raftchaos.errors import InvalidDocument
from raftchaos.model.faults.proxy.kafka_error import KafkaErrorName
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.faults.kafka_error import KafkaError
from raftchaos.proxy.stats.counters import STATUS_STRIDE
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

BY_TOPIC = ("Produce", "Fetch", "ListOffsets", "OffsetCommit", "Metadata")
OF_GROUPS = ("FindCoordinator", "JoinGroup", "SyncGroup", "Heartbeat", "OffsetFetch")
NAMES = {kinds[0].API_KEY: name for name, kinds in MESSAGE_CLASSES.items()}


class Connection:
    """To a broker that serves all that it is asked for, and has told the names of its topics."""

    def __init__(self) -> None:
        self.driver = EngineDriver()
        self.seen: list[dict[str, Any]] = []
        self.ask("ApiVersions", 3)
        self.ask("Metadata", 12)

    def answers(self) -> bytes:
        """To the whole requests that the broker has got since the last call."""
        said = b""
        for frame in list(frames(self.driver.sent[UPSTREAM])):
            self.driver.sent[UPSTREAM] = self.driver.sent[UPSTREAM][len(frame) :]
            kind = NAMES[frame[5]]
            version = frame[7]
            self.seen.append(asked := decode_frame(MESSAGE_CLASSES[kind][0], version, frame))
            if asked.get("acks") != 0:
                said += answer(kind, version, asked["number"], only=list(by_topic(asked)))
        return said

    def ask(self, kind: str, version: int, **values: Any) -> dict[str, Any]:
        """The answer that the client gets."""
        self.seen = []
        self.driver.sent[DOWNSTREAM] = b""
        self.driver.client(request(kind, version, **values))
        if said := self.answers():
            self.driver.service(said)
        got = self.driver.sent[DOWNSTREAM]
        self.driver.sent[DOWNSTREAM] = b""
        return decode_frame(MESSAGE_CLASSES[kind][1], version, got)


@pytest.mark.parametrize("kind", BY_TOPIC)
@pytest.mark.parametrize("topic", ["ord*", "*"])
def test_only_the_topics_that_match_are_refused(kind: str, topic: str) -> None:
    """In every version, also those that name a topic by its id. The broker is asked for the others alone."""
    one = Connection()
    one.driver.set_faults(fault("kafka_error", error="topic_authorization_failed", match={"topic": topic}))
    for version in versions(kind):
        got = {name: error_codes(found) for name, found in by_topic(one.ask(kind, version)).items()}
        assert got == {"orders": {29}, "clicks": {29} if topic == "*" else set()}, version
        if kind != "Metadata":
            assert [list(by_topic(asked)) for asked in one.seen] == [["clicks"]] * (topic != "*")


@pytest.mark.parametrize("kind", OF_GROUPS)
def test_only_the_groups_that_match_are_refused(kind: str) -> None:
    one = Connection()
    for group, wanted in (("sh*", {15}), ("other", set())):
        one.driver.set_faults(fault("kafka_error", error="coordinator_not_available", match={"group": group}))
        for version in versions(kind):
            assert (error_codes(one.ask(kind, version)), bool(one.seen)) == (wanted, not wanted), version


@pytest.mark.parametrize("error", sorted(set(get_args(KafkaErrorName)) - {"throttle"}))
def test_each_error_has_the_number_that_kafka_gives_it(error: str) -> None:
    made = fault("kafka_error", error=error.upper())
    assert isinstance(made, KafkaError)
    older = {
        "not_leader_or_follower": "NOT_LEADER_FOR_PARTITION",
        "message_too_large": "MESSAGE_SIZE_TOO_LARGE",
        "unknown_server_error": "UNKNOWN",
    }
    assert known.for_code(made.error_code).message in (error.upper(), older.get(error))


def test_an_unknown_error_is_refused_with_the_nearest() -> None:
    with pytest.raises((InvalidDocument, ValueError), match="not_leader_or_follower"):
        fault("kafka_error", error="not_leader_for_follower")


def test_a_partition_without_a_leader_has_none_anywhere() -> None:
    one = Connection()
    one.driver.set_faults(fault("kafka_error", error="leader_not_available"))
    partitions = by_topic(one.ask("Metadata", 12))["orders"]["partitions"]
    assert {(each["error_code"], each["leader_id"]) for each in partitions} == {(5, -1)}
    assert error_codes(one.ask("Produce", 9)) == error_codes(one.ask("Fetch", 16)) == {6}
    assert error_codes(one.ask("Heartbeat", 4)) == set()


def test_a_client_waits_before_the_errors_that_are_kept_for_it_fill_the_memory() -> None:
    """They wait for the answer to an earlier request, which a broker may never give."""
    one = Connection()
    one.driver.set_faults(fault("kafka_error", error="not_coordinator"))
    one.driver.client(request("ApiVersions", 3))
    large = request("Heartbeat", 4, group_id="g" * 30_000)
    for _ in range(limits.PROXY_BUFFER_BYTES // len(large) + 1):
        assert not one.driver.paused[UPSTREAM]
        one.driver.client(large)
    assert one.driver.paused[UPSTREAM]
    one.driver.service(one.answers())
    assert not one.driver.paused[UPSTREAM]


def test_records_that_time_out_are_written() -> None:
    one = Connection()
    one.driver.set_faults(fault("kafka_error", error="request_timed_out", match={"topic": "orders"}))
    for version in versions("Produce"):
        got = by_topic(one.ask("Produce", version))
        assert (error_codes(got["orders"]), error_codes(got["clicks"]), len(by_topic(one.seen[0]))) == ({7}, set(), 2)


def test_a_session_of_fetches_ends() -> None:
    """Its requests do not name the partitions that are to fail."""
    one = Connection()
    one.driver.set_faults(fault("kafka_error", match={"topic": "orders"}))
    assert error_codes(one.ask("Fetch", 16, session_id=5, session_epoch=9, only=[])) == {70}
    one.ask("Fetch", 16, session_epoch=0, only=["clicks"])
    assert one.seen[0]["session_epoch"] == -1


def test_a_throttled_client_is_not_heard_until_its_time_is_over() -> None:
    """Or until the fault is."""
    one = Connection()
    one.driver.set_faults(fault("kafka_error", error="throttle", throttleMs=2000))
    assert one.ask("Produce", 9)["throttle_time_ms"] == 2000
    one.driver.client(request("Fetch", 16))
    one.driver.advance(1.9)
    assert not one.answers()
    one.driver.advance(0.2)
    one.driver.service(one.answers())
    assert decode_frame(MESSAGE_CLASSES["Fetch"][1], 16, one.driver.sent[DOWNSTREAM])["throttle_time_ms"] == 2000
    one.driver.client(request("Heartbeat", 4))
    assert not one.answers()
    one.driver.set_faults()
    assert one.answers()


def test_a_producer_that_wants_no_answer_loses_its_connection() -> None:
    one = Connection()
    one.driver.set_faults(fault("kafka_error"))
    one.driver.client(request("Produce", 9, acks=0))
    assert (one.driver.sent, one.driver.shut) == ([b"", b""], [True, True])


def test_what_cannot_be_read_passes_and_is_counted() -> None:
    one = Connection()
    made = fault("kafka_error")
    one.driver.set_faults(made)
    newer = bytearray(request("Produce", 13))
    newer[7] = 40
    asked = bytes(newer) + request("Produce", 9, records=bytes(2**20))
    for at in range(0, len(asked), 2**18):
        one.driver.client(asked[at : at + 2**18])
    assert one.driver.sent[UPSTREAM] == asked
    assert made.effect.report() == {"touched": 0, "unfollowed_kafka": 2}


@pytest.mark.parametrize("kind", ["Produce", "Fetch"])
def test_requests_are_counted_by_name_with_their_errors(kind: str) -> None:
    """Those of brokers and those of faults."""
    one = Connection()
    for version in versions(kind):
        for error, only in ((0, ["orders"]), (7, ["orders"]), (0, ["orders", "clicks"])):
            one.driver.client(request(kind, version))
            offsets = dict.fromkeys(("high_watermark", "last_stable_offset", "log_start_offset"), -1 if error else 9)
            one.driver.service(answer(kind, version, error_code=error, only=only, **offsets))
    one.driver.sent[UPSTREAM] = b""
    one.driver.set_faults(fault("kafka_error"))
    one.ask(kind, 9)
    ends = one.driver.stats.current_second.operations[kind]
    statuses = sorted({key // STATUS_STRIDE for key in ends})
    count = len(versions(kind))
    assert [sum(n for key, n in ends.items() if key // STATUS_STRIDE == each) for each in statuses] == [
        2 * count,
        count + 1,
    ]


@pytest.mark.parametrize("seed", range(15))
def test_each_request_gets_its_own_answer(seed: int) -> None:
    """In any pipeline, whenever faults begin and end. What was refused has not reached the broker."""
    chance = random.Random(seed)
    one = Connection()
    driver = one.driver
    asked = []
    said = b""
    one.seen.clear()

    def sometimes() -> None:
        if chance.random() < 0.04:
            some = [
                fault("kafka_error", seed, probability=0.6, match={"topic": chance.choice(("orders", "*"))}),
                fault("kafka_error", seed, error="leader_not_available", match={"topic": "clicks"}),
                fault("kafka_error", seed, error="not_coordinator", probability=0.5),
            ]
            driver.set_faults(*chance.sample(some, chance.randint(0, 3)))

    for number in range(25):
        kind = chance.choice(BY_TOPIC + OF_GROUPS)
        asked.append((kind, chance.choice(versions(kind))))
        for piece in random_chunks(request(*asked[-1], number), chance):
            driver.client(piece)
            sometimes()
        said += one.answers()
        size = len(said) if number == 24 else chance.randint(0, len(said))
        for piece in random_chunks(said[:size], chance):
            driver.service(piece)
            sometimes()
        said = said[size:]
    got = list(frames(driver.sent[DOWNSTREAM]))
    seen = {each["number"]: set(by_topic(each)) for each in one.seen}
    for number, ((kind, version), frame) in enumerate(zip(asked, got, strict=True)):
        told = decode_frame(MESSAGE_CLASSES[kind][1], version, frame)
        assert told["number"] == number
        if kind in OF_GROUPS:
            assert bool(error_codes(told)) == (number not in seen)
        elif kind != "Metadata":
            assert set(by_topic(told)) == {"orders", "clicks"}
            assert {name for name, topic in by_topic(told).items() if not error_codes(topic)} == seen.get(number, set())


@pytest.mark.parametrize("seed", range(11))
def test_damaged_bytes_break_nothing(seed: int) -> None:
    """Without a fault every byte arrives."""
    chance = random.Random(seed)
    kind = sorted(MESSAGE_CLASSES)[seed % len(MESSAGE_CLASSES)]
    version = chance.choice(versions(kind))
    hello = (request("ApiVersions", 3), answer("ApiVersions", 3))
    true = request(kind, version), answer(kind, version)
    faults = [fault("kafka_error", error=error, probability=0.5) for error in get_args(KafkaErrorName)]
    for _ in range(40):
        driver = EngineDriver(chance.sample(faults, chance.choice((0, 3))))
        both = [bytearray(one * 2) for one in true]
        for data in chance.choices(both, k=3):
            at = chance.randrange(min(len(data), chance.choice((60, 4000))))
            data[at : at + 1] = chance.choice((b"", b"\0", b"\xff", b"\xff" * 9, b"\x7f\xff\xff\xff"))
        driver.client(hello[0])
        driver.service(hello[1])
        for direction in (UPSTREAM, DOWNSTREAM):
            for piece in random_chunks(bytes(both[direction]), chance):
                driver.data(direction, piece)
        assert driver.faults or driver.sent == [hello[0] + both[0], hello[1] + both[1]]
