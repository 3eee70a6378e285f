"""Tests of whole SQL queries as calls: their facts, several statements, pipelines, and the limits of the parser."""

import logging
import subprocess
import sys

import msgspec
import pytest

from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.protocols.mysql.codec import error_payload
from raftchaos.proxy.protocols.sql_parser.queries import read_query
from raftchaos.proxy.protocols.sql_parser.templates import template_of
from raftchaos.proxy.protocols.sql_statements import outline_statements
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, ConstraintKind, ConstraintViolation
from raftchaos.scan.history.totals import TotalEffect
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.transactions import split_transactions
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.paths import REPOSITORY_ROOT
from tests.support.protocols import mongodb_wire
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, postgresql_message
from tests.support.proxy.changes import digests, record
from tests.support.proxy.conversations import INSERTED, MONGODB, MYSQL, POSTGRESQL, SYNC, execute, mysql_packet, prepare
from tests.support.proxy.engine_driver import fault

INSERT = "insert into t values (1)"
LONG_SELECT = f"select {'a_long_name, ' * 500} b from registrations"


def query(sql: str) -> bytes:
    return postgresql_message(b"Q", sql.encode() + b"\0")


def completed(*tags: str) -> bytes:
    return b"".join(postgresql_message(b"C", tag.encode() + b"\0") for tag in tags)


def mysql_ok(rows: int, status: int = 2, sequence_id: int = 1) -> bytes:
    return mysql_packet(bytes([0, rows, 0, status, 0, 0, 0]), sequence_id)


def conditions(call: Call) -> list[str]:
    return [f"{each.table}.{each.column}:{each.kind}" for each in call.conditions]


# ---- Facts


@pytest.mark.parametrize(
    ("sql", "read", "written"),
    [
        ('select * from "S".a join b using (i) where exists (select from c, f(1)) for update of b', "s.a b c", ""),
        ("with w as (select from a) select from w union select from b_2024", "a b_N", ""),
        ("(select from a) union (select from b)", "a b", ""),
        ("insert into a select * from b", "b", "a"),
        ("update a set n = (select 1 from b) from c", "b c", "a"),
        ("with w as (delete from a returning *) insert into b select * from w", "", "a b"),
        ("select from a; update b set n = 1; truncate c, d", "a", "b c d"),
        ("copy (select from a) to stdout", "a", ""),
        ('copy "a" ("n") from stdin binary;', "", "a"),
        ("select * into b from a", "a", "b"),
    ],
)
def test_the_tables_of_a_query(sql: str, read: str, written: str) -> None:
    call = record(sql)
    assert (set(call.tables_read), set(call.tables_written)) == (set(read.split()), set(written.split()))
    assert (call.kind is CallKind.WRITE) == bool(written)


