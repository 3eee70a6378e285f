"""Commands and queries by name: each counts once, with the time and the end that its client saw, and shows no value."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from raftchaos import limits
from raftchaos.core.stats.traffic_bucket import TrafficBucket
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.sql_names import statement_name
from raftchaos.proxy.stats.aggregator import TrafficAggregator
from tests.support.protocols.mysql_wire import mysql_connection, mysql_packet
from tests.support.protocols.postgresql_wire import (
    READY_FOR_QUERY,
    STARTUP_MESSAGE,
    FakePostgresqlServer,
    postgresql_message,
    split_postgresql_messages,
)
from tests.support.protocols.redis_wire import FakeRedisServer, redis_command, split_redis_replies
from tests.support.proxy.engine_driver import EngineDriver, fault


def counted(cell: TrafficBucket) -> dict[str, tuple[int, int]]:
    return {one.name: (one.requests, one.failed) for one in cell.operations}


def in_pieces(driver: EngineDriver, direction: int, data: bytes, chance: random.Random) -> None:
    while data:
        size = chance.choice([1, 5, 100, 5000])
        driver.data(direction, data[:size])
        data = data[size:]


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ("UPDATE orders SET state = 'paid' WHERE id = 7", "update orders"),
        ('select "a", extract(year from at), a = 1 FROM "shop"."Orders" o join b', "select shop.orders"),
        ("/* it's 7 */ -- from here\n insert into orders(id) values ($1)", "insert orders"),
        ("with new as (select * from a) delete from only events_20260101", "delete events_N"),
        ("select * from (select 1 from a) b", "select"),
        ("select 1; select 2 from a", "select"),
        ("SET password = 'x'", "set"),
        ("hunter2", "other"),
        ("", "other"),
    ],
)
def test_a_statement_is_named_by_what_it_does_to_which_table(statement: str, name: str) -> None:
    assert statement_name(statement.encode()) == name


@pytest.mark.parametrize("dialect", ["postgresql", "mysql"])
def test_no_value_gets_into_a_name(dialect: str) -> None:
    chance = random.Random(1)
    words = ["select", "from", "update", "insert into", "with", "call", "(", ")", "=", ",", "a", "$1", "4711"]
    values = ["'from secret'", "'\\' from secret'", "'''secret'", "/* from secret */", "-- from secret\n"]
    values += ['"from secret"', "# from secret\n"] if dialect == "mysql" else ["$$ from secret $$", "$a$secret$a$"]
    for _ in range(3000):
        statement = " ".join(chance.choice(chance.choice([words, words, values])) for _ in range(chance.randint(1, 7)))
        name = statement_name(statement.encode(), mysql=dialect == "mysql")
        assert "secret" not in name, statement
        assert "4711" not in name, statement


@pytest.mark.parametrize("seed", range(10))
def test_commands_of_redis_count_as_their_client_saw_them(seed: int) -> None:
    chance = random.Random(seed)
    driver = EngineDriver()
    server = FakeRedisServer()
    names = []
    for _ in range(30):
        driver.set_faults(*chance.choice([[], [fault("redis_error", seed=seed, probability=0.5)]]))
        batch = [chance.choice(["GET", "SET", "INCR"]) for _ in range(chance.randint(1, 3))]
        batch = ["MULTI", *batch, "EXEC"] if chance.random() < 0.3 else batch
        names += batch
        in_pieces(driver, UPSTREAM, b"".join(redis_command(name, "secret") for name in batch), chance)
        in_pieces(driver, DOWNSTREAM, server.answer(driver.sent[UPSTREAM]), chance)
    answers = zip(names, split_redis_replies(driver.sent[DOWNSTREAM]), strict=True)
    failed = Counter(name for name, answer in answers if answer.startswith(b"-"))
    assert counted(driver.cell()) == {name: (count, failed[name]) for name, count in Counter(names).items()}


@pytest.mark.parametrize("seed", range(10))
def test_queries_of_postgresql_count_as_their_client_saw_them(seed: int) -> None:
    chance = random.Random(seed)
    driver = EngineDriver()
    server = FakePostgresqlServer()
    names = []
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    for number in range(30):
        driver.set_faults(*chance.choice([[], [fault("postgresql_error", seed=seed, probability=0.5)]]))
        data = b""
        for _ in range(chance.randint(1, 3)):
            names.append(chance.choice(["insert orders", "insert stock", "vacuum"]))  # its server knows no vacuum
            text = names[-1].replace(" ", " into ").encode() + b" values (%d)\0" % number
            prepared = postgresql_message(b"P", b"s\0" + text + b"\0\0") + postgresql_message(b"B", b"\0s\0" + bytes(6))
            data += chance.choice(
                [
                    postgresql_message(b"Q", text),
                    prepared + postgresql_message(b"E", bytes(5)) + postgresql_message(b"S"),
                ]
            )
        in_pieces(driver, UPSTREAM, data, chance)
        in_pieces(driver, DOWNSTREAM, server.answer(driver.sent[UPSTREAM]), chance)
    ends = [kind for kind, _ in split_postgresql_messages(driver.sent[DOWNSTREAM]) if kind in b"CE"]
    failed = Counter(name for name, end in zip(names, ends, strict=True) if end == b"E")
    expected = {name: (count, failed[name]) for name, count in Counter(names).items()}
    assert counted(driver.cell()) == {"connect": (1, 0), **expected}


def test_queries_of_mysql() -> None:
    driver = mysql_connection("mysql_error")
    for text, answer in ((b"select * from `orders`", b"\1"), (b"select * from lost", b"\xff"), (b"update a", b"")):
        driver.client(mysql_packet(0, b"\3" + text))
        if answer:
            driver.service(mysql_packet(1, answer))
    assert counted(driver.cell()) == {"select orders": (1, 0), "select lost": (1, 1), "update a": (1, 1)}


def test_the_delay_of_a_fault_is_part_of_the_time_and_no_answer_is_a_failure() -> None:
    driver = EngineDriver([fault("latency", latencyMs=200, jitterMs=0)])
    for _ in range(3):
        driver.client(redis_command("GET", "a"))
        driver.advance(0.05)
        driver.service(b"$-1\r\n")
    driver.advance(1)
    driver.client(redis_command("SET", "a", "b"))
    driver.engine.on_abort()
    cell = driver.cell()
    assert counted(cell) == {"GET": (3, 0), "SET": (1, 1)}
    latencies = cell.operations[0].latencies
    assert [latencies.quantile(0), latencies.quantile(1)] == pytest.approx([250, 250], rel=0.02)


def test_an_endless_pipeline_is_counted_in_bounded_memory() -> None:
    driver = EngineDriver()
    count = 3 * limits.MAX_PIPELINED_REQUESTS
    driver.client(redis_command("INCR", "a") * count)
    driver.service(b":1\r\n" * count)
    assert counted(driver.cell()) == {"INCR": (count, 0)}


def test_names_are_bounded_and_those_that_rest_make_room() -> None:
    folding = TrafficAggregator()
    for number in range(3 * limits.MAX_OPERATION_NAMES):
        folding.counters_for("db").record_operation(f"alter t{number}", 0.1, failed=False)
    cell = TrafficBucket.decode(folding.close_second(0, {}).encode())
    assert (len(cell.operations), counted(cell)["other"]) == (
        limits.MAX_OPERATION_NAMES + 1,
        (2 * limits.MAX_OPERATION_NAMES, 0),
    )
    for at, kept in ((1, False), (1 + int(limits.EVENT_NAME_IDLE_TIMEOUT), True)):
        folding.counters_for("db").record_operation("select orders", 0.1, failed=False)
        folding.close_second(at, {})
        assert ("select orders" in [one.name for one in folding.traffic.operations]) is kept
