"""Tests of per-operation statistics for database commands and queries.

Each operation counts once, with the duration and outcome that its client saw, and its name contains no values.
"""

import random
from collections import Counter

import pytest

from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.sql_names import statement_name
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.wire.http1 import parse_request, path_of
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


def operation_counts(bucket: TrafficBucket) -> dict[str, tuple[int, int]]:
    return {operation.name: (operation.requests, operation.failed) for operation in bucket.operations}


def feed_in_chunks(driver: EngineDriver, direction: int, data: bytes, rng: random.Random) -> None:
    while data:
        size = rng.choice([1, 5, 100, 5000])
        driver.data(direction, data[:size])
        data = data[size:]


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ("UPDATE orders SET state = 'paid' WHERE id = 7", "update orders"),
        ('select "a", extract(year from at), a = 1 FROM "shop"."Orders" o join b', "select shop.orders"),
        ("/* it's 7 */ -- from here\n insert into orders(id) values ($1)", "insert orders"),
        ("with new as (select * from a) delete from only events_20260101", "delete events_N"),
        ("WITH a AS (SELECT 'it''s )', $x$'$x$ FROM \"b\" WHERE c = 'd') UPDATE orders SET e = 1", "update orders"),
        ("with a as (select '\\') delete from secret') select 1", "other"),
        ("select * from (select 1 from a) b", "select"),
        ("select 1; select 2 from a", "select"),
        ("SET password = 'x'", "set"),
        ("hunter2", "other"),
        ("", "other"),
    ],
)
def test_a_statement_is_named_by_its_verb_and_table(statement: str, name: str) -> None:
    assert statement_name(statement.encode()) == name


@pytest.mark.parametrize(
    ("statement", "mysql", "name"),
    [
        ("select $$ from secret $$", True, "select"),
        ("with a as (select $b$) delete from secret $b$) select 1", True, "other"),
        ("select 1 as `paid from secret account` from `shop`.`orders`", True, "select shop.orders"),
        ("select 1 as `)`, (select 1 from secret) from orders", True, "select orders"),
        ("select @from secret", True, "select"),
        ('select 1 as "paid from secret account" from orders', False, "select orders"),
        ('with "a delete from secret b" as (select 1) select * from orders', False, "select orders"),
    ],
)
def test_no_word_of_an_alias_or_a_dollar_quoted_string_gets_into_a_name(statement: str, mysql: bool, name: str) -> None:
    assert statement_name(statement.encode(), mysql=mysql) == name


@pytest.mark.parametrize("target", ["/?a=/secret", "http://shop?a=/secret", "http://shop/?a=http://b/secret"])
def test_no_part_of_a_query_gets_into_a_path(target: str) -> None:
    assert path_of(parse_request(f"GET {target} HTTP/1.1\r\n\r\n".encode())) == "/"


@pytest.mark.parametrize("dialect", ["postgresql", "mysql"])
def test_no_value_gets_into_a_name(dialect: str) -> None:
    rng = random.Random(1)
    words = ["select", "from", "update", "insert into", "with", "call", "(", ")", "=", ",", "a", "$1", "4711"]
    values = ["'from secret'", "'\\' from secret'", "'''secret'", "/* from secret */", "-- from secret\n"]
    values += ['"from secret"', "# from secret\n"] if dialect == "mysql" else ["$$ from secret $$", "$a$secret$a$"]
    if dialect == "mysql":
        values += ["--'\n from secret'", "/*! '*/ from secret' */", "`/*` '*/ from secret'"]
    else:
        values += ["/* /* */ from secret */", "--\r'\n from secret'", "\"/*\" '*/ from secret'"]
    for _ in range(3000):
        statement = " ".join(rng.choice(rng.choice([words, words, values])) for _ in range(rng.randint(1, 7)))
        name = statement_name(statement.encode(), mysql=dialect == "mysql")
        assert "secret" not in name, statement
        assert "4711" not in name, statement
        assert "secret" not in statement_name(f"with {statement}".encode(), mysql=dialect == "mysql"), statement


@pytest.mark.parametrize("seed", range(10))
def test_commands_of_redis_count_as_their_client_saw_them(seed: int) -> None:
    rng = random.Random(seed)
    driver = EngineDriver()
    server = FakeRedisServer()
    names = []
    for _ in range(30):
        driver.set_faults(*rng.choice([[], [fault("redis_error", seed=seed, probability=0.5)]]))
        batch = [rng.choice(["GET", "SET", "INCR"]) for _ in range(rng.randint(1, 3))]
        batch = ["MULTI", *batch, "EXEC"] if rng.random() < 0.3 else batch
        names += batch
        feed_in_chunks(driver, UPSTREAM, b"".join(redis_command(name, "secret") for name in batch), rng)
        while answer := server.answer(driver.sent[UPSTREAM]):
            feed_in_chunks(driver, DOWNSTREAM, answer, rng)
    replies = zip(names, split_redis_replies(driver.sent[DOWNSTREAM]), strict=True)
    failed = Counter(name for name, reply in replies if reply.startswith(b"-"))
    assert operation_counts(driver.cell()) == {name: (count, failed[name]) for name, count in Counter(names).items()}


