"""Monitors active runs for events that end a fault early.

There are three such events:

- A fault ends without being reverted, for example because its load-generating process is killed or its firewall rules
  are deleted. The run then fails.
- A target, such as a process or a pod, disappears. The run records the loss and continues, since the fault may have
  killed the target, and what happens next is a result of the experiment. With `retarget`, the run ends once there is a
  replacement, and is started again on that.
- The targets that a one-shot fault terminated are serving again, which completes the run (`wait_for_recovery`).

`FaultMonitor` detects the first two.

A fault that has ended by itself is not injected again. A stressor that the kernel killed for lack of memory would be
killed again, and an administrator who deleted a rule did so on purpose. The check takes no lock, since a frozen data
plane would not respond.

After a loss, the other targets keep their faults, and the run reports when it lost its first and its last one. Only the
API server knows that a pod is terminating: its processes may run for the whole grace period, but its service sends it
no more clients. A plug-in has no way to report a loss.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Refused
from raftchaos.common.runs import RunId
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Fault, TargetGone
from raftchaos.faults.machine import pods
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.runtime.error_guard import wrap_unexpected_errors
from raftchaos.faults.runtime.injection import Injection
from raftchaos.faults.spec.resolved import Pod, ResolvedStep
from raftchaos.faults.traffic import Selection
from raftchaos.proxy.results.effects import AWAY_MS_COUNTER, STILL_DOWN_COUNTER

log = logging.getLogger(__name__)

_SURVIVAL_SECONDS: Final = 3.0
"""How long a target must keep serving to count as having survived. Until then, it may still be shutting down."""
_MAX_FAILED_QUERIES: Final = 5
"""After this many failed queries in a row, a fault's targets count as lost. A busy machine may delay a few."""
_MIN_POLL_SECONDS = 0.1
_MAX_POLL_SECONDS = 1.0
_POLL_FRACTION = 0.1
"""The poll interval is this fraction of the elapsed time, within the two bounds above."""


@dataclass(slots=True)
class _MonitoredRun:
    """An active run, with the targets that it has lost."""

    step: ResolvedStep
    injections: Sequence[Injection]
    pods: Sequence[Pod]
    """The targeted pods on this node."""
    started_at: float
    may_retarget: bool
    deleted_pods: set[Pod] = field(default_factory=set)
    absences: dict[tuple[str, str], TargetLoss] = field(default_factory=dict)
    """The targets that are missing but may return, by the injection's key and target, the earliest first."""

    @property
    def has_lost_all_targets(self) -> bool:
        """Whether no fault of the run is active any more."""
        has_lost_all_pods = bool(self.pods) and self.deleted_pods.issuperset(self.pods)
        return has_lost_all_pods or all(injection.has_lost_target for injection in self.injections)

    def has_lost_pod(self) -> bool:
        """Return whether a pod was deleted or has left this node. The call blocks."""
        return bool(self.deleted_pods) or not all(map(pods.runs_on_this_node, self.pods))


