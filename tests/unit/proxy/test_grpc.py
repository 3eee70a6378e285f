"""The fault of gRPC calls by events; both ends of the connection are a library of others."""

from __future__ import annotations

import random
from typing import Any

import h2.events
import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.core.stats.traffic_bucket import TrafficBucket
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.engine.delay_queue import DelayQueue
from tests.support.protocols.grpc_wire import GrpcDriver, ReceivedCall, is_intact_echo, message
from tests.support.proxy.engine_driver import EngineDriver, fault


def test_a_status_in_place_of_the_service() -> None:
    wire = GrpcDriver()
    for _ in range(5):
        assert is_intact_echo(wire.unary(), b"q")
    wire.driver.set_faults(
        error := fault("grpc", status="NOT_FOUND", message="50% é", match={"path": "*/Add"}, nameFault=True)
    )
    for _ in range(3):
        got = wire.unary(secret="s" * 50)
        assert got.head["grpc-status"] == "5"
        assert got.head["grpc-message"] == "50%25 %C3%A9"
        assert got.head["raftchaos-fault"] == "grpc"
        assert is_intact_echo(wire.unary("/shop.Cart/Get", b"other", secret="s" * 50), b"other")
    assert error.effect.report() == {"touched": 3, "calls": 3, "unmatched": 3}
    wire.driver.set_faults()
    for n in range(5):
        assert is_intact_echo(wire.unary(secret=f"s{n}"), b"q")
    assert len(wire.got[1]) == 13, "the service has not seen the others"


def test_a_call_that_is_answered_while_the_client_still_sends() -> None:
    wire = GrpcDriver(fault("grpc", match={"path": "/up/*"}))
    for _ in range(40):  # more than the window of the connection, which must be given back
        stream = wire.begin("/up/Load")
        assert wire.got[0][stream].head["grpc-status"] == "14"
    for _ in range(40):
        stream = wire.client.get_next_available_stream_id()
        wire.client.send_headers(
            stream,
            [
                (":method", "POST"),
                (":scheme", "http"),
                (":path", "/up/Load"),
                (":authority", "a"),
                ("content-type", "application/grpc+proto"),
            ],
        )
        wire.client.send_data(stream, b"x" * 10_000, pad_length=9)
        wire.pump()
    assert wire.client.outbound_flow_control_window == 65_535
    assert is_intact_echo(wire.unary(data=b"z" * 100_000), b"z" * 100_000)


@pytest.mark.parametrize(("direction", "status"), [("downstream", "ABORTED"), ("downstream", None), ("upstream", 4)])
def test_a_stream_is_cut_after_so_many_messages(direction: str, status: str | int | None) -> None:
    wire = GrpcDriver()
    stream = wire.begin("/chat/Both")
    wire.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc")])
    wire.say(wire.service, stream, b"before" * 10)
    given = {} if status is None else {"status": status}
    cut = fault("grpc", action="abort", afterMessages=3, direction=direction, match={"path": "/chat/*"}, **given)
    wire.driver.set_faults(cut)
    source = wire.service if direction == "downstream" else wire.client
    source.send_data(stream, b"".join(message(b"%d" % n) for n in range(6)))
    wire.pump()
    at_client = wire.got[0][stream]
    at_service = wire.got[1][stream]
    assert at_service.reset == 8
    if direction == "downstream":
        assert at_client.messages == [b"before" * 10, b"0", b"1", b"2"]
    else:
        assert at_service.messages == [b"0", b"1", b"2"]
    if status is None:
        assert at_client.reset == 2
    else:
        assert at_client.trailers["grpc-status"] == ("10" if status == "ABORTED" else "4")
    assert cut.effect.report() == {"touched": 1, "calls": 1}
    wire.driver.set_faults()
    for _ in range(3):
        assert is_intact_echo(wire.unary(), b"q")
    assert source.outbound_flow_control_window == 65_535


