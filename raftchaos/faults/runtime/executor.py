"""Injects and reverts the runs of this node, using the undo journal as a write-ahead log.

To guarantee that a run can always be reverted, it is started in this order: take the journal's lock, check the lease,
sync the undo record to disk, inject, unlock. Any process that finds an open record may revert it. A record that is
marked done is never reverted again.

Other terms:

The agent calls this module, to start and end runs as the cluster decides. The callback `permit` returns the end of the
lease, or raises `Refused` if the run may not inject now.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

from raftchaos.common import limits
from raftchaos.common.errors import (
    ApiServerFailed,
    Conflict,
    InjectionFailed,
    NotFound,
    RaftchaosError,
    Refused,
    TargetNoLongerExists,
)
from raftchaos.common.system import portability
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.threads import run_blocking
from raftchaos.common.text import join_names
from raftchaos.faults.base import Fault, Host
from raftchaos.faults.journal.async_store import AsyncUndoJournal
from raftchaos.faults.journal.records import Effects
from raftchaos.faults.kubernetes.authorization import build_authorizer
from raftchaos.faults.proxy_adapter.managed import ProxyFault
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results import counters, early_end_reasons
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.runtime.drift import take_inventory
from raftchaos.faults.runtime.error_guard import build_supported_faults, wrap_unexpected_errors
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.runtime.injection import (
    Injection,
    build_undo_plan,
    describe_missing_effect,
    drain_all,
    fault_seed,
    inject_all,
    report_dry_run,
    report_targets,
    revert_all,
    run_kind,
    total_effects,
)
from raftchaos.faults.runtime.interface import RevertResult
from raftchaos.faults.runtime.monitor import FaultMonitor, wait_for_recovery
from raftchaos.faults.runtime.pod_watcher import PodWatcher
from raftchaos.faults.runtime.pulse import beats
from raftchaos.faults.runtime.targets import DecodedFault, TargetResolver
from raftchaos.faults.spec.registry import FAULTS, traits_of
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.proxy.catalog import INTERNAL_FAULTS
from raftchaos.proxy.results.effects import AFFECTED_COUNTER

_CLOCK_POLL_SECONDS: Final = 0.5
"""How often the clock is read while waiting for the next beat of a pulse."""
_TOLERATED_SLOWDOWN: Final = 5.0
"""The slowdown of a host that `INJECT_TIMEOUT` allows for. Beyond it, the limit grows in proportion."""
_MAX_TIME_FACTOR: Final = 5.0
"""The bound on that growth. Other injections wait meanwhile, and nobody knows when exactly the faults began."""

log = logging.getLogger(__name__)


class ReaperState(Protocol):
    """The executor's view of the reaper."""

    @property
    def running(self) -> bool:
        """Whether a reaper is watching this main process."""
        ...

    @property
    def lease_end(self) -> float:
        """The latest end of the lease that the reaper has confirmed."""
        ...


