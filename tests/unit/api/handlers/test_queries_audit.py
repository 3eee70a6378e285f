"""Tests of `GET /audit`, which returns pages of the audit trail."""

import aiohttp
import pytest

from raftchaos.api.routes import ROUTES
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import UsageError
from raftchaos.common.identity.roles import Role
from tests.support.fakes.fake_peer import ServedPeers


async def test_the_trail_is_paginated(served: ServedPeers) -> None:
    # A command that a peer issues itself leaves no line in the trail.
    served.log.append(commands.DrainNode("node-2", True))
    for change in (served.client.drain, served.client.uncordon) * 2:
        await change("node-1")
    newest_lines = (await served.client.audit(limit=2)).lines
    assert [line.kind for line in newest_lines] == ["drainNode", "drainNode"]
    last_index = newest_lines[-1].index
    assert last_index == served.peers[0].applied_index
    first_page = await served.client.audit(limit=3, after=0)
    assert [line.index for line in first_page.lines] == [last_index - 3, last_index - 2, last_index - 1]


@pytest.mark.parametrize("query", ["limit=0", "limit=201", "limit=x", "after=-1", "after=x"])
async def test_bad_pages_are_refused(http: aiohttp.ClientSession, query: str) -> None:
    async with http.get(f"/api/v1/audit?{query}") as response:
        assert response.status == UsageError.spec.http_status


def test_only_an_admin_may_read_the_trail() -> None:
    (route,) = (route for route in ROUTES if route.path.endswith("/audit"))
    assert route.role is Role.ADMIN