@pytest.mark.parametrize(
    ("sql", "mysql", "kind"),
    [
        ("select pg_notify('a', 'b')", False, CallKind.UNKNOWN),
        ("select to_archive(5)", False, CallKind.UNKNOWN),
        ("select current_order_close(5)", False, CallKind.UNKNOWN),
        ("select public.log(5)", False, CallKind.UNKNOWN),
        ("select * from queue.left(5, 1)", False, CallKind.UNKNOWN),
        ("select pg_advisory_unlock_all(), charge(1)", False, CallKind.UNKNOWN),
        *(
            (f"select {call}", mysql, CallKind.UNKNOWN)
            for mysql in (False, True)
            for call in ("transform(a, 1)", "add_months(a, 1)", "json_import(1)", "max_by(a, 1)", "app.floor(1)")
        ),
        ("select sleep(1)", False, CallKind.UNKNOWN),
        ("select nextval('orders')", True, CallKind.UNKNOWN),
        ('select "app"."count"(1)', False, CallKind.UNKNOWN),
        ("select * from app.unnest(1)", False, CallKind.UNKNOWN),
        ("select count(*) filter (where a in (1)), max(a) over (order by b) from t as x (a, b)", False, CallKind.READ),
        (
            "select array(select 1), a::numeric(5, 2) from t where exists (select 1) and a = any($1)",
            False,
            CallKind.READ,
        ),
        ("select if(a, 1, 2), ifnull(a, 1), group_concat(a), year(a) from t use index (i)", True, CallKind.READ),
        ("explain analyze select charge(1)", False, CallKind.UNKNOWN),
        ("set @a = charge(1)", True, CallKind.UNKNOWN),
        ("set @@session.sql_mode = concat(@@sql_mode, ',ANSI')", True, CallKind.CONTROL),
        ("explain select charge(1)", False, CallKind.READ),
        ("select pg_catalog.version(), current_setting('a'), current_schema(), to_char(a, 'Y')", False, CallKind.READ),
        ("select to_date(a, 'Y'), to_timestamp(1), date_trunc('day', a), date_part('day', a)", False, CallKind.READ),
        ("select to_days(a), date_format(a, '%Y'), date_sub(a, interval 1 day), current_user()", True, CallKind.READ),
        ("select similarity(unaccent(a), $1) from t where a like $1 escape $2", False, CallKind.READ),
        ("select a from t where a like ? escape ?", True, CallKind.READ),
        ("select a from t where match (a) against (? in boolean mode)", True, CallKind.READ),
        ("select 1st, 1e3, 0x1f from 2fa_codes", True, CallKind.READ),
    ],
)
def test_only_a_query_with_known_functions_is_a_read(sql: str, mysql: bool, kind: CallKind) -> None:
    assert record(sql, mysql=mysql).kind is kind


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE LOW_PRIORITY t SET a = 1",
        "/* a */ update /*+ b */ low_priority ignore t set a = 1",
        "DELETE QUICK FROM t",
        "delete ignore from t",
        "delete low_priority quick ignore from t",
        "INSERT HIGH_PRIORITY INTO t VALUES (1)",
        "insert delayed ignore into t values (1)",
        "replace low_priority into t values (1)",
    ],
)
def test_a_modifier_of_mysql_is_no_table(sql: str) -> None:
    call = record(sql, mysql=True)
    assert (call.name.split()[1:], call.tables_written, call.tables_read) == (["t"], ("t",), ())
    assert [change.table for change in call.changes] == ["t"]


def test_a_condition_has_the_digest_of_an_equal_assignment() -> None:
    read = record("select from a x, b where x.id in (7, 8) and now() - b.at > '1 day' and not x.n = 1 and c like 'a'")
    assert conditions(read) == ["a.id:equal", "a.id:equal", "b.at:order", "a.n:other", ".c:other"]
    assert [each.digest for each in read.conditions[:2]] == digests(record("insert into a values ('7', 8.0)"))
    assert record("delete from a where 7 = id").conditions == read.conditions[:1]


def test_the_collections_and_conditions_of_mongodb() -> None:
    recorder = CallRecorder("p", b"key")
    stages = [{"$match": {"sku": 7, "n": {"$gt": 0}}}, {"$lookup": {"from": "b", "pipeline": [{"$unionWith": "c"}]}}]
    driver = MONGODB.connect(recorder)
    driver.client(mongodb_wire.message({"aggregate": "a", "pipeline": stages}))
    driver.client(mongodb_wire.message({"findAndModify": "a", "query": {"sku": 7}, "update": {"$inc": {"n": 1}}}))
    read, write = recorder.take().calls[-2:]
    assert (read.tables_read, conditions(read)) == (("a", "b", "c"), ["a.sku:equal", "a.n:order"])
    assert (write.tables_written, write.conditions) == (("a",), read.conditions[:1])
    assert write.changes[0].returns_result


def test_the_nested_keys_of_a_filter_stay_in_the_proxy() -> None:
    recorder = CallRecorder("p", b"key")
    MONGODB.connect(recorder).client(mongodb_wire.message({"find": "a", "filter": {"members.alice": {"$gt": 0}}}))
    assert conditions(recorder.take().calls[-1]) == ["a.members.*:order"]


