"""Tests of the API's responses on the wire, for each way in which HTTP lets a caller send a request."""

import asyncio
import json

import pytest

from tests.support.api.plain_http import API
from tests.support.fakes.fake_peer import ServedPeers


async def exchange(address: str, *requests: str) -> list[tuple[bytes, bytes]]:
    """Send the requests in turn on one connection, and return the head and the body of each response."""
    reader, writer = await asyncio.open_connection(*address.split(":"))
    responses = []
    try:
        async with asyncio.timeout(10):
            for request in requests:
                writer.write(request.replace("\n", "\r\n").encode())
                head = await reader.readuntil(b"\r\n\r\n")
                size = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0] or 0)
                responses.append((head, await reader.readexactly(0 if request.startswith("HEAD") else size)))
    finally:
        writer.close()
    return responses


async def test_a_response_is_the_same_with_and_without_keep_alive(served: ServedPeers) -> None:
    request = f"POST {API}/nodes/node-1/drain HTTP/1.1\nHost: localhost\n"
    (keep_alive_head, keep_alive_body), (close_head, close_body) = await exchange(
        served.addresses[0], request + "\n", request + "Connection: close\n\n"
    )
    ((http10_head, http10_body),) = await exchange(served.addresses[0], request.replace("1.1", "1.0") + "\n")
    assert b"connection: close" not in keep_alive_head.lower()
    assert b"connection: close" in close_head.lower()
    names = [json.loads(body)["name"] for body in (keep_alive_body, close_body, http10_body)]
    assert names == ["node-1"] * 3
    for head in (keep_alive_head, close_head, http10_head):
        assert head.split()[1] == b"200"
        assert b"content-type: application/json\r\n" in head.lower()
        assert b"\r\ndate: " in head.lower()


async def test_expect_100_continue_gets_an_interim_response(served: ServedPeers) -> None:
    head = f"POST {API}/nodes/node-1/drain HTTP/1.1\nHost: localhost\nContent-Type: application/json\n"
    interim, final = await exchange(served.addresses[0], head + "Content-Length: 2\nExpect: 100-continue\n\n", "{}")
    assert interim[0].startswith(b"HTTP/1.1 100 ")
    assert final[0].startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("action", ["drain", "%64rain"])
async def test_a_slash_within_a_name_is_part_of_the_name(served: ServedPeers, action: str) -> None:
    template = "POST {}/nodes/node-1{} HTTP/1.1\nHost: localhost\n\n"
    responses = await exchange(
        served.addresses[0], template.format(API, f"/{action}"), template.format(API, f"%2F{action}")
    )
    assert [head.split()[1] for head, _ in responses] == [b"200", b"405"]
