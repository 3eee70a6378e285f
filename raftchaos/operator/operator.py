"""The operator's reconciliation loop, which repeatedly performs the next action that each resource needs.

"The cluster" means the raftchaos peers, which run a ChaosOrchestration resource as a task or a schedule. A failed
action is retried because the resource still calls for it. The loop keeps no state that it cannot rebuild from the
resources, so the operator may be killed at any moment.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import to_builtins

from raftchaos import limits
from raftchaos.client import Client
from raftchaos.clock import Clock
from raftchaos.errors import (
    ApiServerFailed,
    Busy,
    Conflict,
    InvalidDocument,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    Unreachable,
    UsageError,
)
from raftchaos.model.api.tasks import TaskRow
from raftchaos.model.statuses import FINAL, TaskStatus, Verdict
from raftchaos.operator.bounds import Bounds
from raftchaos.operator.deciding import FINALIZER, PAUSED, START_WITHIN, TRACE, Action, Resource, next_action
from raftchaos.operator.documents import document, submission, why_refused
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.rights import Rights
from raftchaos.operator.schedules import SCHEDULE_POLL_SECONDS, Schedules
from raftchaos.operator.status import Phase, Status, written
from raftchaos.operator.troubles import Troubles
from raftchaos.operator.watching import Experiments

_LOOK: Final = 1.0  # The loop polls only while some resource needs an action.
_AFTER_FAILURE: Final = 3.0
_AT_ONCE: Final = 16
_CHANGED: Final = 409
_GONE: Final = 404

_NO_CLUSTER: Final = frozenset({Action.REJECT_COPY, Action.REJECT_OLD, Action.RELEASE})
"""The actions that do not need the cluster."""
_BAD: Final = frozenset(
    {Phase.REFUSED, Phase.NOT_STARTED, Phase.LOST, Phase.FAILED, Phase.ABORTED, Phase.REVERT_FAILED}
)

_PASSING: Final = (Unreachable, NoQuorum, OutcomeUnknown, Busy)
_NO_ANSWER: Final = "no cluster with a quorum responds"

log = logging.getLogger(__name__)


class Operator:
    """Submits experiments from Kubernetes to the cluster, and mirrors their progress back into their status.

    It acts only while `is_leader` returns true.
    """

    def __init__(
        self,
        server: ApiServer,
        client: Client,
        clock: Clock,
        informer: Experiments,
        metrics: OperatorMetrics,
        *,
        is_leader: Callable[[], bool] = lambda: True,
        policy: Bounds | None = None,
        authorizer: Rights | None = None,
    ) -> None:
        self._server = server
        self._client = client
        self._clock = clock
        self._experiments = informer
        self._metrics = metrics
        self._leads = is_leader
        self._bounds = policy or Bounds()
        self._rights = authorizer or Rights(server, self._bounds.protected)
        self._schedules = Schedules(server, client, self._bounds, self._rights)
        self._left_until: dict[tuple[str, str], float] = {}
        """The time until which a resource is skipped, by its version. Any change to the resource thus ends the delay.
        """
        self._troubles = Troubles()
        self._trouble_of = Troubles()
        self._silence = ""
        """The reason why the cluster is unavailable."""
        self._gate = asyncio.Semaphore(_AT_ONCE)

    async def run(self) -> None:
        """Reconcile the resources until this task is canceled."""
        while True:
            self._experiments.changed.clear()
            if not self._leads() or await self._look():
                await asyncio.sleep(_LOOK)
            else:
                await self._experiments.changed.wait()

    async def _look(self) -> bool:
        """Perform the next action of every resource that is not deferred. Return whether any resource needs one."""
        now = self._clock.wall()
        resources = self._experiments.all
        pending = [
            (resource, action) for resource in resources if (action := next_action(resource, now)) is not Action.NOTHING
        ]
        self._trouble_of.keep({resource.uid for resource in resources})
        self._left_until = {version: until for version, until in self._left_until.items() if until > now}
        ready = [(resource, action) for resource, action in pending if resource.version not in self._left_until]
        tasks: Mapping[str, TaskRow] | None = None
        if any(action not in _NO_CLUSTER for _, action in ready):
            try:
                tasks = await self._unfinished()
                self._troubles.tell("cluster", "")
            except RaftchaosError as error:
                self._troubles.tell("cluster", str(error))
                self._metrics.failed(error.spec.code)
                self._silence = _NO_ANSWER if isinstance(error, _PASSING) else str(error)
        async with asyncio.TaskGroup() as group:
            for resource, action in ready:
                group.create_task(self._attempt(resource, action, tasks))
        return bool(pending)

    async def _unfinished(self) -> dict[str, TaskRow]:
        """Return all unfinished tasks by ID.

        Raises:
            RaftchaosError: The cluster has no quorum, so it could neither start nor cancel a task.
        """
        await self._client.status(strong=True)
        tasks: dict[str, TaskRow] = {}
        cursor = ""
        while True:
            page = await self._client.tasks(limit=limits.PAGE, after=cursor)
            unfinished_in_page = {row.id: row for row in page.tasks if row.status not in FINAL}
            tasks |= unfinished_in_page
            cursor = page.next
            if not cursor or len(unfinished_in_page) < len(page.tasks):
                return tasks

    async def _attempt(self, resource: Resource, action: Action, tasks: Mapping[str, TaskRow] | None) -> None:
        """Perform one action, and defer the resource if it fails. `tasks` is None if the cluster is unavailable."""
        async with self._gate:
            started_at = self._clock.boot()
            try:
                if action in _NO_CLUSTER:
                    await self._without_cluster(resource, action)
                elif tasks is None:
                    await self._wait(resource)
                elif action is Action.KEEP:
                    await self._keep(resource)
                elif action is Action.DROP:
                    if await self._schedules.drop(resource, tasks):
                        await self._release(resource)
                else:
                    await self._with_cluster(resource, action, tasks.get(resource.task))
                self._trouble_of.tell(resource.uid, "")
            except RaftchaosError as error:
                if isinstance(error, ApiServerFailed) and error.status in (_CHANGED, _GONE):
                    return  # The resource was changed or deleted meanwhile, which the watch will report.
                self._metrics.failed(error.spec.code)
                if self._trouble_of.tell(resource.uid, f"{resource.label}: {error}"):
                    await self._say(resource, "Retrying", str(error), warning=True)
                self._left_until[resource.version] = self._clock.wall() + _AFTER_FAILURE
            finally:
                self._metrics.tried(self._clock.boot() - started_at)

    async def _without_cluster(self, resource: Resource, action: Action) -> None:
        if action is Action.RELEASE:
            await self._release(resource)
        elif action is Action.REJECT_COPY:
            annotation = f"the annotation {TRACE} of one that ran before"
            await self._not_started(resource, f"it has {annotation}, as from a backup; to run it, create it without")
        else:
            await self._not_started(
                resource, f"it was found more than {START_WITHIN / 60:g} minutes after it was created"
            )

    async def _wait(self, resource: Resource) -> None:
        """Report in the status that the cluster is down. No finalizer is added, so new resources stay deletable."""
        status = resource.status
        phase = status.phase or Phase.WAITING
        message = self._silence
        if resource.metadata.get("deletionTimestamp"):
            patch_command = (
                f"kubectl -n {resource.metadata['namespace']} patch chaos {resource.metadata['name']} --type=merge -p"
            )
            message += f"""; if its peers are gone for good: {patch_command} '{{"metadata":{{"finalizers":null}}}}'"""
        if (phase, message) != (status.phase, status.message):
            await self._write(resource, status.changed(self._clock.wall(), phase=phase, message=message))

    async def _with_cluster(self, resource: Resource, action: Action, task: TaskRow | None) -> None:
        # The resource is new, or `kubectl replace` has reset it.
        if action is not Action.WITHDRAW and not resource.held:
            metadata = {"finalizers": sorted({*resource.finalizers, FINALIZER}), "annotations": {TRACE: resource.task}}
            resource = await self._patched(resource, {"metadata": metadata})
        if action is Action.CLAIM:
            await self._submit(await self._begin(resource))
        elif action is Action.SUBMIT:
            await self._submit(resource)
        elif action is Action.WITHDRAW:
            await self._withdraw(resource, task)
        else:
            await self._mirror(resource, task, past_deadline=action is Action.GIVE_UP)

    async def _keep(self, resource: Resource) -> None:
        """Update the resource's schedule. The finalizer is added first, so the schedule cannot outlive the resource."""
        if FINALIZER not in resource.finalizers:
            resource = await self._patched(
                resource, {"metadata": {"finalizers": sorted({*resource.finalizers, FINALIZER})}}
            )
        now = self._clock.wall()
        status = await self._schedules.keep(resource, now)
        old_status = resource.status
        if status != old_status:
            resource = await self._write(resource, status)
        if status.verdict and (status.task_id, status.verdict) != (old_status.task_id, old_status.verdict):
            has_failed = status.verdict is Verdict.FAILED
            await self._say(
                resource, status.verdict.capitalize(), f"task {status.task_id}: {status.verdict}", warning=has_failed
            )
        self._left_until[resource.version] = now + SCHEDULE_POLL_SECONDS

    async def _begin(self, resource: Resource) -> Resource:
        """Write the task ID to the status. This must follow the finalizer and precede the submission."""
        generation = resource.metadata["generation"]
        return await self._write(
            resource, Status(phase=Phase.SUBMITTING, task_id=resource.task, observed_generation=generation)
        )

    async def _submit(self, resource: Resource) -> None:
        """Submit the experiment under the resource's task ID. The cluster never accepts the same ID twice."""
        try:
            experiment, scenarios = await submission(self._server, resource.data, self._bounds)
            impersonation = await self._rights.begin(resource.data, experiment, scenarios)
            task: TaskRow | None = await self._client.submit(
                experiment, scenarios=scenarios, task_id=resource.task, mandate=impersonation
            )
        except Conflict:  # It was accepted before its scenarios changed, or it ended long ago.
            task = None
        except (InvalidDocument, Refused, UsageError) as error:
            now = self._clock.wall()
            is_frozen = isinstance(error, Refused) and await self._is_frozen(now)
            phase = Phase.SUBMITTING if is_frozen else Phase.REFUSED
            status = resource.status.changed(now, phase=phase, message=why_refused(error))
            if status != resource.status:
                resource = await self._write(resource, status)
            self._left_until[resource.version] = now + _AFTER_FAILURE
            return
        await self._mirror(resource, task)

    async def _is_frozen(self, now: float) -> bool:
        """Return whether a freeze forbids experiments now. A resource waits for its end until the start deadline."""
        return any(freeze.from_ms <= now * 1000 < freeze.to_ms for freeze in await self._client.freezes())

    async def _mirror(self, resource: Resource, task: TaskRow | None, *, past_deadline: bool = False) -> None:
        """Copy the state of the resource's task into its status.

        Args:
            task: The task, or None if it must be fetched.
            past_deadline: The cluster may never have received the submission, and must no longer accept it.
        """
        now = self._clock.wall()
        try:
            task = task or await self._client.task(resource.task, strong=True)
        except NotFound:
            if not past_deadline:
                message = "the cluster does not know its task: it ended long ago, or the cluster was created anew"
                await self._write(resource, resource.status.changed(now, phase=Phase.LOST, message=message))
            elif await self._bar(resource):
                await self._not_started(resource, f"no cluster accepted it within {START_WITHIN / 60:g} minutes")
            return
        status = resource.status.mirroring(await self._paused(resource, task), now)
        if status != resource.status:
            await self._write(resource, status)

    async def _paused(self, resource: Resource, task: TaskRow) -> TaskRow:
        """Pause or resume the task if the annotation asks for it, and return the task's new state."""
        annotation = resource.metadata.get("annotations", {}).get(PAUSED)
        if annotation == "true" and task.status in (TaskStatus.PENDING, TaskStatus.RUNNING):
            return await self._client.pause(task.id)
        if annotation == "false" and task.status is TaskStatus.PAUSED:
            return await self._client.resume_task(task.id)
        return task

    async def _withdraw(self, resource: Resource, task: TaskRow | None) -> None:
        """Cancel the task of a deleted resource, and remove the finalizer once the task has ended."""
        if task is None or task.final is None:
            try:
                task = await self._client.cancel(resource.task, reason="its resource in Kubernetes was deleted")
            except NotFound:
                if await self._bar(resource):
                    await self._release(resource)
                return
            except Conflict:  # The task ended so long ago that the cluster remembers only its ID.
                await self._release(resource)
                return
        if task.status not in FINAL:
            await self._mirror(resource, task)
            return
        revert_failed = task.status is TaskStatus.REVERT_FAILED
        message = (
            "some of its faults could not be reverted: see `raftchaos fault list`"
            if revert_failed
            else "its faults are reverted"
        )
        phase = Phase.REVERT_FAILED if revert_failed else Phase.CANCELLED
        await self._say(resource, phase, f"task {resource.task}: {message}", warning=revert_failed)
        await self._release(resource)

    async def _bar(self, resource: Resource) -> bool:
        """Submit a task that does nothing under the resource's ID, so that a delayed submission is rejected.

        Returns:
            False if the real submission has arrived in the meantime.
        """
        step = {"name": "nothing", "scenario": "connection_refused"}
        no_targets = {"selector": {FINALIZER: "nobody"}, "onNoTargets": "skip"}
        spec = {"description": "withdrawn before it began", "targetNodes": no_targets, "steps": [step]}
        try:
            await self._client.submit(
                document("ChaosOrchestration", {**resource.data, "spec": spec}), task_id=resource.task
            )
        except Conflict:
            return False
        except Refused:  # A halted cluster also refuses the real submission.
            return True
        return True

    async def _not_started(self, resource: Resource, reason: str) -> None:
        message = f"{reason}; `kubectl replace --force -f FILE` starts it anew"
        await self._write(resource, Status().changed(self._clock.wall(), phase=Phase.NOT_STARTED, message=message))

    async def _release(self, resource: Resource) -> None:
        await self._patched(
            resource, {"metadata": {"finalizers": [name for name in resource.finalizers if name != FINALIZER]}}
        )

    async def _write(self, resource: Resource, status: Status) -> Resource:
        """Write the status, emit an event if the phase has changed, and return the updated resource."""
        updated = await self._patched(resource, {"status": to_builtins(status)}, status=True)
        if status.phase is not None and status.phase is not resource.status.phase:
            verdict = f"verdict {status.verdict}" if status.verdict else ""
            message = ": ".join(part for part in (verdict, status.message) if part)
            await self._say(resource, status.phase, message or f"task {resource.task}", warning=status.phase in _BAD)
        return updated

    async def _say(self, resource: Resource, reason: str, message: str, *, warning: bool) -> None:
        """Log a message and create a Kubernetes Event. Events are informational, so a failure is only logged."""
        log.info("%s: %s: %s", resource.label, reason, message)
        try:
            now = written(self._clock.wall())
            await self._server.tell(resource.data, reason, message, warning=warning, now=now)
        except ApiServerFailed as error:
            log.warning("%s: could not record an event: %s", resource.label, error)

    async def _patched(self, resource: Resource, patch: dict[str, Any], *, status: bool = False) -> Resource:
        """Patch a resource, and put the updated version into the informer's cache."""
        updated = Resource(await self._server.patch(resource.data, patch, status=status))
        self._experiments.put(updated)
        return updated
