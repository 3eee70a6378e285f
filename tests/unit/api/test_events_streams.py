"""Tests of event streams over plain HTTP: resumption, filtering, heartbeats and limits."""

import asyncio
import itertools
import json
import socket
from typing import Any

import aiohttp
import pytest

from raftchaos.common import limits
from raftchaos.common.events import Event, EventType
from raftchaos.common.network.sse import Decoder, ServerSentEvent
from raftchaos.experiments.reasons.execution import HaltRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.measurements.probe_failure_text import describe_failure
from tests.support.api.plain_http import API, assert_problem
from tests.support.fakes.fake_peer import ServedPeers, TaskDriver
from tests.support.probe_results import STATUS_503
from tests.support.waiting import until


async def read_messages(response: aiohttp.ClientResponse, count: int) -> list[ServerSentEvent]:
    decoder = Decoder()
    messages = list[ServerSentEvent]()
    async with asyncio.timeout(10):
        async for chunk in response.content.iter_any():
            messages += decoder.feed(chunk)
            if len(messages) >= count:
                break
    return messages


async def test_a_stream_has_the_reasons_of_tasks_and_hooks_as_text(
    http: aiohttp.ClientSession, served: ServedPeers
) -> None:
    async with http.get(f"{API}/events") as response:
        served.peers[0].machine.events.add(
            [
                Event(99, 0, EventType.TASK_STATUS, 5, data={"reason": Explanation.of(None, HaltRequested("smoke"))}),
                Event(99, 1, EventType.HOOK_CALLED, 5, data={"reason": STATUS_503}),
            ]
        )
        reasons = [json.loads(message.data)["data"]["reason"] for message in await read_messages(response, 2)]
    assert reasons == ["halted: smoke", describe_failure(STATUS_503)]


async def test_a_stream_resumes_after_the_last_event_id(
    http: aiohttp.ClientSession, served: ServedPeers, document: dict[str, Any]
) -> None:
    async with http.get(f"{API}/events", params={"after": "0-0"}) as response:
        assert response.content_type == "text/event-stream"
        first = (await read_messages(response, 3))[:3]
    async with http.get(f"{API}/events", headers={"Last-Event-ID": first[1].id}) as response:
        assert (await read_messages(response, 1))[0] == first[2]
    assert json.loads(first[2].data)["id"] == first[2].id
    async with http.get(f"{API}/events", headers={"Last-Event-ID": "nonsense"}) as response:
        await assert_problem(response, 400, "usage")


async def test_a_stream_of_one_task_has_no_events_of_other_tasks(
    http: aiohttp.ClientSession, served: ServedPeers, document: dict[str, Any]
) -> None:
    for task in ("t-1", "t-2"):
        await served.client.submit(document, task_id=task)
        TaskDriver(served.log, task).plan("node-1")
    async with http.get(f"{API}/events", params={"after": "0", "task": "t-2"}) as response:
        messages = await read_messages(response, 2)
    assert {json.loads(message.data)["task"] for message in messages} == {"t-2"}


async def test_the_number_of_streams_is_bounded(
    served: ServedPeers, http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.api.events.MAX_EVENT_STREAMS", 2)
    first = await http.get(f"{API}/events")
    second = await http.get(f"{API}/events")
    async with http.get(f"{API}/events") as response:
        await assert_problem(response, 503, "busy")
    first.close()
    second.close()

    async def has_free_slot() -> bool:
        async with http.get(f"{API}/events") as response:
            return response.status == 200

    async with asyncio.timeout(10):
        while not await has_free_slot():  # noqa: ASYNC110 - the server notices by itself that its readers are gone
            await asyncio.sleep(0.05)


async def test_a_silent_stream_has_heartbeats(http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SSE_HEARTBEAT_INTERVAL", 0.05)
    monkeypatch.setattr("raftchaos.api.events.IDLE_CHECK_INTERVAL_SECONDS", 0.05)
    async with http.get(f"{API}/events") as response, asyncio.timeout(10):
        data = b""
        while data.count(b": still here") < 3:
            data += await response.content.readany()


async def test_a_reader_that_stops_reading_is_disconnected(
    served: ServedPeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SSE_WRITE_TIMEOUT", 0.2)
    host, _, port = served.addresses[0].rpartition(":")
    with socket.create_connection((host, int(port))) as reader:
        reader.sendall(f"GET {API}/events HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        context = served.servers[0]._context
        await until(lambda: context.stream_slots)
        indexes = itertools.count(served.peers[0].applied_index + 1)

        def flood_until_disconnected() -> bool:
            event = Event(next(indexes), 0, EventType.HALTED, 0, data={"reason": "x" * 100_000})
            served.peers[0].machine.events.add([event])
            return not context.stream_slots

        await until(flood_until_disconnected, 60)


async def test_stopping_ends_the_streams_at_once(served: ServedPeers, http: aiohttp.ClientSession) -> None:
    async with http.get(f"{API}/events") as response:
        await until(lambda: served.servers[0]._context.stream_slots)
        await served.servers[0].stop()
        async with asyncio.timeout(5):
            await response.content.read()
