"""Tests of the calls that the recorder finds in every protocol, with and without faults that select them."""

import hashlib
import random

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.proxy.results.coverage import Coverage
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.postgresql_wire import STARTUP_MESSAGE, postgresql_message
from tests.support.proxy.changes import record
from tests.support.proxy.conversations import (
    AMQP,
    CONVERSATIONS,
    GRPC,
    HTTP,
    INSERTED,
    KAFKA,
    MONGODB,
    MYSQL,
    POSTGRESQL,
    REDIS,
    SIMPLE_QUERY,
    SYNC,
    TLS,
    Conversation,
    execute,
    http_request,
    prepare,
    redis_command,
    tls_record,
)
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.sweeps import sweep

every_protocol = pytest.mark.parametrize("conversation", CONVERSATIONS, ids=lambda conversation: conversation.protocol)


@pytest.fixture
def recorder() -> CallRecorder:
    return CallRecorder("p", b"key")


def trial_fault(kind: str, **parameters: object) -> TrafficFault:
    created_fault = fault(kind, **parameters)
    created_fault.trial_id = kind
    return created_fault


def trace(recorder: CallRecorder) -> list[Call]:
    return sorted(recorder.take().calls, key=lambda call: call.id)


def outcomes(recorder: CallRecorder) -> list[tuple[CallOutcome, tuple[str, ...]]]:
    return [(call.outcome, call.fault_ids) for call in trace(recorder)]


@every_protocol
def test_the_trace_has_each_call_but_no_content(conversation: Conversation, recorder: CallRecorder) -> None:
    driver = conversation.connect(recorder)
    for index in range(3):
        conversation.call(driver, index)
    recorded = recorder.take()
    assert [(call.protocol, call.name, call.outcome) for call in recorded.calls] == [
        (conversation.protocol, conversation.name, CallOutcome.ANSWERED)
    ] * 3
    assert len({call.digest for call in recorded.calls}) == 1
    assert "secret" not in repr(recorded)
    assert driver.sent == [b"".join(conversation.requests), b"".join(conversation.replies)]
    driver.set_faults()
    assert driver.engine.is_passive


@every_protocol
def test_a_reset_comes_before_the_server_sees_the_call(conversation: Conversation, recorder: CallRecorder) -> None:
    reset = trial_fault("reset_peer", call={"name": conversation.name, "number": 2})
    driver = conversation.connect(recorder, reset)
    conversation.call(driver, 0)
    conversation.call(driver, 1)
    assert driver.over is Reset
    assert driver.sent == [conversation.requests[0], conversation.replies[0]]
    assert outcomes(recorder) == [(CallOutcome.ANSWERED, ()), (CallOutcome.CONNECTION_LOST, ("reset_peer",))]
    assert Coverage.from_effect(reset.effect.report()) == Coverage(1, 1, ())


@every_protocol
@pytest.mark.parametrize("ending", ["reset", "close", "silent"])
def test_a_lost_reply_never_arrives(conversation: Conversation, ending: str, recorder: CallRecorder) -> None:
    driver = conversation.connect(recorder, trial_fault("lose_reply", ending=ending, call={"number": 2}))
    conversation.call(driver, 0)
    conversation.call(driver, 1)
    driver.advance(0.5)
    assert driver.over is {"reset": Reset, "close": Close, "silent": None}[ending]
    driver.set_faults(recorder)
    assert driver.over is not None
    assert driver.sent == [b"".join(conversation.requests[:2]), conversation.replies[0]]
    assert outcomes(recorder) == [(CallOutcome.ANSWERED, ()), (CallOutcome.CONNECTION_LOST, ("lose_reply",))]


