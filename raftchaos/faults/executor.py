"""Injects and reverts the runs of this node, using the undo journal as a write-ahead log.

The order of an injection guarantees that the fault can always be reverted: take the journal's lock, check the lease,
sync the undo record, inject, unlock. Any process that finds an open record may revert it. A record that is marked done
is never reverted again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.core import reasons
from raftchaos.core.interfaces import Revert
from raftchaos.errors import ApiServerFailed, Conflict, InjectionFailed, NotFound, RaftchaosError, Refused
from raftchaos.faults import build_fault, effects
from raftchaos.faults.base import Fault, Host
from raftchaos.faults.defects import told_as, usable
from raftchaos.faults.inventory import take_inventory
from raftchaos.faults.kubernetes.consent import permission
from raftchaos.faults.lost import find_lost
from raftchaos.faults.main_journal import MainJournal
from raftchaos.faults.pod_states import PodStates
from raftchaos.faults.replaced import Replacements, followed
from raftchaos.faults.returning import until_back
from raftchaos.faults.rhythm import beats
from raftchaos.faults.targets import DecodedFault, Targets
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Effects
from raftchaos.faults.uses import (
    Use,
    fault_seed,
    foretold,
    idle,
    inject_all,
    kind_of,
    resolved,
    revert_all,
    total_of,
    undo_plan_of,
)
from raftchaos.model.api.faults import SeenFault
from raftchaos.model.faults import FAULTS
from raftchaos.model.proxy_faults import INTERNAL_FAULTS
from raftchaos.model.resolved import ResolvedStep

_SWITCH_LOOK: Final = 0.5
"""How often the clock is read while waiting for the next beat of a pulse."""

log = logging.getLogger(__name__)


class ReaperState(Protocol):
    """The executor's view of the reaper."""

    @property
    def running(self) -> bool:
        """Whether a reaper is watching this main process."""
        ...

    @property
    def lease_end(self) -> float:
        """The end of the lease as the reaper has confirmed it."""
        ...


