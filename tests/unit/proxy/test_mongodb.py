"""Tests of the MongoDB filter, the address rewriter and the fault `mongodb_error`, without sockets."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import limits
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.protocols.mongodb.address_rewrite import MongoDbAddressRewriter
from raftchaos.proxy.results.calls import CallKind
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.runtime.announcements import bypasses_proxies
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.mongodb_wire import bodies, compressed, message, reply
from tests.support.proxy.changes import change_of
from tests.support.proxy.engine_driver import EngineDriver, fault

VERSION = {"processId": 1, "counter": 6}
PRIMARY = {"topologyVersion": VERSION, "hosts": ["a:1"], "setName": "rs", "isWritablePrimary": True, "ok": 1.0}
INSERT = {"insert": "orders", "lsid": {"id": 1}, "txnNumber": 1}
STREAM_REQUEST = message({"hello": 1, "maxAwaitTimeMS": 10_000}, flags=1 << 16)


def connect(*faults: TrafficFault) -> EngineDriver:
    """Return a connection after its handshake."""
    driver = EngineDriver(faults)
    driver.client(message({"hello": 1}))
    driver.service(reply(PRIMARY))
    driver.sent = [b"", b""]
    return driver


def test_the_protocol_is_detected_whatever_the_size_of_the_first_message() -> None:
    for padding in range(700, 956):
        driver = EngineDriver()
        driver.client(message({"hello": 1, "comment": "x" * padding}))
        driver.catch_up()
        assert driver.stats.protocol == "mongodb", padding


def test_a_monitor_sees_a_secondary_from_the_first_refusal_until_the_fault_ends() -> None:
    step_down = fault("mongodb_error")
    monitor = connect(step_down)
    monitor.client(STREAM_REQUEST)
    monitor.advance(1)
    assert (monitor.sent[DOWNSTREAM], step_down.effect.report()["affected"]) == (b"", 0)
    connect(step_down).client(message(INSERT))
    monitor.advance(0.1)
    monitor.service(reply(PRIMARY, flags=2))
    monitor.set_faults()
    hellos = bodies(monitor.sent[DOWNSTREAM])
    assert [hello["isWritablePrimary"] for hello in hellos] == [False, False, True]
    assert [hello["topologyVersion"] for hello in hellos] == [VERSION] * 3
    assert monitor.engine.is_passive


def test_a_stream_that_opens_after_the_fault_corrects_a_changed_handshake() -> None:
    step_down = fault("mongodb_error")
    connect(step_down).client(message(INSERT))
    monitor = connect(step_down)
    monitor.set_faults()
    monitor.client(STREAM_REQUEST)
    assert bodies(monitor.sent[DOWNSTREAM]) == [PRIMARY]


def test_the_end_of_a_polled_stream_reaches_the_client() -> None:
    monitor = connect(fault("mongodb_error"))
    monitor.client(STREAM_REQUEST)
    monitor.eof(DOWNSTREAM)
    assert monitor.shut[DOWNSTREAM]


def test_a_refusal_aborts_its_transaction_on_the_server() -> None:
    driver = connect(fault("mongodb_error", call={}))
    driver.client(compressed(message({**INSERT, "autocommit": False})))
    driver.service(compressed(reply({"ok": 1.0})))
    assert bodies(driver.sent[UPSTREAM])[0].items() >= {"abortTransaction": 1, "txnNumber": 1}.items()
    assert bodies(driver.sent[DOWNSTREAM])[0]["errorLabels"] == ["TransientTransactionError"]


def test_commands_are_calls_and_a_retry_has_the_same_key() -> None:
    recorder = CallRecorder("p", b"key")
    driver = connect(recorder)
    commands: list[dict[str, Any]] = [
        INSERT,
        INSERT,
        {**INSERT, "txnNumber": 2},
        {"hello": 1},
        {"update": "stock", "updates": [{"u": {"$set": {"a": 1}}}]},
        {"update": "stock", "updates": [{"u": {"$inc": {"a": 1}}}]},
        {"createUser": "alice"},
    ]
    for command in commands:
        driver.client(message(command))
        driver.service(reply({"ok": 1.0, "n": 1}))
    _, first, retry, repetition, *others = recorder.take().calls
    assert (first.name, first.kind, first.rows_changed) == ("insert orders", CallKind.WRITE, 1)
    assert first.idempotency_key_digest == retry.idempotency_key_digest != repetition.idempotency_key_digest
    assert first.digest == repetition.digest
    expected = [("update stock", True), ("update stock", False), ("createUser", None)]
    assert [(call.name, call.is_idempotent) for call in others] == expected


def test_the_items_of_a_document_are_counted_at_any_depth() -> None:
    recorder = CallRecorder("p", b"key")
    values = {"empty": [], "items": [{"id": 1, "tags": ["a", "b"]}, None], "text": "a"}
    connect(recorder).client(message({"update": "carts", "updates": [{"q": {}, "u": {"$set": values}}]}))
    assert [each.item_count for each in change_of(recorder.take().calls[-1]).assignments] == [0, 4, None]


@pytest.mark.parametrize("cause", [MissCause.COMPRESSION, MissCause.MONGODB_MESSAGE])
def test_what_cannot_be_parsed_is_relayed_and_reported(cause: MissCause) -> None:
    if cause is MissCause.COMPRESSION:
        request = compressed(message(INSERT), compressor=3)
    else:
        request = message({**INSERT, "comment": "x" * 2 * limits.MAX_REWRITE_BYTES})
    refusal = fault("mongodb_error")
    driver = connect(refusal)
    for start in range(0, len(request), 1 << 20):
        driver.client(request[start : start + (1 << 20)])
        assert start - len(driver.sent[UPSTREAM]) <= limits.MAX_REWRITE_BYTES
    assert driver.sent[UPSTREAM] == request
    assert refusal.effect.report() == {"affected": 0, cause: 1}


@st.composite
def damaged_pieces(draw: st.DrawFn, stream: bytes) -> list[bytes]:
    """Return the stream with a few changed bytes, in three pieces."""
    data = bytearray(stream)
    positions = st.integers(0, len(data) - 1)
    for position, value in draw(st.lists(st.tuples(positions, st.integers(0, 255)), max_size=3)):
        data[position] = value
    first, second = sorted((draw(positions), draw(positions)))
    return [bytes(piece) for piece in (data[:first], data[first:second], data[second:]) if piece]


@settings(max_examples=300, deadline=None)
@given(
    damaged_pieces(message(INSERT) + compressed(message({"update": "a", "updates": [{"u": {}}]})) + STREAM_REQUEST),
    damaged_pieces(reply({"ok": 1.0, "n": 1}) + compressed(reply({"ok": 0.0, "errmsg": "a"})) + reply(PRIMARY, 2)),
    st.sampled_from(["", "not_primary", "shutdown", "write_concern_timeout"]),
)
def test_damaged_streams_raise_nothing_and_lose_nothing(
    requests: list[bytes], replies: list[bytes], error: str
) -> None:
    driver = connect(CallRecorder("p", b"key"), *([fault("mongodb_error", error=error)] if error else []))
    rewriter = MongoDbAddressRewriter(lambda address: address, lambda problem: None)
    for piece in requests:
        driver.client(piece)
    for piece in replies:
        driver.service(piece)
        rewriter.on_server_data(piece)
    driver.advance(1)
    driver.set_faults()
    if not error:
        assert driver.sent == [b"".join(requests), b"".join(replies)]


def test_all_members_are_rewritten_and_documents_are_not() -> None:
    rewriter = MongoDbAddressRewriter(lambda address: ("proxy", address[1] + 100), pytest.fail)
    hello = {**PRIMARY, "passives": ["b:2"], "arbiters": ["[::1]:3"], "me": "a:1", "primary": "a:1"}
    rows = {"cursor": {"firstBatch": [hello]}, "ok": 1.0}
    output = b"".join(rewriter.on_server_data(bytes([byte])) for byte in reply(hello) + reply(rows))
    members = {"hosts": ["proxy:101"], "passives": ["proxy:102"], "arbiters": ["proxy:103"]}
    assert bodies(output) == [{**hello, **members, "me": "proxy:101", "primary": "proxy:101"}, rows]


@pytest.mark.parametrize(
    ("servers", "is_temporary", "expected"),
    [
        (["db:27017"], False, True),
        ([], False, True),
        (["localhost:17017", "db:1"], False, False),
        (["db:27017"], True, False),
    ],
)
def test_announced_servers_bypass_a_proxy_that_is_not_among_them(
    servers: list[str], is_temporary: bool, expected: bool
) -> None:
    proxy = ProxySpec("p", "127.0.0.1:17017", "db:27017", is_temporary=is_temporary)
    assert bypasses_proxies(servers, proxy, proxy.listen) is expected


def test_without_pymongo_the_fault_is_refused_and_a_replica_set_is_reported() -> None:
    program = f"""
import sys
sys.modules["bson"] = None
from tests.support.proxy.engine_driver import EngineDriver, fault
driver = EngineDriver()
driver.stats.on_servers_announced = print
driver.client({message({"hello": 1})!r})
driver.service({reply(PRIMARY)!r})
driver.catch_up()
fault("mongodb_error")
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert result.stdout == "()\n", result.stderr
    assert result.stderr.endswith("pip install 'raftchaos[mongodb]'\n")
