"""Injections, and functions that inject or revert several of them concurrently.

`lease_end` is the time at which faults must end, unless the cluster grants more time.
"""

import asyncio
import contextlib
import hashlib
import logging
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from subprocess import TimeoutExpired
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, RaftchaosError, Refused, RevertFailed, TargetNoLongerExists
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.common.text import format_names, join_names
from raftchaos.faults.base import CURRENT_PERMISSION_CHECK, Fault, PermissionCheck, undo_parameters
from raftchaos.faults.journal.records import Effects, UndoStep
from raftchaos.faults.netstack.netns import COMMAND_LIMIT, CommandLimit
from raftchaos.faults.results import counters
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.faults.runtime.error_guard import wrap_unexpected_errors
from raftchaos.faults.runtime.interface import InjectionTimedOut
from raftchaos.faults.runtime.pulse import IMMEDIATE_BEAT, Beat
from raftchaos.faults.spec.catalog_text import explain_no_effect
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import MAX_SEED
from raftchaos.proxy.results.coverage import Coverage
from raftchaos.proxy.results.coverage_text import describe_misses

_PERMIT_POLL_SECONDS: Final = 0.1
"""How often an injection in progress checks whether it is still permitted."""

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Injection:
    """A single fault of a run on a single target, with its current state."""

    index: int
    """The index of the fault in its step."""
    fault: Fault
    target: str
    parameters: Parameters
    key: str
    """The identifier of this fault within its run: `<run>#<index>`."""
    seed: int
    beats: Iterator[Beat] | None = None
    """The schedule for switching the fault on and off. None if the fault stays active or does its own switching."""
    first_beat: Beat = IMMEDIATE_BEAT
    maybe_active: bool = False
    """Whether the fault may be active. For a one-shot fault, this is true until `revert` collects its counters."""
    confirmed_active: bool = False
    """Whether the injection has succeeded and no revert has begun."""
    needs_longer_drain: bool = False
    """Whether the last call of `drain` has found clients that need more time."""
    has_lost_target: bool = False
    """Whether the target has disappeared."""
    past_effect: dict[str, int] = field(default_factory=lambda: {"affected": 0})
    """The effect counters up to the most recent revert."""
    permission_check: PermissionCheck | None = None
    """Checks that the fault may affect a target. None if no permission is required."""
    changes_begun: int = 0
    """The number of attempts to inject or revert the fault that have begun."""
    changes_ended: int = 0
    """The number of those attempts that have succeeded, failed or been cancelled."""

    @contextlib.contextmanager
    def _changing(self) -> Iterator[None]:
        self.changes_begun += 1
        try:
            yield
        finally:
            self.changes_ended += 1

    async def inject(self, lease_end: float) -> None:
        """Inject the fault. If this raises `RaftchaosError`, the fault may nevertheless be active."""
        self.maybe_active = True
        CURRENT_PERMISSION_CHECK.set(self.permission_check)
        with self._changing(), wrap_unexpected_errors(InjectionFailed, self.fault.type):
            await self.fault.inject(self.key, self.target, self.parameters, self.seed, lease_end)
        self.confirmed_active = True

    @property
    def needs_draining(self) -> bool:
        """Whether a revert would close connections now."""
        return self.fault.needs_draining(self.key, self.target)

    async def drain(self) -> None:
        """Stop affecting the target, and prepare its clients for the revert for a short time.

        Raises `RaftchaosError`.
        """
        with wrap_unexpected_errors(RevertFailed, self.fault.type):
            self.needs_longer_drain = bool(await self.fault.drain(self.key, self.target))

    async def revert(self) -> None:
        """Revert the fault if it may be active. Raises `RaftchaosError` if it remains active."""
        self.confirmed_active = False
        if self.maybe_active:
            with self._changing(), wrap_unexpected_errors(RevertFailed, self.fault.type):
                counters.add(self.past_effect, await self.fault.revert(self.key, self.target))
            self.maybe_active = False

    async def current_effect(self) -> dict[str, int]:
        """Return the effect counters so far, including those of earlier beats."""
        total = dict(self.past_effect)
        if self.maybe_active:
            with wrap_unexpected_errors(Refused, self.fault.type):
                counters.add(total, await self.fault.effects(self.key, self.target))
        return total


TargetReporter = Callable[[Fault, Parameters, tuple[str, ...]], tuple[str, ...]]
"""Turns the resolved targets of a fault into a result: either the targets themselves or the text of a dry run."""


