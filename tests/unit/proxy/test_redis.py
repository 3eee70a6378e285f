"""Errors of Redis by events: each command gets its own answer, however the bytes are cut and whenever a fault comes."""

from __future__ import annotations

import random

import pytest

from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Reset
from tests.support.protocols.redis_wire import FakeRedisServer, redis_command, split_redis_replies
from tests.support.proxy.engine_driver import EngineDriver, fault

READONLY = b"-READONLY You can't write against a read only replica.\r\n"


@pytest.mark.parametrize("seed", range(60))
def test_each_command_gets_its_own_answer(seed: int) -> None:
    """In any pipeline and transaction, whenever a fault begins and ends. What was refused has not been done."""
    chance = random.Random(seed)
    driver = EngineDriver()
    server = FakeRedisServer()
    on = False
    wanted = 0
    refused = 0
    names: list[str] = []
    for number in range(60):
        if chance.random() < 0.15:
            on = not on
            driver.set_faults(*([fault("redis_error", seed=seed, probability=0.6)] if on else []))
        batch = [("GET", f"k{number}"), ("SET", f"k{number}", f"v{number}" * chance.choice([1, 400]))]
        if chance.random() < 0.3:
            batch = [("MULTI",), *batch, ("EXEC",)]
        data = b"".join(redis_command(*words) for words in batch)
        wanted += len(batch)
        names += [words[0] for words in batch]
        while data:
            size = chance.choice([1, 7, 100, 5000])
            driver.client(data[:size])
            data = data[size:]
            if chance.random() < 0.5:
                _let_answer(driver, server, chance)
    driver.set_faults()
    _let_answer(driver, server, chance)
    found = split_redis_replies(driver.sent[DOWNSTREAM])
    assert len(found) == wanted
    assert driver.over is None
    spoilt = False
    for name, answer in zip(names, found, strict=True):
        is_refused = answer.startswith(b"-READONLY")
        refused += is_refused
        assert not is_refused or name == "SET", "only what a replica refuses"
        if name == "MULTI":
            spoilt = False
        spoilt = spoilt or is_refused
        if name == "EXEC":
            assert answer.startswith(b"-EXECABORT" if spoilt else b"*2"), answer
        elif not is_refused:
            assert answer in (b"+OK", b"+QUEUED") or answer[:1] in (b"k", b"v"), answer
    sent = driver.sent[UPSTREAM]
    assert sent.count(b"\r\nSET\r\n") == names.count("SET") - refused


def _let_answer(driver: EngineDriver, server: FakeRedisServer, chance: random.Random) -> None:
    data = server.answer(driver.sent[UPSTREAM])
    while data:
        size = chance.choice([1, 9, 300])
        driver.service(data[:size])
        data = data[size:]


def test_only_what_a_matcher_names_is_refused() -> None:
    driver = EngineDriver([fault("redis_error", error="loading", match={"command": "get", "key": "cart:*"})])
    driver.client(redis_command("GET", "cart:1") + redis_command("GET", "user:1") + redis_command("SET", "cart:1", "x"))
    assert driver.sent[UPSTREAM] == redis_command("GET", "user:1") + redis_command("SET", "cart:1", "x")
    assert driver.sent[DOWNSTREAM] == b"-LOADING Redis is loading the dataset in memory\r\n"


def test_a_server_that_loads_says_so() -> None:
    """Clients ask for it when they connect, and wait."""
    driver = EngineDriver([fault("redis_error", error="loading")])
    driver.client(redis_command("INFO") + redis_command("INFO"))
    driver.service(b"$24\r\n# Persistence\r\nloading:0\r\n" * 2)
    assert driver.sent[DOWNSTREAM] == b"$24\r\n# Persistence\r\nloading:1\r\n" * 2


def test_what_a_client_types() -> None:
    driver = EngineDriver([fault("redis_error")])
    driver.client(redis_command("PING"))
    driver.client(b"INCR a\r\n")
    assert driver.sent[DOWNSTREAM] == b""
    driver.service(b"+PONG\r\n")
    assert driver.sent[DOWNSTREAM] == b"+PONG\r\n" + READONLY


def test_a_large_value_is_not_held() -> None:
    driver = EngineDriver([fault("redis_error", match={"command": "get"})])
    driver.client(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$10000000\r\n" + b"x" * 1000)
    assert driver.sent[UPSTREAM].endswith(b"x" * 1000)


def test_messages_of_subscribers_pass_as_they_are() -> None:
    driver = EngineDriver()
    driver.client(redis_command("PING"))
    driver.service(b"+PONG\r\n")
    driver.set_faults(fault("redis_error"))
    driver.client(redis_command("SUBSCRIBE", "news") + redis_command("SET", "a", "b"))
    assert driver.sent[UPSTREAM].endswith(redis_command("SUBSCRIBE", "news") + redis_command("SET", "a", "b"))
    driver.service(b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
    assert driver.over is None


@pytest.mark.parametrize("seed", range(40))
def test_no_bytes_do_harm(seed: int) -> None:
    """They are relayed, or end the connection if an answer of ours is due."""
    chance = random.Random(seed)
    words = [b"*", b"$", b"3", b"\r\n", b"GET", b"-1", b"99999999", b"?", b"%2", b">1", b"\x00", b"SET"]
    words += [*map(redis_command, ("INFO", "ROLE", "MULTI", "EXEC", "INCR")), b"+OK\r\n", b"=5\r\n"]
    driver = EngineDriver()
    driver.client(b"*1\r\n$4\r\nPING\r\n")
    sent = 0
    for _ in range(200):
        if driver.over is not None:
            break
        if chance.random() < 0.1:
            driver.set_faults(*([fault("redis_error")] if chance.random() < 0.5 else []))
        data = b"".join(chance.choices(words, k=chance.randint(1, 9)))
        sent += len(data)
        (driver.client if chance.random() < 0.5 else driver.service)(data)
    assert driver.over in (None, Reset)