@every_protocol
def test_a_blackhole_holds_a_call_until_the_revert(conversation: Conversation, recorder: CallRecorder) -> None:
    blackhole = trial_fault("blackhole", call={"count": 1})
    held = conversation.connect(recorder, blackhole)
    other = conversation.connect(recorder, blackhole)
    conversation.call(held, 0)
    conversation.call(other, 0)
    held.advance(60)
    assert outcomes(recorder) == [(CallOutcome.PENDING, ("blackhole",)), (CallOutcome.ANSWERED, ())]
    assert not held.sent[DOWNSTREAM]
    held.set_faults(recorder)
    [call] = trace(recorder)
    assert (call.outcome, call.ended_at) == (CallOutcome.ANSWERED, call.started_at + 60)
    assert held.sent[DOWNSTREAM] == conversation.replies[0]


@every_protocol
def test_a_client_that_gives_up_is_recorded(conversation: Conversation, recorder: CallRecorder) -> None:
    driver = conversation.connect(recorder, trial_fault("blackhole"))
    conversation.call(driver, 0)
    driver.advance(2)
    driver.eof(UPSTREAM)
    [call] = trace(recorder)
    assert (call.outcome, call.ended_at, call.fault_ids) == (CallOutcome.CLIENT_CLOSED, driver.now, ("blackhole",))


@pytest.mark.parametrize("conversation", [HTTP, GRPC, AMQP, REDIS, POSTGRESQL, KAFKA], ids=lambda item: item.protocol)
@pytest.mark.parametrize("seed", range(5))
def test_pipelined_calls_are_told_apart_in_any_chunking(
    conversation: Conversation, seed: int, recorder: CallRecorder
) -> None:
    """The first call is still unanswered when the fault begins."""
    rng = random.Random(seed)
    driver = conversation.connect()
    driver.client(conversation.requests[0])
    driver.set_faults(recorder, trial_fault("lose_reply", call={"number": 2}))
    for direction, data in enumerate([b"".join(conversation.requests[1:]), b"".join(conversation.replies)]):
        offset = 0
        while offset < len(data):
            size = rng.choice([1, 7, 200])
            driver.data(direction, data[offset : offset + size])
            offset += size
    assert driver.over is Reset
    assert driver.sent[DOWNSTREAM] == b"".join(conversation.replies[:2])
    assert outcomes(recorder) == [(CallOutcome.ANSWERED, ()), (CallOutcome.CONNECTION_LOST, ("lose_reply",))]


@every_protocol
@pytest.mark.parametrize("seed_count", sweep([50, 400], quick=[50]))
def test_recording_does_not_change_damaged_traffic(
    conversation: Conversation, recorder: CallRecorder, seed_count: int
) -> None:
    for seed in range(seed_count):
        rng = random.Random(seed)
        driver = conversation.connect(recorder)
        expected = [b"", b""]
        for messages in zip(conversation.requests, conversation.replies, strict=True):
            for direction, message in enumerate(messages):
                data = bytes(rng.randrange(256) if rng.random() < 0.01 else byte for byte in message)
                expected[direction] += data
                split = rng.randrange(1, len(data))
                driver.data(direction, data[:split])
                driver.data(direction, data[split:])
        driver.eof(UPSTREAM)
        driver.eof(DOWNSTREAM)
        assert driver.sent == expected, seed
        assert all(call.outcome is not CallOutcome.PENDING for call in trace(recorder)), seed


def test_each_statement_before_a_sync_is_a_call(recorder: CallRecorder) -> None:
    driver = POSTGRESQL.connect(recorder)
    driver.client(prepare(b"BEGIN") + execute() + execute(b"s1") * 3 + SYNC)
    error = postgresql_message(b"E", b"SERROR\0VERROR\0C23505\0\0")
    driver.service(postgresql_message(b"C", b"BEGIN\0") + INSERTED + error + b"Z\0\0\0\5E")
    assert [(call.name, call.outcome, call.in_transaction, call.rows_changed) for call in trace(recorder)] == [
        ("BEGIN", CallOutcome.ANSWERED, False, None),
        ("INSERT orders", CallOutcome.ANSWERED, True, 1),
        ("INSERT orders", CallOutcome.ERROR, True, None),
        ("INSERT orders", CallOutcome.ERROR, True, None),
    ]


