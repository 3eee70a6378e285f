"""Admission control and leadership transfer: which new entries a Raft leader accepts, and when it gives up leading.

"The library" is PySyncObj. It queues new entries, and appends them to the log in its next tick.
"""

import logging
from collections.abc import Collection
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.raft.entries import VOTER_CHANGE, MemberChange
from raftchaos.raft.protocol import corrections
from raftchaos.raft.protocol.flow_control import FlowControl
from raftchaos.raft.protocol.state import RaftState
from raftchaos.raft.pysyncobj_adapter import now

logger = logging.getLogger(__name__)

MAX_UNCOMMITTED_ENTRIES: Final = 4 * limits.MAX_PROPOSALS_IN_FLIGHT
MAX_UNCOMMITTED_BYTES: Final = limits.LOG_BYTES_BEFORE_SNAPSHOT // 2
DISK_STALL_SECONDS: Final = 5.0
"""The seconds that a leader waits for its log to be synced to disk before it transfers the leadership.

A busy disk often needs a second or two for one sync.
"""


class Leader:
    """Decides which entries may enter the library's queue while this peer leads."""

    def __init__(self, state: RaftState, flow_control: FlowControl) -> None:
        self._state = state
        self._flow_control = flow_control
        self.queued_entries = 0
        """The number of accepted entries that the library will append in its next tick."""
        self._uncommitted_bytes = 0
        self._change_queued = False
        self._stable_index = 0
        self._disk_progress_at = now()
        self._transfer_target: str | None = None
        self._transfer_requested = False

    def begin_term(self) -> None:
        """Restart the timer that detects a stalled disk."""
        self._disk_progress_at = now()

    def on_library_tick(self) -> None:
        """Note that the library has emptied its queue."""
        state = self._state
        self.queued_entries = 0
        self._change_queued = False
        if state.is_leader:
            self._uncommitted_bytes = state.journal.size_after(state.library.commit_index)

    def admit(self, size_bytes: int) -> bool:
        """Reserve space for an entry and return True, or return False if the entry must not be appended now.

        A leader that is not connected to a majority accepts nothing, so that its callers know for certain that their
        writes did not happen.
        """
        state = self._state
        if not state.is_leader or self._transfer_target is not None:
            return False
        uncommitted_entries = state.journal.last_index + self.queued_entries - state.library.commit_index
        if uncommitted_entries >= MAX_UNCOMMITTED_ENTRIES or self._uncommitted_bytes >= MAX_UNCOMMITTED_BYTES:
            return False
        # Check for a majority only at the first queued entry, because all queued entries are appended together.
        if self.queued_entries == 0 and len(state.available_voters()) < state.configuration.majority:
            return False
        self.queued_entries += 1
        self._uncommitted_bytes += size_bytes
        state.owner.wake()
        return True

    # Membership changes

    @property
    def can_change_members(self) -> bool:
        """Whether a membership change may begin.

        This peer must be the leader and must have committed an entry in its current term. No other membership change
        and no leadership transfer may be in progress.
        """
        if self._change_queued or self._transfer_target is not None:
            return False
        return self._state.leader_ready and corrections.previous_change_is_committed(self._state)

    def change_members(self, change: MemberChange) -> int:
        """Queue a membership change and return the index that its entry will have.

        Raises:
            Refused: `can_change_members` is false.
        """
        state = self._state
        if not self.can_change_members:
            raise Refused("another membership change is in progress", hint="wait a moment and try again")
        # The library counts a leader towards every majority, so a leader must transfer the leadership before it is
        # removed.
        assert change.name != state.name
        self._change_queued = True
        self.queued_entries += 1
        if change.kind == VOTER_CHANGE:
            state.library.queue_voter_change(change)
        else:
            state.library.queue_entry(change.encode())
        state.owner.wake()
        return state.journal.last_index + self.queued_entries

    # Leadership transfer

    def best_successor(self, avoid: Collection[str] = ()) -> str | None:
        """Return the available voter with the most complete log, or None if no other voter is available.

        A voter in `avoid` is returned only if there is no other.
        """
        candidates = self._state.available_voters() - {self._state.name}
        return max(
            candidates, key=lambda name: (name not in avoid, self._flow_control.match_index(name), name), default=None
        )

    def begin_transfer(self, successor: str) -> None:
        """Stop accepting entries, so that the successor can catch up and take over."""
        self._transfer_target = successor
        self._transfer_requested = False
        self._state.owner.wake()

    def end_transfer(self) -> None:
        """Accept entries again, if this peer still leads."""
        self._transfer_target = None

    def continue_transfer(self) -> None:
        """Ask the successor to campaign, if a transfer is in progress and the successor has every entry."""
        if self._transfer_target is None or self._transfer_requested or self.queued_entries:
            return
        outgoing = self._state.library.transfer_leadership(self._transfer_target)
        self._state.send_all(outgoing)
        self._transfer_requested = bool(outgoing)

    def hand_over_if_disk_is_stalled(self) -> None:
        """Ask another voter to take over if this leader's log has not been synced for `DISK_STALL_SECONDS` seconds.

        The library always counts the leader towards a majority, so writes pause while the leader's disk stalls.
        Heartbeats and confirmed reads continue, so leases hold and no election starts.
        """
        state = self._state
        if state.journal.is_synced or state.journal.stable_index != self._stable_index:
            self._stable_index = state.journal.stable_index
            self._disk_progress_at = now()
        if now() - self._disk_progress_at < DISK_STALL_SECONDS:
            return
        self._disk_progress_at = now()
        successor = self.best_successor()
        if successor is not None:
            logger.warning(
                "the log has not been synced for %g s: asking %s to take over", DISK_STALL_SECONDS, successor
            )
            # Send the message directly, because the library would refuse the transfer. The library receives
            # acknowledgments only for entries that this leader has synced, so the successor appears to lag.
            state.send(successor, {"type": "timeout_now"})
