"""Tests of requests that a peer forwards, because only the peer of another node can answer them."""

import aiohttp

from tests.support.api.plain_http import API, assert_problem
from tests.support.api.secured_peer import SecuredPeer, bearer_header
from tests.support.fakes.fake_peer import ServedPeers

PROXY = {"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:1"}


async def test_a_request_is_forwarded_once_to_the_peer_of_the_node(
    served: ServedPeers, http: aiohttp.ClientSession
) -> None:
    async with http.post(f"{API}/proxies?node=node-2", json=PROXY) as response:
        assert response.status == 200
    assert served.peers[0].asked == [("node-2: POST /api/v1/proxies?node=node-2&passed=true", PROXY)]
    async with http.get(f"{API}/proxies?node=node-1") as response:
        assert (await response.json())["node"] == "node-1"
    async with http.get(f"{API}/proxies?node=node-9") as response:
        await assert_problem(response, 404, "not-found")
    async with http.get(f"{API}/proxies?node=node-2&passed=true") as response:
        await assert_problem(response, 503, "unreachable")
    assert len(served.peers[0].asked) == 1


async def test_the_role_is_checked_before_forwarding(secured: SecuredPeer) -> None:
    operator = bearer_header(secured.token("operator"))
    assert (await secured.ask("POST", f"{API}/proxies?node=node-2", json=PROXY, headers=operator))[0] == 403
    assert (await secured.ask("GET", f"{API}/proxies?node=node-2"))[0] == 401
    assert secured.peer.asked == []
