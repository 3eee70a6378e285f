"""Who leads: pre-vote, votes counted by name, stickiness, and a quick replacement of a leader that died."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from raftchaos.clock import Backoff
from raftchaos.consensus.doubts import Doubts
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import CANDIDATE, FOLLOWER, LEADER, NEVER, now
from raftchaos.consensus.state import RaftState

logger = logging.getLogger(__name__)
Message = dict[str, Any]


class Elections:
    """Changes term, vote, role and leader; nothing else does.

    `elected` is called before the first entry of this peer's term is appended, `deposed` after it has stepped down.
    """

    def __init__(
        self, state: RaftState, doubts: Doubts, *, elected: Callable[[], None], deposed: Callable[[], None]
    ) -> None:
        self._state, self._doubts, self._elected, self._deposed = state, doubts, elected, deposed
        self.lost_leader = False
        """The leader's connection broke, and no other leader was heard since."""
        self._heard_leader_at = NEVER
        self._backoff = Backoff(0.02, state.timings.election_min)
        self._votes: set[str] = set()
        self._prevotes: set[str] = set()
        self._prevote_round = 0

    def _won(self, names: set[str]) -> bool:
        return len(names & self._state.voters) >= self._state.majority

    def hears_leader(self, at: float) -> bool:
        """Leads, or heard the leader within the shortest election timeout: no other leader is needed then."""
        if self._state.role == LEADER:
            return True
        return self._state.leader is not None and at - self._heard_leader_at < self._state.timings.election_min

    # ---- standing

    def election_due(self, at: float) -> None:
        """No leader was heard in time. Ask first whether an election could be won: raising the term of a cluster that
        has a leader would depose it for nothing.
        """
        state = self._state
        if self.lost_leader:  # its connection broke: ask again soon, then less often
            state.election_at = at + self._backoff.next() * (1 + state.random.random())
        else:
            state.election_at = at + state.election_timeout()
        if not state.is_voter:
            return self._forget_silent_leader(at)
        reachable = {node.name for node in state.others if state.is_connected(node)} | {state.me.name}
        if not self._won(reachable):
            return None
        self._prevote_round += 1
        self._prevotes = {state.me.name}
        if self._would_win(at):
            return self.stand(at, handed_over=False)
        state.counts["prevotes"] += 1
        last_term, last_index = state.log.position
        question = {
            "type": "pre_vote",
            "term": state.term + 1,
            "last_term": last_term,
            "last_index": last_index,
            "round": self._prevote_round,
        }
        for node in state.others:
            state.transport.send(node, question)
        return None

    def _would_win(self, at: float) -> bool:
        """By the answers so far; a majority in doubt may continue by itself."""
        self._doubts.lossy = False
        self._doubts.lossy = not self._doubts.elected(self._prevotes) and self._doubts.all_is_lost(self._prevotes, at)
        return self._doubts.lossy or self._doubts.elected(self._prevotes)

    def _forget_silent_leader(self, at: float) -> None:
        """A voter asks for votes and so learns who leads. An observer does not: it forgets a silent leader."""
        if at - self._heard_leader_at > self._state.timings.silence:
            self._state.set_leader(None)

    def stand(self, at: float, *, handed_over: bool) -> None:
        """Stand for election in a new term."""
        state = self._state
        self._doubts.lossy = self._doubts.lossy and not handed_over
        state.counts["elections"] += 1
        self._prevotes = set()
        state.election_at = at + state.election_timeout()
        state.set_term(self._doubts.next_term(), state.me.name)
        state.set_leader(None)
        state.set_role(CANDIDATE)
        self._votes = {state.me.name}
        last_term, last_index = state.log.position
        request = {
            "type": "vote",
            "term": state.term,
            "last_term": last_term,
            "last_index": last_index,
            "handed_over": handed_over,
        }
        for node in state.others:
            state.transport.send(node, request)
        if self._doubts.elected(self._votes):
            self._lead()

    def _lead(self) -> None:
        state = self._state
        if self._doubts.lossy:
            self._doubts.tell_loss()
        state.progress.clear()
        state.round = 0
        self._heard_leader_at = NEVER
        self._elected()
        state.take_leadership()
        state.owner.changed()
        state.owner.wake()

    def step_down(self, term: int, at: float) -> None:
        """Become a follower without a leader, in this term if it is newer than the present one."""
        state = self._state
        if term > state.term:
            state.set_term(term, None)
        led = state.role == LEADER
        if state.role != FOLLOWER:  # the old deadline has passed: it would stand at once
            state.election_at = at + state.election_timeout()
        state.set_role(FOLLOWER)
        state.set_leader(None)
        self._heard_leader_at = NEVER
        if led:
            state.counts["stepdowns"] += 1
            self._deposed()
        state.owner.wake()

    def outlived(self) -> None:
        """Others know a later membership than this peer does. If this peer leads alone, it made every change itself:
        its disk was then set back to before that, without leaving a trace.
        """
        if self._state.role == LEADER and self._state.voters == {self._state.me.name}:
            logger.warning("others joined this peer after its data directory was written: it is an older copy")
            self.step_down(0, now())
            self._doubts.outdone()

    def check_quorum(self, at: float) -> None:
        """A leader that gets no answer from a majority must step down soon."""
        state = self._state
        since = at - state.timings.fallback
        alive = {node.name for node in state.others if state.answered_at.get(node, NEVER) > since} | {state.me.name}
        if not self._won(alive) or not self._doubts.agreed(1, [(name, 1) for name in alive]):
            self.step_down(0, at)

    # ---- voting

    def on_pre_vote(self, node: PeerNode, m: Message, at: float) -> None:
        """Would this peer vote for that one? Promises nothing."""
        state = self._state
        granted = (
            m["term"] > state.term
            and not self.hears_leader(at)
            and (m["last_term"], m["last_index"]) >= state.log.position
        )
        reply = {"type": "pre_vote_reply", "term": state.term, "round": m["round"], "granted": granted}
        state.transport.send(node, self._doubts.signed(reply))

    def on_pre_vote_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """A majority that would vote for this peer lets it stand."""
        self._doubts.note_doubt(node, m)
        if m["term"] > self._state.term:
            return self.step_down(m["term"], at)
        if m["granted"] and m["round"] == self._prevote_round and self._prevotes:
            self._prevotes.add(node.name)
            if self._state.role != LEADER and not self.hears_leader(at) and self._would_win(at):
                self.stand(at, handed_over=False)
        return None

    def on_vote(self, node: PeerNode, m: Message, at: float) -> None:
        """A candidate asks. A voter that hears a leader keeps it, unless that leader itself handed over."""
        state = self._state
        granted = False
        if m["term"] >= state.term and (m["handed_over"] or not self.hears_leader(at)):
            if m["term"] > state.term:
                self.step_down(m["term"], at)
            granted = (
                state.role == FOLLOWER
                and state.vote in (None, node.name)
                and (m["last_term"], m["last_index"]) >= state.log.position
            )
            if granted:
                state.set_term(state.term, node.name)
                state.election_at = at + state.election_timeout()
        state.transport.send(node, self._doubts.signed({"type": "vote_reply", "term": state.term, "granted": granted}))

    def on_vote_reply(self, node: PeerNode, m: Message, at: float) -> None:
        """Votes are counted by name, since one peer could answer twice."""
        self._doubts.note_doubt(node, m)
        if m["term"] > self._state.term:
            return self.step_down(m["term"], at)
        if self._state.role == CANDIDATE and m["term"] == self._state.term and m["granted"]:
            self._votes.add(node.name)
            if self._doubts.elected(self._votes):
                self._lead()
        return None

    def on_timeout_now(self, node: PeerNode, m: Message, at: float) -> None:
        """The leader hands over: stand at once, without asking."""
        if m["term"] == self._state.term and node == self._state.leader and self._state.is_voter:
            self.stand(at, handed_over=True)

    # ---- following

    def follow(self, node: PeerNode, term: int, at: float) -> bool:
        """True if `node` leads in `term` and is followed from now on; False if its term is old, which it is told."""
        state = self._state
        if term < state.term:
            state.transport.send(node, self._doubts.signed({"type": "heartbeat_reply", "term": state.term, "round": 0}))
            return False
        if term > state.term:
            self.step_down(term, at)
        state.election_at = at + state.election_timeout()
        self._heard_leader_at, self.lost_leader = at, False
        state.set_role(FOLLOWER)
        state.set_leader(node)
        return True

    def leader_lost(self, node: PeerNode) -> None:
        """The leader's connection broke, which the kernel tells at once when it died: do not wait for the timeout.

        Voters take turns in the order of their names, so that one stands first and the others hear it.
        """
        state = self._state
        state.set_leader(None)
        self._heard_leader_at = NEVER
        if state.role == FOLLOWER and state.is_voter:
            rank = sorted(state.voters - {node.name}).index(state.me.name)
            wait = rank * state.timings.failover_step + state.random.random() * state.timings.failover_jitter
            self.lost_leader = True
            self._backoff.reset()
            state.election_at = now() + wait
            state.owner.wake()
