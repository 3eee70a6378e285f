"""Monitors active runs for events that end a run early.

A *one-shot* fault, such as killing a process, happens once and cannot be reverted.

There are three such events:

- A fault ends without being reverted, for example because its load-generating process is killed or its firewall rules
  are deleted. The run then fails (`find_ended_faults`).
- A target exits and is replaced. The run ends, and is started again on the new target (`ReplacementMonitor`).
- The targets that a one-shot fault terminated are serving again, which completes the run (`wait_for_recovery`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError, Refused
from raftchaos.common.runs import RunId
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Fault
from raftchaos.faults.process import pods
from raftchaos.faults.process.procfs import ProcessStatus, oldest_pid, read_process
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.runtime.error_guard import wrap_unexpected_errors
from raftchaos.faults.runtime.injection import Injection
from raftchaos.faults.spec.resolved import Pod, ResolvedStep
from raftchaos.proxy.results.effects import AWAY_MS_COUNTER

log = logging.getLogger(__name__)

_PROCESS_TARGET_PREFIX: Final = "process:"
_SURVIVAL_SECONDS: Final = 3.0
"""How long a target must keep serving to count as having survived. Until then, it may still be shutting down."""
_MIN_POLL_SECONDS = 0.1
_MAX_POLL_SECONDS = 1.0
_POLL_FRACTION = 0.1
"""The poll interval is this fraction of the elapsed time, within the two bounds above."""


async def find_ended_faults(injections_by_run: Mapping[str, Sequence[Injection]]) -> dict[str, str]:
    """Return the runs in which a fault ended by itself, each with the reason.

    A fault is skipped if querying its state fails or times out.
    """
    active = [
        (run, injection)
        for run, injections in injections_by_run.items()
        for injection in injections
        if injection.confirmed_active
    ]
    reason_by_run: dict[str, str] = {}

    async def check_fault(fault: Fault) -> None:
        ended = await _query_ended_injections(fault)
        for run, injection in active:
            reason = ended.get((injection.key, injection.target)) if injection.fault is fault else None
            if reason and injection.confirmed_active:  # A revert may have begun during the query.
                reason_by_run[run] = f"{fault.type} ended by itself during its run: {reason} ({injection.target})"

    faults_by_type = {injection.fault.type: injection.fault for _, injection in active}
    await asyncio.gather(*map(check_fault, faults_by_type.values()))
    return reason_by_run


async def _query_ended_injections(fault: Fault) -> EndedInjections:
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, fault.type):
                return await fault.ended_early()
    except (RaftchaosError, TimeoutError) as error:
        log.debug(
            "could not check whether the fault %s is still active: %s", fault.type, str(error) or "it took too long"
        )
        return {}


class TrackedTargets(NamedTuple):
    """The targets of a run that are watched, so that the run can move to their replacements when they exit."""

    step: ResolvedStep
    targets: frozenset[str]
    pods: Sequence[Pod]
    """The targeted pods."""
    processes: Sequence[ProcessStatus | None]
    """The processes whose exit means that a target has ended. An entry is None if its process had already exited."""

    def any_exited(self) -> bool:
        """Return whether any target has exited."""
        return any(tracked is None or not tracked.is_still_running() for tracked in self.processes)

    def any_pod_left_node(self) -> bool:
        """Return whether a pod has left this node. If so, the cluster's leader chooses a replacement pod."""
        return any(not pods.runs_on_this_node(pod) for pod in self.pods)


def track_targets(
    run: str, step: ResolvedStep, injections: Sequence[Injection], target_pods: Sequence[Pod]
) -> TrackedTargets | None:
    """Return the targets to track during a run, or None if the run must not move to replacement targets.

    A run moves only if `step.retarget` is set, none of its faults terminates targets on purpose, and it has not yet
    reached the limit on the number of moves.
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
            end_run: Called with a run's ID and a reason when the run must end on this node.
        """
        self._resolve = resolve
        self._end_run = end_run
        self.runs: dict[str, TrackedTargets] = {}

    async def watch(self, has_injections: asyncio.Event) -> None:
        """Poll for replaced targets while `has_injections` is set, until cancelled. A poll may be slow."""
        while await has_injections.wait():
            await asyncio.sleep(limits.FAULT_MONITOR_INTERVAL)
            for run, tracked in list(self.runs.items()):
                # Test `self.runs` again, because the run may have been reverted during the `await`.
                if await self._was_replaced(tracked) and run in self.runs:
                    self._end_run(run, early_end_reasons.TARGET_REPLACED)

    async def awaits_replacement_pod(self, run: str) -> bool:
        """Return whether a run's pod has exited, in which case the run moves to its replacement instead of failing."""
        tracked = self.runs.get(run)
        return tracked is not None and bool(tracked.pods) and await run_blocking(tracked.any_exited)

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


async def wait_for_recovery(injections: Sequence[Injection], clock: Clock) -> None:
    """Wait until all targets of the injections, or their replacements, are serving as before.

    For each fault, the counter `away_ms` in `Injection.past_effect` is set to the longest downtime among its targets,
    in milliseconds.
    """
    started_at = clock.boot()
    # One injection per fault is enough, because `_has_targets_down` checks all targets of that fault.
    injection_by_fault = {injection.index: injection for injection in injections}
    await asyncio.gather(
        *(_wait_for_fault_recovery(injection, clock, started_at) for injection in injection_by_fault.values())
    )


async def _wait_for_fault_recovery(injection: Injection, clock: Clock, started_at: float) -> None:
    while True:
        is_down = await _has_targets_down(injection)
        elapsed = clock.boot() - started_at
        was_ever_down = is_down or AWAY_MS_COUNTER in injection.past_effect
        if was_ever_down:
            injection.past_effect[AWAY_MS_COUNTER] = int(1000 * elapsed)
        if not is_down and (was_ever_down or elapsed >= _SURVIVAL_SECONDS):
            return
        await asyncio.sleep(min(max(_POLL_FRACTION * elapsed, _MIN_POLL_SECONDS), _MAX_POLL_SECONDS))


async def _has_targets_down(injection: Injection) -> bool:
    """Return whether a target of the fault is down. A target whose state is unknown counts as down."""
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, injection.fault.type):
                return await injection.fault.has_targets_down(injection.key)
    except (RaftchaosError, TimeoutError) as error:
        log.debug("could not check whether %s has recovered: %s", injection.target, str(error) or "it took too long")
        return True
