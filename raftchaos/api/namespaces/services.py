"""The peer as the handler of a request sees it, if that request is limited to a namespace."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.api.interface import EventGap, EventId, PeerServices, ServiceMapping
from raftchaos.api.namespaces import reach
from raftchaos.api.namespaces.views import has_event, has_task, map_within, state_within
from raftchaos.api.scope import NamespaceScope
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.client.messages.reverts import RevertConfirmation
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import Forbidden, NotFound
from raftchaos.common.events import Event
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.node.kubernetes.workload_targets import target_workloads
from raftchaos.raft.replicated_log import ProposalResult

_SHARED_MEMBERS: Final = frozenset(
    {
        # These describe the peers, and say nothing of anybody's work.
        *("name", "cluster", "insecure", "applied_index", "status", "last_confirmed_at", "replication_lag", "health"),
        *("local_halts", "state_hash", "state_difference", "read_barrier", "unsupported_faults"),
        # The handler of the status tells a tenant only whether there are any warnings.
        *("own_warnings", "health_reports"),
        # These are given a task from `state`, or an experiment that has passed `resolve_pods`.
        *("reports", "records", "peers", "check_targets", "preview_metrics"),
    }
)
"""The members of `PeerServices` that a tenant's request may use as they are."""


class NamespaceServices:
    """Stands in for `PeerServices`. For a tenant, a member that is neither defined here nor shared is forbidden."""

    def __init__(self, services: PeerServices, scope: NamespaceScope) -> None:
        self._services = services
        self._scope = scope
        self._latest_states: tuple[ClusterState, ClusterState] | None = None  # The whole one, and its visible part.

    def __getattr__(self, name: str) -> Any:
        if self._scope.tenant is not None and name not in _SHARED_MEMBERS:
            raise self._forbidden()
        return getattr(self._services, name)

    # ---- Reads

    @property
    def state(self) -> ClusterState:
        """The part of the newest state that belongs to the namespace."""
        whole = self._services.state
        if self._latest_states is None or self._latest_states[0] is not whole:
            self._latest_states = whole, state_within(whole, self._scope)
        return self._latest_states[1]

    @property
    def service_mapper(self) -> ServiceMapping:
        """The maker of the namespace's service map."""
        return self

    async def service_map(self, seconds: int) -> ServiceMap:
        """Return which service the workloads of the namespace call during the next seconds."""
        return map_within(await self._services.service_mapper.service_map(seconds), self._scope)

    async def events(self, after: EventId | None) -> AsyncGenerator[Event | EventGap]:
        """Stream the events of the namespace."""
        async with aclosing(self._services.events(after)) as events:
            async for event in events:
                if isinstance(event, EventGap) or has_event(self._services.state, self._scope, event):
                    yield event

    def active_faults(self) -> Sequence[ActiveFault]:
        """Return the faults of the namespace that are active on this peer."""
        runs = {str(run) for run in self.state.runs}
        return [fault for fault in self._services.active_faults() if fault.run in runs]

    async def confirm_reverts(self, task: str | None, timeout: float) -> RevertConfirmation:
        """Ask the nodes whether they have reverted the faults of a task. A tenant may not ask about all faults."""
        if task is not None:
            await self._require_task(task)
        elif self._scope.tenant is not None:
            raise self._forbidden()
        return await self._services.confirm_reverts(task, timeout)

    # ---- Writes

    async def resolve_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the pods that it selects now. A tenant's is checked before any lookup."""
        return await self._services.resolve_pods(self._confined(orchestration))

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> ProposalResult:
        """Accept an experiment. That of a tenant runs with the tenant's rights, even if another user has written it."""
        return await self._services.submit(task, self._confined(orchestration))

    async def execute(self, command: commands.Command) -> ProposalResult:
        """Replicate a command. Raises `NotFound` for the work of other namespaces, or `Forbidden`."""
        match command:
            case commands.CancelTask() | commands.PauseTask() | commands.ResumeTask() | commands.ApproveTask():
                await self._require_task(command.id)
            case commands.CancelSuiteRun() | commands.RenewSuiteRun():
                await self._require_suite_run(command.id)
        if self._scope.tenant is not None:
            self._check_tenant_may(command)
        return await self._services.execute(command)

    def _check_tenant_may(self, command: commands.Command) -> None:
        """Raise `Forbidden` for a command that could cause faults outside the namespace, or is not known here."""
        state = self.state
        scope = self._scope
        match command:
            case commands.CancelTask() | commands.PauseTask() | commands.CancelSuiteRun() | commands.RenewSuiteRun():
                pass
            case commands.ResumeTask() | commands.ApproveTask():
                if command.id in state.tasks:  # A finished task stays finished.
                    reach.check_experiment(state.tasks[command.id].orchestration, scope)
            case commands.SubmitSuiteRun() if command.suite.impersonation == scope.impersonation:
                reach.check_suite(command.suite, scope)
                reach.check_services("--repaired", command.options.repaired, scope)
            case commands.StartSavedSuite() if command.name in state.suites:
                reach.check_suite(state.suites[command.name].suite, scope)
                reach.check_services("--repaired", command.options.repaired, scope)
            case commands.SuspendSuite() if command.name in state.suites:
                if not command.suspended:
                    reach.check_suite(state.suites[command.name].suite, scope)
            case commands.DeclareRepaired():
                reach.check_services("the request", [command.service], scope)
            case commands.RecordSeenServices():
                reach.check_services("the watch", (service.name for service in command.services), scope)
            case _:
                raise self._forbidden()

    def _confined(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        scope = self._scope
        if experiment.services and not experiment.targets_pods:
            # The usual search covers all nodes: it may find a namesake elsewhere, and its errors name what runs there.
            experiment = target_workloads(experiment, {name: scope.full_name(name) for name in experiment.services})
        if scope.tenant is None:
            return experiment
        reach.check_experiment(experiment, scope)
        return replace(experiment, impersonation=scope.impersonation)

    async def _require_task(self, task: str) -> None:
        if not has_task(self._services.state, self._scope, task):
            await self._services.read_barrier()  # It may just have been submitted through another peer.
            if not has_task(self._services.state, self._scope, task):
                raise NotFound(f"the namespace {self._scope.namespace} has no task {task!r}")

    async def _require_suite_run(self, run: str) -> None:
        if self.state.find_suite_run(run) is None:
            await self._services.read_barrier()
            if self.state.find_suite_run(run) is None:
                raise NotFound(f"the namespace {self._scope.namespace} has no suite run {run!r}")

    def _forbidden(self) -> Forbidden:
        return Forbidden(
            f"this request concerns the whole cluster, but your rights end at the namespace {self._scope.namespace}",
            hint="ask the cluster's admin",
        )
