"""Helpers for calling the API over unencrypted HTTP."""

import json
from typing import Any

import aiohttp

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials

API = "/api/v1"


def insecure_client(peers: list[str], *, timeout: float = 10.0) -> Client:
    """Return a client for peers that run with --insecure. Its timeout also applies to a call with a document."""
    return Client(peers, timeout=timeout, validation_timeout=0.0, credentials=Credentials(insecure=True))


async def assert_problem(response: aiohttp.ClientResponse, status: int, code: str) -> dict[str, Any]:
    """Assert that a response is a problem document with the given status and code, and return its body."""
    assert response.status == status
    assert response.content_type == "application/problem+json"
    body: dict[str, Any] = json.loads(await response.read())
    assert body.keys() - {"hintDetails"} == {
        "type",
        "title",
        "status",
        "detail",
        "code",
        "hint",
        "details",
        "hadNoEffect",
    }
    assert (body["status"], body["code"]) == (status, code)
    assert body["detail"]
    return body
