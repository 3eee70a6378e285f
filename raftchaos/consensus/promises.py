"""A follower confirms entries only when they are safe on its disk."""

from __future__ import annotations

from collections import deque
from typing import Any

from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import NEVER, now
from raftchaos.consensus.state import RaftState

Message = dict[str, Any]


class Promises:
    """Answers to the leader that wait for the disk, in order."""

    def __init__(self, state: RaftState, doubts: Doubts) -> None:
        self._state, self._doubts = state, doubts
        self._held: deque[tuple[int, PeerNode, Message]] = deque()
        self._unsigned = False
        self._signed = (0, 0, NEVER)

    def promise(self, index: int, node: PeerNode, message: Message) -> None:
        """Send this once the log is safe up to `index`."""
        self._held.append((index, node, message))
        self._unsigned = True
        self._state.owner.wake()

    def keep_promises(self) -> None:
        """Make the log safe, or begin to, and let go the promises that are safe. Raises OSError if it cannot be
        written.
        """
        state = self._state
        state.log.flush()
        stable, held = state.log.stable, self._held
        while held:
            index, node, message = held[0]
            if message["term"] == state.term:
                if index > stable:
                    break
                state.transport.send(node, message)
            held.popleft()  # one of an earlier term may confirm entries that were replaced since
        if held and self._unsigned:
            self._show_life(*held[-1][1:])
        self._unsigned = False

    def _show_life(self, node: PeerNode, message: Message) -> None:
        """The disk is slow and the leader waits: tell it at once that this peer is alive and follows."""
        at, (term, round_, since) = now(), self._signed
        if (message["term"], message["round"]) != (term, round_) or at - since >= self._state.timings.append_period / 2:
            self._signed = message["term"], message["round"], at
            reply = {"type": "heartbeat_reply", "term": self._state.term, "round": message["round"]}
            self._state.transport.send(node, self._doubts.signed(reply))
