"""Responses of the API on the wire, for each way in which HTTP lets a caller send a request."""

from __future__ import annotations

import asyncio
import json

import pytest

from tests.support.api.plain_http import API
from tests.support.fakes.fake_peer import ServedPeers


async def ask(address: str, *requests: str) -> list[tuple[bytes, bytes]]:
    """Head and body of each answer to these requests, sent one after another on one connection."""
    reader, writer = await asyncio.open_connection(*address.split(":"))
    found = []
    try:
        async with asyncio.timeout(10):
            for request in requests:
                writer.write(request.replace("\n", "\r\n").encode())
                head = await reader.readuntil(b"\r\n\r\n")
                size = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0] or 0)
                found.append((head, await reader.readexactly(0 if request.startswith("HEAD") else size)))
    finally:
        writer.close()
    return found


async def test_a_response_is_the_same_with_and_without_keep_alive(served: ServedPeers) -> None:
    asked = f"POST {API}/nodes/node-1/drain HTTP/1.1\nHost: localhost\n"
    (first, one), (last, two) = await ask(served.addresses[0], asked + "\n", asked + "Connection: close\n\n")
    ((old, three),) = await ask(served.addresses[0], asked.replace("1.1", "1.0") + "\n")
    assert b"connection: close" not in first.lower()
    assert b"connection: close" in last.lower()
    names = [json.loads(body)["name"] for body in (one, two, three)]
    assert names == ["node-1"] * 3
    for head in (first, last, old):
        assert head.split()[1] == b"200"
        assert b"content-type: application/json\r\n" in head.lower()
        assert b"\r\ndate: " in head.lower()


async def test_who_asks_first_whether_to_send_a_body_is_told(served: ServedPeers) -> None:
    head = f"POST {API}/nodes/node-1/drain HTTP/1.1\nHost: localhost\nContent-Type: application/json\n"
    told, answered = await ask(served.addresses[0], head + "Content-Length: 2\nExpect: 100-continue\n\n", "{}")
    assert told[0].startswith(b"HTTP/1.1 100 ")
    assert answered[0].startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("first", ["drain", "%64rain"])
async def test_a_slash_within_a_name_is_part_of_the_name(served: ServedPeers, first: str) -> None:
    asked = "POST {}/nodes/node-1{} HTTP/1.1\nHost: localhost\n\n"
    answers = await ask(served.addresses[0], asked.format(API, f"/{first}"), asked.format(API, f"%2F{first}"))
    assert [head.split()[1] for head, _ in answers] == [b"200", b"405"]
