"""The message and the remedy for a request that found no quorum."""

from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum
from raftchaos.common.hints import Hint, RunCommand
from raftchaos.raft.replicated_log import ReplicaStatus, needs_new_cluster


def no_quorum_message(status: ReplicaStatus) -> str:
    """Return the error message for a write that found no quorum. The message names any missing peers."""
    quorum = status.quorum
    voter_count = len(quorum.voters)
    reachable_count = len(quorum.reachable)
    if status.stopped:
        return f"the peer {status.name} is stopping"
    if status.disk_full:
        return f"the disk of {status.name} is full, so this peer takes no part in its cluster"
    if quorum.has_quorum and status.leader is not None:
        return f"the leader {status.leader} is known but did not respond in time: a disk or a peer may be slow"
    if quorum.has_quorum:
        return f"no leader: {reachable_count} of {voter_count} voting peers are reachable, and an election is running"
    missing_phrase = "1 peer is missing" if quorum.missing == 1 else f"{quorum.missing} peers are missing"
    if full_voters := _voters_with_full_disk(status):
        unreachable_phrase = f"; not reachable: {_unreachable_voters(status)}" if reachable_count < voter_count else ""
        return (
            f"no quorum: {missing_phrase} for a majority of the {voter_count} voters "
            f"(the disk is full at {full_voters}{unreachable_phrase})"
        )
    if _is_move_the_obstacle(status):
        if len(quorum.moved) == 1:
            return f"no quorum: {quorum.moved[0]} has a new address, and does not vote because it may be a copy"
        return f"no quorum: {', '.join(quorum.moved)} have new addresses, and do not vote because they may be copies"
    # These voters were restored from a backup and have not caught up, so they do not count yet.
    if quorum.restored:
        verb = "was" if len(quorum.restored) == 1 else "were"
        restored_phrase = f"{', '.join(quorum.restored)} {verb} restored"
        if needs_new_cluster(voter_count, len(quorum.restored)):
            return f"no quorum: {restored_phrase} from a backup, and the other voters have no majority"
        return (
            f"no quorum: {restored_phrase} from a backup and cannot vote until a leader is elected; "
            f"{missing_phrase} for that election"
        )
    return (
        f"no quorum: {missing_phrase} for a majority of the {voter_count} voters "
        f"(not reachable: {_unreachable_voters(status)})"
    )


def no_quorum_hint(status: ReplicaStatus) -> Hint:
    """Return the remedy for the situation that `no_quorum_message` describes."""
    if status.stopped:
        return "repeat the request when it runs again, or name another peer with --peer; its log says why it stops"
    if status.disk_full:
        alternative = "; until then, name another peer with --peer" if status.quorum.has_quorum else ""
        return f"{full_disk_remedy(status.name)}{alternative}"
    if status.quorum.has_quorum:
        return "wait a moment and repeat the request"
    if full_voters := _voters_with_full_disk(status):
        return full_disk_remedy(full_voters)
    if _is_move_the_obstacle(status):
        return RunCommand(
            "if the voters have only moved, and no other host with their data runs or will start again",
            "raftchaos node confirm-move",
        )
    if needs_new_cluster(len(status.quorum.voters), len(status.quorum.restored)):
        return RunCommand(
            "stop all peers, then run on the one with the newest data", "raftchaos node force-new-cluster"
        )
    if status.quorum.restored:
        return (
            f"start {_unreachable_voters(status)} "
            "(if its data is lost for good, see 'The majority is lost for good' in docs/guides/recovery.md)"
        )
    return NoQuorum.spec.hint


def full_disk_remedy(names: str) -> str:
    """Return what to do about the full disks of the named peers."""
    mebibytes = limits.FREE_DISK_BYTES_TO_RESUME // 2**20
    return f"free at least {mebibytes} MiB on the disk of the data directory at {names}; no restart is needed"


def _is_move_the_obstacle(status: ReplicaStatus) -> bool:
    """Return whether the voters that have moved would complete a majority."""
    return len(status.quorum.moved) >= status.quorum.missing > 0


def _voters_with_full_disk(status: ReplicaStatus) -> str:
    return ", ".join(name for name in status.quorum.disk_full if name in status.quorum.voters)


def _unreachable_voters(status: ReplicaStatus) -> str:
    return ", ".join(name for name in status.quorum.voters if name not in status.quorum.reachable) or "unknown"
