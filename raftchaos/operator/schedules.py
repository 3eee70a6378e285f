"""Reconciles the Kubernetes resources that have a schedule.

"The cluster" means the raftchaos peers, which store each schedule and start its tasks.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from raftchaos.client.api_client import Client
from raftchaos.client.messages.schedules import ScheduleView
from raftchaos.common.errors import InvalidDocument, NotFound, Refused, UsageError
from raftchaos.common.verdict import Verdict
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.documents import cell_of, format_refusal, prepare_submission
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import ExperimentResource
from raftchaos.operator.status import ResourcePhase, ResourceStatus, format_timestamp
from raftchaos.suites.judging.history import position_of
from raftchaos.verdicts.results.tasks import TaskRow

SCHEDULE_POLL_SECONDS: Final = 10.0
"""How often a schedule is polled. This is less often than for a task, because a schedule changes only when it fires."""


class ScheduleReconciler:
    """Makes the cluster's schedules match their resources."""

    def __init__(
        self,
        server: ApiServerClient,
        client: Client,
        policy: OperatorPolicy,
        authorizer: ExperimentAuthorizer | None = None,
    ) -> None:
        self._server = server
        self._client = client
        self._policy = policy
        self._authorizer = authorizer or ExperimentAuthorizer(server, policy.protected_namespaces)
        self._caller_name: str | None = None

    async def sync(self, resource: ExperimentResource, now: float) -> ResourceStatus:
        """Create, update or end a resource's schedule, and return the resource's new status.

        A schedule that the cluster has lost, for example because the cluster was recreated, is saved again.
        """
        generation = resource.metadata["generation"]
        status = resource.status
        refusal: str | None
        if resource.manifest["spec"].get("schedule") is None:
            refusal = (
                "the schedule was removed from the spec and has ended; "
                "`kubectl replace --force -f FILE` runs the experiment once"
            )
        else:
            refusal = await self._revocation_message(resource)
        if refusal:
            with suppress(NotFound):
                await self._client.remove_schedule(resource.schedule_name)
            return ResourceStatus(observed_generation=generation).updated(
                now, phase=ResourcePhase.REFUSED, message=refusal
            )
        try:
            schedule = None
            if status.phase is ResourcePhase.SCHEDULED and status.observed_generation == generation:
                schedule = await self._fetch_schedule(resource)
            if schedule is not None:
                schedule = await self._take_ownership(await self._follow_cell(resource, schedule))
            else:
                schedule = await self._save(resource)
        except (InvalidDocument, Refused, UsageError) as error:
            refusal = format_refusal(error)
            if status.phase is ResourcePhase.SCHEDULED:
                refusal += "; the existing schedule continues unchanged"
            return ResourceStatus(observed_generation=generation).updated(
                now, phase=ResourcePhase.REFUSED, message=refusal
            )
        # The status shows the latest task that has a verdict, or else the latest task. A firing's `task` is the ID of
        # the task that it started, if any. Its `outcome` is that task's verdict, or the task's status while it is
        # unfinished.
        started_firings = [firing for firing in reversed(schedule.firings) if firing.task]
        concluded_firing = next((firing for firing in started_firings if firing.outcome in set(Verdict)), None)
        reported_firing = concluded_firing or next(iter(started_firings), None)
        return status.updated(
            now,
            phase=ResourcePhase.SCHEDULED,
            message=_describe_schedule(schedule),
            observed_generation=generation,
            task_id=reported_firing.task if reported_firing else None,
            start_time=format_timestamp(reported_firing.at_ms / 1000) if reported_firing else None,
            verdict=Verdict(concluded_firing.outcome) if concluded_firing else None,
        )

    async def _save(self, resource: ExperimentResource) -> ScheduleView:
        """Save a resource's schedule. An experiment with a cell keeps its name, which is part of its identity."""
        experiment, scenarios = await prepare_submission(self._server, resource.manifest, self._policy)
        impersonation = await self._authorizer.authorize_start(resource.manifest, experiment, scenarios)
        if cell_of(resource.manifest) is None:
            experiment["metadata"]["name"] = resource.schedule_name
        return await self._client.save_schedule(
            experiment, scenarios=scenarios, impersonation=impersonation, may_replace=True, name=resource.schedule_name
        )

    async def _follow_cell(self, resource: ExperimentResource, schedule: ScheduleView) -> ScheduleView:
        """Save a schedule again if the annotations of its cell have changed, which does not raise the generation.

        A suspended schedule waits, because saving would resume it. One that could not be saved now stays as it is.
        """
        cell = cell_of(resource.manifest)
        wanted = (None, None) if cell is None else (position_of(cell), cell.acceptance)
        if not schedule.suspended and wanted != (schedule.cell, schedule.acceptance):
            with suppress(InvalidDocument, Refused, UsageError):
                return await self._save(resource)
        return schedule

    async def _take_ownership(self, schedule: ScheduleView) -> ScheduleView:
        """Make the operator the owner of an active schedule, so that revoking a token does not suspend it."""
        if schedule.suspended:
            return schedule
        if self._caller_name is None:
            self._caller_name = (await self._client.session()).name
        if schedule.saved_by == self._caller_name:
            return schedule
        return await self._client.resume_schedule(schedule.name)

    async def _revocation_message(self, resource: ExperimentResource) -> str | None:
        """Return a message if the user who applied the resource has lost a required permission, or else None."""
        try:
            await self._authorizer.reauthorize(resource.manifest)
        except Refused as error:
            return f"{format_refusal(error)}; the schedule has ended"
        return None

    async def delete(self, resource: ExperimentResource, unfinished_tasks: Mapping[str, TaskRow]) -> bool:
        """Take the next step in deleting a schedule. Call this repeatedly until it returns True.

        The steps are to suspend the schedule, to cancel its tasks, and to delete the schedule once those tasks have
        ended.

        Returns:
            Whether the schedule is gone.
        """
        schedule = await self._fetch_schedule(resource)
        if schedule is None:
            return True
        if not schedule.suspended:
            await self._client.suspend_schedule(schedule.name)
            return False  # The schedule may have started a task since `unfinished_tasks` was read.
        active_tasks = [unfinished_tasks[firing.task] for firing in schedule.firings if firing.task in unfinished_tasks]
        for task in active_tasks:
            if task.final_status is None:
                await self._client.cancel(task.id, reason="its resource in Kubernetes was deleted")
        if not active_tasks:
            await self._client.remove_schedule(schedule.name)
        return not active_tasks

    async def _fetch_schedule(self, resource: ExperimentResource) -> ScheduleView | None:
        try:
            return await self._client.schedule(resource.schedule_name, strong=True)
        except NotFound:
            return None


def _describe_schedule(schedule: ScheduleView) -> str:
    """Return a message that says when a schedule fires next. If its last firing was skipped, include the reason."""
    if schedule.upcoming_ms:
        message = f"next at {format_timestamp(schedule.upcoming_ms[0] / 1000)}"
    elif schedule.suspended:
        message = "suspended"
    else:
        message = "no more tasks are scheduled"
    if schedule.firings and schedule.firings[-1].reason:
        message += f"; the last firing was skipped: {schedule.firings[-1].reason}"
    return message