@pytest.mark.parametrize("seed", range(10))
def test_queries_of_postgresql_count_as_their_client_saw_them(seed: int) -> None:
    rng = random.Random(seed)
    driver = EngineDriver()
    server = FakePostgresqlServer()
    names = []
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    for number in range(30):
        driver.set_faults(*rng.choice([[], [fault("postgresql_error", seed=seed, probability=0.5)]]))
        data = b""
        for _ in range(rng.randint(1, 3)):
            # The fake server does not know VACUUM.
            names.append(rng.choice(["insert orders", "insert stock", "vacuum"]))
            text = names[-1].replace(" ", " into ").encode() + b" values (%d)\0" % number
            prepared = postgresql_message(b"P", b"s\0" + text + b"\0\0") + postgresql_message(b"B", b"\0s\0" + bytes(6))
            data += rng.choice(
                [
                    postgresql_message(b"Q", text),
                    prepared + postgresql_message(b"E", bytes(5)) + postgresql_message(b"S"),
                ]
            )
        feed_in_chunks(driver, UPSTREAM, data, rng)
        feed_in_chunks(driver, DOWNSTREAM, server.answer(driver.sent[UPSTREAM]), rng)
    outcomes = [kind for kind, _ in split_postgresql_messages(driver.sent[DOWNSTREAM]) if kind in b"CE"]
    failed = Counter(name for name, outcome in zip(names, outcomes, strict=True) if outcome == b"E")
    expected = {name: (count, failed[name]) for name, count in Counter(names).items()}
    assert operation_counts(driver.cell()) == {"connect": (1, 0), **expected}


def test_queries_of_mysql() -> None:
    driver = mysql_connection()
    driver.set_faults(fault("mysql_error", error="disk_full"))
    for text, reply in ((b"select * from `orders`", bytes(7)), (b"select * from lost", b"\xff"), (b"update a", b"")):
        driver.client(mysql_packet(0, b"\3" + text))
        if reply:
            driver.service(mysql_packet(1, reply))
    assert operation_counts(driver.cell()) == {"select orders": (1, 0), "select lost": (1, 1), "update a": (1, 1)}


def test_duration_includes_the_fault_delay_and_a_missing_response_is_a_failure() -> None:
    driver = EngineDriver([fault("latency", latencyMs=200, jitterMs=0)])
    for _ in range(3):
        driver.client(redis_command("GET", "a"))
        driver.advance(0.05)
        driver.service(b"$-1\r\n")
    driver.advance(1)
    driver.client(redis_command("SET", "a", "b"))
    driver.engine.on_abort()
    bucket = driver.cell()
    assert operation_counts(bucket) == {"GET": (3, 0), "SET": (1, 1)}
    latencies = bucket.operations[0].latencies
    assert [latencies.quantile(0), latencies.quantile(1)] == pytest.approx([250, 250], rel=0.02)


def test_an_endless_pipeline_is_counted_in_bounded_memory() -> None:
    driver = EngineDriver()
    count = 3 * limits.MAX_PIPELINED_REQUESTS
    driver.client(redis_command("INCR", "a") * count)
    driver.service(b":1\r\n" * count)
    assert operation_counts(driver.cell()) == {"INCR": (count, 0)}


def test_names_are_bounded_and_idle_ones_are_evicted() -> None:
    aggregator = TrafficAggregator()
    for number in range(3 * limits.MAX_OPERATION_NAMES):
        aggregator.counters_for("db").record_operation(f"alter t{number}", 0.1, failed=False)
    bucket = TrafficBucket.decode(aggregator.close_second(0, {}).encode())
    assert (len(bucket.operations), operation_counts(bucket)["other"]) == (
        limits.MAX_OPERATION_NAMES + 1,
        (2 * limits.MAX_OPERATION_NAMES, 0),
    )
    for second, is_tracked in ((1, False), (1 + int(limits.EVENT_NAME_IDLE_TIMEOUT), True)):
        aggregator.counters_for("db").record_operation("select orders", 0.1, failed=False)
        aggregator.close_second(second, {})
        assert ("select orders" in [operation.name for operation in aggregator.traffic.operations]) is is_tracked