@pytest.mark.parametrize(
    ("sql", "is_conditional", "returns_result"),
    [
        ("insert into t values ('on conflict do nothing returning id')", False, False),
        (f"{INSERT} on conflict do nothing", True, False),
        ("insert into t select 1 where not exists (select from t) returning id", True, True),
    ],
)
def test_the_clauses_of_an_insert(sql: str, is_conditional: bool, returns_result: bool) -> None:
    [change] = record(sql).changes
    assert (change.is_conditional, change.returns_result) == (is_conditional, returns_result)


def test_a_violated_constraint_is_named_without_the_values() -> None:
    recorder = CallRecorder("p", b"key")
    postgresql = POSTGRESQL.connect(recorder)
    postgresql.client(query(INSERT))
    error = b"SERROR\0C23505\0DKey (a)=(%s) already exists.\0nt_key\0\0" % (b"secret" * 99)
    postgresql.service(postgresql_message(b"E", error) + READY_FOR_QUERY)
    mysql = MYSQL.connect(recorder)
    mysql.client(mysql_packet(b"\3" + INSERT.encode()))
    mysql.service(mysql_packet(error_payload(1062, "23000", "Duplicate entry ' for key 'secret' for key 't_key'"), 1))
    mongodb = MONGODB.connect(recorder)
    mongodb.client(mongodb_wire.message({"insert": "t", "documents": [{}]}))
    text = 'E11000 duplicate key error collection: shop.t index: t_key dup key: { a: "secret" }'
    mongodb.service(mongodb_wire.reply({"ok": 1.0, "n": 0, "writeErrors": [{"code": 11000, "errmsg": text}]}))
    violations = [call.violation for call in recorder.take().calls if call.kind is CallKind.WRITE]
    assert violations == [ConstraintViolation(ConstraintKind.UNIQUE, "t_key")] * 3


# ---- Several statements


@pytest.mark.parametrize("mysql", [False, True])
@pytest.mark.parametrize(
    ("sql", "name", "kind", "in_transaction"),
    [
        (f"begin; {INSERT}; commit", "INSERT t", CallKind.WRITE, False),
        (f"set a = ';'; {INSERT};", "INSERT t", CallKind.WRITE, False),
        (f"begin; select 1 from u; {INSERT}", "INSERT t", CallKind.WRITE, True),
        (f"begin; {INSERT}; rollback", "INSERT t", CallKind.ROLLBACK, False),
        (f"{INSERT}; commit; begin; {INSERT}", "INSERT t", CallKind.UNKNOWN, True),
        ("set a = 1; begin", "BEGIN", CallKind.BEGIN, False),
        ("select 1 from u; select ship(1)", "SELECT u", CallKind.UNKNOWN, False),
        ("select pg_advisory_unlock_all(); close all; reset all", "SELECT", CallKind.CONTROL, False),
    ],
)
def test_a_query_is_described_by_all_of_its_statements(
    sql: str, name: str, kind: CallKind, in_transaction: bool, mysql: bool
) -> None:
    call = record(sql, mysql=mysql)
    assert (call.name, call.kind, call.in_transaction) == (name, kind, in_transaction)


@pytest.mark.parametrize("mysql", [False, True])
def test_each_write_of_a_query_that_commits_counts(mysql: bool) -> None:
    recorder = CallRecorder("p", b"key")
    driver = (MYSQL if mysql else POSTGRESQL).connect(recorder)
    sql = "insert into t values (1), (2); update u set n = n + 1 where n < 0; delete from v; commit"
    if mysql:
        driver.client(mysql_packet(b"\3begin"))
        driver.service(mysql_ok(0, status=3))
        driver.client(mysql_packet(b"\3" + sql.encode()))
        driver.service(mysql_ok(2, status=11))
        driver.service(mysql_ok(0, 11, 2) + mysql_ok(3, 11, 3) + mysql_ok(0, 2, 4))
        driver.client(mysql_packet(b"\3select * from t"))
    else:
        driver.client(query("begin"))
        driver.service(completed("BEGIN") + b"Z\0\0\0\5T")
        driver.client(query(sql))
        driver.service(completed("INSERT 0 2", "UPDATE 0", "DELETE 3", "COMMIT") + READY_FOR_QUERY)
        driver.client(query("select * from t"))
    calls = recorder.take().calls
    counts = TotalEffect(stored_writes(calls)).counts
    assert {quantity.name: count for quantity, count in counts.items()} == {"t": 2, "v": -3}
    assert [call.in_transaction for call in calls] == [False, True, False]


