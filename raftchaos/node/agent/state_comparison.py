"""Detects peers whose replicated states differ at the same log index, like etcd's periodic corruption check.

The leader asks every member for the hash of its state at the last index of the leader's log. The request travels on the
same connection as the log, so it arrives before the member can have applied a later entry, however busy the cluster is.
Each member answers once it has applied that index. The leader compares the hashes, and sends the result to all members.

A member that cannot answer is left out, and never counts as different. That happens if it is down or lags, if a
snapshot has carried it past the index, or if it runs another release, which may encode the same state differently.

Nothing is written to the log, because the peers could disagree about that entry too.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.client.state_difference import describe_difference, difference_remedy
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.snapshot import hash_state
from raftchaos.common.records.record import Count, PeerMessage, Text
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event

ROUND_SECONDS: Final = 5.0
"""The time for which the leader collects hashes. No peer hashes its state more often than this."""
IDLE_SECONDS: Final = 60.0
"""The pause between two rounds while neither the log nor a connection changes. Such rounds replace lost messages."""

LOGGER = logging.getLogger(__name__)


class StateHashRequest(PeerMessage, frozen=True):
    """The leader's request for the hash of a member's state at a log index."""

    index: Count
    release: Text
    """The leader's release. Only members with the same release answer."""


class StateHashResponse(PeerMessage, frozen=True):
    """The hash of a member's state at a log index."""

    index: Count
    state_hash: Text


class StateComparisonResult(PeerMessage, frozen=True):
    """The leader's conclusion from a round."""

    difference: StateDifference | None


def find_difference(
    index: int,
    hashes: Mapping[str, str],
    *,
    voters: Collection[str],
    observers: Collection[str],
    previous: StateDifference | None,
) -> StateDifference | None:
    """Return which members differ from the state that a majority of the voters has, or None if none is known to.

    A member that has differed from a majority stays listed until it agrees with one, or is removed. A difference
    without a majority stays until one is found, or all of its members agree.

    Args:
        index: The log index at which the states were hashed.
        hashes: The hash from each peer that has answered, by name.
        previous: The result of the previous round.
    """
    members = {*voters, *observers}
    answered = members & hashes.keys()
    names_by_hash: dict[str, set[str]] = defaultdict(set)
    for name in answered:
        names_by_hash[hashes[name]].add(name)
    agreeing = next((names for names in names_by_hash.values() if 2 * len(names & {*voters}) > len(voters)), set())
    outvoted_before = members & {*previous.nodes} if previous is not None and previous.majority else set()

    if agreeing:
        differing = (answered | outvoted_before) - agreeing
    elif previous is not None and outvoted_before:
        return replace(previous, nodes=tuple(sorted(outvoted_before)))
    elif len(names_by_hash) > 1:
        differing = answered
    elif previous is not None and not answered.issuperset(members.intersection(previous.nodes)):
        return previous
    else:
        return None
    if not differing:
        return None
    if previous is not None and differing.issubset(previous.nodes):
        index = previous.index  # The earliest index is the closest to the cause.
    return StateDifference(index=index, nodes=tuple(sorted(differing)), majority=tuple(sorted(agreeing & {*voters})))


class StateComparison:
    """Answers the leader's requests for hashes, and runs the rounds of comparison while this peer leads."""

    def __init__(self, peer: PeerContext, *, round_seconds: float = ROUND_SECONDS) -> None:
        self.difference: StateDifference | None = None
        """The result of the latest round that this peer has heard of. A new leader continues from it."""
        self._peer = peer
        self._round_seconds = round_seconds
        self._round_wanted = asyncio.Event()
        self._responses: dict[str, StateHashResponse] = {}
        # The leader that waits for this peer's hash, and the index that it has asked for.
        self._open_request: tuple[str, int] | None = None
        self._last_hashed: tuple[ClusterState, str] | None = None
        peer.bus.register(StateHashRequest, self._on_request)
        peer.bus.register(StateHashResponse, self._responses.__setitem__)
        peer.bus.register(StateComparisonResult, self._on_result)
        peer.log.on_applied(self._answer_if_applied)
        peer.log.on_applied(self._round_wanted.set)
        peer.log.on_change(self._round_wanted.set)

    # ---- The leader

    async def run(self) -> None:
        """Compare the states whenever this peer leads, until cancelled."""
        while True:
            self._round_wanted.clear()
            if self._peer.log.status().leader_ready:
                await self._run_round()
                await wait_for_event(self._round_wanted, IDLE_SECONDS)
            else:
                await self._round_wanted.wait()

    async def _run_round(self) -> None:
        request = StateHashRequest(self._peer.log.status().last_index, VERSION)
        self._responses.clear()
        self._send_to_members(request)
        await asyncio.sleep(self._round_seconds)
        status = self._peer.log.status()
        if not status.leader_ready:
            return
        hashes = {
            name: response.state_hash for name, response in self._responses.items() if response.index == request.index
        }
        difference = find_difference(
            request.index, hashes, voters=status.quorum.voters, observers=status.observers, previous=self.difference
        )
        self._store(difference)
        self._send_to_members(StateComparisonResult(difference))

    def _send_to_members(self, message: PeerMessage) -> None:
        status = self._peer.log.status()
        for name in (*status.quorum.voters, *status.observers):
            self._peer.bus.send(name, message)

    # ---- Every member

    def _on_request(self, sender: str, request: StateHashRequest) -> None:
        if request.release == VERSION:
            self._open_request = sender, request.index
            self._peer.machine.keep_state_at(request.index)
            self._answer_if_applied()

    def _answer_if_applied(self) -> None:
        if self._open_request is None:
            return
        leader, index = self._open_request
        if self._peer.log.status().applied_index < index:
            return
        self._open_request = None
        state = self._peer.machine.kept_state
        if state is not None:
            self._peer.bus.send(leader, StateHashResponse(index, self._hash(state)))

    def _hash(self, state: ClusterState) -> str:
        """Return the hash of a state. States are immutable, so a resting peer computes it only once."""
        if self._last_hashed is None or self._last_hashed[0] is not state:
            self._last_hashed = state, hash_state(state)
        _, state_hash = self._last_hashed
        return state_hash

    def _on_result(self, sender: str, result: StateComparisonResult) -> None:
        if sender == self._peer.log.status().leader:
            self._store(result.difference)

    def _store(self, difference: StateDifference | None) -> None:
        if difference is not None and difference != self.difference:
            LOGGER.error("%s; %s", describe_difference(difference), difference_remedy(difference))
        self.difference = difference