def test_messages_are_delayed_without_holding_up_other_calls() -> None:
    slow = fault("grpc", action="delay", delayMs=500, match={"path": "/slow/*"}, nameFault=True)
    wire = GrpcDriver()
    wire.unary()
    wire.driver.set_faults(slow)
    late = wire.unary("/slow/One", x_y="1")
    assert not late.data
    assert is_intact_echo(wire.unary(), b"q")
    wire.driver.advance(0.49)
    wire.pump()
    assert not late.data
    wire.driver.advance(0.02)
    wire.pump()
    assert is_intact_echo(late, b"q")
    assert late.ended
    assert late.head["raftchaos-fault"] == "grpc"
    assert slow.effect.report() == {"touched": 1, "messages": 1, "delayedMs": 500, "unmatched": 1}
    last = wire.unary("/slow/Two")
    wire.driver.set_faults()
    wire.pump()
    assert is_intact_echo(last, b"q"), "what it held goes at once"
    assert wire.driver.budget.queued_bytes == 0


def test_what_one_call_brings_costs_no_look_at_all_that_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    wire = GrpcDriver(fault("grpc", action="delay", delayMs=500, direction="both"))
    streams = []
    for _ in range(80):
        streams.append(wire.begin())
        wire.client.send_data(streams[-1], message(b"q"), end_stream=True)
        wire.pump()
    looks: list[float] = []
    due = DelayQueue.pop_due

    def counted(line: DelayQueue, now: float) -> list[Any]:
        looks.append(now)
        return due(line, now)

    monkeypatch.setattr(DelayQueue, "pop_due", counted)
    wire.client.ping(b"anything")
    wire.pump()
    assert not looks
    wire.driver.advance(0.6)
    wire.pump()
    assert len(looks) < 4 * len(streams)
    assert all(wire.got[1][stream].messages == [b"q"] for stream in streams)
    assert wire.driver.budget.queued_bytes == 0


def test_what_waits_for_a_call_that_is_given_up_is_given_back() -> None:
    wire = GrpcDriver(fault("grpc", action="delay", delayMs=5000, jitterMs=100))
    for _ in range(20):
        stream = wire.begin()
        wire.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc")])
        wire.say(wire.service, stream, b"x" * 20_000)
        wire.client.reset_stream(stream)
        wire.pump()
        assert wire.got[1][stream].reset == 0
    assert wire.service.outbound_flow_control_window == 65_535
    assert wire.driver.budget.queued_bytes == 0


def test_the_service_may_close_while_a_response_waits() -> None:
    wire = GrpcDriver(fault("grpc", action="delay", delayMs=300))
    late = wire.unary()
    wire.driver.eof(DOWNSTREAM)
    assert not wire.driver.shut[DOWNSTREAM]
    wire.driver.advance(0.4)
    wire.deliver()
    assert is_intact_echo(late, b"q")
    assert wire.driver.shut[DOWNSTREAM]


def test_a_client_that_wants_no_table_and_padding() -> None:
    wire = GrpcDriver(fault("grpc", match={"path": "/x/*"}), table=0)
    assert wire.unary("/x/y").head["grpc-status"] == "14"
    for _ in range(3):
        assert is_intact_echo(wire.unary(), b"q")
    cut = fault("grpc", action="abort", afterMessages=50, direction="both")
    wire.driver.set_faults(cut)
    for _ in range(30):
        stream = wire.begin()
        wire.say(wire.client, stream, b"y" * 20_000, padding=200, last=True)
        assert wire.got[1][stream].messages == [b"y" * 20_000]
        wire.respond(stream, b"r")
    assert wire.client.outbound_flow_control_window == 65_535


