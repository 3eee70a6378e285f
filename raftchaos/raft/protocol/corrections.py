"""Corrections that enforce the rules of Raft that the library PySyncObj 0.3.17 breaks, without modifying the library.

Each function or class states one rule and what the library does instead. Section numbers refer to the Raft paper, and
"dissertation" refers to Ongaro's dissertation. Each correction has a test in
`tests/unit/raft/protocol/test_corrections.py`, and `.ci/run mutants` checks that the test fails without the
correction.

The journal's `stable_index` is the last entry that is synced to disk. The `verified_index` is the last entry that is
known to match the leader's log. A configuration's `index` is the entry that last changed it.

| without this correction | the library can |
|---|---|
| `is_from_earlier_term` | commit an entry that no majority has |
| `adopt_later_term` | keep a deposed leader in office |
| `VoteTally` | elect two leaders |
| `keep_matching_entries`, `needs_snapshot` | delete acknowledged entries |
| `limit_commit_index` | apply a deposed leader's writes |
| `acknowledgeable_index` | lose writes in a power cut |
| `countable_index`, `leader_may_tick`, `sync_before_committing_alone` | lose writes in a power cut |
| `index_after_rejection` | keep a follower behind for minutes |
| `protect_committed_entry` | hide diverged states |
| `ChunkSequence` | install a damaged snapshot |
| `previous_change_is_committed` | create two disjoint majorities |
| `may_send_entries` | leave two voters without a leader for good |
| `take_voters_from_log` | count the wrong majority |
"""

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.raft.entries import LogEntry
from raftchaos.raft.protocol.state import RaftState
from raftchaos.raft.pysyncobj_adapter import Message
from raftchaos.raft.storage.journal import MemoryJournal

# Terms and votes


def is_from_earlier_term(state: RaftState, message: Message) -> bool:
    """Rule: a message from an earlier term is rejected (5.1).

    The library's acknowledgments carry no term, so a late acknowledgment would count for entries that have since been
    replaced. raftchaos therefore adds the term to them.
    """
    return bool(message["term"] < state.term)


def adopt_later_term(state: RaftState, message: Message) -> None:
    """Rule: a peer that sees a later term in any message becomes a follower in that term (5.1).

    The library checks the term only in requests. A deposed leader would therefore not learn from replies that it has
    been replaced.
    """
    if message["term"] > state.term:
        state.library.adopt_term(message["term"])


class VoteTally:
    """Rule: a candidate needs the votes of a majority of distinct voters (5.2).

    The library counts every reply as a vote, even if the reply is a duplicate or its sender is not a voter.
    """

    def __init__(self) -> None:
        self._term = 0
        self._voters: set[str] = set()

    def is_new_vote(self, state: RaftState, sender: str) -> bool:
        """Record a vote in the current term, and return whether the library may count it."""
        if self._term != state.term:
            self._term = state.term
            self._voters = set()
        if sender in self._voters or sender not in state.configuration.voters:
            return False
        self._voters.add(sender)
        return True


# The follower's log


def keep_matching_entries(journal: MemoryJournal, message: Message) -> None:
    """Rule: a follower deletes only the first conflicting entry and the entries after it (5.3).

    The library deletes everything after `prevLogIdx`, so a late or repeated message would delete acknowledged entries.
    This function therefore rewrites the message to begin at the first entry that the log lacks. The log must already
    contain the entry at `prevLogIdx`.
    """
    new_entries: tuple[LogEntry, ...] = ()
    previous_index = journal.last_index
    for position, (_, index, term) in enumerate(message["entries"]):
        if not journal.contains(index, term):
            new_entries = message["entries"][position:]
            previous_index = index - 1
            break
    message.update(entries=new_entries, prevLogIdx=previous_index, prevLogTerm=journal.term_at(previous_index))


def limit_commit_index(message: Message, verified_index: int) -> None:
    """Rule: a follower commits only entries that are known to match the leader's log (figure 2, step 5).

    The library commits up to the end of the follower's log, which may hold entries of a deposed leader.
    """
    message["commit_index"] = min(message["commit_index"], verified_index)


def acknowledgeable_index(journal: MemoryJournal, verified_index: int) -> int:
    """Rule: a follower acknowledges only entries that match the leader's and are on its disk (figure 2).

    The library acknowledges entries as soon as they are in memory.
    """
    return min(verified_index, journal.stable_index)


