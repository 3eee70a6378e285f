"""The calls about tasks, and the stream of what happens."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Any

from raftchaos import limits
from raftchaos.client.calls import Calls, Json, new_id, part
from raftchaos.client.transport import ATTEMPT, PAUSE, PREFIX, Broken, Request
from raftchaos.client.ways import NotSent
from raftchaos.errors import Busy, OutcomeUnknown, RaftchaosError, Unreachable
from raftchaos.hints import InspectWith
from raftchaos.model.api.report import TaskReport
from raftchaos.model.api.tasks import CancelBody, PreviewAnswer, PreviewBody, RerunBody, TaskBody, Tasks, TaskView
from raftchaos.model.event_stream import Message
from raftchaos.model.mandate import Mandate
from raftchaos.model.statuses import FINAL

LAST_WORDS = 1.0  # seconds to wait for the last events of an ended task
LOOK_AGAIN = 3.0  # seconds of silence after which a task is read again: the peer of the stream may be frozen


class TaskCalls(Calls):
    """What `Client` says about tasks, and the events of the cluster."""

    async def submit(
        self,
        document: Mapping[str, Any],
        *,
        scenarios: Sequence[Mapping[str, Any]] = (),
        task_id: str | None = None,
        mandate: Mandate | None = None,
    ) -> TaskView:
        """Submits a `ChaosOrchestration` (parsed, not text) with the `ChaosScenario` documents that it names. Who only
        passes it on names in `mandate` whose rights count beside their own.

        Returns the task. Without `task_id` one is made of the document's name. Raises InvalidDocument (all problems at
        once), Halted, Refused, Conflict for an id of another document, and OutcomeUnknown, whose details name the task.
        """
        task = task_id or new_task_id(document)
        try:
            return await self._send("/tasks", TaskView, TaskBody(document, list(scenarios), mandate, task))
        except OutcomeUnknown as error:
            hint = InspectWith(f"raftchaos task show {task}", "whether it was accepted")
            raise OutcomeUnknown(error.message, hint=hint, details={"task": task}) from error

    async def rerun(self, task: str, *, new_seed: bool = False, task_id: str | None = None) -> TaskView:
        """Runs the experiment of a task again, with the same random choices or with new ones. Returns the new task.
        Raises Refused if nobody has the whole experiment any more."""
        body = RerunBody("new" if new_seed else "same", task_id or new_id(task.rpartition("-")[0] or task))
        return await self._send(f"/tasks/{part(task)}/rerun", TaskView, body)

    async def preview(
        self, document: Mapping[str, Any], *, scenarios: Sequence[Mapping[str, Any]] = ()
    ) -> PreviewAnswer:
        """What the document would do now, and whether it would be accepted; changes nothing."""
        return await self._send("/tasks/preview", PreviewAnswer, PreviewBody(document, list(scenarios)))

    async def tasks(self, *, limit: int = limits.PAGE_DEFAULT, after: str = "") -> Tasks:
        """A page of tasks, unfinished ones first, then the newest; pass `next` as `after` for the next page."""
        return await self._get("/tasks", Tasks, {"limit": str(limit), "after": after}, fresh=True)

    async def task(self, task: str, *, strong: bool = False) -> TaskView:
        """One task with its steps and their runs. Raises NotFound."""
        return await self._get(f"/tasks/{part(task)}", TaskView, strong=strong, fresh=True)

    async def report(self, task: str, *, so_far: bool = False) -> TaskReport:
        """The report of a task that has ended, from all nodes that answer. Raises NotFound, and Refused before; with
        `so_far` a running task has one, too: of its last quarter of an hour until now.
        """
        patience = limits.PEERS_PATIENCE + ATTEMPT
        query = {"soFar": "true"} if so_far else {}
        request = Request("GET", f"{PREFIX}/tasks/{part(task)}/report", query, answer=TaskReport)
        timeout = max(self._transport.timeout, patience)
        found: TaskReport = await self._transport.call(request, attempt=patience, timeout=timeout)
        return found

    async def cancel(self, task: str, *, reason: str = "") -> TaskView:
        """Reverts what is active and ends the task as cancelled. Returns the task."""
        return await self._send(f"/tasks/{part(task)}/cancel", TaskView, CancelBody(reason))

    async def pause(self, task: str) -> TaskView:
        """Reverts what is active; `resume_task` plans the time that is left. Returns the task."""
        return await self._send(f"/tasks/{part(task)}/pause", TaskView)

    async def resume_task(self, task: str) -> TaskView:
        """Takes up a paused task. Returns the task."""
        return await self._send(f"/tasks/{part(task)}/resume", TaskView)

    async def approve(self, task: str) -> TaskView:
        """Lets a task begin that somebody else has submitted and that waits for approval. Returns the task."""
        return await self._send(f"/tasks/{part(task)}/approve", TaskView)

    async def wait(
        self, task: str, *, timeout: float | None = None, on_update: Callable[[TaskView], None] | None = None
    ) -> TaskView:
        """Waits until the task has ended and returns it. `on_update` gets the whole task whenever it has changed.

        Raises TimeoutError after `timeout` seconds (the task continues).
        """
        changed = asyncio.Event()
        async with asyncio.timeout(timeout):
            view = await self._task_in_time(task)
            listening = asyncio.create_task(self._listen(task, str(view.index), changed))
            try:
                while True:
                    if on_update:
                        on_update(view)
                    if _ended(view):
                        break
                    await _first_of(changed, listening)
                    changed.clear()
                    view = await self._task_in_time(task)
            finally:
                listening.cancel()
                await asyncio.wait([listening], timeout=LAST_WORDS)  # Ctrl-C ends the wait, whatever the stream does
        return await self.with_findings(view)

    async def with_findings(self, task: TaskView) -> TaskView:
        """A search for weak spots with all that it has found: once it has ended, the cluster keeps little of that, and
        its report has the rest. Any other task, and one whose report cannot be had, is returned as it is."""
        if task.exploration is None or not task.shed:
            return task
        try:
            return (await self.report(task.id)).task
        except RaftchaosError:
            return task  # its `shed` says what it lacks

    async def _listen(self, task: str, after: str, changed: asyncio.Event) -> None:
        """Sets `changed` at every event of the task, until it has ended."""
        async with aclosing(self.watch(task, after=after)) as events:
            async for _ in events:
                changed.set()

    async def watch(self, task: str, *, after: str | None = None) -> AsyncGenerator[Json, None]:
        """The events of one task until it has ended; from now on, or after the event id or index `after`.

        A dict of type `gap` says that events are missing; `task()` has the present state.
        """
        view = await self._task_in_time(task)
        if after is None:
            after = str(view.index)
        ended = _ended(view)
        if ended and int(after.partition("-")[0]) >= view.index:
            return
        async with aclosing(self.events(task=task, after=after)) as events:
            while True:
                # The end of a task that has ended may lie before `after`: then nothing more is to come.
                try:
                    async with asyncio.timeout(LAST_WORDS if ended else None):
                        event = await anext(events)
                except TimeoutError:
                    return
                yield event
                if event["type"] == "gap" and _ended(await self._task_in_time(task)):
                    return
                if event["type"] == "taskStatus" and event["data"].get("to") in FINAL:
                    return

    async def events(self, *, task: str | None = None, after: str | None = None) -> AsyncGenerator[Json, None]:
        """The events of the cluster (or of one task), for ever; after a break, continues at the next peer that answers.

        Raises Unreachable if no peer has answered for the client's timeout.
        """
        async with aclosing(self.messages(task=task, after=after)) as messages:
            async for message in messages:
                if message.event:
                    yield json.loads(message.data)

    async def messages(self, *, task: str | None = None, after: str | None = None) -> AsyncGenerator[Message, None]:
        """The same as they come over the wire; one without an event says only which place the stream has come to."""
        loop = asyncio.get_running_loop()
        last, broken_since = after, None
        failed: dict[str, str] = {}
        while True:
            peer = self._transport.first
            try:
                async with aclosing(self._transport.stream(task, last)) as messages:
                    async for message in messages:
                        broken_since = None
                        failed.clear()
                        last = message.id or last
                        if message.event:
                            self._transport.saw(last)
                        yield message
            except (NotSent, Broken, Busy) as error:
                broken_since = loop.time() if broken_since is None else broken_since
                failed[peer] = str(error)
                if len(failed) >= len(self._transport.peers) and loop.time() - broken_since > self._transport.timeout:
                    told = "; ".join(failed.values())
                    raise Unreachable(f"the event stream broke and no peer answered: {told}") from error
            self._transport.turn(peer)
            await asyncio.sleep(PAUSE)

    async def _task_in_time(self, task: str) -> TaskView:
        """The task, tried again while no peer answers, so that waiting survives a short outage."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._transport.timeout
        while True:
            try:
                return await self.task(task)
            except Unreachable:
                if loop.time() + PAUSE >= deadline:
                    raise
            await asyncio.sleep(PAUSE)


def new_task_id(document: Mapping[str, Any]) -> str:
    """A task id nobody else has: the document's name and 32 random bits."""
    metadata = document.get("metadata")
    return new_id(metadata.get("name") if isinstance(metadata, Mapping) else None)


async def _first_of(changed: asyncio.Event, listening: asyncio.Task[None]) -> None:
    """Returns at a change, or after a while without one. Raises what ended the listening."""
    waiting = asyncio.create_task(changed.wait())
    try:
        watched: set[asyncio.Task[Any]] = {waiting} if listening.done() else {waiting, listening}
        await asyncio.wait(watched, timeout=LOOK_AGAIN, return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiting.cancel()
    if listening.done():
        listening.result()


def _ended(view: TaskView) -> bool:
    return view.status in FINAL
