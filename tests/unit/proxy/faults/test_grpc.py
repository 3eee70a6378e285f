"""Tests of the gRPC fault in the engine, with a third-party HTTP/2 library at both ends."""

import random
from typing import Any

import h2.events
import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.toxics.delay_queue import DelayQueue
from tests.support.protocols.grpc_wire import GrpcDriver, ReceivedCall, is_intact_echo, message
from tests.support.proxy.engine_driver import EngineDriver, fault

INITIAL_WINDOW_BYTES = 65_535
"""The flow-control window of a new connection. It is back at this size once all data has been acknowledged."""

# The values of the header grpc-status.
OK = "0"
DEADLINE_EXCEEDED = "4"
NOT_FOUND = "5"
ABORTED = "10"
UNAVAILABLE = "14"


def test_a_status_is_returned_instead_of_calling_the_service() -> None:
    grpc = GrpcDriver()
    for _ in range(5):
        assert is_intact_echo(grpc.unary(), b"q")
    grpc.driver.set_faults(
        error := fault("grpc", status="NOT_FOUND", message="50% é", match={"path": "*/Add"}, addFaultHeader=True)
    )
    for _ in range(3):
        call = grpc.unary(secret="s" * 50)
        assert call.head["grpc-status"] == NOT_FOUND
        assert call.head["grpc-message"] == "50%25 %C3%A9"
        assert call.head["raftchaos-fault"] == "grpc"
        assert is_intact_echo(grpc.unary("/shop.Cart/Get", b"other", secret="s" * 50), b"other")
    assert error.effect.report() == {"affected": 3, "calls": 3, "unmatched": 3}
    grpc.driver.set_faults()
    for n in range(5):
        assert is_intact_echo(grpc.unary(secret=f"s{n}"), b"q")
    assert len(grpc.at_service) == 13, "the service has not seen the others"


@pytest.mark.parametrize("first_part_bytes", [5, 500], ids=["within the header", "within the payload"])
def test_a_status_waits_for_the_end_of_a_frame_of_another_call(first_part_bytes: int) -> None:
    grpc = GrpcDriver(fault("grpc", match={"path": "/failing/*"}))
    healthy_stream = grpc.begin()
    grpc.service.send_headers(healthy_stream, [(":status", "200"), ("content-type", "application/grpc")])
    grpc.pump()
    grpc.service.send_data(healthy_stream, message(b"x" * 1000))
    frame = grpc.service.data_to_send()
    grpc.driver.data(DOWNSTREAM, frame[:first_part_bytes])
    failing_stream = grpc.begin("/failing/Call")
    grpc.driver.data(DOWNSTREAM, frame[first_part_bytes:])
    grpc.pump()
    assert grpc.at_client[healthy_stream].messages == [b"x" * 1000]
    assert grpc.at_client[failing_stream].head["grpc-status"] == UNAVAILABLE
    assert is_intact_echo(grpc.unary(), b"q")


def test_a_call_that_is_answered_while_the_client_still_sends() -> None:
    grpc = GrpcDriver(fault("grpc", match={"path": "/up/*"}))
    for _ in range(40):  # In total this exceeds the connection's window, so the proxy must replenish it.
        stream = grpc.begin("/up/Load")
        assert grpc.at_client[stream].head["grpc-status"] == UNAVAILABLE
    for _ in range(40):
        stream = grpc.client.get_next_available_stream_id()
        grpc.client.send_headers(
            stream,
            [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", "/up/Load"),
                (":authority", "a"),
                ("content-type", "application/grpc+proto"),
            ],
        )
        grpc.client.send_data(stream, b"x" * 10_000, pad_length=9)
        grpc.pump()
    assert grpc.client.outbound_flow_control_window == INITIAL_WINDOW_BYTES
    assert is_intact_echo(grpc.unary(data=b"z" * 100_000), b"z" * 100_000)


@pytest.mark.parametrize(("direction", "status"), [("downstream", "ABORTED"), ("downstream", None), ("upstream", 4)])
def test_a_stream_is_aborted_after_a_number_of_messages(direction: str, status: str | int | None) -> None:
    grpc = GrpcDriver()
    stream = grpc.begin("/chat/Both")
    grpc.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc")])
    grpc.send_messages(grpc.service, stream, b"before" * 10)
    parameters = {} if status is None else {"status": status}
    cut = fault("grpc", action="abort", afterMessages=3, direction=direction, match={"path": "/chat/*"}, **parameters)
    grpc.driver.set_faults(cut)
    source = grpc.service if direction == "downstream" else grpc.client
    source.send_data(stream, b"".join(message(b"%d" % n) for n in range(6)))
    grpc.pump()
    at_client = grpc.at_client[stream]
    at_service = grpc.at_service[stream]
    assert at_service.reset == ErrorCodes.CANCEL
    if direction == "downstream":
        assert at_client.messages == [b"before" * 10, b"0", b"1", b"2"]
    else:
        assert at_service.messages == [b"0", b"1", b"2"]
    if status is None:
        assert at_client.reset == ErrorCodes.INTERNAL_ERROR
    else:
        assert at_client.trailers["grpc-status"] == (ABORTED if status == "ABORTED" else DEADLINE_EXCEEDED)
    assert cut.effect.report() == {"affected": 1, "calls": 1}
    grpc.driver.set_faults()
    for _ in range(3):
        assert is_intact_echo(grpc.unary(), b"q")
    assert source.outbound_flow_control_window == INITIAL_WINDOW_BYTES


