"""Tests of what the trace says about the content of SQL statements."""

import random
import struct
import time

import msgspec
import pytest

from raftchaos.common import limits
from raftchaos.proxy.calls.writes import NULL, number_value, text_value
from raftchaos.proxy.protocols.mysql import parameters as mysql_parameters
from raftchaos.proxy.protocols.mysql.codec import CLIENT_QUERY_ATTRIBUTES
from raftchaos.proxy.protocols.postgres.parameters import read_parameters
from raftchaos.proxy.results.calls import ValueKind
from raftchaos.scan.proxies.recorder import CallRecorder
from raftchaos.scan.proxies.trial_host import MAX_CALLS_PER_REPLY
from tests.support.proxy.changes import change_of, digests, record, summary
from tests.support.proxy.conversations import MYSQL, MYSQL_OK, POSTGRESQL, execute, mysql_packet, prepare

POSTGRESQL_WRITES = {
    """INSERT /* a='b' */ INTO "s"."T" ("a", b, c, d) VALUES ('1.00'::numeric(4, 2), E'it\\'s', now(), DEFAULT)""": (
        "insert s.t a:number b:constant c:computed d:computed"
    ),
    "insert into t values (-1, '{}'::jsonb, ARRAY[1, 2]), (2, null, null) on conflict do nothing returning id": (
        "insert t #1:number #2:document #3:document"
    ),
    "insert into t (a) select a from u for update": "insert t",
    "insert into t default values": "insert t",
    "insert into t as o (k, n) values (1, 2) on conflict (k) do update set n = o.n + excluded.n, m = EXCLUDED.n": (
        "upsert t n:increment m:number"
    ),
    "insert into t (n) values (1) on conflict (n) do update set n = excluded.n + 1": "upsert t n:computed",
    'UPDATE "t" SET "n" = ("t"."n" +  -1), m = COALESCE(m, 0) - 1, o = 2 + o, p = p - (-1.5)::float8': (
        "update t n:decrement m:decrement o:increment p:increment"
    ),
    "update t set a = a + 0, b = c + 1, c = 1 - c, d = d + 1 * e, e = u.e + 1, f = 1::int * 2 from u": (
        "update t a:computed b:computed c:computed d:computed e:computed f:computed"
    ),
    "update t set a = a + interval '1', b = '2020-01-01'::timestamp with time zone, c = cast(1 as int)": (
        "update t a:computed b:time c:number"
    ),
    "update t set a = $x$, secret = 1$x$, b = 'c:\\', c = (select 1 as d) -- , secret = 2": (
        "update t a:constant b:constant c:computed"
    ),
    "update t set a = 1 /* /* */ , secret = 2 */": None,
    "with old as (select 1) delete from only t where id in (table old);": "delete t",
    "with old as (delete from u) delete from t": None,
    "insert into t (a) overriding system value values (1)": "insert t a:number",
    "update t set (a, b) = (1, 'x'), c[1] = 2 * 2": "update t a:number b:constant c:computed",
    "copy t (a) from stdin": "insert t",
    "select * from t for update of t": None,
}
MYSQL_WRITES = {
    """INSERT IGNORE INTO `t` (`a`, b, c) VALUES ('it\\'s', "a'b", 1.5e0) # x""": (
        "insert t a:constant b:constant c:number"
    ),
    "insert t set a = _binary'x'": "insert t a:constant",
    "insert into t (n) values (1) on duplicate key update n = n + values(n)": "upsert t n:increment",
    "insert into t (n) values (1) as new on duplicate key update n = new.n": "upsert t n:number",
    "replace into t values (1)": "upsert t #1:number",
    "update `t` set `t`.`n` = ifnull(`t`.`n`, 0) - 1 order by a, b limit 1": "update t n:decrement",
    "update t join u using (id) set u.n = 1": "update u n:number",
    "update t join u using (id) set t.n = 1, u.n = 1": None,
    "delete a from t a join u": "delete t",
    "update low_priority ignore t set a = N'x', b = 0x1f, c = x'1f'": "update t a:constant b:constant c:constant",
    "/*!40101 insert into t values (1) */": "insert t #1:number",
}


@pytest.mark.parametrize(("sql", "expected"), [*POSTGRESQL_WRITES.items(), *MYSQL_WRITES.items()])
def test_the_change_of_a_statement(sql: str, expected: str | None) -> None:
    assert summary(record(sql, mysql=sql in MYSQL_WRITES)) == expected


@pytest.mark.parametrize("is_prepared", [False, True])
def test_long_statements(is_prepared: bool) -> None:
    for sql, expected in [
        (f"update t set a = '{'x' * 9000}', n = 1", "update t a:constant n:number"),
        (f"update t set a = '{'x' * 200_000}', n = 1", "update t a:constant n:number"),
        (f"insert into t values ('{'x' * 300_000}')", None),
    ]:
        assert summary(record(sql, is_prepared=is_prepared)) == expected
    assert record(f"select {'a_long_name, ' * 500} b from t for update", is_prepared=is_prepared).takes_lock


def test_equal_values_and_rows_have_equal_digests() -> None:
    first = record("""update t set a = 10, b = 'it''s' where ("t"."id" = 7)""")
    second = record("insert into t (id) values (7) on conflict (id) do update set c = '10.00'::numeric, d = E'it\\'s'")
    other = record("update t set a = 1, b = 'its' where id = 8")
    assert digests(first) == digests(second)
    assert set(digests(first)).isdisjoint(digests(other))
    assert change_of(first).row_digest == change_of(second).row_digest != change_of(other).row_digest
    assert not change_of(record("delete from t where id = $1")).row_digest


