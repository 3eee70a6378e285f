"""Recovery of a Raft peer whose files were restored from a backup.

Raft assumes that a voter never loses data. Suppose that `a` is the leader, `b` has acknowledged a write, and `c` has
not received it. If `b` is restored from a backup and `a` is cut off, `b` and `c` form a majority that lacks the write.

A restored peer therefore neither votes nor counts towards a majority at first. It proposes a *confirmation entry*,
which the other voters must commit without the restored peer. Once the peer has applied that entry, its log holds
everything that it may have acknowledged before the restore. It can then vote safely, because it will reject any
candidate whose log predates that entry. This is the idea of the recovery protocol in "Viewstamped Replication
Revisited" (Liskov and Cowling, 2012, 4.3).

If the other voters do not form a majority, the confirmation entry is never committed, and an operator has to run
`raftchaos node force-new-cluster`.

A peer that has *moved* to a new address may be a copy whose original has gone on voting, so it recovers in the same
way. It has lost nothing if it is no copy, so an operator can end that recovery with `raftchaos node confirm-move`.

A restored peer that is the only member in its own log cannot know whether others have joined since. It waits
`CONTACT_TIMEOUT` for them to connect. If one of them knows a later committed configuration, it catches up like any
restored voter. Otherwise it continues alone. If they return later, it stops, provided that it is still the only voter.
Once it has gained members of its own, there are two clusters.
"""

import logging
import math
from collections.abc import Callable
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, Role, now
from raftchaos.raft.replicated_log import needs_new_cluster

logger = logging.getLogger(__name__)

CONTACT_TIMEOUT: Final = 2.0
"""The seconds that a recovering peer waits for the other members to connect, before it assumes that they are down."""
TERM_GAP: Final = 1_000_000
"""The minimum number of terms that a restored peer skips when it resumes as a cluster of one, or after a rollback.

It exceeds the number of terms that can pass between a backup and its restore.
"""


