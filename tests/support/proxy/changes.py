"""Records SQL statements as calls, and gives short forms of what a recorded call changes."""

from raftchaos.proxy.results.calls import Call, Change
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.postgresql_wire import postgresql_message
from tests.support.proxy.conversations import MYSQL, POSTGRESQL, execute, mysql_packet, prepare


def record(sql: str, *, mysql: bool = False, is_prepared: bool = False) -> Call:
    """Return the call that a proxy records for a query which arrives in pieces, and has no reply yet."""
    recorder = CallRecorder("p", b"key")
    driver = (MYSQL if mysql else POSTGRESQL).connect(recorder)
    data = mysql_packet(b"\3" + sql.encode()) if mysql else postgresql_message(b"Q", sql.encode() + b"\0")
    if is_prepared and mysql:
        driver.client(mysql_packet(b"\x16" + sql.encode()))
        driver.service(mysql_packet(b"\0\1" + bytes(10), 1))
        data = mysql_packet(b"\x17\1\0\0\0\0\1\0\0\0")
    elif is_prepared:
        data = prepare(sql.encode()) + execute()
    for offset in range(0, len(data), 1000):
        driver.client(data[offset : offset + 1000])
    return recorder.take().calls[0]


def change_of(call: Call) -> Change:
    """Return the change of a call that must have one."""
    assert call.change is not None
    return call.change


def summary(call: Call) -> str | None:
    """Return a text such as `update stock count:decrement`, or None if the call has no change."""
    if call.change is None:
        return None
    assignments = (f"{each.column}:{each.kind}" for each in call.change.assignments)
    return " ".join([call.change.operation, call.change.table, *assignments])


def digests(call: Call) -> list[str]:
    """Return the digests of the values that a call assigns."""
    return [each.digest for each in change_of(call).assignments]