def test_locks() -> None:
    for sql in ("select 1 FOR NO KEY UPDATE", "LOCK t", "select pg_try_advisory_xact_lock(1)", "select get_lock('a')"):
        assert record(sql).takes_lock
    for sql in ("select 'for update' -- for update", "select pg_advisory_unlock(1)", "update t set lock = 1"):
        assert not record(sql).takes_lock


def test_the_kinds_of_texts() -> None:
    examples = {
        ValueKind.NUMBER: "0 -1.50 INV-0042 INV0042 2026-0042 0042",
        ValueKind.TIME: f"2020-01-01 2020-01-01T10:00:00Z 10:00:00 {time.time()} {time.time_ns() // 10**6}",
        ValueKind.CONSTANT: "paid abc123 ABC123 12e45 12345678-1234-1234-1234-123456789012 127.0.0.1",
    }
    for kind, texts in examples.items():
        assert [text for text in texts.split() if text_value(text.encode()).kind is not kind] == []


def test_binary_parameters_without_types() -> None:
    timestamp = int((time.time() - 946_684_800) * 1e6)
    values = [struct.pack("!i", -5), struct.pack("!q", timestamp), b"paid", struct.pack("!d", 1.5), bytes(16)]
    bind = struct.pack("!3H", 1, 1, len(values)) + b"".join(len(value).to_bytes(4) + value for value in values)
    parameters = read_parameters(bind, b"", len(values))
    assert [value.kind for value in parameters] == [ValueKind.NUMBER, ValueKind.TIME, *[ValueKind.CONSTANT] * 3]


@pytest.mark.parametrize(
    ("value", "item_count"),
    [
        ("'[]'", 0),
        ("""'{"a" : [1, null, {"b": -2.5e3}], "c": "x, \\"y\\": [z]"}'::jsonb""", 4),
        ("""'{red,"dark blue",NULL}'""", 3),
        ("ARRAY[1, 2]", 2),
        (f"'[{'1,' * 40_000}1]'", None),
        ("'red,blue'", None),
    ],
    ids=["empty", "JSON", "array", "constructor", "too long", "text"],
)
def test_the_items_of_a_document_are_counted_without_its_keys(value: str, item_count: int | None) -> None:
    (assignment,) = change_of(record(f"update t set a = {value}")).assignments
    assert assignment.item_count == item_count


@pytest.mark.parametrize(
    ("type_id", "is_binary", "data", "item_count"),
    [
        pytest.param(1007, False, b"{7,8}", 2, id="array"),
        pytest.param(1007, True, struct.pack("!9i", 1, 0, 23, 2, 1, 4, 7, 4, 8), 2, id="binary array"),
        pytest.param(1007, True, struct.pack("!3i", 0, 0, 23), 0, id="empty binary array"),
        pytest.param(3802, True, b'\1{"a": [7, 8]}', 2, id="binary jsonb"),
    ],
)
def test_the_items_of_a_parameter_are_counted(type_id: int, is_binary: bool, data: bytes, item_count: int) -> None:
    bind = struct.pack("!3HI", 1, is_binary, 1, len(data)) + data
    (parameter,) = read_parameters(bind, struct.pack("!HI", 1, type_id), 1)
    assert (parameter.kind, parameter.item_count) == (ValueKind.DOCUMENT, item_count)


def test_mysql_remembers_types_from_before_the_recording() -> None:
    recorder = CallRecorder("p", b"key")
    driver = MYSQL.connect()
    start = b"\x17\1\0\0\0\0\1\0\0\0"
    values = struct.pack("<q", -3) + b"\4paid"
    driver.client(mysql_packet(b"\x16update t set n = n + ?, a = ?, b = ?"))
    driver.service(mysql_packet(b"\0\1" + bytes(10), 1))
    driver.client(mysql_packet(start + b"\2\1\x08\0\6\0\xfe\0" + values))
    driver.service(mysql_packet(MYSQL_OK, 1))
    driver.set_faults(recorder)
    driver.client(mysql_packet(start + b"\2\0" + values))
    assert recorder.take().calls[0].change == change_of(record("update t set n = n - 3, a = null, b = 'paid'"))
    with_names = start + b"\3\2\1\x08\0\0\6\0\0\xfe\0\0" + values
    parameters = mysql_parameters.read_parameters(with_names, b"", CLIENT_QUERY_ATTRIBUTES, 3)
    assert parameters == [number_value(-3), NULL, text_value(b"paid")]


def test_malformed_input_raises_nothing() -> None:
    generator = random.Random(0)
    statements = [sql.split() for sql in (*POSTGRESQL_WRITES, *MYSQL_WRITES)]
    for _ in range(1000):
        words = generator.choice(statements)[: generator.randint(1, 30)]
        words[generator.randrange(len(words))] = generator.choice(["", *generator.choice(statements)])
        record(" ".join(words), mysql=generator.choice([False, True]))
        data = bytes(generator.choices(b"\0\0\0\1\4\5\x7f\xff", k=generator.randrange(20)))
        types = struct.pack("!HI", 1, generator.choice([0, 16, 20, 700, 701, 1700, 2950, 3802]))
        read_parameters(struct.pack("!3HI", 1, 1, 1, len(data)) + data, types, 1)
        read_parameters(data, types, 2)
        mysql_parameters.read_parameters(b"\x17" + bytes(10) + b"\1" + data, b"", 0, 2)


def test_wide_writes_fit_into_a_control_frame() -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    columns = b", ".join(b"c%062d = 1" % number for number in range(50))
    driver.client(prepare(b"update t set " + columns) + execute() * MAX_CALLS_PER_REPLY)
    assert len(msgspec.json.encode(recorder.take(MAX_CALLS_PER_REPLY))) < limits.MAX_CONTROL_FRAME_BYTES
    assert recorder.has_more
