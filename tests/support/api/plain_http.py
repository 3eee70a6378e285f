"""Plain HTTP to the API, as any client speaks it."""

from __future__ import annotations

import json
from typing import Any

import aiohttp

from raftchaos.client import Client, Credentials

API = "/api/v1"


def plain(peers: list[str], *, timeout: float = 10.0) -> Client:
    """A client of peers that run with --insecure."""
    return Client(peers, timeout=timeout, credentials=Credentials(insecure=True))


async def problem(response: aiohttp.ClientResponse, status: int, code: str) -> dict[str, Any]:
    assert response.status == status
    assert response.content_type == "application/problem+json"
    body: dict[str, Any] = json.loads(await response.read())
    assert body.keys() - {"hintDetails"} == {"type", "title", "status", "detail", "code", "hint", "details", "definite"}
    assert (body["status"], body["code"]) == (status, code)
    assert body["detail"]
    return body
