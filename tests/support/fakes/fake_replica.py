"""An in-memory replicated log: replicas that share one list of entries and one event loop.

It has no network, disk or real election, but keeps the contract of `ReplicatedLog`, and the conformance suite runs on
both implementations. There is one leader with a majority, entries have one order, a write returns after it is applied
locally, and nothing succeeds without a quorum. Peers can be killed and partitioned. Messages between connected peers
are never lost.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import Busy, Conflict, NoQuorum, NotFound, OutcomeUnknown, RaftchaosError, Refused
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.raft.notify import Waiters
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import CommittedEntry, ProposalResult, ReplicaStatus, StateMachine


class InMemoryNetwork:
    """The state that the replicas share: connectivity, membership, the leader and the committed entries."""

    def __init__(self, clock: Clock | None = None) -> None:
        self.clock = clock or SystemClock()
        self.replicas: dict[str, InMemoryReplica] = {}
        self.voters: set[str] = set()
        self.observers: set[str] = set()
        self.log: list[CommittedEntry] = []
        self.term = 0
        self.leader: str | None = None
        self._groups: list[frozenset[str]] = []

    def connected(self, a: str, b: str) -> bool:
        """Return whether both peers are running and no partition separates them."""
        if a not in self.replicas or b not in self.replicas:
            return False
        if a == b or not self._groups:
            return True
        return any(a in group and b in group for group in self._groups)

    def reachable(self, name: str) -> list[str]:
        """Return the voters that a peer can reach, including itself if it is a voter."""
        return sorted(voter for voter in self.voters if self.connected(name, voter))

    def has_majority(self, name: str) -> bool:
        """Return whether a peer can reach enough voters to be the leader."""
        return 2 * len(self.reachable(name)) > len(self.voters)

    def leader_replica(self) -> InMemoryReplica:
        """Return the current leader, or raise `NoQuorum` if there is none."""
        if self.leader is None:
            raise NoQuorum("nobody leads")
        return self.replicas[self.leader]

    def partition(self, *groups: Iterable[str]) -> None:
        """Partition the network, so that only peers in the same group can reach each other."""
        self._groups = [frozenset(group) for group in groups]
        self.settle()

    def heal(self) -> None:
        """Remove all partitions."""
        self._groups = []
        self.settle()

    def kill(self, name: str) -> None:
        """Stop a peer as SIGKILL would. Its pending calls raise `NoQuorum` or `OutcomeUnknown`."""
        replica = self.replicas.pop(name, None)
        if replica is not None:
            replica.stopped = True
            replica.waiters.close()
            self.settle()

    def settle(self, leader: str | None = None) -> None:
        """Choose the leader after a change.

        The given leader, or else the current one, is chosen if it has a majority. Otherwise the first voter that has a
        majority is chosen. A change of leader starts a new term.
        """
        preferred = leader or self.leader
        eligible = [name for name in sorted(self.voters) if name in self.replicas and self.has_majority(name)]
        chosen = preferred if preferred in eligible else next(iter(eligible), None)
        if chosen != self.leader and chosen is not None:
            self.term += 1
        self.leader = chosen
        for replica in list(self.replicas.values()):
            replica.schedule()

    def append(self, request_id: str, command: bytes) -> None:
        """Commit a command, and schedule the replicas to apply it."""
        wall_ms = int(self.clock.wall() * 1000)
        self.log.append(CommittedEntry(len(self.log) + 1, self.term, request_id, wall_ms, command))
        for replica in list(self.replicas.values()):
            replica.schedule()


class InMemoryReplica:
    """An in-memory replica. Implements `raft.replicated_log.ReplicatedLog`."""

    def __init__(self, name: str, machine: StateMachine, network: InMemoryNetwork, *, voter: bool = True) -> None:
        self.name = name
        self.stopped = False
        self.waiters = Waiters()
        self._machine = machine
        self._network = network
        self._term = 0
        self._applied = 0
        self._log_length_at_start = len(network.log)
        self._results: dict[str, ProposalResult] = {}
        self._in_flight = 0
        self._scheduled = False
        self._view: object = None
        self._message_handlers: list[Callable[[str, dict[str, Any]], None]] = []
        self._applied_callbacks: list[Callable[[], None]] = []
        self._change_callbacks: list[Callable[[], None]] = []
        if name in network.replicas:
            raise Conflict(f"there is already a peer {name}")
        network.replicas[name] = self
        if voter:
            network.voters.add(name)
        network.settle()

    # ---- called by the network

    def schedule(self) -> None:
        """Schedule one pass that applies new entries and runs the callbacks."""
        if not self._scheduled and not self.stopped:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._apply_and_notify)

    def _apply_and_notify(self) -> None:
        self._scheduled = False
        if self.stopped:
            return
        status = self.status()
        if status.leader is not None:
            self._apply()
        view = (status.role, status.term, status.leader, status.quorum, status.observers)
        if view != self._view:
            self._view = view
            for callback in self._change_callbacks:
                callback()
        self.waiters.check()

    def _apply(self) -> None:
        previously_applied = self._applied
        for entry in self._network.log[previously_applied:]:
            self._applied = entry.index
            result = self._machine.apply(entry)
            self._results[entry.request_id] = ProposalResult(entry.index, result if isinstance(result, dict) else {})
        while len(self._results) > limits.MAX_DEDUP_REQUESTS:
            del self._results[next(iter(self._results))]
        if self._applied != previously_applied:
            for callback in self._applied_callbacks:
                callback()

    def _leader(self) -> str | None:
        leader = self._network.leader
        return leader if leader is not None and self._network.connected(self.name, leader) else None

    def _is_leader(self) -> bool:
        return not self.stopped and self._network.leader == self.name

    # ---- ReplicatedLog

    def status(self) -> ReplicaStatus:
        """See ReplicatedLog."""
        network = self._network
        voters = tuple(sorted(network.voters))
        reachable = () if self.stopped else tuple(network.reachable(self.name))
        missing = max(0, len(voters) // 2 + 1 - len(reachable))
        leader = None if self.stopped else self._leader()
        last_index = len(network.log) if leader is not None else self._applied
        if leader is not None:
            self._term = network.term
        return ReplicaStatus(
            name=self.name,
            role="leader" if self._is_leader() else "observer" if self.name in network.observers else "follower",
            term=self._term,
            leader=leader,
            commit_index=last_index,
            applied_index=self._applied,
            last_index=last_index,
            quorum=Quorum(voters, reachable, missing == 0, missing),
            ready=leader is not None and self._applied >= self._log_length_at_start,
            leader_ready=self._is_leader() and self._applied == len(network.log),
            observers=tuple(sorted(network.observers)),
        )

    def _no_quorum(self, what: str) -> NoQuorum:
        quorum = self.status().quorum
        details = {"voters": list(quorum.voters), "reachable": list(quorum.reachable), "missing": quorum.missing}
        return NoQuorum(f"{what}: {quorum.missing} more voters must be reachable for a majority", details=details)

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        """See ReplicatedLog."""
        if self._in_flight >= limits.MAX_PROPOSALS_IN_FLIGHT:
            raise Busy(f"{limits.MAX_PROPOSALS_IN_FLIGHT} writes are already waiting on this peer")
        if len(command) > limits.MAX_COMMAND_BYTES:
            raise Refused(f"the command has {len(command)} bytes, but at most {limits.MAX_COMMAND_BYTES} are allowed")
        self._in_flight += 1
        sent = False
        try:
            async with asyncio.timeout(timeout):
                await self.waiters.until(lambda: self._leader() is not None)
                self._results.pop(request_id, None)
                self._network.append(request_id, command)
                sent = True
                await self.waiters.until(lambda: request_id in self._results)
                return self._results[request_id]
        except TimeoutError, NoQuorum:
            error: RaftchaosError = self._no_quorum("the write was not made")
            raise (OutcomeUnknown("the write was sent but not confirmed") if sent else error) from None
        finally:
            self._in_flight -= 1

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """See ReplicatedLog."""
        if not self._is_leader() or self._network.term != term or len(command) > limits.MAX_COMMAND_BYTES:
            return False
        self._network.append(request_id, command)
        return True

    async def read_barrier(self, *, timeout: float) -> int:
        """See ReplicatedLog."""
        try:
            async with asyncio.timeout(timeout):
                await self.waiters.until(lambda: self._leader() is not None)
                index = len(self._network.log)
                await self.waiters.until(lambda: self._applied >= index)
                return index
        except TimeoutError:
            raise self._no_quorum("the current state is not known") from None

    async def confirm_leadership(self, *, timeout: float) -> int:
        """See ReplicatedLog."""
        term = self._network.term
        try:
            async with asyncio.timeout(timeout):
                await asyncio.sleep(0)
                if self._is_leader() and self._network.term == term:
                    index = len(self._network.log)
                    await self.waiters.until(lambda: self._applied >= index or not self._is_leader())
                    if self._is_leader():
                        return index
        except TimeoutError:
            pass
        raise self._no_quorum("leadership is not confirmed")

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """See ReplicatedLog."""
        if self.stopped or not self._network.connected(self.name, peer):
            return False
        asyncio.get_running_loop().call_soon(self._network.replicas[peer]._deliver, self.name, message)
        return True

    def is_connected(self, peer: str) -> bool:
        """See ReplicatedLog."""
        return not self.stopped and self._network.connected(self.name, peer)

    def set_resting(self, is_resting: bool) -> None:
        """Do nothing, because in-memory replicas have no connections to check."""

    def keep_full_pace(self) -> None:
        """Do nothing, because in-memory replicas send no heartbeats."""

    def overdue_voters(self) -> dict[str, float]:
        """Return nothing, because in-memory replicas send no heartbeats."""
        return {}

    def _deliver(self, sender: str, message: dict[str, Any]) -> None:
        if not self.stopped:
            for handler in self._message_handlers:
                handler(sender, message)

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        """See ReplicatedLog."""
        self._message_handlers.append(handler)

    def on_applied(self, callback: Callable[[], None]) -> None:
        """See ReplicatedLog."""
        self._applied_callbacks.append(callback)

    def on_change(self, callback: Callable[[], None]) -> None:
        """See ReplicatedLog."""
        self._change_callbacks.append(callback)

    @property
    def membership_changes(self) -> InMemoryReplica:
        """See ReplicatedLog."""
        return self

    def _require_leadership(self) -> None:
        if not self._is_leader():
            leader = self._leader()
            leader_phrase = f"the leader is {leader}" if leader else "no leader is known"
            raise Conflict(f"{self.name} is not the leader; {leader_phrase}")

    async def add_voter(
        self, name: str, raft_address: str, *, timeout: float, on_queued: Callable[[], object] = lambda: None
    ) -> None:
        """See ReplicatedLog."""
        self._require_leadership()
        voters = self._network.voters
        if name not in voters and len(voters) >= limits.MAX_VOTERS:
            raise Refused(
                f"{name} cannot vote: there are {len(voters)} voters, and at most {limits.MAX_VOTERS} are allowed"
            )
        self._require_reachable(name, raft_address, timeout)
        self._network.observers.discard(name)
        voters.add(name)
        on_queued()
        self._network.settle()

    async def demote_voter(self, name: str, *, timeout: float, on_queued: Callable[[], object] = lambda: None) -> None:
        """See ReplicatedLog."""
        self._require_leadership()
        if name == self.name:
            raise Refused(f"{name} is the leader, and cannot demote itself")
        if name in self._network.voters:
            await self.remove_member(name, timeout=timeout)
            self._network.observers.add(name)
            on_queued()
            self._network.settle()

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """See ReplicatedLog."""
        self._require_leadership()
        self._require_reachable(name, raft_address, timeout)
        if name not in self._network.voters:
            self._network.observers.add(name)
        self._network.settle()

    def _require_reachable(self, name: str, raft_address: str, timeout: float) -> None:
        if not self._network.connected(self.name, name):
            raise Refused(f"{name} was not added: it did not connect at {raft_address} within {timeout:g} s")

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """See ReplicatedLog."""
        network = self._network
        if name in network.observers:
            self._require_leadership()
            network.observers.discard(name)
            network.settle()
            return
        if name not in network.voters:
            members = sorted(network.voters | network.observers)
            raise NotFound(f"{name} is not a member; the members are {', '.join(members)}")
        if len(network.voters) == 1:
            raise Refused("the last voter cannot be removed")
        if name == self.name and self._is_leader() and not await self.transfer_leadership(timeout=timeout):
            raise self._no_quorum(f"{name} was not removed: no other voter took over")
        if name != self.name:
            self._require_leadership()
        remaining_voters = network.voters - {name}
        reachable_voters = [
            voter
            for voter in remaining_voters
            if network.leader is not None and network.connected(network.leader, voter)
        ]
        if len(reachable_voters) < len(remaining_voters) // 2 + 1:
            raise Refused(
                f"without {name} only {len(reachable_voters)} of {len(remaining_voters)} voters would be reachable"
            )
        network.voters.discard(name)
        network.settle()

    def replication_lag(self) -> dict[str, int]:
        """See ReplicatedLog."""
        network = self._network
        others = (network.voters | network.observers) - {self.name} if self._is_leader() else set()
        replicas = {name: network.replicas.get(name) for name in sorted(others)}
        return {
            name: len(network.log) - (0 if replica is None else replica._applied) for name, replica in replicas.items()
        }

    def reconnect(self, name: str, raft_address: str) -> None:
        """Do nothing, because in-memory replicas have no connections."""

    def set_address(self, name: str, raft_address: str) -> None:
        """Do nothing, because in-memory replicas have no addresses."""

    async def transfer_leadership(self, *, timeout: float, avoid: Collection[str] = ()) -> bool:
        """See ReplicatedLog."""
        others = [name for name in self._network.reachable(self.name) if name != self.name]
        if not self._is_leader() or not others:
            return False
        self._network.settle(leader=min(others, key=lambda name: name in avoid))
        await asyncio.sleep(0)
        return not self._is_leader()