def test_what_is_no_grpc_is_not_touched() -> None:
    error = fault("grpc")
    wire = GrpcDriver(error)
    stream = wire.client.get_next_available_stream_id()
    wire.client.send_headers(
        stream, [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "a")], end_stream=True
    )
    wire.pump()
    assert wire.got[1][stream].ended
    assert error.effect.report() == {"touched": 0, "unmatched": 1}
    for first, kind in ((b"\x16\x03\x01", "skipped_tls"), (b"SSH-2.0\r\n", "skipped_not_http")):
        other = fault("grpc")
        driver = EngineDriver([other])
        driver.client(first)
        assert other.effect.report() == {"touched": 0, kind: 1}
    http = fault("http_error")
    wire.driver.set_faults(http)
    assert http.effect.report() == {"touched": 0, "skipped_http2": 1}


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


@pytest.mark.parametrize("touched", [False, True])
def test_what_breaks_the_rules_is_relayed_as_it_is(touched: bool) -> None:
    error = fault("grpc", match={"path": "/x/*"})
    wire = GrpcDriver(error)
    wire.unary("/x/y" if touched else "/y")
    before = [len(sent) for sent in wire.driver.sent]
    bad = b"\0\0\1\1\4\0\0\0\x63\xff" + b"rest"  # an index that the table does not have
    wire.driver.client(bad)
    if touched:
        assert wire.driver.over is Reset, "the table of the other end is not that of the sender any more"
        return
    wire.driver.client(b"more")
    wire.driver.service(b"nothing of sense")
    assert wire.driver.sent[UPSTREAM][before[0] :] == bad + b"more"
    assert wire.driver.sent[DOWNSTREAM][before[1] :] == b"nothing of sense"
    assert error.effect.report() == {"touched": 0, "unmatched": 1, "skipped_not_http": 1}


def test_more_streams_than_are_followed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.limits.MAX_HTTP2_STREAMS", 10)
    wire = GrpcDriver(fault("grpc", match={"path": "/x/*"}))
    wire.unary("/x/y")
    streams = [wire.begin() for _ in range(12)]
    assert [wire.got[0].get(stream, ReceivedCall()).reset for stream in streams] == [None] * 10 + [7] * 2
    wire.respond(streams[0])
    plain = GrpcDriver()
    streams = [plain.begin() for _ in range(12)]
    for stream in streams:
        plain.respond(stream, b"a")
        assert is_intact_echo(plain.got[0][stream], b"a")


PLACES = st.lists(st.integers(0, 60_000), max_size=12)
KINDS: list[dict[str, Any]] = [
    {"action": "status"},
    {"action": "abort", "afterMessages": 1},
    {"action": "abort", "afterMessages": 1, "status": 14, "direction": "upstream"},
    {"action": "delay", "delayMs": 50, "jitterMs": 50, "direction": "both"},
]


@given(
    PLACES, st.sampled_from(KINDS), st.integers(0, 1 << 30), st.lists(st.integers(0, 40_000), min_size=1, max_size=8)
)
@settings(max_examples=60, deadline=None)
def test_a_fault_that_comes_and_goes_leaves_a_whole_connection(places, kind, seed, sizes) -> None:
    chance = random.Random(seed)
    touches = fault("grpc", seed, probability=0.5, **kind)
    wire = GrpcDriver(places=places)
    for size in sizes:
        wire.driver.set_faults(*([touches] if chance.random() < 0.6 else []))
        stream = wire.begin(some=f"thing{size % 3}")
        if wire.got[0].get(stream, ReceivedCall()).ended:
            continue
        size = min(size, 15_000)
        wire.say(wire.client, stream, b"c" * size)
        if chance.random() < 0.5:
            wire.driver.set_faults()
            wire.pump()
        if wire.got[0].setdefault(stream, ReceivedCall()).reset is not None or wire.got[0][stream].ended:
            continue
        wire.client.end_stream(stream)
        wire.pump()
        wire.driver.advance(0.2)
        wire.pump()
        at_service = wire.got[1][stream]
        assert at_service.messages == [b"c" * size]
        if at_service.reset is None:
            wire.service.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc"), ("x-n", "1")])
            wire.say(wire.service, stream, b"s" * size)
            if wire.got[1][stream].reset is None:
                wire.service.send_headers(stream, [("grpc-status", "0"), ("x-end", "y")], end_stream=True)
            wire.pump()
            wire.driver.advance(0.2)
            wire.pump()
            assert wire.got[0][stream].messages == [b"s" * size]
    wire.driver.set_faults()
    wire.pump()
    assert is_intact_echo(wire.unary(data=b"end"), b"end")
    assert wire.client.outbound_flow_control_window == wire.service.outbound_flow_control_window == 65_535
    assert wire.driver.budget.queued_bytes == 0


