"""Tests that one caller cannot take all event streams of a peer."""

import aiohttp
import pytest

from raftchaos.common.identity.tls import client_context
from raftchaos.common.network.http_client import http_session
from tests.support.api.secured_peer import SecuredPeer, bearer_header

EVENTS = "/api/v1/events"


async def test_a_caller_gets_a_stream_although_another_holds_all_slots(
    secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.api.events.MAX_EVENT_STREAMS", 3)
    viewer = bearer_header(secured.token("viewer"))
    admin = bearer_header(secured.token("admin"))
    connector = aiohttp.TCPConnector(ssl=client_context(secured.authorities, None))
    async with http_session(f"https://{secured.address}", connector=connector) as session:
        viewer_streams = [await session.get(EVENTS, headers=viewer) for _ in range(3)]
        async with session.get(EVENTS, headers=viewer) as extra_stream:
            assert extra_stream.status == 503
        async with session.get(EVENTS, headers=admin) as admin_stream:
            assert admin_stream.status == 200
            with pytest.raises(aiohttp.ClientError):
                await viewer_streams[0].read()
            async with session.get(EVENTS, headers=viewer) as extra_stream:
                assert extra_stream.status == 503, "the viewer must not take the slot back"
        for response in viewer_streams:
            response.close()