class FaultExecutor:
    """The implementation of `raftchaos.core.interfaces.RunExecutor`.

    Raises `DataCorrupt` if the undo journal is damaged.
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
            faults: Replaces the faults of the catalog, by type.
        """
        self._node = node
        self._clock = clock
        self._reaper = reaper
        self._proxy = host.proxy
        self._meter = host.meter
        types = (*FAULTS, *INTERNAL_FAULTS)
        if faults is None:
            supported, unsupported = usable(types, partial(build_fault, host))
        else:
            supported, unsupported = usable(faults, faults.__getitem__)
        self._faults = supported
        self.unable = unsupported
        """The reason for each fault type that this machine cannot inject."""
        self._journal = MainJournal(host.data_dir, clock)
        host.inherited[:] = [self._journal.lock_fd]
        self._left_behind = self._journal.left_behind
        self._targets = Targets(node, host.proxy, proxies, permission(host.kubernetes_node))
        self._uses: dict[str, tuple[Use, ...]] = {}
        self._told: dict[str, Effects] = {}
        self._forgotten: set[str] = set()
        self._replacements = Replacements(self.resolve, self._tell)
        self._pods = PodStates(clock)
        self._followers: dict[str, list[asyncio.Task[None]]] = {}
        self._troubles: dict[str, str] = {}
        self._group: asyncio.TaskGroup | None = None
        self._renewed = asyncio.Event()
        self._in_use = asyncio.Event()  # The monitors sleep while this is clear.
        self.on_trouble: Callable[[], None] = lambda: None
        """Called when a run has ended early, or another process has written to the undo journal."""
        self._journal.on_change = lambda: self.on_trouble()

    # ---- queries

    @property
    def types(self) -> tuple[str, ...]:
        """The fault types that this node can inject: its capabilities."""
        return tuple(sorted(self._faults))

    @property
    def clean(self) -> bool:
        """Whether the reaper is running and has reverted all faults of the peer's earlier incarnations."""
        if self._left_behind and self._reaper.running:
            self._left_behind &= self.unfinished()
        return self._reaper.running and not self._left_behind

    @property
    def ready(self) -> bool:
        """Whether a fault may be injected now."""
        return self.clean and self._reaper.lease_end > self._clock.boot() and self._proxy.ready

    async def resolve(self, step: ResolvedStep) -> tuple[str, ...]:
        """Return the sorted targets of a step on this node."""
        targets_by_fault = await self._targets.look(step, self._decode(step), resolved)
        return tuple(sorted({target for targets in targets_by_fault for target in targets}))

    async def foretell(self, step: ResolvedStep) -> tuple[str, ...]:
        """Describe what the faults of a step would do on this node, without injecting them."""
        phrases_by_fault = await self._targets.look(step, self._decode(step), foretold)
        return tuple(phrase for phrases in phrases_by_fault for phrase in phrases)

    def _decode(self, step: ResolvedStep) -> list[DecodedFault]:
        """Look up the faults of a step and decode their parameters. From here on, only typed values are passed."""
        decoded = []
        for fault_spec in step.faults:
            fault = self.fault(fault_spec.type)
            with told_as(Refused, fault.type):
                decoded.append(DecodedFault(fault, fault.decode(fault_spec.parameters)))
        return decoded

    def uses(self, run: str) -> tuple[tuple[str, str], ...]:
        """Return the fault type and target of each injection of a run that was started and not forgotten."""
        return tuple((injection.fault.type, injection.target) for injection in self._uses.get(run, ()))

    def untouched(self, run: str) -> str | None:
        """Describe a fault of a reverted run that had no effect, or return None if all had one."""
        return idle(self._uses.get(run, ()), self._told.get(run, ()))

    def reverted(self) -> dict[str, Effects]:
        """Return the effects of each run that is marked done."""
        return self._journal.seen.reverted

    def happened(self) -> dict[str, bool]:
        """Map one-shot runs to True if they ran, or to False if the peer died before it recorded the outcome."""
        return self._journal.seen.happened

    def troubles(self) -> Mapping[str, str]:
        """Return the runs that ended early, each with the reason."""
        return self._troubles

    def unfinished(self) -> frozenset[str]:
        """Return the runs whose undo record is open."""
        return frozenset(self._journal.seen.unfinished)

    # ---- background tasks

    async def run(self) -> None:
        """Renew deadlines, drive pulses and monitor active faults, until canceled."""
        async with asyncio.TaskGroup() as group:
            self._group = group
            group.create_task(self._watch_faults())
            group.create_task(self._replacements.watch(self._in_use))
            group.create_task(self._pods.watch(self._in_use))
            while True:
                await self._renewed.wait()
                self._renewed.clear()
                await self._renew()

    def on_renewed(self, end: float, epoch: int) -> None:
        """Pass a renewal of the lease on to the active faults."""
        self._renewed.set()

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing when the lease expires, because the agent then reverts all runs."""

    async def _renew(self) -> None:
        """Send the new end of the lease to the faults whose deadline is enforced outside the main process.

        This does not take the undo journal's lock, which may be held for longer than a lease lasts. That is safe
        because a renewal never revives a fault that has expired or was reverted.
        """
        active_faults = {
            injection.fault.type: injection.fault
            for injections in self._uses.values()
            for injection in injections
            if injection.on
        }
        lease_end = self._reaper.lease_end
        for fault in [fault for fault in active_faults.values() if fault.holds_deadline]:
            try:
                async with asyncio.timeout(limits.INJECT_TIMEOUT):
                    with told_as(InjectionFailed, fault.type):
                        if self._clock.boot() < lease_end:
                            await fault.renew(lease_end)
            except (RaftchaosError, TimeoutError) as error:  # The next renewal will retry.
                log.warning("could not renew the fault %s: %s", fault.type, str(error) or "it took too long")

    async def _watch_faults(self) -> None:
        """Report faults that ended before their run did, so that the agent ends the run."""
        while await self._in_use.wait():
            await asyncio.sleep(limits.LOST_LOOK)
            if not self._uses:
                self._in_use.clear()
            for run, problem in (await find_lost(self._uses)).items():
                if not await self._replacements.next_pod(run):
                    self._tell(run, problem)

    def _tell(self, run: str, problem: str) -> None:
        if run not in self._troubles:
            self._troubles[run] = problem
            self.on_trouble()

    async def inventory(self, *, effects: bool = True, types: frozenset[str] | None = None) -> tuple[SeenFault, ...]:
        """Read back the active faults of the given types (default: all), and compare them with the undo journal."""
        return await take_inventory(self._faults, self._uses, self._journal.seen.unfinished.values(), effects, types)

    # ---- injecting

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Write the undo record of a run and inject its faults. See `RunExecutor.start`."""
        epoch = self._journal.epoch
        injections = await self._plan(run, step, targets, seed)
        tracked_targets = (
            await blocking(followed, run, step, injections, step.pods_on(self._node)) if step.retarget else None
        )
        try:
            async with self._journal.locked():
                self._check(epoch)
                permit()
                if run in self._journal.seen.records:
                    raise Conflict(f"the run {run} was started before; a run is started once")
                self._uses[run] = injections
                self._in_use.set()
                await self._journal.record_open(run, kind_of(injections), undo_plan_of(injections))
                lease_end = permit()  # Check again, because the write may have been slow.
                self._check(epoch)
                problem = await self._inject(
                    [injection for injection in injections if injection.first.wait == 0], lease_end, permit
                )
        except Refused:
            if self._uses.pop(run, None) is not None:
                with contextlib.suppress(RaftchaosError):  # The journal writes the mark later.
                    await self._journal.mark_done(run, ())
            raise
        if problem:
            await self.revert(run)
            raise InjectionFailed(problem)
        if tracked_targets is not None:
            self._replacements.runs[run] = tracked_targets
        self._pods.begin(run, injections, step.pods_on(self._node))
        self._follow(run, injections, permit)

    async def record(self, run: str, injections: tuple[Use, ...], holder: str) -> None:
        """Write an undo record that is valid while the process `holder` lives, regardless of the node's lease.

        The caller injects the faults itself, and ends them with `revert`.
        """
        async with self._journal.turn():
            # This comes first, because a write that fails may still have stored the record.
            self._uses[run] = injections
            self._in_use.set()
            await self._journal.record_open(run, kind_of(injections), undo_plan_of(injections), holder)

    async def _plan(self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int) -> tuple[Use, ...]:
        try:
            faults = self._decode(step)
            current_targets = await self._targets.look(step, faults, resolved)
        except Refused as error:  # To the caller, `Refused` would mean "retry later".
            raise InjectionFailed(str(error)) from error
        except ApiServerFailed as error:  # This failure is temporary, so the run may be retried.
            raise Refused(str(error)) from error
        injections = [
            self._use(run, step, index, faults[index], target, seed)
            for index, fault_targets in enumerate(current_targets)
            for target in fault_targets
            if target in targets
        ]
        gone = set(targets) - {injection.target for injection in injections}
        # A process may have exited since the grant. That is tolerated as long as some target remains.
        missing = sorted(target for target in gone if not injections or not target.startswith("process:"))
        if missing or not injections:
            raise NotFound(f"the run {run} was granted {', '.join(missing) or 'no target'}, which is no longer here")
        return tuple(injections)

    def _use(self, run: str, step: ResolvedStep, index: int, decoded: DecodedFault, target: str, seed: int) -> Use:
        injection = Use(
            index, decoded.fault, target, decoded.parameters, f"{run}#{index}", fault_seed(seed, step.name, index)
        )
        injection.check = partial(self._targets.check, step)
        if not injection.fault.pulses_itself:
            common = step.faults[index].common
            injection.beats = beats(common.pulse or common.every, injection.seed)
        if injection.beats is not None:
            injection.first = next(injection.beats)
        return injection

    def _check(self, epoch: int) -> None:
        """Raise `Refused` unless the node is ready and no other process has reverted records since `epoch`."""
        if not self.ready:
            raise Refused("the reaper or the proxy process of this node is not ready")
        if self._journal.epoch != epoch:
            raise Refused("the lease has ended meanwhile: the reaper has reverted what was open")

    async def _inject(self, injections: Sequence[Use], lease_end: float, permit: Callable[[], float]) -> str | None:
        timeout = min(limits.INJECT_TIMEOUT, max(lease_end - self._clock.boot(), 0.0))
        return await inject_all(injections, lease_end, timeout, permit)

    # ---- pulses and one-shot faults

    def _follow(self, run: str, injections: Sequence[Use], permit: Callable[[], float]) -> None:
        coroutines = [self._switch(run, injection, permit) for injection in injections if injection.beats is not None]
        if not coroutines and kind_of(injections) == "oneShot":
            coroutines = [self._see_back(run, injections)]
        if coroutines:
            assert self._group is not None, "`run` follows what was started"
            self._followers[run] = [self._group.create_task(coroutine) for coroutine in coroutines]

    async def _see_back(self, run: str, injections: Sequence[Use]) -> None:
        """End a one-shot run once the targets that it terminated are serving again."""
        await until_back(injections, self._clock)
        self._tell(run, reasons.BACK)

    async def _switch(self, run: str, injection: Use, permit: Callable[[], float]) -> None:
        """Inject and revert a fault according to its beats, until canceled or until either fails."""
        assert injection.beats is not None
        beat = injection.first
        due = self._clock.boot() + injection.first.wait
        while True:
            await self._until(due)
            problem = None if injection.on else await self._on_again(run, injection, permit)
            due = max(due, self._clock.boot()) + beat.lasts
            await self._until(due)
            problem = problem or await revert_all([injection])
            if problem:
                self._tell(run, problem)
                return
            await self._journal.keep_past(run, total_of(self._uses[run]))
            beat = next(injection.beats)
            due += beat.wait

    async def _on_again(self, run: str, injection: Use, permit: Callable[[], float]) -> str | None:
        """Inject the next beat under the lock and the lease, or skip it if that is not currently permitted.

        Returns a description of the failure, or None.
        """
        try:
            if injection.check is not None:
                await injection.check(injection.target, injection.parameters)
        except RaftchaosError as error:
            log.info("skipped a pulse of run=%s: %s", run, error)
            return None
        try:
            async with self._journal.locked():
                if run not in self.unfinished() or not self.ready:
                    return None
                return await self._inject([injection], permit(), permit)
        except Refused:
            return None

    async def _until(self, due: float) -> None:
        """Sleep until `due` on the boot clock, in short steps because timers stop during a system suspend."""
        while (remaining := due - self._clock.boot()) > 0:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(min(remaining, _SWITCH_LOOK))

    async def _stop_switching(self, run: str) -> None:
        tasks = self._followers.pop(run, [])
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # ---- reverting

    async def revert(self, run: str) -> Revert:
        """Revert the faults of a run and mark its undo record done. See `RunExecutor.revert`."""
        injections = self._uses.get(run)
        if injections is None:
            return self._told_by_journal(run)
        self._replacements.runs.pop(run, None)
        await self._stop_switching(run)
        problem = await revert_all(injections)
        for fault_type in {injection.fault.type for injection in injections if injection.on}:
            self._meter.revert_failed(fault_type)
        pod_counters = self._pods.end(run)
        self._told[run] = effects.larger(self._told.get(run, (pod_counters,)), total_of(injections))
        problem = problem or await self._mark_done(run)
        return Revert(problem is None, self._told[run], problem or "")

    def _told_by_journal(self, run: str) -> Revert:
        record = self._journal.seen.records.get(run)
        if record is None or record.done:
            return Revert(True, () if record is None else record.effects)
        return Revert(False, (), "it was started by an earlier incarnation, whose faults the reaper reverts")

    async def _mark_done(self, run: str) -> str | None:
        try:
            recorded = await self._journal.mark_done(run, self._told[run])
        except RaftchaosError as error:
            return f"its revert could not be recorded: {error}"
        self._told[run] = effects.larger(self._told[run], recorded)  # The reaper may have reverted the run first.
        return None

    async def forget(self, run: str) -> None:
        """Discard the state of a run whose end the cluster has recorded."""
        self._told.pop(run, None)
        self._troubles.pop(run, None)
        for injection in self._uses.pop(run, ()):
            # If the process that held the state is gone, there is nothing left to discard.
            with contextlib.suppress(RaftchaosError), told_as(Refused, injection.fault.type):
                await injection.fault.forget(injection.key, injection.target)
        self._forgotten.add(run)
        with contextlib.suppress(RaftchaosError):  # The next call retries the compaction.
            if await self._journal.compact(self._forgotten):
                self._forgotten.clear()

    def close(self) -> None:
        """Close the undo journal, without waiting for target lookups in progress."""
        self._targets.close()
        self._journal.close()

    # ---- helpers

    def fault(self, name: str) -> Fault:
        """Return the fault of a type. Raises `NotFound` with the reason if this node cannot inject it."""
        fault = self._faults.get(name)
        if fault is None:
            reason = self.unable.get(name) or f"it supports: {', '.join(self.types)}"
            raise NotFound(f"this node cannot inject the fault {name}: {reason}")
        return fault
