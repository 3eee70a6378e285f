"""Tests of injected MySQL errors: each command gets one response, in any chunking and whenever a fault starts."""

import random

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.results.coverage import MissCause
from tests.support.protocols.mysql_wire import CLIENT_PROTOCOL_41, MYSQL_GREETING, mysql_connection, mysql_packet
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.sweeps import sweep

READ_ONLY = b"The MariaDB server is running with the --read-only option"


def split_packets(data: bytes) -> list[tuple[int, bytes]]:
    packets = []
    offset = 0
    while offset + 4 <= len(data):
        size = 4 + int.from_bytes(data[offset : offset + 3], "little")
        packets.append((data[offset + 3], data[offset + 4 : offset + size]))
        offset += size
    return packets


@pytest.mark.parametrize("seed", sweep(range(40), quick=range(10)))
def test_each_statement_is_executed_or_refused(seed: int) -> None:
    rng = random.Random(seed)
    driver = mysql_connection()
    is_active = False
    prepared = 0
    for number in range(60):
        if rng.random() < 0.2:
            is_active = not is_active
            driver.set_faults(*([fault("mysql_error", seed=seed, probability=0.7)] if is_active else []))
        text = b"%s %d" % (rng.choice([b"select", b"insert"]), number)
        commands = [b"\x03" + text]
        if rng.random() < 0.4:
            prepared += 1
            commands = [b"\x16" + text, b"\x17" + prepared.to_bytes(4, "little") + bytes(5)]
        for command in commands:
            sent = len(driver.sent[UPSTREAM])
            received = len(driver.sent[DOWNSTREAM])
            data = mysql_packet(0, command)
            while data:
                size = rng.choice([1, 5, 100])
                driver.client(data[:size])
                data = data[size:]
            if driver.sent[UPSTREAM][sent:]:
                assert split_packets(driver.sent[UPSTREAM][sent:]) == [(0, command)]
                is_prepared = command[0] == 0x16
                response = b"\0" + prepared.to_bytes(4, "little") + bytes(7) if is_prepared else bytes(7)
                driver.service(mysql_packet(1, response))
            [(sequence_id, payload)] = split_packets(driver.sent[DOWNSTREAM][received:])
            assert sequence_id == 1
            if payload[:1] == b"\xff":
                assert is_active
                assert READ_ONLY in payload
                assert text.startswith(b"insert")
    assert driver.over is None


def test_a_deadlock_undoes_the_transaction() -> None:
    driver = mysql_connection()
    driver.set_faults(fault("mysql_error", error="deadlock"))
    before = len(driver.sent[UPSTREAM])
    driver.client(mysql_packet(0, b"\x03update a set b = 1"))
    assert split_packets(driver.sent[UPSTREAM][before:]) == [(0, b"\x03ROLLBACK")]
    driver.service(mysql_packet(1, bytes(7)))
    assert b"#40001Deadlock found" in split_packets(driver.sent[DOWNSTREAM])[-1][1]


@pytest.mark.parametrize("attributes", [b"\0\1", b"\3\1\2\1\xfe\0\1a\xfe\0\1b\x08\0\1c\2id" + bytes(8)])
def test_query_attributes_are_skipped_and_sent(attributes: bytes) -> None:
    driver = mysql_connection(capabilities=1 << 27)
    driver.set_faults(fault("mysql_error", error="deadlock"))
    driver.client(mysql_packet(0, b"\3" + attributes + b"update a set b = 1"))
    assert driver.sent[UPSTREAM].endswith(mysql_packet(0, b"\3\0\1ROLLBACK"))


def test_an_unknown_capability_is_a_miss() -> None:
    driver = mysql_connection("mysql_error", capabilities=1 << 29)
    assert driver.faults[0].effect.report()[MissCause.UNKNOWN_BYTES] == 1


@pytest.mark.parametrize("size", [1, 7, 100])
def test_a_login_is_refused_after_fast_authentication(size: int) -> None:
    driver = EngineDriver([fault("mysql_error", error="too_many_connections")])
    driver.service(mysql_packet(0, MYSQL_GREETING))
    driver.client(mysql_packet(1, CLIENT_PROTOCOL_41.to_bytes(4, "little") + b"shop"))
    response = mysql_packet(2, b"\1\3") + mysql_packet(3, bytes(7))
    for offset in range(0, len(response), size):
        driver.service(response[offset : offset + size])
    assert split_packets(driver.sent[DOWNSTREAM])[1:] == [(2, b"\1\3"), (3, b"\xff\x10\x04#08004Too many connections")]


