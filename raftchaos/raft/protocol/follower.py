"""The follower's side of Raft replication.

The follower passes `append_entries` messages to the library PySyncObj, and acknowledges the entries once they are on
disk. The functions in `corrections` enforce the rules of Raft that the library would break.
"""

from raftchaos.raft.protocol import corrections
from raftchaos.raft.protocol.snapshots import Snapshots
from raftchaos.raft.protocol.state import LONG_AGO, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, now


class Follower:
    """Handles the messages from the leader of the current term."""

    def __init__(self, state: RaftState, snapshots: Snapshots) -> None:
        self._state = state
        self._snapshots = snapshots
        self.leader_commit_index = 0
        """The highest commit index that a leader has reported. This peer's own commit index may be lower."""
        self._verified_index = 0
        """The index up to which this peer's log is known to match the current leader's log."""
        self._acknowledged_index = 0
        self._acknowledged_at = LONG_AGO
        self._reply_owed = False

    def reset(self) -> None:
        """Forget what was verified and acknowledged, because the term or the connection to the leader has changed."""
        self._verified_index = 0
        self._acknowledged_index = 0
        self._acknowledged_at = LONG_AGO
        self._reply_owed = False

    def on_append_entries(self, leader: str, message: Message) -> None:
        """Append entries or install a snapshot.

        A rejection is sent at once. An acknowledgment is sent later, by `acknowledge`.
        """
        self.leader_commit_index = max(self.leader_commit_index, message["commit_index"])
        # A message with the key "serialized" is a snapshot chunk. Stop here unless the snapshot is complete.
        if "serialized" in message and not self._snapshots.receive_chunk(leader, message):
            self._reply_owed = True
            return
        # If the message was a snapshot chunk, the log now includes the snapshot's last entry. The rest of this method
        # treats the message as a heartbeat that follows that entry.
        state = self._state
        previous_index = message["prevLogIdx"]
        previous_term = message["prevLogTerm"]
        verified_index = previous_index + len(message["entries"])
        corrections.protect_committed_entry(state, previous_index, previous_term)
        corrections.limit_commit_index(message, verified_index)
        if state.journal.contains(previous_index, previous_term):
            corrections.keep_matching_entries(state.journal, message)
            if message["entries"]:
                _, first_new_index, first_new_term = message["entries"][0]
                corrections.protect_committed_entry(state, first_new_index, first_new_term)
        ((_, reply),) = state.library.deliver(leader, message)
        if reply["success"]:
            self._verified_index = max(self._verified_index, verified_index)
            self._reply_owed = True
        else:
            reply["next_node_idx"] = corrections.index_after_rejection(state)
            state.send(leader, {**reply, "attempt": message["attempt"], "recovering": state.journal.recovering})

    def acknowledge(self) -> None:
        """Report newly synced entries to the leader.

        If no new entries are synced, the follower still replies about once per heartbeat. This keeps the leader from
        treating a follower with a slow disk as unreachable.
        """
        state = self._state
        if state.leader is None:
            return
        index = corrections.acknowledgeable_index(state.journal, self._verified_index)
        current_time = now()
        # During a rest, the reply cannot wait for the next heartbeat.
        has_just_replied = current_time < self._acknowledged_at + state.timeouts.heartbeat / 2
        keepalive_due = self._reply_owed and (state.is_resting or not has_just_replied)
        if index <= self._acknowledged_index and not keepalive_due:
            return
        self._acknowledged_index = index
        self._acknowledged_at = current_time
        self._reply_owed = False
        reply = {
            "type": "next_node_idx",
            "next_node_idx": index + 1,
            "success": True,
            "reset": False,
            # The leader reads this field only in rejections.
            "attempt": 0,
            "recovering": state.journal.recovering,
        }
        state.send(state.leader, reply)