@pytest.mark.parametrize(
    ("ending", "stored_count"),
    [(INSERTED + READY_FOR_QUERY, 2), (postgresql_message(b"E", b"C23505\0\0") + READY_FOR_QUERY, 0), (b"", 0)],
)
def test_a_pipeline_is_one_transaction_up_to_its_sync(ending: bytes, stored_count: int) -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    driver.client(execute(b"s1") + postgresql_message(b"H"))
    driver.service(INSERTED)
    recorder.take()
    driver.client(execute(b"s1") + SYNC + execute(b"s1") + SYNC)
    driver.service(ending)
    calls = sorted(recorder.take().calls, key=lambda call: call.id)
    assert [(call.in_transaction, call.commits) for call in calls] == [(True, False), (True, True), (False, False)]
    assert len(stored_writes(calls)) == stored_count


FAILED = postgresql_message(b"E", b"C23505\0\0")


def fates(recorder: CallRecorder) -> tuple[list[str], list[str]]:
    """Return the tables of the writes that are stored, and of those whose fate is unknown."""
    calls = sorted(recorder.take().calls, key=lambda call: call.id)
    unknown = [write for each in split_transactions(calls) if each.has_unknown_fate for write in each.attempted_writes]
    return [call.tables_written[0] for call in stored_writes(calls)], [call.tables_written[0] for call in unknown]


@pytest.mark.parametrize(
    ("queries", "stored", "unknown"),
    [
        ("begin | +a | rollback; begin; +b | commit", "", "a b"),
        ("begin | +a | commit; begin; +b | rollback", "", "a b"),
        ("begin | +a | savepoint s; +b fails | rollback to s | commit", "", "a b"),
        ("begin | savepoint s | +a | release s; savepoint s | +b | rollback to s | commit", "", "a b"),
        ("begin | savepoint o | +a | savepoint i | rollback to i; release i | rollback to o | commit", "", "a"),
        ("begin; +a; commit; +b fails", "", "a"),
        ("begin | +a | commit; select 1 / 0 fails", "", "a"),
        ("+a; +b fails", "", ""),
        ("begin; +a; commit fails", "", ""),
        ("begin | +a | rollback; begin | +b | commit", "b", ""),
        ("begin | +a | savepoint s | +b | rollback to s | commit", "a", ""),
        ("begin | +a | commit and chain | +b | rollback", "a", ""),
    ],
)
def test_a_query_that_hides_a_boundary_leaves_the_fate_unknown(queries: str, stored: str, unknown: str) -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    texts = queries.replace("+a", "insert into a values (1)").replace("+b", "insert into b values (1)").split(" | ")
    for position, text in enumerate(texts, 1):
        driver.client(query(text.removesuffix(" fails")))
        status = READY_FOR_QUERY if position == len(texts) else b"Z\0\0\0\5T"
        driver.service(INSERTED * text.count(";") + (FAILED if text.endswith(" fails") else INSERTED) + status)
    assert fates(recorder) == (stored.split(), unknown.split())


def test_a_chained_commit_in_a_pipeline_begins_a_transaction() -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    driver.client(query("begin") + query("commit and chain") + query(INSERT) + query("rollback"))
    driver.service((INSERTED + b"Z\0\0\0\5T") * 3 + completed("ROLLBACK") + READY_FOR_QUERY)
    assert fates(recorder) == ([], [])


