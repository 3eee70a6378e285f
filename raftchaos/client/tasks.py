"""The client's methods for submitting, controlling and waiting for tasks, and for streaming the cluster's events."""

import asyncio
import json
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Any

from raftchaos.client.base import ClientBase, Json, path_segment, random_id
from raftchaos.client.endpoints import NotSentError
from raftchaos.client.messages.reverts import RevertConfirmation
from raftchaos.client.transport import (
    ATTEMPT_TIMEOUT_SECONDS,
    PREFIX,
    RETRY_DELAY_SECONDS,
    ApiRequest,
    ResponseLostError,
)
from raftchaos.common import limits
from raftchaos.common.errors import Busy, OutcomeUnknown, Unreachable
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.sse import ServerSentEvent
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
lazy from raftchaos.analytics.results.moved import MovedMetrics, MovedMetricsResponse
lazy from raftchaos.experiments.validation.messages import PreviewBody
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import CancelBody, PreviewResponse, RerunBody, TaskBody, Tasks, TaskView

# The methods import these when they are called, because `status` and `halt` need none of them and must start quickly.

FINAL_EVENTS_TIMEOUT_SECONDS = 1.0
"""The time to wait for the last events of a finished task."""
POLL_INTERVAL_SECONDS = 3.0
"""The time without events after which `wait` polls the task, in case the peer that streams the events is frozen."""


