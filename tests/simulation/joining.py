"""Simulated join requests. The product's `raftchaos.node.joining.join` handles the responses."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from raftchaos.client.messages.autopilot import RejoinBody
from raftchaos.client.messages.cluster import JoinBody
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Unreachable
from raftchaos.node.data_directory import StoredIdentity
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess

POLL_INTERVAL_SECONDS = 0.05
CONNECT_TIMEOUT_SECONDS = 1.0


class Settings(NamedTuple):
    """The subset of a peer's settings that `raftchaos.node.joining.join` reads."""

    machine: Machine
    name: str
    join: tuple[str, ...]


async def _ask_random_peer[T](machine: Machine, handle: Callable[[PeerProcess], Awaitable[T]]) -> T:
    """Run the handler of a request on a random other peer, and return its result or raise its error."""
    peers = [peer for peer in machine.cluster.peers() if peer.machine is not machine]
    if not peers:
        raise Unreachable("no peer runs")
    peer = machine.rng.choice(peers)
    if not machine.cluster.network.connects(machine.name, peer.machine.name):
        await asyncio.sleep(CONNECT_TIMEOUT_SECONDS)
        raise Unreachable(f"{peer.name} cannot be reached")
    answers: list[T | RaftchaosError] = []

    async def call() -> None:
        try:
            answers.append(await handle(peer))
        except RaftchaosError as error:
            answers.append(error)

    peer.run(call())
    deadline = machine.boot() + limits.MEMBERSHIP_TIMEOUT
    while not answers and not peer.dead and machine.boot() < deadline:  # noqa: ASYNC110 - another loop
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
    answer = answers[0] if answers else Unreachable(f"{peer.name} does not answer")
    if isinstance(answer, RaftchaosError):
        raise answer
    return answer


async def request_join_once(settings: Settings, identity: StoredIdentity, keys: None = None) -> dict[str, Any]:
    """Ask a random peer to admit this machine, and raise the error if it refuses.

    This replaces `join.request_join`. Simulated peers have no keys.
    """
    machine = settings.machine
    host = machine.name
    request = JoinBody(
        identity.name, identity.directory_id, f"{host}:7481", f"{host}:7480", machine.version, machine.observer
    )
    answer = await _ask_random_peer(machine, lambda peer: peer.services.admission.admit(request))
    return {"cluster": answer.cluster, "members": answer.members}


async def ask_to_rejoin(machine: Machine, identity: StoredIdentity) -> RejoinOutcome:
    """Ask a random peer to connect to this machine again. This replaces `rejoin.request_rejoin`."""
    request = RejoinBody(identity.name, identity.directory_id, f"{machine.name}:7481", f"{machine.name}:7480")
    return await _ask_random_peer(
        machine, lambda peer: peer.services.admission.readmit(request, is_certificate_expired=False)
    )


async def ask_to_join(settings: Settings, identity: StoredIdentity) -> dict[str, Any]:
    """Retry until a peer admits this machine. A real peer would be restarted for each attempt."""
    while True:
        try:
            return await request_join_once(settings, identity)
        except RaftchaosError:
            await asyncio.sleep(settings.machine.rng.uniform(0.2, 1.0))