@pytest.mark.parametrize(("succeeded_count", "unknown"), [(0, []), (1, ["t"])])
def test_mysql_commits_the_writes_before_an_error(succeeded_count: int, unknown: list[str]) -> None:
    recorder = CallRecorder("p", b"key")
    driver = MYSQL.connect(recorder)
    driver.client(mysql_packet(f"\3{INSERT}; {INSERT}".encode()))
    error = mysql_packet(error_payload(1062, "23000", "Duplicate entry"), 1 + succeeded_count)
    driver.service(mysql_ok(1, status=10) * succeeded_count + error)
    assert fates(recorder) == ([], unknown)


@pytest.mark.parametrize("reply", [READY_FOR_QUERY, FAILED + READY_FOR_QUERY, b""])
def test_a_flushed_write_is_stored_only_once_its_sync_succeeds(reply: bytes) -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    driver.client(prepare(INSERT.encode()) + execute() + postgresql_message(b"H"))
    driver.service(INSERTED)
    if reply:
        driver.client(SYNC)
        driver.service(reply)
    assert fates(recorder) == ((["t"], []) if reply == READY_FOR_QUERY else ([], ["t"]))


def test_each_command_of_a_mysql_batch_has_its_own_reply() -> None:
    recorder = CallRecorder("p", b"key")
    driver = MYSQL.connect(recorder, fault("lose_reply", call={"name": "INSERT t", "number": 2, "count": 1}))
    driver.client(mysql_packet(b"\3" + INSERT.encode()) * 3)
    for byte in mysql_ok(1) + mysql_ok(2):
        driver.service(bytes([byte]))
    assert driver.sent[DOWNSTREAM] == mysql_ok(1)
    calls = recorder.take().calls
    assert [call.rows_changed for call in calls] == [1, 2, None]
    assert [call.outcome is CallOutcome.ANSWERED for call in calls] == [True, False, False]


def test_a_copy_gets_its_data_before_the_reply_is_lost() -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder, fault("lose_reply"))
    driver.client(query("copy t from stdin"))
    driver.service(postgresql_message(b"G", bytes(3)))
    driver.client(postgresql_message(b"d", b"1\n") + postgresql_message(b"c"))
    driver.service(completed("COPY 1") + READY_FOR_QUERY)
    assert driver.sent[DOWNSTREAM] == postgresql_message(b"G", bytes(3))
    assert recorder.take().calls[0].rows_changed == 1


# ---- Limits


@pytest.mark.parametrize("mysql", [False, True])
@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_long_select_is_read_whole(is_prepared: bool, mysql: bool) -> None:
    call = record(LONG_SELECT, mysql=mysql, is_prepared=is_prepared)
    assert (call.name, call.kind, call.tables_read) == ("SELECT registrations", CallKind.READ, ("registrations",))
    assert call.statement == "select ... from registrations"


def test_a_statement_that_was_cut_before_the_scan_is_unknown_and_names_no_table() -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect()
    driver.client(prepare(b"select a".ljust(4096 - len(b"from regis") - 8) + b"from registrations", b"s"))
    driver.set_faults(recorder)
    driver.client(execute(b"s"))
    assert [(call.name, call.kind) for call in recorder.take().calls] == [("SELECT", CallKind.UNKNOWN)]


@pytest.mark.parametrize(
    "value",
    [
        pytest.param(f"'{'x' * 300_000}'", id="bytes"),
        pytest.param("x" * 70_000, id="characters"),
        pytest.param(f"array[{'1,' * 20_100}1]", id="values"),
        pytest.param(f"a{' + 1' * 85}", id="operations"),
        pytest.param(f"b{' or b' * 610}", id="height"),
        pytest.param("(select 1 from u join v join w join x join y join z)", id="joins"),
        pytest.param(f"array[{'b,' * 6_100}b]", id="tokens"),
        pytest.param(f"{'(' * 30}1{')' * 30}", id="depth"),
        pytest.param(f"1 from u{', u' * 64}", id="tables"),
        pytest.param(f"1{'; update t set a = 1' * 200}", id="statements"),
    ],
)
def test_a_write_beyond_a_limit_is_unknown(value: str) -> None:
    call = record(f"update t set a = {value}")
    assert (call.name, call.kind, call.is_idempotent, call.change) == ("UPDATE t", CallKind.WRITE, None, None)


