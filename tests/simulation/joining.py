"""Simulated join requests. The product's `raftchaos.peer.lifecycle.join` handles the responses."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

from raftchaos.cluster.messages.cluster import JoinBody, JoinResponse
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Unreachable
from raftchaos.peer.agent.data_directory import StoredIdentity

if TYPE_CHECKING:
    from tests.simulation.machine import Machine
    from tests.simulation.peer import PeerProcess

POLL_INTERVAL_SECONDS = 0.05


class Settings(NamedTuple):
    """The subset of a peer's settings that `raftchaos.peer.lifecycle.join` reads."""

    machine: Machine
    name: str
    join: tuple[str, ...]


def _send_join_request(machine: Machine, identity: StoredIdentity, peer: PeerProcess) -> list[Any]:
    """Send a join request to a peer, and return a list that will receive the response or the error."""
    answers: list[Any] = []
    address = f"{machine.name}:7481"
    request = JoinBody(
        machine.name, identity.directory_id, address, f"{machine.name}:7480", machine.version, machine.observer
    )

    async def call() -> None:
        try:
            answers.append(await peer.services.admission.admit(request))
        except RaftchaosError as error:
            answers.append(error)

    peer.run(call())
    return answers


async def request_join_once(settings: Settings, identity: StoredIdentity, keys: None = None) -> dict[str, Any]:
    """Ask a random peer to admit this machine, and raise the error if it refuses.

    This replaces `join._request_join`. Simulated peers have no keys.
    """
    machine = settings.machine
    peers = [peer for peer in machine.cluster.peers() if peer.machine is not machine]
    if not peers:
        raise Unreachable("no peer runs")
    peer = machine.rng.choice(peers)
    answers = _send_join_request(machine, identity, peer)
    deadline = machine.boot() + limits.MEMBERSHIP_TIMEOUT
    while not answers and not peer.dead and machine.boot() < deadline:  # noqa: ASYNC110 - another loop
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
    answer = answers[0] if answers else Unreachable(f"{peer.name} does not answer")
    if isinstance(answer, JoinResponse):
        return {"cluster": answer.cluster, "members": answer.members}
    raise answer


async def ask_to_join(settings: Settings, identity: StoredIdentity) -> dict[str, Any]:
    """Retry until a peer admits this machine. A real peer would be restarted for each attempt."""
    while True:
        try:
            return await request_join_once(settings, identity)
        except RaftchaosError:
            await asyncio.sleep(settings.machine.rng.uniform(0.2, 1.0))
