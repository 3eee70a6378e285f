"""The reconciliation loop for ChaosSuite resources.

"The cluster" means the raftchaos peers, which store each suite and run it. They have the suite of a resource only while
its current spec is accepted, so a refused change also removes the earlier suite.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from typing import Final

from msgspec import convert, to_builtins
from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.client.api_client import Client
from raftchaos.client.messages.suites import SuiteView
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.version_gate import parse_version
from raftchaos.common import limits
from raftchaos.common.errors import (
    ApiServerFailed,
    InvalidDocument,
    NotFound,
    RaftchaosError,
    Refused,
    TooLarge,
    UsageError,
)
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import Clock
from raftchaos.common.text import join_names
from raftchaos.monitoring.metrics.catalog.metric import OTHER
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.authorization import ExperimentAuthorizer
from raftchaos.operator.controller import describe_outage, emit_event
from raftchaos.operator.documents import format_refusal, to_suite_document
from raftchaos.operator.informer import Informer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import FINALIZER
from raftchaos.operator.resource import CustomResource
from raftchaos.operator.schedules import SCHEDULE_POLL_SECONDS
from raftchaos.operator.suite_status import SuiteStatus, status_of_saved
from raftchaos.operator.validation import analyze_suite

_DELETION_POLL_SECONDS: Final = 1.0
"""`kubectl delete` waits for the end of the suite's run, so that is polled more often than a schedule."""
_STALE_RESOURCE_STATUSES: Final = (404, 409)
"""The API server's responses to a patch of a resource that was deleted or changed meanwhile."""

log = logging.getLogger(__name__)


class SuiteResource(CustomResource):
    """A ChaosSuite resource as the API server returned it."""

    plural = "chaossuites"

    @cached_property
    def status(self) -> SuiteStatus:
        """The parsed `status` field."""
        return convert(self.manifest.get("status", {}), SuiteStatus)

    @property
    def suite_name(self) -> str:
        """The name of the suite in the cluster, NAMESPACE/NAME. No file can give a suite such a name."""
        return self.display_name

    @property
    def former_suite_name(self) -> str:
        """The name under which 0.5.0 has stored the suite and its runs. Saving the suite takes them over."""
        prefix_length = limits.MAX_NAME_LENGTH - len(self.uid) - 1
        return f"{self.metadata['name'][:prefix_length].rstrip('.-')}-{self.uid}"

    @property
    def is_deleted(self) -> bool:
        """Whether Kubernetes waits only for the finalizers."""
        return bool(self.metadata.get("deletionTimestamp"))

    @property
    def is_spec_observed(self) -> bool:
        """Whether the status is about the current spec."""
        return bool(self.status.observed_generation == self.metadata["generation"])

    @property
    def is_saved(self) -> bool:
        """Whether the cluster has accepted the current spec under the suite's present name."""
        return self.is_spec_observed and self.status.suite == self.suite_name

    @property
    def spec_suspends(self) -> bool:
        """Whether the spec has `schedule.suspend: true`."""
        schedule = self.manifest["spec"].get("schedule")
        return isinstance(schedule, dict) and schedule.get("suspend") is True

    @property
    def needs_action(self) -> bool:
        """Whether there is anything to save, to mirror or to delete."""
        if self.is_deleted:
            return FINALIZER in self.finalizers
        return not (self.is_spec_observed and self.status.phase == "Refused")