def counted(wire: GrpcDriver) -> TrafficBucket:
    return TrafficBucket.decode(wire.driver.folding.close_second(1_700_000_000, {}).encode())


def test_calls_stand_in_the_cell_with_their_status_and_latency() -> None:
    wire = GrpcDriver()
    for status, seconds in (("0", 0.1), ("0", 0.1), ("14", 0.4), ("5", 0.1)):
        stream = wire.begin()
        wire.say(wire.client, stream, b"question", last=True)
        wire.driver.advance(seconds)
        wire.respond(stream, b"answer", status=status)
    cell = counted(wire)
    assert cell.counts["type"]["request"] == (4, 1)  # what is not found is no failure of the service
    assert cell.counts["endpoint"] == {"POST /shop.Cart/Add": (4, 1)}
    assert cell.counts["status"] == {"200": (2, 0), "503": (1, 1), "404": (1, 0)}
    assert cell.counts["protocol"] == {"http2": (5, 1)}  # with the connection
    assert cell.latencies[""].quantile(0.5) == pytest.approx(100, rel=0.02)
    assert cell.latencies["POST /shop.Cart/Add"].quantile(1.0) == pytest.approx(400, rel=0.02)
    assert [sample["protocol"] for sample in cell.samples] == ["http2"]


def test_what_faults_do_to_calls_stands_in_the_cell() -> None:
    delay = fault("grpc", action="delay", delayMs=500, match={"path": "/slow/*"})
    wire = GrpcDriver(delay, fault("grpc", status="UNAVAILABLE", match={"path": "/bad/*"}))
    bad = wire.begin("/bad/Get")
    slow = wire.begin("/slow/Get")
    wire.say(wire.client, slow, b"question", last=True)
    wire.respond(slow, b"answer")
    assert wire.got[0][bad].ended
    wire.driver.advance(1.0)
    wire.pump()
    cell = counted(wire)
    assert cell.counts["endpoint"] == {"POST /bad/Get": (1, 1), "POST /slow/Get": (1, 0)}
    assert cell.latencies["POST /slow/Get"].quantile(0.5) == pytest.approx(500, rel=0.02)
    assert wire.driver.folding.traffic.affected_by_endpoint == {"POST /bad/Get": 1, "POST /slow/Get": 1}
    assert delay.effect.delays.quantile(0.5) == pytest.approx(500, rel=0.02)


def test_a_call_that_its_client_gives_up_failed_unless_its_answer_had_begun() -> None:
    wire = GrpcDriver()
    waiting = wire.begin("/a/Wait")
    watching = wire.begin("/a/Watch")
    lost = wire.begin("/a/Lost")
    wire.service.send_headers(watching, [(":status", "200"), ("content-type", "application/grpc")])
    wire.pump()
    for stream in (waiting, watching):
        wire.client.reset_stream(stream, error_code=8)
    wire.pump()
    assert counted(wire).counts["endpoint"] == {"POST /a/Wait": (1, 1)}
    wire.driver.engine.on_abort()
    assert lost in wire.got[1]
    cell = counted(wire)
    assert cell.counts["endpoint"] == {"POST /a/Lost": (1, 1)}
    assert not cell.latencies
