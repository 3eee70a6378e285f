"""What a peer does for the whole cluster while its replica leads: answers pings, fails nodes, plans."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from raftchaos import limits
from raftchaos.agent.pauses import woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.commands import Command, LeaderStarted, encode
from raftchaos.core.interfaces import ReplicaStatus
from raftchaos.core.judging.readings import Heard, Readings
from raftchaos.core.judging.steady_state import Judge, SteadyStates
from raftchaos.core.leases.leader_leases import LeaderLeases, Ping, PingVerdict, Pong, WaitingPing
from raftchaos.core.planning.planner import plan
from raftchaos.core.state import ClusterState
from raftchaos.errors import NoQuorum
from raftchaos.model.nodes import NodeStatus

_ROUND_TIMEOUT: Final = 1.0  # seconds for a majority's answer to the leader; then it is the turn of later pings
_ROUNDS_APART: Final = 0.1  # seconds, in a large cluster: a round costs more than the ping that asks for it
_REST: Final = 1.0  # seconds between the ticks of a leader that has no task, and whose nodes are well

Planner = Callable[[ClusterState, int, Judge], list[Command]]
"""`core.planning.planner.plan`: the commands that are due for a state, a wall-clock time in milliseconds, and what the
tasks' services look like."""


class _LeaderTerm:
    """All data of one term that this peer leads. Dropped as a whole when the peer no longer leads in it."""

    def __init__(self, term: int, now: float) -> None:
        self.term = term
        self.leases = LeaderLeases(term, now)
        self.services = SteadyStates()
        self.heard: dict[str, tuple[int, int]] = {}  # incarnation, and number of the last reading, of each node
        self.announced = False  # LeaderStarted is in the log
        self.proposed: dict[bytes, float] = {}  # recent proposals of this leader, and when they were made
        self.batch_index = 0  # the last entry of the planner's newest batch
        self.batch_at = float("-inf")

    def planner_waits(self, now: float, applied_index: int) -> bool:
        """Whether the planner's newest batch is not applied yet: planning now would propose the same again."""
        return applied_index < self.batch_index and now - self.batch_at < limits.PROPOSAL_PATIENCE

    def forget_old(self, now: float) -> None:
        """Commands that were proposed long enough ago may be proposed again."""
        self.proposed = {data: at for data, at in self.proposed.items() if now - at < limits.PROPOSAL_PATIENCE}


