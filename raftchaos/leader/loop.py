"""The duties of the Raft leader: renewing leases, marking silent nodes as failed, and running the planner.

The planner computes the commands that advance the tasks. It consults the *evaluator*, which assesses the nodes'
samples. Both run in threads (see `term_planner`).

Nodes send pings, and the leader renews their leases with pongs. Before it sends pongs, the leader confirms with a
majority that it still leads. This confirmation is called a *round*, and one round serves all waiting pings.
"""

import asyncio
from typing import Final

from raftchaos.cluster.leases.leader_leases import LeaderLeases, Ping, PingVerdict, Pong, WaitingPing
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.commands import LeaderStarted, encode
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum
from raftchaos.leader.planning.planner import plan
from raftchaos.leader.term_planner import Planner, ReceivedSamples, TermPlanner
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event
from raftchaos.raft.replicated_log import ReplicaStatus
from raftchaos.verdicts.evaluation.samples import SampleAck, SampleBatch

LEADER_TICK_INTERVAL: Final = 0.1
"""The leader checks the nodes and plans new runs at least this often."""
_ROUND_TIMEOUT_SECONDS: Final = 1.0  # After this, the round is abandoned in favor of newer pings.
# The pause between two rounds, which lets many pings share one round. It applies only to large clusters.
_MIN_ROUND_INTERVAL_SECONDS: Final = 0.1
_PLANNING_PAUSE_SECONDS_PER_TASK: Final = 0.004
"""A plan looks at every task, so a plan after every log entry would take quadratic time for a batch of tasks."""
_IDLE_TICK_SECONDS: Final = 4.0
"""The tick interval while no task needs the leader, and all nodes are healthy. No failure becomes due that soon."""


class _LeaderTerm:
    """The leader's volatile state for one term. It is discarded when the leadership ends."""

    def __init__(self, term: int, now: float, plan: Planner) -> None:
        self.term = term
        self.leases = LeaderLeases(term, now)
        self.planner = TermPlanner(plan)
        self.is_planner_idle = False  # Whether the planner has last seen no task and no recent proposal.
        # For each node, its data directory ID and incarnation, and the sequence number of its last sample.
        self.last_sample: dict[str, tuple[tuple[str, int], int]] = {}
        self.is_announced = False  # Whether `LeaderStarted` has been proposed.
        self.proposed_at: dict[bytes, float] = {}  # The times of recent proposals, by encoded command.
        self.batch_index = 0  # The log index of the last command that the planner has proposed.
        self.batch_proposed_at = float("-inf")

    def is_batch_pending(self, now: float, applied_index: int) -> bool:
        """Return whether the planner's latest commands were proposed recently and have not been applied yet.

        Planning again during that time would repeat those commands.
        """
        return applied_index < self.batch_index and now - self.batch_proposed_at < limits.PROPOSAL_RETRY_DELAY

    def expire_proposals(self, now: float) -> None:
        """Forget old proposals, so that their commands may be proposed again."""
        self.proposed_at = {
            command: at for command, at in self.proposed_at.items() if now - at < limits.PROPOSAL_RETRY_DELAY
        }


