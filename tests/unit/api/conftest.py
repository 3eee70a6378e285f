from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from raftchaos.common.network.http_client import http_session
from tests.support.api.secured_peer import SecuredPeer, secured_peer
from tests.support.api_servers import document, served
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["document", "served"]  # fixtures


@pytest.fixture
async def http(served: ServedPeers) -> AsyncIterator[aiohttp.ClientSession]:
    async with http_session(f"http://{served.addresses[0]}") as session:
        yield session


@pytest.fixture
async def secured(tmp_path: Path) -> AsyncIterator[SecuredPeer]:
    async with secured_peer(tmp_path) as peer:
        yield peer
