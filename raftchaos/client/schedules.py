"""The client's methods for schedules and freezes."""

from collections.abc import Mapping, Sequence
from typing import Any

from raftchaos.client.base import ClientBase, path_segment, random_id
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.common.identity.impersonation import Impersonation
lazy from raftchaos.client.messages.schedules import (
    FreezeBody,
    Freezes,
    FreezeView,
    Schedules,
    ScheduleView,
    TriggerBody,
)
lazy from raftchaos.verdicts.results.tasks import ScheduleBody, TaskView

# The methods import these when they are called, because `status` and `halt` need none of them and must start quickly.


class ScheduleCalls(ClientBase):
    """The methods of `Client` for schedules and freezes. They raise NotFound for an unknown schedule or freeze."""

    async def save_schedule(
        self,
        document: Mapping[str, Any],
        *,
        scenarios: Sequence[Mapping[str, Any]] = (),
        impersonation: Impersonation | None = None,
        may_replace: bool = False,
        name: str | None = None,
    ) -> ScheduleView:
        """Save the schedule that a document defines.

        Args:
            document: A parsed `ChaosOrchestration` document, which describes an experiment.
            scenarios: The parsed `ChaosScenario` documents that `document` refers to.
            impersonation: The user on whose behalf the caller saves the schedule.
            may_replace: Whether it replaces a different schedule of the same name, instead of raising Conflict.
            name: The name of the schedule, if that is not the experiment's.
        """
        body = ScheduleBody(document, list(scenarios), impersonation, may_replace=may_replace, name=name)
        return await self._post_document("/schedules", ScheduleView, body)

    async def schedules(self) -> tuple[ScheduleView, ...]:
        """Return all schedules, sorted by name."""
        return (await self._get("/schedules", Schedules, fresh=True)).schedules

    async def schedule(self, name: str, *, strong: bool = False) -> ScheduleView:
        """Return a schedule with its upcoming and recent start times. If `strong` is true, the read is linearizable."""
        return await self._get(f"/schedules/{path_segment(name)}", ScheduleView, strong=strong, fresh=True)

    async def suspend_schedule(self, name: str) -> ScheduleView:
        """Suspend a schedule, so that it starts no tasks."""
        return await self._post(f"/schedules/{path_segment(name)}/suspend", ScheduleView)

    async def resume_schedule(self, name: str) -> ScheduleView:
        """Resume a schedule. Start times that it missed while suspended are skipped."""
        return await self._post(f"/schedules/{path_segment(name)}/resume", ScheduleView)

    async def trigger_schedule(self, name: str) -> TaskView:
        """Run the experiment of a schedule now, in addition to its regular times. Return the task."""
        return await self._post(f"/schedules/{path_segment(name)}/trigger", TaskView, TriggerBody(random_id(name)))

    async def remove_schedule(self, name: str) -> None:
        """Delete a schedule. Tasks that it has started continue."""
        await self._delete(f"/schedules/{path_segment(name)}", RemovalResponse)

    async def freeze(self, from_ms: int, to_ms: int, *, reason: str = "") -> tuple[FreezeView, ...]:
        """Block new tasks during a period, given in milliseconds since the epoch. Return all freezes."""
        body = FreezeBody(from_ms=from_ms, to_ms=to_ms, reason=reason, id=random_id("freeze"))
        return (await self._post("/freezes", Freezes, body)).freezes

    async def freezes(self) -> tuple[FreezeView, ...]:
        """Return the current and future freezes."""
        return (await self._get("/freezes", Freezes, fresh=True)).freezes

    async def remove_freeze(self, freeze: str) -> None:
        """Delete the freeze with the given id."""
        await self._delete(f"/freezes/{path_segment(freeze)}", RemovalResponse)