class Leader:
    """The leader's side of the lease protocol and of planning. Every peer has an instance, but only the leader's acts.

    A new leader acts only once its own `LeaderStarted` command has been applied locally. By then all commands of
    earlier leaders have been applied too, and the state machine rejects any further commands from those leaders. A
    deposed leader discards the state of its term. It neither retries its commands nor forwards them to the new leader.
    """

    def __init__(self, peer: PeerContext, plan: Planner = plan) -> None:
        self._peer = peer
        self._plan = plan
        self._leadership: _LeaderTerm | None = None
        self._wake = asyncio.Event()
        self._is_idle = False
        self._round_wanted = asyncio.Event()
        self._plan_wanted = asyncio.Event()
        self._analysis_wanted = asyncio.Event()
        peer.bus.register(Ping, self._on_ping)
        peer.bus.register(SampleBatch, self._on_samples)
        peer.log.on_applied(self._wake.set)
        peer.log.on_change(self._wake.set)
        peer.log.on_applied(self._wake_planner)

    @property
    def acting(self) -> bool:
        """Whether this peer leads and has applied all entries of earlier terms."""
        return self._acting_leadership() is not None

    def seconds_since_contact(self) -> dict[str, float]:
        """Return the seconds since the last ping of each node, or an empty dict if this peer does not lead."""
        leadership = self._current_leadership(self._peer.log.status())
        return {} if leadership is None else leadership.leases.silence_seconds(self._peer.clock.boot())

    async def run(self) -> None:
        """Perform the leader's duties whenever this peer leads, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._tick_forever())
            group.create_task(self._answer_pings())
            group.create_task(self._plan_forever())
            group.create_task(self._analyze_forever())

    # ---- Leadership

    def _current_leadership(self, status: ReplicaStatus) -> _LeaderTerm | None:
        """Return the state of the current term, creating it if the term is new, or None if this peer does not lead."""
        if status.role != "leader":
            self._leadership = None
        elif self._leadership is None or self._leadership.term != status.term:
            self._leadership = _LeaderTerm(status.term, self._peer.clock.boot(), self._plan)
        return self._leadership

    def _acting_leadership(self) -> _LeaderTerm | None:
        """Return the state of the current term if this peer leads and may act, and otherwise None."""
        leadership = self._current_leadership(self._peer.log.status())
        return leadership if leadership is not None and self._may_act(leadership) else None

    def _may_act(self, leadership: _LeaderTerm) -> bool:
        return leadership.is_announced and self._peer.state.term == leadership.term

    def _propose(self, command: bytes, term: int) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), command, term)

    # ---- Pings and samples

    def _on_ping(self, sender: str, ping: Ping) -> None:
        leadership = self._current_leadership(self._peer.log.status())
        if leadership is None or ping.name != sender:
            return
        now = self._peer.clock.boot()
        node = self._peer.state.nodes.get(sender)
        verdict = leadership.leases.on_ping(now, ping, node)
        if self._is_idle and node is not None and (ping.health_problems or node.status is NodeStatus.FAILED):
            self._wake.set()
        if verdict is not PingVerdict.WAITING:
            return
        if not ping.is_resting:
            self._peer.log.keep_full_pace()  # The lease must survive the loss of this leader.
        # The ping of a resting node waits for the next tick or for the round of another node, unless it is its first.
        if not (ping.is_resting and ping.newest_pong):
            self._round_wanted.set()

    def _on_samples(self, sender: str, message: SampleBatch) -> None:
        """Queue a node's samples for the evaluator, skipping duplicates, and acknowledge them.

        Until this leader has applied the entries of earlier terms, it does not know the phase of each task. It ignores
        samples during that time, and the node sends them again later.
        """
        leadership = self._acting_leadership()
        state = self._peer.state
        node = state.nodes.get(sender)
        if leadership is None or node is None or node.incarnation != message.incarnation:
            return
        process = (node.data_directory_id, node.incarnation)
        last_process, last_number = leadership.last_sample.get(sender, (process, 0))
        if last_process != process:
            last_number = 0
        received = ReceivedSamples(
            node=sender,
            batch=message,
            duplicate_count=max(0, last_number + 1 - message.first_sequence_number),
            at_ms=int(self._peer.clock.wall() * 1000),
            state=state,
        )
        if not leadership.planner.add_samples(received):
            return  # Without an acknowledgment, the node sends them again.
        last_number = max(last_number, message.last_sequence_number)
        leadership.last_sample[sender] = process, last_number
        self._peer.bus.send(sender, SampleAck(leadership.term, node.incarnation, last_number))

    async def _answer_pings(self) -> None:
        """Run one confirmation round after another. Each answers all pings that arrived before it began."""
        while True:
            await self._round_wanted.wait()
            self._round_wanted.clear()
            leadership = self._acting_leadership()
            if leadership is None:
                continue  # `_tick` requests the round again once this peer may act.
            pings = leadership.leases.take_waiting()
            if not pings:
                continue
            try:
                commit_index = await self._peer.log.confirm_leadership(timeout=_ROUND_TIMEOUT_SECONDS)
            except NoQuorum:
                continue  # No lease may be renewed without a majority. The nodes keep pinging.
            self._send_pongs(leadership, pings, commit_index)
            if len(self._peer.state.nodes) > limits.MAX_VOTERS:
                await asyncio.sleep(_MIN_ROUND_INTERVAL_SECONDS)

    def _send_pongs(self, leadership: _LeaderTerm, pings: list[WaitingPing], commit_index: int) -> None:
        if self._current_leadership(self._peer.log.status()) is not leadership:
            return
        wall_ms = int(self._peer.clock.wall() * 1000)
        for ping in leadership.leases.filter_answerable(pings, self._peer.state):
            self._peer.meter.heartbeat(ping.name)
            pong = Pong(ping.seq, ping.incarnation, commit_index, wall_ms)
            self._peer.bus.send(ping.name, pong)  # If a pong is lost, the next one replaces it.

    # ---- Proposing commands

    async def _tick_forever(self) -> None:
        while True:
            self._is_idle = False
            self._tick()
            timeout: float | None
            if self._leadership is None:
                timeout = None
            elif self._is_idle:
                timeout = _IDLE_TICK_SECONDS
            else:
                timeout = LEADER_TICK_INTERVAL
            await wait_for_event(self._wake, timeout)
            self._wake.clear()

    def _tick(self) -> None:
        status = self._peer.log.status()
        leadership = self._current_leadership(status)
        if leadership is None:
            return
        now = self._peer.clock.boot()
        leadership.leases.observe(now, self._peer.state)
        observers = set(status.observers)
        leadership.leases.update_resting(
            now,
            may_rest=lambda name: self._peer.activity.is_unneeded(name, is_voter=name not in observers),
            is_connected=lambda name: name == status.name or self._peer.log.is_connected(name),
            overdue_voters=self._peer.log.overdue_voters(),
        )
        if not leadership.is_announced:
            announcement = encode(LeaderStarted(leadership.term, status.name))
            leadership.is_announced = status.leader_ready and self._propose(announcement, leadership.term)
        elif self._may_act(leadership):
            leadership.expire_proposals(now)
            due_commands = leadership.leases.due_commands(now, self._peer.state)
            if int(self._peer.clock.wall() * 1000) < self._peer.state.leader_ms:
                # The wall clock was set back. Timeouts count from `leader_ms`, the time of the last `LeaderStarted`.
                # That time now lies in the future, so propose the command again to reset it.
                due_commands.append(LeaderStarted(leadership.term, status.name))
            self._propose_due(leadership, now, [encode(command) for command in due_commands])
            if leadership.leases.has_waiting:
                self._round_wanted.set()
            state = self._peer.state
            has_work = bool(state.tasks or due_commands or leadership.proposed_at)
            self._is_idle = not has_work and leadership.leases.is_quiet_until(now + _IDLE_TICK_SECONDS, state)

    def _propose_due(self, leadership: _LeaderTerm, now: float, commands: list[bytes]) -> bool:
        """Propose the encoded commands that were not proposed recently, and return whether this call proposed any.

        A recent proposal is either still pending or was rejected, so repeating it at once would only fill the log.
        """
        any_proposed = False
        for encoded in commands:
            if encoded in leadership.proposed_at:
                continue
            if self._propose(encoded, leadership.term):  # On failure, the command is due again at the next tick.
                leadership.proposed_at[encoded] = now
                any_proposed = True
        return any_proposed

    # ---- Planning

    def _wake_planner(self) -> None:
        """Plan again after entries were applied, unless this peer does not lead or they cannot concern a task."""
        leadership = self._leadership
        if leadership is not None and (self._peer.state.tasks or not leadership.is_planner_idle):
            self._plan_wanted.set()

    async def _plan_forever(self) -> None:
        while True:
            timeout = None
            if (leadership := self._acting_leadership()) is not None:
                await self._plan_next(leadership)
                leadership.is_planner_idle = not (self._peer.state.tasks or leadership.proposed_at)
                has_work = self._peer.state.tasks or leadership.proposed_at
                timeout = LEADER_TICK_INTERVAL if has_work else _IDLE_TICK_SECONDS
                timeout -= await self._pause_between_plans()
            await wait_for_event(self._plan_wanted, timeout)
            self._plan_wanted.clear()

    async def _pause_between_plans(self) -> float:
        """Let changes accumulate, for longer the more tasks there are, and return the seconds of that pause."""
        other_task_count = max(0, len(self._peer.state.tasks) - 1)
        seconds = min(other_task_count * _PLANNING_PAUSE_SECONDS_PER_TASK, LEADER_TICK_INTERVAL)
        if seconds:
            await asyncio.sleep(seconds)
        return seconds

    async def _plan_next(self, leadership: _LeaderTerm) -> None:
        if leadership.is_batch_pending(self._peer.clock.boot(), self._peer.log.status().applied_index):
            return
        commands = await leadership.planner.plan(self._peer.state, int(self._peer.clock.wall() * 1000))
        if self._acting_leadership() is not leadership:
            return
        now = self._peer.clock.boot()
        if self._propose_due(leadership, now, commands):
            leadership.batch_index = self._peer.log.status().last_index
            leadership.batch_proposed_at = now
        if leadership.planner.has_queued_analyses:
            self._analysis_wanted.set()

    async def _analyze_forever(self) -> None:
        """Run the analyses that the verdicts of the current term wait for."""
        while True:
            await self._analysis_wanted.wait()
            self._analysis_wanted.clear()
            while (leadership := self._acting_leadership()) is not None and leadership.planner.has_queued_analyses:
                await leadership.planner.analyze_next()
                self._plan_wanted.set()
