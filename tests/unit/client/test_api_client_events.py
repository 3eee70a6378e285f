"""Tests of how the client follows events across peers, against real servers on loopback."""

import asyncio
import socket
from contextlib import aclosing

import pytest

from raftchaos.client import transport
from raftchaos.cluster.state_machine.commands import DrainNode
from raftchaos.common.errors import Unreachable
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import Document, ServedPeers, TaskDriver
from tests.support.waiting import until


async def test_watch_yields_every_event_until_the_task_ends(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    received: list[Document] = []

    async def watch() -> None:
        async with aclosing(served.client.watch("t-1", after="0")) as events:
            async for event in events:
                received.append(event)  # noqa: PERF401  # The events that have arrived so far matter.

    watch_task = asyncio.create_task(watch())
    driver = TaskDriver(served.log, "t-1")
    driver.plan("node-1", "node-2", "node-3")
    for node in ("node-1", "node-2", "node-3"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    await asyncio.wait_for(watch_task, 10)
    assert received[0]["type"] == "taskSubmitted"
    assert (received[-1]["type"], received[-1]["data"]["to"]) == ("taskStatus", "completed")
    statuses = [event["data"]["to"] for event in received if event["node"] == "node-2"]
    assert statuses == ["planned", "granted", "active", "succeeded"]


async def test_watch_resumes_at_another_peer_without_loss_or_repetition(
    served: ServedPeers, document: Document
) -> None:
    await served.client.submit(document, task_id="t-1")
    driver = TaskDriver(served.log, "t-1")
    driver.plan("node-1", "node-2", "node-3")
    event_ids: list[str] = []
    first_run_ended = asyncio.Event()

    async def watch() -> None:
        async with aclosing(served.client.watch("t-1", after="0")) as events:
            async for event in events:
                event_ids.append(event["id"])
                if event["node"] == "node-1" and event["data"].get("to") == "succeeded":
                    first_run_ended.set()

    watch_task = asyncio.create_task(watch())
    driver.start("node-1")
    driver.end("node-1")
    await asyncio.wait_for(first_run_ended.wait(), 10)
    await served.stop(0)
    for node in ("node-2", "node-3"):
        driver.start(node)
        driver.end(node)
    driver.finish()
    await asyncio.wait_for(watch_task, 10)
    assert event_ids == [
        f"{event.index}-{event.number}" for event in served.peers[1].machine.events.after(0, 0) if event.task == "t-1"
    ]


async def test_a_stream_skips_dead_and_frozen_peers(
    served: ServedPeers, document: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every peer is tried, even after the timeout has passed, because an untried peer may respond."""
    monkeypatch.setattr(transport, "ATTEMPT_TIMEOUT_SECONDS", 0.2)
    await served.client.submit(document, task_id="t-1")
    with socket.create_server(("127.0.0.1", 0)) as frozen, socket.create_server(("127.0.0.1", 0)) as gone:
        dead_addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in (gone, frozen)]
        gone.close()
        async with (
            insecure_client([*dead_addresses, served.addresses[0]], timeout=0.1) as client,
            aclosing(client.events(task="t-1", after="0")) as events,
        ):
            assert (await asyncio.wait_for(anext(events), 10))["type"] == "taskSubmitted"
        async with insecure_client(dead_addresses, timeout=0.1) as client, aclosing(client.events()) as events:
            with pytest.raises(Unreachable) as caught:
                await asyncio.wait_for(anext(events), 10)
    assert all(address in str(caught.value) for address in dead_addresses)


async def test_wait_returns_the_ended_task_and_reports_every_change(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    updates: list[str] = []
    wait_task = asyncio.create_task(served.client.wait("t-1", on_update=lambda view: updates.append(view.status)))
    await until(lambda: updates)
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    ended_task = await asyncio.wait_for(wait_task, 10)
    assert (ended_task.status, ended_task.verdict) == ("cancelled", "inconclusive")
    assert updates[0] == "pending"
    assert (await served.client.wait("t-1")).status == "cancelled"


async def test_wait_times_out(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    with pytest.raises(TimeoutError):
        await served.client.wait("t-1", timeout=0.2)


async def test_wait_notices_the_end_of_a_task_across_an_event_gap(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    wait_task = asyncio.create_task(served.client.wait("t-1"))
    await asyncio.sleep(0.1)
    await served.client.cancel("t-1")
    for peer in served.peers:
        peer.lagging = True
    TaskDriver(served.log, "t-1").finish()
    for peer in served.peers:
        peer.restore_from_snapshot()
    await served.client.drain("node-1")  # This causes an event after the gap.
    assert (await asyncio.wait_for(wait_task, 10)).status == "cancelled"


async def test_watching_a_task_that_has_ended_ends_at_once(served: ServedPeers, document: Document) -> None:
    await served.client.submit(document, task_id="t-1")
    await served.client.cancel("t-1")
    TaskDriver(served.log, "t-1").finish()
    assert [event async for event in served.client.watch("t-1")] == []
    assert [event["type"] async for event in served.client.watch("t-1", after="0")][-1] == "taskStatus"
    last_index = served.peers[0].applied_index
    await served.client.drain("node-1")
    assert [event async for event in served.client.watch("t-1", after=str(last_index))] == []


async def test_events_give_up_when_no_peer_is_reachable(served: ServedPeers) -> None:
    async with insecure_client(served.addresses[:1], timeout=0.5) as client:
        watch_task = asyncio.create_task(anext(client.events()))
        await asyncio.sleep(0.1)
        await served.stop(0)
        with pytest.raises(Unreachable):
            await asyncio.wait_for(watch_task, 10)


async def test_a_reconnect_before_the_first_event_loses_nothing(served: ServedPeers) -> None:
    async with aclosing(served.client.events()) as events:
        next_event = asyncio.ensure_future(anext(events))
        await until(lambda: served.servers[0]._context.stream_slots)
        for peer in served.peers:
            peer.lagging = True
        await served.stop(0)
        await served.peers[1].execute(DrainNode("node-3", True))
        served.peers[2].catch_up()
        event = await asyncio.wait_for(next_event, 10)
    assert (event["type"], event["node"]) == ("nodeStatus", "node-3")
