"""Confirming that this peer still leads, without writing to the log.

A round is a number that every message of the leader carries and every answer returns. A call is confirmed once a
majority has answered a round that began after it, in the leader's own term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.seams import LEADER
from raftchaos.consensus.state import RaftState

Confirmed = Callable[[int | None], None]
"""Called with the commit index, or with None if this peer does not lead (any more)."""


class _Waiting(NamedTuple):
    round: int
    commit: int
    confirmed: Confirmed


class Reads:
    """Rounds of confirmation, shared by all that wait."""

    def __init__(self, state: RaftState, doubts: Doubts) -> None:
        self._state, self._doubts = state, doubts
        self._waiting: deque[_Waiting] = deque()

    def confirm(self, confirmed: Confirmed) -> None:
        """Ask a majority of the voters whether this peer still leads."""
        state = self._state
        if state.role != LEADER:
            confirmed(None)
            return
        # Until an entry of the own term is committed, the commit index may lag behind what the last leader answered.
        index = max(state.commit_index, state.noop_index)
        self._waiting.append(_Waiting(state.round + 1, index, confirmed))
        state.owner.wake()

    def begin_round(self) -> bool:
        """Begin the next round if somebody waits for it."""
        if self._waiting and self._waiting[-1].round > self._state.round:
            self._state.round += 1
            return True
        return False

    def finish_rounds(self) -> None:
        """Answer every call whose round a majority has confirmed."""
        state = self._state
        if not self._waiting or state.role != LEADER or not state.leader_ready:
            return
        rounds = [state.progress[node].round if node in state.progress else 0 for node in state.others]
        if state.is_voter:
            rounds.append(state.round)
        if not state.voters or len(rounds) < len(state.voters):
            return
        reached = sorted(rounds, reverse=True)[len(state.voters) // 2]
        if self._doubts.by_voter:
            names = [*(node.name for node in state.others), state.me.name]
            reached = self._doubts.agreed(
                reached, zip(names, rounds, strict=False)
            )  # an observer that leads has no own round
        while self._waiting and self._waiting[0].round <= reached:
            waiting = self._waiting.popleft()
            waiting.confirmed(waiting.commit)

    def fail_rounds(self) -> None:
        """This peer no longer leads: no waiting call is confirmed."""
        waiting, self._waiting = self._waiting, deque()
        for each in waiting:
            each.confirmed(None)