class FaultMonitor:
    """Detects that the faults of active runs have ended by themselves, or together with their targets."""

    def __init__(
        self,
        clock: Clock,
        *,
        resolve: Callable[[ResolvedStep], Awaitable[tuple[str, ...]]],
        end_run: Callable[[str, str], None],
        on_loss: Callable[[], None],
    ) -> None:
        """Create a monitor.

        Args:
            resolve: Returns the current targets of a step.
            end_run: Called with a run's ID and a reason when the run must end on this node.
            on_loss: Called when `losses` has changed.
        """
        self._clock = clock
        self._resolve = resolve
        self._end_run = end_run
        self._on_loss = on_loss
        self._runs: dict[str, _MonitoredRun] = {}
        self._failed_queries: Counter[str] = Counter()
        """How often in a row the state of each type of fault could not be queried."""
        self.losses: dict[str, TargetLoss] = {}
        """The runs that have lost a target. An entry outlasts `end`, so that it can be reported."""

    def begin(self, run: str, step: ResolvedStep, injections: Sequence[Injection], target_pods: Sequence[Pod]) -> None:
        """Start watching the targets of a run whose faults have just been injected."""
        may_retarget = (
            step.retarget
            and not any(fault.one_shot for fault in step.faults)
            and not any(injection.fault.ends_targets for injection in injections)
            and RunId.parse(run).attempt <= limits.MAX_RETARGETS
        )
        self._runs[run] = _MonitoredRun(step, injections, target_pods, self._clock.boot(), may_retarget)

    def retargetable_runs(self) -> frozenset[str]:
        """Return the active runs that may be injected again into the replacements of their targets."""
        return frozenset(run for run, monitored in self._runs.items() if monitored.may_retarget)

    def end(self, run: str) -> None:
        """Stop watching the targets of a run. A target that has not returned by now is lost."""
        monitored = self._runs.pop(run, None)
        if monitored is not None and monitored.absences:
            self.losses.setdefault(run, next(iter(monitored.absences.values())))

    def on_pod_deleted(self, run: str, pod: Pod) -> None:
        """Record that Kubernetes has given up a pod. Its processes may run on for a while, but get no new clients."""
        if monitored := self._runs.get(run):
            monitored.deleted_pods.add(pod)
            self._record_loss(run, f"the pod {pod} was deleted")

    async def check(self, injections_by_run: Mapping[str, Sequence[Injection]]) -> None:
        """Ask the faults which injections have ended, and record the losses or end the runs.

        A fault is skipped if querying its state fails or times out. If that goes on, its runs cannot pass.
        """
        candidates = [
            (run, injection)
            for run, injections in injections_by_run.items()
            for injection in injections
            if injection.confirmed_active or run in self._runs
        ]
        faults_by_type = {injection.fault.type: injection.fault for _, injection in candidates}
        await asyncio.gather(*(self._check_fault(fault, candidates) for fault in faults_by_type.values()))

    async def _check_fault(self, fault: Fault, candidates: Sequence[tuple[str, Injection]]) -> None:
        own_candidates = [(run, injection) for run, injection in candidates if injection.fault is fault]
        changes_before = [injection.changes_ended for _, injection in own_candidates]
        ended = await _query_ended_injections(fault)
        if ended is None:
            self._failed_queries[fault.type] += 1
            if self._failed_queries[fault.type] >= _MAX_FAILED_QUERIES:
                for run, _ in own_candidates:
                    self._record_loss(run, f"the node could no longer check whether {fault.type} had its targets")
            return
        del self._failed_queries[fault.type]
        for (run, injection), change_count in zip(own_candidates, changes_before, strict=True):
            reason = ended.get((injection.key, injection.target))
            # If the fault was injected or reverted during the query, then it may only have been dormant.
            was_active = injection.confirmed_active and injection.changes_begun == change_count
            if isinstance(reason, TargetGone) and reason.may_return:
                self._record_absence(run, injection, reason.cause)
            elif isinstance(reason, TargetGone):
                injection.has_lost_target = True
                self._record_loss(run, reason.cause)
            elif reason and was_active and not self._is_explained_by_loss(run, injection):
                self._end_run(run, f"{fault.type} ended by itself during its run: {reason} ({injection.target})")
            elif run in self._runs:
                self._runs[run].absences.pop((injection.key, injection.target), None)

    def _record_absence(self, run: str, injection: Injection, cause: str) -> None:
        if monitored := self._runs.get(run):
            elapsed_ms = int(1000 * (self._clock.boot() - monitored.started_at))
            monitored.absences.setdefault((injection.key, injection.target), TargetLoss(cause, elapsed_ms))

    def _is_explained_by_loss(self, run: str, injection: Injection) -> bool:
        """Return whether an injection may have ended only because its target is gone."""
        monitored = self._runs.get(run)
        return injection.has_lost_target or (monitored is not None and bool(monitored.deleted_pods))

    def _record_loss(self, run: str, cause: str) -> None:
        monitored = self._runs.get(run)
        if monitored is None:  # The revert has begun.
            return
        elapsed_ms = int(1000 * (self._clock.boot() - monitored.started_at))
        loss = self.losses.get(run) or TargetLoss(cause, elapsed_ms)
        if loss.last_after_ms is None and monitored.has_lost_all_targets:
            loss = TargetLoss(loss.cause, loss.after_ms, elapsed_ms)
        if loss != self.losses.get(run):
            log.info("lost a target of run=%s: %s", run, cause)
            self.losses[run] = loss
            self._on_loss()

    async def watch_replacements(self, has_injections: asyncio.Event) -> None:
        """Look for replacements of lost targets while `has_injections` is set, until cancelled. A poll may be slow."""
        while await has_injections.wait():
            await asyncio.sleep(limits.FAULT_MONITOR_INTERVAL)
            for run, monitored in list(self._runs.items()):
                awaits_replacement = monitored.may_retarget and (
                    run in self.losses or _may_lack_instances(run, monitored)
                )
                # Test `self._runs` again, because the run may have been reverted during the `await`.
                if awaits_replacement and await self._has_replacement(monitored) and run in self._runs:
                    self._end_run(run, early_end_reasons.TARGET_REPLACED)

    async def _has_replacement(self, monitored: _MonitoredRun) -> bool:
        """Return whether a run that has lost a target can continue on another one."""
        if await run_blocking(monitored.has_lost_pod):
            return True  # The cluster's leader chooses the next pod.
        try:
            current_targets = await self._resolve(monitored.step)
        except RaftchaosError:  # There is no replacement yet.
            return False
        remaining_targets = {injection.target for injection in monitored.injections if not injection.has_lost_target}
        return not remaining_targets.issuperset(current_targets)


