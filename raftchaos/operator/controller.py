"""The operator's reconciliation loop, which repeatedly performs the next action that each resource needs.

"The cluster" means the raftchaos peers, not Kubernetes. The cluster runs a ChaosOrchestration resource as a task or a
schedule. A task must be submitted before the resource's *start deadline*, which is `START_DEADLINE_SECONDS` after the
resource was created.

If an action fails, the resource stays unchanged, so a later pass chooses the same action again. The loop can rebuild
all its state from the resources, so it is safe to kill the operator at any moment.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import to_builtins

from raftchaos.client.api_client import Client
from raftchaos.common import limits
from raftchaos.common.errors import (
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
from raftchaos.common.system.clock import Clock
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, TaskStatus
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.documents import format_refusal, prepare_submission, to_document
from raftchaos.operator.informer import Informer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import (
    FINALIZER,
    PAUSED_ANNOTATION,
    START_DEADLINE_SECONDS,
    TASK_ANNOTATION,
    ExperimentResource,
    ReconcileAction,
    next_action,
)
from raftchaos.operator.resource import CustomResource
from raftchaos.operator.schedules import SCHEDULE_POLL_SECONDS, ScheduleReconciler
from raftchaos.operator.status import ResourcePhase, ResourceStatus, format_timestamp
from raftchaos.verdicts.results.tasks import TaskRow
from raftchaos.verdicts.wording.unconfirmed_text import summarize_reverts

_POLL_INTERVAL_SECONDS: Final = 1.0  # The loop polls only while some resource needs an action.
_RETRY_DELAY_SECONDS: Final = 3.0
_MAX_CONCURRENT_RECONCILIATIONS: Final = 16
_HTTP_CONFLICT: Final = 409
_HTTP_NOT_FOUND: Final = 404

_OFFLINE_ACTIONS: Final = frozenset(
    {ReconcileAction.REJECT_COPY, ReconcileAction.REJECT_OLD, ReconcileAction.REMOVE_FINALIZER}
)
"""The actions that do not need the cluster."""
_WARNING_PHASES: Final = frozenset(
    {
        ResourcePhase.REFUSED,
        ResourcePhase.NOT_STARTED,
        ResourcePhase.LOST,
        ResourcePhase.FAILED,
        ResourcePhase.ABORTED,
        ResourcePhase.REVERT_FAILED,
    }
)

_TRANSIENT_ERRORS: Final = (Unreachable, NoQuorum, OutcomeUnknown, Busy)
_NO_QUORUM_MESSAGE: Final = "the raftchaos cluster is unreachable or has no quorum"

log = logging.getLogger(__name__)


def describe_outage(error: RaftchaosError) -> str:
    """Return the message for the status of a resource that waits because the cluster has failed with an error."""
    return _NO_QUORUM_MESSAGE if isinstance(error, _TRANSIENT_ERRORS) else str(error)


async def emit_event(
    server: ApiServerClient, resource: CustomResource, reason: str, message: str, *, warning: bool, now: float
) -> None:
    """Log a message and create a Kubernetes Event. Events are informational, so a failure is only logged."""
    log.info("%s: %s: %s", resource.display_name, reason, message)
    try:
        await server.create_event(resource.manifest, reason, message, warning=warning, now=format_timestamp(now))
    except ApiServerFailed as error:
        log.warning("%s: could not record an event: %s", resource.display_name, error)


async def list_unfinished_tasks(client: Client) -> dict[str, TaskRow]:
    """Return all unfinished tasks by ID.

    Raises:
        RaftchaosError: The cluster has no quorum, so it could neither start nor cancel a task.
    """
    await client.status(strong=True, other_nodes=False)  # A strong read raises if there is no quorum.
    tasks: dict[str, TaskRow] = {}
    cursor = ""
    while True:
        page = await client.tasks(limit=limits.MAX_PAGE_SIZE, after=cursor)
        unfinished_in_page = {row.id: row for row in page.tasks if row.status not in FINAL_TASK_STATUSES}
        tasks |= unfinished_in_page
        cursor = page.next
        # Unfinished tasks are listed first, so a finished one marks the end.
        if not cursor or len(unfinished_in_page) < len(page.tasks):
            return tasks


class ExperimentController:
    """Submits experiments from Kubernetes to the cluster, and copies their progress into each resource's status.

    The controller acts only while `is_leader` returns true.
    """

    def __init__(
        self,
        server: ApiServerClient,
        client: Client,
        clock: Clock,
        informer: Informer[ExperimentResource],
        metrics: OperatorMetrics,
        *,
        is_leader: Callable[[], bool] = lambda: True,
        policy: OperatorPolicy | None = None,
        authorizer: ExperimentAuthorizer | None = None,
    ) -> None:
        self._server = server
        self._client = client
        self._clock = clock
        self._informer = informer
        self._metrics = metrics
        self._is_leader = is_leader
        self._policy = policy or OperatorPolicy()
        self._authorizer = authorizer or ExperimentAuthorizer(server, self._policy.protected_namespaces)
        self._schedules = ScheduleReconciler(server, client, self._policy, self._authorizer)
        self._deferred_until: dict[tuple[str, str], float] = {}
        """The Unix time until which each resource is skipped.

        The key is the resource's UID and resource version, so any change to the resource ends the delay.
        """
        self._cluster_errors = DeduplicatingErrorLog()
        self._resource_errors = DeduplicatingErrorLog()
        self._outage_message = ""
        """The reason why the cluster is unavailable."""
        self._concurrency_limit = asyncio.Semaphore(_MAX_CONCURRENT_RECONCILIATIONS)

    async def run(self) -> None:
        """Reconcile the resources until this coroutine is cancelled."""
        while True:
            self._informer.changed.clear()
            if not self._is_leader() or await self._reconcile_all():
                await asyncio.sleep(_POLL_INTERVAL_SECONDS)
            else:
                await self._informer.changed.wait()

    async def _reconcile_all(self) -> bool:
        """Perform the next action of every resource that is not deferred.

        Returns:
            Whether any resource, deferred or not, needed an action.
        """
        now = self._clock.wall()
        resources = self._informer.resources
        pending_actions = [
            (resource, action)
            for resource in resources
            if (action := next_action(resource, now)) is not ReconcileAction.NOTHING
        ]
        self._resource_errors.retain_only({resource.uid for resource in resources})
        self._deferred_until = {
            version: deferred_until for version, deferred_until in self._deferred_until.items() if deferred_until > now
        }
        due_actions = [
            (resource, action) for resource, action in pending_actions if resource.version not in self._deferred_until
        ]
        tasks: Mapping[str, TaskRow] | None = None
        if any(action not in _OFFLINE_ACTIONS for _, action in due_actions):
            try:
                tasks = await list_unfinished_tasks(self._client)
                # An empty message clears the previous error.
                self._cluster_errors.report("cluster", "")
            except RaftchaosError as error:
                self._cluster_errors.report("cluster", str(error))
                self._metrics.record_error(error.spec.code)
                self._outage_message = describe_outage(error)
        async with asyncio.TaskGroup() as group:
            for resource, action in due_actions:
                group.create_task(self._reconcile(resource, action, tasks))
        return bool(pending_actions)

    async def _reconcile(
        self, resource: ExperimentResource, action: ReconcileAction, tasks: Mapping[str, TaskRow] | None
    ) -> None:
        """Perform one action. If it fails, defer the resource so that the action is retried later.

        `tasks` holds the unfinished tasks by ID, or is None if the cluster is unavailable.
        """
        async with self._concurrency_limit:
            started_at = self._clock.boot()
            try:
                if action in _OFFLINE_ACTIONS:
                    await self._perform_offline_action(resource, action)
                elif tasks is None:
                    await self._report_outage(resource)
                elif action is ReconcileAction.SYNC_SCHEDULE:
                    await self._sync_schedule(resource)
                elif action is ReconcileAction.DELETE_SCHEDULE:
                    if await self._schedules.delete(resource, tasks):
                        await self._remove_finalizer(resource)
                else:
                    await self._perform_task_action(resource, action, tasks.get(resource.task_id))
                self._resource_errors.report(resource.uid, "")
            except RaftchaosError as error:
                if isinstance(error, ApiServerFailed) and error.status in (_HTTP_CONFLICT, _HTTP_NOT_FOUND):
                    return  # The resource was changed or deleted meanwhile. The informer will report that.
                self._metrics.record_error(error.spec.code)
                if self._resource_errors.report(resource.uid, f"{resource.display_name}: {error}"):
                    await self._emit_event(resource, "Retrying", str(error), warning=True)
                self._deferred_until[resource.version] = self._clock.wall() + _RETRY_DELAY_SECONDS
            finally:
                self._metrics.record_reconciliation(self._clock.boot() - started_at)

    async def _perform_offline_action(self, resource: ExperimentResource, action: ReconcileAction) -> None:
        if action is ReconcileAction.REMOVE_FINALIZER:
            await self._remove_finalizer(resource)
        elif action is ReconcileAction.REJECT_COPY:
            evidence = f"the annotation {TASK_ANNOTATION} of an experiment that ran before"
            await self._mark_not_started(
                resource,
                f"the resource has {evidence}, probably from a backup; to run it, create it without that annotation",
            )
        else:
            await self._mark_not_started(
                resource,
                f"the operator first saw the resource more than {START_DEADLINE_SECONDS / 60:g} minutes after "
                "it was created",
            )

    async def _report_outage(self, resource: ExperimentResource) -> None:
        """Report in the resource's status that the cluster is unavailable.

        A new resource does not get a finalizer during the outage, so users can still delete it.
        """
        status = resource.status
        phase = status.phase or ResourcePhase.WAITING
        message = self._outage_message
        if resource.metadata.get("deletionTimestamp"):
            patch_command = (
                f"kubectl -n {resource.metadata['namespace']} patch chaos {resource.metadata['name']} --type=merge -p"
            )
            message += (
                f"""; if the peers are permanently gone, run: {patch_command} '{{"metadata":{{"finalizers":null}}}}'"""
            )
        if (phase, message) != (status.phase, status.message):
            await self._write_status(resource, status.updated(self._clock.wall(), phase=phase, message=message))

    async def _perform_task_action(
        self, resource: ExperimentResource, action: ReconcileAction, task: TaskRow | None
    ) -> None:
        # A *claimed* resource has the operator's finalizer and the task ID annotation. Add them if the resource is new,
        # or if `kubectl replace` has removed them.
        if action is not ReconcileAction.WITHDRAW and not resource.is_claimed:
            metadata = {
                "finalizers": sorted({*resource.finalizers, FINALIZER}),
                "annotations": {TASK_ANNOTATION: resource.task_id},
            }
            resource = await self._patch(resource, {"metadata": metadata})
        if action is ReconcileAction.CLAIM:
            await self._submit(await self._record_task_id(resource))
        elif action is ReconcileAction.SUBMIT:
            await self._submit(resource)
        elif action is ReconcileAction.WITHDRAW:
            await self._withdraw(resource, task)
        else:
            await self._mirror_task(resource, task, past_deadline=action is ReconcileAction.GIVE_UP)

    async def _sync_schedule(self, resource: ExperimentResource) -> None:
        """Update the resource's schedule. The finalizer is added first, so the schedule cannot outlive the resource."""
        if FINALIZER not in resource.finalizers:
            resource = await self._patch(
                resource, {"metadata": {"finalizers": sorted({*resource.finalizers, FINALIZER})}}
            )
        now = self._clock.wall()
        status = await self._schedules.sync(resource, now)
        old_status = resource.status
        if status != old_status:
            resource = await self._write_status(resource, status)
        if status.verdict and (status.task_id, status.verdict) != (old_status.task_id, old_status.verdict):
            has_failed = status.verdict is Verdict.FAILED
            await self._emit_event(
                resource, status.verdict.capitalize(), f"task {status.task_id}: {status.verdict}", warning=has_failed
            )
        self._deferred_until[resource.version] = now + SCHEDULE_POLL_SECONDS

    async def _record_task_id(self, resource: ExperimentResource) -> ExperimentResource:
        """Write the task ID to the status. Call this after adding the finalizer and before submitting the task."""
        generation = resource.metadata["generation"]
        return await self._write_status(
            resource,
            ResourceStatus(phase=ResourcePhase.SUBMITTING, task_id=resource.task_id, observed_generation=generation),
        )

    async def _submit(self, resource: ExperimentResource) -> None:
        """Submit the experiment under the resource's task ID. The cluster never accepts the same ID twice."""
        try:
            experiment, scenarios = await prepare_submission(self._server, resource.manifest, self._policy)
            impersonation = await self._authorizer.authorize_start(resource.manifest, experiment, scenarios)
            task: TaskRow | None = await self._client.submit(
                experiment, scenarios=scenarios, task_id=resource.task_id, impersonation=impersonation
            )
        # The ID is already used: either its task was accepted earlier with different scenarios, or it ended long ago.
        except Conflict:
            task = None
        except (InvalidDocument, Refused, UsageError) as error:
            now = self._clock.wall()
            is_temporary = isinstance(error, Refused) and (
                "overlappingTask" in error.details or await self._is_frozen(now)
            )
            phase = ResourcePhase.SUBMITTING if is_temporary else ResourcePhase.REFUSED
            status = resource.status.updated(now, phase=phase, message=format_refusal(error))
            if status != resource.status:
                resource = await self._write_status(resource, status)
            self._deferred_until[resource.version] = now + _RETRY_DELAY_SECONDS
            return
        await self._mirror_task(resource, task)

    async def _is_frozen(self, now: float) -> bool:
        """Return whether a *freeze* is in effect. A freeze is a period in which the cluster refuses experiments.

        A refusal during a freeze is not final: the submission is retried until the resource's start deadline.
        """
        return any(freeze.from_ms <= now * 1000 < freeze.to_ms for freeze in await self._client.freezes())

    async def _mirror_task(
        self, resource: ExperimentResource, task: TaskRow | None, *, past_deadline: bool = False
    ) -> None:
        """Copy the state of a task into its resource's status.

        Args:
            task: The task, or None to fetch it.
            past_deadline: Whether the start deadline has passed. If it has and the cluster does not know the task, this
                method uses up the task ID, so that the cluster rejects a submission that is still in transit.
        """
        now = self._clock.wall()
        try:
            task = task or await self._client.task(resource.task_id, strong=True)
        except NotFound:
            if not past_deadline:
                message = "the cluster does not know this task: the task ended long ago, or the cluster was recreated"
                await self._write_status(
                    resource, resource.status.updated(now, phase=ResourcePhase.LOST, message=message)
                )
            elif await self._consume_task_id(resource):
                await self._mark_not_started(
                    resource,
                    f"the cluster did not accept the experiment within {START_DEADLINE_SECONDS / 60:g} minutes",
                )
            return
        status = resource.status.with_task_state(await self._apply_pause_annotation(resource, task), now)
        if status != resource.status:
            await self._write_status(resource, status)

    async def _apply_pause_annotation(self, resource: ExperimentResource, task: TaskRow) -> TaskRow:
        """Pause or resume the task as `PAUSED_ANNOTATION` requests, and return the task's new state."""
        annotation = resource.metadata.get("annotations", {}).get(PAUSED_ANNOTATION)
        if annotation == "true" and task.status in (TaskStatus.PENDING, TaskStatus.RUNNING):
            return await self._client.pause(task.id)
        if annotation == "false" and task.status is TaskStatus.PAUSED:
            return await self._client.resume_task(task.id)
        return task

    async def _withdraw(self, resource: ExperimentResource, task: TaskRow | None) -> None:
        """Cancel the task of a deleted resource, and remove the finalizer once the task has ended."""
        if task is None or task.final_status is None:
            try:
                task = await self._client.cancel(resource.task_id, reason="its resource in Kubernetes was deleted")
            except NotFound:
                if await self._consume_task_id(resource):
                    await self._remove_finalizer(resource)
                return
            except Conflict:  # The task ended so long ago that the cluster remembers only its ID.
                await self._remove_finalizer(resource)
                return
        if task.status not in FINAL_TASK_STATUSES:
            await self._mirror_task(resource, task)
            return
        phase = ResourcePhase.REVERT_FAILED if task.status is TaskStatus.REVERT_FAILED else ResourcePhase.CANCELLED
        message = f"task {resource.task_id}: {summarize_reverts(task.unconfirmed_faults)}"
        if task.unconfirmed_faults:
            message += ": see `raftchaos fault list`"
        await self._emit_event(resource, phase, message, warning=bool(task.unconfirmed_faults))
        await self._remove_finalizer(resource)

    async def _consume_task_id(self, resource: ExperimentResource) -> bool:
        """Use up the resource's task ID by submitting a no-op task, so that a delayed real submission is rejected.

        Returns:
            True if the real submission will be rejected, or False if the cluster has already accepted it.
        """
        step = {"name": "nothing", "scenario": "connection_refused"}
        # This label selector matches no node, so the step is skipped. `FINALIZER` serves only as a label name here.
        no_targets = {"selector": {FINALIZER: "nobody"}, "onNoTargets": "skip"}
        spec = {"description": "withdrawn before it began", "targetNodes": no_targets, "steps": [step]}
        try:
            await self._client.submit(
                to_document("ChaosOrchestration", {**resource.manifest, "spec": spec}), task_id=resource.task_id
            )
        except Conflict:
            return False
        except Refused:  # The cluster is in an emergency stop, so it also refuses the real submission.
            return True
        return True

    async def _mark_not_started(self, resource: ExperimentResource, reason: str) -> None:
        message = f"{reason}; `kubectl replace --force -f FILE` starts the experiment again"
        await self._write_status(
            resource, ResourceStatus().updated(self._clock.wall(), phase=ResourcePhase.NOT_STARTED, message=message)
        )

    async def _remove_finalizer(self, resource: ExperimentResource) -> None:
        await self._patch(
            resource, {"metadata": {"finalizers": [name for name in resource.finalizers if name != FINALIZER]}}
        )

    async def _write_status(self, resource: ExperimentResource, status: ResourceStatus) -> ExperimentResource:
        """Write the status, emit an event if the phase has changed, and return the updated resource."""
        updated_resource = await self._patch(resource, {"status": to_builtins(status)}, status=True)
        if status.phase is not None and status.phase is not resource.status.phase:
            verdict = f"verdict {status.verdict}" if status.verdict else ""
            message = ": ".join(part for part in (verdict, status.message) if part)
            is_warning = status.phase in _WARNING_PHASES or status.verdict is Verdict.FAILED
            await self._emit_event(resource, status.phase, message or f"task {resource.task_id}", warning=is_warning)
        return updated_resource

    async def _emit_event(self, resource: ExperimentResource, reason: str, message: str, *, warning: bool) -> None:
        await emit_event(self._server, resource, reason, message, warning=warning, now=self._clock.wall())

    async def _patch(
        self, resource: ExperimentResource, patch: dict[str, Any], *, status: bool = False
    ) -> ExperimentResource:
        """Patch a resource, and put the updated version into the informer's cache."""
        updated_resource = ExperimentResource(
            await self._server.patch_resource(resource.manifest, patch, status=status)
        )
        self._informer.update(updated_resource)
        return updated_resource
