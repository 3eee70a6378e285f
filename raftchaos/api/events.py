"""The stream of cluster events.

`EventFeed` lets any number of readers follow this process's event log, each at its own pace. The log is bounded, so a
reader that falls behind receives a *gap*: a message with the range of events that the reader has missed.

The handler `events` sends the feed to HTTP clients as server-sent events. An event's id is a pair: the index of the
Raft log entry that produced the event, and the event's number among the events of that entry. Every peer applies the
same Raft log, so an event has the same id at every peer.
"""

import asyncio
import json
import math
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Any, Final

from aiohttp import web

from raftchaos.api.auth import has_valid_credentials
from raftchaos.api.context import Context
from raftchaos.api.interface import LAST_EVENT_NUMBER, EventGap, EventId
from raftchaos.cluster.state_machine.events import EventLog
from raftchaos.common import limits
from raftchaos.common.events import Event
from raftchaos.common.identity.callers import CALLER, KUBERNETES, caller_queue_class
from raftchaos.common.network.sse import ServerSentEvent, encode, heartbeat
from raftchaos.verdicts.wording.event_text import with_reason_text

MAX_EVENT_STREAMS: Final = 64
"""The maximum number of open server-sent event streams of one peer."""
IDLE_CHECK_INTERVAL_SECONDS = 1.0
"""The interval at which an idle stream checks that its client is still connected and authorized."""
REVIEWED_STREAM_SECONDS: Final = 30.0
"""The stream of a Kubernetes user ends after this time. The client resumes it, which has the rights checked again."""


class EventFeed:
    """A source of event streams that all read from one `EventLog`.

    There is no buffer per reader, so a slow reader costs no memory. Use the feed only from the event loop's thread.
    """

    def __init__(self, log: EventLog) -> None:
        self._log = log
        self._changed = asyncio.Event()
        self._closed = False
        self._unsubscribe = log.subscribe(self._wake_readers)

    def close(self) -> None:
        """End all streams."""
        self._closed = True
        self._unsubscribe()
        self._wake_readers()

    async def stream(self, after: EventId | None) -> AsyncGenerator[Event | EventGap]:
        """Yield events until the feed is closed. Yield an `EventGap` for each range of events that the log has dropped.

        Args:
            after: The id of the event after which to start, or None for new events only. The id may be that of an
                event that this peer has not received yet.
        """
        position = EventId(*self._log.last_position) if after is None else after
        while not self._closed:
            changed = self._changed
            last_dropped = EventId(*self._log.last_dropped_position)
            if position < last_dropped:
                yield EventGap(position, last_dropped)
                position = last_dropped
            for event in self._log.after(position.index, position.number):
                yield event
                position = EventId(event.index, event.number)
                if self._closed or position < EventId(*self._log.last_dropped_position):
                    break  # If the log has dropped the next events, the outer loop reports the gap.
            else:
                was_woken_meanwhile = changed is not self._changed  # `_wake_readers` replaces `_changed`.
                if not was_woken_meanwhile:
                    await changed.wait()

    def _wake_readers(self, event: Event | None = None) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


async def events(context: Context, request: web.Request) -> web.StreamResponse:
    """Stream events as they happen.

    The stream ends when the client disconnects or stops reading for `limits.SSE_WRITE_TIMEOUT` seconds, when its token
    becomes invalid, or when the server stops.
    """
    last_event_id = request.headers.get("Last-Event-ID") or request.query.get("after")
    # Without an id from the client, start after all events of the most recently applied Raft entry.
    after = (
        EventId.parse(last_event_id) if last_event_id else EventId(context.services.applied_index, LAST_EVENT_NUMBER)
    )
    with context.stream_slots.acquire(MAX_EVENT_STREAMS, caller_queue_class(), partial(_abort_connection, request)):
        return await _serve_stream(context, request, after)


def _abort_connection(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()


async def _serve_stream(context: Context, request: web.Request, after: EventId) -> web.StreamResponse:
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store"})
    async with aclosing(context.services.events(after)) as source:
        try:
            await response.prepare(request)
            await _write_chunk(response, heartbeat(str(after)))  # Tell the client at once where the stream starts.
            async with aclosing(_stream_chunks(context, request, source, after)) as chunks:
                async for chunk in chunks:
                    await _write_chunk(response, chunk)
            await response.write_eof()
        except ConnectionError, TimeoutError:
            # The client is gone or too slow. It can reconnect to any peer and resume from its last event id.
            response.force_close()
            _abort_connection(request)
    return response


async def _write_chunk(response: web.StreamResponse, chunk: bytes) -> None:
    async with asyncio.timeout(limits.SSE_WRITE_TIMEOUT):
        await response.write(chunk)


async def _stream_chunks(
    context: Context, request: web.Request, source: AsyncGenerator[Event | EventGap], position: EventId
) -> AsyncGenerator[bytes]:
    """Yield the encoded events and gaps, with heartbeats while the stream is idle.

    If the request has `?task=ID`, only the events of that task are included.
    """
    task_id = request.query.get("task")
    caller = CALLER.get()
    loop = asyncio.get_running_loop()
    last_write_at = loop.time()
    is_reviewed = caller is not None and caller.auth_method == KUBERNETES
    reviewed_until = loop.time() + REVIEWED_STREAM_SECONDS if is_reviewed else -math.inf
    closing = asyncio.ensure_future(context.closing.wait())
    next_event: asyncio.Future[Event | EventGap] | None = None
    try:
        while request.transport is not None and not request.transport.is_closing():
            if next_event is None:
                next_event = asyncio.ensure_future(anext(source))
            futures: set[asyncio.Future[Any]] = {next_event, closing}
            await asyncio.wait(futures, timeout=IDLE_CHECK_INTERVAL_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            if closing.done():
                return
            is_due = loop.time() >= reviewed_until
            if is_due and caller and not has_valid_credentials(caller, context.services.state, context.clock):
                return
            if next_event.done():
                try:
                    event = next_event.result()
                except StopAsyncIteration:
                    return
                next_event = None
                # A gap extends from `after` to `before`, so the stream continues from `before`.
                position = event.before if isinstance(event, EventGap) else EventId(event.index, event.number)
                if isinstance(event, EventGap) or task_id is None or event.task == task_id:
                    yield encode(_to_sse_message(event))
                    last_write_at = loop.time()
            elif loop.time() - last_write_at >= limits.SSE_HEARTBEAT_INTERVAL:
                yield heartbeat(str(position))
                last_write_at = loop.time()
    finally:
        pending = [future for future in (next_event, closing) if future is not None]
        for future in pending:
            future.cancel()
        await asyncio.gather(*pending, return_exceptions=True)


def _to_sse_message(event: Event | EventGap) -> ServerSentEvent:
    if isinstance(event, EventGap):
        data = {"type": "gap", "after": str(event.after), "before": str(event.before)}
        return ServerSentEvent("gap", json.dumps(data), str(event.before))
    text = json.dumps(with_reason_text(event).to_dict(), ensure_ascii=False)
    return ServerSentEvent(str(event.type), text, str(EventId(event.index, event.number)))