def report_targets(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """Return the targets unchanged."""
    return targets


def report_dry_run(fault: Fault, parameters: Parameters, targets: tuple[str, ...]) -> tuple[str, ...]:
    """Describe what a fault would do to its targets. The result is empty if the fault provides no description.

    Raises:
        RaftchaosError: If the fault's dry run fails.
    """
    phrases = [fault.dry_run(parameters, target) for target in targets]
    description = join_names(list(filter(None, phrases)))
    return (f"{fault.type} {description}",) if description else ()


def run_kind(injections: Sequence[Injection]) -> str:
    """Return `oneShot` if none of the injections can be reverted, and `continuous` otherwise."""
    return "oneShot" if all(injection.fault.kind == "oneShot" for injection in injections) else "continuous"


def build_undo_plan(injections: Sequence[Injection]) -> list[UndoStep]:
    """Return the undo steps of all injections, in the order of injection.

    The field `use` of each undo step is the position of its injection in `injections`.
    """
    steps: list[UndoStep] = []
    for position, injection in enumerate(injections):
        with wrap_unexpected_errors(InjectionFailed, injection.fault.type):
            steps += [
                {**_complete_undo_step(undo_step, injection), "use": position}
                for undo_step in injection.fault.undo_steps(injection.key, injection.target)
            ]
    return steps


def _complete_undo_step(step: UndoStep, injection: Injection) -> UndoStep:
    """Return a copy of an undo step with the fault's index added, and with its `parameters` field set if it has one."""
    completed = {**step, "fault": injection.index}
    if "parameters" in step:
        completed["parameters"] = undo_parameters(injection.parameters)
    return completed


def total_effects(injections: Sequence[Injection]) -> Effects:
    """Return the counters of each fault of the step up to its last revert, summed over its targets."""
    totals: list[dict[str, int]] = [
        {"affected": 0} for _ in range(max(injection.index for injection in injections) + 1)
    ]
    for injection in injections:
        counters.add(totals[injection.index], injection.past_effect)
    return tuple(totals)


def describe_missing_effect(injections: Sequence[Injection], step_effects: Effects) -> str | None:
    """Describe the first fault that missed a part of its target, or else the first that had no effect.

    Returns None if there is no such fault.

    Args:
        step_effects: The counters of each fault of the step.
    """
    coverages = [Coverage.from_effect(effect) for effect in step_effects]
    for index, coverage in enumerate(coverages):
        if coverage.could_not_be_affected:
            sources = dict.fromkeys(
                source
                for injection in injections
                if injection.index == index
                for source in injection.fault.miss_sources(injection.key, injection.target)
            )
            # A run's reason is too short for both. The verdict can derive the description from the counters.
            return "; ".join(sources) or f"the fault {describe_misses(coverage.could_not_be_affected)}"
    for injection in injections:
        if injection.index < len(coverages) and not coverages[injection.index].affected:
            return explain_no_effect(FAULTS.get(injection.fault.type), injection.target, step_effects[injection.index])
    return None


async def inject_all(
    injections: Sequence[Injection],
    lease_end: float,
    permit: Callable[[], float],
    wait_for_limit: Callable[[], Awaitable[None]],
    time_factor: float,
) -> RaftchaosError | None:
    """Inject the faults, and return the failure, or None if all are active.

    The injections are cancelled when `wait_for_limit` returns or as soon as `permit` raises `Refused`, so an emergency
    stop does not wait for a fault that hangs. The result is `InjectionTimedOut` after the limit, and also if the only
    problem is that a program, such as `nft`, has exceeded its own shorter one, which `time_factor` multiplies. It is
    `TargetNoLongerExists` if the only problem is that targets have ended.
    """
    cancelling = threading.Event()
    with COMMAND_LIMIT.set(CommandLimit(time_factor, cancelling.is_set)):
        all_injected = asyncio.ensure_future(inject_in_order(injections, lease_end))
    refusal_task = asyncio.ensure_future(_wait_until_forbidden(permit))
    futures: list[asyncio.Future[Any]] = [all_injected, refusal_task, asyncio.ensure_future(wait_for_limit())]
    try:
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        if all_injected.done():
            return _combined_failure(injections, all_injected.result())
        return InjectionFailed(refusal_task.result()) if refusal_task.done() else InjectionTimedOut(NOT_ACTIVE_IN_TIME)
    finally:
        if not all_injected.done():
            cancelling.set()
        for future in futures:
            future.cancel()
        await asyncio.gather(*futures, return_exceptions=True)
        cancelling.clear()  # A background task that an injection has started keeps the limit.


async def inject_in_order(injections: Sequence[Injection], lease_end: float) -> list[BaseException | None]:
    """Inject the faults that last, and then the one-shot faults, which are meant to happen under those.

    Returns the error of each injection, or None. After an error, no one-shot fault is injected: it cannot be undone.
    """
    errors: dict[int, BaseException | None] = {}
    for is_one_shot in (False, True):
        group = [injection for injection in injections if (injection.fault.kind == "oneShot") is is_one_shot]
        results = await asyncio.gather(*(injection.inject(lease_end) for injection in group), return_exceptions=True)
        errors.update(zip(map(id, group), results, strict=True))
        if any(error is not None for error in results):
            break
    return [errors.get(id(injection)) for injection in injections]


def _combined_failure(
    injections: Sequence[Injection], results: Sequence[BaseException | None]
) -> RaftchaosError | None:
    problem = describe_failures(injections, results)
    if problem is None:
        return None
    errors = [error for error in results if error is not None]
    if all(map(_is_from_slow_program, errors)) and run_kind(injections) != "oneShot":
        log.warning("a program was too slow: %s", problem)
        return InjectionTimedOut(NOT_ACTIVE_IN_TIME)
    # The run may then be repeated on other targets, which must not repeat a one-shot fault.
    may_repeat = not any(injection.fault.kind == "oneShot" and injection.maybe_active for injection in injections)
    if may_repeat and all(isinstance(error, TargetNoLongerExists) for error in errors):
        return TargetNoLongerExists(problem)
    return InjectionFailed(problem)


def _is_from_slow_program(error: BaseException) -> bool:
    """Return whether an error stands for a program's timeout. Each fault wraps that in an error of its own."""
    cause = error.__cause__ or error.__context__
    return isinstance(error, TimeoutExpired) or (cause is not None and _is_from_slow_program(cause))


async def revert_all(injections: Sequence[Injection]) -> str | None:
    """Revert concurrently, and return a description of the failure, or None if all are reverted."""
    try:
        async with asyncio.timeout(limits.REVERT_BUDGET):
            return describe_failures(
                injections,
                await asyncio.gather(*(injection.revert() for injection in injections), return_exceptions=True),
            )
    except TimeoutError:
        return f"the faults were not reverted within {limits.REVERT_BUDGET:g} s"


async def drain_all(injections: Sequence[Injection], is_urgent: Callable[[], bool]) -> str | None:
    """Drain the injections that need it, and revert the others, which must not last longer on their account.

    Those whose clients need more time are drained again and again, until `is_urgent` returns True.

    Returns a description of the failure, or None. In either case, `revert_all` has to follow.
    """
    while True:
        problem = await _drain_once(injections)
        injections = [injection for injection in injections if injection.needs_longer_drain]
        if problem or not injections or is_urgent():
            return problem


async def _drain_once(injections: Sequence[Injection]) -> str | None:
    endings = [injection.drain() if injection.needs_draining else injection.revert() for injection in injections]
    timeout = limits.REDIRECT_DRAIN_SECONDS + limits.REVERT_BUDGET
    try:
        async with asyncio.timeout(timeout):
            return describe_failures(injections, await asyncio.gather(*endings, return_exceptions=True))
    except TimeoutError:
        return f"the faults were not drained within {timeout:g} s"


def describe_failures(injections: Sequence[Injection], results: Sequence[Any]) -> str | None:
    """Describe the `RaftchaosError`s among the results. Other exceptions, such as a cancellation, are raised."""
    targets_by_failure: dict[tuple[str, str], list[str]] = {}
    for injection, result in zip(injections, results, strict=True):
        if isinstance(result, RaftchaosError):
            failure = (injection.fault.type, result.message_with_remedy)
            targets_by_failure.setdefault(failure, []).append(injection.target)
        elif isinstance(result, BaseException):
            raise result
    # A cause is given once for all its targets, so that it fits into a run's reason.
    descriptions = [
        f"{fault_type} on {format_names(targets)}: {cause}"
        for (fault_type, cause), targets in targets_by_failure.items()
    ]
    return "; ".join(descriptions) or None


async def _wait_until_forbidden(permit: Callable[[], float]) -> str:
    """Wait until `permit` raises `Refused`, and return the reason."""
    while True:
        await asyncio.sleep(_PERMIT_POLL_SECONDS)
        try:
            permit()
        except Refused as error:
            return f"aborted during the injection: {error}"


def fault_seed(seed: int, step: str, index: int) -> int:
    """Derive the random seed of one fault of a step. It is the same on all nodes and when the step is retried."""
    digest = hashlib.sha256(f"{seed}/{step}/{index}".encode()).digest()
    return int.from_bytes(digest[:8], "big") & MAX_SEED
