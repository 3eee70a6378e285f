"""Tests of the WebSocket fault in the engine, with frames masked by a third-party library."""

import json
import random
from typing import Any

import pytest
from aiohttp._websocket.helpers import websocket_mask
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close
from tests.support.protocols.http_wire import split_at
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request

UPGRADE = request(
    "GET", "/chat", Connection="Upgrade", Upgrade="websocket", Sec_WebSocket_Extensions="permessage-deflate"
)
SWITCHED = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
MASK = b"\x0a\x0b\x0c\x0d"
TEXT = 1
CONTINUED = 0
CLOSE = 8
PING = 9


def frame(payload: bytes, opcode: int = TEXT, *, masked: bool = False, last: bool = True, rsv: int = 0) -> bytes:
    """Encode a frame (RFC 6455, section 5.2)."""
    size = len(payload)
    length = bytes([size]) if size < 126 else b"\x7e" + (size % 65536).to_bytes(2, "big")
    if size > 65535:
        length = b"\x7f" + size.to_bytes(8, "big")
    head = bytes([(0x80 if last else 0) | rsv | opcode, length[0] | (0x80 if masked else 0)]) + length[1:]
    if not masked:
        return head + payload
    data = bytearray(payload)
    websocket_mask(MASK, data)
    return head + MASK + bytes(data)


def parse_frames(data: bytes) -> list[tuple[int, bytes]]:
    """Return the opcode and payload of each frame. The last frame must be complete."""
    parsed = []
    while data:
        size = data[1] & 0x7F
        start = 2
        if size > 125:
            start = 4 if size == 126 else 10
            size = int.from_bytes(data[2:start], "big")
        mask = data[start : start + 4] if data[1] & 0x80 else b""
        payload = bytearray(data[start + len(mask) : start + len(mask) + size])
        assert len(payload) == size
        if mask:
            websocket_mask(mask, payload)
        parsed.append((data[0] & 0x0F, bytes(payload)))
        data = data[start + len(mask) + size :]
    return parsed


def upgraded_connection(*faults: Any, before: bool = True) -> EngineDriver:
    """Return an upgraded connection. With `before`, the faults were already active during the upgrade."""
    driver = EngineDriver(faults if before else ())
    driver.client(UPGRADE)
    driver.service(SWITCHED)
    if not before:
        driver.set_faults(*faults)
    driver.sent = [b"", b""]
    return driver


@pytest.mark.parametrize("before", [True, False])
def test_messages_are_dropped_whole(before: bool) -> None:
    drop = fault("websocket", action="drop", probability=0.5, seed=4)
    driver = upgraded_connection(drop, before=before)
    for number in range(40):
        driver.service(frame(b"%d" % number, last=False) + frame(b"", PING) + frame(b"!" * 300, CONTINUED))
        driver.client(frame(b"hello", masked=True))
    received = parse_frames(driver.sent[DOWNSTREAM])
    firsts = [int(payload) for opcode, payload in received if opcode == TEXT]
    assert 10 < len(firsts) < 30
    assert [payload for opcode, payload in received if opcode == CONTINUED] == [b"!" * 300] * len(firsts)
    assert sum(opcode == PING for opcode, _ in received) == 40, "control frames are no messages"
    assert parse_frames(driver.sent[UPSTREAM]) == [(TEXT, b"hello")] * 40
    assert drop.effect.report() == {"affected": 40 - len(firsts), "messages": 40 - len(firsts), "passed": len(firsts)}


def test_compression_is_removed_from_the_upgrade_request() -> None:
    driver = EngineDriver([fault("websocket")])
    driver.client(UPGRADE)
    assert b"permessage-deflate" not in driver.sent[UPSTREAM]
    assert b"Upgrade: websocket" in driver.sent[UPSTREAM]


def test_compressed_messages_are_not_dropped_as_later_ones_need_them() -> None:
    drop = fault("websocket", action="drop", probability=1.0)
    driver = upgraded_connection(drop, before=False)
    driver.service(frame(b"x", rsv=0x40))
    assert parse_frames(driver.sent[DOWNSTREAM]) == [(TEXT, b"x")]
    assert drop.effect.report() == {"affected": 0, "skipped_deflate": 1}


def test_messages_are_delayed_in_order() -> None:
    slow = fault("websocket", action="delay", delayMs=500, probability=0.5, seed=2)
    driver = upgraded_connection(slow)
    for number in range(20):
        driver.service(frame(b"%d" % number))
    undelayed = [int(payload) for _, payload in parse_frames(driver.sent[DOWNSTREAM])]
    assert undelayed == list(range(len(undelayed)))
    driver.advance(0.6)
    assert [int(payload) for _, payload in parse_frames(driver.sent[DOWNSTREAM])] == list(range(20))
    assert slow.effect.report()["affected"] > 3


