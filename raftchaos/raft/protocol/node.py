"""The Raft node, which routes messages to PySyncObj and defines the order of work in a tick.

Each peer runs one node. "The library" is the Raft implementation PySyncObj, and `corrections` enforces the rules of
Raft that the library would break. The *owner* is the object that runs the node and holds the state machine.
"""

import random
from collections.abc import Callable
from pathlib import Path

from raftchaos.common import limits
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.entries import CALL, Call
from raftchaos.raft.protocol import corrections
from raftchaos.raft.protocol.data_loss_recovery import DataLossRecovery
from raftchaos.raft.protocol.election_backoff import ElectionBackoff
from raftchaos.raft.protocol.election_timer import ElectionTimer
from raftchaos.raft.protocol.flow_control import FlowControl
from raftchaos.raft.protocol.follower import Follower
from raftchaos.raft.protocol.full_disk import FullDisk
from raftchaos.raft.protocol.leader import Leader
from raftchaos.raft.protocol.pace import Pace
from raftchaos.raft.protocol.peer_tracker import PeerTracker
from raftchaos.raft.protocol.read_index import ReadIndex
from raftchaos.raft.protocol.replicated_commands import ReplicatedCommands
from raftchaos.raft.protocol.snapshots import Snapshots
from raftchaos.raft.protocol.state import Network, RaftOwner, RaftState
from raftchaos.raft.pysyncobj_adapter import Message, Outgoing, PySyncObjRaft, Role
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage.journal import MemoryJournal

_REQUEST_TYPES = ("append_entries", "ping", "pre_vote", "request_vote")
_MESSAGES_WITHOUT_TICK = ("ping", "next_node_idx")
"""Messages that do not trigger a tick. Pings are answered at once, and flow control requests its own ticks."""


