"""Prepares the removal of raftchaos from Kubernetes, as Helm's `pre-delete` hook.

Helm deletes the pods and their rights at the same moment. A peer could then no longer revert what it has changed in
Kubernetes, and nobody would be left to remove the finalizers. So this runs first, in a pod and with rights of its own.
A broken installation must be removable too, so only a failure to remove a finalizer fails the hook.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from msgspec import to_builtins
from msgspec.structs import replace

from raftchaos.client.api_client import Client
from raftchaos.common.errors import ApiServerFailed, Conflict, NotFound, RaftchaosError
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Json
from raftchaos.common.system.clock import Clock
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.controller import list_unfinished_tasks
from raftchaos.operator.reconcile import FINALIZER, ExperimentResource
from raftchaos.operator.resource import CustomResource
from raftchaos.operator.status import ResourcePhase
from raftchaos.operator.suite_controller import SuiteResource, remove_suite

OPERATORS_PATH: Final = "/apis/apps/v1/namespaces/raftchaos/deployments/raftchaos-operator"
NODE_PEERS_PATH: Final = "/apis/apps/v1/namespaces/raftchaos-nodes/daemonsets/raftchaos-node"

_POD_EXIT_SECONDS: Final = 40.0
"""Longer than a pod's grace period. Only a pod on an unreachable node takes more."""
_WITHDRAWAL_SECONDS: Final = 45.0
_POLL_SECONDS: Final = 0.5
_HTTP_CONFLICT: Final = 409
_REASON: Final = "raftchaos was uninstalled"

log = logging.getLogger(__name__)


async def prepare_removal(server: ApiServerClient, client: Client, clock: Clock) -> None:
    """Leave no fault, no schedule of a resource, and no finalizer. Raises `ApiServerFailed` if a finalizer stays."""
    # An operator would save the schedules and add the finalizers again.
    await _delete_with_pods(server, OPERATORS_PATH)
    try:
        async with asyncio.timeout(_WITHDRAWAL_SECONDS):
            await _remove_schedules(server, client)
            await _end_all_work(client)
            await _mirror_tasks(server, client, clock)
    except (RaftchaosError, TimeoutError) as error:
        log.warning("the peers may keep schedules and tasks for the next installation: %r", error)
    # Whatever the voters have done, a peer reverts its faults when it stops.
    await _delete_with_pods(server, NODE_PEERS_PATH)
    await _release_resources(server)


async def _delete_with_pods(server: ApiServerClient, path: str) -> None:
    """Delete a workload, if it exists, and wait for some time until its pods have exited."""
    try:
        async with asyncio.timeout(_POD_EXIT_SECONDS):
            await server.request("DELETE", path, {"propagationPolicy": "Foreground"})
            while True:
                await server.get(path)
                await asyncio.sleep(_POLL_SECONDS)
    except TimeoutError:
        log.warning("some pods of %s have not exited", path)
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise


async def _remove_schedules(server: ApiServerClient, client: Client) -> None:
    """Remove what would run after a new installation, even if its resource has been deleted meanwhile."""
    for suite in await _list(server, SuiteResource):
        await remove_suite(client, suite)
    for experiment in await _list(server, ExperimentResource):
        with suppress(NotFound):
            # A suspended schedule starts nothing, and saving it again would resume it.
            if experiment.is_scheduled and not (await client.schedule(experiment.schedule_name)).suspended:
                await client.remove_schedule(experiment.schedule_name)


async def _end_all_work(client: Client) -> None:
    """Cancel all suite runs and tasks, whoever has started them, and wait until they have ended."""
    while True:
        tasks = await list_unfinished_tasks(client)
        runs = [run for run in await client.suite_runs() if run.ended_ms is None]
        if not tasks and not runs:
            return
        for run in runs:
            if run.stop_reason is None:
                await client.cancel_suite_run(run.id, reason=_REASON)
        for task in tasks.values():
            if task.final_status is None:
                with suppress(Conflict):  # The task has just ended.
                    await client.cancel(task.id, reason=_REASON)
        await asyncio.sleep(_POLL_SECONDS)


async def _mirror_tasks(server: ApiServerClient, client: Client, clock: Clock) -> None:
    """Write the end of each task to its resource, where a failed revert shows after the peers are gone."""
    for resource in await _list(server, ExperimentResource):
        status = resource.status
        if status.task_id == resource.task_id and not (status.phase or ResourcePhase.WAITING).is_final:
            with suppress(NotFound):
                ended = status.with_task_state(await client.task(resource.task_id), clock.wall())
                await _patch(server, resource, {"status": to_builtins(ended)}, status=True)


async def _release_resources(server: ApiServerClient) -> None:
    """Remove the finalizers. A resource that changes meanwhile keeps its own until the next pass."""
    for suite in await _list(server, SuiteResource):
        if suite.status.phase != "Refused":
            waiting = replace(
                suite.status, phase="Waiting", message=_REASON, next_run_time=None, current_run=None, progress=None
            )
            await _patch(server, suite, {"status": to_builtins(waiting)}, status=True)
    while True:
        resources = [*await _list(server, SuiteResource), *await _list(server, ExperimentResource)]
        held = [resource for resource in resources if FINALIZER in resource.finalizers]
        if not held:
            return
        for resource in held:
            finalizers = [name for name in resource.finalizers if name != FINALIZER]
            await _patch(server, resource, {"metadata": {"finalizers": finalizers}})
        await asyncio.sleep(_POLL_SECONDS)


async def _list[Resource: CustomResource](server: ApiServerClient, kind: type[Resource]) -> list[Resource]:
    """Return the resources of a kind in all namespaces. There are none if their definition has been deleted."""
    try:
        return list(map(kind, (await server.list(kind.plural))["items"]))
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise
        return []


async def _patch(server: ApiServerClient, resource: CustomResource, patch: Json, *, status: bool = False) -> None:
    """Patch a resource, unless it has been changed or deleted since it was listed."""
    try:
        await server.patch_resource(resource.manifest, patch, status=status)
    except ApiServerFailed as error:
        if error.status not in (HTTP_NOT_FOUND, _HTTP_CONFLICT):
            raise
