"""An upsert whose reply is lost is harmless only if the trace shows that its retry has the same key."""

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import duplicate_write
from raftchaos.scan.checks.duplicate_write import MAY_BE_REPEATABLE
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.mongodb_wire import message
from tests.support.proxy.changes import record
from tests.support.proxy.conversations import MONGODB
from tests.support.scan_traces import RESET, call, good, in_sequence, knowledge_of, profile

UPSERT = "insert into orders (id, at) values ('{}', {}) on conflict (id) do update set at = excluded.at"
INSERT = "insert into orders (id, at) values ('{}', {}) on conflict (id) do nothing"


def answered(recorded: Call, rows_changed: int | None = None) -> Call:
    template = call("postgresql", "INSERT orders")
    fields = {name: getattr(template, name) for name in ("outcome", "started_at", "ended_at")}
    return structs.replace(recorded, rows_changed=rows_changed, **fields)


def sql(statement: str, key: str, time: int = 1, rows_changed: int | None = None) -> Call:
    return answered(record(statement.format(key, time), mysql="duplicate" in statement), rows_changed)


def mongodb(time: int = 1, **query: object) -> Call:
    recorder = CallRecorder("p", b"key")
    update = {"q": query, "u": {"$set": {"at": time}}, "upsert": True}
    MONGODB.connect(recorder).client(message({"update": "orders", "updates": [update]}))
    return answered(recorder.take().calls[-1], 1)


def verdict(normal: list[Call], retry: list[Call]) -> object:
    """Lose the reply to the last of the normal calls, and return the severity or else the judgment."""
    request = profile("POST /orders", normal)
    knowledge = knowledge_of(request)
    trial, *_ = duplicate_write.plan(request, request.calls[0], knowledge)
    assert isinstance(trial, Trial)
    calls = in_sequence([*normal[:-1], structs.replace(normal[-1], **RESET), *retry])
    judgment = duplicate_write.judge(History(trial, good(), 1.0, took_effect=True, calls=calls), request, knowledge)
    return judgment.severity if isinstance(judgment, Weakness) else judgment


@pytest.mark.parametrize(
    ("first", "retry", "expected"),
    [
        pytest.param(sql(UPSERT, "a"), sql(UPSERT, "a"), None, id="identical"),
        pytest.param(sql(UPSERT, "a"), sql(UPSERT, "a", time=2), None, id="new value"),
        pytest.param(sql(UPSERT, "a"), sql(UPSERT, "b"), Severity.HIGH, id="new key"),
        pytest.param(sql(INSERT, "a", 1, 1), sql(INSERT, "a", 2, 0), None, id="skipped"),
        pytest.param(sql(INSERT, "a", 1, 1), sql(INSERT, "b", 1, 1), Severity.HIGH, id="inserted"),
        pytest.param(
            *(sql(f"with new as ({UPSERT} returning id) select id from new", key) for key in "ab"),
            MAY_BE_REPEATABLE,
            id="unknown key",
        ),
        pytest.param(mongodb(number="a"), mongodb(2, number="a"), None, id="same filter"),
        pytest.param(mongodb(number="a"), mongodb(number="b"), Severity.HIGH, id="new filter"),
        pytest.param(mongodb(_id="a", version=1), mongodb(_id="a", version=2), None, id="same ID"),
        pytest.param(mongodb(_id="a"), mongodb(_id="b"), Severity.HIGH, id="new ID"),
    ],
)
def test_the_retry_of_an_upsert_must_keep_its_key(first: Call, retry: Call, expected: object) -> None:
    assert verdict([first], [retry]) == expected


def test_a_retry_may_begin_with_the_upsert_of_another_row() -> None:
    assert verdict([sql(UPSERT, "a"), sql(UPSERT, "b")], [sql(UPSERT, "a", 2), sql(UPSERT, "b", 2)]) is None
