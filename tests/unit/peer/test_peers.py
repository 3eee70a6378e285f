"""How a peer asks the others: whoever is broken, silent or hostile is told with a reason, and nothing waits for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import copy_context
from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.fsm.callers import CALLER, Caller
from raftchaos.core.ports.api_backend import FanoutResult
from raftchaos.errors import Busy
from raftchaos.model.state.nodes import NodeStatus
from raftchaos.model.state.roles import Role
from raftchaos.peer.fanout import PeerFanout

PROBLEM = b'{"code": "busy", "detail": "not\\u001b[31m now", "status": 503}'


def said(status: str, body: bytes, *headers: str) -> bytes:
    lines = [f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", "Connection: close", *headers]
    return ("\r\n".join(lines) + "\r\n\r\n").encode() + body


def node(name: str, port: int) -> Any:
    """In the registry; one that bears the name of a failed one has failed."""
    status = NodeStatus.FAILED if name.startswith("failed") else NodeStatus.ACTIVE
    return SimpleNamespace(name=name, status=status, api_address=f"127.0.0.1:{port}")


@asynccontextmanager
async def serving(answers: dict[str, bytes | None]) -> AsyncIterator[PeerFanout]:
    """Peers whose others answer this, each at a port of its own; None: nothing, ever."""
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
    me: Any = SimpleNamespace(name="me", state=SimpleNamespace(nodes=nodes))
    try:
        yield PeerFanout(me, None)
    finally:
        for server in servers:
            server.close()


async def test_who_answers_nonsense_or_nothing_is_told_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.5)
    monkeypatch.setattr(limits, "MAX_PEER_RESPONSE_BYTES", 1000)
    answers = {
        "good": said("200 OK", b"\x00anything"),
        "large": said("200 OK", b"x" * 2000),
        "elsewhere": said("302 Found", b"", "Location: http://127.0.0.1:1/"),
        "busy": said("503 Service Unavailable", PROBLEM),
        "strange": b"SSH-2.0-OpenSSH_9.2\r\n",
        "silent": None,
    }
    async with serving(answers) as peers:
        found = await peers.query_all("health", {})
        only = await peers.query_all("health", {}, {"good", "me", "gone"})
    assert found.answers == {"good": b"\x00anything"}
    assert set(found.unanswered) == set(answers) - {"good"}
    assert "more than 1000 bytes" in found.unanswered["large"]
    assert "302" in found.unanswered["elsewhere"]
    assert found.unanswered["busy"] == "not[31m now"
    assert all(reason.isprintable() and len(reason) <= 200 for reason in found.unanswered.values())
    assert only.answers == found.answers
    assert only.unanswered == {"gone": "the node is no longer in the cluster"}


async def test_a_peer_that_cannot_answer_now_holds_nobody_up() -> None:
    """It is asked once: whoever waits for all is told at once, and may ask again."""
    answers = {"good": said("200 OK", b"anything"), "busy": said("503 Service Unavailable", PROBLEM), "strange": b"SSH"}
    async with serving(answers) as peers, asyncio.timeout(limits.FANOUT_TIMEOUT / 3):
        found = await peers.query_all("health", {})
    assert (set(found.answers), set(found.unanswered)) == ({"good"}, {"busy", "strange"})


async def test_failed_peers_take_nobodys_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.5)
    monkeypatch.setattr(limits, "FANOUT_CONCURRENCY", 1)
    async with serving({"failed-1": None, "failed-2": None, "good": said("200 OK", b"anything")}) as peers:
        found = await peers.query_all("health", {})
    assert found.answers == {"good": b"anything"}
    assert set(found.unanswered) == {"failed-1", "failed-2"}
    assert found.unanswered["failed-2"] == "the node was not contacted within 1.5 s"


async def test_all_answers_together_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FANOUT_BYTES", 1500)
    async with serving({name: said("200 OK", b"x" * 1000) for name in "abc"}) as peers:
        found = await peers.query_all("health", {})
    assert len(found.answers) == 1
    assert all("request a shorter time range" in reason for reason in found.unanswered.values())


async def test_questions_to_all_are_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.0)
    async with serving({"silent": None}) as peers:
        async with asyncio.TaskGroup() as group:
            for _ in range(limits.MAX_FANOUT_QUERIES):
                group.create_task(peers.query_all("health", {}))
            await asyncio.sleep(0)
            with pytest.raises(Busy, match="requests of this kind"):
                await peers.query_all("health", {})
        assert (await peers.query_all("health", {})).answers == {}


async def test_who_only_reads_takes_no_question_from_an_operator(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 1.0)

    def ask(peers: PeerFanout, name: str, role: Role) -> asyncio.Task[FanoutResult]:
        context = copy_context()
        context.run(CALLER.set, Caller(name, role, "", f"token:{name}"))
        return asyncio.create_task(peers.query_all("health", {}), context=context)

    async with serving({"silent": None}) as peers:
        viewers = [ask(peers, f"viewer-{number}", Role.VIEWER) for number in range(limits.MAX_FANOUT_QUERIES)]
        operators = [ask(peers, name, Role.OPERATOR) for name in ("anna", "bert")]
        late = ask(peers, "viewer-9", Role.VIEWER)
        found = await asyncio.gather(*viewers, *operators, late, return_exceptions=True)
    assert [type(one) for one in found] == [Busy, Busy, FanoutResult, FanoutResult, FanoutResult, Busy]