@pytest.mark.parametrize(
    ("conversation", "kind"), [(HTTP, "http_error"), (HTTP, "http_abort"), (GRPC, "grpc"), (REDIS, "redis_error")]
)
def test_faults_on_messages_affect_only_the_selected_call(
    conversation: Conversation, kind: str, recorder: CallRecorder
) -> None:
    parameters = {"afterBytes": 1} if kind == "http_abort" else {}
    error = trial_fault(kind, **parameters, call={"name": conversation.name, "number": 2, "count": 1})
    for _ in range(3):
        conversation.call(conversation.connect(recorder, error), 0)
    assert [call.fault_ids for call in trace(recorder)] == [(), (kind,), ()]
    coverage = Coverage.from_effect(error.effect.report())
    assert coverage.affected == 1
    assert coverage.not_matched >= 2
    assert not coverage.could_not_be_affected


@pytest.mark.parametrize(
    ("kind", "call"), [("connection_refused", {}), ("reset_peer", {"name": "connect"})], ids=["refused", "reset"]
)
def test_new_connections_can_be_counted(kind: str, call: dict[str, object], recorder: CallRecorder) -> None:
    refusal = trial_fault(kind, call={**call, "number": 2, "count": 2})
    assert REDIS.connect(refusal).over is None
    assert [EngineDriver([recorder, refusal]).over for _ in range(4)] == [None, Reset, Reset, None]
    assert [(call.kind, bool(call.fault_ids)) for call in trace(recorder)] == [
        (CallKind.CONNECT, is_affected) for is_affected in (False, True, True, False)
    ]


def test_the_tls_handshake_and_the_closing_alert_are_no_requests(recorder: CallRecorder) -> None:
    driver = EngineDriver([recorder])
    for direction, data in TLS.opening:
        driver.data(direction, data)
    driver.client(tls_record(20, b"\1") + tls_record(23, bytes(69)))
    TLS.call(driver, 0)
    driver.client(tls_record(23, bytes(19)))
    assert [call.name for call in trace(recorder)] == ["connect", "handshake", "exchange"]


def test_digests_tell_requests_and_idempotency_keys_apart(recorder: CallRecorder) -> None:
    driver = HTTP.connect(recorder)
    for key, body in [("a", b"1"), ("a", b"2"), ("b", b"1")]:
        driver.client(http_request("POST /charges", f"Idempotency-Key: {key}", "User-Agent: shop/1.0", body=body))
    recorded = recorder.take()
    first, second, third = recorded.calls
    assert first.digest == third.digest != second.digest
    assert first.idempotency_key_digest == second.idempotency_key_digest != third.idempotency_key_digest
    assert recorded.client is not None
    assert recorded.client.library == "shop/1.0"


def test_an_idempotency_key_may_be_a_field_of_the_body(recorder: CallRecorder) -> None:
    driver = HTTP.connect(recorder)
    for body in (b'{"idempotency_key": "a"}', b"idempotencyKey=a&cents=5", b'{"idempotency_key": null}'):
        driver.client(http_request("POST /charges", body=body))
    first, second, third = (call.idempotency_key_digest for call in recorder.take().calls)
    assert first == second != third == ""


def test_the_client_library_is_known_from_before_the_recording(recorder: CallRecorder) -> None:
    driver = REDIS.connect()
    for attribute, value in [(b"LIB-NAME", b"redis-py"), (b"LIB-VER", b"5.0.1")]:
        driver.client(redis_command(b"CLIENT", b"SETINFO", attribute, value))
        driver.service(b"+OK\r\n")
    driver.set_faults(recorder)
    REDIS.call(driver, 0)
    client = recorder.take().client
    assert client is not None
    assert (client.protocol, client.library) == (CallProtocol.REDIS, "redis-py 5.0.1")