def test_messages_are_delayed_without_holding_up_other_calls() -> None:
    slow = fault("grpc", action="delay", delayMs=500, match={"path": "/slow/*"}, addFaultHeader=True)
    grpc = GrpcDriver()
    grpc.unary()
    grpc.driver.set_faults(slow)
    late = grpc.unary("/slow/One", x_y="1")
    assert not late.data
    assert is_intact_echo(grpc.unary(), b"q")
    grpc.driver.advance(0.49)
    grpc.pump()
    assert not late.data
    grpc.driver.advance(0.02)
    grpc.pump()
    assert is_intact_echo(late, b"q")
    assert late.ended
    assert late.head["raftchaos-fault"] == "grpc"
    assert slow.effect.report() == {"affected": 1, "messages": 1, "delayedMs": 500, "unmatched": 1}
    last = grpc.unary("/slow/Two")
    grpc.driver.set_faults()
    grpc.pump()
    assert is_intact_echo(last, b"q"), "delayed messages are released at once"
    assert grpc.driver.budget.queued_bytes == 0


def test_an_incoming_frame_does_not_poll_every_delayed_call(monkeypatch: pytest.MonkeyPatch) -> None:
    grpc = GrpcDriver(fault("grpc", action="delay", delayMs=500, direction="both"))
    streams = []
    for _ in range(80):
        streams.append(grpc.begin())
        grpc.client.send_data(streams[-1], message(b"q"), end_stream=True)
        grpc.pump()
    polls: list[float] = []
    pop_due = DelayQueue.pop_due

    def counting_pop_due(queue: DelayQueue, now: float) -> list[Any]:
        polls.append(now)
        return pop_due(queue, now)

    monkeypatch.setattr(DelayQueue, "pop_due", counting_pop_due)
    grpc.client.ping(b"anything")
    grpc.pump()
    assert not polls
    grpc.driver.advance(0.6)
    grpc.pump()
    assert len(polls) < 4 * len(streams)
    assert all(grpc.at_service[stream].messages == [b"q"] for stream in streams)
    assert grpc.driver.budget.queued_bytes == 0


def test_data_delayed_for_a_cancelled_call_is_released() -> None:
    grpc = GrpcDriver(fault("grpc", action="delay", delayMs=5000, jitterMs=100))
    for _ in range(20):
        stream = grpc.begin()
        grpc.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc")])
        grpc.send_messages(grpc.service, stream, b"x" * 20_000)
        grpc.client.reset_stream(stream)
        grpc.pump()
        assert grpc.at_service[stream].reset == ErrorCodes.NO_ERROR
    assert grpc.service.outbound_flow_control_window == INITIAL_WINDOW_BYTES
    assert grpc.driver.budget.queued_bytes == 0


def test_the_service_may_close_while_a_response_waits() -> None:
    grpc = GrpcDriver(fault("grpc", action="delay", delayMs=300))
    late = grpc.unary()
    grpc.driver.eof(DOWNSTREAM)
    assert not grpc.driver.shut[DOWNSTREAM]
    grpc.driver.advance(0.4)
    grpc.deliver()
    assert is_intact_echo(late, b"q")
    assert grpc.driver.shut[DOWNSTREAM]


def test_a_zero_size_header_table_and_padding_are_supported() -> None:
    grpc = GrpcDriver(fault("grpc", match={"path": "/x/*"}), header_table_size=0)
    assert grpc.unary("/x/y").head["grpc-status"] == UNAVAILABLE
    for _ in range(3):
        assert is_intact_echo(grpc.unary(), b"q")
    cut = fault("grpc", action="abort", afterMessages=50, direction="both")
    grpc.driver.set_faults(cut)
    for _ in range(30):
        stream = grpc.begin()
        grpc.send_messages(grpc.client, stream, b"y" * 20_000, padding=200, last=True)
        assert grpc.at_service[stream].messages == [b"y" * 20_000]
        grpc.respond(stream, b"r")
    assert grpc.client.outbound_flow_control_window == INITIAL_WINDOW_BYTES


