"""Finds the Kubernetes pods that have replaced the target pods of a running task.

A task's `orchestration` is its experiment document, and a `Progress` combines a task with its runs.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state_machine.commands import ReplacePods
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import watch_state

_MIN_LOOKUP_INTERVAL_SECONDS: Final = 1.0  # Limits the rate of requests to Kubernetes.
_REPLACEMENT_TIMEOUT_SECONDS: Final = 60.0
"""How long after a task's latest run to wait for Kubernetes to restore the number of pods.

After that, the task continues with the pods that exist. If there are none, the task's next run fails for lack of pods.
"""

LOGGER = logging.getLogger(__name__)


class PodReplacementFinder:
    """Proposes new target pods for tasks that need them in order to continue. It acts only on the Raft leader."""

    def __init__(
        self,
        peer: PeerContext,
        *,
        acting: Callable[[], bool],
        resolve_pods: Callable[[ResolvedOrchestration], Awaitable[ResolvedOrchestration]],
    ) -> None:
        """Create the finder. `acting` returns whether this peer leads, and `resolve_pods` looks up target pods."""
        self._peer = peer
        self._acting = acting
        self._resolve_pods = resolve_pods
        self._wake = watch_state(peer, lambda state: state.runs)  # Only the end of a run can require a lookup.

    async def run(self) -> None:
        """Look for replacement pods until cancelled."""
        while True:
            self._wake.clear()
            # Read the Raft term now, because the leader may change during a lookup.
            term = self._peer.state.term
            waiting_progresses = self._tasks_needing_pods() if self._acting() else []
            for progress in waiting_progresses:
                await self._replace_pods(term, progress)
            if waiting_progresses:
                await asyncio.sleep(_MIN_LOOKUP_INTERVAL_SECONDS)
            else:
                await self._wake.wait()

    def _tasks_needing_pods(self) -> list[Progress]:
        state = self._peer.state
        running_tasks = [task for task in state.tasks.values() if task.status is TaskStatus.RUNNING]
        progresses = (
            Progress(task, state.runs_of(task.id) + state.redirects_of(task.id))
            for task in running_tasks
            if task.orchestration.targets_pods
        )
        waiting_progresses = (progress for progress in progresses if progress.needs_pod_lookup)
        return sorted(waiting_progresses, key=lambda progress: progress.task.id)

    async def _replace_pods(self, term: int, progress: Progress) -> None:
        """Look up a task's current pods and write them to the replicated log, unless more pods may still appear."""
        task = progress.task
        steps = progress.task.orchestration.steps
        waited_seconds = self._peer.clock.wall() - progress.pods_changed_ms / 1000
        pods_by_step = [step.pods for step in steps]
        try:
            pods_by_step = [step.pods for step in (await self._resolve_pods(task.orchestration)).steps]
        except RaftchaosError as error:
            if waited_seconds < _REPLACEMENT_TIMEOUT_SECONDS:
                return
            LOGGER.warning("found no replacement for the pods of task=%s: %s", task.id, error.message)
        upcoming_iteration = progress.for_next_runs
        steps_lacking_pods = [
            index for index, step_pods in enumerate(pods_by_step) if len(step_pods) < len(steps[index].pods)
        ]
        # Keep waiting for Kubernetes if a step that has yet to run has fewer pods than before.
        if waited_seconds < _REPLACEMENT_TIMEOUT_SECONDS and not all(
            map(upcoming_iteration.is_over, steps_lacking_pods)
        ):
            return
        try:
            await self._peer.write(ReplacePods(term, task.id, pods_by_step, progress.pods_changed_ms))
        except RaftchaosError as error:  # The next iteration or the next leader retries.
            LOGGER.warning("the pods of task=%s could not be replaced: %s", task.id, error)
