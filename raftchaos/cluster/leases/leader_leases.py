"""The leader's side of the lease protocol: a failure detector with fencing, valid for one Raft term.

The leader does not store when leases end. It only records the arrival time of each node's last *answerable* ping, that
is, the last ping that was eligible for a pong. The node's lease ends at most `limits.LEASE_SECONDS` after that ping was
sent. `limits.NODE_FAILURE_TIMEOUT` covers both the lease and the time needed to revert faults. Once that timeout has
passed since the ping arrived, the node's faults are therefore certain to be reverted. The leader then issues the
command `NodeFailed`, and the node is *fenced*: its pings are not answered until the node itself has applied the
command.

A node that may rest pings rarely, and gets `limits.RESTING_FAILURE_TIMEOUT` instead. When its rest must end, the
shorter timeout counts from that moment, because the node pings often only from then on. For a resting voter, it also
counts from the first heartbeat that the voter leaves unanswered.

A new leader needs no state from its predecessors. Every ping that an earlier leader answered was sent before the latest
election, so the new leader counts the failure timeout from that election. All times are in seconds of the leader's boot
clock.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus, fit_degraded_reasons
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state_machine.commands import Command, NodeActive, NodeDegraded, NodeFailed
from raftchaos.common import limits
from raftchaos.common.records.record import Count, PeerMessage, Texts
from raftchaos.common.runs import RunId, RunStatus

MAX_RUN_OVERRUN: Final = 20.0
"""A node gets no more leases while one of its runs exceeds its duration by this time."""
_PONG_STALL_SECONDS: Final = 6.0
"""The leader stops answering a node if, for this long, the node's pings show that it has received no new pong."""
_HEALTH_DEBOUNCE_SECONDS: Final = 2.0
"""The shortest time between two proposals to change a node's health in the Raft log."""


class PingVerdict(StrEnum):
    """The leader's decision about an arriving ping."""

    WAITING = "waiting"
    """The ping will be answered after the next confirmation round, unless the node's status changes first."""
    UNKNOWN = "unknown"
    """No node of this name is registered."""
    FOREIGN = "foreign"
    """The name is registered with a different incarnation or data directory than the ping gives."""
    FAILED = "failed"
    """The node is marked as failed. Its pings are answered again once it is active."""
    FENCED = "fenced"
    """The node's `NodeFailed` has been proposed but not applied yet."""
    STALLED = "stalled"
    """The node still pings, but pongs do not reach it or one of its runs is overdue.

    The leader lets the node's lease expire.
    """


class Ping(PeerMessage, frozen=True):
    """A node's request to renew its lease, with a report of its health."""

    name: str
    incarnation: Count
    directory: str
    """The ID of the node's data directory."""
    seq: Count
    """The sequence number of the ping."""
    applied_index: Count
    """The Raft index that the node has applied."""
    newest_pong: Count
    """The sequence number of the newest pong that the node has received."""
    health_problems: Texts = ()
    """The reasons why the node is unhealthy, as text for users. This is empty if it is healthy."""
    reverting_runs: Texts = ()
    """The IDs of the runs whose faults the node is still trying to revert."""
    is_resting: bool = False
    """Whether the node needs no lease, so that the pong is not urgent."""
    drained_runs: Texts = ()
    """The IDs of the runs that the node has begun to drain, and which may therefore end late."""


class Pong(PeerMessage, frozen=True):
    """The leader's reply to a ping, sent after a quorum has confirmed its leadership."""

    seq: Count
    """The sequence number of the ping that this pong answers."""
    incarnation: Count
    commit_index: Count
    """The leader's commit index. The pong takes effect once the node has applied the log up to this index."""
    wall_ms: Count
    """The leader's wall clock."""


class WaitingPing(NamedTuple):
    """A ping that waits for a confirmation round."""

    name: str
    incarnation: int
    seq: int


