"""A use: one fault of a run on one target. Injects several uses together, and reverts them together."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos import limits
from raftchaos.core.answers import listing
from raftchaos.errors import InjectionFailed, RaftchaosError, Refused, RevertFailed
from raftchaos.faults import effects
from raftchaos.faults.base import CHECK, Check, Fault
from raftchaos.faults.defects import told_as
from raftchaos.faults.rhythm import AT_ONCE, Beat
from raftchaos.faults.undo_records import Effects, Step
from raftchaos.model.described import nothing_touched, unfollowed
from raftchaos.model.faults import FAULTS
from raftchaos.model.parameters import SHARED, Parameters
from raftchaos.model.resolved import SEED_MAX

_INJECT_LOOK: Final = 0.1  # an injection that may not continue (a halt, a cancel) is given up within this


@dataclass(slots=True)
class Use:
    """One fault of a run on one target."""

    index: int
    """Of the fault in its step."""
    fault: Fault
    target: str
    parameters: Parameters
    key: str
    seed: int
    beats: Iterator[Beat] | None = None
    """When it is switched on and off; None if it is active for the whole run, or does that itself."""
    first: Beat = AT_ONCE
    on: bool = False
    """It is, or may be, on. A one-shot fault: it was done, and its effect was not read yet."""
    whole: bool = False
    """It is active for certain, and nobody has begun to revert it."""
    past: dict[str, int] = field(default_factory=lambda: {"touched": 0})
    """What it did up to when it was last reverted."""
    check: Check | None = None
    """None if nobody is asked."""

    async def inject(self, lease_end: float) -> None:
        """Inject it. Raises `RaftchaosError` if that fails, and it may be active all the same."""
        self.on = True
        CHECK.set(self.check)
        with told_as(InjectionFailed, self.fault.type):
            await self.fault.inject(self.key, self.target, self.parameters, self.seed, lease_end)
        self.whole = True

    async def revert(self) -> None:
        """Revert it, unless it is off. Raises `RaftchaosError` if it is still on."""
        self.whole = False
        if self.on:
            with told_as(RevertFailed, self.fault.type):
                effects.add(self.past, await self.fault.revert(self.key, self.target))
            self.on = False

    async def effect(self) -> dict[str, int]:
        """What it has done so far."""
        total = dict(self.past)
        if self.on:
            with told_as(Refused, self.fault.type):
                effects.add(total, await self.fault.effects(self.key, self.target))
        return total


Look = Callable[[Fault, Parameters, tuple[str, ...]], tuple[str, ...]]
"""Asks a fault about its targets in a step that is not begun."""


def resolved(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """The targets themselves."""
    return targets


def foretold(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """What a fault would do to its targets, if type and parameters do not say it. Raises `RaftchaosError`."""
    deeds = [fault.foretell(parameters, target) for target in targets]
    said = listing(list(filter(None, deeds)))
    return (f"{fault.type} {said}",) if said else ()


def kind_of(uses: Sequence[Use]) -> str:
    """`oneShot` if none of them can be reverted, else `continuous`."""
    return "oneShot" if all(use.fault.kind == "oneShot" for use in uses) else "continuous"


def undo_plan_of(uses: Sequence[Use]) -> list[Step]:
    """The undo steps of all uses, in the order of the injection."""
    steps: list[Step] = []
    for number, use in enumerate(uses):
        with told_as(InjectionFailed, use.fault.type):
            steps += [{**_complete(step, use), "use": number} for step in use.fault.undo_steps(use.key, use.target)]
    return steps


def _complete(step: Step, use: Use) -> Step:
    completed = {**step, "fault": use.index}
    if "parameters" in step:
        completed["parameters"] = undo_parameters(use.parameters)
    return completed


def undo_parameters(parameters: Parameters) -> dict[str, Any]:
    """Encode parameters for an undo step: as plain data, which the reaper can read, and without the fault's timing."""
    return {name: value for name, value in parameters.complete().items() if name not in SHARED}


def total_of(uses: Sequence[Use]) -> Effects:
    """What each fault of the step did until it was reverted, in the step's order."""
    totals: list[dict[str, int]] = [{"touched": 0} for _ in range(max(use.index for use in uses) + 1)]
    for use in uses:
        effects.add(totals[use.index], use.past)
    return tuple(totals)


def idle(uses: Sequence[Use], told: Effects) -> str | None:
    """A sentence on a fault that had no effect, or did not see all; else None. `told` is what each fault of the step
    did."""
    for use in uses:
        if use.index < len(told) and not told[use.index].get("touched"):
            return nothing_touched(FAULTS.get(use.fault.type), use.target, told[use.index])
    return next(filter(None, map(unfollowed, told)), None)


async def inject_all(uses: Sequence[Use], lease_end: float, timeout: float, permit: Callable[[], float]) -> str | None:
    """Inject all; returns why not all are active, None if they are. A halt does not wait for a fault that hangs."""
    work = asyncio.gather(*(use.inject(lease_end) for use in uses), return_exceptions=True)
    watch = asyncio.ensure_future(_until_forbidden(permit))
    both: list[asyncio.Future[Any]] = [work, watch]
    try:
        await asyncio.wait(both, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        if work.done():
            return problems_of(uses, work.result())
        return watch.result() if watch.done() else f"the faults were not on within {timeout:.1f} s"
    finally:
        for each in both:
            each.cancel()
        await asyncio.gather(*both, return_exceptions=True)


async def revert_all(uses: Sequence[Use]) -> str | None:
    """Revert all; returns why not all are off, None if they are."""
    try:
        async with asyncio.timeout(limits.REVERT):
            return problems_of(uses, await asyncio.gather(*(use.revert() for use in uses), return_exceptions=True))
    except TimeoutError:
        return f"the faults were not off within {limits.REVERT:g} s"


def problems_of(uses: Sequence[Use], results: Sequence[Any]) -> str | None:
    """What went wrong, in words. Raises a cancellation again."""
    texts = []
    for use, result in zip(uses, results, strict=True):
        if isinstance(result, RaftchaosError):
            texts.append(f"{use.fault.type} on {use.target}: {result}")
        elif isinstance(result, BaseException):
            raise result
    return "; ".join(texts) or None


async def _until_forbidden(permit: Callable[[], float]) -> str:
    """Wait until the injection may not continue; returns why."""
    while True:
        await asyncio.sleep(_INJECT_LOOK)
        try:
            permit()
        except Refused as error:
            return f"given up during the injection: {error}"


def fault_seed(seed: int, step: str, index: int) -> int:
    """The seed of one fault of a step: the same on every node and in every attempt, so that samples match."""
    digest = hashlib.sha256(f"{seed}/{step}/{index}".encode()).digest()
    return int.from_bytes(digest[:8], "big") & SEED_MAX
