"""The result of a scan says whose rows were read, also after a merge, and its summary names the others."""

import pytest

from raftchaos.proxy.results.calls import CallProtocol, DatabaseLogin, ProxyClient
from raftchaos.scan.databases.passwords import Passwords
from raftchaos.scan.databases.scanned_databases import ScannedDatabases
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.rows import DatabaseAccess, LimitedTable, TableLimit, UnreadReason
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trace import Trace
from raftchaos.scan.results.merge import merge_results
from raftchaos.scan.results.scan_result import ScannedShard, ScanResult
from raftchaos.scan.wording.databases import describe_access, summarize_databases


def shard(number: int, access: DatabaseAccess) -> ScanResult:
    options = {"accepted": (), "fail_on": Severity.LOW, "min_coverage": 50, "has_verification": False}
    part = ScannedShard(number=number, total=2, groups=(), checks=(), settings=ScanSettings(), **options)
    return ScanResult(databases=(access,), shard=part)


async def test_only_databases_get_an_entry() -> None:
    databases = ScannedDatabases(lambda _: None, Passwords(list, None), lambda _: None)
    protocols = (CallProtocol.MONGODB, CallProtocol.MYSQL, CallProtocol.REDIS)
    databases.observe(Trace(clients=tuple(ProxyClient(protocol.value, protocol) for protocol in protocols)))
    assert await databases.snapshot() == {}
    assert databases.accesses() == (
        DatabaseAccess("mongodb", UnreadReason.UNSUPPORTED),
        DatabaseAccess("mysql", UnreadReason.UNKNOWN_LOGIN),
    )


@pytest.mark.parametrize(
    ("first", "second", "merged"),
    [
        (None, UnreadReason.NO_PASSWORD, UnreadReason.NO_PASSWORD),
        (UnreadReason.NOT_NEEDED, None, None),
        (UnreadReason.NOT_NEEDED, UnreadReason.NOT_NEEDED, UnreadReason.NOT_NEEDED),
    ],
)
def test_merged_rows_are_read_only_if_each_shard_that_needed_them_has_read_them(
    first: UnreadReason | None, second: UnreadReason | None, merged: UnreadReason | None
) -> None:
    large = LimitedTable("db", "event", TableLimit.NEWEST_ROWS)
    locked = LimitedTable("db", "job", TableLimit.LOCKED)
    shards = [shard(1, DatabaseAccess("db", first, (large,))), shard(2, DatabaseAccess("db", second, (large, locked)))]
    assert merge_results(shards).databases == (DatabaseAccess("db", merged, (large, locked)),)


def test_the_summary_names_a_few_of_the_tables() -> None:
    tables = tuple(LimitedTable("db", name, TableLimit.NEWEST_ROWS) for name in "abcdefg")
    accesses = [DatabaseAccess("db", None, tables), DatabaseAccess("idle", UnreadReason.NOT_NEEDED)]
    assert summarize_databases(accesses) == "Read only the newest 1,000 rows of a, b, c and 4 more."


@pytest.mark.parametrize("reason", [reason for reason in UnreadReason if reason is not UnreadReason.NOT_NEEDED])
def test_each_reason_has_its_words(reason: UnreadReason) -> None:
    assert "are not read, because" in describe_access("db", DatabaseLogin("app", "shop"), reason, None, None)
    assert summarize_databases([DatabaseAccess("db", reason)]).startswith("The rows of db were not read, because")


def test_the_advice_names_the_variable_of_the_server() -> None:
    reason = UnreadReason.NO_PASSWORD
    advice = "Set RAFTCHAOS_DATABASE_PASSWORD_DB_5432 to"
    assert advice in describe_access("db", DatabaseLogin("app", "shop"), reason, None, "db:5432")
