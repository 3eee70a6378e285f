"""A voter that may have confirmed more than it has: after a power cut, or on an older copy of its files.

It takes part and states its doubt in every answer. Votes count only if enough come from voters without a doubt. A
leader ends the doubt with an empty entry: once that is committed and has arrived here, this voter has everything.
See DESIGN.md.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable
from typing import Any, Final

from raftchaos.consensus.ballot import COPY
from raftchaos.consensus.entries import NOOP, decode_command
from raftchaos.consensus.leadership import Leadership
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import LEADER, NEVER
from raftchaos.consensus.state import RaftState

logger = logging.getLogger(__name__)
Message = dict[str, Any]

PATIENCE: Final = 15.0
"""Seconds for which a majority in doubt waits for the other voters, which may have the lost entries."""
_LEAP: Final = 1_000_000
"""Terms that are skipped then if the wall clock says nothing: more than the lost time can have had."""


class Doubts:
    """What each reachable voter says of its own files."""

    def __init__(self, state: RaftState, leadership: Leadership, wall: Callable[[], float]) -> None:
        self._state, self._leadership, self._wall = state, leadership, wall
        self.by_voter = {state.me.name: state.log.doubt} if state.log.doubt else {}
        """CUT or COPY; this voter is included."""
        self.lossy = False
        """Elected by a majority in doubt: from now on what they have is what there is."""
        self._was_level = False
        """A leader has ended a doubt since the start."""
        self._all_lost_since = self._level_asked_at = NEVER
        self._level_at = (0, 0)
        """Term and index of the entry that ends this peer's doubt."""

    # ---- counting

    @property
    def sure_needed(self) -> int:
        """This many voters without a doubt include one of every majority that ever confirmed or elected anything."""
        return len(self._state.voters) + 1 - self._state.majority

    def elected(self, names: set[str]) -> bool:
        """Whether these voters are a majority, and enough of them still have everything that they confirmed."""
        votes = names & self._state.voters
        sure = len(votes - self.by_voter.keys())
        return len(votes) >= self._state.majority and (self.lossy or sure >= self.sure_needed)

    def agreed(self, reached: int, values: Iterable[tuple[str, int]]) -> int:
        """`reached` is what a majority says. A voter on an older copy may have forgotten that it followed a
        newer leader, so enough voters without a doubt must say it, too.
        """
        if self.lossy or COPY not in self.by_voter.values():
            return reached
        sure = sorted((value for name, value in values if self.by_voter.get(name) != COPY), reverse=True)
        return min(reached, sure[self.sure_needed - 1]) if len(sure) >= self.sure_needed else 0

    # ---- saying and hearing it

    def signed(self, message: Message) -> Message:
        """An answer, with this peer's doubt if it has one."""
        if self._state.log.doubt:
            message["doubt"] = self._state.log.doubt
        return message

    def note_doubt(self, node: PeerNode, message: Message) -> None:
        """Every answer says whether its sender is in doubt."""
        doubt = message.get("doubt")
        if doubt:
            self.by_voter[node.name] = doubt
        elif self.by_voter:
            self.by_voter.pop(node.name, None)

    def tell_confirmed(self, node: PeerNode) -> None:
        """On a new connection, tell the follower what it had confirmed to this leader, so that it notices a loss."""
        state = self._state
        index = state.match_index.get(node, 0)
        if index >= state.log.first_index > 0:
            term = state.log[index - state.log.first_index][2]
            state.transport.send(node, {"type": "confirmed", "term": state.term, "index": index, "entry_term": term})

    def on_confirmed(self, node: PeerNode, m: Message, at: float) -> None:
        """The leader knows that this peer had more entries than now: its disk was set back without leaving a trace."""
        state = self._state
        if state.log.doubt or m["term"] < state.term:
            return
        if state.term < m["term"] or state.log.position < (m["entry_term"], m["index"]):
            last = state.log.last_index
            logger.warning("%s knows that this peer had entry %d, its log ends with %d", node.name, m["index"], last)
            self._set_doubt(COPY)

    def older_disk(self) -> None:
        """Another peer knows a later start than this disk does; means nothing new once a leader has ended the doubt."""
        if not self._state.log.doubt and not self._was_level:
            logger.warning("the data directory is an older copy: other peers know a later start of this peer")
            self._set_doubt(COPY)

    def outdone(self) -> None:
        """A later start of this peer used another copy of its disk: what it confirmed then is not here."""
        if not self._state.log.doubt:
            self._set_doubt(COPY)

    def _set_doubt(self, doubt: str) -> None:
        state = self._state
        state.log.set_doubt(doubt)
        if doubt:
            self.by_voter[state.me.name] = doubt
        else:
            self.by_voter.pop(state.me.name, None)
        state.owner.changed()

    # ---- a majority in doubt

    def all_is_lost(self, granted: set[str], at: float) -> bool:
        """Whether so many voters are in doubt that no leader could ever be elected. Then the reachable ones continue
        with the longest log among them, after waiting for the rest, which an older copy may not even know.
        """
        state = self._state
        if len(state.voters & self.by_voter.keys()) < state.majority:
            self._all_lost_since = NEVER
            return False
        if self._all_lost_since == NEVER:
            self._all_lost_since = at
        here = {node.name for node in state.others if state.is_connected(node)} | {state.me.name}
        compared = here <= granted and len(granted & state.voters) >= state.majority
        all_here = state.voters <= here and COPY not in self.by_voter.values()
        return compared and (all_here or at - self._all_lost_since >= PATIENCE)

    def next_term(self) -> int:
        """The term to stand in. Older copies have forgotten terms, and in each at most one peer may ever have led. So
        they continue with the milliseconds since 1970: later than any term of the lost time, also if that began with
        such a loss itself. Where the clock is wrong, chance keeps terms apart.
        """
        state = self._state
        if not self.lossy or COPY not in self.by_voter.values():
            return state.term + 1
        now = int(self._wall() * 1000)
        return now if now > state.term else state.term + _LEAP + state.random.randrange(_LEAP)

    def tell_loss(self) -> None:
        """Log which entries the cluster continues with."""
        commands = (decode_command(entry[0]) for entry in reversed(self._state.log.entries))
        written = next((command[1] for command in commands if command is not None), None)
        when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(written / 1000)) if written else "an unknown time"
        logger.warning(
            "most voters (%s) lost power or run from older copies of their files: the cluster continues with the "
            "longest log, which ends with entry %d, written at %s; later writes may be lost, even confirmed ones",
            ", ".join(f"{name}: {doubt}" for name, doubt in sorted(self.by_voter.items())),
            self._state.log.last_index,
            when,
        )

    # ---- becoming level

    def settle_doubt(self, at: float) -> None:
        """Ask the leader for the entry that ends the doubt, and end it when that is committed and here."""
        state = self._state
        term, index = (state.term, state.noop_index) if state.role == LEADER else self._level_at
        if term == state.term and 0 < index <= min(state.commit_index, state.log.stable):
            logger.info("this peer has caught up with the leader (%s) and votes again", state.log.doubt)
            self._set_doubt("")
            self._was_level = True
            return
        due = at - self._level_asked_at >= state.timings.election_min
        if due and term != state.term and state.role != LEADER and state.leader is not None:
            self._level_asked_at = at
            state.transport.send(state.leader, {"type": "level", "term": state.term})

    def on_level(self, node: PeerNode, m: Message, at: float) -> None:
        """A follower in doubt asks. An entry that is committed from now on proves that this leader is the newest."""
        index = self._leadership.append(NOOP) if m["term"] == self._state.term else None
        if index is not None:
            self._state.transport.send(node, {"type": "level_reply", "term": self._state.term, "index": index})

    def on_level_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """The entry to wait for."""
        self._level_at = m["term"], m["index"]
        self._state.owner.wake()
