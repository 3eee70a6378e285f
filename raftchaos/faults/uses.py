"""Injections, and functions that inject or revert several of them concurrently.

An injection is one fault of a run on one target.
"""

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

_INJECT_LOOK: Final = 0.1
"""How often an injection in progress checks whether it was halted or canceled."""


@dataclass(slots=True)
class Use:
    """A single fault of a run on a single target, with its current state."""

    index: int
    """The position of the fault in its step."""
    fault: Fault
    target: str
    parameters: Parameters
    key: str
    seed: int
    beats: Iterator[Beat] | None = None
    """The schedule by which the executor toggles the fault. None if it stays active or toggles itself."""
    first: Beat = AT_ONCE
    on: bool = False
    """Whether the fault may be active. For a one-shot fault: it ran, and its counters were not yet read."""
    whole: bool = False
    """Whether the injection has succeeded and no revert has begun."""
    past: dict[str, int] = field(default_factory=lambda: {"touched": 0})
    """The effect counters up to the most recent revert."""
    check: Check | None = None
    """None if no permission is required."""

    async def inject(self, lease_end: float) -> None:
        """Inject the fault. If this raises `RaftchaosError`, the fault may nevertheless be active."""
        self.on = True
        CHECK.set(self.check)
        with told_as(InjectionFailed, self.fault.type):
            await self.fault.inject(self.key, self.target, self.parameters, self.seed, lease_end)
        self.whole = True

    async def revert(self) -> None:
        """Revert the fault if it may be active. Raises `RaftchaosError` if it remains active."""
        self.whole = False
        if self.on:
            with told_as(RevertFailed, self.fault.type):
                effects.add(self.past, await self.fault.revert(self.key, self.target))
            self.on = False

    async def effect(self) -> dict[str, int]:
        """Return the effect counters so far, including those of earlier beats."""
        total = dict(self.past)
        if self.on:
            with told_as(Refused, self.fault.type):
                effects.add(total, await self.fault.effects(self.key, self.target))
        return total


Look = Callable[[Fault, Parameters, tuple[str, ...]], tuple[str, ...]]
"""Turns the resolved targets of a fault into the strings that the caller wants, before a step begins."""


def resolved(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """Return the targets unchanged."""
    return targets


def foretold(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """Describe what a fault would do to its targets beyond its type and parameters. Raises `RaftchaosError`."""
    phrases = [fault.foretell(parameters, target) for target in targets]
    description = listing(list(filter(None, phrases)))
    return (f"{fault.type} {description}",) if description else ()


def kind_of(injections: Sequence[Use]) -> str:
    """Return `oneShot` if none of the injections can be reverted, and `continuous` otherwise."""
    return "oneShot" if all(injection.fault.kind == "oneShot" for injection in injections) else "continuous"


def undo_plan_of(injections: Sequence[Use]) -> list[Step]:
    """Return the undo steps of all injections, in the order of injection."""
    steps: list[Step] = []
    for number, injection in enumerate(injections):
        with told_as(InjectionFailed, injection.fault.type):
            steps += [
                {**_complete(step, injection), "use": number}
                for step in injection.fault.undo_steps(injection.key, injection.target)
            ]
    return steps


def _complete(step: Step, injection: Use) -> Step:
    completed = {**step, "fault": injection.index}
    if "parameters" in step:
        completed["parameters"] = undo_parameters(injection.parameters)
    return completed


def undo_parameters(parameters: Parameters) -> dict[str, Any]:
    """Encode parameters for an undo step: as plain data, which the reaper can read, and without the fault's timing."""
    return {name: value for name, value in parameters.complete().items() if name not in SHARED}


def total_of(injections: Sequence[Use]) -> Effects:
    """Return the counters of each fault of the step up to its last revert, summed over its targets."""
    totals: list[dict[str, int]] = [{"touched": 0} for _ in range(max(injection.index for injection in injections) + 1)]
    for injection in injections:
        effects.add(totals[injection.index], injection.past)
    return tuple(totals)


def idle(injections: Sequence[Use], step_effects: Effects) -> str | None:
    """Describe the first fault that had no effect or missed some traffic, or return None.

    Args:
        step_effects: The counters of each fault of the step.
    """
    for injection in injections:
        if injection.index < len(step_effects) and not step_effects[injection.index].get("touched"):
            return nothing_touched(FAULTS.get(injection.fault.type), injection.target, step_effects[injection.index])
    return next(filter(None, map(unfollowed, step_effects)), None)


async def inject_all(
    injections: Sequence[Use], lease_end: float, timeout: float, permit: Callable[[], float]
) -> str | None:
    """Inject concurrently, and return a description of the failure, or None if all are active.

    The injections are canceled after `timeout` seconds or as soon as `permit` raises `Refused`, so a halt does not wait
    for a fault that hangs.
    """
    injecting = asyncio.gather(*(injection.inject(lease_end) for injection in injections), return_exceptions=True)
    forbidden = asyncio.ensure_future(_until_forbidden(permit))
    futures: list[asyncio.Future[Any]] = [injecting, forbidden]
    try:
        await asyncio.wait(futures, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        if injecting.done():
            return problems_of(injections, injecting.result())
        return forbidden.result() if forbidden.done() else f"the faults were not active within {timeout:.1f} s"
    finally:
        for future in futures:
            future.cancel()
        await asyncio.gather(*futures, return_exceptions=True)


async def revert_all(injections: Sequence[Use]) -> str | None:
    """Revert concurrently, and return a description of the failure, or None if all are reverted."""
    try:
        async with asyncio.timeout(limits.REVERT):
            return problems_of(
                injections,
                await asyncio.gather(*(injection.revert() for injection in injections), return_exceptions=True),
            )
    except TimeoutError:
        return f"the faults were not reverted within {limits.REVERT:g} s"


def problems_of(injections: Sequence[Use], results: Sequence[Any]) -> str | None:
    """Describe the `RaftchaosError`s among the results. Other exceptions, such as a cancellation, are raised."""
    failures = []
    for injection, result in zip(injections, results, strict=True):
        if isinstance(result, RaftchaosError):
            failures.append(f"{injection.fault.type} on {injection.target}: {result}")
        elif isinstance(result, BaseException):
            raise result
    return "; ".join(failures) or None


async def _until_forbidden(permit: Callable[[], float]) -> str:
    """Wait until `permit` raises `Refused`, and return the reason."""
    while True:
        await asyncio.sleep(_INJECT_LOOK)
        try:
            permit()
        except Refused as error:
            return f"aborted during the injection: {error}"


def fault_seed(seed: int, step: str, index: int) -> int:
    """Derive the seed of one fault of a step. All nodes and attempts get the same, and so sample alike."""
    digest = hashlib.sha256(f"{seed}/{step}/{index}".encode()).digest()
    return int.from_bytes(digest[:8], "big") & SEED_MAX
