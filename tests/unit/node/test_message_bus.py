"""Tests of `MessageBus`: valid messages from other peers are delivered, and all others are ignored."""

from typing import Any

import pytest

from raftchaos.common.records.record import Count, PeerMessage, Texts
from raftchaos.node.message_bus import MessageBus


class Note(PeerMessage, frozen=True):
    count: Count
    names: Texts
    packed: bytes = b""


class LoopbackLog:
    """The part of a replicated log that the bus uses. Every message is delivered back to the sender."""

    def on_message(self, handler: Any) -> None:
        self.handler = handler

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        self.handler(peer, message)
        return True


VALID_MESSAGE: dict[str, Any] = {"type": "Note", "count": 3, "names": ("a", "b"), "packed": b"\xff"}


@pytest.fixture
def box() -> tuple[MessageBus, Any, list[tuple[str, Note]]]:
    log: Any = LoopbackLog()
    bus = MessageBus(log)
    received = []
    bus.register(Note, lambda sender, note: received.append((sender, note)))
    return bus, log, received


def test_a_message_arrives_as_it_was_sent(box: Any) -> None:
    bus, log, received = box
    assert bus.send("b", Note(3, ("a", "b"), b"\xff"))
    log.handler("b", {**VALID_MESSAGE, "added": 1})
    assert received == [("b", Note(3, ("a", "b"), b"\xff"))] * 2


@pytest.mark.parametrize(
    "message",
    [
        {},
        {"type": "Note"},
        {"type": ["Note"]},
        VALID_MESSAGE | {"type": "Unheard"},
        VALID_MESSAGE | {"count": True},
        VALID_MESSAGE | {"count": -1},
        VALID_MESSAGE | {"names": "ab"},
        VALID_MESSAGE | {"names": (1,)},
        VALID_MESSAGE | {"names": ("x" * 5_000,)},
        VALID_MESSAGE | {"names": ("a",) * 1_001},
    ],
)
def test_an_invalid_message_is_ignored(box: Any, message: dict[str, Any]) -> None:
    _, log, received = box
    log.handler("b", message)
    assert received == []