@pytest.mark.parametrize("limit", ["common.limits.MAX_OPEN_CALLS", "scan.proxies.recorder.MAX_RECORDED_CALLS"])
def test_overflow_is_reported(limit: str, recorder: CallRecorder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"raftchaos.{limit}", 2)
    driver = REDIS.connect(recorder)
    driver.client(b"".join(REDIS.requests))
    driver.service(b"".join(REDIS.replies))
    recorded = recorder.take()
    assert [call.outcome for call in recorded.calls] == [CallOutcome.ANSWERED] * 2
    assert recorded.dropped_calls > 0
    assert driver.sent[DOWNSTREAM] == b"".join(REDIS.replies)


# ---- What a call reveals about its effect


@pytest.mark.parametrize(
    ("sql", "name", "kind", "is_idempotent"),
    [
        (b"select * from users where id = 1 for update", "SELECT users", CallKind.READ, True),
        (b"SELECT 1", "SELECT", CallKind.CONTROL, True),
        (b"-- ping", "other", CallKind.CONTROL, True),
        (b"insert into orders values ('on conflict')", "INSERT orders", CallKind.WRITE, False),
        (b"insert into orders values ($1) on conflict do nothing", "INSERT orders", CallKind.WRITE, False),
        (b"update stock set seen = now() - $1", "UPDATE stock", CallKind.WRITE, True),
        (b'UPDATE "stock" SET "n" = ("stock"."n" - 1)', "UPDATE stock", CallKind.WRITE, False),
        (
            b"with new as (insert into orders values (1) returning id) select id from new",
            "SELECT new",
            CallKind.WRITE,
            False,
        ),
        (b"ROLLBACK TO SAVEPOINT a", "ROLLBACK", CallKind.CONTROL, True),
        (b"START TRANSACTION", "START", CallKind.BEGIN, True),
    ],
)
def test_statements_are_classified(sql: bytes, name: str, kind: CallKind, is_idempotent: bool) -> None:
    call = record(sql.decode())
    assert (call.name, call.kind, call.is_idempotent) == (name, kind, is_idempotent)


@pytest.mark.parametrize(
    ("sql", "kind"),
    [
        (b"SELECT place_order($1)", CallKind.UNKNOWN),
        (b"SELECT * FROM shop.place_order($1)", CallKind.UNKNOWN),
        (b"SELECT count(*) FROM orders", CallKind.READ),
        (b"SELECT id FROM orders WHERE id IN (1)", CallKind.READ),
        (b"SELECT now()", CallKind.READ),
        (b"select pg_catalog.version()", CallKind.READ),
        (b"SELECT ship(id) FROM orders", CallKind.UNKNOWN),
        (b'SELECT id, count(shop."ship" (id)) FROM orders', CallKind.UNKNOWN),
        (b"WITH due AS (SELECT id FROM orders) SELECT 1 FROM due WHERE ship(id)", CallKind.UNKNOWN),
        (b"WITH due(id) AS (SELECT 1) SELECT lower(name), 'f(x)', id::numeric(4) FROM due", CallKind.READ),
        (b"SELECT CAST(id AS char(4)), rank() OVER (ORDER BY id) FROM (VALUES (1)) t(id)", CallKind.READ),
    ],
)
def test_a_query_of_a_function_may_write(sql: bytes, kind: CallKind) -> None:
    assert record(sql.decode()).kind is kind


def send_bytewise(driver: EngineDriver, data: bytes) -> None:
    for index in range(len(data)):
        driver.client(data[index : index + 1])


@pytest.mark.parametrize("conversation", [HTTP, REDIS, POSTGRESQL, MYSQL], ids=lambda entry: entry.protocol)
@pytest.mark.parametrize("value", [b"secret", b"absent"])
def test_a_value_is_found_across_reads(conversation: Conversation, value: bytes, recorder: CallRecorder) -> None:
    recorder.sought_patterns = frozenset({value})
    send_bytewise(conversation.connect(recorder), conversation.requests[0])
    assert recorder.take().calls[-1].has_request_data == (value == b"secret")