def index_after_rejection(state: RaftState) -> int:
    """Rule: the leader needs only a few round trips to find where a follower's log matches its own (end of 5.3).

    The library goes back one entry for each rejection. With this correction, the follower asks for the entry after its
    commit index. Committed entries always match, so one round trip is enough.
    """
    return state.library.commit_index + 1


def protect_committed_entry(state: RaftState, index: int, term: int) -> None:
    """Rule: a committed entry is never replaced (5.4.3). The library would log the conflict but replace the entry.

    Raises:
        HostEnvironmentError: The leader has an entry of another term at a committed index, so data was lost somewhere.
    """
    if index <= state.library.commit_index and not state.journal.contains(index, term):
        raise HostEnvironmentError(
            f"the leader {state.leader} of term {state.term} has a different entry {index} than this peer, "
            f"although the entries up to {state.library.commit_index} were committed",
            hint="a data directory was restored from a backup and the histories have diverged: keep a copy of this "
            "peer's data directory, remove the node, and let it join again with an empty directory",
        )


# Snapshots


def needs_snapshot(journal: MemoryJournal, index: int, term: int) -> bool:
    """Rule: a follower whose log includes the snapshot's last entry keeps its log (7).

    The library discards its whole log for every snapshot, so a late snapshot would delete acknowledged entries.
    """
    return not journal.contains(index, term)


class ChunkSequence:
    """Rule: a snapshot is assembled from all of its chunks, in order (figure 13).

    The library's chunks have no offsets, so it would join the pieces of interrupted transfers into one file.
    """

    def __init__(self) -> None:
        self._expected: tuple[int, int, int] | None = None

    def is_next(self, message: Message) -> bool:
        """Return whether this chunk begins a transfer or is the next chunk of the current transfer.

        If so, the chunk is recorded as received.
        """
        transfer_id = message["term"], message["prevLogIdx"]
        chunk_number = message["chunk_number"]
        if chunk_number > 0 and (*transfer_id, chunk_number) != self._expected:
            return False
        self._expected = (*transfer_id, chunk_number + 1)
        return True


# The leader


def countable_index(journal: MemoryJournal, acknowledged_index: int) -> int:
    """Rule: a leader counts itself towards a majority only for entries on its own disk (dissertation, 10.2.1).

    The library always counts the leader, even for entries that the leader has not synced. To keep such entries from
    being committed, a follower's acknowledgment is reported to the library only up to the leader's `stable_index`.
    """
    return min(acknowledged_index, journal.stable_index)


def leader_may_tick(state: RaftState) -> bool:
    """Rule: the only voter of a cluster commits only entries that are on its disk (5.3).

    With a single voter, the library commits the whole log in each tick. It may therefore tick only while the journal is
    synced.
    """
    return state.journal.is_synced or not state.is_only_voter


def sync_before_committing_alone(state: RaftState) -> None:
    """Rule: a committed entry is on the disks of a majority (5.3).

    The only voter of a cluster wins its election and commits its no-op entry in a single tick of the library. That
    entry must be synced before any other code sees the commit.
    """
    if state.is_leader and state.library.commit_index > state.journal.stable_index:
        state.journal.sync()


# Membership


def previous_change_is_committed(state: RaftState) -> bool:
    """Rule: a membership change begins only when the previous one is committed (dissertation, 4.1).

    The library contains this check but never activates it. Two concurrent changes can produce two majorities that have
    no voter in common.
    """
    return state.configuration.index <= state.library.commit_index


def may_send_entries(state: RaftState) -> bool:
    """Rule: a leader syncs a membership change to disk before replicating it.

    Otherwise, after a crash of the leader, the entry that removes a voter might exist only on the removed voter itself.
    Raft would then need that voter to lead without counting itself towards majorities (dissertation, 4.2.2), which the
    library cannot do.
    """
    return state.configuration.index <= state.journal.stable_index


def take_voters_from_log(state: RaftState) -> None:
    """Rule: a peer uses the newest configuration in its log, committed or not (dissertation, 4.1).

    The library forgets uncommitted changes at a restart, and overwrites newer changes when it applies older ones.
    """
    other_voters = state.configuration.voters.keys() - {state.name}
    if state.library.other_voters != other_voters:
        state.library.set_other_voters(other_voters)