class SuiteController:
    """Makes the cluster's suites match their resources, while `is_leader` returns true."""

    def __init__(
        self,
        server: ApiServerClient,
        client: Client,
        clock: Clock,
        informer: Informer[SuiteResource],
        metrics: OperatorMetrics,
        *,
        is_leader: Callable[[], bool],
        policy: OperatorPolicy,
        authorizer: ExperimentAuthorizer,
    ) -> None:
        self._server = server
        self._client = client
        self._clock = clock
        self._informer = informer
        self._metrics = metrics
        self._is_leader = is_leader
        self._policy = policy
        self._authorizer = authorizer
        self._errors = DeduplicatingErrorLog()
        self._caller_name: str | None = None

    async def run(self) -> None:
        """Reconcile each resource after its changes, and all at intervals, until this coroutine is cancelled."""
        next_poll_at = 0.0
        reconciled_versions: set[tuple[str, str]] = set()
        while True:
            self._informer.changed.clear()
            resources = [resource for resource in self._informer.resources if resource.needs_action]
            self._errors.retain_only({resource.uid for resource in resources})
            is_poll = self._clock.boot() >= next_poll_at
            due = [each for each in resources if is_poll or each.is_deleted or each.version not in reconciled_versions]
            if due and self._is_leader():
                await self.reconcile(*due)
                reconciled_versions = {resource.version for resource in resources}
            if is_poll:
                next_poll_at = self._clock.boot() + SCHEDULE_POLL_SECONDS
            is_deleting = any(resource.is_deleted for resource in resources)
            with suppress(TimeoutError):
                async with asyncio.timeout(
                    _DELETION_POLL_SECONDS if is_deleting else next_poll_at - self._clock.boot()
                ):
                    await self._informer.changed.wait()

    async def reconcile(self, *resources: SuiteResource) -> None:
        """Take the next step for each resource. After a failure, the resource still calls for that step."""
        outage = None
        try:
            # Later reads see all of the cluster's writes. The status covers every suite, so it is read only once.
            await self._client.status(strong=True, other_nodes=False)
        except RaftchaosError as error:
            outage = self._note_outage(error)
        for resource in resources:
            if self._is_leader():
                await self._reconcile(resource, outage)

    async def _reconcile(self, resource: SuiteResource, outage: str | None) -> None:
        started_at = self._clock.boot()
        try:
            if await self._check_cluster(resource, outage):
                await (self._delete(resource) if resource.is_deleted else self._sync(resource))
            self._errors.report(resource.uid, "")
        except RaftchaosError as error:
            if isinstance(error, ApiServerFailed) and error.status in _STALE_RESOURCE_STATUSES:
                return  # The informer will report the change.
            self._metrics.record_error(error.spec.code)
            if self._errors.report(resource.uid, f"{resource.display_name}: {error}"):
                await self._emit_event(resource, "Retrying", str(error), warning=True)
        except Exception as error:  # One suite must not take the webhook and the other namespaces' suites with it.
            self._metrics.record_error(OTHER)
            if self._errors.report(resource.uid, f"{resource.display_name}: {error!r}"):
                log.exception("could not reconcile %s", resource.display_name)
        finally:
            self._metrics.record_reconciliation(self._clock.boot() - started_at)

    async def _check_cluster(self, resource: SuiteResource, outage: str | None) -> bool:
        """Return whether the cluster can be used, and say so in the status if not."""
        obstacle = outage
        if obstacle is None and not (resource.is_saved or resource.is_deleted):
            try:
                # A voter of an earlier release may refuse a valid suite, and a refusal is final.
                obstacle = await self._awaited_upgrade()
            except RaftchaosError as error:
                obstacle = self._note_outage(error)
        if obstacle is not None:
            await self._write_status(resource, replace(resource.status, phase="Waiting", message=obstacle))
        return obstacle is None

    def _note_outage(self, error: RaftchaosError) -> str:
        self._metrics.record_error(error.spec.code)
        return describe_outage(error)

    async def _awaited_upgrade(self) -> str | None:
        """Return a message if a live voter has an earlier release than the operator, as during `helm upgrade`."""
        voters = (node for node in await self._client.nodes() if node.voter and node.status is not NodeStatus.FAILED)
        names = [node.name for node in voters if parse_version(node.version) < parse_version(VERSION)]
        return f"waiting for the upgrade of {join_names(names)} to {VERSION}" if names else None

    async def _sync(self, resource: SuiteResource) -> None:
        """Save or remove the suite, and mirror it. The finalizer comes first, so the suite cannot outlive it."""
        if FINALIZER not in resource.finalizers:
            resource = await self._patch(resource, {"metadata": {"finalizers": [*resource.finalizers, FINALIZER]}})
        if resource.spec_suspends and not resource.is_spec_observed and resource.status.suspended_by != "Spec":
            # If the status were lost after the suite is saved, the next spec would not end this suspension.
            resource = await self._patch(
                resource, {"status": to_builtins(replace(resource.status, suspended_by="Spec"))}, status=True
            )
        generation = resource.metadata["generation"]
        try:
            suite = await self._current_suite(resource) or await self._save(resource)
        except (InvalidDocument, Refused, TooLarge, UsageError) as error:
            await self._withdraw(resource, "its resource in Kubernetes was refused")
            status = SuiteStatus(
                phase="Refused",
                message=format_refusal(error),
                observed_generation=generation,
                suspended_by=resource.status.suspended_by,
            )
        else:
            suite = await self._take_ownership(suite)
            matrix = await self._client.suite_matrix(suite.name, before_first_run=True)
            status = status_of_saved(suite, matrix, generation, spec_suspends=resource.spec_suspends)
        await self._write_status(resource, status)

    async def _current_suite(self, resource: SuiteResource) -> SuiteView | None:
        """Return the suite of the current spec, or None if the cluster has never had it, or has lost it.

        Raises:
            Refused: The user who applied the resource has lost a required right.
        """
        if not resource.is_saved:
            return None
        await self._authorizer.reauthorize(resource.manifest)
        suite = await self._find_suite(resource.suite_name)
        return None if suite is None or suite.missing_secrets else suite

    async def _find_suite(self, name: str) -> SuiteView | None:
        try:
            return await self._client.suite(name)
        except NotFound:
            return None

    async def _has_suite(self, resource: SuiteResource) -> bool:
        return bool(await self._find_suite(resource.suite_name) or await self._find_suite(resource.former_suite_name))

    async def _save(self, resource: SuiteResource) -> SuiteView:
        """Save the suite. That ends no suspension, so resume the suite if an earlier spec has suspended it."""
        namespace, name = resource.namespaced_name
        document = to_suite_document(resource.manifest, self._policy)
        analysis = await analyze_suite(namespace, self._policy, document, name)
        impersonation = await self._authorizer.authorize_suite(resource.manifest, analysis.namespaces)
        if document["spec"].get("services") is not None:
            impersonation = replace(impersonation, confinement=self._policy.confinement(analysis.namespaces))
        document["metadata"]["name"] = resource.suite_name
        suspended_by = resource.status.suspended_by
        if suspended_by == "Cluster" and not await self._has_suite(resource):
            document["spec"] = _with_suspension(document["spec"])
        suite = await self._client.save_suite(
            document, impersonation=impersonation, may_replace=True, former_name=resource.former_suite_name
        )
        if suite.schedule is not None and suspended_by == "Spec" and not resource.spec_suspends:
            return await self._client.resume_suite(suite.name)
        return suite

    async def _take_ownership(self, suite: SuiteView) -> SuiteView:
        """Make the operator the owner of an active schedule, so that revoking a token does not suspend it."""
        if suite.schedule is None or suite.schedule.suspended:
            return suite
        if self._caller_name is None:
            self._caller_name = (await self._client.session()).name
        return suite if suite.schedule.owner == self._caller_name else await self._client.resume_suite(suite.name)

    async def _delete(self, resource: SuiteResource) -> None:
        if await self._withdraw(resource, "its resource in Kubernetes was deleted"):
            finalizers = [name for name in resource.finalizers if name != FINALIZER]
            await self._patch(resource, {"metadata": {"finalizers": finalizers}})

    async def _withdraw(self, resource: SuiteResource, reason: str) -> bool:
        """Remove the suite, so that no run can start, and then cancel its runs. Return whether all have finished."""
        await remove_suite(self._client, resource)
        runs = [
            *await self._client.suite_runs(resource.suite_name),
            *await self._client.suite_runs(resource.former_suite_name),
        ]
        unfinished_runs = [run for run in runs if run.ended_ms is None]
        for run in unfinished_runs:
            await self._client.cancel_suite_run(run.id, reason=reason)
        return not unfinished_runs

    async def _write_status(self, resource: SuiteResource, status: SuiteStatus) -> None:
        """Write a status that has changed, and emit an event for a new phase and for each step of a run."""
        old_status = resource.status
        if status == old_status:
            return
        await self._patch(resource, {"status": to_builtins(status)}, status=True)
        if (phase := _phase_at_rest(status)) is not None and phase != _phase_at_rest(old_status):
            message = None if phase == "Saved" else status.message
            await self._emit_event(resource, phase, message or f"suite {status.suite}", warning=phase == "Refused")
        reported_id = old_status.last_run and old_status.last_run.id
        if (run := status.last_run) is not None and run.id != reported_id:
            result = f"{run.passed} of {run.applicable} cells pass" if run.tested else "no cell was tested"
            message = f"run {run.id}: {result}, exit code {run.exit_code}"
            await self._emit_event(resource, "RunFinished", message, warning=run.exit_code != 0)
        if status.current_run not in (None, old_status.current_run):
            await self._emit_event(resource, "RunStarted", f"run {status.current_run}", warning=False)
        if status.skipped_run is not None and status.skipped_run != old_status.skipped_run:
            await self._emit_event(resource, "RunSkipped", status.skipped_run.reason, warning=True)

    async def _emit_event(self, resource: SuiteResource, reason: str, message: str, *, warning: bool) -> None:
        await emit_event(self._server, resource, reason, message, warning=warning, now=self._clock.wall())

    async def _patch(self, resource: SuiteResource, patch: Json, *, status: bool = False) -> SuiteResource:
        updated_resource = SuiteResource(await self._server.patch_resource(resource.manifest, patch, status=status))
        self._informer.update(updated_resource)
        return updated_resource


async def remove_suite(client: Client, resource: SuiteResource) -> None:
    """Remove the suite of a resource from the cluster, if that has it. Its runs continue."""
    for name in (resource.suite_name, resource.former_suite_name):
        with suppress(NotFound):
            await client.remove_suite(name)


def _phase_at_rest(status: SuiteStatus) -> str | None:
    return "Saved" if status.phase == "Running" else status.phase


def _with_suspension(spec: Json) -> Json:
    """Return a valid spec with its schedule suspended, if it has one."""
    match spec.get("schedule"):
        case str(cron):
            return {**spec, "schedule": {"cron": cron, "suspend": True}}
        case {**fields}:
            return {**spec, "schedule": {**fields, "suspend": True}}
        case _:
            return spec
