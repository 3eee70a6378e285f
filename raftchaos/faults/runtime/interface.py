"""The interface through which the agent of a peer injects and reverts the faults of its runs."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from raftchaos.common.errors import InjectionFailed
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import ResolvedStep


class InjectionTimedOut(InjectionFailed):
    """The faults of a run were not all active within the time that an injection may take."""


@dataclass(frozen=True, slots=True)
class RevertResult:
    """The result of reverting a run."""

    effects: tuple[dict[str, int], ...]
    """The effects of each fault, in the step's order.

    The counter `affected` is the number of requests, processes or resources that the fault affected.
    """
    error: str | None = None
    """The reason why some faults are not reverted, or None on success."""

    @property
    def ok(self) -> bool:
        """Whether all faults are reverted and are marked as reverted in the undo journal."""
        return self.error is None


DryRunDetails = Sequence[Mapping[str, str]]
"""For each step of an experiment, a description of what the step would do on each node, by node name."""


class RunExecutor(Protocol):
    """Injects and reverts runs on this machine and keeps the undo journal. See `raftchaos.faults.runtime.executor`."""

    @property
    def ready(self) -> bool:
        """Whether faults may be injected now.

        This requires that this process owns the undo journal, that a reaper is running and knows the lease, and that
        the data plane responds.
        """
        ...

    @property
    def has_reverted_leftovers(self) -> bool:
        """Whether the faults from before the peer's last restart are reverted.

        Until then, the peer may neither register with the cluster nor inject faults.
        """
        ...

    async def resolve(self, step: ResolvedStep, *, is_poll: bool = False) -> tuple[str, ...]:
        """Return the sorted targets of a step on this node, such as `proxy:payments`.

        Args:
            is_poll: Whether the caller repeats the call until it succeeds.

        Raises:
            NotFound: If a target does not exist on this node.
            Refused: If a fault is forbidden or impossible on a target.
            UsageError: If this release does not accept the parameters.
        """
        ...

    async def dry_run(self, step: ResolvedStep) -> tuple[str, ...]:
        """Describe what each fault of a step would do to each target, beyond what the fault's parameters already say.

        An example is how many bytes a fault would write, and to which file system. The call changes nothing, and raises
        the same errors as `resolve`.
        """
        ...

    async def check_service_probe(self) -> None:
        """Raise `Refused` if this machine lacks a feature with which a `service` probe watches a service."""
        ...

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Write the undo record, inject all faults of a step, and return once they are active.

        Args:
            permit: A callback that confirms that the faults may still be injected. It is called while the undo journal
                is locked, and returns the lease's expiry time or raises `Refused`.

        Raises:
            Refused: If `permit` raised it, in which case nothing was injected.
            InjectionTimedOut: If the injection took too long. The caller must call `revert`.
            TargetNoLongerExists: If a target has ended since it was chosen. The caller must call `revert`.
            RaftchaosError: On any other failure. A fault may then be active, so the caller must call `revert`.
        """
        ...

    def undrained_runs(self) -> frozenset[str]:
        """Return the active runs whose revert would close connections, and for which `drain` has not finished."""
        ...

    def drain(self, run: str, *, is_urgent: bool) -> None:
        """Begin to end a run's faults, and to close its connections as they become idle. The call is idempotent.

        The run leaves `undrained_runs` when its clients are ready, or a few seconds after a call with `is_urgent`.
        `revert` has to follow, and may do so at any time.
        """
        ...

    async def revert(self, run: str) -> RevertResult:
        """Revert all faults of a run. The call is idempotent, and reports failures in its result."""
        ...

    def injections(self, run: str) -> tuple[tuple[str, str], ...]:
        """Return a (fault type, target) pair for each fault that a started run has injected into a target."""
        ...

    def early_end_reasons(self) -> Mapping[str, str]:
        """Return the active runs that have to end early, each with the reason.

        Usually the run has failed, because a fault ended by itself or could not be switched on or off. Three reasons
        are not failures. With `early_end_reasons.TARGET_REPLACED`, the run continues on a new target. With
        `early_end_reasons.TARGET_RECOVERED` or `early_end_reasons.NO_OPEN_CONNECTION`, the run is complete.
        """
        ...

    def target_losses(self) -> Mapping[str, TargetLoss]:
        """Return the runs that have lost a target, each with the loss. A run stays listed until it is forgotten."""
        ...

    def retargetable_runs(self) -> frozenset[str]:
        """Return the active runs that may be injected again into the replacements of their targets."""
        ...

    def one_shot_outcomes(self) -> dict[str, bool]:
        """For each one-shot run in the undo journal, return whether its action is known to have been performed.

        A *one-shot* run performs an action that cannot be reverted, such as killing a process. False means that the
        outcome is unknown: the peer may have exited between performing the action and recording it.
        """
        ...

    def describe_ineffective_faults(self, run: str) -> str | None:
        """Return a sentence that lists a reverted run's faults that had no effect, or None if there are none."""
        ...

    def reverted_runs(self) -> dict[str, tuple[dict[str, int], ...]]:
        """Return the effects of each run that the undo journal marks as reverted.

        This includes the runs that the reaper reverted.
        """
        ...

    def unfinished_runs(self) -> frozenset[str]:
        """Return the runs that have an undo record but are not yet marked as reverted."""
        ...

    async def forget(self, run: str) -> None:
        """Drop a run's undo record and counters. Call this once the cluster has recorded the end of the run."""
        ...
