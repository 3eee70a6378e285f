"""The scan reads each change of a real database, and names the tables that it cannot read whole."""

import contextlib
import time

import pytest

from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.databases.cells import ColumnType
from raftchaos.scan.databases.snapshots import changes_between
from raftchaos.scan.model.rows import MAX_ROWS, NEWEST_ROWS, DatabaseAccess, LimitedTable, RowChanges, TableLimit
from tests.support.read_databases import DEPENDENCY, ReadService

pytestmark = pytest.mark.servers

ACCOUNTS = (
    "CREATE TABLE account (id int PRIMARY KEY, balance int, note text)",
    "INSERT INTO account VALUES (1, 10, 'a'), (2, 20, NULL)",
)
INSERT, UPDATE, DELETE = WriteOperation.INSERT, WriteOperation.UPDATE, WriteOperation.DELETE


async def changes_of(service: ReadService, *statements: str) -> RowChanges:
    service.pass_on_trace()
    before = await service.rows.snapshot()
    service.run(*statements)
    return changes_between(before, await service.rows.snapshot())


def operations(changes: RowChanges) -> list[tuple[str, WriteOperation]]:
    return sorted((row.table, row.operation) for row in changes.rows)


only_postgresql = pytest.mark.parametrize("any_server", ["postgresql"], indirect=True)


async def test_a_reading_has_each_committed_change(service: ReadService) -> None:
    service.run(*ACCOUNTS)
    changes = await changes_of(
        service,
        "UPDATE account SET balance = balance + 5 WHERE id = 1",
        "DELETE FROM account WHERE id = 2",
        "INSERT INTO account VALUES (3, 0, 'ünï')",
    )
    assert operations(changes) == [("account", DELETE), ("account", INSERT), ("account", UPDATE)]
    assert (await service.tables())["account"].rows == {("1",): ("1", "15", "a"), ("3",): ("3", "0", "ünï")}
    assert service.rows.accesses() == (DatabaseAccess(DEPENDENCY),)


async def test_an_open_transaction_shows_only_after_its_commit(service: ReadService) -> None:
    service.run(*ACCOUNTS)
    assert operations(await changes_of(service, "BEGIN", "UPDATE account SET balance = 0 WHERE id = 1")) == []
    service.connect()("UPDATE account SET balance = 0 WHERE id = 2")
    assert operations(await changes_of(service, "COMMIT")) == [("account", UPDATE)]


async def test_snapshots_share_what_has_not_changed(service: ReadService) -> None:
    service.run(*ACCOUNTS, "CREATE TABLE other AS SELECT * FROM account")
    before = await service.tables()
    service.run("UPDATE account SET balance = 0 WHERE id = 1")
    after = await service.tables()
    assert after["other"] is before["other"]
    assert after["account"].rows["2",] is before["account"].rows["2",]


@pytest.mark.parametrize(
    ("column_type", "old", "new"),
    [
        ("text", "NULL", "''"),
        ("varchar(9)", "'a'", "'A'"),
        ("varchar(9)", "'a'", "'a '"),
        ("float4", "1.000001", "1.000002"),
        ("decimal(30, 20)", "1", "1.00000000000000000001"),
        ("json", "'[1]'", "'[2]'"),
        ("time(6)", "'10:00:00.000001'", "'10:00:00.000002'"),
        ("bit(3)", "b'001'", "b'010'"),
        ("text", "concat(repeat('x', 5000), 'a')", "concat(repeat('x', 5000), 'b')"),
    ],
)
async def test_a_small_change_is_seen(service: ReadService, column_type: str, old: str, new: str) -> None:
    service.run(f"CREATE TABLE t (id int PRIMARY KEY, v {column_type})", f"INSERT INTO t VALUES (1, {old})")
    assert operations(await changes_of(service, f"UPDATE t SET v = {new}")) == [("t", UPDATE)]


async def test_a_large_value_stays_in_the_server(service: ReadService) -> None:
    blob = "bytea" if service.server.is_postgresql else "longblob"
    content = "convert_to(repeat('x', 3000000), 'UTF8')" if service.server.is_postgresql else "repeat(x'ff', 3000000)"
    service.run(f"CREATE TABLE t (a {blob}, b {blob})", f"INSERT INTO t VALUES ({content}, substr({content}, 1, 3))")
    (row,) = (await service.tables())["t"].rows.values()
    assert 0 < len(repr(row)) < 100


async def test_equal_rows_without_a_key_are_counted(service: ReadService) -> None:
    service.run("CREATE TABLE t (n int)", "INSERT INTO t VALUES (1), (1)")
    assert operations(await changes_of(service, "INSERT INTO t VALUES (1), (1)")) == [("t", INSERT)] * 2


