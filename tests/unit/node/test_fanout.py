"""Tests of `PeerFanout`: broken, silent or hostile peers are reported with a reason and do not delay the query."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import copy_context
from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common import limits
from raftchaos.common.errors import Busy
from raftchaos.common.identity.callers import CALLER, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.node.fanout import MAX_FANOUT_QUERIES, FanoutResult, PeerFanout

PROBLEM = b'{"code": "busy", "detail": "not\\u001b[31m now", "status": 503}'


def http_response(status: str, body: bytes, *headers: str) -> bytes:
    lines = [f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", "Connection: close", *headers]
    return ("\r\n".join(lines) + "\r\n\r\n").encode() + body


def node(name: str, port: int) -> Any:
    """Return a registry entry. The node has failed if its name starts with "failed"."""
    status = NodeStatus.FAILED if name.startswith("failed") else NodeStatus.ACTIVE
    return SimpleNamespace(name=name, status=status, api_address=f"127.0.0.1:{port}")


@asynccontextmanager
async def serving(answers: dict[str, bytes | None]) -> AsyncIterator[PeerFanout]:
    """Yield a fan-out to peers that each send the given bytes from their own port. None means never responding."""
    nodes: dict[str, Any] = {"me": node("me", 1)}
    servers = []

    def handler(data: bytes | None) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            if data is None:
                await reader.read()
            else:
                writer.write(data)
            writer.close()

        return serve

    for name, data in answers.items():
        server = await asyncio.start_server(handler(data), "127.0.0.1", 0)
        servers.append(server)
        nodes[name] = node(name, server.sockets[0].getsockname()[1])
    context: Any = SimpleNamespace(name="me", state=SimpleNamespace(nodes=nodes))
    try:
        yield PeerFanout(context, None)
    finally:
        for server in servers:
            server.close()


async def test_peers_with_invalid_or_no_responses_are_reported_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.5)
    monkeypatch.setattr("raftchaos.node.fanout.MAX_PEER_RESPONSE_BYTES", 1000)
    answers = {
        "good": http_response("200 OK", b"\x00anything"),
        "large": http_response("200 OK", b"x" * 2000),
        "elsewhere": http_response("302 Found", b"", "Location: http://127.0.0.1:1/"),
        "busy": http_response("503 Service Unavailable", PROBLEM),
        "strange": b"SSH-2.0-OpenSSH_9.2\r\n",
        "silent": None,
    }
    async with serving(answers) as peers:
        result = await peers.query_all("health", {})
        filtered = await peers.query_all("health", {}, {"good", "me", "gone"})
    assert result.answers == {"good": b"\x00anything"}
    assert set(result.unanswered) == set(answers) - {"good"}
    assert "more than 1000 bytes" in result.unanswered["large"]
    assert "302" in result.unanswered["elsewhere"]
    assert result.unanswered["busy"] == "not[31m now"
    assert all(reason.isprintable() and len(reason) <= 200 for reason in result.unanswered.values())
    assert filtered.answers == result.answers
    assert filtered.unanswered == {"gone": "the node is no longer in the cluster"}


async def test_a_busy_peer_does_not_delay_the_query() -> None:
    """The peer is asked only once. The caller gets the result immediately and may retry."""
    answers = {
        "good": http_response("200 OK", b"anything"),
        "busy": http_response("503 Service Unavailable", PROBLEM),
        "strange": b"SSH",
    }
    async with serving(answers) as peers, asyncio.timeout(limits.FANOUT_TIMEOUT / 3):
        result = await peers.query_all("health", {})
    assert (set(result.answers), set(result.unanswered)) == ({"good"}, {"busy", "strange"})


async def test_failed_peers_are_contacted_last(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.5)
    monkeypatch.setattr("raftchaos.node.fanout.FANOUT_CONCURRENCY", 1)
    async with serving({"failed-1": None, "failed-2": None, "good": http_response("200 OK", b"anything")}) as peers:
        result = await peers.query_all("health", {})
    assert result.answers == {"good": b"anything"}
    assert set(result.unanswered) == {"failed-1", "failed-2"}
    assert result.unanswered["failed-2"] == "the node was not contacted within 1.5 s"


async def test_all_answers_together_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.node.fanout.MAX_FANOUT_BYTES", 1500)
    async with serving({name: http_response("200 OK", b"x" * 1000) for name in "abc"}) as peers:
        result = await peers.query_all("health", {})
    assert len(result.answers) == 1
    assert all("request a shorter time range" in reason for reason in result.unanswered.values())


async def test_concurrent_queries_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.0)
    async with serving({"silent": None}) as peers:
        async with asyncio.TaskGroup() as group:
            for _ in range(MAX_FANOUT_QUERIES):
                group.create_task(peers.query_all("health", {}))
            await asyncio.sleep(0)
            with pytest.raises(Busy, match="requests of this kind"):
                await peers.query_all("health", {})
        assert (await peers.query_all("health", {})).answers == {}


async def test_viewers_cannot_crowd_out_the_queries_of_operators(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.0)

    def query_as(peers: PeerFanout, name: str, role: Role) -> asyncio.Task[FanoutResult]:
        context = copy_context()
        context.run(CALLER.set, Caller(name, role, "", f"token:{name}"))
        return asyncio.create_task(peers.query_all("health", {}), context=context)

    async with serving({"silent": None}) as peers:
        viewers = [query_as(peers, f"viewer-{number}", Role.VIEWER) for number in range(MAX_FANOUT_QUERIES)]
        operators = [query_as(peers, name, Role.OPERATOR) for name in ("anna", "bert")]
        late = query_as(peers, "viewer-9", Role.VIEWER)
        outcomes = await asyncio.gather(*viewers, *operators, late, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [Busy, Busy, FanoutResult, FanoutResult, FanoutResult, Busy]