def test_pipelined_commands_get_their_responses_in_order() -> None:
    driver = mysql_connection("mysql_error")
    greeting_length = len(driver.sent[DOWNSTREAM])
    driver.client(b"".join(mysql_packet(0, b"\3" + sql) for sql in (b"select 1", b"delete from a", b"select 2")))
    eof = b"\xfe\0\0\2\0"
    result = [(1, b"\1"), (2, b"\3def"), (3, eof), (4, b"\0"), (5, eof)]
    driver.service(b"".join(mysql_packet(*packet) for packet in [(1, bytes(7)), *result] * 2))
    packets = split_packets(driver.sent[DOWNSTREAM][greeting_length:])
    assert packets[:5] == packets[6:] == result
    assert READ_ONLY in packets[5][1]


def test_encrypted_traffic_passes_unchanged() -> None:
    driver = mysql_connection("mysql_error", capabilities=0x800)
    driver.client(b"\x16\x03\x01" + b"q" * 100)
    assert driver.sent[UPSTREAM].endswith(b"q" * 100)
    assert driver.over is None


@pytest.mark.parametrize("seed", range(30))
def test_arbitrary_bytes_do_not_crash_the_engine(seed: int) -> None:
    rng = random.Random(seed)
    fragments = [
        mysql_packet(0, b"\x03insert"),
        mysql_packet(0, b"\x16insert"),
        mysql_packet(1, bytes(9)),
        b"\xff\xff\xff",
        b"\0",
        b"\x17",
    ]
    driver = mysql_connection()
    for _ in range(200):
        if driver.over is not None:
            break
        if rng.random() < 0.1:
            driver.set_faults(*([fault("mysql_error")] if rng.random() < 0.5 else []))
        data = b"".join(rng.choices(fragments, k=rng.randint(1, 9)))
        (driver.client if rng.random() < 0.5 else driver.service)(data)
    assert driver.over in (None, Reset, Close)


def execute(statement_id: int) -> bytes:
    return mysql_packet(0, b"\x17" + statement_id.to_bytes(4, "little") + bytes(5))


def prepare_ok(statement_id: int) -> bytes:
    return mysql_packet(1, b"\0" + statement_id.to_bytes(4, "little") + bytes(7))


@pytest.mark.parametrize("row_count", [0, 252, 300])
def test_a_connection_that_has_pipelined_gets_a_later_fault(row_count: int) -> None:
    """The responses arrive in one read. With 252 rows, the first response ends with the sequence ID 0."""
    driver = mysql_connection()
    commands = [b"\3select 1", b"\x0e", b"\x16delete from a", b"\x16select 2", b"\3do 1"]
    driver.client(b"".join(mysql_packet(0, command) for command in commands))
    eof = b"\xfe\0\0\2\0"
    payloads = [b"\1", b"\3def", eof, *[b"\0"] * row_count, eof]
    result = b"".join(mysql_packet(number % 256, payload) for number, payload in enumerate(payloads, 1))
    ok = mysql_packet(1, bytes(7))
    driver.service(result + ok + prepare_ok(7) + prepare_ok(8) + ok)
    driver.set_faults(fault("mysql_error", error="lock_wait_timeout"))
    driver.client(execute(7))
    assert b"Lock wait timeout" in driver.sent[DOWNSTREAM]
    driver.client(execute(8))
    assert driver.sent[UPSTREAM].endswith(execute(8))


def test_a_prepared_statement_that_is_in_use_is_not_forgotten() -> None:
    driver = mysql_connection()
    for statement_id in range(1, 1_100):
        driver.client(mysql_packet(0, b"\x16delete from a"))
        driver.service(prepare_ok(statement_id))
        driver.client(execute(1))
        driver.service(mysql_packet(1, bytes(7)))
    driver.set_faults(fault("mysql_error", error="lock_wait_timeout"))
    driver.client(execute(1))
    assert b"Lock wait timeout" in driver.sent[DOWNSTREAM]