@dataclass(slots=True)
class _NodeMonitor:
    """The leader's view of one incarnation of a node."""

    incarnation: int
    directory: str
    answerable_at: float
    """The arrival time of the last answerable ping. Initially, the time at which the leader learned of the node."""
    pong_acknowledged_at: float
    """The arrival time of the last ping that acknowledged a new pong. Initially, that of the first ping."""
    newest_pong: int = 0
    """The sequence number of the newest pong that the node has acknowledged."""
    waiting_seq: int = 0
    """The sequence number of the newest ping that waits for a confirmation round, or 0.

    Older pings are dropped, because answering them would give the node a lease that ends earlier.
    """
    is_fenced: bool = False
    has_lost_pongs: bool = False
    """Whether pongs have failed to reach the node for so long that it is left to fail."""
    has_overdue_run: bool = False
    knows_of_failure: bool = False
    """Whether the node is marked as failed, and a ping has shown that the node has applied its `NodeFailed`."""
    has_pinged: bool = False
    expects_pong: bool = False
    """Whether the node's latest ping is to be answered, and its next one is to follow promptly.

    Otherwise a ping that acknowledges no new pong says nothing about the connection.
    """
    may_rest: bool = False
    awake_since: float | None = float("-inf")
    """The earliest time from which the shorter failure timeout counts, or None if only the longer one applies."""
    health_problems: tuple[str, ...] = ()
    reverting_runs: frozenset[str] = frozenset()
    """The IDs of the runs whose faults the node is still trying to revert."""
    drained_runs: frozenset[str] = frozenset()
    """The IDs of the runs that the node has begun to drain."""
    health_proposed_at: float = float("-inf")
    """The time at which the leader last proposed a change of the node's health."""

    @property
    def is_stalled(self) -> bool:
        """Whether the leader has stopped answering the node; see `PingVerdict.STALLED`."""
        return self.has_lost_pongs or self.has_overdue_run


