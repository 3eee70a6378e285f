"""Tests of the calls that the recorder finds in AMQP."""

import itertools
import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pamqp.commands import Basic, Channel, Queue
from pamqp.header import ContentHeader

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.amqp_wire import (
    HEARTBEAT,
    decode,
    delivery,
    encode,
    opening,
    publish,
)
from tests.support.proxy.amqp_dialogs import (
    READ_SIZES,
    TRAFFIC,
    amqp_error,
    connect,
    nack,
    split,
    take,
)
from tests.support.proxy.engine_driver import EngineDriver, fault


def trace(recorder: CallRecorder) -> list[tuple[str, CallOutcome]]:
    return [(call.name, call.outcome) for call in sorted(recorder.take().calls, key=lambda call: call.id)]


def test_the_trace_names_the_calls_and_the_client() -> None:
    recorder = CallRecorder("p", b"key")
    driver = EngineDriver([recorder])
    for direction, data in opening(confirms=False):
        driver.data(direction, data)
    driver.client(publish() + HEARTBEAT + encode(Queue.Declare(queue="a", nowait=True), Queue.Declare(queue="b")))
    driver.service(delivery(1))
    driver.client(encode(Basic.Ack(1)))
    driver.service(encode(Channel.Close(404, "NOT_FOUND", 50, 10)))
    recorded = recorder.take()
    answered = ["connect", "login", "channel.open", "basic.consume", "basic.publish", "queue.declare"]
    assert [(call.name, call.outcome) for call in sorted(recorded.calls, key=lambda call: call.id)] == [
        *((name, CallOutcome.ANSWERED) for name in answered),
        ("queue.declare", CallOutcome.ERROR),
        ("basic.deliver", CallOutcome.ANSWERED),
        ("basic.ack", CallOutcome.ANSWERED),
    ]
    assert recorded.client is not None
    assert (recorded.client.protocol, recorded.client.library) == ("amqp", "sample 1.0")


@pytest.mark.parametrize("ending", ["reset", "silent"])
@pytest.mark.parametrize(
    ("name", "direction", "data"),
    [("basic.deliver", DOWNSTREAM, delivery(1)), ("basic.ack", UPSTREAM, encode(Basic.Ack(1)))],
    ids=["delivery", "ack"],
)
def test_a_lost_delivery_or_ack_never_arrives(name: str, direction: int, data: bytes, ending: str) -> None:
    recorder = CallRecorder("p", b"key")
    lose_reply = fault("lose_reply", ending=ending, call={"name": name})
    lose_reply.trial_id = "lost"
    driver = connect(recorder, lose_reply)
    driver.data(direction, data)
    driver.advance(0.1)
    assert driver.over is (Reset if ending == "reset" else None)
    driver.set_faults(recorder)
    assert driver.over is Reset
    assert take(driver) == [b"", b""]
    assert [(call.outcome, call.fault_ids) for call in recorder.take().calls] == [
        (CallOutcome.CONNECTION_LOST, ("lost",))
    ]


def test_confirms_are_renumbered_after_a_nack_until_the_channel_closes() -> None:
    recorder = CallRecorder("p", b"key")
    driver = connect(recorder, amqp_error("nack", call={"number": 2, "count": 2}))
    driver.client(publish(b"1") + publish(b"2") + publish(b"3") + publish(b"4"))
    assert take(driver) == [publish(b"1") + publish(b"4"), nack(2) + nack(3)]
    assert [outcome for _, outcome in trace(recorder)] == ["pending", "error", "error", "pending"]
    driver.set_faults()
    driver.client(publish(b"5") + publish(b"6"))
    driver.service(encode(Basic.Ack(4), Basic.Ack(1), Basic.Ack(3, multiple=True)))
    assert take(driver)[DOWNSTREAM] == encode(Basic.Ack(6), Basic.Ack(1), Basic.Ack(5, multiple=True))
    driver.client(encode(Channel.Close(200, "", 0, 0)))
    driver.service(encode(Channel.CloseOk()))
    assert driver.engine.is_passive


@pytest.mark.parametrize(("error", "reply_code"), [("connection_close", 320), ("channel_close", 404)])
def test_a_selected_call_fails_without_reaching_the_broker(error: str, reply_code: int) -> None:
    recorder = CallRecorder("p", b"key")
    driver = connect(recorder, amqp_error(error, call={"name": "basic.publish"}))
    driver.client(publish())
    driver.service(encode(Channel.CloseOk()))
    to_broker, to_client = take(driver)
    assert [method.reply_code for method in decode(to_broker + to_client)] == [200, reply_code]
    assert trace(recorder) == [("basic.publish", CallOutcome.ERROR)]


def test_a_huge_frame_is_not_buffered() -> None:
    chunk = bytes(64 * 1024)
    size = 200 * len(chunk) + 1
    driver = connect(CallRecorder("p", b"key"))
    driver.client(encode(Basic.Publish(), ContentHeader(body_size=size)) + b"\3\0\1" + size.to_bytes(4) + b"x")
    take(driver)
    tracemalloc.start()
    try:
        for _ in range(200):
            driver.client(chunk)
            assert take(driver)[UPSTREAM] == chunk
            driver.times.clear()
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < size / 10


@settings(max_examples=150, deadline=None)
@given(TRAFFIC, READ_SIZES, st.integers(1, 9))
def test_any_traffic_is_relayed_unchanged_while_it_is_traced(
    traffic: list[tuple[int, bytes]], read_size: int, switch_interval: int
) -> None:
    driver = connect()
    fault_sets = itertools.cycle([[CallRecorder("p", b"key")], []])
    for index, (direction, data) in enumerate(split(traffic, read_size)):
        if index % switch_interval == 0:
            driver.set_faults(*next(fault_sets))
        driver.data(direction, data)
    driver.set_faults()
    assert driver.sent == [b"".join(data for side, data in traffic if side == direction) for direction in (0, 1)]