class TaskCalls(ClientBase):
    """The methods of `Client` for tasks and events.

    Tasks are read with `fresh=True`, which means that a response is never older than one that this client has already
    received, even if it comes from another peer.
    """

    async def submit(
        self,
        document: Mapping[str, Any],
        *,
        scenarios: Sequence[Mapping[str, Any]] = (),
        task_id: str | None = None,
        impersonation: Impersonation | None = None,
    ) -> TaskView:
        """Submit an experiment and return its task.

        Args:
            document: A parsed `ChaosOrchestration` document.
            scenarios: The parsed `ChaosScenario` documents that `document` refers to.
            task_id: The id of the task. By default, one is generated from the document's name.
            impersonation: The user on whose behalf the caller submits. That user's permissions apply as well as the
            caller's.

        Raises:
            InvalidDocument: The document is invalid. The error lists all its problems.
            Halted: An emergency stop is in force.
            Refused: The cluster does not accept the experiment.
            Conflict: The id belongs to a task with a different document.
            OutcomeUnknown: The task may have been accepted. The error's details contain its id.
        """
        submitted_id = task_id or new_task_id(document)
        try:
            return await self._post_document(
                "/tasks", TaskView, TaskBody(document, list(scenarios), impersonation, submitted_id)
            )
        except OutcomeUnknown as error:
            hint = InspectWith(f"raftchaos task show {submitted_id}", "whether it was accepted")
            raise OutcomeUnknown(error.message, hint=hint, details={"task": submitted_id}) from error

    async def rerun(self, task: str, *, new_seed: bool = False, task_id: str | None = None) -> TaskView:
        """Run the experiment of a task again, and return the new task.

        Args:
            task: The id of the earlier task.
            new_seed: Whether to make new random choices instead of repeating the earlier ones.
            task_id: The id of the new task. By default, one is generated.

        Raises:
            Refused: The complete experiment is no longer stored on any node.
        """
        experiment_name, _, _ = task.rpartition("-")  # A generated id is the experiment's name plus a random suffix.
        body = RerunBody("new" if new_seed else "same", task_id or random_id(experiment_name or task))
        return await self._post(f"/tasks/{path_segment(task)}/rerun", TaskView, body)

    async def preview(
        self, document: Mapping[str, Any], *, scenarios: Sequence[Mapping[str, Any]] = ()
    ) -> PreviewResponse:
        """Return what the experiment would do now and whether it would be accepted, without running it."""
        body = PreviewBody(document, list(scenarios))
        # The peer may have to start its probe process, and to query a monitoring server.
        attempt_timeout = ATTEMPT_TIMEOUT_SECONDS + limits.PROBES_SILENCE_TIMEOUT
        return await self._post_document("/tasks/preview", PreviewResponse, body, attempt_timeout)

    async def tasks(self, *, limit: int = limits.DEFAULT_PAGE_SIZE, after: str = "") -> Tasks:
        """Return a page of tasks. Unfinished tasks come first, followed by the others from newest to oldest.

        To get the next page, pass the result's `next` field as `after`.
        """
        return await self._get("/tasks", Tasks, {"limit": str(limit), "after": after}, fresh=True)

    async def task(self, task: str, *, strong: bool = False) -> TaskView:
        """Return a task with its steps and runs. Raise NotFound for an unknown id.

        If `strong` is true, the read is linearizable.
        """
        return await self._get(f"/tasks/{path_segment(task)}", TaskView, strong=strong, fresh=True)

    async def report(
        self, task: str, *, so_far: bool = False, anomalies: bool = True, moved_metrics: bool = True
    ) -> TaskReport:
        """Return the report of a finished task, merged from all nodes that respond.

        Args:
            so_far: Whether to also accept a running task, whose report then covers the last 15 minutes.
            anomalies: Whether to include the anomalies, which can take seconds to compute.
            moved_metrics: Whether to include the metrics that moved in Prometheus, which can also take seconds.

        Raises:
            NotFound: The task does not exist.
            Refused: The task has not ended, and `so_far` is false.
        """
        attempt_timeout = limits.FANOUT_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
        query = {"soFar": "true"} if so_far else {}
        if anomalies:  # The peer asks its own analyst, and then those of the other nodes.
            attempt_timeout += limits.ANALYST_QUERY_TIMEOUT + limits.FANOUT_TIMEOUT
        else:
            query["anomalies"] = "false"
        if moved_metrics:
            attempt_timeout += limits.MOVED_METRICS_TIMEOUT
        else:
            query["movedMetrics"] = "false"
        request = ApiRequest("GET", f"{PREFIX}/tasks/{path_segment(task)}/report", query, response_type=TaskReport)
        timeout = max(self._transport.timeout, attempt_timeout)
        report: TaskReport = await self._transport.call(request, attempt_timeout=attempt_timeout, timeout=timeout)
        return report

    async def moved_metrics(self, task: str) -> MovedMetrics | None:
        """Return the metrics that moved during a finished task, or None if it had no faults or no Prometheus is known.

        Raises:
            NotFound: The task does not exist.
            Refused: The task has not ended.
        """
        path = f"{PREFIX}/tasks/{path_segment(task)}/moved-metrics"
        request = ApiRequest("GET", path, response_type=MovedMetricsResponse)
        timeout = limits.FANOUT_TIMEOUT + limits.MOVED_METRICS_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
        response: MovedMetricsResponse = await self._transport.call(request, attempt_timeout=timeout, timeout=timeout)
        return response.moved_metrics

    async def cancel(self, task: str, *, reason: str = "") -> TaskView:
        """Cancel a task and begin to revert its faults (see `confirm_reverts`). Return the task."""
        return await self._post(f"/tasks/{path_segment(task)}/cancel", TaskView, CancelBody(reason))

    async def pause(self, task: str) -> TaskView:
        """Pause a task, and return it. Its faults are reverted and stay inactive until the task is resumed."""
        return await self._post(f"/tasks/{path_segment(task)}/pause", TaskView)

    async def confirm_reverts(self, task: str | None = None, *, peer: str | None = None) -> RevertConfirmation:
        """Wait a few seconds for the nodes to confirm that faults are reverted, and return which of them have.

        Args:
            task: A task that was cancelled or paused, or has ended. The default is all faults, after a halt.
            peer: The peer that asks the nodes. The default is the first that responds.
        """
        query = {} if task is None else {"task": task, "atLeast": str(self._transport.highest_seen_index)}
        request = ApiRequest("GET", f"{PREFIX}/reverts", query, response_type=RevertConfirmation)
        attempt_timeout = limits.REVERT_CONFIRMATION_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
        peer_count = len(self._transport.peers) if peer is None else 1
        confirmation: RevertConfirmation = await self._transport.call(
            request, peer=peer, attempt_timeout=attempt_timeout, timeout=attempt_timeout * peer_count
        )
        return confirmation

    async def resume_task(self, task: str) -> TaskView:
        """Resume a paused task for its remaining time. Return the task."""
        return await self._post(f"/tasks/{path_segment(task)}/resume", TaskView)

    async def approve(self, task: str) -> TaskView:
        """Approve a task that another user has submitted, so that it can start. Return the task."""
        return await self._post(f"/tasks/{path_segment(task)}/approve", TaskView)

    async def wait(
        self, task: str, *, timeout: float | None = None, on_update: Callable[[TaskView], None] | None = None
    ) -> TaskView:
        """Wait until a task has ended, and return it.

        Args:
            on_update: Called with the whole task whenever it may have changed.

        Raises:
            TimeoutError: The task is still running after `timeout` seconds. It is not cancelled.
        """
        changed = asyncio.Event()
        async with asyncio.timeout(timeout):
            view = await self._task_with_retries(task)
            listener = asyncio.create_task(self._signal_changes(task, str(view.index), changed))
            try:
                while True:
                    if on_update:
                        on_update(view)
                    if _has_ended(view):
                        break
                    await _wait_for_change(changed, listener)
                    changed.clear()
                    view = await self._task_with_retries(task)
            finally:
                listener.cancel()
                # A stuck stream must not delay Ctrl-C.
                await asyncio.wait([listener], timeout=FINAL_EVENTS_TIMEOUT_SECONDS)
        return view

    async def _signal_changes(self, task: str, after: str, changed: asyncio.Event) -> None:
        """Set `changed` at every event of the task, until the task has ended."""
        async with aclosing(self.watch(task, after=after)) as events:
            async for _ in events:
                changed.set()

    async def watch(self, task: str, *, after: str | None = None) -> AsyncGenerator[Json]:
        """Yield the events of a task until it has ended.

        An event of type `gap` means that some events were lost. Call `self.task()` to get the current state.

        Args:
            after: The event id or Raft index after which to start. By default, only future events are yielded.
        """
        view = await self._task_with_retries(task)
        if after is None:
            after = str(view.index)
        has_ended = _has_ended(view)
        after_index, _, _ = after.partition("-")  # An event id starts with its Raft index.
        if has_ended and int(after_index) >= view.index:
            return
        async with aclosing(self.events(task=task, after=after)) as events:
            while True:
                # If the task has already ended, its last event may precede `after`. No event would arrive then, so the
                # wait needs a timeout.
                try:
                    async with asyncio.timeout(FINAL_EVENTS_TIMEOUT_SECONDS if has_ended else None):
                        event = await anext(events)
                except TimeoutError:
                    return
                yield event
                if event["type"] == "gap" and _has_ended(await self._task_with_retries(task)):
                    return
                if event["type"] == "taskStatus" and event["data"].get("to") in FINAL_TASK_STATUSES:
                    return

    async def events(self, *, task: str | None = None, after: str | None = None) -> AsyncGenerator[Json]:
        """Yield the events of the cluster, or of one task, indefinitely.

        If the stream breaks, it resumes at another peer.

        Raises:
            Unreachable: No peer responded within the client's timeout.
        """
        async with aclosing(self.messages(task=task, after=after)) as messages:
            async for message in messages:
                if message.event:
                    yield json.loads(message.data)

    async def messages(self, *, task: str | None = None, after: str | None = None) -> AsyncGenerator[ServerSentEvent]:
        """Yield the same stream as `events`, as undecoded server-sent events.

        A message without an event type is a heartbeat, which carries only the current position of the stream.
        """
        loop = asyncio.get_running_loop()
        last_id = after
        broken_since = None
        errors_by_peer: dict[str, str] = {}
        while True:
            peer = self._transport.preferred_peer
            try:
                async with aclosing(self._transport.stream(task, last_id)) as messages:
                    async for message in messages:
                        broken_since = None
                        errors_by_peer.clear()
                        last_id = message.id or last_id
                        if message.event:
                            self._transport.record_event_id(last_id)
                        yield message
            except (NotSentError, ResponseLostError, Busy) as error:
                broken_since = loop.time() if broken_since is None else broken_since
                errors_by_peer[peer] = str(error)
                have_all_peers_failed = len(errors_by_peer) >= len(self._transport.peers)
                if have_all_peers_failed and loop.time() - broken_since > self._transport.timeout:
                    reasons = "; ".join(errors_by_peer.values())
                    raise Unreachable(f"the event stream broke and no peer responded: {reasons}") from error
            self._transport.fail_over_from(peer)
            await asyncio.sleep(RETRY_DELAY_SECONDS)

    async def _task_with_retries(self, task: str) -> TaskView:
        """Return a task, retrying while no peer responds, so that a wait survives a short outage."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._transport.timeout
        while True:
            try:
                return await self.task(task)
            except Unreachable:
                if loop.time() + RETRY_DELAY_SECONDS >= deadline:
                    raise
            await asyncio.sleep(RETRY_DELAY_SECONDS)


def new_task_id(document: Mapping[str, Any]) -> str:
    """Return a new task id, made of the document's name and 32 random bits."""
    metadata = document.get("metadata")
    return random_id(metadata.get("name") if isinstance(metadata, Mapping) else None)


async def _wait_for_change(changed: asyncio.Event, listener: asyncio.Task[None]) -> None:
    """Wait until `changed` is set or the poll interval has passed. Raise the listener's error if it has failed."""
    change = asyncio.create_task(changed.wait())
    try:
        tasks_to_await: set[asyncio.Task[Any]] = {change} if listener.done() else {change, listener}
        await asyncio.wait(tasks_to_await, timeout=POLL_INTERVAL_SECONDS, return_when=asyncio.FIRST_COMPLETED)
    finally:
        change.cancel()
    if listener.done():
        listener.result()


def _has_ended(view: TaskView) -> bool:
    return view.status in FINAL_TASK_STATUSES
