from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from raftchaos.common.network.http_client import http_session
from tests.support.api.secured_peer import SecuredPeer, secured_peer
from tests.support.api_servers import served
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["served"]  # a fixture


@pytest.fixture
def document() -> dict[str, object]:
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "slow-payments"},
        "spec": {"steps": [{"name": "slow", "scenario": "latency", "durationSeconds": 10}]},
    }


@pytest.fixture
async def http(served: ServedPeers) -> AsyncIterator[aiohttp.ClientSession]:
    async with http_session(f"http://{served.addresses[0]}") as session:
        yield session


@pytest.fixture
async def secured(tmp_path: Path) -> AsyncIterator[SecuredPeer]:
    async with secured_peer(tmp_path) as peer:
        yield peer
