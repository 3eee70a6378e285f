"""GET /audit: pages of the trail."""

from __future__ import annotations

import aiohttp
import pytest

from raftchaos.api.routes import ROUTES
from raftchaos.core.fsm import commands
from raftchaos.errors import UsageError
from raftchaos.model.state.roles import Role
from tests.support.fakes.fake_peer import ServedPeers


async def test_pages(served: ServedPeers) -> None:
    served.log.append(commands.DrainNode("node-2", True))  # by a peer itself: no line
    for change in (served.client.drain, served.client.undrain) * 2:
        await change("node-1")
    newest = (await served.client.audit(limit=2)).lines
    assert [line.kind for line in newest] == ["drainNode", "drainNode"]
    last = newest[-1].index
    assert last == served.peers[0].applied_index
    first = await served.client.audit(limit=3, after=0)
    assert [line.index for line in first.lines] == [last - 3, last - 2, last - 1]


@pytest.mark.parametrize("query", ["limit=0", "limit=201", "limit=x", "after=-1", "after=x"])
async def test_bad_pages_are_refused(http: aiohttp.ClientSession, query: str) -> None:
    async with http.get(f"/api/v1/audit?{query}") as answer:
        assert answer.status == UsageError.spec.http_status


def test_only_an_admin_reads_who_did_what() -> None:
    (route,) = (route for route in ROUTES if route.path.endswith("/audit"))
    assert route.role is Role.ADMIN
