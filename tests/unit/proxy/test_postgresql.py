"""Errors of PostgreSQL by events: a client sees them in its own statements only, and never how they are made."""

from __future__ import annotations

import random

import pytest

from raftchaos import limits
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from tests.support.protocols.postgresql_wire import (
    READY_FOR_QUERY,
    STARTUP_MESSAGE,
    FakePostgresqlServer,
    postgresql_message,
    split_postgresql_messages,
)
from tests.support.proxy.engine_driver import EngineDriver, fault


@pytest.mark.parametrize("seed", range(60))
def test_each_statement_is_done_or_refused(seed: int) -> None:
    """However the bytes are cut, and whenever a fault begins and ends."""
    chance = random.Random(seed)
    driver = EngineDriver()
    server = FakePostgresqlServer()
    driver.client(STARTUP_MESSAGE)
    driver.service(postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY)
    greeting = len(driver.sent[DOWNSTREAM])
    on = False
    asked = []
    for number in range(50):
        if chance.random() < 0.2:
            on = not on
            driver.set_faults(*([fault("postgresql_error", seed=seed, probability=0.7)] if on else []))
        text = b"%s %d" % (chance.choice([b"select", b"insert"]), number)
        asked.append(text)
        if chance.random() < 0.5:
            data = postgresql_message(b"Q", text + b"\0")
        else:
            parse = postgresql_message(b"P", b"s\0" + text + b"\0\0\0")
            data = (
                parse
                + postgresql_message(b"B", b"\0s\0" + bytes(6))
                + postgresql_message(b"E", bytes(5))
                + postgresql_message(b"S")
            )
        while data:
            size = chance.choice([1, 6, 100])
            driver.client(data[:size])
            data = data[size:]
        said = server.answer(driver.sent[UPSTREAM])
        while said:
            size = chance.choice([1, 6, 100, 1000])
            driver.service(said[:size])
            said = said[size:]
    found = split_postgresql_messages(driver.sent[DOWNSTREAM][greeting:])
    ends = [body for kind, body in found if kind in (b"C", b"E")]
    assert len(ends) == len(asked)
    assert driver.over is None
    assert b"raftchaos" not in driver.sent[DOWNSTREAM]
    for text, end in zip(asked, ends, strict=True):
        if b"C25006" in end:
            assert text.startswith(b"insert")
            assert b"cannot execute INSERT in a read-only transaction" in end
            assert text not in server.done
        else:
            assert end == text + b"\0"
            assert text in server.done


def test_a_session_without_work_ends_when_its_server_does() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error", error="admin_shutdown"))
    assert b"C57P01\0Mterminating connection" in driver.sent[DOWNSTREAM]
    assert driver.shut[DOWNSTREAM]


def test_only_what_a_matcher_names_is_refused() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    match = {"query": ["update orders*", "select pg_sleep*"]}
    driver.set_faults(fault("postgresql_error", error="deadlock_detected", match=match))
    for text, refused in {
        "UPDATE /* by cart */ orders\n SET a = 1": True,
        "update carts set a = 1": False,
        "select pg_sleep(1)": True,
        "rollback": False,
    }.items():
        before = len(driver.sent[UPSTREAM])
        driver.client(postgresql_message(b"Q", text.encode() + b"\0"))
        assert (b"raftchaos_fault" in driver.sent[UPSTREAM][before:]) == refused, text


def test_a_server_that_answers_nothing_does_not_fill_the_memory_with_its_errors() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error"))
    driver.client(postgresql_message(b"Q", b"insert\0") * (limits.MAX_PIPELINED_REQUESTS + 5))
    assert driver.sent[UPSTREAM].count(b"raftchaos_fault") == limits.MAX_PIPELINED_REQUESTS


def test_a_comment_that_is_longer_than_what_is_read_is_no_statement() -> None:
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(fault("postgresql_error"))
    driver.client(postgresql_message(b"Q", b"select 1 /* for update " + b"/* " * 2000 + b"*/\0"))
    assert b"raftchaos_fault" not in driver.sent[UPSTREAM]


def test_what_is_encrypted_passes_as_it_is() -> None:
    driver = EngineDriver([fault("postgresql_error")])
    driver.client((8).to_bytes(4, "big") + b"\x04\xd2\x16\x2f")
    driver.service(b"S")
    driver.client(b"\x16\x03\x01" + b"q" * 100)
    assert driver.sent[UPSTREAM].endswith(b"q" * 100)
    assert driver.over is None


@pytest.mark.parametrize("seed", range(40))
def test_no_bytes_do_harm(seed: int) -> None:
    """They are relayed, or end the connection if an error of ours is due."""
    chance = random.Random(seed)
    words = [
        READY_FOR_QUERY,
        b"Q",
        b"\0\0\0\5",
        b"\xff" * 4,
        b"E\0\0\0\x10",
        b"B",
        b"insert 1\0",
        b"\0",
        postgresql_message(b"Q", b"insert\0"),
        postgresql_message(b"P", b"\0show transaction_read_only\0"),
        postgresql_message(b"P"),
        postgresql_message(b"B"),
        postgresql_message(b"S"),
    ]
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    for _ in range(200):
        if driver.over is not None:
            break
        if chance.random() < 0.1:
            driver.set_faults(*([fault("postgresql_error")] if chance.random() < 0.5 else []))
        data = b"".join(chance.choices(words, k=chance.randint(1, 9)))
        (driver.client if chance.random() < 0.5 else driver.service)(data)
    assert driver.over in (None, Reset, Close)


def test_other_faults_act_on_what_comes_together() -> None:
    """A delay is drawn for each burst, and not for each row in it."""
    slow = fault("latency", latencyMs=100)
    driver = EngineDriver()
    driver.client(STARTUP_MESSAGE)
    driver.service(READY_FOR_QUERY)
    driver.set_faults(slow)
    driver.service(postgresql_message(b"D", b"row") * 50 + READY_FOR_QUERY)
    driver.advance(0.2)
    assert slow.effect.report()["bursts"] == 1
    assert driver.sent[DOWNSTREAM].count(b"row") == 50