def test_message_payloads_are_corrupted() -> None:
    damage = fault("websocket", action="corrupt", rate=0.05, direction="both", probability=1.0)
    driver = upgraded_connection(damage)
    driver.service(frame(b"a" * 1000))
    driver.client(frame(b"b" * 1000, masked=True))
    for direction, letter in ((DOWNSTREAM, b"a"), (UPSTREAM, b"b")):
        ((_, payload),) = parse_frames(driver.sent[direction])
        changed_bytes = sum(byte != letter[0] for byte in payload)
        assert payload[0] != letter[0]
        assert 20 < changed_bytes < 100
    assert damage.effect.report()["messages"] == 2


@pytest.mark.parametrize("idle", [{"action": "delay", "delayMs": 0}, {"action": "corrupt"}])
def test_a_fault_that_changes_nothing_reports_no_effect(idle: dict[str, object]) -> None:
    same = fault("websocket", probability=1.0, **idle)
    driver = upgraded_connection(same)
    driver.service(frame(b""))
    assert parse_frames(driver.sent[DOWNSTREAM]) == [(TEXT, b"")]
    assert same.effect.report() == {"affected": 0, "passed": 1}


def test_both_ends_get_the_close_code() -> None:
    close = fault("websocket", action="close", closeCode=4001, probability=1.0)
    driver = upgraded_connection(close)
    driver.client(frame(b"question", masked=True))
    driver.service(frame(b"answer"))
    assert parse_frames(driver.sent[DOWNSTREAM]) == [(CLOSE, (4001).to_bytes(2, "big"))]
    assert parse_frames(driver.sent[UPSTREAM])[1:] == [(CLOSE, (4001).to_bytes(2, "big"))]
    assert driver.over is Close
    half = upgraded_connection(fault("websocket", action="close", probability=1.0))
    half.client(frame(b"question", masked=True)[:7])
    half.service(frame(b"answer"))
    assert len(half.sent[UPSTREAM]) == 7, "nothing is put into a frame"


def test_only_matching_connections_are_affected() -> None:
    drop = fault("websocket", match={"path": "/other"}, probability=1.0)
    driver = upgraded_connection(drop)
    driver.service(frame(b"x"))
    assert parse_frames(driver.sent[DOWNSTREAM]) == [(TEXT, b"x")]
    error = fault("http_error")
    late = upgraded_connection(error, before=False)
    late.client(frame(b"x", masked=True))
    assert error.effect.report() == {"affected": 0, "skipped_websocket": 1}


def test_data_sent_right_after_the_upgrade_request_is_not_lost() -> None:
    for faults in ([], [fault("websocket", direction="upstream", probability=1.0)]):
        driver = EngineDriver(faults)
        driver.client(UPGRADE + frame(b"early", masked=True)[:3])
        driver.service(SWITCHED + frame(b"welcome"))
        driver.client(frame(b"early", masked=True)[3:] + frame(b"", PING, masked=True))
        after_upgrade = driver.sent[UPSTREAM].partition(b"\r\n\r\n")[2]
        assert parse_frames(after_upgrade) == ([] if faults else [(TEXT, b"early")]) + [(PING, b"")]
        assert driver.sent[DOWNSTREAM] == SWITCHED + frame(b"welcome")


def test_early_data_of_another_upgraded_protocol_is_forwarded() -> None:
    driver = EngineDriver([fault("websocket", match={"path": "/other"})])
    upgrade = request("GET", "/", Connection="Upgrade", Upgrade="raw") + b"\0more"
    driver.client(upgrade)
    assert driver.sent[UPSTREAM] == upgrade


MESSAGES = st.lists(st.tuples(st.booleans(), st.integers(0, 70_000), st.booleans()), max_size=8)
SPLIT_OFFSETS = st.lists(st.integers(0, 300_000), max_size=20)


@given(MESSAGES, SPLIT_OFFSETS, st.integers(0, 1 << 30))
@settings(max_examples=100, deadline=None)
def test_toggling_a_fault_leaves_complete_frames(messages, offsets, seed) -> None:
    rng = random.Random(seed)
    drop = fault("websocket", seed, probability=0.5)
    driver = upgraded_connection(drop, before=False)
    sent = [
        frame(json.dumps([n, "x" * size]).encode(), TEXT if text else 2, last=is_final)
        for n, (text, size, is_final) in enumerate(messages)
    ]
    for piece in split_at(b"".join(sent), offsets):
        driver.set_faults(*([drop] if rng.random() < 0.5 else []))
        driver.service(piece)
    driver.set_faults()
    received = parse_frames(driver.sent[DOWNSTREAM])
    numbers = [json.loads(payload)[0] for _, payload in received]
    assert numbers == sorted(set(numbers))
    assert len(numbers) + drop.effect.report()["affected"] == len(messages)
