"""What the node that receives an experiment does with it: find its targets, try it out on them, and submit it."""

import asyncio
from typing import Final

from raftchaos.cluster.admission.admission import admit
from raftchaos.cluster.state.dedup import submission_request_id
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state_machine.apply.tasks import existing_task_result
from raftchaos.cluster.state_machine.commands import SubmitTask
from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.runtime.interface import DryRunDetails
from raftchaos.node.agent.capability_check import CapabilityChecker
from raftchaos.node.context import PeerContext
from raftchaos.node.kubernetes.pod_lookup import resolve_pods
from raftchaos.node.observation.metric_preview import preview_metric_probes
from raftchaos.node.observation.probe_manager import ProbeMultiplexer
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.node.services.service_lookup import ServiceLookup
from raftchaos.node.services.watcher_placement import WatcherPlacement
from raftchaos.raft.replicated_log import ProposalResult
from raftchaos.verdicts.results.tasks import PlannedMetricProbe

_REGISTRATION_TIMEOUT_SECONDS: Final = 2.0
"""Registering a proxy takes one write. If that takes longer, the submission fails with its own, clearer error."""
_REGISTRATION_POLL_SECONDS: Final = 0.005


class Submissions:
    """The steps from a validated experiment to a task. The state machine decides whether the task is admitted."""

    def __init__(
        self,
        peer: PeerContext,
        *,
        service_lookup: ServiceLookup,
        watcher_placement: WatcherPlacement,
        capability_checker: CapabilityChecker,
        proxies: ProxyManager,
        probes: ProbeMultiplexer,
    ) -> None:
        self._peer = peer
        self._service_lookup = service_lookup
        self._watcher_placement = watcher_placement
        self._capability_checker = capability_checker
        self._proxies = proxies
        self._probes = probes

    async def resolve_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the pods that its selectors match now, or the nodes that run its services."""
        orchestration = await self._service_lookup.resolve_nodes(orchestration)
        busy_uids = await self._service_lookup.busy_pods(orchestration)
        return await self._watcher_placement.place(await resolve_pods(orchestration, self._peer.state.nodes, busy_uids))

    async def check_targets(self, task: str, orchestration: ResolvedOrchestration) -> DryRunDetails:
        """Dry-run a task on its target nodes, and return the actions that each step would take.

        The result is empty if the task is already accepted, or if its submission will be refused anyway.

        Raises:
            Refused: If the nodes cannot run the task.
        """
        if self._is_accepted(task):
            return ()  # The dry run would conflict with the task's own running steps.
        await self._wait_until_proxies_are_registered()
        pod_nodes = [node for step in orchestration.steps for node in step.nodes]
        await self._capability_checker.wait_until_healthy(pod_nodes or orchestration.targets.names)
        admission = admit(self._peer.state, task, orchestration, int(self._peer.clock.wall() * 1000))
        # If the only problem is that nodes lack capabilities, do the dry run anyway, because it gives a detailed
        # reason.
        if admission.task is None or (admission.refusals and not admission.only_lacks_capabilities):
            return ()  # The submission itself will be refused.
        try:
            return await self._capability_checker.check(orchestration, admission.task.targets)
        # This request may be a retry of a submission that the cluster has already accepted. Catch up with the log, and
        # ignore the refusal if that is the case.
        except Refused:
            await self._peer.log.read_barrier(timeout=limits.WRITE_TIMEOUT)
            if not self._is_accepted(task):
                raise
            return ()

    async def preview_metrics(self, orchestration: ResolvedOrchestration) -> tuple[PlannedMetricProbe, ...]:
        """Run the `prometheus` probes of an experiment once, unless this node is reserved for another environment."""
        node = self._peer.state.nodes.get(self._peer.name)
        if node is None or node.environment not in ("", orchestration.environment):
            return ()
        return await preview_metric_probes(orchestration, self._peer.name, self._probes.check_once)

    async def _wait_until_proxies_are_registered(self) -> None:
        """Wait briefly until the node registry lists this node's proxies, so that a task can name a new one at once."""
        deadline = self._peer.clock.boot() + _REGISTRATION_TIMEOUT_SECONDS
        while (node := self._peer.state.nodes.get(self._peer.name)) and self._peer.clock.boot() < deadline:
            if set(node.proxies).issuperset(self._proxies.names()):
                return
            await asyncio.sleep(_REGISTRATION_POLL_SECONDS)

    def _is_accepted(self, task: str) -> bool:
        return task in self._peer.state.tasks or task in self._peer.state.finished_tasks

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> ProposalResult:
        """Submit a task. Repeating the same submission has no further effect."""
        outcome = await self._peer.write(SubmitTask(task, orchestration), submission_request_id(task))
        # A concurrent submission with the same task ID shares this request ID, so `outcome` may belong to that other
        # submission. Check that the stored task matches this experiment.
        existing_result = existing_task_result(self._peer.state, task, orchestration)
        raise_for_result(existing_result or outcome.result)
        return outcome