class LeaderLeases:
    """Decides which pings may be answered and which nodes have failed. A leader creates one for each term."""

    def __init__(self, term: int, elected_at: float) -> None:
        """Start a term.

        `elected_at` is the time of the election. A later time is also safe, but an earlier one is not.
        """
        self.term = term
        self._elected_at = elected_at
        self._monitors: dict[str, _NodeMonitor] = {}
        # Each live run is stored with the time at which it became live or began reverting (see `_status_since`).
        self._live_runs: dict[RunId, tuple[Run, float]] = {}
        self._last_state: ClusterState | None = None

    def observe(self, now: float, state: ClusterState) -> None:
        """Update the tracked nodes and runs from a newly applied state. This is cheap if the state has not changed."""
        if state is self._last_state:
            return
        self._last_state = state
        self._monitors = {name: self._monitor_for(now, node) for name, node in state.nodes.items()}
        for name, node in state.nodes.items():
            if node.status is not NodeStatus.FAILED:
                self._monitors[name].knows_of_failure = False
        self._live_runs = {
            run_id: (run, self._status_since(now, run)) for run_id, run in state.runs.items() if run.live
        }

    def update_resting(
        self,
        now: float,
        may_rest: Callable[[str], bool],
        is_connected: Callable[[str], bool],
        overdue_voters: Mapping[str, float],
    ) -> None:
        """Choose the failure timeout of each node that `observe` has seen.

        A node whose connection has closed since its last ping has probably stopped, so it gets the shorter timeout. A
        node that has not pinged this leader may still be connecting to it.

        Args:
            may_rest: Returns whether the named node is needed by no task.
            is_connected: Returns whether the leader has a connection to the named node.
            overdue_voters: The seconds for which each other voter has owed a reply to a heartbeat. The shorter timeout
                of a resting voter counts from when that reply was due.
        """
        for name, monitor in self._monitors.items():
            was_resting = monitor.may_rest
            monitor.may_rest = may_rest(name) and (is_connected(name) or not monitor.has_pinged)
            if not (monitor.may_rest or was_resting):
                continue
            # Pongs that were lost before or during a rest must not cost the node its next task.
            monitor.expects_pong = False
            monitor.has_lost_pongs = False
            if name in overdue_voters:
                monitor.awake_since = now - overdue_voters[name]
            else:
                monitor.awake_since = None if monitor.may_rest else now

    def on_ping(self, now: float, ping: Ping, node: Node | None) -> PingVerdict:
        """Record a ping from an authenticated sender. `node` is the sender's record in the latest applied state."""
        if node is None:
            return PingVerdict.UNKNOWN
        if (node.incarnation, node.data_directory_id) != (ping.incarnation, ping.directory):
            return PingVerdict.FOREIGN
        monitor = self._monitors[node.name] = self._monitor_for(now, node)
        self._detect_lost_pongs(now, monitor, ping)
        monitor.has_pinged = True
        monitor.expects_pong = False
        monitor.health_problems = _normalize_reasons(ping.health_problems)
        monitor.reverting_runs = frozenset(ping.reverting_runs)
        monitor.drained_runs = frozenset(ping.drained_runs)
        if not monitor.is_stalled:
            monitor.answerable_at = now
        if node.status is NodeStatus.FAILED:
            if ping.applied_index >= node.failed_index:
                monitor.is_fenced = monitor.has_lost_pongs = False
                monitor.knows_of_failure = True
                monitor.answerable_at = now
            return PingVerdict.FAILED
        if monitor.is_fenced:
            return PingVerdict.FENCED
        if monitor.is_stalled:
            return PingVerdict.STALLED
        monitor.waiting_seq = max(monitor.waiting_seq, ping.seq)
        monitor.expects_pong = not ping.is_resting
        return PingVerdict.WAITING

    @property
    def has_waiting(self) -> bool:
        """Whether any ping waits for a confirmation round."""
        return any(monitor.waiting_seq for monitor in self._monitors.values())

    def take_waiting(self) -> list[WaitingPing]:
        """Remove and return the waiting pings, for a confirmation round that starts now."""
        pings = []
        for name, monitor in sorted(self._monitors.items()):
            if monitor.waiting_seq:
                pings.append(WaitingPing(name, monitor.incarnation, monitor.waiting_seq))
                monitor.waiting_seq = 0
        return pings

    def filter_answerable(self, pings: Iterable[WaitingPing], state: ClusterState) -> list[WaitingPing]:
        """After a successful confirmation round, return those of its pings that may still be answered.

        A ping is left out if its node has meanwhile restarted, failed, been removed, or become fenced or stalled.
        """
        return [ping for ping in pings if self._may_answer(ping, state.nodes.get(ping.name))]

    def due_commands(self, now: float, state: ClusterState) -> list[Command]:
        """Return the commands that change a node's status and should be proposed now, ordered by node name.

        A node is fenced as soon as this method returns a `NodeFailed` for it, so the node cannot renew its lease. It is
        therefore safe to propose that command late, repeatedly or never. Later calls return each command again until it
        has been applied.
        """
        self.observe(now, state)
        self._mark_nodes_with_overdue_runs(now)
        commands: list[Command] = []
        for name, node in sorted(state.nodes.items()):
            command = self._due_command(now, self._monitors[name], node)
            if command is not None:
                commands.append(command)
        return commands

    def is_quiet_until(self, until: float, state: ClusterState) -> bool:
        """Return whether it is certain that no command will become due before `until`.

        The result no longer holds once a ping arrives from a failed or unhealthy node. Call this after `due_commands`,
        with the same state.
        """
        for name, monitor in self._monitors.items():
            status = state.nodes[name].status
            if status is NodeStatus.FAILED:
                if monitor.knows_of_failure:
                    return False
                continue
            times_out = until > self._failure_deadline(monitor)
            if status is NodeStatus.DEGRADED or monitor.health_problems or monitor.is_fenced or times_out:
                return False
        return not any(_is_overdue(run, until - since, MAX_RUN_OVERRUN) for run, since in self._live_runs.values())

    def silence_seconds(self, now: float) -> dict[str, float]:
        """Return the seconds since each node's last answerable ping, for status output and metrics."""
        return {name: now - self._last_answerable_at(monitor) for name, monitor in sorted(self._monitors.items())}

    def _monitor_for(self, now: float, node: Node) -> _NodeMonitor:
        """Return the monitor of the node's current incarnation, or a new one if there is none."""
        monitor = self._monitors.get(node.name)
        if monitor is not None and (monitor.incarnation, monitor.directory) == (
            node.incarnation,
            node.data_directory_id,
        ):
            return monitor
        return _NodeMonitor(node.incarnation, node.data_directory_id, answerable_at=now, pong_acknowledged_at=now)

    def _status_since(self, now: float, run: Run) -> float:
        """Return when this leader first saw the run live or, if the run is reverting, first saw it reverting."""
        previous, since = self._live_runs.get(run.id, (run, now))
        began_reverting = run.status is RunStatus.REVERTING and previous.status is not RunStatus.REVERTING
        return now if began_reverting else since

    def _last_answerable_at(self, monitor: _NodeMonitor) -> float:
        return max(self._elected_at, monitor.answerable_at)

    def _failure_deadline(self, monitor: _NodeMonitor) -> float:
        """Return the time after which the node has failed. It is never before its lease and its revert have ended."""
        answerable_at = self._last_answerable_at(monitor)
        resting_deadline = answerable_at + limits.RESTING_FAILURE_TIMEOUT
        if monitor.awake_since is None:
            return resting_deadline
        return min(resting_deadline, max(answerable_at, monitor.awake_since) + limits.NODE_FAILURE_TIMEOUT)

    @staticmethod
    def _detect_lost_pongs(now: float, monitor: _NodeMonitor, ping: Ping) -> None:
        """Mark a node as stalled if its pings show that pongs no longer reach it."""
        if not monitor.expects_pong or ping.newest_pong > monitor.newest_pong:
            monitor.newest_pong = max(monitor.newest_pong, ping.newest_pong)
            monitor.pong_acknowledged_at = now
        elif now - monitor.pong_acknowledged_at > _PONG_STALL_SECONDS:
            monitor.has_lost_pongs = True

    def _mark_nodes_with_overdue_runs(self, now: float) -> None:
        """Mark a node as stalled while one of its runs is overdue, so that its lease expires even if it keeps pinging.

        A hung agent could otherwise keep its fault. The mark ends with the run, or it would hit the next task. That is
        safe, because a node whose failure is due is fenced as well.

        A node that is still trying to revert a fault gets extra time to report that the revert failed. If the node were
        declared failed before that report, its run would be recorded as merely interrupted although the fault is still
        active. So does a node that drains a run, since its clients may need that long.
        """
        for monitor in self._monitors.values():
            monitor.has_overdue_run = False
        for run, since in self._live_runs.values():
            if run.node not in self._monitors:
                continue
            monitor = self._monitors[run.node]
            grace_seconds = MAX_RUN_OVERRUN
            if str(run.id) in monitor.drained_runs:
                grace_seconds += limits.MAX_DRAIN_SECONDS
            if str(run.id) in monitor.reverting_runs:
                grace_seconds += limits.REVERT_FAILURE_TIMEOUT
            if _is_overdue(run, now - since, grace_seconds):
                monitor.has_overdue_run = True

    def _may_answer(self, ping: WaitingPing, node: Node | None) -> bool:
        monitor = self._monitors.get(ping.name)
        if node is None or monitor is None or node.status is NodeStatus.FAILED:
            return False
        same_incarnation = monitor.incarnation == ping.incarnation == node.incarnation
        return same_incarnation and not (monitor.is_fenced or monitor.is_stalled)

    def _due_command(self, now: float, monitor: _NodeMonitor, node: Node) -> Command | None:
        if node.status is NodeStatus.FAILED:
            return NodeActive(self.term, node.name, node.incarnation) if monitor.knows_of_failure else None
        if monitor.is_fenced or now > self._failure_deadline(monitor):
            monitor.is_fenced = True
            monitor.waiting_seq = 0
            return NodeFailed(self.term, node.name, node.incarnation)
        committed_problems = node.reasons if node.status is NodeStatus.DEGRADED else ()
        debounce_elapsed = now - monitor.health_proposed_at >= _HEALTH_DEBOUNCE_SECONDS
        if (
            monitor.has_pinged
            and not monitor.is_stalled
            and monitor.health_problems != committed_problems
            and debounce_elapsed
        ):
            monitor.health_proposed_at = now
            return NodeDegraded(self.term, node.name, node.incarnation, list(monitor.health_problems))
        return None


def _normalize_reasons(problems: Sequence[str]) -> tuple[str, ...]:
    """Return health problems in the form that the replicated state stores, so that the two can be compared."""
    return fit_degraded_reasons(sorted(set(problems)))


def _is_overdue(run: Run, elapsed_seconds: float, grace_seconds: float) -> bool:
    """Return whether a run should have ended, given the time since it became live or began reverting."""
    expected_seconds = 0.0 if run.status is RunStatus.REVERTING else run.duration_seconds
    return elapsed_seconds > expected_seconds + grace_seconds