class DataLossRecovery:
    """Detects that this peer has lost data, and keeps it from voting until it has recovered."""

    def __init__(self, state: RaftState, propose_confirmation: Callable[[str], None]) -> None:
        """Resume the recovery if the journal says that one is in progress.

        Args:
            state: This peer's Raft state.
            propose_confirmation: Asks the leader to append a confirmation entry with the given request id.
        """
        self._state = state
        self._propose_confirmation = propose_confirmation
        self._request_id = ""
        self._proposed_at = LONG_AGO
        self._confirmed_index = math.inf
        """The index of the confirmation entry, or infinity until that entry has been applied."""
        self._contact_deadline: float | None = None
        self.has_recovered = False
        """Whether a recovery has ended since this peer started."""
        self.is_move_unconfirmed = False
        """Whether a new address is the only reason for the recovery. That recovery is not stored in the journal."""
        if state.journal.recovering:
            self._begin("its data directory is a copy, or was rolled back")

    @property
    def will_resume_alone(self) -> bool:
        """Whether this peer is a cluster of one, as far as it can tell, and so has no leader to wait for."""
        state = self._state
        return state.is_only_voter and not state.configuration.observers and not state.has_outdated_configuration

    def recovering_voters(self) -> set[str]:
        """Return the reachable voters that are recovering, which may include this peer."""
        state = self._state
        names = state.recovering_peers.intersection(state.configuration.voters)
        # With an outdated configuration, this peer cannot tell whether a majority needs its vote.
        own_vote_matters = state.is_voter and not state.has_outdated_configuration and not self.will_resume_alone
        if own_vote_matters and state.journal.recovering:
            names.add(state.name)
        return names

    def moved_voters(self) -> set[str]:
        """Return those of the `recovering_voters` that `confirm_move` would allow to vote."""
        own_name = {self._state.name} if self.is_move_unconfirmed else set()
        return self.recovering_voters() & (self._state.moved_peers | own_name)

    # Moves

    def suspect_copy(self, evidence: str) -> None:
        """Do not vote, because this peer has moved and may be a copy. Call this before the first tick of each start."""
        state = self._state
        has_other_members = bool(state.configuration.members.keys() - {state.name})
        if has_other_members and not state.journal.recovering:
            self.is_move_unconfirmed = True
            state.journal.recovering = True
            self._begin(evidence)

    def confirm_move(self, evidence: str) -> None:
        """Vote again, on the `evidence` that this peer is no copy. A known loss of data still prevents that."""
        if self.is_move_unconfirmed:
            logger.warning("%s votes again, because %s", self._state.name, evidence)
            self._end()

    # Detecting a loss of data. `storage.hard_state` detects a copied data directory, but the rollback of a whole disk
    # leaves no trace on that disk. On each new connection, the other peers therefore report what they know about this
    # peer.

    def report_data_loss(self, evidence: str) -> None:
        """Stop voting, because this peer has lost data. `evidence` is the reason given in the logged warning."""
        state = self._state
        if state.journal.recovering and not self.is_move_unconfirmed:
            return
        self.is_move_unconfirmed = False
        state.journal.set_recovering(True)
        if state.role is not Role.FOLLOWER:
            # This makes a leader or candidate step down.
            state.library.adopt_term(state.term + 1)
        self._begin(evidence)
        self._announce_status()

    def on_connected(self, peer: str, acknowledged_index: int) -> None:
        """Tell a newly connected peer whether this peer is recovering, and remind it of its last acknowledged entry.

        The reminder lets the other peer detect that it has lost data; see `on_last_acknowledged`.
        """
        state = self._state
        if state.journal.recovering:
            state.network.send(peer, self._status_message())
        if acknowledged_index >= state.journal.first_index:
            term = state.journal.term_at(acknowledged_index)
            state.send(peer, {"type": "last_acknowledged", "index": acknowledged_index, "entry_term": term})

    def on_last_acknowledged(self, leader: str, message: Message) -> None:
        """Report a loss of data if the log lacks the entry that this peer has acknowledged to the current leader."""
        if not self._state.journal.contains(message["index"], message["entry_term"]):
            self.report_data_loss(
                f"it has acknowledged entry {message['index']} to {leader}, but no longer has that entry"
            )

    def on_peer_configuration(self, peer: str, committed_index: int) -> None:
        """Note the index of the newest committed configuration that a connecting peer knows.

        Raises:
            HostEnvironmentError: This peer leads as the only voter although the cluster has gained members, so the logs
                have diverged.
        """
        state = self._state
        state.newest_committed_configuration = max(state.newest_committed_configuration, committed_index)
        if not (state.is_only_voter and state.has_outdated_configuration):
            return
        if state.is_leader:
            raise HostEnvironmentError(
                f"{state.name} runs as the only voter, but {peer} knows that the members have changed since then: "
                "this data directory was restored from an older backup",
                hint="keep a copy of the data directory, remove the node, and let it join again with an empty "
                "directory; if the other peers have no majority without this node, first run "
                "`raftchaos node force-new-cluster` on one of them",
            )
        self.report_data_loss(f"it is the only voter in its own log, but {peer} knows of later members")

    def on_announcement(self, peer: str, message: Message) -> None:
        """Handle a `recovery_status` message."""
        if message["moved"]:
            self._state.moved_peers.add(peer)
        else:
            self._state.moved_peers.discard(peer)
        self.on_status(peer, message)
        self._state.owner.on_status_change()

    def on_status(self, peer: str, message: Message) -> None:
        """Record whether the sender of a message is recovering. The message must have the field `recovering`."""
        peers = self._state.recovering_peers
        was_recovering = peer in peers
        if message["recovering"] != was_recovering:
            if was_recovering:
                peers.remove(peer)
            else:
                peers.add(peer)
            self._state.owner.on_status_change()
            # If this peer is recovering too, `advance` makes this check after the wait for a leader.
            if not self._state.journal.recovering:
                self._log_if_majority_is_lost()

    def _begin(self, evidence: str) -> None:
        state = self._state
        logger.warning("%s will not vote until it has caught up with its cluster: %s", state.name, evidence)
        self._request_id = f"{state.name}:{state.rng.getrandbits(64):x}"
        self._confirmed_index = math.inf
        self._contact_deadline = None

    def _announce_status(self) -> None:
        state = self._state
        for peer in sorted(state.connected):
            state.network.send(peer, self._status_message())
        state.owner.on_status_change()
        state.owner.wake()

    def _status_message(self) -> Message:
        recovering = self._state.journal.recovering
        return {"type": "recovery_status", "recovering": recovering, "moved": self.is_move_unconfirmed}

    # Ending the recovery

    def on_confirmation_applied(self, request_id: str, index: int) -> None:
        """Remember the index of an applied confirmation entry, if the entry belongs to this peer's recovery."""
        if request_id == self._request_id:
            self._confirmed_index = min(self._confirmed_index, index)

    def advance(self) -> None:
        """Take the next step of a recovery that is in progress."""
        state = self._state
        # Start the wait here, so that it excludes the log replay at startup.
        if self._contact_deadline is None:
            self._contact_deadline = now() + CONTACT_TIMEOUT
        if self._confirmed_index <= state.journal.stable_index:
            logger.info("%s has caught up with its cluster", state.name)
            self._finish()
        elif state.leader is not None:
            # The proposal is repeated because it may be lost. The confirmation entry may also arrive inside a snapshot,
            # in which case this peer would not notice the entry. It follows this process's registration in the
            # log, so the majority that commits it no longer counts the vote of an original that may still run.
            if now() >= self._proposed_at + state.timeouts.election_min and state.owner.is_registered():
                self._proposed_at = now()
                self._propose_confirmation(self._request_id)
        elif now() >= self._contact_deadline:
            self._continue_without_leader()

    def _continue_without_leader(self) -> None:
        state = self._state
        if self.will_resume_alone:
            # Other members may have joined after the backup and be down now. If this peer reused a term that is in
            # their logs, they would mistake its new entries for entries that they already have, and would not detect
            # the conflict.
            state.library.adopt_term(state.term + TERM_GAP + state.rng.randrange(TERM_GAP))
            logger.warning(
                "%s continues alone from the restored state. Peers that joined it after the backup must not start "
                "again with their old data directories",
                state.name,
            )
            self._finish()
        elif self._log_if_majority_is_lost():
            # Log the error only once.
            self._contact_deadline = math.inf

    def _log_if_majority_is_lost(self) -> bool:
        recovering_voters = self.recovering_voters() - self.moved_voters()
        if not needs_new_cluster(len(self._state.configuration.voters), len(recovering_voters)):
            return False
        verb = "was" if len(recovering_voters) == 1 else "were"
        logger.error(
            "the cluster cannot continue: %s restored from a backup, and the other voters have no majority. Stop all "
            "peers and run `raftchaos node force-new-cluster` on the one with the newest data",
            f"{', '.join(sorted(recovering_voters))} {verb}",
        )
        return True

    def _finish(self) -> None:
        self.has_recovered = True
        self._end()

    def _end(self) -> None:
        self.is_move_unconfirmed = False
        self._state.journal.set_recovering(False)
        self._announce_status()
