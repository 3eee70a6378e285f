"""What a leader accepts: a bounded number of uncommitted entries, and none while it hands over."""

from __future__ import annotations

from collections import deque
from typing import Final

from raftchaos import limits
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import LEADER
from raftchaos.consensus.state import RaftState

UNCOMMITTED_ENTRIES: Final = 4 * limits.PROPOSALS_IN_FLIGHT
UNCOMMITTED_BYTES: Final = limits.LOG_BYTES_BEFORE_SNAPSHOT // 2


class Leadership:
    """Appends entries as the leader."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._uncommitted: deque[tuple[int, int]] = deque()
        """Index and size of each."""
        self._uncommitted_bytes = 0
        self._hand_over_to: PeerNode | None = None
        self._handed_over = False

    def begin_term(self) -> None:
        """Forget the last term that this peer led."""
        self._uncommitted.clear()
        self._uncommitted_bytes = 0
        self.end_hand_over()

    def append(self, content: bytes) -> int | None:
        """Append an entry as the leader; its index, or None if it was certainly not appended."""
        state = self._state
        if state.role != LEADER or self._hand_over_to is not None:
            return None
        if len(self._uncommitted) >= UNCOMMITTED_ENTRIES or self._uncommitted_bytes >= UNCOMMITTED_BYTES:
            return None
        index = state.log.last_index + 1
        state.log.add(content, index, state.term)
        self._uncommitted.append((index, len(content)))
        self._uncommitted_bytes += len(content)
        state.owner.wake()
        return index

    def forget_uncommitted(self, index: int) -> None:
        """Entries up to `index` are committed and no longer count against the bounds."""
        while self._uncommitted and self._uncommitted[0][0] <= index:
            self._uncommitted_bytes -= self._uncommitted.popleft()[1]

    def begin_hand_over(self, target: PeerNode) -> None:
        """Append nothing more, and let this voter stand as soon as it has everything."""
        self._hand_over_to, self._handed_over = target, False
        self._state.owner.wake()

    def end_hand_over(self) -> None:
        """Continue leading, if this peer still does."""
        self._hand_over_to, self._handed_over = None, False

    def hand_over_if_due(self) -> None:
        """Ask the chosen voter to stand, once it has every entry."""
        state = self._state
        target = self._hand_over_to
        if target is not None and not self._handed_over and state.match_index.get(target) == state.log.last_index:
            self._handed_over = state.transport.send(target, {"type": "timeout_now", "term": state.term})
