"""Tests of the event feed: each reader gets every event once and in order, or a marker of the gap."""

import asyncio
from contextlib import aclosing

import pytest

from raftchaos.api.events import EventFeed
from raftchaos.api.interface import LAST_EVENT_NUMBER, EventGap, EventId
from raftchaos.cluster.state_machine.events import EventLog
from raftchaos.common.errors import UsageError
from raftchaos.common.events import Event, EventType


def event(index: int, number: int = 0) -> Event:
    return Event(index, number, EventType.TASK_STATUS, 0)


async def take(feed: EventFeed, after: EventId | None, count: int) -> list[Event | EventGap]:
    events: list[Event | EventGap] = []
    async with asyncio.timeout(5), aclosing(feed.stream(after)) as stream:
        async for event_or_gap in stream:
            events.append(event_or_gap)
            if len(events) == count:
                break
    return events


@pytest.fixture
def log() -> EventLog:
    return EventLog(capacity=10)


@pytest.fixture
async def feed(log: EventLog) -> EventFeed:
    return EventFeed(log)


async def test_a_reader_resumes_after_its_event_id(log: EventLog, feed: EventFeed) -> None:
    log.add([event(1), event(2, 0), event(2, 1), event(3)])
    assert await take(feed, EventId(2, 0), 2) == [event(2, 1), event(3)]
    assert await take(feed, EventId.parse("2"), 1) == [event(3)]


async def test_a_stream_without_an_event_id_starts_at_the_present(log: EventLog, feed: EventFeed) -> None:
    log.add([event(1)])
    async with aclosing(feed.stream(None)) as stream:
        next_event = asyncio.ensure_future(anext(stream))
        await asyncio.sleep(0)
        log.add([event(2)])
        assert await asyncio.wait_for(next_event, 5) == event(2)


async def test_an_event_id_ahead_of_this_peer_is_waited_for(log: EventLog, feed: EventFeed) -> None:
    log.add([event(1)])
    async with aclosing(feed.stream(EventId(2, LAST_EVENT_NUMBER))) as stream:
        next_event = asyncio.ensure_future(anext(stream))
        await asyncio.sleep(0)
        log.add([event(2)])
        await asyncio.sleep(0)
        assert not next_event.done()
        log.add([event(3)])
        assert await asyncio.wait_for(next_event, 5) == event(3)


async def test_a_slow_reader_gets_a_gap(log: EventLog, feed: EventFeed) -> None:
    async with aclosing(feed.stream(EventId(0, 0))) as stream:
        log.add([event(1), event(2)])
        assert await anext(stream) == event(1)
        log.add([event(index) for index in range(3, 100)])
        assert await anext(stream) == EventGap(EventId(1, 0), EventId(89, 0))
        assert [await anext(stream) for _ in range(10)] == [event(index) for index in range(90, 100)]


async def test_a_reader_that_was_interrupted_by_new_events_misses_none(log: EventLog, feed: EventFeed) -> None:
    async with aclosing(feed.stream(EventId(0, 0))) as stream:
        log.add([event(1), event(2)])
        assert await anext(stream) == event(1)
        log.add([event(3)])
        assert [await anext(stream), await anext(stream)] == [event(2), event(3)]
        next_event = asyncio.ensure_future(anext(stream))
        await asyncio.sleep(0)
        log.add([event(4)])
        assert await asyncio.wait_for(next_event, 5) == event(4)


async def test_a_snapshot_is_a_gap_for_readers_behind_it(log: EventLog, feed: EventFeed) -> None:
    log.add([event(1)])
    log.reset(50)
    log.add([event(51)])
    assert await take(feed, EventId(1, 0), 2) == [EventGap(EventId(1, 0), EventId(50, LAST_EVENT_NUMBER)), event(51)]
    assert await take(feed, EventId(50, LAST_EVENT_NUMBER), 1) == [event(51)]


async def test_closing_ends_every_stream(log: EventLog, feed: EventFeed) -> None:
    streams = [feed.stream(None) for _ in range(3)]
    pending_reads = [asyncio.ensure_future(anext(stream)) for stream in streams]
    await asyncio.sleep(0)
    feed.close()
    outcomes = await asyncio.wait_for(asyncio.gather(*pending_reads, return_exceptions=True), 5)
    assert all(isinstance(outcome, StopAsyncIteration) for outcome in outcomes)


@pytest.mark.parametrize("text", ["", "-", "1-", "-1", "a", "1-b", "1-2-3", "²", "9" * 30, "1 2"])
def test_an_invalid_event_id_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        EventId.parse(text)


def test_event_ids_are_read_back() -> None:
    assert EventId.parse(str(EventId(12, 3))) == EventId(12, 3)
    assert EventId.parse("12") > EventId(12, 10**6)