def test_traffic_that_is_not_grpc_is_unaffected() -> None:
    error = fault("grpc")
    grpc = GrpcDriver(error)
    stream = grpc.client.get_next_available_stream_id()
    grpc.client.send_headers(
        stream, [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "a")], end_stream=True
    )
    grpc.pump()
    assert grpc.at_service[stream].ended
    assert error.effect.report() == {"affected": 0, "unmatched": 1}
    for first, counter in ((b"\x16\x03\x01", "unreadable_tls"), (b"SSH-2.0\r\n", "skipped_not_http")):
        other = fault("grpc")
        driver = EngineDriver([other])
        driver.client(first)
        assert other.effect.report() == {"affected": 0, counter: 1}
    http = fault("http_error")
    grpc.driver.set_faults(http)
    assert http.effect.report() == {"affected": 0, "skipped_http2": 1}


def test_the_service_may_speak_first() -> None:
    error = fault("grpc")
    driver = EngineDriver()
    service = H2Connection(H2Configuration(client_side=False))
    service.initiate_connection()
    hello = service.data_to_send()
    driver.service(hello[:5])
    driver.service(hello[5:])
    driver.set_faults(error)
    client = H2Connection(H2Configuration(client_side=True))
    client.initiate_connection()
    client.send_headers(
        1,
        [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/a/b"),
            (":authority", "a"),
            ("content-type", "application/grpc"),
        ],
    )
    driver.client(client.data_to_send())
    events = client.receive_data(driver.sent[DOWNSTREAM])
    assert any(isinstance(event, h2.events.StreamEnded) for event in events)
    assert error.effect.report()["calls"] == 1


@pytest.mark.parametrize("affected", [False, True])
def test_protocol_violations_are_relayed_unchanged(affected: bool) -> None:
    error = fault("grpc", match={"path": "/x/*"})
    grpc = GrpcDriver(error)
    grpc.unary("/x/y" if affected else "/y")
    before = [len(sent) for sent in grpc.driver.sent]
    bad = b"\0\0\1\1\4\0\0\0\x63\xff" + b"rest"  # The header block names an index that is not in the table.
    grpc.driver.client(bad)
    if affected:
        assert grpc.driver.over is Reset, "the header tables of the two ends have diverged"
        return
    grpc.driver.client(b"more")
    grpc.driver.service(b"nothing of sense")
    assert grpc.driver.sent[UPSTREAM][before[0] :] == bad + b"more"
    assert grpc.driver.sent[DOWNSTREAM][before[1] :] == b"nothing of sense"
    assert error.effect.report() == {"affected": 0, "unmatched": 1, "unreadable_other": 1}


def test_streams_beyond_the_tracking_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.proxy.protocols.http2.filter.MAX_HTTP2_STREAMS", 10)
    grpc = GrpcDriver(fault("grpc", match={"path": "/x/*"}))
    grpc.unary("/x/y")
    streams = [grpc.begin() for _ in range(12)]
    assert [grpc.at_client.get(stream, ReceivedCall()).reset for stream in streams] == [None] * 10 + [
        ErrorCodes.REFUSED_STREAM
    ] * 2
    grpc.respond(streams[0])
    plain = GrpcDriver()
    streams = [plain.begin() for _ in range(12)]
    for stream in streams:
        plain.respond(stream, b"a")
        assert is_intact_echo(plain.at_client[stream], b"a")


SPLIT_OFFSETS = st.lists(st.integers(0, 60_000), max_size=12)
FAULT_PARAMETERS: list[dict[str, Any]] = [
    {"action": "status"},
    {"action": "abort", "afterMessages": 1},
    {"action": "abort", "afterMessages": 1, "status": 14, "direction": "upstream"},
    {"action": "delay", "delayMs": 50, "jitterMs": 50, "direction": "both"},
]


