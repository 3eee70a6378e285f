"""Which of a watched service's calls to its dependency count as answered, and which as lost."""

import pytest

from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.probes.service.packets import ACK, FIN, RST, SYN
from tests.support.watched_wire import BROWSER, Wire

REQUEST = b"GET /page HTTP/1.1\r\nHost: web\r\n\r\n"
HEADERS_FRAME = b"\x00\x00\x05\x01\x04\x00\x00\x00\x03" + bytes(5)
PING_REPLY_AND_WINDOW = b"\x00\x00\x08\x06\x01" + bytes(12) + b"\x00\x00\x04\x08" + bytes(9)
TLS_ALERT = b"\x17\x03\x03\x00\x13" + bytes(19)


@pytest.fixture
def wire() -> Wire:
    wire = Wire()
    wire.copied_bytes = 12
    return wire


def counts(wire: Wire) -> tuple[int, int]:
    links = [link for link in wire.report().links if link.role is LinkRole.DEPENDENCY]
    return sum(link.answered_calls for link in links), sum(link.lost_calls for link in links)


@pytest.mark.parametrize(
    ("reply", "expected"), [(b"HTTP/1.1 404 No", (1, 0)), (b"+OK\r\n", (1, 0)), (b"HTTP/1.1 503 No", (0, 1))]
)
def test_the_first_reply_decides(wire: Wire, reply: bytes, expected: tuple[int, int]) -> None:
    call = wire.older_call()
    call.send(REQUEST)
    call.receive(reply)
    call.receive(b"more")
    call.receive(flags=FIN | ACK)
    assert counts(wire) == expected
    assert counts(wire) == (0, 0)


@pytest.mark.parametrize("flags", [FIN | ACK, RST])
@pytest.mark.parametrize("message", [REQUEST, HEADERS_FRAME])
def test_a_call_is_lost_once_if_the_server_closes(wire: Wire, flags: int, message: bytes) -> None:
    call = wire.older_call()
    call.send(message)
    call.receive(flags=flags)
    call.send(flags=FIN | ACK)
    assert counts(wire) == (0, 1)


@pytest.mark.parametrize("notice", [b"X\x00\x00\x00\x04", PING_REPLY_AND_WINDOW, TLS_ALERT])
def test_a_notice_needs_no_reply(wire: Wire, notice: bytes) -> None:
    call = wire.older_call()
    call.send(notice)
    call.receive(flags=FIN | ACK)
    assert counts(wire) == (0, 0)


@pytest.mark.parametrize(("waited_seconds", "lost"), [(0.01, 0), (2.0, 1)])
def test_a_call_is_lost_if_the_service_gives_up(wire: Wire, waited_seconds: float, lost: int) -> None:
    call = wire.older_call()
    call.send(REQUEST)
    wire.now = waited_seconds
    call.send(flags=FIN | ACK)
    assert counts(wire) == (0, lost)


@pytest.mark.parametrize(("reply", "lost"), [(SYN | ACK, 0), (RST | ACK, 1), (None, 1)])
def test_an_attempt_is_lost_once_unless_it_is_accepted(wire: Wire, reply: int | None, lost: int) -> None:
    call = wire.older_call()
    call.send(flags=SYN)
    wire.now = 1.0
    assert counts(wire) == (0, 0)
    if reply is not None:
        call.receive(flags=reply)
    wire.now = 3.0
    assert counts(wire) == (0, lost)
    assert counts(wire) == (0, 0)


def test_other_servers_and_missed_packets_count_for_nothing(wire: Wire) -> None:
    other = wire.older_call(BROWSER)
    other.send(REQUEST)
    other.receive(flags=RST)
    wire.older_call().send(flags=SYN)
    wire.counter.note_loss()
    wire.now = 3.0
    assert counts(wire) == (0, 0)