@pytest.mark.parametrize(
    ("conversation", "data"),
    [
        (HTTP, http_request("POST /notes", body=b"a needle")),
        (HTTP, b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nnee\r\n3\r\ndle\r\n0\r\n\r\n"),
        (REDIS, redis_command(b"set", b"key", bytes(5000) + b"needle")),
        (POSTGRESQL, postgresql_message(b"B", b"\0s1\0\0\0\0\1" + (5006).to_bytes(4) + bytes(5000) + b"needle\0\0")),
    ],
    ids=["body", "chunks", "argument", "parameter"],
)
def test_a_value_is_found_late_in_a_request(conversation: Conversation, data: bytes, recorder: CallRecorder) -> None:
    recorder.sought_patterns = frozenset({b"needle"})
    send_bytewise(conversation.connect(recorder), data)
    assert recorder.take().calls[-1].has_request_data


def test_a_refused_postgresql_login_has_failed_before_either_side_closes(recorder: CallRecorder) -> None:
    driver = EngineDriver()
    driver.set_faults(recorder)
    driver.client(STARTUP_MESSAGE)
    authenticated = postgresql_message(b"R", bytes(4))
    driver.service(authenticated + postgresql_message(b"E", b"SFATAL\0C53300\0Mtoo many connections\0\0"))
    assert [call.outcome for call in trace(recorder) if call.kind is CallKind.HANDSHAKE] == [CallOutcome.ERROR]


def test_a_login_is_not_searched(recorder: CallRecorder) -> None:
    recorder.sought_patterns = frozenset({b"secret"})
    REDIS.connect(recorder).client(redis_command(b"auth", b"secret"))
    assert not recorder.take().calls[-1].has_request_data


@every_protocol
def test_only_a_publish_is_a_message(conversation: Conversation, recorder: CallRecorder) -> None:
    conversation.call(conversation.connect(recorder), 0)
    assert recorder.take().calls[-1].is_message == (conversation is AMQP)


@pytest.mark.parametrize("loading", [(b"eval",), (b"SCRIPT", b"LOAD")], ids=["eval", "load"])
@pytest.mark.parametrize(
    ("body", "is_message"),
    [
        (b'rcall("XADD", KEYS[1], "*", "event", "added")', True),
        (b"redis.call('lpush', KEYS[1], redis.call('rpop', KEYS[2]))", False),
        (b"redis.call('incr', KEYS[1])", False),
    ],
    ids=["producer", "worker", "counter"],
)
def test_a_script_that_only_pushes_is_a_message_on_every_connection(
    loading: tuple[bytes, ...], body: bytes, is_message: bool, recorder: CallRecorder
) -> None:
    source = b"-- %s\n%s%s" % (loading[0], b" " * 20_000, body)
    send_bytewise(REDIS.connect(recorder), redis_command(*loading, source))
    assert recorder.take().calls[-1].is_message == (is_message and loading == (b"eval",))
    REDIS.connect(recorder).client(redis_command(b"evalsha", hashlib.sha1(source).hexdigest().encode(), b"0"))
    call = recorder.take().calls[-1]
    assert (call.is_message, call.kind) == (is_message, CallKind.WRITE if is_message else CallKind.UNKNOWN)


@pytest.mark.parametrize(
    "conversation",
    [HTTP, REDIS, POSTGRESQL, SIMPLE_QUERY, MYSQL, MONGODB],
    ids=lambda conversation: conversation.protocol,
)
def test_a_request_is_held_until_the_revert(conversation: Conversation, recorder: CallRecorder) -> None:
    selection = {"name": conversation.name, "after": conversation.name, "number": 1, "count": 1}
    hold = trial_fault("latency", latencyMs=60_000, direction="upstream", call=selection)
    driver = conversation.connect(recorder, hold)
    conversation.call(driver, 0)
    driver.client(conversation.requests[1])
    assert driver.sent[UPSTREAM] == conversation.requests[0]
    assert outcomes(recorder) == [(CallOutcome.ANSWERED, ()), (CallOutcome.PENDING, ("latency",))]
    driver.set_faults(recorder)
    assert driver.sent[UPSTREAM] == b"".join(conversation.requests[:2])
    driver.service(conversation.replies[1])
    assert outcomes(recorder) == [(CallOutcome.ANSWERED, ("latency",))]