class FaultExecutor:
    """Injects, monitors and reverts runs. This implements `raftchaos.faults.runtime.interface.RunExecutor`.

    The constructor raises `DataCorrupt` if the undo journal is damaged.
    """

    def __init__(
        self,
        host: Host,
        *,
        node: str,
        clock: Clock,
        reaper: ReaperState,
        proxies: Callable[[], Iterable[str]],
        faults: Mapping[str, Fault] | None = None,
    ) -> None:
        """Create the executor and test which faults this machine supports, which may take a few tenths of a second.

        Args:
            proxies: Returns the current names of the node's proxies.
            faults: The fault implementations to use instead of the built-in ones, keyed by fault type.
        """
        self._node = node
        self._clock = clock
        self._reaper = reaper
        self._proxy = host.proxy
        self._meter = host.meter
        self._slowdown = host.slowdown
        types = (*FAULTS, *INTERNAL_FAULTS)
        if faults is None:
            supported, unsupported = build_supported_faults(types, partial(build_fault, host))
        else:
            supported, unsupported = build_supported_faults(faults, faults.__getitem__)
        self._faults = supported
        self.unsupported = unsupported
        """The fault types that this machine cannot inject, each with the reason."""
        self._journal = AsyncUndoJournal(host.data_dir, clock)
        # Subprocesses that inject a fault inherit this descriptor, so the journal stays locked until they exit.
        host.inherited_fds[:] = [self._journal.lock_fd]
        self._leftover_runs = self._journal.leftover_runs
        self._resolver = TargetResolver(
            node, host.proxy, proxies, build_authorizer(host.kubernetes_node), allows_link_local=host.allows_link_local
        )
        self._injections: dict[str, tuple[Injection, ...]] = {}
        self._effects: dict[str, Effects] = {}
        self._forgotten_runs: set[str] = set()
        self._monitor = FaultMonitor(
            clock,
            resolve=partial(self.resolve, is_poll=True),
            end_run=self._report_early_end,
            on_loss=lambda: self.on_run_state_changed(),
        )
        self._pod_watcher = PodWatcher(clock, self._monitor.on_pod_deleted)
        self._run_tasks: dict[str, list[asyncio.Task[None]]] = {}
        self._early_ends: dict[str, str] = {}
        self._undrained_runs: set[str] = set()
        self._urgent_drains: set[str] = set()
        self._drain_tasks: dict[str, asyncio.Task[None]] = {}
        self._task_group: asyncio.TaskGroup | None = None
        self._lease_renewed = asyncio.Event()
        self._has_injections = asyncio.Event()  # The monitors sleep while this is clear.
        self.on_run_state_changed: Callable[[], None] = lambda: None
        """Called when a run has ended early, lost a target or drained, or when another process wrote the journal."""
        self._journal.on_change = lambda: self.on_run_state_changed()

    # ---- queries

    @property
    def types(self) -> tuple[str, ...]:
        """The fault types that this node can inject."""
        return tuple(sorted(self._faults))

    @property
    def has_reverted_leftovers(self) -> bool:
        """Whether the reaper is running and has reverted all faults from before the main process last started."""
        if self._leftover_runs and self._reaper.running:
            self._leftover_runs &= self.unfinished_runs()
        return self._reaper.running and not self._leftover_runs

    @property
    def ready(self) -> bool:
        """Whether a fault may be injected now."""
        return self.has_reverted_leftovers and self._reaper.lease_end > self._clock.boot() and self._proxy.ready

    async def resolve(self, step: ResolvedStep, *, is_poll: bool = False) -> tuple[str, ...]:
        """Return the sorted targets of a step on this node, once the processes that its faults need are running."""
        faults = self._decode(step)
        targets_by_fault = await self._resolver.resolve(step, faults, report_targets, is_poll=is_poll)
        if any(isinstance(self._faults[fault.type], ProxyFault) for fault in step.faults):
            await self._proxy.ensure_started()  # The start may take longer than an injection is allowed to.
        return tuple(sorted({target for targets in targets_by_fault for target in targets}))

    async def dry_run(self, step: ResolvedStep) -> tuple[str, ...]:
        """Describe what the faults of a step would do on this node, without injecting them."""
        phrases_by_fault = await self._resolver.resolve(step, self._decode(step), report_dry_run)
        return tuple(phrase for phrases in phrases_by_fault for phrase in phrases)

    async def check_service_probe(self) -> None:
        """Raise `Refused` if this machine lacks a feature with which a `service` probe watches a service."""
        if portability.IS_LINUX:
            await run_blocking(capabilities.require, capabilities.OBSERVATION_FEATURES, "run the `service` probe")

    def _decode(self, step: ResolvedStep) -> list[DecodedFault]:
        """Look up the faults of a step and decode their parameters into typed objects."""
        decoded = []
        for fault_spec in step.faults:
            fault = self.fault(fault_spec.type)
            with wrap_unexpected_errors(Refused, fault.type):
                decoded.append(DecodedFault(fault, fault_spec.decode_with(fault.decode)))
        return decoded

    def injections(self, run: str) -> tuple[tuple[str, str], ...]:
        """Return the fault type and target of each injection of a run, or () if the run is not started or forgotten."""
        return tuple((injection.fault.type, injection.target) for injection in self._injections.get(run, ()))

    def describe_ineffective_faults(self, run: str) -> str | None:
        """Describe the first fault of a reverted run that had no effect or missed some traffic, or return None."""
        return describe_missing_effect(self._injections.get(run, ()), self._effects.get(run, ()))

    def reverted_runs(self) -> dict[str, Effects]:
        """Return the effects of each run that is marked done."""
        return self._journal.contents.reverted

    def one_shot_outcomes(self) -> dict[str, bool]:
        """Return the outcome of each one-shot run.

        The value is True if the fault was injected, and False if the main process died before it recorded the outcome.
        """
        return self._journal.contents.one_shot_confirmed

    def early_end_reasons(self) -> Mapping[str, str]:
        """Return the runs that ended early, each with the reason."""
        return self._early_ends

    def target_losses(self) -> Mapping[str, TargetLoss]:
        """Return the runs that have lost a target, each with the loss."""
        return self._monitor.losses

    def retargetable_runs(self) -> frozenset[str]:
        """Return the active runs that may be injected again into the replacements of their targets."""
        return self._monitor.retargetable_runs()

    def undrained_runs(self) -> frozenset[str]:
        """Return the active runs whose revert would close connections, and for which `drain` has not finished."""
        return frozenset(self._undrained_runs)

    def unfinished_runs(self) -> frozenset[str]:
        """Return the runs whose undo record is open."""
        return frozenset(self._journal.contents.unfinished)

    # ---- background tasks

    async def run(self) -> None:
        """Forward lease renewals to faults, drive pulses and monitor active faults, until cancelled."""
        async with asyncio.TaskGroup() as group:
            self._task_group = group
            group.create_task(self._watch_faults())
            group.create_task(self._monitor.watch_replacements(self._has_injections))
            group.create_task(self._pod_watcher.watch(self._has_injections))
            while True:
                await self._lease_renewed.wait()
                self._lease_renewed.clear()
                await self._renew()

    def on_lease_confirmed(self) -> None:
        """Pass a renewal of the lease on to the active faults, now that the reaper has confirmed it."""
        self._lease_renewed.set()

    async def _renew(self) -> None:
        """Send the new end of the lease to the faults that the kernel or a child process ends when the lease expires.

        These faults have `holds_deadline` set. This method does not take the undo journal's lock, because the lease
        could expire while it waits for the lock. Skipping the lock is safe because a renewal never revives a fault that
        has expired or was reverted.
        """
        active_faults = {
            injection.fault.type: injection.fault
            for injections in self._injections.values()
            for injection in injections
            if injection.maybe_active
        }
        lease_end = self._reaper.lease_end
        for fault in [fault for fault in active_faults.values() if fault.holds_deadline]:
            try:
                async with asyncio.timeout(limits.INJECT_TIMEOUT):
                    with wrap_unexpected_errors(InjectionFailed, fault.type):
                        if self._clock.boot() < lease_end:
                            await fault.renew(lease_end)
            except (RaftchaosError, TimeoutError) as error:  # The next renewal will retry.
                log.warning("could not renew the fault %s: %s", fault.type, str(error) or "it took too long")

    async def _watch_faults(self) -> None:
        """Report faults that ended before their run did, so that the agent ends the run or reports its loss."""
        while await self._has_injections.wait():
            await asyncio.sleep(limits.FAULT_MONITOR_INTERVAL)
            if not self._injections:
                self._has_injections.clear()
            await self._monitor.check(self._injections)

    def _report_early_end(self, run: str, problem: str) -> None:
        if run not in self._early_ends:
            self._early_ends[run] = problem
            self.on_run_state_changed()

    async def inventory(
        self, *, include_effects: bool = True, types: frozenset[str] | None = None
    ) -> tuple[ObservedFault, ...]:
        """Read back the active faults of the given types (default: all), and compare them with the undo journal."""
        return await take_inventory(
            self._faults, self._injections, self._journal.contents.unfinished.values(), include_effects, types
        )

    # ---- injecting

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Write the undo record of a run and inject its faults. See `RunExecutor.start`."""
        epoch = self._journal.epoch
        injections = await self._plan_injections(run, step, targets, seed)
        try:
            async with self._journal.locked():
                self._check_may_inject(epoch)
                permit()
                if run in self._journal.contents.records:
                    raise Conflict(f"the run {run} was already started and cannot be started again")
                self._injections[run] = injections
                self._has_injections.set()
                await self._journal.record_open(run, run_kind(injections), build_undo_plan(injections))
                lease_end = permit()  # Check again, because the write may have been slow.
                self._check_may_inject(epoch)
                failure = await self._inject(
                    [injection for injection in injections if injection.first_beat.delay == 0], lease_end, permit
                )
        except Refused:
            if self._injections.pop(run, None) is not None:
                with contextlib.suppress(RaftchaosError):  # The journal retries the write later.
                    await self._journal.mark_done(run, ())
            raise
        if failure is not None:
            await self.revert(run)
            raise failure
        if any(injection.needs_draining for injection in injections):
            self._undrained_runs.add(run)
        self._monitor.begin(run, step, injections, step.pods_on(self._node))
        self._pod_watcher.begin(run, injections, step.pods_on(self._node))
        self._start_run_tasks(run, injections, permit)

    async def record_unmanaged(self, run: str, injections: tuple[Injection, ...], holder: str) -> None:
        """Write an undo record for faults that belong to no experiment.

        The record is exempt from the node's lease for as long as the process that `holder` identifies (by PID and start
        time) is alive. The caller injects the faults itself, and ends them with `revert`.
        """
        async with self._journal.exclusive_writer():
            # Register the injections before writing, because a failed write may still have stored the record.
            self._injections[run] = injections
            self._has_injections.set()
            await self._journal.record_open(run, run_kind(injections), build_undo_plan(injections), holder)

    async def _plan_injections(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int
    ) -> tuple[Injection, ...]:
        """Resolve the step's targets again, and create injections for those in `targets`, which the leader chose."""
        try:
            faults = self._decode(step)
            current_targets = await self._resolver.resolve(step, faults, report_targets)
        # Change the error's type, because the agent would take `Refused` to mean "retry later".
        except Refused as error:
            raise InjectionFailed(error.message_with_remedy) from error
        except ApiServerFailed as error:  # The Kubernetes API server may recover, so let the agent retry.
            raise Refused(str(error)) from error
        injections = [
            self._create_injection(run, step, index, faults[index], target, seed)
            for index, fault_targets in enumerate(current_targets)
            for target in fault_targets
            if target in targets
        ]
        vanished_targets = set(targets) - {injection.target for injection in injections}
        # A process may have exited since the leader chose the targets. That is fine if another target remains.
        missing = sorted(target for target in vanished_targets if not injections or not target.startswith("process:"))
        if missing or not injections:
            if not missing:
                raise NotFound("the node had no target for the step when the run was granted")
            raise TargetNoLongerExists(f"these targets are no longer on this node: {join_names(missing)}")
        return tuple(injections)

    def _create_injection(
        self, run: str, step: ResolvedStep, index: int, decoded: DecodedFault, target: str, seed: int
    ) -> Injection:
        injection = Injection(
            index=index,
            fault=decoded.fault,
            target=target,
            parameters=decoded.parameters,
            key=f"{run}#{index}",
            seed=fault_seed(seed, step.name, index),
        )
        injection.permission_check = partial(self._resolver.check, step)
        if not injection.fault.pulses_itself:
            # `pulse` switches a fault on and off, and `every` repeats a one-shot fault.
            common_parameters = step.faults[index].common
            injection.beats = beats(common_parameters.pulse or common_parameters.every, injection.seed)
        if injection.beats is not None:
            injection.first_beat = next(injection.beats)
        return injection

    def _check_may_inject(self, epoch: int) -> None:
        """Raise `Refused` unless the node is ready and no other process has reverted records since `epoch`."""
        if not self.ready:
            raise Refused("the watchdog or the proxy process of this node is not ready")
        if self._journal.epoch != epoch:
            raise Refused("the lease expired in the meantime, and the watchdog has reverted the open runs")

    async def _inject(
        self, injections: Sequence[Injection], lease_end: float, permit: Callable[[], float]
    ) -> RaftchaosError | None:
        """Inject within a limit that follows the host's speed. Returns the failure, or None.

        The tools that the injection runs get more time too, but the limit never exceeds the lease. They are killed when
        the injection is cancelled, because the main process holds the lock until they have ended.
        """
        time_factor = min(max(1.0, self._slowdown() / _TOLERATED_SLOWDOWN), _MAX_TIME_FACTOR)
        wait_for_limit = partial(self._sleep_within_lease, time_factor * limits.INJECT_TIMEOUT, lease_end)
        return await inject_all(injections, lease_end, permit, wait_for_limit, time_factor)

    async def _sleep_within_lease(self, seconds: float, lease_end: float) -> None:
        """Sleep for this long, but only while enough of the lease remains for an injection to end before it does."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    await asyncio.sleep(lease_end - self._clock.boot() - limits.MIN_LEASE_TO_INJECT)
                    if self._reaper.lease_end <= lease_end:
                        return
                    lease_end = self._reaper.lease_end

    # ---- pulses and one-shot faults

    def _start_run_tasks(self, run: str, injections: Sequence[Injection], permit: Callable[[], float]) -> None:
        coroutines = [self._pulse(run, injection, permit) for injection in injections if injection.beats is not None]
        if not coroutines and run_kind(injections) == "oneShot":
            coroutines = [self._wait_for_recovery(run, injections)]
        elif not coroutines and all(traits_of(each.fault.type).counts_open_connections for each in injections):
            coroutines = [self._end_without_connections(run, injections)]
        if coroutines:
            assert self._task_group is not None, "`run` must be running before a run is started"
            self._run_tasks[run] = [self._task_group.create_task(coroutine) for coroutine in coroutines]

    async def _wait_for_recovery(self, run: str, injections: Sequence[Injection]) -> None:
        """End a one-shot run once the targets that it terminated are serving again."""
        await wait_for_recovery(injections, self._clock)
        self._report_early_end(run, early_end_reasons.TARGET_RECOVERED)

    async def _end_without_connections(self, run: str, injections: Sequence[Injection]) -> None:
        """End a run whose faults have found no open connection, since they affect no later one."""
        with contextlib.suppress(RaftchaosError):  # Without its counters, the run lasts as planned.
            effects = [await injection.current_effect() for injection in injections]
            if not any(effect.get(AFFECTED_COUNTER) for effect in effects):
                self._report_early_end(run, early_end_reasons.NO_OPEN_CONNECTION)

    async def _pulse(self, run: str, injection: Injection, permit: Callable[[], float]) -> None:
        """Inject and revert a fault according to its beats, until cancelled or until an injection or revert fails."""
        assert injection.beats is not None
        beat = injection.first_beat
        due_at = self._clock.boot() + injection.first_beat.delay
        while True:
            await self._sleep_until(due_at)
            problem = None if injection.maybe_active else await self._inject_beat(run, injection, permit)
            due_at = max(due_at, self._clock.boot()) + beat.duration
            await self._sleep_until(due_at)
            problem = problem or await revert_all([injection])
            if problem:
                self._report_early_end(run, problem)
                return
            await self._journal.save_past_effects(run, total_effects(self._injections[run]))
            beat = next(injection.beats)
            due_at += beat.delay

    async def _inject_beat(self, run: str, injection: Injection, permit: Callable[[], float]) -> str | None:
        """Inject the next beat while holding the journal's lock, or skip the beat if injecting is not permitted now.

        Returns a description of the failure, or None.
        """
        if injection.has_lost_target:
            return None
        try:
            if injection.permission_check is not None:
                await injection.permission_check(injection.target, injection.parameters)
        except RaftchaosError as error:
            log.info("skipped a pulse of run=%s: %s", run, error)
            return None
        try:
            async with self._journal.locked():
                if run not in self.unfinished_runs() or not self.ready:
                    return None
                failure = await self._inject([injection], permit(), permit)
                return None if failure is None else failure.message
        except Refused:
            return None

    async def _sleep_until(self, due_at: float) -> None:
        """Sleep until `Clock.boot()` reaches `due_at`.

        This sleeps in short intervals, because asyncio's timers stop during a system suspend while that clock does not.
        """
        while (remaining := due_at - self._clock.boot()) > 0:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(min(remaining, _CLOCK_POLL_SECONDS))

    async def _cancel_run_tasks(self, run: str) -> None:
        await _cancel(self._run_tasks.pop(run, []))

    # ---- reverting

    def drain(self, run: str, *, is_urgent: bool) -> None:
        """Begin to drain a run, unless that has begun already. See `RunExecutor.drain`."""
        if is_urgent and run in self._undrained_runs:
            self._urgent_drains.add(run)
        if run in self._undrained_runs and run not in self._drain_tasks:
            assert self._task_group is not None, "`run` must be running before a run is started"
            self._drain_tasks[run] = self._task_group.create_task(self._drain(run))

    async def _drain(self, run: str) -> None:
        self._monitor.end(run)
        await self._cancel_run_tasks(run)
        if problem := await drain_all(self._injections[run], lambda: run in self._urgent_drains):
            log.warning("could not drain run=%s, which is therefore reverted now: %s", run, problem)
        self._undrained_runs.discard(run)
        self.on_run_state_changed()

    async def revert(self, run: str) -> RevertResult:
        """Revert the faults of a run and mark its undo record done. See `RunExecutor.revert`."""
        injections = self._injections.get(run)
        if injections is None:
            return self._revert_result_from_journal(run)
        self._monitor.end(run)
        self._undrained_runs.discard(run)
        self._urgent_drains.discard(run)
        if drain_task := self._drain_tasks.pop(run, None):
            await _cancel([drain_task])
        await self._cancel_run_tasks(run)
        problem = await revert_all(injections)
        for fault_type in {injection.fault.type for injection in injections if injection.maybe_active}:
            self._meter.revert_failed(fault_type)
        pod_counters = self._pod_watcher.end(run)
        self._effects[run] = counters.max_per_fault(self._effects.get(run, (pod_counters,)), total_effects(injections))
        problem = problem or await self._mark_done(run)
        return RevertResult(self._effects[run], problem)

    def _revert_result_from_journal(self, run: str) -> RevertResult:
        record = self._journal.contents.records.get(run)
        if record is None or record.done:
            return RevertResult(() if record is None else record.effects)
        return RevertResult((), "the run was started before the peer restarted, so the watchdog reverts it")

    async def _mark_done(self, run: str) -> str | None:
        try:
            recorded = await self._journal.mark_done(run, self._effects[run])
        except RaftchaosError as error:
            return f"the revert could not be recorded: {error}"
        # The reaper may have reverted the run first and recorded its own counters, so merge them in.
        self._effects[run] = counters.max_per_fault(self._effects[run], recorded)
        return None

    async def forget(self, run: str) -> None:
        """Discard the state of a run. This is called after the cluster has recorded that the run has ended."""
        self._effects.pop(run, None)
        self._early_ends.pop(run, None)
        self._monitor.losses.pop(run, None)
        for injection in self._injections.pop(run, ()):
            # This fails if the child process that held the fault's state has exited, but then nothing is left to
            # discard.
            with contextlib.suppress(RaftchaosError), wrap_unexpected_errors(Refused, injection.fault.type):
                await injection.fault.forget(injection.key, injection.target)
        self._forgotten_runs.add(run)
        with contextlib.suppress(RaftchaosError):  # The next call retries the compaction.
            if await self._journal.compact(self._forgotten_runs):
                self._forgotten_runs.clear()

    def close(self) -> None:
        """Close the undo journal, without waiting for target lookups in progress."""
        self._resolver.close()
        self._journal.close()

    # ---- helpers

    def fault(self, name: str) -> Fault:
        """Return the implementation of a fault type. Raises `NotFound` if this node cannot inject it."""
        fault = self._faults.get(name)
        if fault is None:
            reason = self.unsupported.get(name) or f"supported faults: {', '.join(self.types)}"
            raise NotFound(f"this node cannot inject the fault {name}: {reason}")
        return fault


async def _cancel(tasks: Sequence[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
