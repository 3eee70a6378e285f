"""Tests of the calls that the recorder finds in MongoDB."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.proxy.protocols.mongodb.address_rewrite import MongoDbAddressRewriter
from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.mongodb_wire import compressed, message, reply
from tests.support.proxy.changes import change_of
from tests.support.proxy.engine_driver import fault
from tests.support.proxy.mongodb_dialogs import INSERT, PRIMARY, STREAM_REQUEST, connect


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