async def test_columns_have_their_types(service: ReadService) -> None:
    entry = """CREATE TABLE entry (n serial, owner int, Amount decimal(9, 2), paid boolean, due date, label text,
        FOREIGN KEY (owner) REFERENCES account (id))"""
    service.run(*ACCOUNTS, entry)
    assert dict((await service.tables())["entry"].columns) == {
        "n": ColumnType.REFERENCE,
        "owner": ColumnType.REFERENCE,
        "amount": ColumnType.NUMBER,
        "paid": ColumnType.FLAG,
        "due": ColumnType.TIME,
        "label": ColumnType.OTHER,
    }


async def test_tables_have_the_names_that_calls_give_them(service: ReadService) -> None:
    quote = '"' if service.server.is_postgresql else "`"
    names = [f"{quote}{name}{quote}" for name in ("Order", "log_2031", "my % table")]
    service.run(*(f"CREATE TABLE {name} ({quote}select{quote} int)" for name in names))
    tables = await service.tables()
    service.run(*(f"INSERT INTO {name} VALUES (1)" for name in names))
    assert set(tables) == {call.change.table for call in service.proxy.calls() if call.change is not None}
    assert [len(table.rows) for table in (await service.tables()).values()] == [1, 1, 1]


async def test_tables_that_calls_cannot_tell_apart_get_full_names(service: ReadService) -> None:
    service.run("CREATE TABLE log_2031 (n int)", "CREATE TABLE log_2032 (n int)")
    assert set(await service.tables()) == {f"{service.account}.log_2031", f"{service.account}.log_2032"}


async def test_changes_of_the_schema_are_followed(service: ReadService) -> None:
    service.run(*ACCOUNTS, "CREATE TABLE dropped (n int)", "CREATE VIEW view AS SELECT * FROM account")
    assert set(await service.tables()) == {"account", "dropped"}
    service.run("DROP TABLE dropped", "DROP VIEW view", "CREATE TABLE added (n int)", "ALTER TABLE account ADD x int")
    assert set(await service.tables()) == {"account", "added"}
    assert operations(await changes_of(service, "UPDATE account SET x = 1 WHERE id = 1")) == [("account", UPDATE)]
    service.run("ALTER TABLE account DROP note", "UPDATE account SET x = 2")
    assert (await service.tables())["account"].rows["1",] == ("1", "10", "2")
    assert operations(await changes_of(service, "TRUNCATE account")) == [("account", DELETE)] * 2


@only_postgresql
async def test_a_table_that_the_server_rewrites_has_no_changes(service: ReadService) -> None:
    service.run(*ACCOUNTS, "DELETE FROM account WHERE id = 1")
    changes = await changes_of(service, "VACUUM FULL account", "INSERT INTO account VALUES (3, 0, '')")
    assert operations(changes) == [("account", INSERT)]
    assert set((await service.tables())["account"].rows) == {("2",), ("3",)}


@only_postgresql
async def test_partitions_belong_to_their_table_and_other_schemas_are_named(service: ReadService) -> None:
    service.run(
        "CREATE TABLE event (id int PRIMARY KEY) PARTITION BY RANGE (id)",
        "CREATE TABLE low PARTITION OF event FOR VALUES FROM (0) TO (10)",
        "CREATE TABLE high PARTITION OF event DEFAULT",
        "CREATE SCHEMA audit CREATE TABLE event (id int)",
    )
    changes = await changes_of(service, "INSERT INTO event VALUES (1), (11)", "INSERT INTO audit.event VALUES (1)")
    assert operations(changes) == [("audit.event", INSERT), ("event", INSERT), ("event", INSERT)]


# ---- Limits


def limits(service: ReadService) -> dict[str, TableLimit]:
    return {table.table: table.limit for access in service.rows.accesses() for table in access.limited_tables}


async def test_a_table_that_outgrows_the_limit_is_read_from_its_newest_rows(service: ReadService) -> None:
    numbers = service.server.numbers(MAX_ROWS)
    service.run("CREATE TABLE t (id int PRIMARY KEY)", f"INSERT INTO t SELECT n FROM {numbers}")
    assert len((await service.tables())["t"].rows) == MAX_ROWS
    assert limits(service) == {}

    changes = await changes_of(service, f"INSERT INTO t VALUES ({MAX_ROWS + 1})")
    assert (changes.tables, changes.rows) == ((), ())
    assert len((await service.tables())["t"].rows) == NEWEST_ROWS

    changes = await changes_of(service, f"INSERT INTO t VALUES ({MAX_ROWS + 2})")
    assert operations(changes) == [("t", INSERT)]
    assert changes.limited_tables == (LimitedTable(DEPENDENCY, "t", TableLimit.NEWEST_ROWS),)

    changes = await changes_of(service, f"INSERT INTO t SELECT n + {2 * MAX_ROWS} FROM {numbers}")
    assert (changes.tables, changes.rows) == ((), ())
    assert len((await service.tables())["t"].rows) == NEWEST_ROWS