class Leader:
    """The leader's side of the lease protocol and of planning. Runs on every peer, acts on the leader.

    It acts (answers pings, fails nodes, plans) only after its own `LeaderStarted` is applied here: by then all commands
    of earlier leaders are applied too, and `apply` refuses any that they still propose. A deposed leader forgets all
    data of its term; none of its commands is forwarded or repeated.
    """

    def __init__(self, peer: ThisPeer, plan: Planner = plan) -> None:
        self._peer, self._plan = peer, plan
        self._reign: _LeaderTerm | None = None
        self._wake = asyncio.Event()
        self._rests = False
        self._round_wanted = asyncio.Event()
        peer.mailbox.register(Ping, self._on_ping)
        peer.mailbox.register(Readings, self._on_readings)
        peer.log.on_applied(self._wake.set)
        peer.log.on_change(self._wake.set)

    @property
    def acting(self) -> bool:
        """Whether this peer leads and everything before its term is applied here."""
        reign = self._current_reign(self._peer.log.status())
        return reign is not None and self._may_act(reign)

    def silences(self) -> dict[str, float]:
        """Seconds since each node was last heard, by name; empty if this peer does not lead."""
        reign = self._current_reign(self._peer.log.status())
        return {} if reign is None else reign.leases.silences(self._peer.clock.boot())

    async def run(self) -> None:
        """Leads whenever the replica does, until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._act())
            group.create_task(self._answer())

    # ---- who leads ----------------------------------------------------------------------------------------------

    def _current_reign(self, status: ReplicaStatus) -> _LeaderTerm | None:
        """The reign of the replica's present term; a new one if it has just begun."""
        if status.role != "leader":
            self._reign = None
        elif self._reign is None or self._reign.term != status.term:
            self._reign = _LeaderTerm(status.term, self._peer.clock.boot())
        return self._reign

    def _may_act(self, reign: _LeaderTerm) -> bool:
        return reign.announced and self._peer.state.term == reign.term

    def _propose(self, command: bytes, term: int) -> bool:
        return self._peer.log.propose_as_leader(self._peer.request_ids.next(), command, term)

    # ---- pings --------------------------------------------------------------------------------------------------

    def _on_ping(self, sender: str, ping: Ping) -> None:
        reign = self._current_reign(self._peer.log.status())
        if reign is None or ping.name != sender:
            return
        now = self._peer.clock.boot()
        node = self._peer.state.nodes.get(sender)
        verdict = reign.leases.on_ping(now, ping, node)
        if self._rests and node is not None and (ping.unwell or node.status is NodeStatus.FAILED):
            self._wake.set()
        if verdict is PingVerdict.WAITING:
            self._round_wanted.set()

    def _on_readings(self, sender: str, message: Readings) -> None:
        """A node sends what it has seen of the services; each reading counts once. It sends again what came before this
        peer knows in which phase each task is."""
        reign, state = self._current_reign(self._peer.log.status()), self._peer.state
        node = state.nodes.get(sender)
        if reign is None or not self._may_act(reign) or node is None or node.incarnation != message.incarnation:
            return
        incarnation, last = reign.heard.get(sender, (0, 0))
        last = last if incarnation == node.incarnation else 0
        fresh = message.readings[max(0, last + 1 - message.first) :]
        reign.services.hear(int(self._peer.clock.wall() * 1000), state, sender, fresh)
        last = max(last, message.first + len(message.readings) - 1)
        reign.heard[sender] = node.incarnation, last
        self._peer.mailbox.send(sender, Heard(reign.term, node.incarnation, last))

    async def _answer(self) -> None:
        """Run rounds one after another: each serves all pings that arrived before it began."""
        while True:
            await self._round_wanted.wait()
            self._round_wanted.clear()
            reign = self._current_reign(self._peer.log.status())
            if reign is None or not self._may_act(reign):
                continue  # `_tick` asks for the round once this peer acts
            pings = reign.leases.take_waiting()
            if not pings:
                continue
            try:
                commit_index = await self._peer.log.confirm_leadership(timeout=_ROUND_TIMEOUT)
            except NoQuorum:
                continue  # the nodes keep pinging; without a majority no lease may be renewed
            self._send_pongs(reign, pings, commit_index)
            if len(self._peer.state.nodes) > limits.VOTERS:
                await asyncio.sleep(_ROUNDS_APART)

    def _send_pongs(self, reign: _LeaderTerm, pings: list[WaitingPing], commit_index: int) -> None:
        if self._current_reign(self._peer.log.status()) is not reign:
            return
        wall_ms = int(self._peer.clock.wall() * 1000)
        for ping in reign.leases.answered(pings, self._peer.state):
            self._peer.meter.heartbeat(ping.name)
            pong = Pong(ping.seq, ping.incarnation, commit_index, wall_ms)
            self._peer.mailbox.send(ping.name, pong)  # a lost pong is replaced by the next one

    # ---- commands -----------------------------------------------------------------------------------------------

    async def _act(self) -> None:
        while True:
            self._rests = False
            self._tick()
            await woken(self._wake, None if self._reign is None else _REST if self._rests else limits.LEADER_TICK)
            self._wake.clear()

    def _tick(self) -> None:
        status = self._peer.log.status()
        reign = self._current_reign(status)
        if reign is None:
            return
        now = self._peer.clock.boot()
        reign.leases.observe(now, self._peer.state)
        if not reign.announced:
            announcement = encode(LeaderStarted(reign.term, status.name))
            reign.announced = status.leader_ready and self._propose(announcement, reign.term)
        elif self._may_act(reign):
            reign.forget_old(now)
            due = reign.leases.due(now, self._peer.state)
            if int(self._peer.clock.wall() * 1000) < self._peer.state.leader_ms:
                # The clock was set back: times measured from that announcement would have to wait for it.
                due.append(LeaderStarted(reign.term, status.name))
            self._propose_due(reign, now, due)
            self._plan_next(reign, now, status)
            if reign.leases.has_waiting:
                self._round_wanted.set()
            state = self._peer.state
            self._rests = not (state.tasks or due or reign.proposed) and reign.leases.calm(now + _REST, state)

    def _plan_next(self, reign: _LeaderTerm, now: float, status: ReplicaStatus) -> None:
        if reign.planner_waits(now, status.applied_index):
            return
        state, now_ms = self._peer.state, int(self._peer.clock.wall() * 1000)
        reign.services.look(now_ms, state)
        if self._propose_due(reign, now, self._plan(state, now_ms, reign.services)):
            reign.batch_index, reign.batch_at = self._peer.log.status().last_index, now

    def _propose_due(self, reign: _LeaderTerm, now: float, commands: list[Command]) -> bool:
        """Proposes the commands that are due; returns whether there were any. Recent proposals are left out: they are
        not applied yet, or were refused, and repeating them at once would only fill the log.
        """
        proposed = False
        for data in map(encode, commands):
            if data in reign.proposed:
                continue
            if self._propose(data, reign.term):  # otherwise it is due again next time
                reign.proposed[data] = now
                proposed = True
        return proposed
