"""The ways in which a service differs from a normal run after the faults of a trial have ended."""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Finite, Record, Text, Texts
from raftchaos.scan.model.cases import GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind

NO_INVARIANT: Final = NotApplicable("no_invariant", "the scan has no `--verify`")
ALREADY_BROKEN: Final = NotTested(
    "already_broken",
    "`--verify` was already failing",
    GapKind.UNTESTED,
    remedy="Fix its finding, restore the data, and scan again",
)
_NOT_VERIFIED: Final = NotTested(
    "not_verified", "`--verify` timed out, was refused, or could not be run", GapKind.UNTESTED
)
_NO_VERDICT: Final = (OutcomeKind.NO_RESPONSE, OutcomeKind.NO_CONNECTION, OutcomeKind.EXCEPTION)


class CallOrigin(StrEnum):
    """The reason why a service makes a call in a normal run."""

    REQUEST = "request"
    CONNECTION = "connection"
    """A request succeeds without a dependency, to which the service does not even connect."""
    LATER_WORK = "later_work"
    PERIODIC = "periodic"
    SUBSCRIPTION = "subscription"


class MissingCall(Record, frozen=True):
    """A call of a normal run that the service no longer makes."""

    origin: CallOrigin
    dependency: Text
    name: Text
    request: Text | None = None
    """The request that normally causes the call, or None if the idle service makes it."""


class WrongResponse(Record, frozen=True):
    """A response that has stayed different from the normal ones."""

    request: Text
    outcome: Outcome
    paths: Texts = ()
    """The paths of the values that differ, if the outcome is good."""


class Deviations(Record, frozen=True):
    """The differences that remained when the scan stopped waiting. It is false if there are none."""

    waited_seconds: Finite = 0.0
    missing_calls: tuple[MissingCall, ...] = ()
    wrong_responses: tuple[WrongResponse, ...] = ()
    lock_dependency: Text | None = None
    """The dependency at which a request made only some of its writes to one place, as if it could not take a lock."""
    is_cured_by_restart: bool | None = None
    """Whether a normal start has ended the differences, or None if that is not known."""

    def __bool__(self) -> bool:
        return bool(self.missing_calls or self.wrong_responses)

    def lacks(self, *origins: CallOrigin) -> bool:
        """Return whether a call with one of these origins is missing."""
        return any(call.origin in origins for call in self.missing_calls)


@dataclass(frozen=True)
class RepeatedFailures:
    """The totals of a trial in which a call fails many times."""

    failed_calls: int
    added_connections: int
    """How many more connections to the dependency were open afterwards."""
    is_exhaustive: bool
    """Whether the call failed as often as planned, or until the service stopped making it."""


class Verification(Record, frozen=True):
    """The outcomes of `--verify`, with which users check an invariant of their own data, before and after a trial."""

    before: Outcome
    after: Outcome

    @property
    def gap(self) -> NotTested | None:
        """The reason why a failure cannot be charged to the trial, or None."""
        if self.after.is_rate_limited or self.after.kind in _NO_VERDICT:
            return _NOT_VERIFIED
        return None if self.before.is_good or self.after.is_good else ALREADY_BROKEN