async def test_a_million_rows_stall_no_reading(service: ReadService) -> None:
    service.run(
        "CREATE TABLE keyed (id int PRIMARY KEY, n int)",
        f"INSERT INTO keyed SELECT n, n FROM {service.server.numbers(1_000_000)}",
        "CREATE TABLE unkeyed AS SELECT * FROM keyed LIMIT 20000",
    )
    changes = await changes_of(service, "INSERT INTO keyed VALUES (1000001, 0)")
    assert operations(changes) == [("keyed", INSERT)]
    assert limits(service) == {"keyed": TableLimit.NEWEST_ROWS, "unkeyed": TableLimit.TOO_LARGE}

    durations = []
    for number in range(5):
        service.run(f"UPDATE keyed SET n = {number} WHERE id = 1000000")
        started_at = time.monotonic()
        await service.tables()
        durations.append(time.monotonic() - started_at)
    assert min(durations) < 0.1  # To count the rows alone would take longer.


async def test_a_table_with_too_many_values_counts_as_large(service: ReadService) -> None:
    columns = ", ".join(f"c{number} int" for number in range(250))
    rows = service.server.numbers(9_000)
    service.run(f"CREATE TABLE wide (id int PRIMARY KEY, {columns})", f"INSERT INTO wide (id) SELECT n FROM {rows}")
    assert len((await service.tables())["wide"].rows) == NEWEST_ROWS


async def test_large_files_are_not_hashed_at_each_reading(service: ReadService) -> None:
    text = "text" if service.server.is_postgresql else "longtext"
    files = f"SELECT n, repeat('x', 1000000) FROM {service.server.numbers(20)}"
    service.run(f"CREATE TABLE file (id int PRIMARY KEY, content {text})", f"INSERT INTO file {files}")
    await service.tables()
    assert limits(service) == ({} if service.server.is_postgresql else {"file": TableLimit.TOO_LARGE})


async def test_unusual_types_are_read(service: ReadService) -> None:
    columns = "p point, e enum('a', 'b'), s set('a', 'b'), y year, l varchar(9) CHARACTER SET latin1, u binary(2)"
    values = "point(1, 2), 'a', 'a,b', 2030, 'é', x'00ff'"
    if service.server.is_postgresql:
        columns = "p point, a int[], m money, r int4range, u uuid, g int GENERATED ALWAYS AS (1) STORED"
        values = "'(1, 2)', '{1}', 5, '[1, 2)', gen_random_uuid()"
    service.run(f"CREATE TABLE t ({columns})")
    assert operations(await changes_of(service, f"INSERT INTO t VALUES ({values})")) == [("t", INSERT)]


async def test_a_locked_table_is_named_and_the_others_are_read(service: ReadService) -> None:
    service.run(*ACCOUNTS, "CREATE TABLE locked (n int)")
    await service.tables()
    with contextlib.closing(service.connect()) as holder:
        holder("BEGIN", "LOCK TABLE locked" if service.server.is_postgresql else "LOCK TABLES locked WRITE")
        changes = await changes_of(service, "UPDATE account SET balance = 0 WHERE id = 1")
        holder("ROLLBACK" if service.server.is_postgresql else "UNLOCK TABLES")
    assert operations(changes) == [("account", UPDATE)]
    assert changes.limited_tables == (LimitedTable(DEPENDENCY, "locked", TableLimit.LOCKED),)
    assert operations(await changes_of(service, "INSERT INTO locked VALUES (1)")) == [("locked", INSERT)]
    assert limits(service) == {"locked": TableLimit.LOCKED}


async def test_a_table_with_a_hidden_column_is_named(service: ReadService) -> None:
    name = service.account
    service.server.administer(*ACCOUNTS, "CREATE TABLE hidden (a int, b int)", database=name)
    grants = [f"GRANT SELECT (a) ON hidden TO {name}", f"GRANT ALL ON account TO {name}"]
    if not service.server.is_postgresql:
        grants.append(f"REVOKE ALL ON {name}.* FROM {name}")
    service.server.administer(*grants, database=name)
    service.run("SELECT 1")
    assert len((await service.tables())["account"].rows) == 2
    limit = TableLimit.FORBIDDEN if service.server.is_postgresql else TableLimit.UNREADABLE
    assert limits(service) == {"hidden": limit}


@only_postgresql
async def test_a_table_under_row_level_security_is_named(service: ReadService) -> None:
    service.run(*ACCOUNTS)
    changes = await changes_of(service, "ALTER TABLE account ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    assert changes == RowChanges(limited_tables=(LimitedTable(DEPENDENCY, "account", TableLimit.ROW_SECURITY),))
