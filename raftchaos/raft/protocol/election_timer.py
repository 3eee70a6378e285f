"""Decides when to start a Raft election: the election timeout with pre-vote (Ongaro's dissertation, 9.6).

The timer of the Raft library PySyncObj increments the term at every timeout, so a peer that was cut off would depose a
healthy leader on reconnecting. `ElectionTimer` replaces that timer and first holds a *pre-vote*: it asks the voters
whether they would elect this peer. If a majority agrees, the library conducts the actual election.
"""

from typing import Final

from raftchaos.common.system.clock import Backoff
from raftchaos.raft.protocol.flow_control import MAX_OBSERVER_HEARTBEAT_INTERVAL
from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, now

_FIRST_RETRY_AFTER_LEADER_LOSS: Final = 0.02
"""Seconds from the first pre-vote to the second after the leader is lost.

The first pre-vote fails if the other voters have not yet noticed the loss.
"""
_OBSERVER_SILENCE_SECONDS: Final = 3 * MAX_OBSERVER_HEARTBEAT_INTERVAL
"""An observer forgets a leader that is connected, but has sent no heartbeat for this long."""


class ElectionTimer:
    """Decides when this peer becomes a candidate. The timer itself never changes the peer's term or vote."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.deadline = 0.0
        """The time of the next pre-vote, unless a message from the leader arrives first."""
        self._leader_heard_at = LONG_AGO
        self._retries: Backoff | None = None
        """The backoff between pre-votes after the connection to the leader has broken, or None at other times."""
        self._round = 0
        self._pre_votes: set[str] = set()
        """The peers that have granted a pre-vote in the current round. The set is empty when no round is open."""
        self._transfer_term: int | None = None
        """The term in which the leader has asked this peer to take over."""
        self.restart()
        self.expire_if_only_voter()

    def expire_if_only_voter(self) -> None:
        """Skip the timeout if this peer can elect itself, because there is no leader to wait for."""
        if self._state.is_only_voter and self._may_campaign():
            self.deadline = now()

    def restart(self) -> None:
        """Set the deadline to a full election timeout from now, and abandon the current pre-vote."""
        state = self._state
        timeout = state.rng.uniform(state.timeouts.election_min, state.timeouts.election_max)
        self.deadline = now() + timeout + state.rest_allowance
        self.abandon_pre_vote()

    def next_check_at(self) -> float:
        """Return when `election_is_due` must next be called. An observer with a leader needs no election timeout."""
        state = self._state
        if state.is_observer and state.leader is not None and not state.journal.recovering:
            return max(self.deadline, self._leader_heard_at + _OBSERVER_SILENCE_SECONDS)
        return self.deadline

    def abandon_pre_vote(self) -> None:
        """End the current pre-vote round, and discard the grants received in it."""
        self._pre_votes = set()

    def on_leader_heard(self) -> None:
        """Postpone the election, because a message of the current leader has arrived."""
        self.restart()
        self._leader_heard_at = now()
        self._retries = None

    def on_leader_disconnected(self, leader: str) -> None:
        """Schedule an early campaign, because the connection to the leader has closed.

        The kernel closes a dead process's connections long before the election timeout would expire. The voters
        campaign in the order of their names, so that they do not split the vote.
        """
        state = self._state
        rank = sum(name < state.name for name in state.configuration.voters if name != leader)
        jitter = state.rng.random() * state.timeouts.failover_jitter
        self.deadline = now() + rank * state.timeouts.failover_step + jitter
        self._leader_heard_at = LONG_AGO
        self._retries = Backoff(_FIRST_RETRY_AFTER_LEADER_LOSS, state.timeouts.election_min)

    def on_rival(self, rival: str) -> None:
        """Campaign again soon if another candidate of this term may have split the vote after the leader's death.

        Only the candidate whose name sorts first does so. If the rival has won after all, the pre-vote fails.
        """
        state = self._state
        if self._retries is not None and state.name < rival:
            self.deadline = min(self.deadline, now() + state.timeouts.failover_step)

    def on_timeout_now(self, sender: str, message: Message) -> None:
        """Handle the leader's request to take over. This peer will then campaign without a pre-vote."""
        if sender == self._state.leader:
            self._transfer_term = message["term"]

    def election_is_due(self) -> bool:
        """Return whether to start an election now. As a side effect, begin a pre-vote if the deadline has passed."""
        state = self._state
        if now() >= self.deadline:
            self._on_timeout()
        if not self._pre_votes and self._transfer_term != state.term:
            return False
        if not self._may_campaign():
            return False
        return self._transfer_term == state.term or state.is_majority(self._pre_votes)

    def _on_timeout(self) -> None:
        state = self._state
        state.is_resting = False
        self.restart()
        if self._retries is not None:
            self.deadline = now() + self._retries.next() * (1 + state.rng.random())
        if self._may_campaign():
            self._round += 1
            self._pre_votes = {state.name}
            last_term, last_index = state.journal.last_position
            state.send_to_voters(
                {"type": "pre_vote", "round": self._round, "last_log_term": last_term, "last_log_index": last_index}
            )
        # A leader that steps down stays connected, and announces it only to the observers. So assume that a leader has
        # stepped down if it has been silent for a long time.
        max_silence = _OBSERVER_SILENCE_SECONDS if state.is_observer else state.timeouts.idle_connection
        if now() - self._leader_heard_at > max_silence:
            state.set_leader(None)

    def _may_campaign(self) -> bool:
        state = self._state
        if not state.is_voter or state.journal.recovering or state.journal.disk_full:
            return False
        # If an outdated configuration lists this peer as the only voter, the peer would elect itself without asking the
        # real voters.
        return not (state.is_only_voter and state.has_outdated_configuration)

    def on_pre_vote(self, sender: str, message: Message) -> None:
        """Grant a pre-vote if no leader is alive and the sender's log is up to date. A pre-vote is not binding."""
        state = self._state
        max_silence = state.timeouts.election_min + state.rest_allowance
        leader_is_alive = state.leader is not None and now() - self._leader_heard_at < max_silence
        if state.is_leader or leader_is_alive or state.journal.recovering:
            return
        if (message["last_log_term"], message["last_log_index"]) >= state.journal.last_position:
            state.send(sender, {"type": "pre_vote_granted", "round": message["round"]})
        elif self._retries is not None and not self._pre_votes:
            # The sender's log is too old to win, so start this peer's own pre-vote now.
            self.deadline = now()

    def on_pre_vote_granted(self, sender: str, message: Message) -> None:
        """Count a pre-vote of the current round."""
        if self._pre_votes and message["round"] == self._round:
            self._pre_votes.add(sender)
