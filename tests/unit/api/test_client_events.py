"""What a client is told as it happens, at whatever peer; real servers on loopback."""

from __future__ import annotations

import asyncio
import socket
from contextlib import aclosing

import pytest

from raftchaos.client import transport
from raftchaos.core.fsm.commands import DrainNode
from raftchaos.errors import (
    Unreachable,
)
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import Document, ServedPeers, TaskDriver
from tests.support.waiting import until


async def test_watch_tells_everything_until_the_task_ends(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    seen: list[Document] = []

    async def watch() -> None:
        async with aclosing(served.client.watch("t-1", after="0")) as events:
            async for event in events:
                seen.append(event)  # noqa: PERF401 - what was seen so far matters

    watching = asyncio.create_task(watch())
    driver = TaskDriver(served.log, "t-1")
    driver.plan("node-1", "node-2", "node-3")
    for node in ("node-1", "node-2", "node-3"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    await asyncio.wait_for(watching, 10)
    assert seen[0]["type"] == "taskSubmitted"
    assert (seen[-1]["type"], seen[-1]["data"]["to"]) == ("taskStatus", "completed")
    statuses = [event["data"]["to"] for event in seen if event["node"] == "node-2"]
    assert statuses == ["planned", "granted", "active", "succeeded"]


async def test_watch_goes_on_at_another_peer_without_loss_or_repeat(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    driver = TaskDriver(served.log, "t-1")
    driver.plan("node-1", "node-2", "node-3")
    seen: list[str] = []
    half = asyncio.Event()

    async def watch() -> None:
        async with aclosing(served.client.watch("t-1", after="0")) as events:
            async for event in events:
                seen.append(event["id"])
                if event["node"] == "node-1" and event["data"].get("to") == "succeeded":
                    half.set()

    watching = asyncio.create_task(watch())
    driver.start("node-1")
    driver.end("node-1")
    await asyncio.wait_for(half.wait(), 10)
    await served.stop(0)
    for node in ("node-2", "node-3"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    await asyncio.wait_for(watching, 10)
    assert seen == [
        f"{event.index}-{event.number}" for event in served.peers[1].machine.events.after(0, 0) if event.task == "t-1"
    ]


async def test_a_stream_passes_over_dead_and_frozen_peers(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also with more of them than there is patience for: whoever has not been tried may answer."""
    monkeypatch.setattr(transport, "ATTEMPT_TIMEOUT_SECONDS", 0.2)
    await served.client.submit(document, task_id="t-1")
    with socket.create_server(("127.0.0.1", 0)) as frozen, socket.create_server(("127.0.0.1", 0)) as gone:
        dead = [f"127.0.0.1:{one.getsockname()[1]}" for one in (gone, frozen)]
        gone.close()
        async with (
            insecure_client([*dead, served.addresses[0]], timeout=0.1) as client,
            aclosing(client.events(task="t-1", after="0")) as events,
        ):
            assert (await asyncio.wait_for(anext(events), 10))["type"] == "taskSubmitted"
        async with insecure_client(dead, timeout=0.1) as client, aclosing(client.events()) as events:
            with pytest.raises(Unreachable) as caught:
                await asyncio.wait_for(anext(events), 10)
    assert all(address in str(caught.value) for address in dead)


async def test_wait_returns_the_end_and_tells_every_change(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    updates: list[str] = []
    waiting = asyncio.create_task(served.client.wait("t-1", on_update=lambda view: updates.append(view.status)))
    await until(lambda: updates)
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    ended = await asyncio.wait_for(waiting, 10)
    assert (ended.status, ended.verdict) == ("cancelled", "inconclusive")
    assert updates[0] == "pending"
    assert (await served.client.wait("t-1")).status == "cancelled"


async def test_wait_ends_with_its_time(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    with pytest.raises(TimeoutError):
        await served.client.wait("t-1", timeout=0.2)


async def test_a_gap_is_told_and_the_end_is_found_all_the_same(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    waiting = asyncio.create_task(served.client.wait("t-1"))
    await asyncio.sleep(0.1)
    await served.client.cancel("t-1")
    for peer in served.peers:
        peer.lagging = True
    TaskDriver(served.log, "t-1").finish()
    for peer in served.peers:
        peer.restore_from_snapshot()
    await served.client.drain("node-1")  # an event, behind the gap
    assert (await asyncio.wait_for(waiting, 10)).status == "cancelled"


async def test_watching_a_task_that_has_ended_ends_at_once(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    assert [event async for event in served.client.watch("t-1")] == []
    assert [event["type"] async for event in served.client.watch("t-1", after="0")][-1] == "taskStatus"
    last = served.peers[0].applied_index
    await served.client.drain("node-1")
    assert [event async for event in served.client.watch("t-1", after=str(last))] == []


async def test_events_give_up_when_nobody_is_left(served: ServedPeers) -> None:
    async with insecure_client(served.addresses[:1], timeout=0.5) as client:
        watching = asyncio.create_task(anext(client.events()))
        await asyncio.sleep(0.1)
        await served.stop(0)
        with pytest.raises(Unreachable):
            await asyncio.wait_for(watching, 10)


async def test_a_break_loses_no_event_even_if_none_was_seen_yet(served: ServedPeers) -> None:
    async with aclosing(served.client.events()) as events:
        following = asyncio.ensure_future(anext(events))
        await until(lambda: served.servers[0]._context.stream_slots)
        for peer in served.peers:
            peer.lagging = True
        await served.stop(0)
        await served.peers[1].execute(DrainNode("node-3", True))
        served.peers[2].catch_up()
        event = await asyncio.wait_for(following, 10)
    assert (event["type"], event["node"]) == ("nodeStatus", "node-3")