@pytest.mark.parametrize("mysql", [False, True])
def test_a_bulk_insert_is_read_by_its_first_rows(mysql: bool) -> None:
    template_of.cache_clear()
    for count in (3, 1_000):
        rows = ", ".join(["(1, 'a', null, default, now(), 2, 3, 4, 5)"] * count)
        sql = f"insert into t (a, b, c, d, e, f, g, h, i) values {rows} returning id"
        facts = read_query(
            outline_statements(sql.encode(), mysql=mysql, is_complete=True), mysql=mysql, read_parameters=None
        )
        write = facts.statements[0].write
        assert write is not None
        assert (facts.is_idempotent, write.item_count, write.returns_result) == (False, count, True)
    assert template_of.cache_info().misses == 1


def test_a_select_is_read_by_the_start_of_a_long_list() -> None:
    call = record(f"select a from t where id in ({', '.join(map(str, range(7_000)))}) and b = 1")
    assert (call.kind, conditions(call)) == (CallKind.READ, [*["t.id:equal"] * 8, "t.b:equal"])


def test_each_call_of_a_recurring_query_has_its_own_transaction_and_counts() -> None:
    recorder = CallRecorder("p", b"key")
    driver = POSTGRESQL.connect(recorder)
    updates = query("update a set n = 1; update b set n = 2")
    driver.client(updates)
    driver.service(completed("UPDATE 1", "UPDATE 2") + READY_FOR_QUERY)
    driver.client(query("begin"))
    driver.service(completed("BEGIN") + postgresql_message(b"Z", b"T"))
    driver.client(updates)
    driver.service(completed("UPDATE 0", "UPDATE 5") + postgresql_message(b"Z", b"T"))
    driver.client(updates)
    writes = [call for call in recorder.take().calls if call.kind is CallKind.WRITE]
    assert [call.in_transaction for call in writes] == [False, True, True]
    assert [[change.rows_changed for change in call.changes] for call in writes] == [[1, 2], [0, 5], [None, None]]


def test_statements_that_differ_only_in_values_are_parsed_once() -> None:
    template_of.cache_clear()
    for number in range(3):
        record(f"update t set a = {number}, b = 'text {number}' /* request {number} */")
    assert template_of.cache_info().misses == 1


@pytest.mark.parametrize("mysql", [False, True])
def test_no_value_reaches_the_log_or_the_trace(mysql: bool, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    statements = [
        "update t set a = 'secret' where ) -- secret",
        "update t set a = 'secret",
        "select json_extract(a, 'secret['), b -> 'secret' from t where c = 'secret'",
        "insert into 'secret' ('secret') values (1)",
        "merge secret with nothing" if mysql else "select $$secret$$ from t",
    ]
    calls = [record(sql, mysql=mysql) for sql in statements]
    assert "secret" not in caplog.text
    assert b"secret" not in msgspec.json.encode(calls[:4])


def test_only_a_scan_loads_the_parser() -> None:
    program = """
import sys
import raftchaos.proxy.__main__
from tests.support.proxy.changes import record
from tests.support.proxy.conversations import MYSQL, POSTGRESQL
from tests.support.proxy.engine_driver import fault
for conversation in (MYSQL, POSTGRESQL):
    reset = fault("reset_peer", call={"name": "INSERT orders"})
    conversation.call(conversation.connect(reset), 0)
    print(reset.affected_call_count, "sqlglot" in sys.modules)
record("select a from t")
print("sqlglot" in sys.modules)
"""
    result = subprocess.run(
        [sys.executable, "-c", program], cwd=REPOSITORY_ROOT, capture_output=True, text=True, check=True, timeout=100
    )
    assert result.stdout.split() == ["1", "False", "1", "False", "True"]