@given(
    SPLIT_OFFSETS,
    st.sampled_from(FAULT_PARAMETERS),
    st.integers(0, 1 << 30),
    st.lists(st.integers(0, 40_000), min_size=1, max_size=8),
)
@settings(max_examples=60, deadline=None)
def test_toggling_a_fault_leaves_the_connection_intact(split_offsets, parameters, seed, sizes) -> None:
    rng = random.Random(seed)
    grpc_fault = fault("grpc", seed, probability=0.5, **parameters)
    grpc = GrpcDriver(split_offsets=split_offsets)
    for size in sizes:
        grpc.driver.set_faults(*([grpc_fault] if rng.random() < 0.6 else []))
        stream = grpc.begin(some=f"thing{size % 3}")
        if grpc.at_client.get(stream, ReceivedCall()).ended:
            continue
        size = min(size, 15_000)
        grpc.send_messages(grpc.client, stream, b"c" * size)
        if rng.random() < 0.5:
            grpc.driver.set_faults()
            grpc.pump()
        if grpc.at_client.setdefault(stream, ReceivedCall()).reset is not None or grpc.at_client[stream].ended:
            continue
        grpc.client.end_stream(stream)
        grpc.pump()
        grpc.driver.advance(0.2)
        grpc.pump()
        at_service = grpc.at_service[stream]
        assert at_service.messages == [b"c" * size]
        if at_service.reset is None:
            grpc.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc"), ("x-n", "1")])
            grpc.send_messages(grpc.service, stream, b"s" * size)
            if grpc.at_service[stream].reset is None:
                grpc.service.send_headers(stream, [("grpc-status", "0"), ("x-end", "y")], end_stream=True)
            grpc.pump()
            grpc.driver.advance(0.2)
            grpc.pump()
            assert grpc.at_client[stream].messages == [b"s" * size]
    grpc.driver.set_faults()
    grpc.pump()
    assert is_intact_echo(grpc.unary(data=b"end"), b"end")
    assert grpc.client.outbound_flow_control_window == grpc.service.outbound_flow_control_window == INITIAL_WINDOW_BYTES
    assert grpc.driver.budget.queued_bytes == 0


def close_bucket(grpc: GrpcDriver) -> TrafficBucket:
    return TrafficBucket.decode(grpc.driver.folding.close_second(1_700_000_000, {}).encode())


def test_calls_are_counted_with_their_status_and_latency() -> None:
    grpc = GrpcDriver()
    for status, seconds in ((OK, 0.1), (OK, 0.1), (UNAVAILABLE, 0.4), (NOT_FOUND, 0.1)):
        stream = grpc.begin()
        grpc.send_messages(grpc.client, stream, b"question", last=True)
        grpc.driver.advance(seconds)
        grpc.respond(stream, b"answer", status=status)
    bucket = close_bucket(grpc)
    assert bucket.counts["type"]["request"] == (4, 1)  # NOT_FOUND is not a failure of the service.
    assert bucket.counts["endpoint"] == {"POST /shop.Cart/Add": (4, 1)}
    assert bucket.counts["status"] == {"200": (2, 0), "503": (1, 1), "404": (1, 0)}
    assert bucket.counts["protocol"] == {"http2": (5, 1)}  # The connection counts too.
    assert bucket.latencies[""].quantile(0.5) == pytest.approx(100, rel=0.02)
    assert bucket.latencies["POST /shop.Cart/Add"].quantile(1.0) == pytest.approx(400, rel=0.02)
    assert [sample["protocol"] for sample in bucket.samples] == ["http2"]


def test_fault_effects_on_calls_are_counted() -> None:
    delay = fault("grpc", action="delay", delayMs=500, match={"path": "/slow/*"})
    grpc = GrpcDriver(delay, fault("grpc", status="UNAVAILABLE", match={"path": "/bad/*"}))
    bad = grpc.begin("/bad/Get")
    slow = grpc.begin("/slow/Get")
    grpc.send_messages(grpc.client, slow, b"question", last=True)
    grpc.respond(slow, b"answer")
    assert grpc.at_client[bad].ended
    grpc.driver.advance(1.0)
    grpc.pump()
    bucket = close_bucket(grpc)
    assert bucket.counts["endpoint"] == {"POST /bad/Get": (1, 1), "POST /slow/Get": (1, 0)}
    assert bucket.latencies["POST /slow/Get"].quantile(0.5) == pytest.approx(500, rel=0.02)
    assert grpc.driver.folding.traffic.affected_by_endpoint == {"POST /bad/Get": 1, "POST /slow/Get": 1}
    assert delay.effect.delays.quantile(0.5) == pytest.approx(500, rel=0.02)


def test_a_cancelled_call_fails_unless_its_response_had_begun() -> None:
    grpc = GrpcDriver()
    waiting = grpc.begin("/a/Wait")
    watching = grpc.begin("/a/Watch")
    lost = grpc.begin("/a/Lost")
    grpc.service.send_headers(watching, [(":status", "200"), ("content-type", "application/grpc")])
    grpc.pump()
    for stream in (waiting, watching):
        grpc.client.reset_stream(stream, error_code=ErrorCodes.CANCEL)
    grpc.pump()
    assert close_bucket(grpc).counts["endpoint"] == {"POST /a/Wait": (1, 1)}
    grpc.driver.engine.on_abort()
    assert lost in grpc.at_service
    bucket = close_bucket(grpc)
    assert bucket.counts["endpoint"] == {"POST /a/Lost": (1, 1)}
    assert not bucket.latencies