def _may_lack_instances(run: str, monitored: _MonitoredRun) -> bool:
    """Return whether a run may have resumed on the first container of a service that returned, before the others.

    Pods need no such check, because the leader waits until they are as many as before.
    """
    return bool(monitored.step.services) and not monitored.pods and RunId.parse(run).attempt > 1


async def _query_ended_injections(fault: Fault) -> EndedInjections | None:
    """Return the injections of a fault that have ended, or None if that is unknown."""
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, fault.type):
                return await fault.ended_early()
    except (RaftchaosError, TimeoutError) as error:
        log.debug(
            "could not check whether the fault %s is still active: %s", fault.type, str(error) or "it took too long"
        )
        return None


async def wait_for_recovery(injections: Sequence[Injection], clock: Clock) -> None:
    """Wait until all targets of the injections, or their replacements, are serving as before.

    For each fault, the counter `away_ms` in `Injection.past_effect` is set to the longest downtime among its targets,
    in milliseconds. The restart of a named service or dependency also has the counter `still_down` while it is down.

    A kill thus lasts as long as its outage, but no longer than its step. Otherwise the outage would be attributed to no
    fault. The wait needs no lease, since there is nothing to revert.
    """
    started_at = clock.boot()
    # One injection per fault is enough, because `_has_targets_down` checks all targets of that fault.
    injection_by_fault = {injection.index: injection for injection in injections}
    await asyncio.gather(
        *(_wait_for_fault_recovery(injection, clock, started_at) for injection in injection_by_fault.values())
    )


async def _wait_for_fault_recovery(injection: Injection, clock: Clock, started_at: float) -> None:
    restarts_by_name = Selection.of(injection.parameters) is not None
    if restarts_by_name:  # The run may end before the first answer.
        injection.past_effect[STILL_DOWN_COUNTER] = 1
    while True:
        is_down = await _has_targets_down(injection)
        if is_down and restarts_by_name:
            injection.past_effect[STILL_DOWN_COUNTER] = 1
        else:
            injection.past_effect.pop(STILL_DOWN_COUNTER, None)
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
