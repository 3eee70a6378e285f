"""Resources with a schedule: the cluster of peers starts their tasks by itself, as those of `raftchaos run FILE`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from raftchaos.client import Client
from raftchaos.errors import InvalidDocument, NotFound, Refused, UsageError
from raftchaos.model.api.schedules import ScheduleView
from raftchaos.model.api.tasks import TaskRow
from raftchaos.model.statuses import Verdict
from raftchaos.operator.bounds import Bounds
from raftchaos.operator.deciding import Resource
from raftchaos.operator.documents import submission, why_refused
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.rights import Rights
from raftchaos.operator.status import Phase, Status, written

LOOK: Final = 10.0
"""Seconds between two looks at a schedule: nothing happens to it but its next time."""


class Schedules:
    """Keeps the schedules of the cluster as the resources say."""

    def __init__(self, server: ApiServer, client: Client, bounds: Bounds, rights: Rights | None = None) -> None:
        self._server, self._client, self._bounds = server, client, bounds
        self._rights = rights or Rights(server, bounds.protected)

    async def keep(self, one: Resource, now: float) -> Status:
        """Have the cluster know it as it is now; returns its status. A cluster that was created anew is told again."""
        generation, status = one.metadata["generation"], one.status
        why: str | None = "its schedule was taken away, and has ended; `kubectl replace --force -f FILE` runs it once"
        if one.data["spec"].get("schedule") is not None:
            why = await self._may_not(one)
        if why:
            with suppress(NotFound):
                await self._client.delete_schedule(one.schedule)
            return Status(observed_generation=generation).changed(now, phase=Phase.REFUSED, message=why)
        try:
            view = None
            if status.phase is Phase.SCHEDULED and status.observed_generation == generation:
                view = await self._known(one)
            if view is None:
                whole, scenarios = await submission(self._server, one.data, self._bounds)
                mandate = await self._rights.begin(one.data, whole, scenarios)
                whole["metadata"]["name"] = one.schedule
                view = await self._client.save_schedule(whole, scenarios=scenarios, mandate=mandate)
        except (InvalidDocument, Refused, UsageError) as error:
            why = why_refused(error)
            if status.phase is Phase.SCHEDULED:
                why += "; its schedule continues unchanged"
            return Status(observed_generation=generation).changed(now, phase=Phase.REFUSED, message=why)
        last = view.firings[-1] if view.firings else None
        upcoming = "suspended" if view.suspended else "it is over"
        if view.upcoming_ms:
            upcoming = f"next at {written(view.upcoming_ms[0] / 1000)}"
        left_out = f"; last time it started nothing: {last.reason}" if last is not None and last.reason else ""
        started = [firing for firing in reversed(view.firings) if firing.task]
        ended = next((firing for firing in started if firing.outcome in set(Verdict)), None)
        shown = ended or next(iter(started), None)
        return status.changed(
            now,
            phase=Phase.SCHEDULED,
            message=upcoming + left_out,
            observed_generation=generation,
            task_id=shown.task if shown else None,
            start_time=written(shown.at_ms / 1000) if shown else None,
            verdict=Verdict(ended.outcome) if ended else None,
        )

    async def _may_not(self, one: Resource) -> str | None:
        """Why its schedule has to end, since its user has lost a right; None if it may continue."""
        try:
            await self._rights.still(one.data)
        except Refused as error:
            return f"{why_refused(error)}; its schedule has ended"
        return None

    async def drop(self, one: Resource, unfinished: Mapping[str, TaskRow]) -> bool:
        """End its tasks, then forget it. Returns whether that is done."""
        view = await self._known(one)
        if view is None:
            return True
        if not view.suspended:
            await self._client.suspend_schedule(view.name)
            return False  # it may have started a task after `unfinished` was read
        going_on = [unfinished[firing.task] for firing in view.firings if firing.task in unfinished]
        for task in going_on:
            if task.final is None:
                await self._client.cancel(task.id, reason="its resource in Kubernetes was deleted")
        if not going_on:
            await self._client.delete_schedule(view.name)
        return not going_on

    async def _known(self, one: Resource) -> ScheduleView | None:
        try:
            return await self._client.schedule(one.schedule, strong=True)
        except NotFound:
            return None
