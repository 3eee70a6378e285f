"""If a target exits and is replaced, `ReplacementMonitor` ends the run so that it can move to the new target."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.errors import NotFound, RaftchaosError
from raftchaos.faults.processes import pods
from raftchaos.faults.processes.proc import ProcessStatus, oldest_pid, read_process
from raftchaos.faults.threads import run_blocking
from raftchaos.faults.uses import Injection
from raftchaos.model.resolved import Pod, ResolvedStep
from raftchaos.model.runs import RunId

_PROCESS_TARGET_PREFIX: Final = "process:"


class TrackedTargets(NamedTuple):
    """The targets of a run that moves on to their replacements when they exit."""

    step: ResolvedStep
    targets: frozenset[str]
    pods: Sequence[Pod]
    """The targeted pods."""
    processes: Sequence[ProcessStatus | None]
    """The processes whose exit means that a target has ended. None stands for one that has already exited."""

    def any_exited(self) -> bool:
        """Return whether any target has exited."""
        return any(tracked is None or not tracked.is_still_running() for tracked in self.processes)

    def any_pod_left_node(self) -> bool:
        """Return whether a pod has left this node, in which case the leader chooses its replacement."""
        return any(not pods.runs_on_this_node(pod) for pod in self.pods)


def track_targets(
    run: str, step: ResolvedStep, injections: Sequence[Injection], target_pods: Sequence[Pod]
) -> TrackedTargets | None:
    """Return the targets to track during a run, or None if the run does not move to replacements.

    A fault that terminates its targets on purpose never moves.
    """
    if (
        not step.retarget
        or any(fault.one_shot for fault in step.faults)
        or any(injection.fault.ends_targets for injection in injections)
    ):
        return None
    if RunId.parse(run).attempt > limits.MAX_RETARGETS:
        return None
    targets = frozenset(injection.target for injection in injections)
    pids = [
        int(target.removeprefix(_PROCESS_TARGET_PREFIX))
        for target in targets
        if target.startswith(_PROCESS_TARGET_PREFIX)
    ]
    for pod in target_pods:
        with contextlib.suppress(NotFound):
            pids.append(oldest_pid(pods.pod_pids(pod)))
    return TrackedTargets(step, targets, target_pods, [read_process(pid) for pid in pids])


class ReplacementMonitor:
    """Detects that the targets of active runs have been replaced."""

    def __init__(
        self, resolve: Callable[[ResolvedStep], Awaitable[tuple[str, ...]]], end_run: Callable[[str, str], None]
    ) -> None:
        """Create a monitor.

        Args:
            resolve: Returns the current targets of a step.
            end_run: Receives a run that has ended on this node, and the reason.
        """
        self._resolve = resolve
        self._end_run = end_run
        self.runs: dict[str, TrackedTargets] = {}

    async def watch(self, has_injections: asyncio.Event) -> None:
        """Poll for replaced targets while `has_injections` is set, until canceled. A poll may be slow."""
        while await has_injections.wait():
            await asyncio.sleep(limits.FAULT_MONITOR_INTERVAL)
            for run, targets in list(self.runs.items()):
                # A revert may have begun during the check.
                if await self._was_replaced(targets) and run in self.runs:
                    self._end_run(run, reasons.REPLACED)

    async def awaits_replacement_pod(self, run: str) -> bool:
        """Return whether a run's pod has exited, so that the run moves on instead of failing with its fault."""
        targets = self.runs.get(run)
        return targets is not None and bool(targets.pods) and await run_blocking(targets.any_exited)

    async def _was_replaced(self, tracked: TrackedTargets) -> bool:
        """Return whether a target has exited and the run should move to its replacement."""
        if not await run_blocking(tracked.any_exited):
            return False
        if await run_blocking(tracked.any_pod_left_node):
            return True
        try:
            current_targets = await self._resolve(tracked.step)
        except RaftchaosError:  # There is no replacement yet.
            return False
        return bool(tracked.pods) or not tracked.targets.issuperset(current_targets)
