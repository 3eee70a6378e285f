"""Injects and reverts runs on this node, under the undo journal.

The order is the guarantee: lock, checks, undo record on disk, injection, unlock. Any process that finds an open record
may undo it; one that is done is left alone.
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

_SWITCH_LOOK: Final = 0.5  # the clock is compared this often while the next beat of a pulse is awaited

log = logging.getLogger(__name__)


class ReaperState(Protocol):
    """What the executor needs to know of the reaper."""

    @property
    def running(self) -> bool:
        """A reaper of this main is running."""
        ...

    @property
    def lease_end(self) -> float:
        """The end of the lease that the reaper knows."""
        ...


class FaultExecutor:
    """One node's executor: `core.interfaces.RunExecutor`. Raises `DataCorrupt` if the undo journal is damaged."""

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
        """`proxies` returns the present names of the node's proxies. Probes for every fault whether this machine can
        inject it, which may take some tenths of a second."""
        self._node = node
        self._clock = clock
        self._reaper = reaper
        self._proxy = host.proxy
        self._meter = host.meter
        types = (*FAULTS, *INTERNAL_FAULTS)
        made = (types, partial(build_fault, host)) if faults is None else (faults, faults.__getitem__)
        self._faults, self.unable = usable(*made)
        """The fault types that this machine can do; those that it cannot do, and why not."""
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
        self._in_use = asyncio.Event()  # while there are `_uses`: only then is there anything to watch
        self.on_trouble: Callable[[], None] = lambda: None
        """Called when `troubles` has changed, or somebody else has written into the undo journal."""
        self._journal.on_change = lambda: self.on_trouble()

    # ---- what the agent asks

    @property
    def types(self) -> tuple[str, ...]:
        """The fault types that this node can inject: its capabilities."""
        return tuple(sorted(self._faults))

    @property
    def clean(self) -> bool:
        """A reaper of this main is running, and has reverted what earlier incarnations left."""
        if self._left_behind and self._reaper.running:
            self._left_behind &= self.unfinished()
        return self._reaper.running and not self._left_behind

    @property
    def ready(self) -> bool:
        """A fault may be injected now."""
        return self.clean and self._reaper.lease_end > self._clock.boot() and self._proxy.ready

    async def resolve(self, step: ResolvedStep) -> tuple[str, ...]:
        """All targets of a step on this node, sorted."""
        targets_by_fault = await self._targets.look(step, self._decode(step), resolved)
        return tuple(sorted({target for targets in targets_by_fault for target in targets}))

    async def foretell(self, step: ResolvedStep) -> tuple[str, ...]:
        """See `RunExecutor.foretell`."""
        deeds_by_fault = await self._targets.look(step, self._decode(step), foretold)
        return tuple(deed for deeds in deeds_by_fault for deed in deeds)

    def _decode(self, step: ResolvedStep) -> list[DecodedFault]:
        """Look up the faults of a step and decode their parameters. From here on, only typed values are passed."""
        decoded = []
        for logged in step.faults:
            fault = self.fault(logged.type)
            with told_as(Refused, fault.type):
                decoded.append(DecodedFault(fault, fault.decode(logged.parameters)))
        return decoded

    def uses(self, run: str) -> tuple[tuple[str, str], ...]:
        """The fault types and targets of a run that was started and is not forgotten."""
        return tuple((use.fault.type, use.target) for use in self._uses.get(run, ()))

    def untouched(self, run: str) -> str | None:
        """Which faults of a reverted run had no effect, as a sentence; None if all had one."""
        return idle(self._uses.get(run, ()), self._told.get(run, ()))

    def reverted(self) -> dict[str, Effects]:
        """Runs that are marked done, with their effects."""
        return self._journal.seen.reverted

    def happened(self) -> dict[str, bool]:
        """One-shot runs: True if done, False if they may have been, as their peer ended before it wrote that down."""
        return self._journal.seen.happened

    def troubles(self) -> Mapping[str, str]:
        """Runs that were over before their time, and why: see `RunExecutor.troubles`."""
        return self._troubles

    def unfinished(self) -> frozenset[str]:
        """Runs whose undo record is open."""
        return frozenset(self._journal.seen.unfinished)

    # ---- its life

    async def run(self) -> None:
        """Renew what holds a deadline outside of main, and switch what pulses, until it is cancelled."""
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
        """The lease keeper's listener."""
        self._renewed.set()

    def on_lapsed(self, epoch: int) -> None:
        """The lease keeper's listener: nothing to do, as the agent reverts everything."""

    async def _renew(self) -> None:
        """Tell the new end of the lease to whatever acts on it without main. Not under the undo journal's lock: others
        may hold it for longer than a lease lasts, and this extends nothing that has ended or was reverted."""
        on = {use.fault.type: use.fault for uses in self._uses.values() for use in uses if use.on}
        end = self._reaper.lease_end
        for fault in [fault for fault in on.values() if fault.holds_deadline]:
            try:
                async with asyncio.timeout(limits.INJECT_TIMEOUT):
                    with told_as(InjectionFailed, fault.type):
                        if self._clock.boot() < end:
                            await fault.renew(end)
            except (RaftchaosError, TimeoutError) as error:  # the next renewal of the lease comes soon
                log.warning("could not renew the fault %s: %s", fault.type, str(error) or "it took too long")

    async def _watch_faults(self) -> None:
        """Notice faults that ended before their run did: the agent ends such a run."""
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
        """The faults that are on (of these types, or all), as read back, compared with the undo journal."""
        return await take_inventory(self._faults, self._uses, self._journal.seen.unfinished.values(), effects, types)

    # ---- injecting

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Inject a run; see `RunExecutor.start`."""
        epoch = self._journal.epoch
        uses = await self._plan(run, step, targets, seed)
        targets_of = await blocking(followed, run, step, uses, step.pods_on(self._node)) if step.retarget else None
        try:
            async with self._journal.locked():
                self._check(epoch)
                permit()
                if run in self._journal.seen.records:
                    raise Conflict(f"the run {run} was started before; a run is started once")
                self._uses[run] = uses
                self._in_use.set()
                await self._journal.record_open(run, kind_of(uses), undo_plan_of(uses))
                lease_end = permit()  # writing may have taken long
                self._check(epoch)
                problem = await self._inject([use for use in uses if use.first.wait == 0], lease_end, permit)
        except Refused:
            if self._uses.pop(run, None) is not None:
                with contextlib.suppress(RaftchaosError):  # it is written later
                    await self._journal.mark_done(run, ())
            raise
        if problem:
            await self.revert(run)
            raise InjectionFailed(problem)
        if targets_of is not None:
            self._replacements.runs[run] = targets_of
        self._pods.begin(run, uses, step.pods_on(self._node))
        self._follow(run, uses, permit)

    async def record(self, run: str, uses: tuple[Use, ...], holder: str) -> None:
        """Write the undo record of these uses. They last as long as the process `holder`, not the node's lease.
        The caller ends them by `revert`."""
        async with self._journal.turn():
            self._uses[run] = uses  # first: a disk that fails may have kept the record all the same
            self._in_use.set()
            await self._journal.record_open(run, kind_of(uses), undo_plan_of(uses), holder)

    async def _plan(self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int) -> tuple[Use, ...]:
        try:
            faults = self._decode(step)
            targets_now = await self._targets.look(step, faults, resolved)
        except Refused as error:  # `Refused` would mean that the run may be tried later
            raise InjectionFailed(str(error)) from error
        except ApiServerFailed as error:  # and so it may
            raise Refused(str(error)) from error
        uses = [
            self._use(run, step, index, faults[index], target, seed)
            for index, found in enumerate(targets_now)
            for target in found
            if target in targets
        ]
        gone = set(targets) - {use.target for use in uses}
        missing = sorted(target for target in gone if not uses or not target.startswith("process:"))  # those may end
        if missing or not uses:
            raise NotFound(f"the run {run} was granted {', '.join(missing) or 'no target'}, which is no longer here")
        return tuple(uses)

    def _use(self, run: str, step: ResolvedStep, index: int, decoded: DecodedFault, target: str, seed: int) -> Use:
        use = Use(
            index, decoded.fault, target, decoded.parameters, f"{run}#{index}", fault_seed(seed, step.name, index)
        )
        use.check = partial(self._targets.check, step)
        if not use.fault.pulses_itself:
            common = step.faults[index].common
            use.beats = beats(common.pulse or common.every, use.seed)
        if use.beats is not None:
            use.first = next(use.beats)
        return use

    def _check(self, epoch: int) -> None:
        if not self.ready:
            raise Refused("the reaper or the proxy process of this node is not ready")
        if self._journal.epoch != epoch:
            raise Refused("the lease has ended meanwhile: the reaper has reverted what was open")

    async def _inject(self, uses: Sequence[Use], lease_end: float, permit: Callable[[], float]) -> str | None:
        timeout = min(limits.INJECT_TIMEOUT, max(lease_end - self._clock.boot(), 0.0))
        return await inject_all(uses, lease_end, timeout, permit)

    # ---- following

    def _follow(self, run: str, uses: Sequence[Use], permit: Callable[[], float]) -> None:
        work = [self._switch(run, use, permit) for use in uses if use.beats is not None]
        if not work and kind_of(uses) == "oneShot":
            work = [self._see_back(run, uses)]
        if work:
            assert self._group is not None, "`run` follows what was started"
            self._followers[run] = [self._group.create_task(one) for one in work]

    async def _see_back(self, run: str, uses: Sequence[Use]) -> None:
        """A run that ends its targets is over once they serve again."""
        await until_back(uses, self._clock)
        self._tell(run, reasons.BACK)

    async def _switch(self, run: str, use: Use, permit: Callable[[], float]) -> None:
        """Switch one use on and off by its beats, until it is reverted or something goes wrong."""
        assert use.beats is not None
        beat, due = use.first, self._clock.boot() + use.first.wait
        while True:
            await self._until(due)
            problem = None if use.on else await self._on_again(run, use, permit)
            due = max(due, self._clock.boot()) + beat.lasts
            await self._until(due)
            problem = problem or await revert_all([use])
            if problem:
                self._tell(run, problem)
                return
            await self._journal.keep_past(run, total_of(self._uses[run]))
            beat = next(use.beats)
            due += beat.wait

    async def _on_again(self, run: str, use: Use, permit: Callable[[], float]) -> str | None:
        """Under the lock and the lease, like the first time. A beat that is not permitted now is left out."""
        try:
            if use.check is not None:
                await use.check(use.target, use.parameters)
        except RaftchaosError as error:
            log.info("left out a beat of run=%s: %s", run, error)
            return None
        try:
            async with self._journal.locked():
                if run not in self.unfinished() or not self.ready:
                    return None
                return await self._inject([use], permit(), permit)
        except Refused:
            return None

    async def _until(self, due: float) -> None:
        """Wait until `due`. Compared with the clock often, since timers do not count the time of a suspend."""
        while (left := due - self._clock.boot()) > 0:  # noqa: ASYNC110 - time is all that is awaited
            await asyncio.sleep(min(left, _SWITCH_LOOK))

    async def _stop_switching(self, run: str) -> None:
        followers = self._followers.pop(run, [])
        for follower in followers:
            follower.cancel()
        await asyncio.gather(*followers, return_exceptions=True)

    # ---- reverting

    async def revert(self, run: str) -> Revert:
        """Revert a run; see `RunExecutor.revert`."""
        uses = self._uses.get(run)
        if uses is None:
            return self._told_by_journal(run)
        self._replacements.runs.pop(run, None)
        await self._stop_switching(run)
        problem = await revert_all(uses)
        for fault in {use.fault.type for use in uses if use.on}:
            self._meter.revert_failed(fault)
        pods = self._pods.end(run)
        self._told[run] = effects.larger(self._told.get(run, (pods,)), total_of(uses))
        problem = problem or await self._mark_done(run)
        return Revert(problem is None, self._told[run], problem or "")

    def _told_by_journal(self, run: str) -> Revert:
        record = self._journal.seen.records.get(run)
        if record is None or record.done:
            return Revert(True, () if record is None else record.effects)
        return Revert(False, (), "it was started by an earlier incarnation, whose faults the reaper reverts")

    async def _mark_done(self, run: str) -> str | None:
        try:
            told = await self._journal.mark_done(run, self._told[run])
        except RaftchaosError as error:
            return f"its revert could not be written down: {error}"
        self._told[run] = effects.larger(self._told[run], told)  # the reaper may have reverted it first
        return None

    async def forget(self, run: str) -> None:
        """Drop what is kept about a run whose end the cluster knows."""
        self._told.pop(run, None)
        self._troubles.pop(run, None)
        for use in self._uses.pop(run, ()):
            # If the process is gone, so is what it kept.
            with contextlib.suppress(RaftchaosError), told_as(Refused, use.fault.type):
                await use.fault.forget(use.key, use.target)
        self._forgotten.add(run)
        with contextlib.suppress(RaftchaosError):  # the next one compacts
            if await self._journal.compact(self._forgotten):
                self._forgotten.clear()

    def close(self) -> None:
        """Close the undo journal, and leave threads that still look for targets."""
        self._targets.close()
        self._journal.close()

    # ---- helpers

    def fault(self, name: str) -> Fault:
        """The fault of this type. Raises `NotFound` with the reason if this node cannot inject it."""
        fault = self._faults.get(name)
        if fault is None:
            why = self.unable.get(name) or f"it can do: {', '.join(self.types)}"
            raise NotFound(f"this node cannot inject the fault {name}: {why}")
        return fault
