"""The real API server on top of fake peers that share one log."""

from collections.abc import AsyncIterator

import pytest

from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.server import ApiServer
from raftchaos.common.system.clock import SystemClock
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import FakePeer, ServedPeers, SharedLog


@pytest.fixture
async def served() -> AsyncIterator[ServedPeers]:
    """Provide an API server for each fake peer, and a client that knows them all."""
    log = SharedLog()
    peers = [FakePeer(log, name) for name in log.nodes]
    servers = [ApiServer(peer, SystemClock()) for peer in peers]
    addresses = [await server.start("127.0.0.1", 0, ListenerPolicy(insecure=True)) for server in servers]
    async with insecure_client(addresses, timeout=20.0) as client:
        yield ServedPeers(log, peers, servers, addresses, client)
    for server in servers:
        await server.stop()


@pytest.fixture
def document() -> dict[str, object]:
    """Provide an experiment that the served peers accept."""
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "slow-payments"},
        "spec": {"steps": [{"name": "slow", "scenario": "latency", "durationSeconds": 10}]},
    }
