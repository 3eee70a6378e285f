"""Messages of other peers: what fits is passed on, everything else is ignored."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.agent.message_bus import MessageBus
from raftchaos.records.record import Count, PeerMessage, Texts


class Note(PeerMessage, frozen=True):
    count: Count
    names: Texts
    packed: bytes = b""


class Log:
    """What the mailbox uses of a replicated log: it hands every message back."""

    def on_message(self, handler: Any) -> None:
        self.handler = handler

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        self.handler(peer, message)
        return True


GOOD: dict[str, Any] = {"type": "Note", "count": 3, "names": ("a", "b"), "packed": b"\xff"}


@pytest.fixture
def box() -> tuple[MessageBus, Any, list[tuple[str, Note]]]:
    log: Any = Log()
    mailbox = MessageBus(log)
    taken = []
    mailbox.register(Note, lambda sender, note: taken.append((sender, note)))
    return mailbox, log, taken


def test_a_message_arrives_as_it_was_sent(box: Any) -> None:
    mailbox, log, taken = box
    assert mailbox.send("b", Note(3, ("a", "b"), b"\xff"))
    log.handler("b", {**GOOD, "added": 1})
    assert taken == [("b", Note(3, ("a", "b"), b"\xff"))] * 2


@pytest.mark.parametrize(
    "message",
    [
        {},
        {"type": "Note"},
        {"type": ["Note"]},
        GOOD | {"type": "Unheard"},
        GOOD | {"count": True},
        GOOD | {"count": -1},
        GOOD | {"names": "ab"},
        GOOD | {"names": (1,)},
        GOOD | {"names": ("x" * 5_000,)},
        GOOD | {"names": ("a",) * 1_001},
    ],
)
def test_what_does_not_fit_is_ignored(box: Any, message: dict[str, Any]) -> None:
    _, log, taken = box
    log.handler("b", message)
    assert taken == []