class RaftNode:
    """Runs PySyncObj for one peer. This class is not thread-safe.

    The owner must call `tick` once before the first message, whenever the node has called `owner.wake`, and at the time
    that `next_tick_at` returns. After an exception from any method, the node can no longer uphold Raft's guarantees and
    must not be used again.
    """

    def __init__(
        self,
        config: ReplicaConfig,
        *,
        owner: RaftOwner,
        network: Network,
        journal: MemoryJournal,
        snapshot_working_file: Path,
        rng: random.Random,
        wall_clock: Callable[[], float],
    ) -> None:
        """Create a node from the journal's contents. The owner must already have restored the journal's snapshot."""
        state = RaftState(
            name=config.name, journal=journal, network=network, owner=owner, timeouts=config.timeouts, rng=rng
        )
        self.state = state
        self._wall_clock = wall_clock
        self._commands = ReplicatedCommands(self._apply_command, self._apply_recovery_confirmation)
        self._snapshots = Snapshots(
            state,
            snapshot_working_file,
            max_entries=config.entries_before_snapshot,
            max_bytes=config.bytes_before_snapshot,
        )
        state.library = PySyncObjRaft(
            config.name,
            journal=journal,
            consumer=self._commands,
            check_quorum_timeout=config.timeouts.check_quorum,
            on_role_change=self._record_role,
            snapshot_path=snapshot_working_file,
            write_snapshot=self._snapshots.write,
            read_snapshot=self._snapshots.read,
        )
        self.peer_tracker = PeerTracker(state, self._on_followers_change)
        self.flow_control = FlowControl(state, self.peer_tracker)
        self.pace = Pace(state, self.peer_tracker)
        self.leader = Leader(state, self.flow_control)
        self.follower = Follower(state, self._snapshots)
        self.election_timer = ElectionTimer(state)
        self.election_backoff = ElectionBackoff(state)
        self.read_index = ReadIndex(state)
        self.recovery = DataLossRecovery(state, self._propose_recovery_confirmation)
        self._full_disk = FullDisk(state)
        self._votes = corrections.VoteTally()
        self._handled_role = Role.FOLLOWER
        self._handled_term = journal.term
        self._forwarding_attempts: dict[str, int] = {}
        """The attempt number of each queued command that may be forwarded to the leader, by request id."""
        self._catch_up_index: int | None = None
        """The index that this peer must apply to be `caught_up`, or None until it has found a leader."""
        self._handlers: dict[str, Callable[[str, Message], None]] = {
            "append_entries": self._on_append_entries,
            "next_node_idx": self._on_next_node_idx,
            "request_vote": self._on_request_vote,
            "response_vote": self._on_response_vote,
            "timeout_now": self.election_timer.on_timeout_now,
            "stepped_down": self._on_stepped_down,
            "pre_vote": self.election_timer.on_pre_vote,
            "pre_vote_granted": self.election_timer.on_pre_vote_granted,
            "ping": self.read_index.on_ping,
            "pong": self.read_index.on_pong,
            "last_acknowledged": self.recovery.on_last_acknowledged,
            # `_on_message_with_term` has already adopted the term.
            "later_term": lambda sender, message: None,
        }
        """The handlers of the message types that carry a term."""
        self.peer_tracker.follow_log()

    @property
    def caught_up(self) -> bool:
        """Whether this peer has applied everything that was committed when it first found a leader."""
        return self._catch_up_index is not None and self.state.library.applied_index >= self._catch_up_index

    # The tick

    def tick(self) -> None:
        """Do all work that is due, for all messages and commands since the last tick."""
        state = self.state
        self._follow_disk()
        if state.is_leader:
            self._tick_as_leader()
        else:
            self._tick_as_follower_or_candidate()
        if state.is_leader:
            self._send_as_leader()
        # A leader has already sent its entries, so it syncs them to disk in parallel with its followers.
        state.journal.flush()
        if not state.is_leader:
            self.follower.acknowledge()
        if state.journal.recovering and not state.journal.disk_full:
            self.recovery.advance()
            self.election_timer.expire_if_only_voter()
        self._follow_disk()
        self.election_backoff.shrink_if_calm()
        state.owner.on_tick()

    def next_tick_at(self) -> float:
        """Return when the next tick is due if nothing happens before."""
        if self.state.is_leader:
            return min(self.flow_control.next_send_at(), self.pace.next_check_at())
        if self.election_backoff.factor > 1:  # Only a tick shortens the timeouts again.
            return self.election_timer.deadline
        return self.election_timer.next_check_at()

    def _tick_as_leader(self) -> None:
        self._update_pace()
        self.flow_control.count_acknowledgments()
        if corrections.leader_may_tick(self.state):
            self._run_library(self.state.library.tick)

    def _update_pace(self) -> None:
        if self.pace.update():
            self.flow_control.announce_pace()

    def _tick_as_follower_or_candidate(self) -> None:
        state = self.state
        state.journal.flush()  # The leader is waiting for this sync, so start it before applying entries.
        self._run_library(state.library.tick)
        # If this peer is the only voter, the election ends with a blocking sync of the journal. That sync is impossible
        # while the journal is writing in the background, so the election has to wait.
        if self.election_timer.election_is_due() and not (state.is_only_voter and state.journal.is_writing):
            self._run_library(state.library.start_election)
            corrections.sync_before_committing_alone(state)

    def _run_library(self, library_tick: Callable[[], Outgoing]) -> None:
        state = self.state
        outgoing = library_tick()
        self._snapshots.raise_swallowed_error()
        if outgoing:
            self._send_tick_output(outgoing)
        self._forwarding_attempts.clear()
        self.leader.on_library_tick()
        corrections.take_voters_from_log(state)
        self.peer_tracker.follow_log()
        self._handle_role_change()
        self.flow_control.restore_library_progress()
        self._snapshots.request_if_due()

    def _send_tick_output(self, outgoing: Outgoing) -> None:
        commands_by_leader: dict[str, list[Message]] = {}
        for recipient, message in outgoing:
            if message["type"] != "apply_command":
                self.state.send(recipient, message)
            elif (attempt := self._forwarding_attempt(message["command"])) is not None:
                commands_by_leader.setdefault(recipient, []).append({**message, "attempt": attempt})
        # Sent together, the commands cost one system call, and the leader syncs them as one batch.
        for leader, messages in commands_by_leader.items():
            self.state.network.send(leader, *messages)

    def _send_as_leader(self) -> None:
        if self.state.is_resting:  # The library may just have appended an entry.
            self._update_pace()
        if self.peer_tracker.removed_peers:
            self.peer_tracker.disconnect_removed_peers(self.flow_control.match_index)
        self.flow_control.replicate()
        self.leader.continue_transfer()
        self.leader.hand_over_if_disk_is_stalled()
        self.read_index.advance()
        if self._catch_up_index is None:
            self._catch_up_index = self.state.no_op_index

    # Roles and terms

    def _record_role(self, role: Role) -> None:
        """Note a new role. The library is not reentrant, so `_handle_role_change` reacts to it later."""
        self.state.role = role
        if role is Role.LEADER:
            self.state.no_op_index = self.state.journal.last_index + 1

    def _handle_role_change(self) -> None:
        state = self.state
        if state.role is self._handled_role and state.term == self._handled_term:
            return
        if state.term != self._handled_term:
            self.election_backoff.on_new_term()
        was_leader = self._handled_role is Role.LEADER
        state.is_resting = False
        # A new term alone must not restart a follower's election timer. Otherwise a candidate that cannot win could
        # keep raising the term, and so prevent the other voters from campaigning.
        if state.role is not Role.FOLLOWER or was_leader:
            self.election_timer.restart()
        else:
            self.election_timer.abandon_pre_vote()
        self._handled_role = state.role
        self._handled_term = state.term
        self.follower.reset()
        if was_leader:
            # Observers get heartbeats so rarely that they would not miss them for a long time.
            for observer in self.peer_tracker.paced_followers:
                state.send(observer, {"type": "stepped_down"})
            self.flow_control.end_term()
            self.peer_tracker.end_term()
            self.leader.end_transfer()
            self.read_index.fail_all()
        if state.is_leader:
            self.flow_control.begin_term()
            self.pace.begin_term()
            self.leader.begin_term()
        state.leader = state.name if state.is_leader else None
        state.owner.on_status_change()
        state.owner.wake()

    def _on_followers_change(self) -> None:
        if self._handled_role is Role.LEADER and self.state.is_leader:
            self.flow_control.update_followers(next_index=self.state.journal.last_index + 1)
            self.pace.on_followers_change()

    def report_data_loss(self, evidence: str) -> None:
        """Stop voting until this peer has caught up; see `DataLossRecovery.report_data_loss`."""
        self.recovery.report_data_loss(evidence)
        self._handle_role_change()

    def confirm_move(self, evidence: str = "a user has confirmed that it has moved") -> None:
        """Vote again if only a new address has prevented that; see `DataLossRecovery.confirm_move`."""
        self.recovery.confirm_move(evidence)
        self.election_timer.expire_if_only_voter()

    # A full disk

    def report_full_disk(self) -> None:
        """Take no part in Raft until `retry_storage` succeeds; see `raft.full_disk`."""
        self.state.journal.disk_full = True
        self._follow_disk()

    def retry_storage(self) -> None:
        """Start storing everything anew, if the disk was full. When that succeeds, this peer takes part again."""
        if self.state.journal.disk_full and self._snapshots.restore_working_file():
            self.state.journal.rewrite()

    def _follow_disk(self) -> None:
        if not self._full_disk.follow_journal():
            return
        self._handle_role_change()
        self.follower.reset()
        self.election_timer.restart()
        self.election_timer.expire_if_only_voter()
        self.state.owner.wake()

    def _on_disk_status(self, peer: str, message: Message) -> None:
        state = self.state
        if message["full"]:
            state.full_disk_peers.add(peer)
            self._forget_if_leader(peer)
        else:
            state.full_disk_peers.discard(peer)
            self._begin_exchange(peer)
        state.owner.on_status_change()

    # Commands

    def append_command(self, request_id: str, command: bytes) -> bool:
        """Append a command as the leader, with the current wall-clock time. Return False on rejection."""
        if not self.leader.admit(len(command)):
            return False
        self._commands.apply_command(request_id, self._wall_ms(), command)
        return True

    def forward_command(self, request_id: str, command: bytes, attempt: int) -> None:
        """Have the library forward a command to the leader. If the leader refuses it, the refusal carries `attempt`."""
        self._forwarding_attempts[request_id] = attempt
        self._commands.apply_command(request_id, self._wall_ms(), command)
        self.state.owner.wake()

    def _propose_recovery_confirmation(self, request_id: str) -> None:
        self._forwarding_attempts[request_id] = 0
        self._commands.confirm_recovery(request_id, self._wall_ms(), b"")
        self.state.owner.wake()

    def _forwarding_attempt(self, payload: bytes) -> int | None:
        """Return the attempt number with which to forward a queued entry, or None if the entry must not be forwarded.

        Only entries in `_forwarding_attempts` are forwarded. If this peer has just been deposed, its queue may also
        hold commands and membership changes that it accepted as the leader.
        """
        if not payload.startswith(CALL):
            return None
        return self._forwarding_attempts.pop(Call.decode(payload).request_id, None)

    def _on_forwarded_command(self, sender: str, message: Message) -> None:
        """Queue a command that another peer has forwarded, or reply with a refusal.

        An accepted command needs no reply, because the sender will see it in the log.
        """
        call = Call.decode(message["command"])
        is_within_limits = (
            len(call.command) <= limits.MAX_COMMAND_BYTES and 0 < len(call.request_id) <= limits.MAX_REQUEST_ID_LENGTH
        )
        if is_within_limits and self.leader.admit(len(call.command)):
            self.state.library.queue_entry(call._replace(wall_ms=self._wall_ms()).encode())
        else:
            refusal = {"type": "command_refused", "request_id": call.request_id, "attempt": message["attempt"]}
            self.state.network.send(sender, refusal)

    def _wall_ms(self) -> int:
        return int(self._wall_clock() * 1000)

    def _apply_command(self, request_id: str, wall_ms: int, command: bytes) -> None:
        index = self.state.library.applied_index + 1
        self.state.owner.apply(CommittedEntry(index, self.state.journal.term_at(index), request_id, wall_ms, command))

    def _apply_recovery_confirmation(self, request_id: str) -> None:
        self.recovery.on_confirmation_applied(request_id, self.state.library.applied_index + 1)

    # The network

    def on_connected(self, peer: str) -> None:
        """Handle a new connection to a peer."""
        state = self.state
        state.connected.add(peer)
        state.owner.on_peer_connected(peer)
        self._full_disk.on_connected(peer)
        self._begin_exchange(peer)
        state.owner.on_status_change()

    def _begin_exchange(self, peer: str) -> None:
        """Start over with a peer, because earlier Raft messages to it may have been lost."""
        self.recovery.on_connected(peer, self.flow_control.highest_acknowledged.get(peer, 0))
        self.flow_control.on_connected(peer)

    def on_disconnected(self, peer: str) -> None:
        """Handle the end of a connection."""
        state = self.state
        state.connected.discard(peer)
        state.recovering_peers.discard(peer)
        state.moved_peers.discard(peer)
        state.full_disk_peers.discard(peer)
        if peer in state.configuration.voters:
            self.pace.keep_up()  # The quorum may be lost.
        self._forget_if_leader(peer)
        state.owner.on_status_change()

    def _forget_if_leader(self, peer: str) -> None:
        state = self.state
        if peer == state.leader:
            state.leader = None
            state.is_resting = False
            state.leader_disconnects += 1
            self.follower.reset()
            self.election_timer.on_leader_disconnected(peer)
            state.owner.wake()

    def on_message(self, sender: str, message: Message) -> None:
        """Handle a message that has passed `transport.messages.validate`."""
        kind = message["type"]
        self._follow_disk()
        if kind in self._handlers:
            if not self.state.journal.disk_full:
                self._on_message_with_term(sender, message)
                self._follow_disk()
        elif kind == "disk_status":
            self._on_disk_status(sender, message)
        elif kind == "apply_command":
            self._on_forwarded_command(sender, message)
        elif kind == "recovery_status":
            self.recovery.on_announcement(sender, message)
        elif kind == "confirm_move":
            self.confirm_move()
        else:
            self.state.owner.on_peer_message(sender, message)

    def _on_message_with_term(self, sender: str, message: Message) -> None:
        state = self.state
        kind = message["type"]
        if corrections.is_from_earlier_term(state, message):
            if kind in _REQUEST_TYPES:
                state.send(sender, {"type": "later_term"})
            return
        corrections.adopt_later_term(state, message)
        self._handle_role_change()
        self._handlers[kind](sender, message)
        self._handle_role_change()
        if kind not in _MESSAGES_WITHOUT_TICK:
            state.owner.wake()

    def _on_append_entries(self, leader: str, message: Message) -> None:
        state = self.state
        if state.role is Role.CANDIDATE:
            # The library would step down while handling this message. Make it step down earlier, so that
            # `self.follower` is reset before the message is handled.
            state.library.step_down()
            self._handle_role_change()
        state.set_leader(leader)
        state.is_resting = message["resting"] and state.is_voter
        self.election_timer.on_leader_heard()
        self.election_backoff.on_contact()
        if self._catch_up_index is None:
            self._catch_up_index = message["commit_index"]
        self.follower.on_append_entries(leader, message)
        self.peer_tracker.follow_log()

    def _on_next_node_idx(self, follower: str, message: Message) -> None:
        self.recovery.on_status(follower, message)
        self.flow_control.on_reply(follower, message)
        if follower in self.peer_tracker.prompt_followers:
            self.pace.on_reply(follower)
            self.election_backoff.on_contact()

    def _on_stepped_down(self, sender: str, message: Message) -> None:
        if sender == self.state.leader:
            self.state.set_leader(None)

    def _on_request_vote(self, candidate: str, message: Message) -> None:
        # Even an observer (a non-voting member) votes when asked. It may have been promoted to a voter by a log entry
        # that the candidate has but this peer has not received yet.
        state = self.state
        if state.journal.recovering:
            return
        if vote := state.library.deliver(candidate, message):
            self.election_timer.restart()
            state.send_all(vote)
        elif state.role is Role.CANDIDATE:
            self.election_timer.on_rival(candidate)

    def _on_response_vote(self, voter: str, message: Message) -> None:
        if self._votes.is_new_vote(self.state, voter):
            self.state.library.deliver(voter, message)
